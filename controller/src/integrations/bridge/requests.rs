//! Writes the request for an eviction that has to wait. A write outlives its review, so a slow server loses none.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::node_drain::terms::{Terms, gave_up};
use jiff::Timestamp;
use kube::{Api, Client};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::deadline::grace_period;
use super::drains::Drain;
use super::metrics::BridgeMetrics;
use super::retries::is_recorded;
use super::review::Review;
use super::server::Server;
use super::siblings::{self, ReplicaSets};
use super::{Eviction, Options, PARTY};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::controllers::evictionrequest::native;
use crate::integrations::temporary_requests::metrics::PartyMetrics;
use crate::integrations::temporary_requests::{self, Asked, Target};
use crate::runtime::api::Error;
use crate::runtime::sync::lock;
use crate::runtime::token_bucket::TokenBucket;

/// Writes a second, and at once. Beyond that callers are told to try again.
const WRITES_PER_SECOND: f64 = 100.0;
const WRITES_AT_ONCE: f64 = 1000.0;
/// How many writes are sent at a time, and how many may be unfinished.
const MAX_SENT: usize = 64;
const MAX_UNFINISHED: usize = 4096;
/// Kubernetes' own evictor pauses for up to ten minutes, and an attempt may leave only two thirds of a lifetime.
const NATIVE_LIFETIME: Duration = Duration::from_mins(30);

impl Options {
    pub(super) fn lifetime_of(&self, review: &Review) -> Duration {
        if review.is_by_descheduler {
            self.descheduler_lifetime
        } else if native::is_evictor(&review.user) {
            self.lifetime.max(NATIVE_LIFETIME)
        } else {
            self.lifetime
        }
    }
}

/// What becomes of the attempt that is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// It waits for interceptors.
    Rejected,
    Passed,
    /// It has come after the deadline, and the caller alone cannot finish: the controller is to skip the remaining interceptors.
    Overdue,
}

/// What to record on the request, if it must be created, replaced, joined, renewed or told about this caller.
pub(super) fn asked(
    eviction: &Eviction<'_>,
    options: &Options,
    drain: Option<&Drain>,
    attempt: Attempt,
    now: Timestamp,
) -> Option<Asked> {
    let is_rejected = attempt == Attempt::Rejected;
    let (review, lifetime) = (eviction.review, options.lifetime_of(eviction.review));
    let request = eviction.request.filter(|request| !request.is_finished());
    let stored = request.and_then(|request| PARTY.asked(request));
    let mut asked = Asked::now(&review.user, now, lifetime);
    if let Some(stored) = &stored {
        asked.until = asked.until.max(stored.until);
        asked.by_name.clone_from(&stored.by_name);
    }
    if review.retries_by_name() && !is_recorded(&asked.by_name, &review.user) {
        asked.by_name.push(asked.user.clone());
    }
    // Without a client certificate the review may be forged. A caller that wants less gets it by its next attempt.
    let own_grace = grace_period(eviction.pod, None).as_secs();
    let is_trusted = |seconds: &i64| options.clients.is_some() || *seconds >= own_grace;
    asked.grace_period_seconds = review.grace_period_seconds.filter(is_trusted);

    let before = stored
        .as_ref()
        .map(|stored| stored.terms.clone())
        .unwrap_or_default();
    let terms = drain.map(|drain| drain.terms.clone()).unwrap_or_default();
    // A pod that passes with its interceptors done has no times, and the descheduler does not know those of the drain.
    let has_news =
        (is_rejected || terms.deadline.is_some()) && !(review.is_by_descheduler && before.drainer.is_some());
    let terms = if has_news { terms } else { before.clone() };
    // The controller acts on a requester's deadline, also when the caller has left.
    let was_overdue = stored
        .as_ref()
        .is_some_and(|stored| stored.deadline == terms.deadline);
    asked.deadline = terms
        .deadline
        .filter(|_| terms.asks_once || attempt == Attempt::Overdue || was_overdue);
    asked.terms = Terms {
        asks_once: terms.asks_once || before.asks_once || review.is_by_descheduler,
        // An eviction that passes does not confirm a failure: the controller would go on when the caller has left.
        asked_after: match request.filter(|_| is_rejected) {
            Some(request) => gave_up(request).map(str::to_owned),
            None => before.asked_after,
        },
        stays_because: terms.stays_because.filter(|_| is_rejected),
        ..terms
    };

    let is_current = request.zip(stored).is_some_and(|(request, stored)| {
        let has_entry = PARTY.is_requester(request)
            && (stored.grace_period_seconds, stored.deadline) == (asked.grace_period_seconds, asked.deadline);
        stored.is_fresh(now, lifetime)
            && (stored.terms == asked.terms && stored.by_name == asked.by_name)
            && (has_entry || PARTY.is_locked_out(request))
    });
    (!is_current).then_some(asked)
}

/// The state of a request when its review is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Written {
    Stored,
    Pending,
    /// It is not written, for this reason.
    Throttled(String),
    Failed(String),
}

/// A write, which goes on if this is dropped.
#[derive(Debug)]
pub(super) enum Write {
    Ended(Written),
    Running(JoinHandle<Written>),
}

impl Write {
    pub(super) async fn by(self, until: Instant) -> Written {
        match self {
            Self::Ended(written) => written,
            Self::Running(task) => timeout_at(until, task)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or(Written::Pending),
        }
    }
}

pub(super) struct Writer {
    context: Arc<Context>,
    drydock: Client,
    server: Arc<Server>,
    /// Watched only in the mode `all`.
    pub(super) replica_sets: OnceLock<ReplicaSets>,
    pub(super) rate: TokenBucket,
    sent: Semaphore,
    /// The pods whose requests are being written, by UID.
    unfinished: Mutex<HashMap<String, Arc<Pod>>>,
}

impl Writer {
    pub(super) fn new(context: Arc<Context>, drydock: Client, server: Arc<Server>) -> Self {
        Self {
            rate: TokenBucket::new(WRITES_PER_SECOND, WRITES_AT_ONCE, context.clock.now()),
            context,
            drydock,
            server,
            replica_sets: OnceLock::new(),
            sent: Semaphore::new(MAX_SENT),
            unfinished: Mutex::default(),
        }
    }

    pub(super) fn is_writing(&self, uid: &str) -> bool {
        lock(&self.unfinished).contains_key(uid)
    }

    /// Begins to write what was [`asked`]. `is_paced` allows one request for a workload at a time.
    pub(super) fn start(
        self: &Arc<Self>,
        eviction: &Eviction<'_>,
        asked: Option<Asked>,
        is_paced: bool,
    ) -> Write {
        let pod = eviction.pod;
        let Some(asked) = asked else {
            self.server.record_write(pod.uid(), Ok(()));
            return Write::Ended(Written::Stored);
        };
        let is_paced = is_paced && eviction.request.is_none_or(EvictionRequest::is_finished);
        let mut unfinished = lock(&self.unfinished);
        if unfinished.contains_key(pod.uid()) {
            return Write::Ended(Written::Pending);
        }
        let is_sibling =
            |other: &&Arc<Pod>| is_paced && siblings::are_siblings(self.replica_sets.get(), pod, other);
        if let Some(sibling) = unfinished.values().find(is_sibling) {
            return Write::Ended(after_sibling(pod, sibling.name()));
        }
        if unfinished.len() >= MAX_UNFINISHED || !self.rate.take(self.context.clock.now()) {
            return Write::Ended(Written::Throttled(
                "too many evictions are starting at once".to_owned(),
            ));
        }
        unfinished.insert(pod.uid().to_owned(), Arc::clone(pod));
        let (writer, pod, request) = (Arc::clone(self), Arc::clone(pod), eviction.request.cloned());
        let outdated = eviction.outdated.cloned();
        Write::Running(tokio::spawn(async move {
            let written =
                Box::pin(writer.write(&pod, request.as_ref(), outdated.as_ref(), &asked, is_paced)).await;
            writer.server.record_write(pod.uid(), written.as_ref().map(drop));
            lock(&writer.unfinished).remove(pod.uid());
            written.unwrap_or_else(|error| Written::Failed(error.to_string()))
        }))
    }

    async fn write(
        &self,
        pod: &Pod,
        request: Option<&EvictionRequest>,
        outdated: Option<&EvictionRequest>,
        asked: &Asked,
        is_paced: bool,
    ) -> Result<Written, Error> {
        let _permit = self.sent.acquire().await;
        let sets = self.replica_sets.get();
        if is_paced
            && let Some(sibling) = siblings::in_progress(&self.context, &self.drydock, sets, pod).await?
        {
            return Ok(after_sibling(pod, &sibling));
        }
        if let Some(outdated) = outdated {
            temporary_requests::delete(&Api::namespaced(self.drydock.clone(), pod.namespace()), outdated)
                .await?;
        }
        let target = Target::of(&pod.metadata, &self.context.labels);
        PARTY.request(&self.drydock, &target, asked, request).await?;
        let write = match request {
            None if outdated.is_some() => "replaced",
            None => "created",
            Some(request) if request.is_finished() => "replaced",
            Some(_) => "renewed",
        };
        let metrics = &self.context.metrics;
        metrics.of::<BridgeMetrics>().count_bridge_request(write);
        if write != "renewed" {
            metrics.of::<PartyMetrics>().count_evacuation(PARTY.requester);
        }
        Ok(Written::Stored)
    }
}

fn after_sibling(pod: &Pod, sibling: &str) -> Written {
    let workload = drydock_drain::pods::workload(&pod.metadata);
    let workload = workload.map_or("a workload".to_owned(), |(kind, name)| format!("{kind} {name}"));
    Written::Throttled(format!(
        "{sibling} is being evicted, and outside a drain the pods of {workload} are evicted one at a time"
    ))
}
