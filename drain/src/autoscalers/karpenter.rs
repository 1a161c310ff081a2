//! Karpenter's node pools, and the `do-not-disrupt` annotation that Drydock sets on the old pod during a *surge*. A surge
//! detaches a pod from its ReplicaSet, so that the replacement starts before the eviction.
//!
//! Without the annotation, Karpenter may add a node for the old pod as well as for its replacement, or evict the old pod.
//!
//! The annotation's value is a duration, which the controller keeps extending during the surge. If the controller goes down, the
//! annotation expires within minutes, and stops blocking Karpenter.

use drydock_machinery::duration::parse_go_duration;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::metadata::annotation;

/// Karpenter's annotation: `true`, or a duration from the start of the pod.
pub const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";
/// The annotation that records which value Drydock has given [`DO_NOT_DISRUPT`], and what it was before.
pub const RECORD_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/do-not-disrupt";

/// How long `do-not-disrupt` protects the pod after Drydock sets or renews it.
const LIFETIME: SignedDuration = SignedDuration::from_mins(5);
/// `do-not-disrupt` is renewed when this much of its duration is left, so that it outlasts a restart of the controller.
const RENEW_AT: SignedDuration = SignedDuration::from_mins(3);

#[derive(Serialize, Deserialize)]
struct DoNotDisruptRecord {
    value: String,
    former: Option<String>,
}

impl DoNotDisruptRecord {
    fn of(pod: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(annotation(pod, RECORD_ANNOTATION)?).ok()
    }

    /// The pod's parsed `RECORD_ANNOTATION`, unless somebody has changed `do-not-disrupt` since Drydock set it.
    fn in_effect(pod: &ObjectMeta) -> Option<Self> {
        Self::of(pod).filter(|record| annotation(pod, DO_NOT_DISRUPT) == Some(record.value.as_str()))
    }
}

/// The `NodePool` of a node that Karpenter has added. Karpenter can grow such a pool for a pod that fits nowhere. No comparable
/// label shows that Cluster Autoscaler manages a node.
pub fn node_pool(node: &Node) -> Option<&str> {
    Some(node.metadata.labels.as_ref()?.get("karpenter.sh/nodepool")?)
}

/// Parses a Go duration in one of Karpenter's fields or annotations. `None` unless it is positive, since Karpenter ignores other
/// durations in [`DO_NOT_DISRUPT`].
pub fn duration(value: &str) -> Option<SignedDuration> {
    let nanoseconds = parse_go_duration(value).ok()?;
    (nanoseconds > 0).then(|| SignedDuration::from_nanos(nanoseconds))
}

/// Whether Drydock set the pod's current [`DO_NOT_DISRUPT`] value.
pub fn has_own_do_not_disrupt(pod: &ObjectMeta) -> bool {
    DoNotDisruptRecord::in_effect(pod).is_some()
}

/// The value that [`DO_NOT_DISRUPT`] would have if Drydock had not set it.
pub fn owners_value(pod: &ObjectMeta) -> Option<String> {
    match DoNotDisruptRecord::in_effect(pod) {
        Some(record) => record.former,
        None => annotation(pod, DO_NOT_DISRUPT).map(str::to_owned),
    }
}

/// The annotations that set or renew `do-not-disrupt`. `started` is the pod's `status.startTime`.
///
/// The result is empty if the pod has not started. It is also empty if Drydock's last value, or a value that somebody else has
/// set, still lasts long enough.
pub fn set_do_not_disrupt(
    pod: &ObjectMeta,
    started: Option<Timestamp>,
    now: Timestamp,
) -> Map<String, Value> {
    // Set nothing on a pod that has not started: the duration counts from the start, so it would not expire while the pod waits
    // to start.
    let Some(age) = started.map(|started| now.duration_since(started)) else {
        return Map::new();
    };
    let lasts =
        |value: &str| value == "true" || duration(value).is_some_and(|length| length > age + RENEW_AT);
    let former = owners_value(pod);
    // Check Drydock's record of the value, not `do-not-disrupt` itself. Otherwise an admission webhook that removes
    // `do-not-disrupt` would cause a write in every reconcile.
    let is_fresh = DoNotDisruptRecord::of(pod).is_some_and(|record| lasts(&record.value));
    if is_fresh || former.as_deref().is_some_and(lasts) {
        return Map::new();
    }
    let value = format!("{}s", (age + LIFETIME).as_secs().max(1));
    Map::from_iter([
        (DO_NOT_DISRUPT.to_owned(), json!(value)),
        (
            RECORD_ANNOTATION.to_owned(),
            json!(json!(DoNotDisruptRecord { value, former }).to_string()),
        ),
    ])
}

/// The annotations for a merge patch that restores the `do-not-disrupt` value from before the surge. A value that somebody else
/// has set since is kept.
pub fn restore_do_not_disrupt(pod: &ObjectMeta) -> Map<String, Value> {
    if annotation(pod, RECORD_ANNOTATION).is_none() {
        return Map::new();
    }
    Map::from_iter([
        (DO_NOT_DISRUPT.to_owned(), json!(owners_value(pod))),
        (RECORD_ANNOTATION.to_owned(), Value::Null),
    ])
}

/// Removes `do-not-disrupt` from a patch that was rejected with the HTTP status 400, 403 or 422. Returns whether it did, and so
/// whether to send the patch again.
///
/// Some clusters have an admission policy against that annotation. Such a policy must not keep Drydock from starting or undoing a
/// surge.
pub fn retry_without_do_not_disrupt(patch: &mut Value, status: u16) -> bool {
    let annotations = patch
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut);
    matches!(status, 400 | 403 | 422) && annotations.is_some_and(|all| all.remove(DO_NOT_DISRUPT).is_some())
}

/// Adds annotations to a patch that has the member `metadata.annotations`.
pub fn with_annotations(mut patch: Value, annotations: Map<String, Value>) -> Value {
    if let Some(Value::Object(all)) = patch.pointer_mut("/metadata/annotations") {
        all.extend(annotations);
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED: Option<Timestamp> = Some(Timestamp::UNIX_EPOCH);

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Applies annotations as a merge patch does. Returns whether there were any.
    fn apply(pod: &mut ObjectMeta, annotations: Map<String, Value>) -> bool {
        let (all, is_written) = (pod.annotations.get_or_insert_default(), !annotations.is_empty());
        for (key, value) in annotations {
            match value {
                Value::String(value) => all.insert(key, value),
                _ => all.remove(&key),
            };
        }
        is_written
    }

    fn set(pod: &mut ObjectMeta, value: Option<&str>) {
        apply(pod, Map::from_iter([(DO_NOT_DISRUPT.to_owned(), json!(value))]));
    }

    fn pod(value: Option<&str>) -> ObjectMeta {
        let mut pod = ObjectMeta::default();
        set(&mut pod, value);
        pod
    }

    fn renew(pod: &mut ObjectMeta, second: i64) -> bool {
        let annotations = set_do_not_disrupt(pod, STARTED, at(second));
        apply(pod, annotations)
    }

    fn undone(mut pod: ObjectMeta) -> ObjectMeta {
        let annotations = restore_do_not_disrupt(&pod);
        apply(&mut pod, annotations);
        pod
    }

    #[test]
    fn a_surge_of_20_minutes_is_always_protected_and_never_for_more_than_five() {
        for former in [None, Some("false"), Some("1h"), Some("\"")] {
            let (mut annotated, mut writes) = (pod(former), 0);
            for now in 86_400..86_400 + 1200 {
                writes += usize::from(renew(&mut annotated, now));
                let until = duration(annotation(&annotated, DO_NOT_DISRUPT).unwrap()).unwrap();
                assert!(
                    (181..=300).contains(&(until.as_secs() - now)),
                    "{annotated:?} at {now}"
                );
                assert_eq!(owners_value(&annotated).as_deref(), former);
            }
            assert_eq!(writes, 10);
            assert!(has_own_do_not_disrupt(&annotated));
            assert_eq!(undone(annotated), pod(former));
        }
    }

    #[test]
    fn the_owners_value_stays_while_it_protects_the_pod() {
        assert!(!renew(&mut pod(Some("true")), 100));
        let mut timed = pod(Some("1h"));
        assert!(!renew(&mut timed, 3419) && !has_own_do_not_disrupt(&timed));
        assert!(renew(&mut timed, 3420) && has_own_do_not_disrupt(&timed));
        assert_eq!(undone(timed), pod(Some("1h")));
    }

    #[test]
    fn a_change_during_the_surge_is_not_fought_and_outlasts_the_undo() {
        for changed in [None, Some("true"), Some("1s")] {
            let mut annotated = pod(Some("false"));
            renew(&mut annotated, 0);
            set(&mut annotated, changed);
            assert!(!has_own_do_not_disrupt(&annotated) && !renew(&mut annotated, 1));
            assert_eq!(undone(annotated.clone()), pod(changed));
            assert_eq!(renew(&mut annotated, 120), changed != Some("true"));
            assert_eq!(undone(annotated), pod(changed));
        }
    }

    #[test]
    fn a_pod_without_a_start_time_is_not_marked_and_a_corrupt_record_is_only_removed() {
        assert!(set_do_not_disrupt(&pod(None), None, at(0)).is_empty());
        let mut corrupt = pod(Some("true"));
        apply(
            &mut corrupt,
            Map::from_iter([(RECORD_ANNOTATION.to_owned(), json!("{"))]),
        );
        assert_eq!(undone(corrupt), pod(Some("true")));
    }
}
