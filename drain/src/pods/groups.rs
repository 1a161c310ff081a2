//! Whether the pods of a `PodGroup` (`spec.schedulingGroup`) must be evicted together. The older `spec.workloadRef` has no
//! disruption mode, so its pods are evicted one by one.

use serde_json::Value;

/// The versions of `scheduling.k8s.io` in which to look for `podgroups`, in order of preference.
pub const VERSIONS: [&str; 4] = ["v1", "v1beta1", "v1alpha3", "v1alpha2"];

/// Whether the pods of a `PodGroup` with this spec may only be disrupted together. True for an unknown `disruptionMode`.
pub fn is_disrupted_together(spec: &Value) -> bool {
    match spec.get("disruptionMode") {
        None | Some(Value::Null) => false,
        // In v1alpha2, `disruptionMode` is a string. In later versions it is an object with one member set. See
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/api/scheduling/v1beta1/types.go>.
        Some(mode) => mode != "Pod" && mode.get("single").is_none(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_mode_is_read_in_every_version() {
        for mode in [Value::Null, json!("Pod"), json!({"single": {}})] {
            assert!(!is_disrupted_together(&json!({"disruptionMode": mode})), "{mode}");
        }
        for mode in [json!("PodGroup"), json!({"all": {}}), json!({"future": {}})] {
            assert!(is_disrupted_together(&json!({"disruptionMode": mode})), "{mode}");
        }
    }
}
