//! Counts, by [`Outcome`], the evictions that the bridge (our eviction webhook) has reviewed. The bridge fails open, so a drain
//! can succeed without protecting its pods. These counts show whether it did protect them.
//!
//! An eviction is counted when the pod's deletion begins, since a PDB may reject many attempts before that. If the bridge is a
//! requester of the pod's unfinished EvictionRequest, the leader normally counts the eviction. Otherwise the controller replica
//! that admitted the eviction does.

use std::sync::Arc;

use drydock_drain::history::Outcome;

use crate::integrations::bridge::REQUESTER;
use crate::integrations::bridge::metrics::BridgeMetrics;
use crate::integrations::bridge::verdict::PassReason;
use crate::registry::Registry;

/// The outcome to count for an admitted eviction if the bridge has made no EvictionRequest for the pod. `None` if there is
/// nothing to count.
pub(crate) fn of_pass(pass: PassReason) -> Option<Outcome> {
    match pass {
        PassReason::NoInterceptors => Some(Outcome::NoInterceptors),
        PassReason::NotDraining => Some(Outcome::NotDraining),
        PassReason::NotSurged(end) => Some(end.into()),
        PassReason::Unprotected => Some(Outcome::Unprotected),
        PassReason::Deadline => Some(Outcome::Deadline),
        // The drain history reports `ServerUnavailable` instead if it finds that drydock-apiserver was down while kube-apiserver
        // was up.
        PassReason::NeededByServer => Some(Outcome::BridgeFailed),
        PassReason::Own | PassReason::Absent | PassReason::NotApplicable | PassReason::Done => None,
    }
}

pub(crate) fn register(registry: &mut Registry) {
    let metrics = registry.context.metrics.of::<BridgeMetrics>();
    // Start all series at 0, or Prometheus would miss the first increase of each. That matters because an upgrade restarts the
    // controllers, so most increases are the first of their series.
    let series: Vec<_> = Outcome::ALL.iter().map(|outcome| outcome.labels()).collect();
    metrics.expose_series(&series);
    registry.context.stores.outcomes.note_bridge();
    let (fence, context) = (Arc::clone(&registry.fence), Arc::clone(&registry.context));
    registry.informers.pods.add_handler(move |change| {
        let Some(pod) = &change.old else { return };
        let successor = change.new.as_ref();
        if successor.is_some_and(|new| new.uid() == pod.uid() && !new.is_terminating()) {
            return;
        }
        let (now, outcomes) = (context.clock.now(), &context.stores.outcomes);
        let unrequested = outcomes.take_admitted_eviction(pod.uid(), now);
        if pod.is_terminating() {
            return;
        }
        let requested = || {
            let request = context.stores.request_of(pod)?;
            let is_ours =
                REQUESTER.is_requester(&request) && (!request.is_finished() || request.is_evicted());
            (is_ours && fence.is_open()).then(|| outcomes.of_request(&request, Some(pod), now).outcome)
        };
        if let Some((outcome, cause)) = unrequested.or_else(requested).map(Outcome::labels) {
            metrics.count_eviction(outcome, cause);
        }
    });
}
