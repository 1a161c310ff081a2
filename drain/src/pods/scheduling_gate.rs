//! The scheduling gate that keeps new DaemonSet pods off a drained node. Unlike a taint, it can be applied to one DaemonSet at a
//! time.

use k8s_openapi::api::core::v1::{Affinity, NodeSelectorTerm, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::pods::own_pods::PART_OF;

/// The name of the gate.
pub const GATE: &str = "nodemaintenance.coordination.k8s.io/drain";
/// The annotation by which a DaemonSet pod opts in to being drained, although it tolerates the taint that Drydock puts on a
/// drained node.
///
/// The annotation takes effect if its value is `true` and the gate is in use.
pub const DRAIN_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/drain";
/// The field selector of the pods that have no node, which includes all gated pods.
pub const UNBOUND: &str = "spec.nodeName=";

/// Whether the pod is labeled as a part of Drydock. Such a pod never gets the gate.
pub fn is_exempt(pod: &ObjectMeta) -> bool {
    let label = pod.labels.as_ref().and_then(|all| all.get(PART_OF.0));
    label.is_some_and(|value| value == PART_OF.1)
}

fn annotation(pod: &ObjectMeta) -> Option<&str> {
    pod.annotations
        .as_ref()?
        .get(DRAIN_ANNOTATION)
        .map(String::as_str)
}

/// Whether the pod has opted in by [`DRAIN_ANNOTATION`]. Always false for a pod that [`is_exempt`].
pub fn has_opted_in(pod: &ObjectMeta) -> bool {
    annotation(pod) == Some("true") && !is_exempt(pod)
}

/// The value of [`DRAIN_ANNOTATION`], if it is neither `true` nor `false`.
pub fn invalid_annotation(pod: &ObjectMeta) -> Option<&str> {
    annotation(pod).filter(|value| !["true", "false"].contains(value))
}

/// The node for which the DaemonSet controller created a pod, read from the `terms` of the pod's required node affinity. See
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/daemon/util/daemonset_util.go>.
pub fn pinned_node(terms: &[NodeSelectorTerm]) -> Option<&str> {
    let mut fields = terms.iter().flat_map(|term| term.match_fields.iter().flatten());
    let field = fields.find(|field| field.key == "metadata.name" && field.operator == "In")?;
    match field.values.as_deref()? {
        [node] => Some(node),
        _ => None,
    }
}

/// Whether the pod has the gate.
pub fn is_gated(pod: &Pod) -> bool {
    let mut gates = pod
        .spec
        .iter()
        .flat_map(|spec| spec.scheduling_gates.iter().flatten());
    gates.any(|gate| gate.name == GATE)
}

/// Whether the gate keeps the pod off this node.
pub fn keeps_off(pod: &Pod, node: &str) -> bool {
    fn pinned(affinity: &Affinity) -> Option<&str> {
        let nodes = affinity.node_affinity.as_ref()?;
        let required = nodes
            .required_during_scheduling_ignored_during_execution
            .as_ref()?;
        pinned_node(&required.node_selector_terms)
    }
    let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref());
    is_gated(pod) && affinity.and_then(pinned) == Some(node)
}

/// The strategic merge patch that removes Drydock's gate and keeps the pod's other gates. Repeating it is harmless.
pub fn removal() -> Value {
    json!({"spec": {"schedulingGates": [{"name": GATE, "$patch": "delete"}]}})
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn only_the_value_true_opts_in_and_never_a_pod_of_drydock() {
        for (value, part_of, opts_in, is_invalid) in [
            ("true", "shop", true, false),
            ("true", "drydock", false, false),
            ("false", "shop", false, false),
            ("True", "shop", false, true),
            ("", "shop", false, true),
        ] {
            let pod = json!({"annotations": {DRAIN_ANNOTATION: value}, "labels": {PART_OF.0: part_of}});
            let pod = from_value(pod).unwrap();
            assert_eq!(has_opted_in(&pod), opts_in, "{value}");
            assert_eq!(invalid_annotation(&pod).is_some(), is_invalid, "{value}");
        }
    }

    #[test]
    fn a_gate_belongs_to_the_one_node_that_the_affinity_names() {
        for (gate, operator, nodes, expected) in [
            (GATE, "In", json!(["one"]), true),
            (GATE, "In", json!(["two"]), false),
            (GATE, "In", json!(["one", "two"]), false),
            (GATE, "NotIn", json!(["one"]), false),
            ("example.com/quota", "In", json!(["one"]), false),
        ] {
            let field = json!({"key": "metadata.name", "operator": operator, "values": nodes});
            let required = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
            let pod = json!({"spec": {
                "containers": [], "schedulingGates": [{"name": gate}],
                "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
            }});
            assert_eq!(keeps_off(&from_value(pod).unwrap(), "one"), expected, "{field}");
        }
    }
}
