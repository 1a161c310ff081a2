//! Decides for each of Drydock's own pods whether drains may evict it, considering all NodeMaintenances together. Pure functions.
//!
//! A pod's *replicas* are the other pods of its workload. A *surge* starts a pod's replacement before its eviction.

use std::collections::BTreeMap;

use drydock_drain::placement::Placement;
use drydock_drain::pods::own_pods::{Verdict, is_serving, other_replicas, verdict};
use drydock_drain::surge::Detachment;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::inventory::{OwnPodInventory, OwnPodScope};
use super::rescue::is_needed_and_unscheduled;

/// What happens to one of Drydock's own pods when the drain reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum OwnPodDecision {
    /// The pod is evicted, but not at the same time as the replicas with these UIDs.
    Evict(Vec<String>),
    /// The eviction waits until the replica of this name is ready or replaced. With `None`, it waits until Drydock's pods and
    /// their volumes have been read.
    Wait(Option<String>),
    /// The pod is not evicted, for this reason.
    Stay(String),
}

/// The decisions for all of Drydock's own pods.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct OwnPodDecisions {
    /// Which pods are Drydock's.
    pub scope: OwnPodScope,
    /// The decision for each pod that was read, by the pod's UID.
    pub pods: BTreeMap<String, OwnPodDecision>,
    /// Why the pods could not be read, if a retry will not help.
    pub failure: Option<String>,
    /// Whether a pod that Drydock needs is unscheduled, not counting the pods of cluster DNS. Also true while a failed read of
    /// Drydock's pods or of their volumes is being retried.
    pub is_recovering: bool,
}

impl OwnPodDecisions {
    /// Decides for every pod of the inventory. `is_requested` tells whether a maintenance has an unfinished EvictionRequest for a
    /// pod.
    pub(crate) fn decide(
        inventory: &OwnPodInventory,
        placement: &Placement<'_>,
        is_requested: impl Fn(&Pod) -> bool,
    ) -> Self {
        let decision = |pod: &Pod| {
            let replicas = || other_replicas(pod, &inventory.pods);
            if is_requested(pod) && pod.metadata.deletion_timestamp.is_some() {
                return OwnPodDecision::Evict(Vec::new());
            }
            if inventory.is_incomplete {
                return OwnPodDecision::Wait(None);
            }
            let ahead = replicas().find(|other| is_requested(other) && is_serving(other, placement));
            let judged = match Detachment::of(&pod.metadata).filter(|_| is_requested(pod)) {
                Some(detachment) => verdict_during_surge(pod, &detachment, placement),
                None => verdict(pod, placement),
            };
            match (judged, ahead) {
                (Verdict::Stay(cause), _) => OwnPodDecision::Stay(cause.to_string()),
                (Verdict::Wait(name), _) => OwnPodDecision::Wait(Some(name)),
                (Verdict::Go, Some(other)) if !is_requested(pod) => {
                    OwnPodDecision::Wait(Some(other.name_any()))
                }
                (Verdict::Go, _) => OwnPodDecision::Evict(replicas().filter_map(ResourceExt::uid).collect()),
            }
        };
        Self {
            scope: inventory.scope.clone(),
            pods: inventory
                .pods
                .iter()
                .filter_map(|pod| Some((pod.uid()?, decision(pod))))
                .collect(),
            failure: inventory.failure.clone(),
            is_recovering: inventory.is_incomplete
                || inventory
                    .pods
                    .iter()
                    .any(|pod| is_needed_and_unscheduled(pod, placement)),
        }
    }

    /// The decision for a pod; `None` unless the pod is Drydock's. A pod of Drydock that has not been read is not evicted.
    pub(crate) fn of(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
        uid: &str,
    ) -> Option<OwnPodDecision> {
        self.scope
            .contains(namespace, labels)
            .then(|| match &self.failure {
                Some(error) => OwnPodDecision::Stay(format!("it could not be read: {error}")),
                None => self.pods.get(uid).cloned().unwrap_or(OwnPodDecision::Wait(None)),
            })
    }
}

/// The verdict for a pod that is being surged. It ignores the pod's replacement, and is never `Wait`.
///
/// The replacement is not ready at first, so `verdict` could return `Wait`. The drain would then withdraw the pod's
/// EvictionRequest, which would delete the replacement and restart the surge. The surge's interceptor already waits for the
/// replacement, so the drain need not.
fn verdict_during_surge(pod: &Pod, detachment: &Detachment, placement: &Placement<'_>) -> Verdict {
    let mut pods = placement.pods.to_vec();
    pods.retain(|other| !detachment.is_replacement(&other.metadata));
    match verdict(
        pod,
        &Placement {
            pods: &pods,
            ..placement.clone()
        },
    ) {
        Verdict::Wait(_) => Verdict::Go,
        other => other,
    }
}
