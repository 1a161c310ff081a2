//! The eviction bridge: evictions by programs that know nothing of EvictionRequests become requests, so that the
//! interceptors of a pod act before it is evicted. Start at [`Bridge::answer`].
//!
//! ```text
//! drainer ──eviction──▶ kube-apiserver ──review──▶ observe ──▶ decide ──▶ passes, unless a hand-over needs its PDB
//!    ▲                                                           │
//!    └───────────────────────── 429 ◀─── write the request ◀─────┘ waits, unless the server is away for long
//! ```
//!
//! | step | modules |
//! | --- | --- |
//! | receive a review | [`endpoint`], [`review`] |
//! | observe | [`observe`] the pod and its node, their [`drains`], the facts for the last [`checks`], the [`server`], whether the controller is [`leaderless`] |
//! | decide, in pure functions | [`verdict`] of the interceptors, [`deadline`], [`replicas`], then [`mod@decide`] |
//! | write, beyond the end of the review | [`requests`], the [`record`] on the node, the [`log`] |
//! | while the server is away | remove the [`marks`] that hold Karpenter |
//! | in the leader | [`upkeep`] of requests while their drain lasts, [`outcomes`], the [`self_test`] |
//!
//! It is a validating webhook, served by every replica. What it cannot decide it answers with an error, and the
//! `failurePolicy` of the webhook says what then happens: as shipped, evictions go on as without the bridge.

mod checks;
mod deadline;
mod decide;
mod drains;
mod endpoint;
mod failures;
mod karpenter;
mod leaderless;
mod log;
mod marks;
pub mod metrics;
mod observe;
mod outcomes;
mod own_pods;
mod record;
pub mod register;
mod replicas;
mod requests;
mod retries;
mod review;
mod self_test;
mod server;
mod siblings;
mod upkeep;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, EvictionRequest,
};
use drydock_drain::hints::{BRIDGE_PROBE_POD, BRIDGE_PROBE_REPLY};
use drydock_drain::history::Outcome;
use drydock_drain::node_drain::DeadlineSetting;
use drydock_drain::request_labels::BRIDGE_MANAGER;
use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::deadline::grace_period;
use self::decide::{Decision, Facts, InOutage, decide, in_outage};
use self::drains::Drain;
use self::failures::Failures;
use self::karpenter::Claims;
use self::leaderless::Leaderless;
use self::observe::Reads;
use self::record::Records;
use self::requests::{Attempt, Writer, Written};
use self::retries::Retries;
use self::review::{Answer, Review};
use self::server::Server;
use self::verdict::{Pass, Verdict, Wait, by_last_checks, passes_anyway};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::server_pods::{LONG_PATIENCE, PATIENCE};
use crate::integrations::lookup::Lookup;
use crate::integrations::shares::Shares;
use crate::integrations::temporary_requests::Party;
use crate::interceptors::workloads::replicas::Replicas;
use crate::last_checks::hand_over::{HandOver, has_unstarted_job};
use crate::last_checks::{self, Cause, LastChecks, Stay, WayOut};
use crate::runtime::api::Clients;
use crate::runtime::lease_fence::LeaseFence;

/// Under which names the bridge requests evictions.
pub const PARTY: Party = Party {
    requester: EVICTION_BRIDGE_REQUESTER,
    manager: BRIDGE_MANAGER,
    annotation: EVICTION_BRIDGE_ANNOTATION,
};
/// The path that the webhook configuration names.
pub const PATH: &str = "/admit/evictions";
/// The path of the webhook for the evictions of Drydock's own pods.
pub const OWN_PODS_PATH: &str = "/admit/own-evictions";
/// How long watches may fail before a process with the bridge counts as not ready, so that the Service leaves it out. It is
/// longer than evictions wait for the server.
pub const READY_GRACE: Duration = Duration::from_mins(2);
/// How long a review waits for its writes, from its arrival. They go on afterwards.
const ANSWER_TIME: Duration = Duration::from_millis(900);

/// For which evictions the bridge acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Every eviction.
    All,
    /// Evictions from nodes that are cordoned, are being deleted, or have a drainer's taint.
    Drains,
}

/// What the bridge is configured with.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Options {
    mode: Mode,
    deadline: Option<DeadlineSetting>,
    /// The field managers of cordons whose drainer does not retry a rejected eviction.
    unprotected_managers: Vec<String>,
    /// The common names of client certificates that may post reviews; empty allows all that the client authority signed.
    /// `None` allows clients without a certificate.
    clients: Option<Vec<String>>,
    /// How long a request lives after somebody asked last.
    lifetime: Duration,
    /// How long a request lives after the descheduler asked, which does not ask again while the eviction is in progress.
    descheduler_lifetime: Duration,
}

struct Bridge {
    context: Arc<Context>,
    /// Clients that need no Lease.
    clients: Clients,
    options: Options,
    lookup: Lookup,
    workloads: Arc<Replicas>,
    last_checks: Arc<LastChecks>,
    server: Arc<Server>,
    writer: Arc<Writer>,
    records: Records,
    claims: Claims,
    retries: Retries,
    /// The pods, by namespace and name, whose state could not be read.
    doubts: Failures,
    /// The pods, by UID, whose owners could not be read.
    unread_owners: Failures,
    owner_reads: Arc<Semaphore>,
    leaderless: Leaderless,
    bodies: Shares,
    readers: Shares,
}

/// The outcome of a review, for metrics, and its answer.
type Reply = (&'static str, Answer);

/// Why a review is not answered, so that the failure policy applies.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the initial lists are not complete")]
    NotReady,
    #[error("the eviction request could not be written: {0}")]
    Unavailable(String),
    #[error("the eviction request is deleted, and has been held by its finalizers for {} s", PATIENCE.as_secs())]
    Held,
    #[error("no controller has been the leader for {} s", LONG_PATIENCE.as_secs())]
    NoLeader,
}

/// One attempt to evict a pod.
struct Eviction<'a> {
    review: &'a Review,
    pod: &'a Arc<Pod>,
    request: Option<&'a EvictionRequest>,
    /// In place of `request`: one that has let the pod go for a reason that no longer holds, and is to be replaced.
    outdated: Option<&'a EvictionRequest>,
    /// When it has to be answered.
    until: Instant,
}

impl Bridge {
    fn new(context: Arc<Context>, clients: Clients, options: Options) -> Self {
        let server = Arc::new(Server::new(Arc::clone(&context), clients.clone()));
        let writer = Writer::new(Arc::clone(&context), clients.drydock.clone(), Arc::clone(&server));
        Self {
            records: Records::default(),
            writer: Arc::new(writer),
            server,
            context,
            clients,
            options,
            lookup: Lookup::default(),
            workloads: Arc::default(),
            last_checks: Arc::default(),
            claims: Claims::default(),
            retries: Retries::default(),
            doubts: Failures::default(),
            unread_owners: Failures::default(),
            owner_reads: Arc::new(Semaphore::new(observe::MAX_OWNER_READS)),
            leaderless: Leaderless::new(Arc::new(LeaseFence::open())),
            bodies: Shares::new(endpoint::MAX_BODIES),
            readers: Shares::new(endpoint::MAX_READERS),
        }
    }

    /// Answers a review that arrived at `arrival`, within a second.
    async fn answer(&self, review: &Review, arrival: Instant) -> Result<Reply, Failure> {
        if !self.context.stores.unsynced().is_empty() {
            return Err(Failure::NotReady);
        }
        let is_probe = review.is_dry_run && review.pod == BRIDGE_PROBE_POD;
        if self.server.is_own_user(&review.user) {
            // The leader's probe is allowed, since kube-apiserver counts each rejection in a metric that users alert on.
            let warning = is_probe.then(|| BRIDGE_PROBE_REPLY.to_owned());
            return Ok((Pass::Own.outcome(), Answer::Allow { warning }));
        }
        if is_probe {
            return Ok((Pass::Absent.outcome(), Answer::Probed));
        }
        if !review.has_valid_names() {
            return Ok(allow(Pass::Absent));
        }
        // The leader also asks while kube-apiserver is away, which would use up the patience before any drainer can.
        if !review.is_by_upkeep() {
            self.server.note_review();
        }
        let lacks_leader = self.leaderless.review();
        let mut reads = Reads::since(arrival);
        let pod = self.pod(review, &mut reads).await;
        if let Some(gone) = self.answer_retry(review, pod.as_deref(), &mut reads).await {
            return Ok(self.doubt(review, &reads).unwrap_or(gone));
        }
        let pod = pod.ok_or(Pass::Absent).and_then(|pod| {
            let pass = passes_anyway(&pod, review.precondition.as_deref());
            pass.map_or(Ok(pod), Err)
        });
        let pod = match pod {
            Ok(pod) => pod,
            Err(pass) => return Ok(self.doubt(review, &reads).unwrap_or(allow(pass))),
        };
        let request = self.context.stores.request_of(&pod);
        let is_outdated = request
            .as_ref()
            .is_some_and(|request| self.is_outdated(request, &pod, &reads));
        let eviction = Eviction {
            review,
            pod: &pod,
            request: request.as_deref().filter(|_| !is_outdated),
            outdated: request.as_deref().filter(|_| is_outdated),
            until: arrival + ANSWER_TIME,
        };
        let unless_in_vain = |reply: Reply| match reply {
            (_, Answer::Later { .. }) if lacks_leader => Err(Failure::NoLeader),
            reply => Ok(reply),
        };
        let reply = if review.is_own_pod {
            unless_in_vain(Box::pin(self.answer_own(&eviction, reads)).await)
        } else {
            let reply = Box::pin(self.answer_eviction(&eviction, reads)).await;
            reply
                .and_then(unless_in_vain)
                .inspect_err(|_| self.note_pass(&eviction, Outcome::BridgeFailed))
        };
        self.log_reply(&eviction, reply.as_ref());
        reply
    }

    /// The answer for a pod whose eviction can be requested.
    async fn answer_eviction(&self, eviction: &Eviction<'_>, mut reads: Reads) -> Result<Reply, Failure> {
        let Eviction { review, pod, .. } = *eviction;
        let verdict = self.verdict(pod, eviction.request, &reads).await;
        let may_leave_last = !review.is_by_descheduler
            && self
                .last_checks
                .may_leave_last(&self.context, pod, eviction.request, self);
        let is_claimed = last_checks::may_bind(&self.context.stores, pod);
        let may_wait = may_leave_last || !matches!(verdict, Verdict::Pass(pass) if pass != Pass::Done);
        let depends_on_drain = may_wait || pod.is_daemon_set_pod() || is_claimed;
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
            .last_facts(eviction, &verdict, drain.as_ref(), leaves_last, &mut reads)
            .await;
        let verdict = by_last_checks(verdict, &facts);
        let drain = drain.map(|drain| self.with_times(drain, eviction, &verdict));
        // A drainer that does not retry would fail on the rejection.
        let may_retry = drain.as_ref().is_none_or(|drain| drain.unprotected_by.is_none());
        if may_retry && let Some(later) = self.doubt(review, &reads) {
            return Ok(later);
        }
        let dependent = self.served_by_agent(pod, drain.as_ref(), &reads).await;
        let decision = decide(Facts {
            mode: self.options.mode,
            verdict,
            drain: drain.as_ref(),
            dependent: dependent.as_deref().map(name_of),
            now: self.context.clock.now(),
        });
        match decision {
            Decision::Pass(pass) => Ok(self.pass_unless_claimed(eviction, drain.as_ref(), pass, facts)),
            Decision::Reject(outcome, cause) => {
                Ok((outcome, later(&format!("pod {} {cause}", name_of(pod)))))
            }
            Decision::Wait(wait) if review.is_dry_run => {
                let warning = Some(wait.warning());
                Ok(("dry_run", Answer::Allow { warning }))
            }
            Decision::Wait(wait) => {
                self.request_unless_outage(eviction, drain.as_ref(), &wait, facts)
                    .await
            }
        }
    }

    /// Lets an eviction go on to its PDB, unless a hand-over needs the disruption.
    fn pass_unless_claimed(
        &self,
        eviction: &Eviction<'_>,
        drain: Option<&Drain>,
        pass: Pass,
        facts: last_checks::Facts,
    ) -> Reply {
        let Eviction { review, pod, .. } = *eviction;
        let overdue = drain.filter(|_| pass == Pass::Deadline);
        let unstarted_job_until = overdue.and_then(|drain| self.awaited_job_deletion(eviction, drain));
        // A PDB can reject a pod for ever that its hook has made unready. Only the controller gets past that.
        let is_overdue = unstarted_job_until.is_some()
            || (overdue.is_some() && HandOver::of(&self.context.stores, pod).has_ended_readiness());
        let attempt = if is_overdue {
            Attempt::Overdue
        } else {
            Attempt::Passed
        };
        // A PDB may reject the caller for long. If the request expired meanwhile, the interceptors' work would be undone.
        if eviction.is_requested() && !review.is_dry_run && pass != Pass::NotDraining {
            let asked = requests::asked(eviction, &self.options, drain, attempt, self.context.clock.now());
            self.writer.start(eviction, asked, false);
        }
        let facts = facts.past_waiting(unstarted_job_until);
        if let Err(Stay { cause, .. }) = self.last_checks.admit(&self.context, WayOut::Bridge, pod, facts) {
            let (outcome, clause) = match cause {
                Cause::Claim(claim) => ("claimed", claim.to_string()),
                other => ("waiting", other.to_string()),
            };
            let clause = clause.trim_end_matches('.');
            return (
                outcome,
                later(&format!("pod {} must wait: {clause}", name_of(pod))),
            );
        }
        if let (Pass::Unprotected, Some(drain), false) = (pass, drain, review.is_dry_run) {
            self.warn_unprotected(drain);
        }
        if let Some(outcome) = outcomes::of_pass(pass) {
            self.note_pass(eviction, outcome);
        }
        allow(pass)
    }

    /// At the deadline: until when the eviction waits for the pod's hook to delete a Job that has not started. The hook does that once
    /// the controller has skipped it.
    fn awaited_job_deletion(&self, eviction: &Eviction<'_>, drain: &Drain) -> Option<Timestamp> {
        let Eviction { review, pod, .. } = *eviction;
        // Without a client certificate, a long grace period may be forged to bring the deadline forward.
        let is_trusted = self.options.clients.is_some()
            || grace_period(pod, review.grace_period_seconds) <= grace_period(pod, None);
        let waits = is_trusted && eviction.is_requested() && has_unstarted_job(&self.context.stores, pod);
        deadline::for_job_deletion(drain.of_node.limit.filter(|_| waits)?, drain.terms.deadline?)
    }

    /// Rejects an eviction, and has its request written. If the server is away, it may pass after all.
    async fn request_unless_outage(
        &self,
        eviction: &Eviction<'_>,
        drain: Option<&Drain>,
        wait: &Wait,
        facts: last_checks::Facts,
    ) -> Result<Reply, Failure> {
        let Eviction { review, pod, .. } = *eviction;
        let (name, now) = (name_of(pod), self.context.clock.now());
        if let Some(deleted) = eviction.request.and_then(EvictionRequest::aborted_at) {
            // Nobody can create the next one before it is gone, and a finalizer may hold it for ever.
            if now.duration_since(deleted) >= PATIENCE {
                return Err(Failure::Held);
            }
            let message = format!("the eviction request of pod {name} is being deleted");
            return Ok(("refused", later(&message)));
        }
        let asked = requests::asked(eviction, &self.options, drain, Attempt::Rejected, now);
        let is_paced = siblings::is_paced(review, pod, drain.is_some());
        let written = self.writer.start(eviction, asked, is_paced);
        let written = written.by(eviction.until).await;
        // A request that cannot be canceled goes on without the write.
        let needs_no_write = eviction
            .request
            .is_some_and(|request| !request.is_finished() && request.is_cancellation_forbidden());
        // The descheduler counts only evictions in progress against its limits, and would go on to request every pod.
        let is_presumed_stored = review.is_by_descheduler && written == Written::Pending;
        let Some(outage) = self.server.outage_for(pod, needs_no_write) else {
            return Ok(match written {
                _ if needs_no_write || is_presumed_stored => ("waiting", wait.answer()),
                Written::Stored => ("waiting", wait.answer()),
                Written::Pending => ("waiting", later(&wait.clause())),
                Written::Throttled(cause) => ("throttled", later(&format!("pod {name} must wait: {cause}"))),
                Written::Failed(cause) => ("refused", cannot_request(&name, &cause)),
            });
        };
        let is_replaced = wait.is_only_for_workload()
            && replicas::is_replaced(&self.context.stores, pod, self.context.clock.now());
        match in_outage(&outage, pod.namespace(), is_replaced) {
            InOutage::Pass(pass) => Ok(self.pass_unless_claimed(eviction, drain, pass, facts)),
            InOutage::Wait if is_presumed_stored => Ok(("waiting", wait.answer())),
            // Each upgrade restarts the server, and the error of the last call would only alarm.
            InOutage::Wait if outage.is_recovering => {
                Ok(("refused", later("waiting for Drydock's server to be ready")))
            }
            InOutage::Wait => Ok(("refused", cannot_request(&name, &outage.cause))),
            InOutage::Fail => Err(Failure::Unavailable(outage.cause)),
        }
    }

    /// Remembers why the pod may be evicted now, unless the end of its request will be counted.
    fn note_pass(&self, eviction: &Eviction<'_>, outcome: Outcome) {
        if !eviction.is_requested() && !eviction.review.is_dry_run {
            self.context
                .stores
                .outcomes
                .note_pass(eviction.pod.uid(), outcome, self.context.clock.now());
        }
    }
}

impl Eviction<'_> {
    /// Whether the bridge has requested it, and the request is still processed.
    fn is_requested(&self) -> bool {
        self.request.is_some_and(is_bridged)
    }
}

/// Whether the request is still processed, and has the bridge among its requesters.
fn is_bridged(request: &EvictionRequest) -> bool {
    !request.is_finished() && PARTY.is_requester(request)
}

fn name_of(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

const fn allow(pass: Pass) -> Reply {
    (pass.outcome(), Answer::Allow { warning: None })
}

fn later(message: &str) -> Answer {
    let message = format!("{message}; {}", verdict::RETRY);
    Answer::Later { message }
}

fn cannot_request(pod: &str, cause: &str) -> Answer {
    later(&format!(
        "the eviction of pod {pod} cannot be requested at the moment: {cause}"
    ))
}

#[cfg(test)]
mod tests;
