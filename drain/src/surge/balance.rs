//! Balanced scale-down: Drydock sets deletion costs on a workload's pods, so that a scale-down keeps the pods spread out. This
//! module has the annotation that opts a workload in, and the patches for `controller.kubernetes.io/pod-deletion-cost`.

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Map, Value, json};

use crate::metadata::annotation;
use crate::surge::deletion_cost::{self, COST, FORMER_COST};
use crate::surge::{InvalidAnnotation, boolean_annotation};

/// The annotation that opts a workload in: `"true"` or `"false"`, on a Deployment, or on a ReplicaSet that has no Deployment.
pub const BALANCE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/balance";
/// The pod annotation that holds a copy of the deletion cost that Drydock has set for balancing. Comparing the two shows whether
/// the cost has been changed since.
pub const OWN_COST: &str = "evictionrequest.coordination.k8s.io/balance-cost";
/// The node label to balance by when a template has no spread constraint. By default, the scheduler spreads pods by that label
/// too. See `systemDefaultConstraints` in
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/scheduler/framework/plugins/podtopologyspread/plugin.go>.
pub const DEFAULT_TOPOLOGY_KEY: &str = "topology.kubernetes.io/zone";

/// Whether a workload has opted in.
///
/// # Errors
///
/// If [`BALANCE_ANNOTATION`] is neither true nor false.
pub fn has_opted_in(workload: &ObjectMeta) -> Result<bool, InvalidAnnotation> {
    Ok(boolean_annotation(workload, BALANCE_ANNOTATION)? == Some(true))
}

/// The topology key of the pod template's first spread constraint with `DoNotSchedule`. If no constraint has `DoNotSchedule`, the
/// key of the first constraint.
pub fn topology_key(template: &PodSpec) -> Option<&str> {
    let spreads = template.topology_spread_constraints.as_deref()?;
    let required = spreads
        .iter()
        .find(|one| one.when_unsatisfiable == "DoNotSchedule");
    Some(&required.or(spreads.first())?.topology_key)
}

/// Whether Drydock has set a deletion cost on the pod for balancing, even if that cost has been changed since.
pub fn has_cost_record(pod: &ObjectMeta) -> bool {
    annotation(pod, OWN_COST).is_some()
}

/// The pod's deletion cost, if it is still the one that Drydock has set for balancing.
pub fn own_cost(pod: &ObjectMeta) -> Option<i32> {
    let own = annotation(pod, OWN_COST).filter(|own| annotation(pod, COST) == Some(own))?;
    own.parse().ok()
}

/// Whether somebody other than Drydock has set a deletion cost on the pod.
pub fn has_foreign_cost(pod: &ObjectMeta) -> bool {
    deletion_cost::unlowered(pod).is_some_and(|cost| annotation(pod, OWN_COST) != Some(cost))
}

/// The merge patch that sets the deletion cost. The patch fails if the pod has changed since it was read.
pub fn set_cost(pod: &ObjectMeta, cost: i32) -> Value {
    let cost = cost.to_string();
    patch(pod, &json!({COST: cost, OWN_COST: cost}))
}

/// The merge patch that removes the deletion cost that Drydock has set for balancing. It keeps any other cost, including one that
/// an eviction interceptor has lowered. The patch fails if the pod has changed since it was read.
pub fn remove_cost(pod: &ObjectMeta) -> Value {
    let is_own = |key| has_cost_record(pod) && annotation(pod, key) == annotation(pod, OWN_COST);
    let mut annotations = Map::from_iter([(OWN_COST.to_owned(), Value::Null)]);
    if is_own(FORMER_COST) {
        // One of Drydock's eviction interceptors has lowered the pod's cost, and saved the balancing cost in `FORMER_COST`. Clear
        // the saved value, or that interceptor would restore it later, as when the eviction is canceled.
        annotations.insert(FORMER_COST.to_owned(), json!(""));
    } else if is_own(COST) {
        annotations.insert(COST.to_owned(), Value::Null);
    }
    patch(pod, &Value::Object(annotations))
}

fn patch(pod: &ObjectMeta, annotations: &Value) -> Value {
    json!({"metadata": {"uid": pod.uid, "resourceVersion": pod.resource_version, "annotations": annotations}})
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pod after a merge patch of its annotations.
    fn patched(pod: &ObjectMeta, patch: &Value) -> ObjectMeta {
        let mut pod = pod.clone();
        let annotations = pod.annotations.get_or_insert_default();
        for (key, value) in patch["metadata"]["annotations"].as_object().unwrap() {
            match value.as_str() {
                Some(value) => annotations.insert(key.clone(), value.to_owned()),
                None => annotations.remove(key),
            };
        }
        pod
    }

    fn annotated(annotations: &Value) -> ObjectMeta {
        serde_json::from_value(json!({"annotations": annotations})).unwrap()
    }

    #[test]
    fn stored_costs_are_recognized_and_removed() {
        let stored = annotated(&json!({
            "controller.kubernetes.io/pod-deletion-cost": "999998",
            "evictionrequest.coordination.k8s.io/balance-cost": "999998",
        }));
        let bare = annotated(&json!({}));
        assert_eq!(patched(&bare, &set_cost(&bare, 999_998)), stored);
        assert_eq!(
            (own_cost(&stored), has_foreign_cost(&stored)),
            (Some(999_998), false)
        );
        assert_eq!(patched(&stored, &remove_cost(&stored)), bare);
    }

    #[test]
    fn a_cost_that_somebody_has_changed_stays() {
        let edited = annotated(&json!({COST: "7", OWN_COST: "999998"}));
        assert_eq!((own_cost(&edited), has_foreign_cost(&edited)), (None, true));
        let cleaned = patched(&edited, &remove_cost(&edited));
        assert_eq!(cleaned, annotated(&json!({COST: "7"})));
        let lowered = patched(&cleaned, &deletion_cost::lower(&cleaned));
        assert!(has_foreign_cost(&cleaned) && has_foreign_cost(&lowered));
    }

    #[test]
    fn a_lowered_cost_is_not_foreign_and_both_are_undone_in_any_order() {
        let bare = annotated(&json!({}));
        assert!(!has_foreign_cost(&patched(&bare, &deletion_cost::lower(&bare))));
        for cost in [999_998, i32::MIN, i32::MAX] {
            let balanced = patched(&bare, &set_cost(&bare, cost));
            let lowered = patched(&balanced, &deletion_cost::lower(&balanced));
            assert!(!has_foreign_cost(&lowered));
            assert_eq!(patched(&lowered, &deletion_cost::restore(&lowered)), balanced);
            let removed = patched(&lowered, &remove_cost(&lowered));
            assert_eq!(annotation(&removed, COST), Some("-2147483648"));
            assert_eq!(patched(&removed, &deletion_cost::restore(&removed)), bare);
        }
    }

    #[test]
    fn a_required_spread_comes_before_a_preferred_one() {
        let spread = |key, when| json!({"topologyKey": key, "whenUnsatisfiable": when, "maxSkew": 1});
        let (rack, host) = (spread("rack", "ScheduleAnyway"), spread("host", "ScheduleAnyway"));
        for (spreads, expected) in [
            (json!([rack, spread("zone", "DoNotSchedule")]), Some("zone")),
            (json!([rack, host]), Some("rack")),
            (json!([]), None),
        ] {
            let template = json!({"containers": [], "topologySpreadConstraints": spreads});
            assert_eq!(topology_key(&serde_json::from_value(template).unwrap()), expected);
        }
    }
}
