//! The pods of a ReplicaSet.

use std::cmp::Reverse;

use drydock_apiserver::registry::part::ObjectPart;
use serde_json::{Value, json};

use super::ownership::own;
use super::spec::{replicas, template};
use super::write::Write;
use crate::object::{integer, is_ready, is_terminating, labels, set, text};
use crate::objects::Kind;
use crate::pod::{is_terminal, node_name};

const DELETION_COST: &str = "/metadata/annotations/controller.kubernetes.io~1pod-deletion-cost";

/// Creates or deletes pods, or else writes the status. As in a cluster, a terminating pod is replaced at once.
pub(super) fn plan(replica_set: &Value, pods: &[&Value]) -> Vec<Write> {
    let (terminating, mut active): (Vec<&Value>, Vec<&Value>) = pods
        .iter()
        .copied()
        .filter(|pod| !is_terminal(pod))
        .partition(|pod| is_terminating(pod));
    let wanted = usize::try_from(replicas(replica_set)).unwrap_or_default();
    if active.len() < wanted {
        return vec![Write::Create(Kind::PODS, new_pod(replica_set)); wanted - active.len()];
    }
    if active.len() > wanted {
        active.sort_by_key(|pod| Reverse(worth(pod)));
        let surplus = active.into_iter().skip(wanted);
        return surplus
            .map(|pod| Write::Delete(Kind::PODS, pod.clone()))
            .collect();
    }
    let ready = active.iter().filter(|pod| is_ready(pod)).count();
    let status = json!({
        "observedGeneration": integer(replica_set, "/metadata/generation"), "replicas": wanted,
        "readyReplicas": ready, "availableReplicas": ready, "terminatingReplicas": terminating.len(),
    });
    let report = |object: &mut Value| set(object, "status", status);
    Vec::from_iter(Write::edit(
        Kind::REPLICA_SETS,
        ObjectPart::Status,
        replica_set,
        report,
    ))
}

/// A scale-down takes the pods of the least worth. So when a surge is canceled, the replacement goes and the old pod stays.
fn worth(pod: &Value) -> (bool, bool, i32, Reverse<&str>) {
    (
        !node_name(pod).is_empty(),
        is_ready(pod),
        text(pod, DELETION_COST).parse().unwrap_or_default(),
        Reverse(text(pod, "/metadata/creationTimestamp")),
    )
}

fn new_pod(replica_set: &Value) -> Value {
    let template = template(replica_set);
    let mut pod = json!({
        "metadata": {
            "generateName": format!("{}-", text(replica_set, "/metadata/name")),
            "labels": labels(template),
            "annotations": template.pointer("/metadata/annotations"),
        },
        "spec": template.get("spec"),
    });
    own(replica_set, &mut pod);
    pod
}
