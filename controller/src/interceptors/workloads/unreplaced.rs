//! Counts, in a metric, the last ready replicas that were removed although a *surge* should have started their replacement first.
//!
//! A pod is counted when its deletion begins. The end of its surge would be the wrong moment: a PDB or a cancellation may still
//! prevent the eviction, a deadline skips the surge without a result, and a ready replacement can fail afterwards.

use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, Detachment, HPA_INTERCEPTOR, controller_of};
use prometheus_client::metrics::counter::Counter;

use super::cluster::WorkloadCaches;
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::last_checks::hand_over::HandOver;
use crate::last_checks::last_replica::ReplicaScope;
use crate::registry::Registry;
use crate::runtime::metrics::{MetricSet, registered};

/// The counter has no labels, so that it starts at 0 and Prometheus sees its first increase.
#[derive(Debug)]
struct UnreplacedCounter(Counter);

impl MetricSet for UnreplacedCounter {
    fn new(to: &mut prometheus_client::registry::Registry) -> Self {
        Self(registered(
            to,
            "drydock_controller_unreplaced_last_replicas",
            "Last ready replicas that were removed after their surge had ended without a ready replacement",
            Counter::default(),
        ))
    }
}

pub(super) fn register(registry: &mut Registry, cluster: &Arc<WorkloadCaches>) {
    let counter = registry.context.metrics.of::<UnreplacedCounter>();
    let (fence, cluster) = (Arc::clone(&registry.fence), Arc::clone(cluster));
    registry.informers.pods.add_handler(move |change| {
        let Some(pod) = &change.old else { return };
        let stays = change
            .new
            .as_ref()
            .is_some_and(|new| new.uid() == pod.uid() && !new.is_terminating());
        if stays || pod.is_terminating() || !fence.is_open() {
            return;
        }
        let request = cluster.context.stores.request_of(pod);
        if request.is_some_and(|request| was_owed_replacement(&request, pod)) && was_last(&cluster, pod) {
            counter.0.inc();
        }
    });
}

/// Whether the pod should have had a ready replacement before its removal, because the Deployment or HPA interceptor was
/// activated for it.
///
/// False if the request was canceled, or if the interceptor deliberately allowed the eviction without a ready replacement.
fn was_owed_replacement(request: &EvictionRequest, pod: &Pod) -> bool {
    let passes_lease = Detachment::of(&pod.metadata).is_some_and(|one| one.lease.is_some());
    let is_canceled = request.is_finished() && !request.is_evicted();
    let mut entries = request.status.iter().flat_map(|status| &status.interceptors);
    !passes_lease
        && !is_canceled
        && entries.any(|entry| {
            let is_planned = entry.completion_time.is_some()
                && matches!(
                    InterceptorOutcome::of(entry),
                    Some(InterceptorOutcome::Skipped | InterceptorOutcome::NotReplaced)
                )
                && !deadlines::has_given_up(request, &entry.name);
            [DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR].contains(&entry.name.as_str())
                && entry.activation_time.is_some()
                && !is_planned
        })
}

/// Whether this pod was the last ready replica of a workload that still wants replicas.
fn was_last(cluster: &WorkloadCaches, pod: &Pod) -> bool {
    let has_served = pod.is_ready()
        || pod.has_left_services()
        || HandOver::of(&cluster.context.stores, pod).has_ended_readiness();
    let owner = cluster
        .owners(pod)
        .find_map(|key| Some((cluster.owner(&key)?, key)));
    let (owner, key) = owner.unzip();
    let is_wanted = match &owner {
        Some(owner) => owner.facts.replicas > 0 && owner.metadata.deletion_timestamp.is_none(),
        None => cluster
            .owners(pod)
            .any(|key| !cluster.autoscalers.index.get([&key]).is_empty()),
    };
    let splits_traffic = owner.is_some_and(|owner| owner.facts.splits_traffic);
    let key = key.or_else(|| Key::of_controller(pod));
    let is_last = |key| {
        let replicas = with_same_traffic(pod, cluster.pods(&key), splits_traffic);
        ReplicaScope::Ready.is_last_among(
            &cluster.context.stores,
            pod,
            &replicas,
            cluster.context.clock.now(),
        )
    };
    has_served && is_wanted && key.is_some_and(is_last)
}

/// The workload's pods that can take over this pod's traffic.
fn with_same_traffic(pod: &Pod, mut all: Vec<Arc<Pod>>, splits_traffic: bool) -> Vec<Arc<Pod>> {
    let source = |pod: &Pod| controller_of(&pod.metadata).map(|one| one.uid.clone());
    all.retain(|other| !splits_traffic || source(other) == source(pod));
    all
}

#[cfg(test)]
mod tests {
    use drydock_drain::node_drain::deadlines::GAVE_UP_ANNOTATION;
    use drydock_drain::surge::STATEFUL_SET_INTERCEPTOR;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{empty_stores, pod, typed};

    #[test]
    fn only_another_ready_pod_with_the_same_traffic_stands_in() {
        let replica = |uid: &str, set: &str, ready: &str| {
            Arc::new(pod(&json!({
                "metadata": {"uid": uid, "ownerReferences": [{"kind": "ReplicaSet", "uid": set, "controller": true}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            })))
        };
        for (set, ready, splits_traffic, expected) in [
            ("blue", "True", true, true),
            ("blue", "False", false, false),
            ("green", "True", false, true),
            ("green", "True", true, false),
        ] {
            let all = [replica("old", "blue", "True"), replica("new", set, ready)];
            let replicas = with_same_traffic(&all[0], all.to_vec(), splits_traffic);
            assert_eq!(
                !ReplicaScope::Ready.is_last_among(
                    &empty_stores(),
                    &all[0],
                    &replicas,
                    jiff::Timestamp::UNIX_EPOCH
                ),
                expected,
                "{set} {ready}"
            );
        }
    }

    #[test]
    fn a_replacement_is_owed_unless_the_surge_planned_to_do_without() {
        let time = "2026-01-01T00:00:00Z";
        for (name, ending, gave_up, expected) in [
            (
                DEPLOYMENT_INTERCEPTOR,
                Some(InterceptorOutcome::NotReplaced),
                true,
                true,
            ),
            (
                DEPLOYMENT_INTERCEPTOR,
                Some(InterceptorOutcome::NotReplaced),
                false,
                false,
            ),
            (
                DEPLOYMENT_INTERCEPTOR,
                Some(InterceptorOutcome::Skipped),
                true,
                true,
            ),
            (
                DEPLOYMENT_INTERCEPTOR,
                Some(InterceptorOutcome::Skipped),
                false,
                false,
            ),
            (
                DEPLOYMENT_INTERCEPTOR,
                Some(InterceptorOutcome::Replaced),
                false,
                true,
            ),
            (DEPLOYMENT_INTERCEPTOR, None, false, true),
            (HPA_INTERCEPTOR, Some(InterceptorOutcome::TimedOut), true, true),
            (
                STATEFUL_SET_INTERCEPTOR,
                Some(InterceptorOutcome::TimedOut),
                true,
                false,
            ),
        ] {
            let entry = json!({
                "name": name, "activationTime": time, "completionTime": ending.map(|_| time),
                "message": ending.map_or("", InterceptorOutcome::message_prefix),
            });
            let annotations = json!({GAVE_UP_ANNOTATION: if gave_up { name } else { "" }});
            let request =
                typed(json!({"metadata": {"annotations": annotations}, "status": {"interceptors": [entry]}}));
            assert_eq!(
                was_owed_replacement(&request, &pod(&json!({}))),
                expected,
                "{entry} {gave_up}"
            );
        }
    }
}
