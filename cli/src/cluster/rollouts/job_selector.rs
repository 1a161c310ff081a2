//! Finds the nodes on which a NodeRollout's Job cannot run.
//!
//! The controller binds the Job's pod directly to the drained node. The kubelet then rejects the pod if the node does not match
//! the pod's node selector or required node affinity. See `generalFilter` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/kubelet/lifecycle/predicate.go>.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::NodeSelector;
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::batch::v1::JobSpec;
use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod};
use kube::ResourceExt as _;
use serde_json::json;

use crate::connection::api::typed;

/// The maximum number of nodes that a warning names.
const MOST_NODES: usize = 5;

/// What the Job's pod requires of its node, compiled and described once for all nodes. Taints do not count, since a rollout's Job
/// tolerates them all.
struct NodeRules<'a> {
    labels: Option<(&'a BTreeMap<String, String>, String)>,
    affinity: Option<(NodeMatcher, String)>,
}

impl<'a> NodeRules<'a> {
    fn of(job: &'a JobSpec) -> Self {
        let pod = job.template.spec.as_ref();
        let labels = pod.and_then(|pod| pod.node_selector.as_ref()).map(|labels| {
            let pairs: Vec<_> = labels
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            (labels, format!("nodeSelector {}", pairs.join(",")))
        });
        let affinity = pod.and_then(|pod| pod.affinity.as_ref()?.node_affinity.as_ref());
        let required =
            affinity.and_then(|one| one.required_during_scheduling_ignored_during_execution.as_ref());
        let affinity = required.map(|required| {
            // Both types have the same JSON. An invalid selector matches no node.
            let selector = typed::<NodeSelector>(json!(required)).ok();
            let matcher = selector.and_then(|selector| NodeMatcher::try_from(&selector).ok());
            let terms: Vec<_> = required.node_selector_terms.iter().map(describe).collect();
            let text = format!("required node affinity ({})", terms.join(", or "));
            (matcher.unwrap_or_default(), text)
        });
        Self { labels, affinity }
    }

    /// The description of the first rule that the node does not match.
    fn unmatched(&self, node: &Node) -> Option<&str> {
        let label = |key: &str| node.labels().get(key).map(String::as_str);
        if let Some((labels, text)) = &self.labels
            && labels.iter().any(|(key, value)| label(key) != Some(value))
        {
            return Some(text);
        }
        let (matcher, text) = self.affinity.as_ref()?;
        (!matcher.matches(&node.name_any(), label)).then_some(text)
    }
}

/// Describes the node selector or affinity of the Job's pod that the node does not match, such as `nodeSelector disk=ssd`. `None`
/// if the node matches.
pub(crate) fn unmatched(job: &JobSpec, node: &Node) -> Option<String> {
    NodeRules::of(job).unmatched(node).map(str::to_owned)
}

fn describe(term: &NodeSelectorTerm) -> String {
    let describe = |one: &NodeSelectorRequirement| {
        let values = one.values.as_deref().unwrap_or_default().join(",");
        format!("{} {} {values}", one.key, one.operator)
            .trim_end()
            .to_owned()
    };
    let requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
    requirements.map(describe).collect::<Vec<_>>().join(" and ")
}

/// Whether a kubelet has handled the pod, and has not rejected it with the reason `NodeAffinity`. The caller then treats the node
/// as matching, even if the Job has changed the node's labels since.
pub(crate) fn passed_node_affinity(pod: &Pod) -> bool {
    pod.status
        .as_ref()
        .is_some_and(|status| status.start_time.is_some() && status.reason.as_deref() != Some("NodeAffinity"))
}

/// One warning for each node selector or affinity that some of the nodes do not match.
pub(crate) fn warnings(job: &JobSpec, nodes: &[&Node]) -> Vec<String> {
    let (rules, mut by_rule) = (NodeRules::of(job), BTreeMap::<_, Vec<_>>::new());
    for node in nodes {
        if let Some(rule) = rules.unmatched(node) {
            by_rule.entry(rule).or_default().push(node.name_any());
        }
    }
    let warning = |(rule, mut names): (&str, Vec<String>)| {
        if let more @ 1.. = names.len().saturating_sub(MOST_NODES) {
            names.truncate(MOST_NODES);
            names.push(format!("and {more} more"));
        }
        format!(
            "Warning: the Job's pod has the {rule}, and cannot start on these nodes: {}. Such a node is drained, fails, and stays cordoned. Label the nodes, or leave them out with rollout skip.",
            names.join(", ")
        )
    };
    by_rule.into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_selector_and_the_required_affinity_keep_the_job_off_a_node() {
        let node = typed(json!({
            "metadata": {"name": "a", "labels": {"disk": "hdd"}},
            "spec": {"unschedulable": true, "taints": [{"key": "gpu", "effect": "NoExecute"}]},
            "status": {"conditions": [{"type": "Ready", "status": "False"}]},
        }))
        .unwrap();
        let affinity = |disk: &str| {
            let term = json!({"matchExpressions": [{"key": "disk", "operator": "In", "values": [disk]}]});
            let required = json!({"nodeSelectorTerms": [term]});
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
        };
        for (pod, expected) in [
            (json!({}), None),
            (json!({"nodeSelector": {"disk": "hdd"}}), None),
            (
                json!({"nodeSelector": {"disk": "ssd"}}),
                Some("nodeSelector disk=ssd"),
            ),
            (affinity("hdd"), None),
            (affinity("ssd"), Some("required node affinity (disk In ssd)")),
        ] {
            let job = typed(json!({"template": {"spec": pod}})).unwrap();
            assert_eq!(unmatched(&job, &node).as_deref(), expected, "{pod}");
        }
    }
}
