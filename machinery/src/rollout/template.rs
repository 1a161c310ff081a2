//! The NodeMaintenance that a rollout creates for a node.

use drydock_client::nodemaintenance::{
    DaemonSetPods, ENTRY_TIMEOUT_SECONDS, NodeMaintenanceSpec, NodeSelector, NodeSelectorRequirement,
    NodeSelectorTerm, Stage, VOLUME_DETACH_TIMEOUT_SECONDS,
};
use drydock_client::noderollout::{MUTABLE_TEMPLATE_FIELDS, MaintenanceTemplate, NodeRolloutSpec};
use serde_json::{Map, Value, json};

/// The selector that names one node.
pub fn selector_of(node: &str) -> NodeSelector {
    NodeSelector {
        node_selector_terms: vec![NodeSelectorTerm {
            match_expressions: Vec::new(),
            match_fields: vec![NodeSelectorRequirement {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: vec![node.to_owned()],
            }],
        }],
    }
}

/// The spec that drains `node` with the options of the template, and with its defaults.
pub fn child_spec(template: &MaintenanceTemplate, node: &str) -> NodeMaintenanceSpec {
    // The pattern is exhaustive, so that a new option cannot be forgotten.
    let MaintenanceTemplate {
        drain_plan,
        reason,
        pod_selector,
        daemon_set_pods,
        unmanaged_pods,
        empty_dir_pods,
        complete_on_uncordon,
        entry_timeout_seconds,
        volume_detach_timeout_seconds,
        grace_period_seconds,
        escalation,
        busy_pod_timeout_seconds,
        disposable_volumes,
    } = template.clone();
    NodeMaintenanceSpec {
        node_selector: Some(selector_of(node)),
        stage: Stage::Drain,
        drain_plan,
        reason,
        pod_selector,
        daemon_set_pods: daemon_set_pods.or(Some(DaemonSetPods::Ignore)),
        unmanaged_pods,
        empty_dir_pods,
        complete_on_uncordon,
        entry_timeout_seconds: entry_timeout_seconds.or(Some(ENTRY_TIMEOUT_SECONDS)),
        volume_detach_timeout_seconds: volume_detach_timeout_seconds.or(Some(VOLUME_DETACH_TIMEOUT_SECONDS)),
        grace_period_seconds,
        escalation,
        busy_pod_timeout_seconds,
        disposable_volumes,
        ..NodeMaintenanceSpec::default()
    }
}

/// [`child_spec`], with the options that a rollout has outside its template.
pub fn maintenance_spec(spec: &NodeRolloutSpec, node: &str) -> NodeMaintenanceSpec {
    NodeMaintenanceSpec {
        load_balancers: spec.load_balancers.clone(),
        ..child_spec(&spec.template, node)
    }
}

/// The fields of the template that may change and are set.
pub fn mutable_options(template: &MaintenanceTemplate) -> Map<String, Value> {
    let all = json!(template);
    let fields = MUTABLE_TEMPLATE_FIELDS.into_iter();
    fields
        .filter_map(|field| Some((field.to_owned(), all.get(field)?.clone())))
        .collect()
}

/// The template without the fields that may change.
pub fn immutable_options(template: &MaintenanceTemplate) -> MaintenanceTemplate {
    MaintenanceTemplate {
        unmanaged_pods: None,
        empty_dir_pods: None,
        busy_pod_timeout_seconds: None,
        disposable_volumes: None,
        ..template.clone()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    fn child(template: &Value) -> Value {
        json!(child_spec(&from_value(template.clone()).unwrap(), "n1"))
    }

    #[test]
    fn an_empty_template_drains_the_one_node_with_the_defaults() {
        let name = json!({"key": "metadata.name", "operator": "In", "values": ["n1"]});
        assert_eq!(
            child(&json!({})),
            json!({"nodeSelector": {"nodeSelectorTerms": [{"matchFields": [name]}]}, "stage": "Drain",
                "daemonSetPods": "Ignore", "entryTimeoutSeconds": 30, "volumeDetachTimeoutSeconds": 300})
        );
    }

    #[test]
    fn the_wait_for_busy_pods_reaches_the_child() {
        assert_eq!(
            child(&json!({"busyPodTimeoutSeconds": 4}))["busyPodTimeoutSeconds"],
            4
        );
    }

    #[test]
    fn every_option_reaches_the_child() {
        let template = json!({"drainPlan": [{"podType": "Default", "podPriority": 1}], "reason": "kernel",
            "podSelector": {"matchLabels": {"a": "b"}}, "daemonSetPods": "Drain", "unmanagedPods": "Block",
            "emptyDirPods": "Evict", "disposableVolumes": ["tmp"], "completeOnUncordon": true, "entryTimeoutSeconds": 0,
            "volumeDetachTimeoutSeconds": 1, "gracePeriodSeconds": 2,
            "escalation": {"ignoreBudgetsAfterSeconds": 3}});
        let child = child(&template);
        for (name, value) in template.as_object().unwrap() {
            assert_eq!(&child[name], value, "{name}");
        }
    }
}
