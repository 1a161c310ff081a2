//! The eviction bridge: a webhook that turns other programs' evictions into EvictionRequests ("requests"), so that the
//! interceptors of a pod act before it is evicted. Start at [`Bridge::answer`]. The usual paths of an eviction are:
//!
//! ```text
//! drainer ──eviction──▶ kube-apiserver ──review──▶ observe ──▶ decide ──▶ passes
//!    ▲                                                           │
//!    └───────────────────────── 429 ◀─── write the request ◀─────┘ waits, unless drydock-apiserver is down for long
//! ```
//!
//! | step | modules |
//! | --- | --- |
//! | receive a review | [`endpoint`], [`review`] |
//! | gather facts | the pod and its node ([`observe`]), the node's drain ([`drains`]), the facts for the last [`checks`] |
//! | spare | the pod of a [`rollout_job`] |
//! | in doubt | reject only where somebody has asked for [`protection`] |
//! | detect [`outages`] | of drydock-apiserver, and of the controller's leader |
//! | decide, in pure functions | [`verdict`] of the interceptors, [`deadline`], [`replicas`], then [`mod@decide`] |
//! | write | the pod's request ([`requests`]), the node's [`record`] of eviction attempts, the [`log`] |
//! | while drydock-apiserver is down | remove the annotations ([`do_not_disrupt`]) that keep Karpenter from evicting |
//! | in the [`leader`] | upkeep of requests while their drain lasts, counts of their outcomes, the self-test, reports of stuck drains |
//!
//! The bridge is a validating webhook, served by every controller replica. To *fail open*, it responds with an HTTP error, so
//! that the webhook's `failurePolicy` applies: as shipped, evictions then proceed as they would without the bridge.
//! <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/webhook/validating/dispatcher.go>
//!
//! A *review* is the `AdmissionReview` of one eviction, and its *caller* is the user who evicts. A *drainer* is a program that
//! drains a node, such as `kubectl drain`. A *hook* is an EvictionHook.

mod checks;
mod deadline;
mod decide;
mod do_not_disrupt;
mod drains;
mod endpoint;
mod karpenter;
mod leader;
mod log;
pub(crate) mod metrics;
mod observe;
mod outages;
mod own_pods;
mod protection;
mod record;
pub(crate) mod register;
mod replicas;
mod requests;
mod retries;
mod review;
mod rollout_job;
mod siblings;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, EvictionRequest,
};
use drydock_client::noderollout::NodeRollout;
use drydock_drain::history::Outcome;
use drydock_drain::node_drain::DeadlineSetting;
use drydock_drain::phrases::BRIDGE_PROBE_REPLY;
use drydock_drain::requests::request_labels::BRIDGE_MANAGER;
use drydock_drain::text::hints::BRIDGE_PROBE_POD;
use drydock_drain::webhooks::AdmissionWebhook;
use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::deadline::grace_period;
use self::decide::{Decision, Facts, OutageDecision, decide, decide_in_outage};
use self::drains::BridgedDrain;
use self::karpenter::NodeClaimReads;
use self::leader::outcomes;
use self::observe::ReviewReads;
use self::outages::failures::PodFailures;
use self::outages::leaderless::LeaderlessTimer;
use self::outages::server::ServerMonitor;
use self::record::AttemptRecords;
use self::requests::{AttemptOutcome, BridgeRequestWriter, RequestWriteStatus};
use self::retries::ExpectedRetries;
use self::review::{Answer, EvictionReview, retry_later};
use self::verdict::{InterceptorVerdict, InterceptorWait, PassReason, by_last_checks, passes_anyway};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::server_pods::{FAIL_OPEN_TIMEOUT, RECOVERY_FAIL_OPEN_TIMEOUT};
use crate::integrations::fair_semaphore::FairSemaphore;
use crate::integrations::lookup::InterceptorFinder;
use crate::integrations::temporary_requests::ExpiringRequester;
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::last_checks::hand_over::{HandOver, has_unstarted_job};
use crate::last_checks::pdb_entries::has_entry;
use crate::last_checks::{self, EvictionBlocked, Evictor, LastChecks};
use crate::runtime::api::Clients;
use crate::runtime::informer::Store;
use crate::runtime::lease_fence::LeaseFence;

/// The requester name, field manager and annotation with which the bridge writes EvictionRequests.
pub(crate) const REQUESTER: ExpiringRequester = ExpiringRequester {
    name: EVICTION_BRIDGE_REQUESTER,
    manager: BRIDGE_MANAGER,
    annotation: EVICTION_BRIDGE_ANNOTATION,
};
/// The route of the webhook, without its secret.
pub(crate) const PATH: &str = AdmissionWebhook::EVICTIONS.route;
/// How long a watch that the controller depends on may fail before a replica that serves the bridge reports itself unready, and
/// so leaves the Service.
///
/// This is longer than `FAIL_OPEN_TIMEOUT`, the time for which the bridge rejects evictions while drydock-apiserver is down.
/// While that server is recovering, `RECOVERY_READY_GRACE` replaces this value. While all of that server's pods are down,
/// failing watches of its kinds do not make the replica unready.
pub(crate) const READY_GRACE: Duration = Duration::from_mins(2);
/// How long a review waits for its writes, counted from its arrival. Unfinished writes continue in the background.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(900);

/// For which evictions the bridge acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Mode {
    /// Every eviction.
    All,
    /// Evictions from nodes that are cordoned, are being deleted, or have a drainer's taint or a shutdown notice. On other nodes,
    /// only those of pods that have a hook or an interceptor with onFailure: Block.
    Drains,
}

/// What the bridge is configured with.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Options {
    mode: Mode,
    deadline: Option<DeadlineSetting>,
    /// The field managers of cordons whose drainer does not retry a rejected eviction.
    unprotected_managers: Vec<String>,
    /// The common names of client certificates that may post reviews. An empty list allows any certificate from the
    /// client CA, even one without a common name. `None` allows clients without a certificate.
    client_names: Option<Vec<String>>,
    /// How long a request lives after the eviction attempt that created or last renewed it.
    lifetime: Duration,
    /// `lifetime` for the descheduler's requests, which differs because the descheduler might not retry while an eviction is in
    /// progress.
    descheduler_lifetime: Duration,
}

struct Bridge {
    context: Arc<Context>,
    /// Clients that also work in a replica that is not the leader.
    clients: Clients,
    options: Options,
    lookup: InterceptorFinder,
    workloads: Arc<WorkloadLookup>,
    last_checks: Arc<LastChecks>,
    /// The cached rollouts, once they are watched.
    rollouts: Option<Store<NodeRollout>>,
    server: Arc<ServerMonitor>,
    writer: Arc<BridgeRequestWriter>,
    attempt_records: AttemptRecords,
    node_claims: NodeClaimReads,
    retries: ExpectedRetries,
    /// The pods for which a review's reads from kube-apiserver are failing, by namespace and name.
    failed_reads: PodFailures,
    /// The pods, by UID, whose owners could not be read.
    failed_owner_reads: PodFailures,
    owner_reads: Arc<Semaphore>,
    leaderless: LeaderlessTimer,
    body_permits: FairSemaphore,
    read_permits: FairSemaphore,
}

/// The outcome of a review, for metrics, and its answer.
type Reply = (&'static str, Answer);

/// Why a review gets an HTTP error instead of an answer, so that the webhook's failure policy applies.
#[derive(Debug, thiserror::Error)]
enum ReviewError {
    #[error("the initial lists are not complete")]
    NotReady,
    #[error("the eviction request could not be written: {0}")]
    Unavailable(String),
    #[error("the eviction request is deleted, and has been held by its finalizers for {} s", FAIL_OPEN_TIMEOUT.as_secs())]
    StuckOnFinalizers,
    #[error("no controller has been the leader for {} s", RECOVERY_FAIL_OPEN_TIMEOUT.as_secs())]
    NoLeader,
}

/// One attempt to evict a pod.
struct ReviewedEviction<'a> {
    review: &'a EvictionReview,
    pod: &'a Arc<Pod>,
    request: Option<&'a EvictionRequest>,
    /// Set instead of `request` if the pod's request allows the eviction for a reason that no longer holds, and so must be
    /// replaced.
    outdated: Option<&'a EvictionRequest>,
    /// When the review must be answered.
    until: Instant,
}

impl Bridge {
    fn new(context: Arc<Context>, clients: Clients, options: Options) -> Self {
        let server = Arc::new(ServerMonitor::new(Arc::clone(&context), clients.clone()));
        let writer =
            BridgeRequestWriter::new(Arc::clone(&context), clients.drydock.clone(), Arc::clone(&server));
        Self {
            attempt_records: AttemptRecords::default(),
            writer: Arc::new(writer),
            server,
            context,
            clients,
            options,
            lookup: InterceptorFinder::default(),
            workloads: Arc::default(),
            last_checks: Arc::default(),
            rollouts: None,
            node_claims: NodeClaimReads::default(),
            retries: ExpectedRetries::default(),
            failed_reads: PodFailures::default(),
            failed_owner_reads: PodFailures::default(),
            owner_reads: Arc::new(Semaphore::new(observe::MAX_OWNER_READS)),
            leaderless: LeaderlessTimer::new(Arc::new(LeaseFence::open())),
            body_permits: FairSemaphore::new(endpoint::MAX_BODIES),
            read_permits: FairSemaphore::new(endpoint::MAX_READERS),
        }
    }

    /// Answers a review. The time limits for its reads and writes count from `arrival`.
    async fn answer(&self, review: &EvictionReview, arrival: Instant) -> Result<Reply, ReviewError> {
        if !self.context.stores.unsynced().is_empty() {
            return Err(ReviewError::NotReady);
        }
        let is_probe = review.is_dry_run && review.pod == BRIDGE_PROBE_POD;
        if self.server.is_own_user(&review.user) {
            // Answer the probe of the leader's self-test with a warning, and not with a rejection as for `kubectl drydock
            // doctor`. kube-apiserver counts each rejection in a metric that users alert on.
            let warning = is_probe.then(|| BRIDGE_PROBE_REPLY.to_owned());
            return Ok((PassReason::Own.outcome(), Answer::Allow { warning }));
        }
        if is_probe {
            return Ok((PassReason::Absent.outcome(), Answer::Probed));
        }
        if !review.has_valid_names() {
            return Ok(allow(PassReason::Absent));
        }
        // Only a review from kube-apiserver starts the timer after which the bridge fails open in an outage of drydock-apiserver.
        // The leader still makes up reviews on Karpenter's behalf in the first seconds of an outage of kube-apiserver. If those
        // started the timer, it could expire before any drainer has waited.
        if !review.is_by_upkeep() {
            self.server.start_fail_open_timer();
        }
        let lacks_leader = self.leaderless.start_and_check();
        let mut reads = ReviewReads::since(arrival);
        let pod = self.pod(review, &mut reads).await;
        if let Some(gone) = self.answer_retry(review, pod.as_deref(), &mut reads).await {
            return Ok(self.reject_after_failed_read(review, &reads).unwrap_or(gone));
        }
        let pod = pod.ok_or(PassReason::Absent).and_then(|pod| {
            let pass = passes_anyway(&pod, review.precondition.as_deref());
            pass.map_or(Ok(pod), Err)
        });
        let pod = match pod {
            Ok(pod) => pod,
            Err(pass) => {
                let later = self.reject_after_failed_read(review, &reads);
                return Ok(later.filter(|_| self.may_delay(review)).unwrap_or(allow(pass)));
            }
        };
        let request = self.context.stores.request_of(&pod);
        let is_outdated = request
            .as_ref()
            .is_some_and(|request| self.is_outdated(request, &pod, &reads));
        let eviction = ReviewedEviction {
            review,
            pod: &pod,
            request: request.as_deref().filter(|_| !is_outdated),
            outdated: request.as_deref().filter(|_| is_outdated),
            until: arrival + ANSWER_TIMEOUT,
        };
        let fail_open_without_leader = |reply: Reply| match reply {
            (_, Answer::RetryLater { .. }) if lacks_leader => Err(ReviewError::NoLeader),
            reply => Ok(reply),
        };
        let reply = if review.is_own_pod {
            fail_open_without_leader(Box::pin(self.answer_own_pod(&eviction, reads)).await)
        } else {
            let reply = Box::pin(self.answer_eviction(&eviction, reads)).await;
            reply
                .and_then(fail_open_without_leader)
                .inspect_err(|_| self.note_admitted_eviction(&eviction, Outcome::BridgeFailed))
        };
        self.log_reply(&eviction, reply.as_ref());
        reply
    }

    /// Answers the eviction of an existing pod that is not terminating, finished or static.
    async fn answer_eviction(
        &self,
        eviction: &ReviewedEviction<'_>,
        mut reads: ReviewReads,
    ) -> Result<Reply, ReviewError> {
        let ReviewedEviction { review, pod, .. } = *eviction;
        let verdict = match self.rollout_job_verdict(pod) {
            Some(rejection) => rejection,
            None => self.verdict(pod, eviction.request, &reads).await,
        };
        let may_leave_last = !review.is_by_descheduler
            && self
                .last_checks
                .may_leave_last(&self.context, pod, eviction.request, self);
        let may_wait =
            may_leave_last || !matches!(verdict, InterceptorVerdict::Pass(pass) if pass != PassReason::Done);
        let depends_on_drain = may_wait || pod.is_daemon_set_pod();
        let node = if depends_on_drain {
            self.node(pod, &mut reads).await
        } else {
            self.context.stores.node_of(pod)
        };
        let mut drain = match &node {
            Some(node) => {
                self.drain(eviction, node, depends_on_drain.then_some(&mut reads))
                    .await
            }
            None => None,
        };
        let leaves_last = match drain.as_mut().filter(|_| may_leave_last) {
            Some(drain) => Box::pin(self.leaves_last(eviction, drain, &reads)).await,
            None => None,
        };
        let facts = self
            .last_check_facts(eviction, &verdict, drain.as_ref(), leaves_last, &mut reads)
            .await;
        let verdict = by_last_checks(verdict, &facts);
        let is_held = self.is_held(eviction, &verdict, drain.as_ref());
        let drain = drain.map(|drain| self.with_deadlines(drain, eviction, &verdict, is_held));
        // Ignore a failed read if the drainer is listed in `unprotected_managers`. Such a drainer does not retry, so a rejection
        // would fail its drain.
        let may_retry = drain.as_ref().is_none_or(|drain| drain.unprotected_by.is_none());
        if may_retry
            && let Some(later) = self.reject_after_failed_read(review, &reads)
            && self.may_have_to_wait(pod)
        {
            return Ok(later);
        }
        let dependent = self.pod_needing_daemon_set(pod, drain.as_ref(), &reads).await;
        let decision = decide(Facts {
            mode: self.options.mode,
            verdict,
            is_held,
            drain: drain.as_ref(),
            dependent: dependent.map(|other| {
                if other.namespace() == pod.namespace() {
                    format!("pod {}", name_of(&other))
                } else {
                    "a pod of another namespace".to_owned()
                }
            }),
            now: self.context.clock.now(),
        });
        match decision {
            Decision::Pass(pass) => Ok(self.admit(eviction, drain.as_ref(), pass, facts)),
            Decision::Reject(outcome, cause) => {
                Ok((outcome, retry_later(&format!("pod {} {cause}", name_of(pod)))))
            }
            Decision::Wait(wait) if review.is_dry_run => {
                let warning = Some(wait.warning());
                Ok(("dry_run", Answer::Allow { warning }))
            }
            Decision::Wait(wait) => {
                self.request_unless_outage(eviction, drain.as_ref(), &wait, is_held, facts)
                    .await
            }
        }
    }

    /// Admits the eviction, which kube-apiserver then checks against the PDB. The eviction may still have to wait if an
    /// unstarted Job of this pod's hook has yet to be deleted.
    fn admit(
        &self,
        eviction: &ReviewedEviction<'_>,
        drain: Option<&BridgedDrain>,
        pass: PassReason,
        facts: last_checks::LastCheckFacts,
    ) -> Reply {
        let ReviewedEviction { review, pod, .. } = *eviction;
        let overdue = drain.filter(|_| pass == PassReason::Deadline);
        let unstarted_job_until = overdue.and_then(|drain| self.awaited_job_deletion(eviction, drain));
        // Mark the request as overdue if the controller has to act at the deadline, which is so in two cases. First, if a hook's
        // Job has not started, the controller must skip that hook so that the Job is deleted. Second, if a hook has made the pod
        // unready or has taken its disruption, a PDB can reject the caller's eviction for ever, and only the controller can get
        // past that PDB.
        let (stores, holds_entry) = (&self.context.stores, has_entry(&self.context.stores, pod));
        let is_overdue = unstarted_job_until.is_some()
            || (overdue.is_some() && (holds_entry || HandOver::of(stores, pod).has_ended_readiness()));
        let attempt = if is_overdue {
            AttemptOutcome::Overdue
        } else if holds_entry {
            AttemptOutcome::LeftToController
        } else {
            AttemptOutcome::Passed
        };
        // Renew the request, since a PDB may keep rejecting the caller for a long time. If the request expired meanwhile, the
        // interceptors' work would be undone.
        if eviction.is_requested() && !review.is_dry_run && pass != PassReason::NotDraining {
            let new_attempt =
                requests::request_update(eviction, &self.options, drain, attempt, self.context.clock.now());
            self.writer.start(eviction, new_attempt, false);
        }
        let facts = facts.ignoring_interceptors(unstarted_job_until);
        if let Err(EvictionBlocked { cause, .. }) = last_checks::decide(Evictor::Bridge, &facts) {
            let cause = cause.to_string();
            let why = cause.trim_end_matches('.');
            return (
                "waiting",
                retry_later(&format!("pod {} must wait: {why}", name_of(pod))),
            );
        }
        if let (PassReason::Unprotected, Some(drain), false) = (pass, drain, review.is_dry_run) {
            self.warn_unprotected(drain);
        }
        if let Some(outcome) = outcomes::of_pass(pass) {
            self.note_admitted_eviction(eviction, outcome);
        }
        allow(pass)
    }

    /// Until when an eviction that has reached its deadline is still delayed, so that a hook's unstarted Job for the pod can be
    /// deleted first. The Job is deleted once the controller has skipped the hook.
    fn awaited_job_deletion(
        &self,
        eviction: &ReviewedEviction<'_>,
        drain: &BridgedDrain,
    ) -> Option<Timestamp> {
        let ReviewedEviction { review, pod, .. } = *eviction;
        // Without client certificates, do not wait if the review has a longer grace period than the pod. The review may be forged
        // to bring the deadline forward, and waiting here makes the controller skip the hook.
        let is_trusted = self.options.client_names.is_some()
            || grace_period(pod, review.grace_period_seconds) <= grace_period(pod, None);
        let waits = is_trusted && eviction.is_requested() && has_unstarted_job(&self.context.stores, pod);
        deadline::for_job_deletion(drain.of_node.limit.filter(|_| waits)?, drain.deadlines.deadline?)
    }

    /// Rejects the eviction, and writes the pod's EvictionRequest. During an outage of drydock-apiserver, the eviction may be
    /// admitted instead. The review fails open if the outage, or the deletion of the pod's old request, lasts too long.
    async fn request_unless_outage(
        &self,
        eviction: &ReviewedEviction<'_>,
        drain: Option<&BridgedDrain>,
        wait: &InterceptorWait,
        is_held: bool,
        facts: last_checks::LastCheckFacts,
    ) -> Result<Reply, ReviewError> {
        let ReviewedEviction { review, pod, .. } = *eviction;
        let (name, now) = (name_of(pod), self.context.clock.now());
        if let Some(deleted) = eviction.request.and_then(EvictionRequest::aborted_at) {
            // Fail open if the deletion takes too long: no new request can be created until the deleted one is gone, and a
            // finalizer may block that for ever.
            if now.duration_since(deleted) >= FAIL_OPEN_TIMEOUT {
                return Err(ReviewError::StuckOnFinalizers);
            }
            let message = format!("the eviction request of pod {name} is being deleted");
            return Ok(("refused", retry_later(&message)));
        }
        let new_attempt =
            requests::request_update(eviction, &self.options, drain, AttemptOutcome::Rejected, now);
        let is_one_at_a_time = siblings::is_one_at_a_time(review, pod, drain.is_some());
        let written = self.writer.start(eviction, new_attempt, is_one_at_a_time);
        let written = written.wait_until(eviction.until).await;
        // Ignore a failed write if the request's cancellation is forbidden, because such a request proceeds anyway.
        let needs_no_write = eviction
            .request
            .is_some_and(|request| !request.is_finished() && request.is_cancellation_forbidden());
        // Tell the descheduler that the eviction is in progress, even before the request is stored. The descheduler does not
        // count an ordinary rejection against its limits, and would go on to evict further pods.
        let is_presumed_stored = review.is_by_descheduler && written == RequestWriteStatus::Pending;
        let Some(outage) = self.server.outage_for(pod, needs_no_write) else {
            return Ok(match written {
                _ if needs_no_write || is_presumed_stored => ("waiting", wait.answer()),
                RequestWriteStatus::Stored => ("waiting", wait.answer()),
                RequestWriteStatus::Pending => ("waiting", retry_later(&wait.clause())),
                RequestWriteStatus::Throttled(cause) => (
                    "throttled",
                    retry_later(&format!("pod {name} must wait: {cause}")),
                ),
                RequestWriteStatus::Failed(cause) => ("refused", cannot_request(&name, &cause)),
            });
        };
        let is_replaced = !is_held
            && wait.is_only_for_workload()
            && replicas::is_replaced(&self.context.stores, pod, self.context.clock.now());
        match decide_in_outage(&outage, pod.namespace(), is_replaced) {
            OutageDecision::Pass(pass) => Ok(self.admit(eviction, drain, pass, facts)),
            OutageDecision::Wait if is_presumed_stored => Ok(("waiting", wait.answer())),
            // While the outage is expected to end by itself, leave its cause out of the message. For example, every upgrade
            // restarts drydock-apiserver, and the failed call's error would alarm users needlessly.
            OutageDecision::Wait if outage.is_recovering => {
                Ok(("refused", retry_later("waiting for Drydock's server to be ready")))
            }
            OutageDecision::Wait => Ok(("refused", cannot_request(&name, &outage.cause))),
            OutageDecision::Fail => Err(ReviewError::Unavailable(outage.cause)),
        }
    }

    /// Remembers why the eviction was admitted, so that the outcome can be counted when the pod leaves. If the bridge is a
    /// requester of the pod's unfinished request, the outcome normally comes from that request instead.
    fn note_admitted_eviction(&self, eviction: &ReviewedEviction<'_>, outcome: Outcome) {
        if !eviction.is_requested() && !eviction.review.is_dry_run {
            self.context.stores.outcomes.note_admitted_eviction(
                eviction.pod.uid(),
                outcome,
                self.context.clock.now(),
            );
        }
    }
}

impl ReviewedEviction<'_> {
    /// Whether the pod has an unfinished request with the bridge among its requesters.
    fn is_requested(&self) -> bool {
        self.request.is_some_and(is_bridged)
    }
}

/// Whether the request is unfinished, and has the bridge among its requesters.
fn is_bridged(request: &EvictionRequest) -> bool {
    !request.is_finished() && REQUESTER.is_requester(request)
}

fn name_of(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

const fn allow(pass: PassReason) -> Reply {
    (pass.outcome(), Answer::Allow { warning: None })
}

fn cannot_request(pod: &str, cause: &str) -> Answer {
    retry_later(&format!(
        "the eviction of pod {pod} cannot be requested at the moment: {cause}"
    ))
}

#[cfg(test)]
mod tests;
