//! Reads the cordons, taints, labels and conditions by which a Node shows that it is being drained, and by which program.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use serde_json::json;

use super::drainers::{
    AZURE_NOTICE_CONDITIONS, AZURE_OTHER_EVENTS, DRAINERS, DrainSign, OTHER_CLOUDS, PLANNED_DRAIN_MANAGERS,
    SPOT_LABELS,
};
use crate::maintenance::node_record::is_under_maintenance;
use crate::nodes::{AUTOSCALER_TAINT, is_cordoned};
use crate::text::times::timestamp;

/// The taint that Kubernetes adds shortly after a cordon. See
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/nodelifecycle/node_lifecycle_controller.go>.
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

impl DrainSign {
    pub(super) fn is_on(self, node: &Node) -> bool {
        match self {
            Self::Taint(key, _) => taint(node, key).is_some_and(|taint| self.is(taint)),
            Self::Maintenance => is_cordoned(node) && is_under_maintenance(node),
            Self::CordonBy(prefix) => cordon_manager(node).is_some_and(|name| name.starts_with(prefix)),
            Self::CordonWithLabel(key) => is_cordoned(node) && label(node, key).is_some(),
            Self::CordonInState(key, states) => {
                is_cordoned(node) && label(node, key).is_some_and(|state| states.contains(&state))
            }
            Self::Cordon => is_cordoned(node),
            Self::Deletion => node.metadata.deletion_timestamp.is_some(),
        }
    }

    fn is(self, taint: &Taint) -> bool {
        matches!(self, Self::Taint(key, value) if taint.key == key && (value.is_none() || taint.value.as_deref() == value))
    }
}

/// Whether a known drainer, such as Karpenter, marks its drains with this taint.
pub fn is_drainer_taint(taint: &Taint) -> bool {
    let mut signs = DRAINERS.iter().flat_map(|drainer| drainer.signs);
    signs.any(|sign| sign.is(taint))
}

/// Whether the node was cordoned by a program that does so only for a planned drain.
pub(super) fn has_planned_cordon(node: &Node) -> bool {
    PLANNED_DRAIN_MANAGERS
        .into_iter()
        .any(|name| DrainSign::CordonBy(name).is_on(node))
}

pub(super) fn taint<'a>(node: &'a Node, key: &str) -> Option<&'a Taint> {
    let mut taints = node.spec.as_ref()?.taints.as_ref()?.iter();
    taints.find(|taint| taint.key == key)
}

pub(super) fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.metadata.labels.as_ref()?.get(key)?)
}

fn cordon_entry(node: &Node) -> Option<&ManagedFieldsEntry> {
    let entries = node.metadata.managed_fields.as_ref();
    entries.filter(|_| is_cordoned(node))?.iter().find(|entry| {
        let fields = entry.fields_v1.as_ref();
        fields.is_some_and(|fields| fields.0.pointer("/f:spec/f:unschedulable").is_some())
    })
}

/// The field manager that has cordoned the node.
pub fn cordon_manager(node: &Node) -> Option<&str> {
    cordon_entry(node)?.manager.as_deref()
}

/// The part of the node's `managedFields` that a cache must keep: who cordoned the node, and when.
pub fn cordon_fields(node: &Node) -> Option<Vec<ManagedFieldsEntry>> {
    let entry = cordon_entry(node)?;
    Some(vec![ManagedFieldsEntry {
        manager: entry.manager.clone(),
        time: entry.time.clone(),
        fields_v1: Some(FieldsV1(json!({"f:spec": {"f:unschedulable": {}}}))),
        ..ManagedFieldsEntry::default()
    }])
}

/// An upper bound on when the node was cordoned: the earlier of the cordon taint's time and the time in `managedFields`. Either
/// can be late, since the taint follows with a delay, and the field manager may have written again.
pub fn cordon_time(node: &Node) -> Option<Timestamp> {
    let tainted = taint(node, CORDON_TAINT).filter(|_| is_cordoned(node));
    let tainted = tainted.and_then(|taint| timestamp(taint.time_added.as_ref()));
    let written = cordon_entry(node).and_then(|entry| timestamp(entry.time.as_ref()));
    tainted.into_iter().chain(written).min()
}

/// When Cluster Autoscaler tainted the node.
pub(super) fn scale_down_time(node: &Node) -> Option<Timestamp> {
    let seconds = taint(node, AUTOSCALER_TAINT)?.value.as_ref()?.parse().ok()?;
    Timestamp::from_second(seconds).ok()
}

/// Whether the node was cordoned, or tainted by Cluster Autoscaler, at or after a pod's creation time `created`. A cordon or
/// taint of unknown time counts as later.
pub fn is_cordoned_or_tainted_after(node: &Node, created: Option<Timestamp>) -> bool {
    let is_later = |since: Option<Timestamp>| since.is_none() || since >= created;
    (is_cordoned(node) && is_later(cordon_time(node)))
        || (taint(node, AUTOSCALER_TAINT).is_some() && is_later(scale_down_time(node)))
}

/// The condition in which AKS says that the node's spot instance is being reclaimed. A scheduled event of an unknown type counts
/// too.
pub fn preemption_condition(node: &Node) -> Option<&NodeCondition> {
    let mut conditions = node.status.as_ref()?.conditions.as_ref()?.iter();
    conditions.find(|condition| {
        let message = condition.message.as_deref().unwrap_or_default();
        // Match whole words, so that "Preemption" in the text of a mere advisory is not taken for the event type "Preempt".
        let names = |event: &str| {
            message
                .split(|c: char| !c.is_alphanumeric())
                .any(|word| word == event)
        };
        AZURE_NOTICE_CONDITIONS.contains(&condition.type_.as_str())
            && condition.status == "True"
            && (names("Preempt") || !AZURE_OTHER_EVENTS.into_iter().any(names))
    })
}

/// Whether the node is presumably an AWS spot instance: it has a spot label, and no label of AKS or GKE.
pub(super) fn is_aws_spot(node: &Node) -> bool {
    let has = |(key, value)| label(node, key).is_some_and(|own| own.eq_ignore_ascii_case(value));
    SPOT_LABELS.into_iter().any(has) && OTHER_CLOUDS.iter().all(|key| label(node, key).is_none())
}
