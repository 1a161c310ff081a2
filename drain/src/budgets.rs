//! Reads the status of a PDB (a *budget* here), and predicts whether the eviction API would allow the eviction of a pod. The
//! rules mirror <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>.

use std::collections::BTreeMap;

use drydock_client::reason::Reason;
use drydock_machinery::selector::Selector;
use drydock_machinery::selector::label::may_match;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::text::names::truncated;

/// What a budget means for an eviction now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PdbVerdict {
    /// The PDB allows this many disruptions.
    Allows(i32),
    /// The PDB allows no disruption now, but may allow one later.
    Exhausted {
        /// How many of the PDB's pods are healthy.
        healthy: i32,
        /// How many must stay healthy.
        wanted: i32,
    },
    /// The PDB allows no disruption even when all its pods are healthy: it requires all of them, or counts none of them. More
    /// replicas may still help.
    Never {
        /// How many pods the PDB counts (`expectedPods`), all of which must stay healthy. A PDB with `maxUnavailable` or a
        /// percentage does not count pods that have no controller.
        expected: i32,
    },
    /// The disruption controller has not yet observed the PDB's current generation.
    NotObserved,
    /// The disruption controller cannot compute the PDB's status. Holds that controller's error message.
    NotComputable(String),
}

pub fn name(budget: &PodDisruptionBudget) -> &str {
    budget.metadata.name.as_deref().unwrap_or_default()
}

/// The budgets that select the pod.
pub fn of_pod<'a>(pod: &Pod, budgets: &'a [PodDisruptionBudget]) -> Vec<&'a PodDisruptionBudget> {
    let none = BTreeMap::new();
    let labels = pod.metadata.labels.as_ref().unwrap_or(&none);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    budgets
        .iter()
        .filter(|budget| selects(budget, namespace, labels))
        .collect()
}

/// The budget's selector; `None` if it is missing or invalid. Such a budget selects no pod.
pub fn selector_of(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::try_from(budget.spec.as_ref()?.selector.as_ref()?).ok()
}

/// Whether the budget selects a pod of this namespace and these labels.
pub fn selects(budget: &PodDisruptionBudget, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
    let written = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    budget.metadata.namespace.as_deref().unwrap_or_default() == namespace
        && written.is_some_and(|selector| may_match(selector, labels))
        && selector_of(budget)
            .is_some_and(|selector| selector.matches(|key| labels.get(key).map(String::as_str)))
}

/// The state of a pod, as far as the eviction API reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionHealth {
    /// Pending, ended or terminating: no PDB applies.
    NotRunning,
    /// Running and not ready.
    Unready,
    /// Running and ready.
    Ready,
}

impl EvictionHealth {
    /// The health of a pod in this state.
    pub fn new(phase: Option<&str>, is_terminating: bool, is_ready: bool) -> Self {
        if is_terminating || matches!(phase, Some("Pending" | "Succeeded" | "Failed")) {
            Self::NotRunning
        } else if is_ready {
            Self::Ready
        } else {
            Self::Unready
        }
    }

    /// The health of the pod.
    pub fn of(pod: &Pod) -> Self {
        let mut conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        Self::new(
            pod.status.as_ref().and_then(|status| status.phase.as_deref()),
            pod.metadata.deletion_timestamp.is_some(),
            conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True"),
        )
    }
}

/// Whether a pod with this health can be evicted without using one of the PDB's allowed disruptions. Assumes that no other PDB
/// selects the pod.
pub fn exempts(budget: &PodDisruptionBudget, health: EvictionHealth) -> bool {
    let policy = budget
        .spec
        .as_ref()
        .and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
    let is_met = budget.status.as_ref().is_some_and(|status| {
        status.desired_healthy > Some(0) && status.current_healthy >= status.desired_healthy
    });
    match health {
        EvictionHealth::NotRunning => true,
        EvictionHealth::Unready => policy == Some("AlwaysAllow") || is_met,
        EvictionHealth::Ready => false,
    }
}

/// Whether the PDB's status is current, counts at least one pod, and requires no healthy pod.
///
/// Such a PDB allows the eviction of its last ready pod. But once that pod is unready, the PDB by default rejects the eviction.
/// With a PDB that requires a healthy pod, the eviction API treats an unready pod no worse than if it were still ready.
pub fn requires_no_pod(budget: &PodDisruptionBudget) -> bool {
    requires_at_most(budget, 0)
}

/// Whether the PDB's status is current, counts at least one pod, and requires no more than `healthy` healthy pods.
pub fn requires_at_most(budget: &PodDisruptionBudget, healthy: i32) -> bool {
    let is_computed = !matches!(
        verdict(budget),
        PdbVerdict::NotObserved | PdbVerdict::NotComputable(_)
    );
    is_computed
        && budget.status.as_ref().is_some_and(|status| {
            status.expected_pods > Some(0) && status.desired_healthy.unwrap_or_default() <= healthy
        })
}

/// Whether `status.disruptedPods` lists the pod with this name. Kubernetes then does not count the pod as healthy.
pub fn lists(budget: &PodDisruptionBudget, pod: &str) -> bool {
    let mut disrupted = budget.status.iter().flat_map(|status| &status.disrupted_pods);
    disrupted.any(|pods| pods.contains_key(pod))
}

/// Whether the PDB [`lists`] the pod, and has enough healthy pods without it. The pod then needs no further disruption.
pub fn holds_disruption(budget: &PodDisruptionBudget, pod: &str) -> bool {
    let healthy = budget.status.as_ref().and_then(|status| status.current_healthy);
    lists(budget, pod) && requires_at_most(budget, healthy.unwrap_or_default())
}

/// Why the eviction API would now reject the eviction of a pod that these PDBs select; `None` if the PDBs allow it.
pub fn rejection(health: EvictionHealth, selecting: &[&PodDisruptionBudget]) -> Option<Reason> {
    match selecting {
        [] => None,
        [budget] if exempts(budget, health) => None,
        [budget] => match verdict(budget) {
            PdbVerdict::Allows(_) => None,
            PdbVerdict::Exhausted { .. } | PdbVerdict::Never { .. } => Some(Reason::Budget),
            PdbVerdict::NotObserved => Some(Reason::BudgetNotObserved),
            PdbVerdict::NotComputable(_) => Some(Reason::BudgetNotComputable),
        },
        _ => (health != EvictionHealth::NotRunning).then_some(Reason::MultipleBudgets),
    }
}

/// What the budget means for an eviction now.
pub fn verdict(budget: &PodDisruptionBudget) -> PdbVerdict {
    let Some(status) = &budget.status else {
        return PdbVerdict::NotObserved;
    };
    // Check for a failed sync first: it does not advance `observedGeneration`, so it could be mistaken for `NotObserved`.
    let failed = status
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.reason == "SyncFailed" && condition.status == "False");
    if let Some(condition) = failed {
        return PdbVerdict::NotComputable(condition.message.clone());
    }
    if status.observed_generation.unwrap_or_default() < budget.metadata.generation.unwrap_or_default() {
        return PdbVerdict::NotObserved;
    }
    let allowed = status.disruptions_allowed.unwrap_or_default();
    let expected = status.expected_pods.unwrap_or_default();
    let wanted = status.desired_healthy.unwrap_or_default();
    if allowed > 0 {
        return PdbVerdict::Allows(allowed);
    }
    let healthy = status.current_healthy.unwrap_or_default();
    let counts_none = expected == 0 && healthy > 0;
    if counts_none || (expected > 0 && wanted >= expected) {
        return PdbVerdict::Never { expected };
    }
    PdbVerdict::Exhausted { healthy, wanted }
}

/// How many replicas, all healthy, would let a PDB with `minAvailable` allow one disruption.
///
/// `None` if the PDB has no `minAvailable`, allows a disruption already, or has a status that is outdated or cannot be computed.
/// For a percentage, also `None` if it is 100%, or if the PDB already counts that many replicas.
pub fn replicas_for_one_disruption(budget: &PodDisruptionBudget) -> Option<i32> {
    let (PdbVerdict::Never { expected: 1.. } | PdbVerdict::Exhausted { .. }) = verdict(budget) else {
        return None;
    };
    match budget.spec.as_ref()?.min_available.as_ref()? {
        IntOrString::Int(minimum) => Some(minimum.saturating_add(1)),
        IntOrString::String(percent) => {
            // The disruption controller rounds `minAvailable` up, so the remaining percentage must amount to a whole pod. See
            // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/disruption/disruption.go>.
            let rest = 100_u8
                .checked_sub(percent.strip_suffix('%')?.parse().ok()?)
                .filter(|rest| *rest > 0)?;
            let replicas = i32::from(100_u8.div_ceil(rest));
            (Some(replicas) > budget.status.as_ref()?.expected_pods).then_some(replicas)
        }
    }
}

/// Whether the PDB sets `minAvailable` or `maxUnavailable`. Kubernetes accepts a PDB with neither, but counts none of its pods.
fn has_limit(budget: &PodDisruptionBudget) -> bool {
    budget
        .spec
        .as_ref()
        .is_some_and(|spec| spec.min_available.is_some() || spec.max_unavailable.is_some())
}

/// The PDB's [`verdict`] as a sentence.
pub fn describe(budget: &PodDisruptionBudget) -> String {
    let name = truncated(name(budget));
    match verdict(budget) {
        PdbVerdict::Allows(1) => format!("The PDB {name} allows 1 disruption."),
        PdbVerdict::Allows(count) => format!("The PDB {name} allows {count} disruptions."),
        PdbVerdict::Exhausted { healthy, wanted } => {
            let pods_are = if healthy == 1 { "pod is" } else { "pods are" };
            format!(
                "The PDB {name} allows no disruption now: {healthy} {pods_are} healthy, {wanted} must be."
            )
        }
        PdbVerdict::Never { expected: 0 } if !has_limit(budget) => {
            format!(
                "The PDB {name} can never allow a disruption: it sets neither minAvailable nor maxUnavailable."
            )
        }
        PdbVerdict::Never { expected: 0 } => {
            format!(
                "The PDB {name} can never allow a disruption: it counts only pods that have a controller, \
                 and none of its pods has one."
            )
        }
        PdbVerdict::Never { expected: 1 } => {
            format!("The PDB {name} can never allow a disruption: its only pod must be healthy.")
        }
        PdbVerdict::Never { expected } => {
            format!(
                "The PDB {name} can never allow a disruption: all of its {expected} pods must be healthy."
            )
        }
        PdbVerdict::NotObserved => {
            format!(
                "The PDB {name} is not computed yet: the disruption controller has not seen its current version."
            )
        }
        PdbVerdict::NotComputable(why) => format!("The PDB {name} cannot be computed: {why}."),
    }
}

/// What the PDBs that select one pod mean for its eviction, as a sentence. There must be at least one.
pub fn describe_all(selecting: &[&PodDisruptionBudget]) -> String {
    if let [only] = selecting {
        return describe(only);
    }
    let names: Vec<&str> = selecting.iter().map(|budget| name(budget)).collect();
    format!(
        "More than one PDB selects the pod, so Kubernetes rejects its eviction: {}.",
        names.join(", ")
    )
}

/// Since when the PDB has allowed a disruption, if it does.
pub fn allows_disruption_since(budget: &PodDisruptionBudget) -> Option<Timestamp> {
    let mut conditions = budget.status.as_ref()?.conditions.iter().flatten();
    let allowed = conditions.find(|one| one.type_ == "DisruptionAllowed" && one.status == "True")?;
    Some(allowed.last_transition_time.0)
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub(crate) fn budget(name: &str, selector: &Value, status: &Value) -> PodDisruptionBudget {
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "shop", "generation": 1},
            "spec": {"selector": selector},
            "status": status,
        }))
        .unwrap()
    }

    pub(crate) fn counts(healthy: i32, wanted: i32, expected: i32, allowed: i32) -> Value {
        json!({
            "observedGeneration": 1, "currentHealthy": healthy, "desiredHealthy": wanted,
            "expectedPods": expected, "disruptionsAllowed": allowed,
        })
    }

    #[test]
    fn verdict_tells_now_from_never() {
        let everything = json!({});
        for (status, expected) in [
            (counts(3, 2, 3, 1), PdbVerdict::Allows(1)),
            (
                counts(2, 2, 3, 0),
                PdbVerdict::Exhausted {
                    healthy: 2,
                    wanted: 2,
                },
            ),
            (counts(3, 3, 3, 0), PdbVerdict::Never { expected: 3 }),
            // The status of a PDB that has `maxUnavailable`, and selects only pods without a controller.
            (counts(1, 0, 0, 0), PdbVerdict::Never { expected: 0 }),
            (
                counts(0, 1, 0, 0),
                PdbVerdict::Exhausted {
                    healthy: 0,
                    wanted: 1,
                },
            ),
        ] {
            assert_eq!(verdict(&budget("b", &everything, &status)), expected);
        }
        let mut stale = counts(3, 2, 3, 1);
        stale["observedGeneration"] = json!(0);
        assert_eq!(
            verdict(&budget("b", &everything, &stale)),
            PdbVerdict::NotObserved
        );
        let mut failed = counts(0, 0, 0, 0);
        failed["conditions"] = json!([{
            "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "no scale",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]);
        let failed = budget("b", &everything, &failed);
        assert_eq!(verdict(&failed), PdbVerdict::NotComputable("no scale".to_owned()));
        assert_eq!(describe(&failed), "The PDB b cannot be computed: no scale.");
    }

    #[test]
    fn a_budget_that_counts_no_pod_is_described_with_its_cause() {
        let mut pdb = budget("b", &json!({}), &counts(2, 0, 0, 0));
        assert_eq!(
            describe(&pdb),
            "The PDB b can never allow a disruption: it sets neither minAvailable nor maxUnavailable."
        );
        pdb.spec.as_mut().unwrap().max_unavailable = Some(IntOrString::Int(1));
        assert!(describe(&pdb).contains("counts only pods that have a controller"));
    }

    #[test]
    fn rejections_follow_the_eviction_api() {
        let pdb = |status| budget("b", &json!({}), &status);
        let (open, met, unmet) = (
            pdb(counts(3, 2, 3, 1)),
            pdb(counts(2, 2, 3, 0)),
            pdb(counts(1, 2, 3, 0)),
        );
        let mut lenient = unmet.clone();
        lenient.spec.as_mut().unwrap().unhealthy_pod_eviction_policy = Some("AlwaysAllow".to_owned());
        let new = pdb(json!({}));
        let failed = pdb(json!({"conditions": [{
            "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "no scale",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]}));
        for (selecting, reason, holds_unready) in [
            (vec![], None, false),
            (vec![&open], None, false),
            (vec![&met], Some(Reason::Budget), false),
            (vec![&unmet], Some(Reason::Budget), true),
            (vec![&lenient], Some(Reason::Budget), false),
            (vec![&new], Some(Reason::BudgetNotObserved), true),
            (vec![&failed], Some(Reason::BudgetNotComputable), true),
            (vec![&open, &lenient], Some(Reason::MultipleBudgets), true),
        ] {
            assert_eq!(rejection(EvictionHealth::Ready, &selecting), reason);
            assert_eq!(
                rejection(EvictionHealth::Unready, &selecting),
                reason.filter(|_| holds_unready)
            );
            assert_eq!(rejection(EvictionHealth::NotRunning, &selecting), None);
        }
    }

    #[test]
    fn advised_replicas_open_the_budget() {
        for (minimum, wanted, replicas) in [
            (json!(3), 3, Some(4)),
            (json!(5), 5, Some(6)),
            (json!("80%"), 3, Some(5)),
            (json!("100%"), 3, None),
            (Value::Null, 3, None),
        ] {
            let mut pdb = budget("b", &json!({}), &counts(3, wanted, 3, 0));
            pdb.spec.as_mut().unwrap().min_available = serde_json::from_value(minimum).unwrap();
            assert_eq!(replicas_for_one_disruption(&pdb), replicas);
        }
    }

    #[test]
    fn budgets_select_pods_of_their_namespace_by_label() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "db-0", "namespace": "shop", "labels": {"app": "db"}},
        }))
        .unwrap();
        let status = counts(1, 1, 1, 0);
        let mut elsewhere = budget("elsewhere", &json!({}), &status);
        elsewhere.metadata.namespace = Some("other".to_owned());
        let budgets = [
            budget("all", &json!({}), &status),
            budget("db", &json!({"matchLabels": {"app": "db"}}), &status),
            budget("web", &json!({"matchLabels": {"app": "web"}}), &status),
            budget("none", &Value::Null, &status),
            elsewhere,
        ];
        let found: Vec<&str> = of_pod(&pod, &budgets).into_iter().map(name).collect();
        assert_eq!(found, ["all", "db"]);
    }
}
