//! The controller of EvictionRequests ("requests"). It activates each request's interceptors in order, and then evicts the pod.
//! Start at [`Controller::reconcile`]; the rules are in [`mod@decide`].
//!
//! The *broker* shares each PDB's allowed disruptions among the requests that wait for it; a *grant* lets one request attempt its
//! eviction. The *intent* to evict is the time of the attempt, written to the request's status before the eviction is posted.
//!
//! ```text
//! requests, pods, budgets, interceptors ──changes──▶ queue ──key──▶ observe ──▶ decide ──▶ act
//!                                                      ▲                           │
//!                                                      └────── next deadline ──────┘
//! ```

pub(crate) mod act;
mod announcements;
pub(crate) mod attempts;
pub(crate) mod blocked;
pub(crate) mod broker;
pub(crate) mod budget;
mod cause;
pub(crate) mod decide;
pub(crate) mod gone_pods;
pub(crate) mod handlers;
pub(crate) mod interceptors;
pub(crate) mod metrics;
pub(crate) mod native;
pub(crate) mod observe;
pub(crate) mod refusal;
pub(crate) mod register;
pub(crate) mod snapshot;
pub(crate) mod status;
mod suspension;
pub(crate) mod undelivered_writes;
pub(crate) mod unready;
mod unready_deletions;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases;
use drydock_machinery::names::AllowedNames;

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod_groups::PodGroups;
use crate::controllers::evictioninterceptor::rules::InterceptorRuleCache;
use crate::last_checks::{EvictionBlocked, EvictionBlocker, Evictor, LastChecks};
use crate::runtime::api::Error;
use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::{Outcome, WorkQueue};

use act::{EvictionOutcome, RequestWriter};
use blocked::{Blocked, BlockedUpdate};
use broker::{AttemptPermission, AttemptResult, PdbBroker};
use decide::{Decision, Step, decide};
use gone_pods::GonePods;
use interceptors::InterceptorOrderer;
use observe::{ObservedRequest, Observer};
use snapshot::{LastEvictionAttempt, Snapshot, Target};
use undelivered_writes::UndeliveredWrites;
use unready::{EvictionClearance, UnreadySetter};

/// How many steps one reconcile takes at most.
const MAX_STEPS: usize = 8;
/// The delay before the next reconcile when the cache has turned out to be stale, as after a write conflict.
const CONFLICT_DELAY: Duration = Duration::from_secs(1);
/// After `Step::Wait`, an unfinished request is reconciled again within this time, plus up to 10% of jitter. That limits the harm
/// of a missed watch event.
const RESYNC_INTERVAL: Duration = Duration::from_mins(10);

/// What a controller is configured with.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// The names that interceptors may have although they are reserved.
    pub allowed: AllowedNames,
    /// How long finished requests without a TTL are kept; zero keeps them for ever. A canceled request from which Drydock has
    /// withdrawn gets a default of at most one minute.
    pub default_ttl: Duration,
    /// Orders the interceptors of pods.
    pub orders: Arc<InterceptorOrderer>,
    /// For each `PodGroup`, whether its pods can be evicted one by one.
    pub groups: Arc<PodGroups>,
    /// The checks that run just before each eviction.
    pub last_checks: Arc<LastChecks>,
    /// The settings for taking a pod out of its Services just before its eviction, if its replacement was started first (a
    /// surge). `None` turns that off.
    pub unready: Option<unready::UnreadySettings>,
}

/// The evictionrequest controller.
#[derive(Debug)]
pub(crate) struct Controller {
    context: Arc<Context>,
    observer: Observer,
    writer: RequestWriter,
    unready_setter: UnreadySetter,
    last_checks: Arc<LastChecks>,
    default_ttl: Duration,
    queue: Arc<WorkQueue<ObjectKey>>,
    broker: Arc<PdbBroker>,
    writes: Arc<UndeliveredWrites>,
    /// The last eviction attempt of each request. A restart loses these, so an eviction may be attempted again. An attempt whose
    /// refusal was not written to the status yet is then treated as accepted, which can delay the next attempt.
    attempts: Mutex<HashMap<ObjectKey, LastEvictionAttempt>>,
}

/// What a step leads to.
enum StepResult {
    /// The step has written the request. Decide again from this new version.
    Next(Arc<EvictionRequest>),
    /// The reconcile ends with this outcome.
    End(Outcome),
}

impl Controller {
    /// Creates a controller. It adds the requests that the broker wakes to `queue`. [`handlers::add_handlers`] must be given the
    /// same `gone_pods` and `writes`, to keep them up to date.
    pub(crate) fn new(
        context: Arc<Context>,
        rules: Arc<InterceptorRuleCache>,
        options: Options,
        queue: Arc<WorkQueue<ObjectKey>>,
        broker: Arc<PdbBroker>,
        gone_pods: Arc<GonePods>,
        writes: Arc<UndeliveredWrites>,
    ) -> Self {
        Self {
            default_ttl: options.default_ttl,
            last_checks: Arc::clone(&options.last_checks),
            unready_setter: UnreadySetter::new(Arc::clone(&context), options.unready.clone()),
            observer: Observer::new(Arc::clone(&context), rules, options, gone_pods),
            writer: RequestWriter::new(Arc::clone(&context)),
            context,
            queue,
            broker,
            writes,
            attempts: Mutex::default(),
        }
    }

    /// Reconciles one request.
    pub(crate) async fn reconcile(&self, key: ObjectKey) -> Outcome {
        match self.take_steps(&key).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_not_found() => Outcome::Wait(None),
            Err(error) if error.is_conflict() => {
                self.writes.forget(&key);
                self.after_conflict()
            }
            Err(error) => {
                let cause = error.cause();
                tracing::warn!(namespace = key.0, name = key.1, %error, cause, "reconciling an eviction request failed");
                if is_clock_skew(&error) {
                    Box::pin(self.record_clock_skew(&key)).await;
                }
                Outcome::Retry
            }
        }
    }

    fn after_conflict(&self) -> Outcome {
        Outcome::Wait(self.context.clock.now().checked_add(CONFLICT_DELAY).ok())
    }

    async fn take_steps(&self, key: &ObjectKey) -> Result<Outcome, Error> {
        let Some(mut request) = self.latest(key) else {
            self.forget(key);
            return Ok(Outcome::Wait(None));
        };
        for _ in 0..MAX_STEPS {
            let observed = self.observer.observe(&request).await?;
            let attempt = lock(&self.attempts).get(key).cloned();
            let snapshot = Snapshot {
                request: &observed.request,
                target: &observed.target,
                order: observed.order.as_ref(),
                attempt: attempt.as_ref(),
                now: self.context.clock.now(),
                jitter: fastrand::f64(),
            };
            let decision = decide(&snapshot, self.default_ttl);
            for warning in &decision.warnings {
                self.writer
                    .publish_warning(&request, observed.pod.as_deref(), warning);
            }
            match self.take_step(key, &request, &observed, decision).await? {
                StepResult::Next(written) => {
                    self.record_write(key, &request, &written);
                    request = written;
                }
                StepResult::End(outcome) => return Ok(outcome),
            }
        }
        // The step limit was reached. Retry with a backoff, because another writer may be reverting the steps.
        Ok(Outcome::Retry)
    }

    async fn take_step(
        &self,
        key: &ObjectKey,
        request: &Arc<EvictionRequest>,
        observed: &ObservedRequest,
        decision: Decision,
    ) -> Result<StepResult, Error> {
        let pod = observed.pod.as_deref();
        match &decision.step {
            Step::Wait => Ok(StepResult::End(self.wait(key, observed, &decision))),
            Step::DeleteRequest => {
                Box::pin(self.writer.delete(request)).await?;
                Ok(StepResult::End(Outcome::Wait(None)))
            }
            // Boxed, because the futures of API calls take kilobytes, and most reconciles make no call.
            step if step.evicts() => Ok(match Box::pin(self.evict(key, request, observed, step)).await? {
                // No backoff outlasts a requester's deadline.
                StepResult::End(Outcome::Wait(at)) => {
                    StepResult::End(Outcome::Wait(at.into_iter().chain(decision.next).min()))
                }
                result => result,
            }),
            step => {
                let Some(written) = Box::pin(self.writer.write(request, pod, step)).await? else {
                    return Ok(StepResult::End(self.after_conflict()));
                };
                if matches!(step, Step::RecordRefusal { .. })
                    && let Some(attempt) = lock(&self.attempts).get_mut(key)
                {
                    attempt.unwritten_refusal = None;
                }
                Ok(StepResult::Next(written))
            }
        }
    }

    /// Ends the reconcile. The request is queued again by a change, at the decision's deadline, after `RESYNC_INTERVAL` if it is
    /// unfinished, or when the PDB that it waits for allows a disruption.
    fn wait(&self, key: &ObjectKey, observed: &ObservedRequest, decision: &Decision) -> Outcome {
        let now = self.context.clock.now();
        self.unready_setter.forget(key);
        if let Some(budget) = decision.budget.as_ref().map(|name| (key.0.clone(), name.clone())) {
            // A request that has a grant and still waits expects the PDB to reject its eviction, so settle any grant as
            // `Refused`.
            self.wake(self.broker.settle(key, AttemptResult::Refused));
            self.broker.wait(&budget, key);
            if self.has_budget_changed(&budget, observed) {
                return Outcome::Wait(Some(now));
            }
        } else {
            self.wake(self.broker.forget(key));
        }
        if observed.request.finished_at.is_some() {
            lock(&self.attempts).remove(key);
            return Outcome::Wait(decision.next);
        }
        let resync = now
            .checked_add(RESYNC_INTERVAL.mul_f64(1.0 + 0.1 * fastrand::f64()))
            .ok();
        Outcome::Wait(decision.next.into_iter().chain(resync).min())
    }

    /// Whether the cached PDB has changed since it was observed. The change may have come before the request joined the broker's
    /// queue, and the broker would then not wake the request.
    fn has_budget_changed(&self, budget: &ObjectKey, observed: &ObservedRequest) -> bool {
        let current = self.context.stores.budgets.get(&budget.0, &budget.1);
        let version = current.and_then(|current| current.metadata.resource_version.clone());
        let Target::Present(pod) = &observed.target else {
            return false;
        };
        let known = pod.budgets.iter().find(|known| known.name == budget.1);
        known.map(|known| known.version.clone()) != Some(version.unwrap_or_default())
    }

    fn wake(&self, requests: Vec<ObjectKey>) {
        for request in requests {
            self.queue.add(request);
        }
    }

    /// Runs the pre-eviction checks, writes the intent to evict, and posts the eviction.
    ///
    /// The eviction may first have to wait for a grant, or for the pod to leave its Services. A refusal is kept in memory, and
    /// the next step writes it to the status.
    async fn evict(
        &self,
        key: &ObjectKey,
        request: &Arc<EvictionRequest>,
        observed: &ObservedRequest,
        step: &Step,
    ) -> Result<StepResult, Error> {
        let (Some(pod), Target::Present(target)) = (&observed.pod, &observed.target) else {
            return Ok(StepResult::End(self.after_conflict()));
        };
        let checked = self
            .last_checks
            .check(&self.context, Evictor::Controller, request, pod);
        if let Err(eviction_blocked) = checked.await {
            return self.postpone(key, request, pod, step, eviction_blocked).await;
        }
        if let Step::Evict { budget: Some(name) } = step
            && !self.unready_setter.has_set_unready(key)
        {
            let budget = (key.0.clone(), name.clone());
            let known = target.budgets.iter().find(|budget| budget.name == *name);
            let allowed = known.map_or(0, budget::Budget::allowed_disruptions);
            let now = self.context.clock.now();
            let (admission, others) = self.broker.admit(&budget, key, allowed, now);
            self.wake(others);
            if let AttemptPermission::NotBefore(at) = admission {
                let at = if self.has_budget_changed(&budget, observed) {
                    now
                } else {
                    at
                };
                return Ok(StepResult::End(Outcome::Wait(Some(at))));
            }
        }
        let settle = |settlement| self.wake(self.broker.settle(key, settlement));
        let clearance = if observed.request.ignores_budgets(self.context.clock.now()) {
            EvictionClearance::Now
        } else {
            let cleared =
                self.unready_setter
                    .prepare_eviction(key, pod, target.known_budgets(), &self.writer);
            Box::pin(cleared)
                .await
                .inspect_err(|_| settle(AttemptResult::Unused))?
        };
        if let EvictionClearance::NotBefore(at) = clearance {
            settle(AttemptResult::Used);
            return Ok(StepResult::End(Outcome::Wait(Some(at))));
        }
        let written = self.writer.write(request, Some(pod), step).await;
        let Some(written) = written.inspect_err(|_| settle(AttemptResult::Unused))? else {
            settle(AttemptResult::Unused);
            return Ok(StepResult::End(self.after_conflict()));
        };
        self.record_write(key, request, &written);
        let ignored_budgets = observed.request.ignores_budgets(self.context.clock.now());
        let outcome = match clearance {
            EvictionClearance::Refused(refusal) => self.writer.report_refusal(&written, pod, refusal),
            _ => self.writer.evict(&written, pod, target.known_budgets()).await,
        };
        self.unready_setter.forget(key);
        let mut attempt = LastEvictionAttempt {
            budgets: target.budgets.clone(),
            unwritten_refusal: None,
            ignored_budgets,
            ended_at: self.context.clock.now(),
        };
        match outcome {
            EvictionOutcome::Accepted => settle(AttemptResult::Used),
            EvictionOutcome::PodGone => {
                settle(AttemptResult::Unused);
                // Write nothing now: the request finishes when the watch shows that the pod is gone or has ended.
                return Ok(StepResult::End(self.after_conflict()));
            }
            EvictionOutcome::Refused(refusal) => {
                settle(if Reason::is_by_budget(refusal.reason.as_str()) {
                    AttemptResult::Refused
                } else {
                    AttemptResult::Unused
                });
                attempt.unwritten_refusal = Some(refusal);
            }
        }
        lock(&self.attempts).insert(key.clone(), attempt);
        Ok(StepResult::Next(written))
    }

    /// Handles an eviction that a pre-eviction check has stopped. If the step also activates an interceptor, writes only the
    /// activation. Otherwise records in the request why the eviction waits, unless the cause lasts only seconds.
    async fn postpone(
        &self,
        key: &ObjectKey,
        request: &Arc<EvictionRequest>,
        pod: &Pod,
        step: &Step,
        EvictionBlocked { cause, next }: EvictionBlocked,
    ) -> Result<StepResult, Error> {
        // Give up the broker's grant, so that another request can use it. Keep it during a wait for a rolling update, because
        // that update would delay the other requests that wait for the PDB too.
        if cause != EvictionBlocker::RollingUpdate {
            self.unready_setter.forget(key);
            self.wake(self.broker.forget(key));
        }
        let (now, message) = (self.context.clock.now(), cause.to_string());
        let (instead, next) = match (step.clone().without_eviction(), cause.reason()) {
            (Some(remaining_step), _) => (remaining_step, now),
            (_, None) => match cause {
                _ if cause.is_brief() => return Ok(StepResult::End(Outcome::Wait(Some(next)))),
                EvictionBlocker::UnconfirmedFailure(interceptor) => {
                    let names = deadlines::with_give_up(deadlines::gave_up(request), &interceptor);
                    (Step::recording_give_up(names), next)
                }
                _ => (Step::RecordWait(message), next),
            },
            (_, Some(reason)) => {
                let update = BlockedUpdate::Set(Blocked {
                    reason,
                    message,
                    since: now,
                });
                let stored = status::to_model(request, &HashMap::new()).blocked;
                if !update.differs_from(stored.as_ref()) {
                    return Ok(StepResult::End(Outcome::Wait(Some(next))));
                }
                (Step::RecordBlocked(update), next)
            }
        };
        if let Some(written) = self.writer.write(request, Some(pod), &instead).await?
            && written.metadata.resource_version != request.metadata.resource_version
        {
            self.record_write(key, request, &written);
        }
        Ok(StepResult::End(Outcome::Wait(Some(next))))
    }

    /// Reports in `Blocked` that the server rejects this controller's timestamps. This report can still be written, because the
    /// server does not compare a condition's time with its clock.
    async fn record_clock_skew(&self, key: &ObjectKey) {
        let Some(request) = self.latest(key) else { return };
        let step = Step::RecordBlocked(BlockedUpdate::Set(Blocked {
            reason: Reason::ClockSkew,
            message: "drydock-apiserver rejects the times that drydock-controller writes: their clocks differ by more \
                      than 10 s."
                .to_owned(),
            since: self.context.clock.now(),
        }));
        let pod = self.context.stores.pod_of_request(&request);
        match self.writer.write(&request, pod.as_deref(), &step).await {
            Ok(Some(written)) => self.record_write(key, &request, &written),
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "recording the clock skew failed"),
        }
    }

    /// Forgets a request that does not exist any more.
    fn forget(&self, key: &ObjectKey) {
        lock(&self.attempts).remove(key);
        self.writes.forget(key);
        self.unready_setter.forget(key);
        self.observer.forget(key);
        self.wake(self.broker.forget(key));
    }

    /// The request as this process last read or wrote it.
    fn latest(&self, key: &ObjectKey) -> Option<Arc<EvictionRequest>> {
        let stored = self.context.stores.requests.get(&key.0, &key.1)?;
        Some(self.writes.latest(key, stored))
    }

    fn record_write(&self, key: &ObjectKey, before: &EvictionRequest, latest: &Arc<EvictionRequest>) {
        let stored = self.context.stores.requests.get(&key.0, &key.1);
        self.writes.written(key, before, latest, stored.as_deref());
    }
}

/// Whether drydock-apiserver rejected a status write because its timestamps disagree with the server's clock.
fn is_clock_skew(error: &Error) -> bool {
    let causes = error.status().and_then(|status| status.details.as_ref());
    error.is_invalid()
        && causes.is_some_and(|details| {
            details
                .causes
                .iter()
                .any(|cause| phrases::is_clock_skew(&cause.message))
        })
}

#[cfg(test)]
mod tests;
