//! Builds the patches that give a pod the lowest deletion cost, and that restore its former cost.
//!
//! Among its ready pods, a ReplicaSet that scales down prefers to delete the one with the lowest cost.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::metadata::annotation;

/// The annotation from which the ReplicaSet controller reads a pod's deletion cost.
///
/// See `ActivePodsWithRanks` in <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/controller_utils.go>.
pub const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The annotation that saves the cost from before Drydock lowered it; empty if the pod had none.
pub const FORMER_COST: &str = "evictionrequest.coordination.k8s.io/former-deletion-cost";
/// The annotation that says until when a pod without an EvictionRequest keeps the lowest cost. It is set when the pod's
/// ReplicaSet is about to get back a pod that a surge had detached, and so will have one pod too many.
pub const SURPLUS_UNTIL: &str = "evictionrequest.coordination.k8s.io/surplus-until";

const LOWEST: &str = "-2147483648";

/// Whether Drydock has lowered the pod's cost.
pub fn is_lowered(pod: &ObjectMeta) -> bool {
    annotation(pod, FORMER_COST).is_some()
}

/// The patch that lowers the cost. It fails with a conflict if the pod has changed.
pub fn lower(pod: &ObjectMeta) -> Value {
    patch(pod, Some(LOWEST), Some(unlowered(pod).unwrap_or_default()), None)
}

/// Like [`lower`], but also records in [`SURPLUS_UNTIL`] how long the pod keeps the lowest cost even without an EvictionRequest.
pub fn lower_until(pod: &ObjectMeta, until: Timestamp) -> Value {
    patch(
        pod,
        Some(LOWEST),
        Some(unlowered(pod).unwrap_or_default()),
        Some(until),
    )
}

/// Whether the time that [`lower_until`] has recorded on the pod is still in the future.
pub fn is_surplus(pod: &ObjectMeta, now: Timestamp) -> bool {
    let until = annotation(pod, SURPLUS_UNTIL).and_then(|text| text.parse::<Timestamp>().ok());
    until.is_some_and(|until| now < until)
}

/// The patch that restores the former cost. If somebody else has changed the cost meanwhile, their value is kept. The patch fails
/// with a conflict if the pod has changed.
pub fn restore(pod: &ObjectMeta) -> Value {
    patch(pod, unlowered(pod), None, None)
}

/// The cost that the pod would have if Drydock had not lowered it.
pub(crate) fn unlowered(pod: &ObjectMeta) -> Option<&str> {
    match (annotation(pod, COST), annotation(pod, FORMER_COST)) {
        (Some(LOWEST), Some(former)) => former.parse::<i32>().is_ok().then_some(former),
        (cost, _) => cost,
    }
}

fn patch(pod: &ObjectMeta, cost: Option<&str>, former: Option<&str>, until: Option<Timestamp>) -> Value {
    json!({"metadata": {
        "uid": pod.uid,
        "resourceVersion": pod.resource_version,
        "annotations": {COST: cost, FORMER_COST: former, SURPLUS_UNTIL: until},
    }})
}
