//! Which pods Drydock needs to finish or undo a drain, and whether a drain may evict one of them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

use crate::placement::{Pinned, Placement, is_node_ready, label, node_name};

/// The label of Drydock's pods. It counts in Drydock's namespace only.
pub const PART_OF: (&str, &str) = ("app.kubernetes.io/part-of", "drydock");
/// The namespace of cluster DNS.
pub const DNS_NAMESPACE: &str = "kube-system";
/// The label of the pods of cluster DNS.
pub const DNS_LABEL: (&str, &str) = ("k8s-app", "kube-dns");

/// Whether a pod *in Drydock's namespace* with these labels is Drydock's. `selector` is that of the server's Service.
pub fn is_own(labels: &BTreeMap<String, String>, selector: &BTreeMap<String, String>) -> bool {
    labels.get(PART_OF.0).is_some_and(|value| value == PART_OF.1)
        || (!selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value)))
}

/// Whether the pod is a server that stores in etcd, which it finds by DNS. Cluster DNS then counts among the own pods.
pub fn needs_dns(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut variables = containers.clone().flat_map(|one| one.env.iter().flatten());
    let mut arguments = containers.flat_map(|one| one.command.iter().chain(&one.args).flatten());
    arguments.any(|argument| argument.starts_with("--etcd-servers"))
        || variables.any(|variable| variable.name == "DRYDOCK_ETCD_SERVERS")
}

/// What a drain does with an own pod when its turn has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It is evicted.
    Go,
    /// It waits for the replica of this name, which is starting or terminating.
    Wait(String),
    /// It stays, and does not count against `Drained`.
    Stay(Pinned),
}

/// Judges one of `placement.pods`, which are the own pods that have not finished.
///
/// A pod that cannot run elsewhere goes only if it has at least two other replicas, all of them ready. So at most one
/// replica is ever out of service, which keeps the quorum of etcd and satisfies a PDB with `maxUnavailable: 1`.
pub fn verdict(pod: &Pod, placement: &Placement<'_>) -> Verdict {
    let replicas = || other_replicas(pod, placement.pods);
    let (changing, lost): (Vec<&Pod>, Vec<&Pod>) = replicas()
        .filter(|other| !is_serving(other, placement))
        .partition(|other| match node_name(other) {
            Some(_) => placement.node_of(other).is_some_and(is_node_ready),
            None => placement.elsewhere(other).is_ok(),
        });
    match (placement.elsewhere(pod), changing.first()) {
        (Err(cause @ Pinned::UnknownVolume(_)), _) => Verdict::Stay(cause),
        (Err(cause), _) if replicas().count() < 2 || !lost.is_empty() => Verdict::Stay(cause),
        // Replicas that are all broken must not wait for each other.
        (Ok(()), _) if !is_serving(pod, placement) => Verdict::Go,
        (_, Some(other)) => Verdict::Wait(other.metadata.name.clone().unwrap_or_default()),
        (_, None) => Verdict::Go,
    }
}

/// The other pods of the same workload, across its revisions.
pub fn other_replicas<'a>(pod: &'a Pod, pods: &'a [Pod]) -> impl Iterator<Item = &'a Pod> {
    pods.iter()
        .filter(move |other| other.metadata.name != pod.metadata.name && workload(other) == workload(pod))
}

fn workload(pod: &Pod) -> [Option<&str>; 3] {
    let metadata = &pod.metadata;
    let owner = metadata.owner_references.iter().flatten().next();
    let name = label(metadata, "app.kubernetes.io/name")
        .or_else(|| label(metadata, DNS_LABEL.0))
        .or(owner.map(|owner| owner.name.as_str()))
        .or(metadata.name.as_deref());
    // During a surge the Deployment owns the old pod itself.
    let kind = owner.map(|owner| match owner.kind.as_str() {
        "Deployment" => "ReplicaSet",
        kind => kind,
    });
    [metadata.namespace.as_deref(), kind, name]
}

/// Whether the pod is ready, not terminating, and on a node that is ready.
pub fn is_serving(pod: &Pod, placement: &Placement<'_>) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && placement.node_of(pod).is_some_and(is_node_ready)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn etcd_can_be_configured_in_the_environment() {
        for (name, expected) in [("DRYDOCK_ETCD_SERVERS", true), ("DRYDOCK_DATA_DIR", false)] {
            let pod = json!({"spec": {"containers": [{"name": "x", "env": [{"name": name, "value": "x"}]}]}});
            assert_eq!(needs_dns(&from_value(pod).unwrap()), expected);
        }
    }
}
