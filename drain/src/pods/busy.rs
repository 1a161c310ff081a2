//! Busy pods: run-to-completion pods, such as those of Jobs, that ask not to be evicted before they finish. They ask through an
//! annotation or label of Karpenter, Cluster Autoscaler or Cluster API.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::autoscalers::karpenter;
pub use crate::autoscalers::karpenter::DO_NOT_DISRUPT;

/// Cluster Autoscaler's annotation. The value `false` asks it not to evict the pod, and [`ON_COMPLETION`] to let the pod finish.
pub const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// A value of [`SAFE_TO_EVICT`], since Cluster Autoscaler 1.36.
pub const ON_COMPLETION: &str = "on-completion";
/// The label by which Cluster API treats a pod differently when it drains a machine.
pub const DRAIN_LABEL: &str = "cluster.x-k8s.io/drain";
/// The value of [`DRAIN_LABEL`] that asks a drain to wait until the pod has completed.
pub const WAIT_COMPLETED: &str = "wait-completed";

/// What the kubectl plugin says when a drain does not wait for a busy pod.
pub const NOT_WAITING: &str = "Busy pods are evicted before they finish. --busy-pod-timeout waits for them.";

/// The annotation or label by which a busy pod asks not to be evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DoNotEvict {
    /// The key of the annotation or label.
    pub key: &'static str,
    /// When the pod's protection expires; `None` if no expiry is known. Karpenter's annotation can state a duration. Drydock can
    /// also limit the protection, as for a pod that is still starting.
    pub until: Option<Timestamp>,
}

/// Whether a pod with this `restartPolicy` ends when its containers have succeeded.
pub fn can_finish(restart_policy: Option<&str>) -> bool {
    matches!(restart_policy, Some("Never" | "OnFailure"))
}

fn is_never_disrupted(pod: &ObjectMeta) -> bool {
    let value = pod.annotations.as_ref().and_then(|all| all.get(DO_NOT_DISRUPT));
    value.is_some_and(|value| value == "true")
}

impl DoNotEvict {
    /// The pod's longest-lasting do-not-evict annotation or label; `None` for a terminating pod. Does not check whether the pod
    /// [can finish](can_finish). `started` is the pod's `status.startTime`.
    pub fn of(pod: &ObjectMeta, started: Option<Timestamp>) -> Option<Self> {
        let annotation = pod.annotations.as_ref().and_then(|all| all.get(SAFE_TO_EVICT));
        let label = pod.labels.as_ref().and_then(|labels| labels.get(DRAIN_LABEL));
        let lasting = |key| Some(Self { key, until: None });
        if pod.deletion_timestamp.is_some() {
            None
        } else if is_never_disrupted(pod) {
            lasting(DO_NOT_DISRUPT)
        } else if annotation.is_some_and(|value| value == "false" || value == ON_COMPLETION) {
            lasting(SAFE_TO_EVICT)
        } else if label.is_some_and(|value| value == WAIT_COMPLETED) {
            lasting(DRAIN_LABEL)
        } else {
            Self::for_karpenter(pod, started)
        }
    }

    /// Like [`Self::of`], but reads only the `do-not-disrupt` annotation, as Karpenter does.
    pub fn for_karpenter(pod: &ObjectMeta, started: Option<Timestamp>) -> Option<Self> {
        let until = if is_never_disrupted(pod) {
            None
        } else {
            // Karpenter ignores a value that is neither `true` nor a duration. It counts the duration from the pod's start, so a
            // pod that has not started yet gets no expiry.
            let length = karpenter::duration(&karpenter::owners_value(pod)?)?;
            started.and_then(|started| started.checked_add(length).ok())
        };
        pod.deletion_timestamp.is_none().then_some(Self {
            key: DO_NOT_DISRUPT,
            until,
        })
    }

    /// Whether the annotation or label still applies at `now`.
    pub fn lasts(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn do_not_evict(metadata: Value, started: Option<Timestamp>) -> Option<(&'static str, Option<i64>)> {
        let busy = DoNotEvict::of(&from_value(metadata).unwrap(), started)?;
        Some((busy.key, busy.until.map(Timestamp::as_second)))
    }

    #[test]
    fn only_the_values_that_protect_mark_a_pod() {
        let start = Some(Timestamp::UNIX_EPOCH);
        for (key, value, until) in [
            (DO_NOT_DISRUPT, "true", Some(None)),
            (DO_NOT_DISRUPT, "1h30m", Some(Some(5400))),
            (DO_NOT_DISRUPT, "false", None),
            (DO_NOT_DISRUPT, "0s", None),
            (DO_NOT_DISRUPT, "-1h", None),
            (DO_NOT_DISRUPT, "1d", None),
            (SAFE_TO_EVICT, "false", Some(None)),
            (SAFE_TO_EVICT, "on-completion", Some(None)),
            (SAFE_TO_EVICT, "true", None),
            (DRAIN_LABEL, WAIT_COMPLETED, None),
        ] {
            let found = do_not_evict(json!({"annotations": {key: value}}), start);
            assert_eq!(found, until.map(|until| (key, until)), "{key}={value}");
        }
        let labeled = |value: &str| do_not_evict(json!({"labels": {DRAIN_LABEL: value}}), start);
        assert_eq!(labeled(WAIT_COMPLETED), Some((DRAIN_LABEL, None)));
        assert_eq!(labeled("skip"), None);
    }

    #[test]
    fn the_mark_of_a_surge_does_not_make_a_pod_busy() {
        let start = Some(Timestamp::UNIX_EPOCH);
        let annotations = karpenter::set_do_not_disrupt(&ObjectMeta::default(), start, Timestamp::UNIX_EPOCH);
        assert_eq!(annotations[DO_NOT_DISRUPT], "300s");
        assert_eq!(do_not_evict(json!({"annotations": annotations}), start), None);
    }

    #[test]
    fn a_duration_ends_neither_another_mark_nor_before_the_start() {
        let both = json!({"annotations": {DO_NOT_DISRUPT: "1s", SAFE_TO_EVICT: "false"}});
        assert_eq!(
            do_not_evict(both, Some(Timestamp::UNIX_EPOCH)),
            Some((SAFE_TO_EVICT, None))
        );
        let mut timed = json!({"annotations": {DO_NOT_DISRUPT: "1s"}});
        assert_eq!(do_not_evict(timed.clone(), None), Some((DO_NOT_DISRUPT, None)));
        timed["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(do_not_evict(timed, None), None);
    }
}
