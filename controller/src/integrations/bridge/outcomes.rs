//! What became of the evictions that the bridge has seen. It fails open, so nothing else shows what was not protected.
//!
//! The leader counts a request when its pod is gone. Any replica counts an eviction that it let pass without a request when the
//! pod's deletion begins, since a PDB may reject many attempts before that.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, EvictionRequest};
use jiff::{SignedDuration, Timestamp};

use super::PARTY;
use super::decide::{Pass, Verdict, by_request};
use super::metrics::{BridgeMetrics, SURGE_TIMED_OUT};
use crate::integrations::lookup::delays_eviction;
use crate::registry::Registry;
use crate::runtime::sync::lock;

/// The labels `outcome` and `cause`.
pub(super) type Outcome = (&'static str, &'static str);

pub(super) const FAILED: Outcome = ("failed", "");
const DEADLINE: Outcome = ("deadline", "");
const ABORTED: Outcome = ("surge_aborted", "");
const NOT_SURGED: &str = "not_surged";
/// The words of the surge's last message, which is all that a request stores about it. The first match applies.
const MESSAGES: [(&str, Outcome); 17] = [
    ("Replaced:", ("surged", "")),
    ("Timed out", (SURGE_TIMED_OUT, "")),
    ("cannot create a pod", ABORTED),
    ("cannot be scheduled", ABORTED),
    ("fails to start", ABORTED),
    ("was aborted", ABORTED),
    ("maxSurge is 0", (NOT_SURGED, "strategy")),
    ("is Recreate", (NOT_SURGED, "strategy")),
    ("share the claim", (NOT_SURGED, "volume")),
    ("every node", (NOT_SURGED, "placement")),
    ("on one node", (NOT_SURGED, "placement")),
    ("spread constraint", (NOT_SURGED, "placement")),
    ("pod is not ready", (NOT_SURGED, "not_ready")),
    ("is unreachable", (NOT_SURGED, "not_ready")),
    ("never allows", (NOT_SURGED, "budget")),
    ("replicas twice", (NOT_SURGED, "budget")),
    ("traffic router", (NOT_SURGED, "strategy")),
];
/// How long after a pass the deletion of the pod is put down to it.
const WINDOW: SignedDuration = SignedDuration::from_secs(30);
/// How many passes are remembered. Further ones are not counted.
const MOST: usize = 4096;

/// The evictions that passed without a request, by the UID of the pod.
#[derive(Debug, Default)]
pub(super) struct Passes(Mutex<HashMap<String, (Outcome, Timestamp)>>);

impl Passes {
    pub(super) fn note(&self, uid: &str, outcome: Outcome, now: Timestamp) {
        let mut passes = lock(&self.0);
        if passes.len() >= MOST {
            passes.retain(|_, (_, at)| now.duration_since(*at) < WINDOW);
        }
        if passes.len() < MOST {
            passes.insert(uid.to_owned(), (outcome, now));
        }
    }

    pub(super) fn take(&self, uid: &str, now: Timestamp) -> Option<Outcome> {
        let (outcome, at) = lock(&self.0).remove(uid)?;
        (now.duration_since(at) < WINDOW).then_some(outcome)
    }
}

/// `None` for a pass that evicts nothing, or ends the request of somebody else.
pub(super) const fn of_pass(pass: Pass) -> Option<Outcome> {
    match pass {
        Pass::NoInterceptors => Some((NOT_SURGED, "no_interceptors")),
        Pass::NotDraining => Some((NOT_SURGED, "not_draining")),
        Pass::Deadline => Some(DEADLINE),
        Pass::Own | Pass::Absent | Pass::NotApplicable | Pass::Done => None,
    }
}

/// The outcome of a request, from its last state before its pod was gone.
fn of_request(request: &EvictionRequest, now: Timestamp) -> Outcome {
    let reports = || request.status.iter().flat_map(|status| &status.interceptors);
    let completed =
        |name: &str| reports().find(|report| report.name == name && report.completion_time.is_some());
    let targets = request
        .status
        .iter()
        .flat_map(|status| &status.target_interceptors);
    let names: Vec<_> = targets
        .map(|target| target.name.as_str())
        .filter(|name| delays_eviction(name))
        .collect();
    // A request that begins after its deadline lists no interceptors.
    let is_cut_short = names.is_empty() || names.iter().any(|name| completed(name).is_none());
    if is_cut_short && request.spec.deadline().is_some_and(|deadline| deadline <= now) {
        return DEADLINE;
    }
    let is_unfinished = is_cut_short && !matches!(by_request(request), Some(Verdict::Pass(_)));
    if is_unfinished {
        return ("bypassed", "");
    }
    let Some(surge) = completed(DEPLOYMENT_INTERCEPTOR) else {
        return (NOT_SURGED, "not_eligible");
    };
    let known = MESSAGES.iter().find(|(words, _)| surge.message.contains(words));
    known.map_or((NOT_SURGED, "other"), |(_, outcome)| *outcome)
}

pub(super) fn register(registry: &mut Registry, passes: Arc<Passes>) {
    let metrics = registry.context.metrics.of::<BridgeMetrics>();
    metrics.expose_alerting_series();
    let (counted, clock) = (Arc::clone(&metrics), Arc::clone(&registry.context.clock));
    registry.informers.pods.add_handler(move |change| {
        if let Some(pod) = &change.old
            && change
                .new
                .as_ref()
                .is_none_or(|new| new.is_terminating() || new.uid() != pod.uid())
            && let Some((outcome, cause)) = passes.take(pod.uid(), clock.now())
        {
            counted.count_eviction(outcome, cause);
        }
    });
    let (fence, clock) = (Arc::clone(&registry.fence), Arc::clone(&registry.context.clock));
    registry.informers.requests.add_handler(move |change| {
        if let Some(request) = &change.old
            && !request.is_finished()
            && change.new.as_ref().is_some_and(|new| new.is_evicted())
            && PARTY.is_requester(request)
            && fence.is_open()
        {
            let (outcome, cause) = of_request(request, clock.now());
            metrics.count_eviction(outcome, cause);
        }
    });
}

#[cfg(test)]
mod tests {
    use drydock_drain::surge::{Obstacle, Owner, Skip};
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::typed;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    /// A request whose one interceptor has this message, if it has completed.
    fn request(name: &str, message: Option<&str>, deadline: Option<Timestamp>) -> Value {
        json!({
            "spec": {"requesters": [{"name": PARTY.requester, "deadline": deadline}]},
            "status": {
                "targetInterceptors": [{"name": name}, {"name": "imperative-eviction.k8s.io"}],
                "interceptors": [{"name": name, "message": message.unwrap_or_default(), "completionTime": message.map(|_| NOW)}],
            },
        })
    }

    #[test]
    fn the_last_message_of_a_surge_gives_the_outcome() {
        let skipped = |skip: Skip| format!("Skipped: {skip}.");
        for (message, expected) in [
            (
                "Replaced: 1 of 1 replicas are available without this pod.".to_owned(),
                ("surged", ""),
            ),
            (
                "Timed out after 10m waiting for a replacement to be created.".to_owned(),
                (SURGE_TIMED_OUT, ""),
            ),
            (
                "Not replaced first: the pod web cannot be scheduled: every node is full.".to_owned(),
                ABORTED,
            ),
            (
                format!("Not replaced first: {}.", Obstacle::Spread),
                (NOT_SURGED, "placement"),
            ),
            (skipped(Skip::NoNode), (NOT_SURGED, "placement")),
            (skipped(Skip::Pinned), (NOT_SURGED, "placement")),
            (skipped(Skip::Recreate), (NOT_SURGED, "strategy")),
            (
                skipped(Skip::NoSurge(Owner::Deployment)),
                (NOT_SURGED, "strategy"),
            ),
            (
                skipped(Skip::ExclusiveClaim("data".to_owned())),
                (NOT_SURGED, "volume"),
            ),
            (skipped(Skip::NotReady), (NOT_SURGED, "not_ready")),
            (skipped(Skip::NodeUnreachable), (NOT_SURGED, "not_ready")),
            (
                skipped(Skip::ClosedBudget("web".to_owned())),
                (NOT_SURGED, "budget"),
            ),
            (
                skipped(Skip::DoubleCount("web".to_owned())),
                (NOT_SURGED, "budget"),
            ),
            (skipped(Skip::RoutedCanary), (NOT_SURGED, "strategy")),
            (
                skipped(Skip::NoReplicas(Owner::Deployment)),
                (NOT_SURGED, "other"),
            ),
        ] {
            // A deadline that passes while the pod terminates has skipped nothing.
            let request = typed(request(DEPLOYMENT_INTERCEPTOR, Some(&message), Some(NOW)));
            assert_eq!(of_request(&request, NOW), expected, "{message}");
        }
    }

    #[test]
    fn unfinished_interceptors_were_skipped_by_a_deadline_or_bypassed() {
        for (message, deadline, expected) in [
            (None, Some(NOW), DEADLINE),
            (None, Timestamp::from_second(1).ok(), ("bypassed", "")),
            (None, None, ("bypassed", "")),
            (Some("Saved."), None, (NOT_SURGED, "not_eligible")),
        ] {
            assert_eq!(
                of_request(&typed(request("a.example.com", message, deadline)), NOW),
                expected
            );
        }
    }

    #[test]
    fn a_pass_counts_once_and_only_for_a_deletion_that_follows_it() {
        let passes = Passes::default();
        for uid in ["early", "early", "late"] {
            passes.note(uid, FAILED, NOW);
        }
        assert_eq!([(); 2].map(|()| passes.take("early", NOW)), [Some(FAILED), None]);
        assert_eq!(passes.take("late", NOW + WINDOW), None);
    }
}
