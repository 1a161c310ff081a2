//! The Node annotation in which the controller records the state of the node's NodeMaintenances (*maintenances*). It is stored
//! data: what earlier versions of Drydock have written must stay readable.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::{DrainPlanEntry, STATUS_ANNOTATION, Stage};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::phrases;
use crate::plan::PlanPosition;

/// The content of the annotation, stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "a stored format")]
pub struct NodeRecord {
    /// The maintenances that keep the node cordoned, including those in `vanished`. The list begins with the maintenances that
    /// select the node and are in the stage Cordon or Drain, from oldest to newest.
    #[serde(default)]
    pub maintenances: Vec<RecordedMaintenance>,
    /// The drain plan entries that select the pods to evict. No entry is removed or has its priority lowered, except by the reset
    /// that `is_selective` describes.
    #[serde(default)]
    pub targets: Vec<DrainPlanEntry>,
    /// The state of the drain, as a message for users.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether the node was unschedulable before its first maintenance, and so stays cordoned after the last one. The controller
    /// also sets this if one of the node's maintenances lists the node in `status.cordonedBefore`.
    #[serde(default)]
    pub was_unschedulable: bool,
    /// The names of those `maintenances` that were lost without being completed. Usually they no longer exist. While one is
    /// listed, the controller does not return the node to service. Removing the whole annotation from the node clears the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vanished: Vec<String>,
    /// The last plan entry that the drain has reached. The position does not move back, except for the reset that `is_selective`
    /// describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<PlanPosition>,
    /// Whether a pod that Drydock itself needs is on the node during its drain, or may be about to be recreated there. Meanwhile
    /// the node's DaemonSet pods are not evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_pods: bool,
    /// The UIDs of Drydock's own pods that can bypass the cordon, and were on the node before it was cordoned. The list tells
    /// them apart from pods that were scheduled there despite the cordon.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own_pods_before: Vec<String>,
    /// Whether uncordoning the node completes all of its maintenances. The admission policy that warns about uncordoning reads
    /// this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub complete_on_uncordon: bool,
    /// Whether all of the node's drains have a `podSelector`. If so, `targets` and `reached` are reset when another maintenance
    /// begins to drain the node. The value is kept while no maintenance drains the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_selective: bool,
    /// Whether the drain taint, which keeps DaemonSet pods off the node, is left off on purpose, although the drain has reached
    /// its DaemonSet step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_taint: bool,
    /// Whether the drain uses Drydock's scheduling gate to keep evicted DaemonSet pods from returning. The drain may still fall
    /// back on the drain taint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_gate: bool,
    /// The UIDs of the DaemonSets that a drain with a `podSelector` leaves out; `None` until that drain needs the drain taint.
    ///
    /// If a DaemonSet's pod is missing from a ready node, the UID maps to the time since which the pod is missing. The taint then
    /// stays off for a while, so that the pod can be recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spared_daemon_sets: Option<BTreeMap<String, Option<Time>>>,
    /// Since when the drain is stalled: all pods that are due for eviction are blocked by a PDB, or wait for something like a
    /// backoff. Recorded only if a maintenance has an entry timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_since: Option<Time>,
    /// Whether the drain had to remove a pod with a PVC. Recorded only if a maintenance waits for volumes to detach.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_claims: bool,
    /// Since when the drain waits for volumes to detach.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detaching_since: Option<Time>,
    /// The `PodGroup`s whose pods are evicted together, each with the creation time of its youngest member. Pods created later
    /// are replacements.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, Time>,
    /// When the drain had emptied the node, so that the node could be excluded from load balancers. `loadBalancers.delaySeconds`
    /// counts from this time. Recorded only if a maintenance asks for that exclusion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excluded_since: Option<Time>,
    /// Whether Drydock has labeled the node to exclude it from load balancers. It labels neither the last node that load
    /// balancers can use, nor a node that somebody else has labeled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_excluded: bool,
}

impl NodeRecord {
    /// The names of the node's maintenances, separated by commas.
    pub fn names(&self) -> String {
        let names: Vec<_> = self.maintenances.iter().map(|one| one.name.as_str()).collect();
        names.join(", ")
    }

    /// The maintenances that drain the node and have not vanished, the oldest first.
    pub fn drainers(&self) -> impl Iterator<Item = &RecordedMaintenance> {
        let named = self.maintenances.iter();
        named.filter(|one| one.stage == Stage::Drain && !self.vanished.contains(&one.name))
    }

    /// The oldest maintenance that drains the node and has not vanished.
    pub fn draining(&self) -> Option<&RecordedMaintenance> {
        self.drainers().next()
    }

    /// Whether a drain of the node is in progress.
    pub fn is_draining(&self) -> bool {
        self.draining().is_some() && !self.is_drained()
    }

    /// Whether the node is drained.
    pub fn is_drained(&self) -> bool {
        self.message == phrases::DRAINED
    }
}

/// A maintenance that a node's record lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedMaintenance {
    pub name: String,
    /// Its UID; empty if the annotation lacks it. Every release of Drydock records the UID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
    pub stage: Stage,
}

impl RecordedMaintenance {
    /// Whether this is the maintenance with that name and UID. If no UID is recorded, the name alone decides.
    pub fn is(&self, name: &str, uid: &str) -> bool {
        self.name == name && (self.uid.is_empty() || self.uid == uid)
    }
}

/// The record of the node. An annotation that cannot be parsed counts as absent.
pub fn record(node: &Node) -> Option<NodeRecord> {
    parse(node)
}

/// The part of a [`NodeRecord`] that a release needs. A person must be able to return a node to service even if the rest of its
/// record is incomplete or invalid.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Cordon {
    pub(crate) maintenances: Vec<CordonOwner>,
    /// `None` if the record does not say.
    pub(crate) was_unschedulable: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct CordonOwner {
    pub(crate) name: String,
    pub(crate) uid: String,
}

/// What the node's record says about its cordon; nothing if even that part cannot be read.
pub(crate) fn cordon(node: &Node) -> Cordon {
    parse(node).unwrap_or_default()
}

fn parse<T: DeserializeOwned>(node: &Node) -> Option<T> {
    let text = node.metadata.annotations.as_ref()?.get(STATUS_ANNOTATION)?;
    serde_json::from_str(text).ok()
}

/// Whether the node has the record's annotation, valid or not. This is cheap, because it does not parse the annotation.
pub fn is_under_maintenance(node: &Node) -> bool {
    node.metadata
        .annotations
        .as_ref()
        .is_some_and(|annotations| annotations.contains_key(STATUS_ANNOTATION))
}

/// Whether the drain of the node uses the scheduling gate.
pub fn uses_gate(node: &Node) -> bool {
    record(node).is_some_and(|record| record.uses_gate)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn maintenance_that_vanished_drains_nothing() {
        let holding = |name: &str, stage| RecordedMaintenance {
            name: name.to_owned(),
            uid: String::new(),
            stage,
        };
        let mut record = NodeRecord {
            maintenances: vec![holding("a", Stage::Cordon), holding("b", Stage::Drain)],
            ..NodeRecord::default()
        };
        assert_eq!(record.draining().map(|one| one.name.as_str()), Some("b"));
        record.vanished = vec!["b".to_owned()];
        assert_eq!(record.draining(), None);
    }
}
