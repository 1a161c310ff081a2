//! The pods of ReplicaSets, and of StatefulSets with `podManagementPolicy: Parallel`.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{Write, count, namespace, owned};
use crate::fixture::{Build as _, condition, is_terminating, is_true, name};
use crate::scenes::history::State;

fn new_pod(owner: &Value, metadata: Value) -> Value {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"restartPolicy": "Always"}});
    pod.with(owner["spec"]["template"].clone())
        .with(Value::from_iter([("metadata", metadata)]))
        .namespace(namespace(owner))
        .owned_by(owner)
}

/// A ReplicaSet deletes the pods of the least worth, as Kubernetes ranks them.
fn worth<'a>(pod: &'a Value, all: &[&Value]) -> impl Ord + use<'a> {
    let cost = pod["metadata"]["annotations"]["controller.kubernetes.io/pod-deletion-cost"].as_str();
    let neighbours = all
        .iter()
        .filter(|other| other["spec"]["nodeName"] == pod["spec"]["nodeName"]);
    (
        pod["spec"]["nodeName"].is_string(),
        pod["status"]["phase"] == "Running",
        is_true(pod, "Ready"),
        cost.and_then(|cost| cost.parse::<i32>().ok()).unwrap_or_default(),
        Reverse(neighbours.count()),
        Reverse(
            condition(pod, "Ready")
                .ok()
                .and_then(|ready| ready["lastTransitionTime"].as_str()),
        ),
        Reverse(pod["metadata"]["creationTimestamp"].as_str()),
    )
}

pub(super) fn of_replica_sets(state: &State) -> Vec<Write> {
    let (mut pods, mut writes) = (state.all("Pod"), Vec::new());
    pods.retain(|pod| !is_terminating(pod));
    for set in state.all("ReplicaSet") {
        let (active, wanted) = (owned(&pods, set), count(&set["spec"]["replicas"]));
        let ready = active.iter().filter(|pod| is_true(pod, "Ready")).count();
        let mut status =
            json!({"replicas": active.len(), "readyReplicas": ready, "availableReplicas": ready});
        if active.len() >= wanted {
            status["conditions"] = Value::Null;
        }
        writes.extend(Write::update(set, "status", status));
        writes.extend((active.len()..wanted).map(|_| Write {
            reported_by: Some(set.clone()),
            ..Write::create(new_pod(set, json!({"generateName": format!("{}-", name(set))})))
        }));
        if active.len() > wanted {
            let mut ranked = active.clone();
            ranked.sort_by_key(|pod| Reverse(worth(pod, &active)));
            writes.extend(ranked[wanted..].iter().copied().map(Write::delete));
        }
    }
    writes
}

pub(super) fn of_stateful_sets(state: &State) -> Vec<Write> {
    let (pods, mut writes) = (state.all("Pod"), Vec::new());
    for set in state.all("StatefulSet") {
        let members = owned(&pods, set);
        let names: Vec<_> = (0..count(&set["spec"]["replicas"]))
            .map(|index| format!("{}-{index}", name(set)))
            .collect();
        let missing = names
            .iter()
            .filter(|wanted| !members.iter().any(|pod| name(pod) == *wanted));
        writes.extend(missing.map(|name| {
            let pod = new_pod(set, json!({"name": name}));
            // An annotation with the pod's name stands for a local volume on that node.
            Write::create(match set["metadata"]["annotations"][name].as_str() {
                Some(node) => pod.pod_spec(json!({"nodeSelector": {"kubernetes.io/hostname": node}})),
                None => pod,
            })
        }));
        let surplus = members
            .iter()
            .filter(|pod| !is_terminating(pod) && !names.iter().any(|wanted| wanted == name(pod)));
        writes.extend(surplus.copied().map(Write::delete));
    }
    writes
}
