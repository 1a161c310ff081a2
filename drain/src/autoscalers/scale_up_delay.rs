//! The annotation that keeps Cluster Autoscaler from adding a node for a pod whose current node it is removing.
//!
//! Cluster Autoscaler counts the pods that have to move off that node as pending until they terminate. So during a surge, when
//! the replacement starts before the eviction, Cluster Autoscaler looks for capacity for both the pod and its replacement. The
//! annotation prevents that: Cluster Autoscaler adds no node for a pod that is younger than the annotation's value.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::metadata::annotation;

/// Cluster Autoscaler's pod annotation that says how old a pod must be before a node is added for it.
pub const DELAY: &str = "cluster-autoscaler.kubernetes.io/pod-scale-up-delay";
/// The annotation that saves the delay from before Drydock raised it; empty if the pod had none.
pub const FORMER_DELAY: &str = "evictionrequest.coordination.k8s.io/former-scale-up-delay";

/// The delay that Drydock sets: a hundred years.
const LONGEST: &str = "876000h";

/// Whether Drydock has raised the pod's delay.
pub fn is_raised(pod: &ObjectMeta) -> bool {
    annotation(pod, FORMER_DELAY).is_some()
}

/// The patch that raises the delay. It fails with a conflict if the pod has changed.
pub fn raise(pod: &ObjectMeta) -> Value {
    patch(
        pod,
        Some(LONGEST),
        Some(annotation(pod, DELAY).unwrap_or_default()),
    )
}

/// The patch that restores the former delay. If somebody else has changed the delay meanwhile, their value is kept. The patch
/// fails with a conflict if the pod has changed.
pub fn restore(pod: &ObjectMeta) -> Value {
    let delay = match annotation(pod, DELAY) {
        Some(LONGEST) => annotation(pod, FORMER_DELAY).filter(|former| !former.is_empty()),
        changed => changed,
    };
    patch(pod, delay, None)
}

fn patch(pod: &ObjectMeta, delay: Option<&str>, former: Option<&str>) -> Value {
    json!({"metadata": {
        "uid": pod.uid,
        "resourceVersion": pod.resource_version,
        "annotations": {DELAY: delay, FORMER_DELAY: former},
    }})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(annotations: &Value) -> ObjectMeta {
        serde_json::from_value(json!({"annotations": annotations})).unwrap()
    }

    #[test]
    fn the_owners_delay_returns_unless_it_was_changed_meanwhile() {
        for (before, changed, after) in [
            (json!({}), None, None),
            (json!({DELAY: "600s"}), None, Some("600s")),
            (json!({DELAY: "600s"}), Some("1m"), Some("1m")),
        ] {
            let mut raised = raise(&pod(&before))["metadata"]["annotations"].take();
            assert_eq!(raised[DELAY], LONGEST);
            if let Some(changed) = changed {
                raised[DELAY] = json!(changed);
            }
            assert!(is_raised(&pod(&raised)) && !is_raised(&pod(&before)));
            let restored = restore(&pod(&raised))["metadata"]["annotations"].take();
            assert_eq!(restored, json!({DELAY: after, FORMER_DELAY: null}));
        }
    }
}
