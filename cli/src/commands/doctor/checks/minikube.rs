//! Checks Drydock's volumes on a minikube cluster with several nodes.
//!
//! minikube's default provisioner creates a writable directory on the first node, and gives the volume no node affinity. On any
//! other node, the pod gets an empty directory that only root can write, since [`fsGroup` does not apply][host-path] to a
//! `hostPath`.
//!
//! [host-path]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/volume/hostpath/host_path.go

use drydock_analysis::installation::components;
use drydock_drain::placement;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use serde_json::json;

use super::{Check, ETCD, Facts, Finding, Fix, SERVER};
use crate::terminal::quoted;

const CHECK: Check = Check("Storage");
const PROVISIONER: &str = "k8s.io/minikube-hostpath";
const PROVISIONER_ANNOTATION: &str = "volume.kubernetes.io/storage-provisioner";
/// The node label that is `true` on minikube's first node.
const PRIMARY_LABEL: &str = "minikube.k8s.io/primary";
const PROBLEM: &str = "minikube's default volumes are writable only on its first node";
/// The command that enables a provisioner whose volumes work on any node, and whose `StorageClass` becomes the default.
const ADDON: &str = "minikube addons enable storage-provisioner-rancher";

/// If this is minikube's default provisioner and there are several nodes: a warning, and the Helm flag that keeps the server on
/// the first node.
pub(super) fn before_install(facts: &Facts, provisioner: &str) -> Option<(Finding, String)> {
    (provisioner == PROVISIONER && other_nodes(facts).next().is_some()).then(|| {
        let text = "The Helm command below keeps the server on the first node. For etcd, or to use any node, first run:";
        let value = format!(
            "apiserver.nodeSelector.{}=true",
            PRIMARY_LABEL.replace('.', r"\.")
        );
        (
            CHECK.warning(
                format!("{PROBLEM}, so the server would crash on any other node."),
                Fix::new(text, ADDON.to_owned()),
            ),
            format!("--set-string {}", quoted(&value)),
        )
    })
}

/// A warning for etcd and for the server, if they have a volume of minikube's default provisioner and may run on a node other
/// than the first.
pub(super) fn check(facts: &Facts) -> impl Iterator<Item = Finding> {
    [ETCD, SERVER]
        .into_iter()
        .filter_map(|component| of_component(facts, component))
}

fn of_component(facts: &Facts, component: &str) -> Option<Finding> {
    let workload = facts.workload(component)?;
    let selector = &workload.spec.template.spec.as_ref()?.node_selector;
    let is_allowed = |node: &&Node| {
        selector
            .iter()
            .flatten()
            .all(|(key, value)| node.labels().get(key) == Some(value))
    };
    let others: Vec<String> = other_nodes(facts)
        .filter(is_allowed)
        .map(Node::name_any)
        .collect();
    let is_misplaced =
        |pod: &&Pod| !pod_fields::is_ready(pod) && others.iter().any(|node| node == pod_fields::node(pod));
    let pods = facts.pods.iter().flatten();
    let pod = pods
        .filter(|pod| {
            !others.is_empty() && components::component(pod) == Some(component) && has_volume(facts, pod)
        })
        .max_by_key(is_misplaced)?;
    let fix = if component == ETCD {
        let text = "Each etcd member needs its own node. Enable this addon, and then install Drydock again, with new claims:";
        Fix::new(text, ADDON.to_owned())
    } else {
        let patch = json!({"spec": {"template": {"spec": {"nodeSelector": {PRIMARY_LABEL: "true"}}}}});
        facts.kubectl(
            "Keep the server on the first node (Helm: apiserver.nodeSelector). If the server's pod is not ready, \
             delete the pod after this command:",
            &format!("patch {} -p {}", workload.reference(), quoted(&patch.to_string())),
        )
    };
    let (name, node) = (pod_fields::name(pod), pod_fields::node(pod));
    // Only a warning: the workload's own check reports whether the component is down.
    Some(if is_misplaced(&pod) {
        CHECK.warning(format!("{PROBLEM}, so {name} cannot start on {node}."), fix)
    } else {
        CHECK.warning(
            format!("{PROBLEM}, so {name} will crash if it is recreated on another node."),
            fix,
        )
    })
}

fn other_nodes(facts: &Facts) -> impl Iterator<Item = &Node> {
    let is_first = |node: &Node| {
        node.labels()
            .get(PRIMARY_LABEL)
            .is_some_and(|value| value == "true")
    };
    let several = facts.nodes.iter().filter(|all| all.len() > 1);
    several.flatten().filter(move |node| !is_first(node))
}

fn has_volume(facts: &Facts, pod: &Pod) -> bool {
    facts.claims.iter().flatten().any(|claim| {
        claim
            .annotations()
            .get(PROVISIONER_ANNOTATION)
            .is_some_and(|name| name == PROVISIONER)
            && placement::claims(pod).any(|(_, name)| name == claim.name_any())
    })
}
