//! The entries of a NodeMaintenance's `spec.drainPlan`: which pods they match, and their order across the plans of all
//! maintenances.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use drydock_client::nodemaintenance::DrainPlanEntry;
use drydock_machinery::selector::Selector;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};

use crate::pods::busy::{DRAIN_LABEL, WAIT_COMPLETED};

/// The value of [`DRAIN_LABEL`] that tells Cluster API not to evict a pod.
///
/// If one entry's selector excludes this value, the whole plan skips the pods with this value that the entry would otherwise
/// select. Only an entry that explicitly selects the value still matches those pods.
pub const SKIP: &str = "skip";
/// The values of [`DRAIN_LABEL`] with which Cluster API does not evict a pod.
const NOT_EVICTED: [&str; 2] = [SKIP, WAIT_COMPLETED];

/// The position of an entry in the common order of all plans: by pod type, then priority, then entries with a selector
/// in the order of their plan, then the entry without one.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanPosition {
    /// The position of the entry's pod type in the order in which types are drained.
    #[serde(default)]
    pub pod_type: usize,
    /// The highest pod priority that the entry matches.
    #[serde(default)]
    pub priority: i32,
    /// Whether the entry has no selector.
    #[serde(default, rename = "isBare")]
    pub is_unselective: bool,
    /// The index among the entries of its plan that have a selector and the same type and priority.
    #[serde(default)]
    pub ordinal: usize,
    /// The selector, as JSON.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub selector: String,
}

/// From which step of its node's drain a pod is to be evicted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetedFrom {
    /// The pod is to be evicted at any step, because it matches a plan entry that the node's status annotation records as
    /// reached.
    Always,
    /// The pod is to be evicted once its node's drain reaches this position in the plan.
    Level(PlanPosition),
}

impl TargetedFrom {
    /// Whether the pod is to be evicted once its node's drain has reached the position `level`.
    pub fn is_reached(&self, level: Option<&PlanPosition>) -> bool {
        match self {
            Self::Always => true,
            Self::Level(position) => level.is_some_and(|level| position <= level),
        }
    }
}

/// An entry of a drain plan.
#[derive(Debug, Clone)]
pub struct PlanEntry {
    pub position: PlanPosition,
    /// The entry as it appears in the API.
    pub wire: DrainPlanEntry,
    /// `None` when the selector is invalid. It then matches no pod.
    selector: Option<Selector>,
    /// Which pods this entry skips because of Cluster API's drain label. The exclusions come from all entries of the plan.
    exclusions: Vec<Arc<Exclusion>>,
}

/// The pods that an entry's selector excludes by Cluster API's drain label.
#[derive(Debug, Clone)]
struct Exclusion {
    /// The value of the label.
    value: &'static str,
    pod_type: usize,
    priority: i32,
    /// The rest of the entry's selector. `None` if that is invalid, in which case no pod is excluded.
    selector: Option<Selector>,
}

impl PlanEntry {
    /// Whether the entry skips a pod with this type, priority and labels because of Cluster API's drain label.
    pub(super) fn skips(&self, pod_type: usize, priority: i32, labels: &BTreeMap<String, String>) -> bool {
        let label = |key: &str| labels.get(key).map(String::as_str);
        self.exclusions.iter().any(|exclusion| {
            label(DRAIN_LABEL) == Some(exclusion.value)
                && exclusion.pod_type == pod_type
                && priority <= exclusion.priority
                && exclusion
                    .selector
                    .as_ref()
                    .is_some_and(|selector| selector.matches(label))
        })
    }

    /// Whether the entry matches pods of this type, priority, and these labels.
    pub(super) fn matches(&self, pod_type: usize, priority: i32, labels: &BTreeMap<String, String>) -> bool {
        let label = |key: &str| labels.get(key).map(String::as_str);
        self.position.pod_type == pod_type
            && priority <= self.position.priority
            && !self.skips(pod_type, priority, labels)
            && self
                .selector
                .as_ref()
                .is_some_and(|selector| selector.matches(label))
    }
}

/// The entries of a plan in order. Entries of unknown pod types are ignored.
pub fn entries(plan: &[DrainPlanEntry]) -> Vec<PlanEntry> {
    let mut ordinals: HashMap<(usize, i32), usize> = HashMap::new();
    let mut entries = Vec::with_capacity(plan.len());
    let exclusions = plan
        .iter()
        .flat_map(|wire| NOT_EVICTED.map(|skip| exclusion(wire, skip)));
    let exclusions: Vec<_> = exclusions.flatten().map(Arc::new).collect();
    for wire in plan {
        let Some(pod_type) = wire.pod_type.rank() else {
            continue;
        };
        let text = wire
            .pod_selector
            .as_ref()
            .and_then(|selector| serde_json::to_string(selector).ok());
        let is_unselective = wire.pod_selector.is_none();
        let next = ordinals.entry((pod_type, wire.pod_priority)).or_insert(0);
        let ordinal = if is_unselective { 0 } else { *next };
        *next += usize::from(!is_unselective);
        entries.push(PlanEntry {
            position: PlanPosition {
                pod_type,
                priority: wire.pod_priority,
                is_unselective,
                ordinal,
                selector: text.unwrap_or_default(),
            },
            wire: wire.clone(),
            exclusions: exclusions
                .iter()
                .filter(|one| {
                    !wire
                        .pod_selector
                        .iter()
                        .any(|selector| selects_skipped(selector, one.value))
                })
                .cloned()
                .collect(),
            selector: match &wire.pod_selector {
                None => Some(Selector::everything()),
                Some(selector) => Selector::try_from(selector).ok(),
            },
        });
    }
    entries.sort_by(|a, b| a.position.cmp(&b.position));
    entries
}

/// Which pods an entry leaves out because of this value of [`DRAIN_LABEL`]; `None` if the entry does not exclude the value.
fn exclusion(wire: &DrainPlanEntry, skip: &'static str) -> Option<Exclusion> {
    let selector = wire.pod_selector.as_ref()?;
    let (named, others): (Vec<_>, Vec<_>) = selector
        .match_expressions
        .iter()
        .flatten()
        .cloned()
        .partition(|requirement| requirement.key == DRAIN_LABEL);
    let leaves_out = named
        .iter()
        .any(|requirement| match requirement.operator.as_str() {
            "NotIn" => requirement.values.iter().flatten().any(|value| value == skip),
            "DoesNotExist" => true,
            _ => false,
        });
    if !leaves_out {
        return None;
    }
    let besides = LabelSelector {
        match_expressions: Some(others),
        match_labels: selector.match_labels.clone(),
    };
    Some(Exclusion {
        value: skip,
        pod_type: wire.pod_type.rank()?,
        priority: wire.pod_priority,
        selector: Selector::try_from(&besides).ok(),
    })
}

/// Whether the selector explicitly selects pods with this value of [`DRAIN_LABEL`]: it names the value, or uses `Exists`.
fn selects_skipped(selector: &LabelSelector, skip: &str) -> bool {
    let by_label = selector.match_labels.iter().flatten();
    let mut by_expression = selector.match_expressions.iter().flatten();
    by_label
        .into_iter()
        .any(|(key, value)| key == DRAIN_LABEL && value == skip)
        || by_expression.any(|requirement| {
            requirement.key == DRAIN_LABEL
                && match requirement.operator.as_str() {
                    "In" => requirement.values.iter().flatten().any(|value| value == skip),
                    "Exists" => true,
                    _ => false,
                }
        })
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::PodType;
    use serde_json::{Value, json};

    use super::*;

    fn plan(selectors: &[Value]) -> Vec<PlanEntry> {
        entries(
            &selectors
                .iter()
                .map(|selector| entry(i32::MAX, selector))
                .collect::<Vec<_>>(),
        )
    }

    fn entry(priority: i32, selector: &Value) -> DrainPlanEntry {
        DrainPlanEntry {
            pod_type: PodType::Default,
            pod_priority: priority,
            pod_selector: serde_json::from_value(selector.clone()).unwrap(),
        }
    }

    fn labels(value: Option<&str>) -> BTreeMap<String, String> {
        let labels = value.map(|value| (DRAIN_LABEL.to_owned(), value.to_owned()));
        labels.into_iter().collect()
    }

    /// Whether any entry of the plan matches a pod with this value of the label.
    fn is_matched(plan: &[PlanEntry], value: Option<&str>) -> bool {
        plan.iter().any(|entry| entry.matches(0, 0, &labels(value)))
    }

    fn expression(operator: &str, values: &Value) -> Value {
        json!({"matchExpressions": [{"key": DRAIN_LABEL, "operator": operator, "values": values}]})
    }

    #[test]
    fn pods_that_cluster_api_waits_for_are_left_alone_where_the_plan_names_that_value() {
        for (values, expected) in [(json!([SKIP]), true), (json!(NOT_EVICTED), false)] {
            let plan = plan(&[json!(null), expression("NotIn", &values)]);
            assert_eq!(is_matched(&plan, Some("wait-completed")), expected);
        }
    }

    #[test]
    fn pods_that_cluster_api_skips_are_left_alone_by_plans_that_name_its_label() {
        let labels = json!({"matchLabels": {DRAIN_LABEL: SKIP}});
        let other = json!({"matchLabels": {"app": "web"}});
        let not_skip = expression("NotIn", &json!([SKIP]));
        for (selectors, expected) in [
            (vec![json!(null)], true),
            (vec![json!(null), other], true),
            (vec![json!(null), not_skip.clone()], false),
            (vec![json!(null), expression("DoesNotExist", &json!(null))], false),
            (vec![json!(null), expression("In", &json!([SKIP]))], true),
            (vec![json!(null), expression("Exists", &json!(null))], true),
            (vec![json!(null), labels, not_skip], true),
            // These selectors use the label, but not with the value `skip`.
            (vec![json!(null), expression("NotIn", &json!(["last"]))], true),
            (vec![json!(null), expression("In", &json!(["wait"]))], true),
            (
                vec![json!(null), json!({"matchLabels": {DRAIN_LABEL: "first"}})],
                true,
            ),
        ] {
            let plan = plan(&selectors);
            assert_eq!(is_matched(&plan, Some(SKIP)), expected, "{selectors:?}");
            assert!(
                is_matched(&plan, Some("wait")) && is_matched(&plan, None),
                "{selectors:?}"
            );
        }
    }

    #[test]
    fn an_entry_spares_only_pods_that_it_would_select_otherwise() {
        let mut of_web = expression("NotIn", &json!([SKIP]));
        of_web["matchLabels"] = json!({"app": "web"});
        let plan = entries(&[
            DrainPlanEntry {
                pod_type: PodType::DaemonSet,
                ..entry(i32::MAX, &json!(null))
            },
            entry(i32::MAX, &json!(null)),
            entry(1000, &of_web),
        ]);
        let is_matched = |pod_type, priority, app: &str| {
            let mut labels = labels(Some(SKIP));
            labels.insert("app".to_owned(), app.to_owned());
            plan.iter()
                .any(|entry| entry.matches(pod_type, priority, &labels))
        };
        assert!(!is_matched(0, 1000, "web"));
        assert!(is_matched(0, 1000, "database"), "another application");
        assert!(is_matched(0, 1001, "web"), "another priority");
        assert!(is_matched(1, 1000, "web"), "another type");
    }
}
