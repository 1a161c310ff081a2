//! What the controller's annotation on a Node says about its maintenances. Pure.

use drydock_client::nodemaintenance::{NodeMaintenanceSpec, PodType, Stage};
pub(crate) use drydock_drain::maintenance::node_record::RecordedMaintenance as Holder;
use drydock_drain::maintenance::node_record::{NodeRecord, is_under_maintenance, record};
use drydock_drain::plan::DrainRules;
use drydock_drain::pods::{PodProfile, is_static};
use k8s_openapi::api::core::v1::{Node, Pod};

#[derive(Debug, Default)]
pub(crate) struct Record(NodeRecord);

impl Record {
    /// Empty for a node without maintenances; `None` if the annotation is damaged, which the controller repairs.
    pub(crate) fn of(node: &Node) -> Option<Self> {
        if is_under_maintenance(node) {
            record(node).map(Self)
        } else {
            Some(Self::default())
        }
    }

    /// The maintenances in the stage Drain. Those that have vanished count, since their node stays as it is.
    pub(crate) fn drainers(&self) -> impl Iterator<Item = &Holder> {
        self.0.maintenances.iter().filter(|one| one.stage == Stage::Drain)
    }

    /// Whether only the pods of a `podSelector` are drained.
    pub(crate) const fn is_selective(&self) -> bool {
        self.0.is_selective
    }

    pub(crate) fn is_drained_by(&self, uid: &str) -> bool {
        self.is_drained() && self.drainers().any(|one| one.uid == uid)
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.0.is_drained() && self.drainers().next().is_some()
    }

    /// Whether a drain has reached static pods. The targets outlast it while another maintenance cordons the node.
    pub(crate) fn drains_static_pods(&self) -> bool {
        self.drainers().next().is_some() && self.0.targets.iter().any(|one| one.pod_type == PodType::Static)
    }

    /// Whether this is a mirror pod within the drain targets.
    pub(crate) fn targets(&self, pod: &Pod) -> bool {
        let rules = DrainRules::of_stored(NodeMaintenanceSpec {
            drain_plan: self.0.targets.clone(),
            ..NodeMaintenanceSpec::default()
        });
        self.drains_static_pods() && is_static(&pod.metadata) && rules.must_remove(&PodProfile::of(pod))
    }
}
