//! Decides whether a new DaemonSet pod gets our scheduling gate, which keeps it off a node that is being drained, and what
//! becomes of a pod that has the gate. Pure functions.

use std::sync::Arc;

use drydock_client::nodemaintenance::Stage;
use drydock_drain::nodes::is_cordoned;
use drydock_drain::pods::scheduling_gate::is_exempt;
use k8s_openapi::api::core::v1::Node;

use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::controllers::nodemaintenance::drain_reason_on;

/// What becomes of a gated pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GatedPodAction {
    Keep,
    /// The gate is removed, so that the pod can be scheduled.
    Release,
    /// The pod is deleted, since a gated pod counts as unavailable and can block its DaemonSet's rolling update. The taint that
    /// the drain has put on the node keeps the DaemonSet from recreating the pod.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/daemon/update.go>
    Delete,
}

/// Whether a new pod gets the gate.
///
/// `rescued` takes a node's name. It returns true if a pod that Drydock needs may be waiting there for a DaemonSet pod, such as a
/// CSI driver.
pub(super) fn needs_gate(stores: &Stores, pod: &Pod, rescued: impl Fn(&str) -> bool) -> bool {
    // Never gate a pod that already has a `nodeName`: kube-apiserver would reject it.
    // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/apis/core/validation/validation.go#L5489>
    pod.spec.node_name.is_none()
        && !pod.spec.gates.has_ours
        && drained_node(stores, pod, rescued)
            .is_some_and(|node| drain_reason_on(stores, &node, pod).is_some())
}

/// Decides whether a gated pod is kept, released or deleted.
///
/// The Node object alone can show that the drain has ended, so a pod can be released even while drydock-apiserver is down.
pub(super) fn gated_pod_action(stores: &Stores, pod: &Pod, rescued: impl Fn(&str) -> bool) -> GatedPodAction {
    let Some(node) = drained_node(stores, pod, rescued) else {
        return GatedPodAction::Release;
    };
    if node_state::is_tainted(&node) && !pod.is_tolerant_daemon_set_pod() {
        return GatedPodAction::Delete;
    }
    // The drain plans are unknown if a NodeMaintenance that drains the node is missing from the cache, or if one of the node's
    // NodeMaintenances was deleted without completing. In both cases, keep the gate.
    let is_known = node_state::record(&node).is_some_and(|record| {
        let mut drains = record.maintenances.iter().filter(|one| one.stage == Stage::Drain);
        record.vanished.is_empty() && drains.all(|one| stores.maintenances.get("", &one.name).is_some())
    });
    if is_known && drain_reason_on(stores, &node, pod).is_none() {
        GatedPodAction::Release
    } else {
        GatedPodAction::Keep
    }
}

/// The node that an unbound DaemonSet pod is meant for, if that node is being drained and the gate applies to the pod there.
fn drained_node(stores: &Stores, pod: &Pod, rescued: impl Fn(&str) -> bool) -> Option<Arc<Node>> {
    let name = pod.spec.affinity.pinned_node.as_deref()?;
    let node = stores.nodes.get("", name)?;
    let record = node_state::record(&node)?;
    let applies = pod.is_daemon_set_pod()
        && !is_exempt(&pod.metadata)
        && is_cordoned(&node)
        && record.uses_gate
        && record.maintenances.iter().any(|one| one.stage == Stage::Drain)
        && !record.has_own_pods
        && !rescued(name);
    applies.then_some(node)
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::{DRAIN_TAINT, PodType, STATUS_ANNOTATION};
    use drydock_drain::plan::DrainRules;
    use drydock_drain::pods::scheduling_gate::{DRAIN_ANNOTATION, GATE};
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{empty_stores, merge, pod, typed};
    use crate::runtime::informer::Store;

    /// Caches with one node, whose drain has reached the DaemonSet pods up to priority 1000. The arguments are merge patches for
    /// the node's status annotation and for its spec.
    fn stores(record_patch: &Value, spec_patch: &Value) -> Stores {
        let entry = json!({"podType": "DaemonSet", "podPriority": 1000});
        let mut record = json!({
            "maintenances": [{"name": "m", "stage": "Drain"}], "targets": [entry], "usesGate": true, "omitsTaint": true,
            "reached": {"podType": PodType::DaemonSet.rank(), "priority": 1000, "isBare": true},
        });
        merge(&mut record, record_patch);
        let mut spec = json!({"unschedulable": true});
        merge(&mut spec, spec_patch);
        let metadata = json!({"name": "one", "annotations": {STATUS_ANNOTATION: record.to_string()}});
        let plan = DrainRules::of(&typed(json!({"stage": "Drain", "drainPlan": [entry]}))).spec;
        Stores {
            nodes: Store::synced_with(vec![typed(json!({"metadata": metadata, "spec": spec}))]),
            maintenances: Store::synced_with(vec![typed(json!({"metadata": {"name": "m"}, "spec": plan}))]),
            ..empty_stores()
        }
    }

    fn daemon(patch: &Value) -> Pod {
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "2", "controller": true});
        let field = json!({"key": "metadata.name", "operator": "In", "values": ["one"]});
        let required = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
        let mut object = json!({"metadata": {"name": "d-1", "ownerReferences": [owner]}, "spec": {
            "priority": 1000, "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
        }});
        merge(&mut object, patch);
        typed(object)
    }

    fn tolerant(opt_in: &str) -> Value {
        json!({"metadata": {"annotations": {DRAIN_ANNOTATION: opt_in}}, "spec": {"tolerations": [{"operator": "Exists"}]}})
    }

    #[test]
    fn only_pods_that_the_drain_has_reached_are_gated() {
        let stores = stores(&json!({}), &json!({}));
        for (patch, expected) in [
            (json!({}), true),
            (tolerant("true"), true),
            (
                json!({"spec": {"schedulingGates": [{"name": "example.com/quota"}]}}),
                true,
            ),
            (tolerant("false"), false),
            (tolerant("yes"), false),
            (json!({"spec": {"priority": 1001}}), false),
            (json!({"spec": {"nodeName": "one"}}), false),
            (json!({"spec": {"affinity": null}}), false),
            (json!({"spec": {"schedulingGates": [{"name": GATE}]}}), false),
            (json!({"metadata": {"ownerReferences": null}}), false),
            (
                json!({"metadata": {"labels": {"app.kubernetes.io/part-of": "drydock"}}}),
                false,
            ),
        ] {
            assert_eq!(
                needs_gate(&stores, &daemon(&patch), |_| false),
                expected,
                "{patch}"
            );
        }
        assert!(!needs_gate(&stores, &pod(&json!({})), |_| false));
    }

    #[test]
    fn a_node_that_needs_its_daemon_sets_gets_them_without_the_server() {
        let none = json!({});
        let cordons = json!({"maintenances": [{"name": "m", "stage": "Cordon"}]});
        for (record, spec, is_rescued, expected) in [
            (&none, &none, false, GatedPodAction::Keep),
            (&none, &none, true, GatedPodAction::Release),
            (
                &none,
                &json!({"unschedulable": null}),
                false,
                GatedPodAction::Release,
            ),
            (
                &json!({"hasOwnPods": true}),
                &none,
                false,
                GatedPodAction::Release,
            ),
            (&json!({"usesGate": null}), &none, false, GatedPodAction::Release),
            (&json!({"maintenances": 7}), &none, false, GatedPodAction::Release),
            (&cordons, &none, false, GatedPodAction::Release),
        ] {
            let (mut stores, pod) = (stores(record, spec), daemon(&none));
            assert_eq!(
                needs_gate(&stores, &pod, |_| is_rescued),
                expected == GatedPodAction::Keep
            );
            assert_eq!(
                gated_pod_action(&stores, &pod, |_| is_rescued),
                expected,
                "{record} {spec}"
            );
            stores.maintenances = Store::synced_with(Vec::new());
            assert_eq!(
                gated_pod_action(&stores, &pod, |_| is_rescued),
                expected,
                "{record} {spec}"
            );
        }
    }

    #[test]
    fn the_taint_replaces_the_gate_of_the_pods_that_it_keeps_away() {
        let tainted = json!({"taints": [{"key": DRAIN_TAINT, "effect": "NoSchedule"}]});
        let stores = stores(&json!({"omitsTaint": null}), &tainted);
        let fate_of = |patch: Value| gated_pod_action(&stores, &daemon(&patch), |_| false);
        assert_eq!(fate_of(json!({})), GatedPodAction::Delete);
        assert_eq!(fate_of(tolerant("true")), GatedPodAction::Keep);
        assert_eq!(fate_of(tolerant("false")), GatedPodAction::Release);
    }
}
