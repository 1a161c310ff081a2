//! Reconciles one EvictionHook (a *hook*): observes its pods, decides, stores the slots, acts, and reports in the pods' requests.
//!
//! A *request* is a pod's EvictionRequest. A *slot* is a pod's entry in the hook's status. The slots limit how many of the hook's
//! pods are out of service at once. A *turn* is the time in which the hook is the active interceptor of a request.

mod effects;
mod entries;
mod evaluations;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionhook::{
    ACCEPTED, AcceptedReason, EvictionHook, EvictionHookStatus, ORDERED, PROTECTED, Phase, hook_name,
};
use drydock_client::interceptor::{BoxError, Turn};
use drydock_client::metadata::Lean;
use drydock_client::reason::Reason;
use drydock_connect::objects::{Api, decode_value};
use drydock_drain::hooks::{message_if_continuing, slots};
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::pods::returned_pods::was_evicted_long_ago;
use drydock_machinery::interceptors::hook::{Conditions, InvalidHook, Selection};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::act::{HookRunner, namespace};
use super::conditions::{self, HookFault};
use super::decide::decide;
use super::http::CallLimits;
use super::memory::HookMemory;
use super::model::{ActionProgress, Decision, HookPod, HookVerdict, View};
use super::observe::ObservedHookPods;
use super::pending_decisions::PendingHookDecisions;
use crate::cache::context::Context;
use crate::cache::hooks::job_of;
use crate::cache::pod::Pod;
use crate::cache::returned_pods::is_alive;
use crate::cache::stores::drop_bookkeeping;
use crate::interceptors::turns::record_give_up;
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::last_checks::LastChecks;
use crate::runtime::api::{Error, call, merge_patch_status, status_patch};
use crate::runtime::conditions::set_condition;
use crate::runtime::dialer::Dialer;
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::informer::ObjectKey;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::{Outcome, WorkQueue};

/// How often a hook with turns or slots is reconciled, to notice changes for which no event handler queues it, such as a
/// scale-down. `scaled_interval` stretches this interval while many hooks have turns.
const BUSY_POLL: SignedDuration = SignedDuration::from_secs(5);
/// How often a Job is read while it has no pod, or only finished and terminating pods. The controller does not watch Jobs, since
/// its permission to read them is granted per namespace.
const JOB_POLL: SignedDuration = SignedDuration::from_secs(1);
/// The shortest interval between status writes that change only `matchedPods` or `waitingPods`.
const COUNT_INTERVAL: SignedDuration = SignedDuration::from_secs(5);
const CONFLICT_DELAY: SignedDuration = SignedDuration::from_millis(100);
/// Multiplied by the number of pods in a hook's namespace, this gives the minimum delay between two reconciles of the hook. The
/// work queue caps that delay. In a large namespace, the longer delay batches more changes into one write.
const DELAY_PER_POD: Duration = Duration::from_micros(20);

#[derive(Debug)]
pub(super) struct Reconciler {
    pub(super) runner: Arc<HookRunner>,
    pub(super) queue: Arc<WorkQueue<ObjectKey>>,
    pub(super) replicas: Arc<WorkloadLookup>,
    last_checks: Arc<LastChecks>,
    pub(super) pending_decisions: PendingHookDecisions,
    pub(super) memories: Mutex<HashMap<ObjectKey, Arc<tokio::sync::Mutex<HookMemory>>>>,
    /// The names of the PDBs of each hook's pods.
    pub(super) budgets: Mutex<HashMap<ObjectKey, BTreeSet<String>>>,
}

/// One reconcile of a hook that exists.
struct ReconcilePass<'a> {
    reconciler: &'a Reconciler,
    key: &'a ObjectKey,
    hook: Arc<EvictionHook>,
    turns: HashMap<String, Turn>,
    memory: &'a mut HookMemory,
    /// The UIDs of the pods whose call or Job got no disruption of its PDB.
    refused: HashSet<String>,
    /// When to reconcile again.
    next: Vec<Timestamp>,
    /// The first API error that did not stop the reconcile.
    failure: Option<Error>,
}

impl Reconciler {
    pub(super) fn new(
        context: Arc<Context>,
        fence: Arc<LeaseFence>,
        queue: Arc<WorkQueue<ObjectKey>>,
        replicas: Arc<WorkloadLookup>,
        last_checks: Arc<LastChecks>,
        dialer: Arc<Dialer>,
    ) -> Self {
        let limits = CallLimits::default();
        Self {
            runner: Arc::new(HookRunner {
                context,
                fence,
                limits,
                dialer,
            }),
            queue,
            replicas,
            last_checks,
            pending_decisions: PendingHookDecisions::default(),
            memories: Mutex::default(),
            budgets: Mutex::default(),
        }
    }

    /// The callback that the interceptor SDK runs for each turn. Waits for the final verdict, and returns its message.
    pub(super) async fn intercept(&self, turn: Turn) -> Result<String, BoxError> {
        let name = hook_name(&turn.interceptor()).unwrap_or_default().to_owned();
        let key = (turn.namespace().to_owned(), name);
        let message = self.pending_decisions.add(&key, &turn);
        self.queue.add(key);
        let message = message.await?;
        if InterceptorOutcome::of_message(&message) == Some(InterceptorOutcome::Continuing) {
            Box::pin(record_give_up(&self.runner.context, &turn)).await;
        }
        Ok(message)
    }

    pub(super) async fn reconcile(&self, key: ObjectKey) -> Outcome {
        match Box::pin(self.run(&key)).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_conflict() || error.is_not_found() => {
                Outcome::Wait(Some(self.after(CONFLICT_DELAY)))
            }
            Err(error) => {
                let cause = error.cause();
                tracing::warn!(namespace = key.0, name = key.1, %error, cause, "reconciling an eviction hook failed");
                Outcome::Retry
            }
        }
    }

    async fn run(&self, key: &ObjectKey) -> Result<Outcome, Error> {
        let turns = self.pending_decisions.open_turns(key);
        let exists = |hook: &Arc<EvictionHook>| hook.metadata.deletion_timestamp.is_none();
        let hook = match self
            .runner
            .context
            .stores
            .hooks
            .get(&key.0, &key.1)
            .filter(exists)
        {
            // Confirm by a direct read that the hook is gone. The cache may be behind, and letting the evictions proceed cannot
            // be undone.
            None if !turns.is_empty() => match call(self.hooks(key).get(&key.1)).await {
                Err(error) if error.is_not_found() => None,
                read => Some(cached(read?)).filter(exists),
            },
            hook => hook,
        };
        let Some(hook) = hook else {
            lock(&self.memories).remove(key);
            lock(&self.budgets).remove(key);
            self.report_to_all(
                key,
                &turns,
                &HookVerdict::Complete(InterceptorOutcome::Skipped.message("the hook was deleted")),
            );
            self.pending_decisions.open_turns(key);
            return Ok(Outcome::Wait(None));
        };
        let memory = Arc::clone(lock(&self.memories).entry(key.clone()).or_default());
        let mut memory = memory.lock().await;
        let mut pass = ReconcilePass {
            reconciler: self,
            key,
            hook: memory.newest(hook),
            turns,
            memory: &mut memory,
            refused: HashSet::new(),
            next: Vec::new(),
            failure: None,
        };
        match self.runner.context.stores.selectors.of_hook(&pass.hook) {
            Ok(selection) => pass.run(&selection).await?,
            Err(error) => pass.reject(&error).await?,
        }
        let is_idle = pass.turns.is_empty() && slots(&pass.hook).is_empty();
        match pass.failure {
            Some(error) if is_idle || error.is_conflict() => return Err(error),
            // The hook has turns or slots, so report the error without backing off. A backoff would delay the timeouts and
            // `ignoreBudgetsAfter` for all of the hook's pods.
            Some(error) => {
                tracing::warn!(namespace = key.0, name = key.1, %error, cause = error.cause(), "a call for an eviction hook failed");
                let warning = EventContent::warning("CallFailed", "Intercept", format!("Retrying: {error}."));
                self.runner
                    .context
                    .events
                    .publish(&object_reference(&*pass.hook), warning);
            }
            None => {}
        }
        Ok(Outcome::batch(
            pass.next.into_iter().min(),
            DELAY_PER_POD,
            self.runner.context.stores.pods.len_in(&key.0),
        ))
    }

    fn hooks(&self, key: &ObjectKey) -> Api<Lean<EvictionHook>> {
        Api::namespaced(self.runner.context.clients.drydock.clone(), &key.0)
    }

    fn report_to_all(&self, key: &ObjectKey, turns: &HashMap<String, Turn>, verdict: &HookVerdict) {
        for (uid, turn) in turns {
            let request = turn.request().uid().unwrap_or_default();
            self.pending_decisions.report(key, uid, &request, verdict.clone());
        }
    }

    fn after(&self, delay: SignedDuration) -> Timestamp {
        let now = self.runner.context.clock.now();
        now.checked_add(delay).unwrap_or(now)
    }
}

fn cached(Lean(mut hook): Lean<EvictionHook>) -> Arc<EvictionHook> {
    drop_bookkeeping(&mut hook);
    Arc::new(hook)
}

impl ReconcilePass<'_> {
    async fn run(&mut self, selection: &Selection) -> Result<(), Error> {
        let (reconciler, hook) = (self.reconciler, Arc::clone(&self.hook));
        let context = &reconciler.runner.context;
        let mut observed = ObservedHookPods::of(&context.stores, &hook, selection, &self.turns);
        lock(&reconciler.budgets).insert(self.key.clone(), observed.budget_names());
        self.check(&observed).await;
        let mut decision = Decision::default();
        if !self.turns.is_empty() || !slots(&hook).is_empty() {
            self.confirm_returned_pods(&mut observed).await?;
            self.confirm_withdrawals(&mut observed).await?;
            decision = self.decide(selection, &observed).await;
            self.next.extend(
                decision
                    .next
                    .into_iter()
                    .chain([reconciler.after(reconciler.pending_decisions.scaled_interval(BUSY_POLL))]),
            );
        }
        for name in &decision.obsolete_jobs {
            // If the deletion fails, go on with the reconcile: the Job's TTL removes the finished Job later.
            if let Err(error) = reconciler.runner.delete_job(namespace(&hook), name).await {
                self.record_failure(error);
            }
        }
        let mut status = hook.status.clone().unwrap_or_default();
        status.slots.clone_from(&decision.slots);
        status.matched_pods = i32::try_from(observed.selected.len()).ok();
        status.waiting_pods = i32::try_from(decision.waiting).ok();
        match conditions::protected(&hook, &observed, context.clock.now()) {
            _ if context.stores.unwatched_budgets().is_some() => {}
            Some(condition) => drop(set_condition(&mut status.conditions, condition)),
            None => status.conditions.retain(|condition| condition.type_ != PROTECTED),
        }
        match conditions::ordered(&hook, &observed, context.clock.now()) {
            Some(condition) => drop(set_condition(&mut status.conditions, condition)),
            None => status.conditions.retain(|condition| condition.type_ != ORDERED),
        }
        if let Err(error) = self.store(status).await {
            // After a conflict it is not known which slots are stored, and the next reconcile follows at once.
            if !error.is_conflict() {
                Box::pin(self.keep_entries(slots(&hook))).await;
            }
            return Err(error);
        }
        self.publish(&decision, &observed);
        self.act(&decision, &observed).await;
        Box::pin(self.keep_entries(&decision.slots)).await;
        for (uid, verdict) in decision.verdicts {
            let request = observed.requests.get(&uid).and_then(|request| request.uid());
            self.next.extend(reconciler.pending_decisions.report(
                self.key,
                &uid,
                &request.unwrap_or_default(),
                verdict,
            ));
        }
        Ok(())
    }

    /// Handles a hook whose selectors do not compile. Every turn fails, and `onFailure` decides whether its eviction proceeds.
    async fn reject(&mut self, error: &InvalidHook) -> Result<(), Error> {
        let (message, now) = (
            format!("The hook is not valid: {error}."),
            self.reconciler.runner.context.clock.now(),
        );
        let fault = (AcceptedReason::Invalid, message.clone());
        self.memory.of_generation.record_check(Some(fault), false, now);
        let is_escalated = |turn: &Turn| {
            turn.request()
                .spec
                .ignore_budgets_after()
                .is_some_and(|at| at <= now)
        };
        let turns = std::mem::take(&mut self.turns).into_iter();
        let (passing, blocked) = turns.partition(|(_, turn)| {
            message_if_continuing(&self.hook.spec, is_escalated(turn), &message).is_some()
        });
        self.reconciler.report_to_all(
            self.key,
            &passing,
            &HookVerdict::Complete(format!(
                "{}. {message}",
                InterceptorOutcome::Continuing.message_prefix()
            )),
        );
        let reason = Some(Reason::HookFailed);
        self.reconciler.report_to_all(
            self.key,
            &blocked,
            &HookVerdict::Wait {
                reason,
                message,
                until: None,
            },
        );
        self.next.push(self.reconciler.after(BUSY_POLL));
        self.store(self.hook.status.clone().unwrap_or_default()).await
    }

    /// Checks the hook for a misconfiguration, if such a check is due. The result becomes the hook's condition `Accepted`.
    async fn check(&mut self, observed: &ObservedHookPods) {
        let (now, has_pods) = (
            self.reconciler.runner.context.clock.now(),
            !observed.selected.is_empty(),
        );
        let last = self.memory.of_generation.check.as_ref();
        if last.is_none_or(|last| last.next <= now || (has_pods && !last.had_pods)) {
            let fault: Result<Option<HookFault>, _> = match self.conditions().await.as_deref() {
                Some(Err(error)) => Ok(Some((
                    AcceptedReason::Invalid,
                    format!("The hook is not valid: {error}."),
                ))),
                _ => conditions::check(&self.reconciler.runner, &self.hook, observed).await,
            };
            match fault {
                Ok(fault) => self.memory.of_generation.record_check(fault, has_pods, now),
                Err(error) => return self.record_failure(error),
            }
        }
        self.next
            .extend(self.memory.of_generation.check.as_ref().map(|check| check.next));
    }

    /// The hook's compiled CEL expressions; `None` if compiling them panicked.
    async fn conditions(&mut self) -> Option<Arc<Result<Conditions, InvalidHook>>> {
        if self.memory.of_generation.conditions.is_none() {
            let hook = Arc::clone(&self.hook);
            let stores = &self.reconciler.runner.context.stores;
            self.memory.of_generation.conditions = stores.quotas.compile(&stores.selectors, hook).await;
        }
        self.memory.of_generation.conditions.clone()
    }

    /// Ignores the request of a pod that still exists long after the request reported it as evicted, as after a restore of the
    /// cluster. The hook then treats the pod as one without a request. The cache may merely lag, so a consistent read confirms
    /// that the pod exists.
    async fn confirm_returned_pods(&self, observed: &mut ObservedHookPods) -> Result<(), Error> {
        let context = &self.reconciler.runner.context;
        let now = context.clock.now();
        for (uid, pod) in &observed.pods {
            let request = observed.requests.get(uid);
            if request.is_some_and(|one| was_evicted_long_ago(one, now))
                && is_alive(&context.clients.host, pod).await?
            {
                observed.requests.remove(uid);
            }
        }
        Ok(())
    }

    /// Rereads the request and the pod of each slot whose eviction seems canceled. The caches are not trusted here, because
    /// freeing the slot of a pod that is in fact being evicted would exceed the group's limit.
    async fn confirm_withdrawals(&self, observed: &mut ObservedHookPods) -> Result<(), Error> {
        let runner = &self.reconciler.runner;
        for slot in slots(&self.hook) {
            if !observed.seems_withdrawn(slot) {
                continue;
            }
            match Box::pin(call(runner.requests(&self.key.0).get(&slot.uid))).await {
                Err(error) if error.is_not_found() => drop(observed.requests.remove(&slot.uid)),
                request => drop(observed.requests.insert(slot.uid.clone(), Arc::new(request?))),
            }
            let pod = runner.pod(&self.key.0, &slot.pod, &slot.uid).await?;
            match pod.and_then(|pod| decode_value::<Pod>(&pod).ok()) {
                Some(pod) => drop(observed.pods.insert(slot.uid.clone(), Arc::new(pod))),
                None => drop(observed.pods.remove(&slot.uid)),
            }
        }
        Ok(())
    }

    async fn decide(&mut self, selection: &Selection, observed: &ObservedHookPods) -> Decision {
        let (reconciler, hook) = (self.reconciler, Arc::clone(&self.hook));
        let context = &reconciler.runner.context;
        let progress = self.progress(observed).await;
        let now = context.clock.now();
        let mut members = observed.members((&context.stores, &reconciler.replicas), &hook, &self.turns, now);
        let owners = slots(&hook).iter().map(|slot| slot.owner_uid.as_str());
        let owners: HashSet<_> = owners
            .chain(members.iter().map(|one| one.owner.as_str()))
            .collect();
        // While the hook has slots, also treat unready pods that it does not select as possible replacements. A slot waits for a
        // ready replacement, which may get the selected labels only once it is ready.
        let is_awaited =
            |pod: &Pod| selection.selects(pod.labels()) || (!slots(&hook).is_empty() && !pod.is_ready());
        let replicas = reconciler
            .replicas
            .of(&self.key.0, &owners, hook.spec.group.is_some(), is_awaited);
        let escalations = self
            .turns
            .values()
            .filter_map(|turn| turn.request().spec.ignore_budgets_after());
        self.next.extend(escalations.filter(|at| *at > now));
        // For a `wait` action, keep the result of a pod's CEL expressions until the pod changes or its turn ends. For other
        // actions, drop all results, so that `spec.when` is evaluated on a freshly read pod before a call or Job starts.
        let version = |uid: &str| observed.pods.get(uid).and_then(|pod| pod.resource_version());
        self.memory.of_generation.evaluations.retain(|uid, (known, _)| {
            hook.spec.wait.is_some() && self.turns.contains_key(uid) && *known == version(uid)
        });
        let decide_with = |memory: &HookMemory, members: &[HookPod]| {
            let known = memory.of_generation.evaluations.iter();
            decide(View {
                hook: &hook,
                selection,
                members,
                replicas: &replicas,
                evaluations: &known.map(|(uid, (_, one))| (uid.clone(), one.clone())).collect(),
                progress: &progress,
                now,
            })
        };
        let (mut checked, mut asked) = (HashSet::new(), HashSet::new());
        let resumed = members
            .iter()
            .filter(|member| reconciler.last_checks.rechecks.is_waiting(&member.request.uid));
        let resumed = resumed.map(|member| member.uid.clone()).collect();
        self.recheck(observed, &mut members, resumed, &mut checked).await;
        let mut decision = decide_with(self.memory, &members);
        if !decision.unevaluated.is_empty() {
            self.evaluate(observed, &decision.unevaluated).await;
            decision = decide_with(self.memory, &members);
        }
        while self
            .recheck(observed, &mut members, self.starting(&decision), &mut checked)
            .await
            || Box::pin(self.take_disruptions(observed, &mut members, &decision, &mut asked)).await
        {
            decision = decide_with(self.memory, &members);
        }
        if !decision.unevaluated.is_empty() && self.failure.is_none() {
            self.next.push(reconciler.after(CONFLICT_DELAY));
        }
        decision
    }

    /// The progress of each slot's Job or HTTP call, by the pod's UID. A slot has no entry if its progress is unknown.
    async fn progress(&mut self, observed: &ObservedHookPods) -> HashMap<String, ActionProgress> {
        let (hook, mut all, mut nodes) = (Arc::clone(&self.hook), HashMap::new(), None);
        for slot in slots(&hook)
            .iter()
            .filter(|slot| matches!(slot.phase, Phase::Running | Phase::Canceling))
        {
            let attempt = self
                .memory
                .attempts
                .get(&slot.uid)
                .filter(|attempt| attempt.is_of(slot));
            let mut progress = attempt.and_then(|attempt| lock(&attempt.progress).clone());
            if attempt.is_none() && slot.http.is_some() && slot.phase == Phase::Running {
                progress = Some(ActionProgress::Absent);
            }
            if progress.is_none() && !slot.job.is_empty() {
                let pods = observed.pods.values().map(Arc::as_ref);
                let pods: Vec<_> = pods.filter(|pod| job_of(&hook, pod) == Some(&slot.job)).collect();
                if pods.iter().all(|pod| pod.is_terminal() || pod.is_terminating()) {
                    self.next.push(self.reconciler.after(JOB_POLL));
                }
                let nodes =
                    nodes.get_or_insert_with(|| observed.nodes(&self.reconciler.runner.context.stores));
                match self
                    .reconciler
                    .runner
                    .job_progress(&self.key.0, slot, &pods, nodes)
                    .await
                {
                    Ok(ActionProgress::Absent) if attempt.is_some() => {
                        progress = Some(ActionProgress::StillAbsent);
                    }
                    Ok(read) => progress = Some(read),
                    Err(error) => self.record_failure(error),
                }
            }
            all.extend(progress.map(|progress| (slot.uid.clone(), progress)));
        }
        all
    }

    /// Writes the status, on condition that the hook has not changed since the decision.
    async fn store(&mut self, mut status: EvictionHookStatus) -> Result<(), Error> {
        let (context, hook) = (&self.reconciler.runner.context, Arc::clone(&self.hook));
        let now = context.clock.now();
        status.observed_generation = hook.metadata.generation;
        if let Some(check) = &self.memory.of_generation.check {
            set_condition(
                &mut status.conditions,
                conditions::accepted(&hook, check.fault.as_ref(), now),
            );
        }
        let version = hook.metadata.resource_version.as_deref();
        let Some(patch) = status_patch(version, hook.status.as_ref(), &status) else {
            return Ok(());
        };
        let stored = hook.status.clone().unwrap_or_default();
        // Rate-limit writes that change only the counts of pods. Delay a new leader's first such write too, because that leader
        // counts no waiting pods until it has resumed the turns.
        let written_at = *self.memory.written_at.get_or_insert(now);
        let due = written_at
            .checked_add(self.reconciler.pending_decisions.scaled_interval(COUNT_INTERVAL))
            .unwrap_or(now);
        let is_urgent = (&stored.slots, &stored.conditions, stored.observed_generation)
            != (&status.slots, &status.conditions, status.observed_generation);
        if !is_urgent && due > now {
            self.next.push(due);
            return Ok(());
        }
        let written = Box::pin(merge_patch_status(
            &self.reconciler.hooks(self.key),
            &self.key.1,
            &patch,
        ))
        .await;
        context.report_status_write(&*hook, &written);
        self.memory.newest(cached(written?));
        self.memory.written_at = Some(now);
        for condition in status
            .conditions
            .iter()
            .filter(|one| one.status == "False" && !stored.conditions.contains(one))
        {
            let reason = if condition.type_ == ACCEPTED {
                "NotAccepted"
            } else if condition.type_ == ORDERED {
                "ConflictingOrder"
            } else {
                "NoDisruptionBudget"
            };
            let warning = EventContent::warning(reason, "Check", &condition.message);
            context.events.publish(&object_reference(&*hook), warning);
        }
        Ok(())
    }

    fn record_failure(&mut self, error: Error) {
        self.failure.get_or_insert(error);
    }
}
