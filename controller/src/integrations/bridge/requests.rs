//! Writes the EvictionRequest ("request") for an eviction that the bridge (our eviction webhook) makes wait.
//!
//! A write continues after its admission review has been answered, so it can succeed even if drydock-apiserver is slow. The
//! *caller* is the user who evicts, and each of its tries is an *attempt*.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::node_drain::deadlines::{DrainDeadlines, gave_up};
use drydock_machinery::token_bucket::TokenBucket;
use jiff::Timestamp;
use kube::Client;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::deadline::grace_period;
use super::drains::BridgedDrain;
use super::metrics::BridgeMetrics;
use super::outages::server::ServerMonitor;
use super::retries::is_recorded;
use super::review::EvictionReview;
use super::siblings::{self, ReplicaSets};
use super::{Options, REQUESTER, ReviewedEviction};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::controllers::evictionrequest::native;
use crate::integrations::temporary_requests::metrics::ExpiringRequesterMetrics;
use crate::integrations::temporary_requests::{self, EvictionAttempt, PodToRequest};
use crate::runtime::api::Error;
use crate::runtime::sync::lock;

/// The rate limit of writes, and its burst. Beyond the limit, callers are told to retry.
const WRITES_PER_SECOND: f64 = 100.0;
const WRITE_BURST: u32 = 1000;
/// How many writes are sent at a time, and how many may be unfinished.
const MAX_CONCURRENT_WRITES: usize = 64;
const MAX_UNFINISHED: usize = 4096;
/// The shortest lifetime of a request whose caller is the eviction controller of Kubernetes 1.38, in kube-controller-manager.
/// That controller backs off for up to ten minutes. An attempt renews the request only once a third of the lifetime has passed,
/// so the other two thirds must outlast that backoff.
const NATIVE_LIFETIME: Duration = Duration::from_mins(30);

impl Options {
    pub(super) fn lifetime_of(&self, review: &EvictionReview) -> Duration {
        if review.is_by_descheduler {
            self.descheduler_lifetime
        } else if native::is_native_evictor(&review.user) {
            self.lifetime.max(NATIVE_LIFETIME)
        } else {
            self.lifetime
        }
    }
}

/// How the bridge intends to answer the eviction attempt that it records on the request. A later check can change the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AttemptOutcome {
    /// The eviction is rejected, and has to wait.
    Rejected,
    Passed,
    /// The eviction passes, but the PDB may reject it for ever, since an EvictionHook has already taken the pod's disruption.
    LeftToController,
    /// The attempt came after the deadline. An EvictionHook has made the pod unready or has taken its disruption, or the hook's
    /// Job has not started. The controller must skip the remaining interceptors.
    Overdue,
}

/// What to write to the pod's request for this attempt; `None` if the request is already up to date. A write may create, replace,
/// or renew the request, add the bridge to its requesters, or update what the request records, such as the caller and the
/// deadlines.
pub(super) fn request_update(
    eviction: &ReviewedEviction<'_>,
    options: &Options,
    drain: Option<&BridgedDrain>,
    attempt: AttemptOutcome,
    now: Timestamp,
) -> Option<EvictionAttempt> {
    let is_rejected = attempt == AttemptOutcome::Rejected;
    let needs_controller = matches!(
        attempt,
        AttemptOutcome::LeftToController | AttemptOutcome::Overdue
    );
    let (review, lifetime) = (eviction.review, options.lifetime_of(eviction.review));
    let request = eviction.request.filter(|request| !request.is_finished());
    let stored = request.and_then(|request| REQUESTER.recorded_attempt(request));
    let mut new_attempt = EvictionAttempt::now(&review.user, now, lifetime);
    if let Some(stored) = &stored {
        new_attempt.until = new_attempt.until.max(stored.until);
        new_attempt.by_name.clone_from(&stored.by_name);
    }
    if review.retries_by_name() && !is_recorded(&new_attempt.by_name, &review.user) {
        new_attempt.by_name.push(new_attempt.user.clone());
    }
    // Without client certificates the review may be forged, so do not store a grace period that is shorter than the pod's own. A
    // caller that wants a shorter period gets it only if one of its own attempts evicts the pod.
    let own_grace = grace_period(eviction.pod, None).as_secs();
    let is_trusted = |seconds: &i64| options.client_names.is_some() || *seconds >= own_grace;
    new_attempt.grace_period_seconds = review.grace_period_seconds.filter(is_trusted);

    let before = stored.as_ref().map_or_default(|stored| stored.deadlines.clone());
    let deadlines = drain.map_or_default(|drain| drain.deadlines.clone());
    // Keep the stored deadlines if this attempt is admitted and has no deadline: none is computed for a pod that waits for
    // nothing. Also keep a drain's deadlines if the caller is the descheduler, whose deadlines ignore the time limit from
    // `--eviction-bridge-deadline`.
    let replaces_deadlines = (is_rejected || deadlines.deadline.is_some())
        && !(review.is_by_descheduler && before.drainer.is_some());
    let deadlines = if replaces_deadlines {
        deadlines
    } else {
        before.clone()
    };
    // Put the deadline into the bridge's `spec.requesters` entry only if the caller might not retry, or an attempt was overdue.
    // The controller enforces a deadline in that entry even after the caller has stopped.
    let was_overdue = stored
        .as_ref()
        .is_some_and(|stored| stored.deadline == deadlines.deadline);
    // Only an interceptor with `onFailure: Block` makes the bridge reject an overdue attempt. The pod's other interceptors end then.
    let is_overdue = |at: &Timestamp| attempt == AttemptOutcome::Overdue || (is_rejected && *at <= now);
    new_attempt.deadline = deadlines
        .deadline
        .filter(|at| deadlines.asks_once || is_overdue(at) || was_overdue);
    new_attempt.deadlines = DrainDeadlines {
        asks_once: deadlines.asks_once || before.asks_once || review.is_by_descheduler,
        // `asked_after` lists the failed interceptors after which the caller has retried, and so has confirmed that it still
        // wants the eviction. Do not update it for an attempt that simply passes. That attempt may still fail at the PDB, and
        // if it counted, the controller would later evict the pod although the caller has stopped.
        asked_after: match request.filter(|_| is_rejected || needs_controller) {
            Some(request) => gave_up(request).map(str::to_owned),
            None => before.asked_after,
        },
        stays_because: deadlines.stays_because.filter(|_| is_rejected),
        ..deadlines
    };

    let is_current = request.zip(stored).is_some_and(|(request, stored)| {
        let has_entry = REQUESTER.is_requester(request)
            && (stored.grace_period_seconds, stored.deadline)
                == (new_attempt.grace_period_seconds, new_attempt.deadline);
        stored.is_fresh(now, lifetime)
            && (stored.deadlines == new_attempt.deadlines && stored.by_name == new_attempt.by_name)
            && (has_entry || REQUESTER.is_locked_out(request))
    });
    (!is_current).then_some(new_attempt)
}

/// How far the write of a request has got when the review is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestWriteStatus {
    Stored,
    Pending,
    /// A limit keeps the request from being written for now. Holds the reason, as a clause.
    Throttled(String),
    Failed(String),
}

/// A write of a request. Dropping this value does not cancel the write.
#[derive(Debug)]
pub(super) enum RequestWrite {
    Ended(RequestWriteStatus),
    Running(JoinHandle<RequestWriteStatus>),
}

impl RequestWrite {
    pub(super) async fn wait_until(self, until: Instant) -> RequestWriteStatus {
        match self {
            Self::Ended(written) => written,
            Self::Running(task) => timeout_at(until, task)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or(RequestWriteStatus::Pending),
        }
    }
}

pub(super) struct BridgeRequestWriter {
    context: Arc<Context>,
    drydock: Client,
    server: Arc<ServerMonitor>,
    /// The ReplicaSets, for finding the pods of the same workload. Set only with `--eviction-bridge-mode=all`.
    pub(super) replica_sets: OnceLock<ReplicaSets>,
    pub(super) rate: TokenBucket,
    write_permits: Semaphore,
    /// The pods whose requests are being written, by UID.
    unfinished: Mutex<HashMap<String, Arc<Pod>>>,
}

impl BridgeRequestWriter {
    pub(super) fn new(context: Arc<Context>, drydock: Client, server: Arc<ServerMonitor>) -> Self {
        Self {
            rate: TokenBucket::new(WRITES_PER_SECOND, WRITE_BURST, context.clock.now()),
            context,
            drydock,
            server,
            replica_sets: OnceLock::new(),
            write_permits: Semaphore::new(MAX_CONCURRENT_WRITES),
            unfinished: Mutex::default(),
        }
    }

    pub(super) fn is_writing(&self, uid: &str) -> bool {
        lock(&self.unfinished).contains_key(uid)
    }

    /// Starts writing the result of [`request_update`] in the background. With `is_one_at_a_time`, no new request is written
    /// while the bridge is evicting another pod of the same workload.
    pub(super) fn start(
        self: &Arc<Self>,
        eviction: &ReviewedEviction<'_>,
        new_attempt: Option<EvictionAttempt>,
        is_one_at_a_time: bool,
    ) -> RequestWrite {
        let pod = eviction.pod;
        let Some(new_attempt) = new_attempt else {
            self.server.record_write(pod.uid(), Ok(()));
            return RequestWrite::Ended(RequestWriteStatus::Stored);
        };
        let is_one_at_a_time = is_one_at_a_time && eviction.request.is_none_or(EvictionRequest::is_finished);
        let mut unfinished = lock(&self.unfinished);
        if unfinished.contains_key(pod.uid()) {
            return RequestWrite::Ended(RequestWriteStatus::Pending);
        }
        let is_sibling = |other: &&Arc<Pod>| {
            is_one_at_a_time && siblings::are_siblings(self.replica_sets.get(), pod, other)
        };
        if let Some(sibling) = unfinished.values().find(is_sibling) {
            return RequestWrite::Ended(after_sibling(pod, sibling.name()));
        }
        if unfinished.len() >= MAX_UNFINISHED || !self.rate.take(self.context.clock.now()) {
            return RequestWrite::Ended(RequestWriteStatus::Throttled(
                "too many evictions are starting at once".to_owned(),
            ));
        }
        unfinished.insert(pod.uid().to_owned(), Arc::clone(pod));
        let (writer, pod, request) = (Arc::clone(self), Arc::clone(pod), eviction.request.cloned());
        let outdated = eviction.outdated.cloned();
        RequestWrite::Running(tokio::spawn(async move {
            let written = Box::pin(writer.write(
                &pod,
                request.as_ref(),
                outdated.as_ref(),
                &new_attempt,
                is_one_at_a_time,
            ))
            .await;
            writer.server.record_write(pod.uid(), written.as_ref().map(drop));
            lock(&writer.unfinished).remove(pod.uid());
            written.unwrap_or_else(|error| RequestWriteStatus::Failed(error.to_string()))
        }))
    }

    async fn write(
        &self,
        pod: &Pod,
        request: Option<&EvictionRequest>,
        outdated: Option<&EvictionRequest>,
        new_attempt: &EvictionAttempt,
        is_one_at_a_time: bool,
    ) -> Result<RequestWriteStatus, Error> {
        let _permit = self.write_permits.acquire().await;
        let sets = self.replica_sets.get();
        if is_one_at_a_time
            && let Some(sibling) = siblings::in_progress(&self.context, &self.drydock, sets, pod).await?
        {
            return Ok(after_sibling(pod, &sibling));
        }
        if let Some(outdated) = outdated {
            temporary_requests::delete(&Api::namespaced(self.drydock.clone(), pod.namespace()), outdated)
                .await?;
        }
        let target = PodToRequest::of(&pod.metadata, &self.context.labels);
        REQUESTER
            .request(&self.drydock, &target, new_attempt, request)
            .await?;
        let write = match request {
            None if outdated.is_some() => "replaced",
            None => "created",
            Some(request) if request.is_finished() => "replaced",
            Some(_) => "renewed",
        };
        let metrics = &self.context.metrics;
        metrics.of::<BridgeMetrics>().count_bridge_request(write);
        if write != "renewed" {
            metrics
                .of::<ExpiringRequesterMetrics>()
                .count_evacuation(REQUESTER.name);
        }
        Ok(RequestWriteStatus::Stored)
    }
}

fn after_sibling(pod: &Pod, sibling: &str) -> RequestWriteStatus {
    let workload = drydock_drain::pods::workload(&pod.metadata);
    let workload = workload.map_or("a workload".to_owned(), |(kind, name)| format!("{kind} {name}"));
    RequestWriteStatus::Throttled(format!(
        "{sibling} is being evicted, and outside a drain the pods of {workload} are evicted one at a time"
    ))
}
