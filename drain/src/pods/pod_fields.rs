//! Accessors for the fields of a pod, with defaults for missing values.

use k8s_openapi::api::core::v1::{ContainerPort, Pod, PodCondition, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::pods::busy::{DO_NOT_DISRUPT, ON_COMPLETION, SAFE_TO_EVICT};
use crate::pods::{self, CordonBypass};
use crate::text::names::truncated;

/// Annotations that tell node autoscalers not to evict a pod, each with the value that says so.
const DO_NOT_EVICT_ANNOTATIONS: [(&str, &str); 4] = [
    (SAFE_TO_EVICT, "false"),
    (SAFE_TO_EVICT, ON_COMPLETION),
    (DO_NOT_DISRUPT, "true"),
    ("karpenter.sh/do-not-evict", "true"),
];

pub fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

pub fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

pub fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// `NAMESPACE/NAME`.
pub fn full_name(pod: &Pod) -> String {
    format!("{}/{}", namespace(pod), name(pod))
}

/// The node that a pod runs on; empty before it is scheduled.
pub fn node(pod: &Pod) -> &str {
    pod.spec
        .as_ref()
        .and_then(|spec| spec.node_name.as_deref())
        .unwrap_or_default()
}

pub fn phase(pod: &Pod) -> &str {
    pod.status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
        .unwrap_or("Unknown")
}

/// The value of an annotation.
pub fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The value of a label.
pub fn label<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// The ports of a pod's containers. Sidecars count, and other init containers do not.
pub fn ports(spec: &PodSpec) -> impl Iterator<Item = &ContainerPort> {
    let init_containers = spec.init_containers.iter().flatten();
    let sidecars = init_containers.filter(|one| one.restart_policy.as_deref() == Some("Always"));
    sidecars
        .chain(&spec.containers)
        .flat_map(|one| one.ports.iter().flatten())
}

/// The number and the protocol of each host port that a pod with this spec occupies. See `GetHostPorts` in
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/scheduler/util/utils.go>.
pub fn host_ports(spec: &PodSpec) -> impl Iterator<Item = (i32, &str)> {
    ports(spec).filter_map(|port| {
        // With hostNetwork, every container port becomes a host port when the pod is created.
        let number = if spec.host_network == Some(true) {
            port.container_port
        } else {
            port.host_port?
        };
        (number > 0).then(|| (number, port.protocol.as_deref().unwrap_or("TCP")))
    })
}

pub fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    pod.status
        .as_ref()?
        .conditions
        .iter()
        .flatten()
        .find(|one| one.type_ == type_)
}

/// Whether the pod is ready and not terminating.
pub fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
        && condition(pod, "Ready").is_some_and(|one| one.status == "True")
}

/// Whether the pod has ended: phase Succeeded or Failed.
pub fn is_terminal(pod: &Pod) -> bool {
    pods::is_terminal(Some(phase(pod)))
}

/// The message of the pod's `PodScheduled` condition if that is False, as when the scheduler found no node.
pub fn unschedulable(pod: &Pod) -> Option<&str> {
    let condition = condition(pod, "PodScheduled").filter(|one| one.status == "False")?;
    Some(condition.message.as_deref().unwrap_or_default())
}

/// The pod's workload as `kubectl` names it: `deployment/web`. The text is untrusted, since whoever creates a pod chooses its
/// owner.
pub fn workload(pod: &Pod) -> Option<String> {
    workload_of(&pod.metadata)
}

/// Like [`workload`], for a pod's metadata.
pub fn workload_of(pod: &ObjectMeta) -> Option<String> {
    pods::workload(pod).map(|(kind, name)| format!("{}/{}", truncated(kind).to_lowercase(), truncated(name)))
}

/// Why the pod's replacement can land on a cordoned node, if it can. `None` for DaemonSet pods, static pods, and pods without a
/// controller.
pub fn cordon_bypass(pod: &Pod) -> Option<CordonBypass> {
    // Tell from `managedFields` whether the pod template sets `nodeName`. The scheduler's binding records no field manager for
    // that field, so if kube-controller-manager owns it, it came from the template. See `BindingREST` in
    // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/storage.go>.
    let names_node = pod.metadata.managed_fields.iter().flatten().any(|entry| {
        entry.manager.as_deref() == Some("kube-controller-manager")
            && entry
                .fields_v1
                .iter()
                .any(|fields| fields.0.pointer("/f:spec/f:nodeName").is_some())
    });
    let tolerations = pod.spec.as_ref()?.tolerations.as_deref().unwrap_or_default();
    pods::cordon_bypass(&pod.metadata, tolerations, names_node)
}

/// The pod's annotations that tell node autoscalers not to evict it, as `KEY=VALUE`. Omits a `do-not-disrupt` annotation whose
/// value is a duration.
pub fn do_not_evict_annotations(pod: &Pod) -> Vec<String> {
    DO_NOT_EVICT_ANNOTATIONS
        .iter()
        .filter(|(key, value)| annotation(pod, key) == Some(value))
        .map(|(key, value)| format!("{key}={value}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(overlay: &Value) -> Pod {
        serde_json::from_value(overlay.clone()).unwrap()
    }

    fn owned(kind: &str, name: &str) -> Value {
        json!([{"apiVersion": "v1", "kind": kind, "name": name, "uid": "1", "controller": true}])
    }

    #[test]
    fn workload_of_a_replica_set_is_its_deployment() {
        let labels = json!({"pod-template-hash": "5d4f"});
        for (kind, name, labels, expected) in [
            ("ReplicaSet", "web-5d4f", &labels, Some("deployment/web")),
            ("ReplicaSet", "web", &labels, Some("replicaset/web")),
            ("ReplicaSet", "web-5d4f", &json!({}), Some("replicaset/web-5d4f")),
            ("StatefulSet", "db", &json!({}), Some("statefulset/db")),
            ("Node", "node-a", &json!({}), None),
        ] {
            let pod = pod(&json!({"metadata": {"labels": labels, "ownerReferences": owned(kind, name)}}));
            assert_eq!(workload(&pod).as_deref(), expected);
        }
    }

    #[test]
    fn habits_are_shown_only_with_the_value_that_protects() {
        let key = DO_NOT_EVICT_ANNOTATIONS[0].0;
        let with = |value: &str| pod(&json!({"metadata": {"annotations": {key: value}}}));
        assert_eq!(do_not_evict_annotations(&with("false")), [format!("{key}=false")]);
        assert_eq!(
            do_not_evict_annotations(&with(ON_COMPLETION)),
            [format!("{key}=on-completion")]
        );
        assert!(do_not_evict_annotations(&with("true")).is_empty());
    }
}
