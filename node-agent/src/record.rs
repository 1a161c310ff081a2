//! What the controller's annotation on a Node says about its maintenances. Pure.

use drydock_client::nodemaintenance::{
    DrainPlanEntry, NodeMaintenanceSpec, PodType, STATUS_ANNOTATION, Stage,
};
use drydock_drain::plan::{DRAINED_MESSAGE, Rules};
use drydock_drain::pods::{Profile, is_static};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Record {
    maintenances: Vec<Holder>,
    targets: Vec<DrainPlanEntry>,
    message: String,
    /// Whether only the pods of a `podSelector` are drained.
    pub(crate) is_selective: bool,
}

/// An active maintenance of the node.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Holder {
    pub(crate) name: String,
    pub(crate) uid: String,
    stage: Stage,
}

impl Record {
    /// Empty for a node without maintenances; `None` if the annotation is damaged, which the controller repairs.
    pub(crate) fn of(node: &Node) -> Option<Self> {
        match node.annotations().get(STATUS_ANNOTATION) {
            Some(text) => serde_json::from_str(text).ok(),
            None => Some(Self::default()),
        }
    }

    /// The maintenances in the stage Drain.
    pub(crate) fn drainers(&self) -> impl Iterator<Item = &Holder> {
        self.maintenances.iter().filter(|one| one.stage == Stage::Drain)
    }

    pub(crate) fn is_drained_by(&self, uid: &str) -> bool {
        self.is_drained() && self.drainers().any(|one| one.uid == uid)
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.message == DRAINED_MESSAGE && self.drainers().next().is_some()
    }

    /// Whether a drain has reached static pods. The targets outlast it while another maintenance cordons the node.
    pub(crate) fn drains_static_pods(&self) -> bool {
        self.drainers().next().is_some() && self.targets.iter().any(|one| one.pod_type == PodType::Static)
    }

    /// Whether this is a mirror pod within the drain targets.
    pub(crate) fn targets(&self, pod: &Pod) -> bool {
        let rules = Rules::of_stored(NodeMaintenanceSpec {
            drain_plan: self.targets.clone(),
            ..NodeMaintenanceSpec::default()
        });
        self.drains_static_pods() && is_static(&pod.metadata) && rules.takes(&Profile::of(pod))
    }
}
