use drydock_client::noderollout::{GATES_GUARD, GateTime, NodeRolloutSpec, TRIGGER_GUARD};
use drydock_machinery::field_error::ErrorList;
use drydock_machinery::rollout::Gates;
use serde_json::{Value, json};

use super::{NodeRolloutStrategy, REGISTRATION, columns};
use crate::registry::strategy::Strategy;
use crate::registry::tests::context;

/// A NodeRollout with these spec fields, defaulted and normalized as the registry does before it validates a create.
fn rollout(spec: &Value) -> Value {
    let mut object = json!({"metadata": {"name": "a"}, "spec": (super::SAMPLE.spec)(1)});
    let members = spec.as_object().unwrap().clone();
    object["spec"].as_object_mut().unwrap().extend(members);
    let resource = REGISTRATION.resource(&std::sync::Arc::default()).unwrap();
    let schema = &resource.storage_version().schema;
    schema.conform(&mut object).unwrap();
    schema.default(&mut object);
    NodeRolloutStrategy.prepare_for_create(&mut object, &context());
    object
}

fn paths(errors: &ErrorList) -> String {
    let paths: Vec<_> = errors.iter().map(|error| error.field().to_owned()).collect();
    paths.join(" ")
}

#[test]
fn defaults_are_stored() {
    for spec in [json!({}), json!({"action": {}, "template": {}, "timeouts": {}})] {
        let mut spec = rollout(&spec)["spec"].take();
        spec.as_object_mut().unwrap().remove("nodeSelector");
        assert_eq!(
            spec,
            json!({"maxUnavailable": 1, "action": {"external": {"until": "Completed"}},
                "template": {"daemonSetPods": "Ignore", "entryTimeoutSeconds": 30, "volumeDetachTimeoutSeconds": 300},
                "timeouts": {"drainSeconds": 3600, "actionSeconds": 1800, "returnSeconds": 900}})
        );
    }
    let reboot = json!({"reboot": {}});
    assert_eq!(rollout(&json!({"action": reboot}))["spec"]["action"], reboot);
}

#[test]
fn every_fault_of_a_new_rollout_has_its_path() {
    let entry = |priority: usize| json!({"podType": "Default", "podPriority": priority});
    let names: Vec<_> = (0..501).map(|n| format!("n{n}")).collect();
    let job = json!({"job": {"namespace": "ops", "fromCronJob": "patch"}});
    for (spec, expected) in [
        (
            json!({"maxUnavailable": "25%", "action": job, "topologyKey": "a.io/zone"}),
            "",
        ),
        (
            json!({"template": {"completeOnUncordon": true, "drainPlan": [entry(1)]}}),
            "",
        ),
        (json!({"nodeSelector": null}), "spec.nodeSelector"),
        (json!({"maxUnavailable": 0}), "spec.maxUnavailable"),
        (json!({"maxUnavailable": "101%"}), "spec.maxUnavailable"),
        (
            json!({"topologyKey": "a b", "maxFailed": -1}),
            "spec.topologyKey spec.maxFailed",
        ),
        (
            json!({"windows": [{"start": "22:00", "end": "04:00", "timeZone": "Mars"}]}),
            "spec.windows[0].timeZone",
        ),
        (
            json!({"gates": [{"name": "a", "expression": "pod.ready"}]}),
            "spec.gates[0].expression",
        ),
        (json!({"action": {"reboot": {}, "external": {}}}), "spec.action"),
        (
            json!({"action": {"external": {"until": "Never"}}}),
            "spec.action.external.until",
        ),
        (
            json!({"action": {"job": {"namespace": "A"}}}),
            "spec.action.job.namespace spec.action.job.fromCronJob",
        ),
        (
            json!({"action": job, "template": {"completeOnUncordon": true}}),
            "spec.template.completeOnUncordon",
        ),
        (
            json!({"template": {"drainPlan": [entry(1), entry(1)]}}),
            "spec.template.drainPlan[1]",
        ),
        (
            json!({"template": {"drainPlan": (0..60).map(entry).collect::<Vec<_>>()}}),
            "spec.template.drainPlan",
        ),
        (
            json!({"template": {"gracePeriodSeconds": -1}}),
            "spec.template.gracePeriodSeconds",
        ),
        (
            json!({"timeouts": {"drainSeconds": 0}}),
            "spec.timeouts.drainSeconds",
        ),
        (json!({"minReadySeconds": 900}), "spec.minReadySeconds"),
        (
            json!({"skippedNodes": ["a", "a", "B"]}),
            "spec.skippedNodes[1] spec.skippedNodes[2]",
        ),
        (json!({"skippedNodes": names}), "spec.skippedNodes"),
        (
            json!({"retries": [{}]}),
            "spec.retries[0].name spec.retries[0].startTime",
        ),
    ] {
        let errors = NodeRolloutStrategy.validate(&rollout(&spec), &context());
        assert_eq!(paths(&errors), expected, "{spec}: {errors}");
    }
    let mut long = rollout(&json!({}));
    long["metadata"]["name"] = json!("a".repeat(64));
    assert_eq!(
        paths(&NodeRolloutStrategy.validate(&long, &context())),
        "metadata.name"
    );
}

#[test]
fn selector_template_action_and_continuous_are_immutable() {
    let old = rollout(&json!({}));
    for (spec, expected) in [
        (
            json!({"paused": true, "continuous": false, "maxUnavailable": 2, "action": {}}),
            "",
        ),
        (
            json!({"nodeSelector": {"nodeSelectorTerms": [{}]}}),
            "spec.nodeSelector",
        ),
        (json!({"template": {"reason": "a"}}), "spec.template"),
        (
            json!({"template": {"unmanagedPods": "Evict", "emptyDirPods": "EvictDisposable", "disposableVolumes": ["tmp"], "busyPodTimeoutSeconds": 0}}),
            "",
        ),
        (
            json!({"template": {"unmanagedPods": "EvictDisposable", "busyPodTimeoutSeconds": -1}}),
            "spec.template.unmanagedPods spec.template.busyPodTimeoutSeconds",
        ),
        (
            json!({"action": {"reboot": {}}, "continuous": true}),
            "spec.action spec.continuous",
        ),
        (
            json!({"gates": [{"name": "a", "expression": "("}]}),
            "spec.gates[0].expression",
        ),
    ] {
        let errors = NodeRolloutStrategy.validate_update(&rollout(&spec), &old, &context());
        assert_eq!(paths(&errors), expected, "{spec}");
    }
    let stored = rollout(&json!({"gates": [{"name": "a", "expression": "node.ofAnotherRelease()"}]}));
    assert!(
        NodeRolloutStrategy
            .validate_update(&stored, &stored, &context())
            .is_empty()
    );
}

fn triggered(more: &Value) -> Value {
    let mut spec = json!({"continuous": true, "trigger": {"expression": "has(node.spec.taints)"}});
    spec.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    spec
}

#[test]
fn every_fault_of_a_trigger_or_breaker_has_its_path() {
    let recovered = json!({"external": {"until": "Recovered"}});
    let gate = |n: usize| json!({"name": format!("g{n}"), "expression": "true"});
    for (spec, expected) in [
        (
            json!({"action": recovered, "breaker": {"maxTriggered": "20%", "maxStarts": 3}}),
            "",
        ),
        (json!({"gates": (0..16).map(gate).collect::<Vec<_>>()}), ""),
        (json!({"continuous": false}), "spec.trigger"),
        (json!({"trigger": null, "action": recovered}), "spec.trigger"),
        (
            json!({"trigger": null, "breaker": {"maxStarts": 3}}),
            "spec.breaker",
        ),
        (json!({"trigger": {}}), "spec.trigger.expression"),
        (
            json!({"trigger": {"expression": "pod.ready", "forSeconds": -1}}),
            "spec.trigger.expression spec.trigger.forSeconds",
        ),
        (json!({"breaker": {"perSeconds": 60}}), "spec.breaker"),
        (json!({"breaker": {"resetTime": "2026-01-01T00:00:00Z"}}), ""),
        (
            json!({"breaker": {"maxTriggered": "0%", "maxStarts": 501, "perSeconds": 0}}),
            "spec.breaker.maxTriggered spec.breaker.maxStarts spec.breaker.perSeconds",
        ),
        (
            json!({"loadBalancers": {"exclude": true, "delaySeconds": -1}}),
            "spec.loadBalancers.delaySeconds",
        ),
    ] {
        let errors = NodeRolloutStrategy.validate(&rollout(&triggered(&spec)), &context());
        assert_eq!(paths(&errors), expected, "{spec}: {errors}");
    }
    let (with, without) = (
        rollout(&triggered(&json!({}))),
        rollout(&json!({"continuous": true})),
    );
    let change = |new, old| paths(&NodeRolloutStrategy.validate_update(new, old, &context()));
    assert_eq!(change(&with, &without), "");
    assert_eq!(change(&without, &with), "spec.trigger");
}

#[test]
fn every_fault_of_a_gate_on_objects_or_prometheus_has_its_path() {
    let on = |objects: Value| json!({"objects": objects, "expression": "object.ok"});
    let maps = json!({"apiVersion": "v1", "resource": "configmaps"});
    let alerts = json!({"source": "main", "query": "ALERTS"});
    for (mut gate, expected) in [
        (
            on(json!({"apiVersion": "a.io/v1", "resource": "secrets", "name": "system:a"})),
            "",
        ),
        (json!({"prometheus": alerts}), ""),
        (on(json!({})), "objects.apiVersion objects.resource"),
        (
            on(json!({"apiVersion": "v1", "resource": "secrets"})),
            "objects.resource",
        ),
        (
            on(json!({"apiVersion": "/v1", "resource": "pods/log"})),
            "objects.apiVersion objects.resource",
        ),
        (
            on(json!({"apiVersion": "a/b/c", "resource": "pods", "namespace": "A", "name": "../secrets"})),
            "objects.apiVersion objects.namespace objects.name",
        ),
        (
            on(json!({"apiVersion": "v1", "resource": "pods",
                "labelSelector": {"matchExpressions": [{"key": "a", "operator": "In"}]}})),
            "objects.labelSelector.matchExpressions[0].values",
        ),
        (json!({"objects": maps}), "expression"),
        (json!({"objects": maps, "expression": "node.ok"}), "expression"),
        (json!({"objects": maps, "expression": "true"}), "expression"),
        (json!({"objects": maps, "prometheus": alerts}), "prometheus"),
        (json!({"prometheus": alerts, "expression": "true"}), "expression"),
        (
            json!({"prometheus": {"source": "http://prometheus", "query": " "}}),
            "prometheus.source prometheus.query",
        ),
    ] {
        gate["name"] = json!("a");
        let errors = NodeRolloutStrategy.validate(&rollout(&json!({"gates": [gate]})), &context());
        assert_eq!(
            paths(&errors).replace("spec.gates[0].", ""),
            expected,
            "{gate}: {errors}"
        );
    }
}

#[test]
fn no_gate_is_added() {
    let late = json!([{"name": "a", "when": "After", "prometheus": {"source": "main", "query": "ALERTS"}}]);
    let created = rollout(&triggered(&json!({"gates": late})));
    assert_eq!(created["spec"]["gates"].as_array().unwrap().len(), 1, "{created}");
}

/// Drydock 0.11 stored these gates, even beyond the limit of 16.
#[test]
fn stored_guards_block_only_a_rollout_that_has_lost_its_trigger() {
    let may_start = |object: &Value| {
        let spec: NodeRolloutSpec = serde_json::from_value(object["spec"].clone()).unwrap();
        Gates::of(&spec)
            .unwrap()
            .check(&GateTime::Before, &json!({}))
            .is_ok()
    };
    let guards = [TRIGGER_GUARD, GATES_GUARD]
        .map(|name| json!({"name": name, "when": "Before", "expression": "false"}));
    let own = (0..16).map(|n| json!({"name": format!("g{n}"), "expression": "true"}));
    let stored = rollout(&triggered(
        &json!({"gates": own.chain(guards.clone()).collect::<Value>()}),
    ));
    assert!(may_start(&stored));
    let mut paused = stored.clone();
    paused["spec"]["paused"] = json!(true);
    let errors = NodeRolloutStrategy.validate_update(&paused, &stored, &context());
    assert_eq!(paths(&errors), "");
    assert!(!may_start(&rollout(&json!({"gates": guards}))));
}

#[test]
fn probable_mistakes_get_warnings() {
    let warnings = |spec| NodeRolloutStrategy.warnings_on_create(&rollout(&spec));
    assert_eq!(warnings(json!({"action": {"reboot": {}}})), [""; 0]);
    let found = warnings(
        json!({"nodeSelector": {"nodeSelectorTerms": [{}]}, "action": {"reboot": {}},
        "template": {"daemonSetPods": "Drain"}}),
    );
    let fields: Vec<_> = found.iter().filter_map(|text| text.split(':').next()).collect();
    assert_eq!(
        fields,
        [
            "spec.nodeSelector.nodeSelectorTerms[0]",
            "spec.template.daemonSetPods"
        ]
    );
}

#[test]
fn the_status_is_capped() {
    let node = |n: usize| json!({"name": format!("n{n}"), "uid": "u", "phase": "Acting"});
    let faulty = json!({"name": "a", "phase": "Resting", "message": "m".repeat(513)});
    for (status, expected) in [
        (json!({"nodes": (0..500).map(node).collect::<Vec<_>>()}), ""),
        (
            json!({"nodes": (0..501).map(node).collect::<Vec<_>>()}),
            "status.nodes",
        ),
        (
            json!({"nodes": [node(1), node(1)], "counts": {"done": -1}}),
            "status.counts.done status.nodes[1].name",
        ),
        (
            json!({"nodes": [faulty]}),
            "status.nodes[0].uid status.nodes[0].phase status.nodes[0].message",
        ),
        (
            json!({"blockedCause": "StoreQuorum", "blockedGate": "example.com/freeze"}),
            "",
        ),
        (
            json!({"counts": {"stillTriggered": -1}, "stillTriggeredNodes": ["a", "a\""]}),
            "status.counts.stillTriggered status.stillTriggeredNodes[1]",
        ),
        (
            json!({"finishedNodes": [{"name": "a b", "outcome": "Lost", "actionResult": "Fine"}], "outcomes": [{"outcome": "Lost"}]}),
            "status.finishedNodes[0].name status.finishedNodes[0].outcome status.finishedNodes[0].actionResult status.outcomes[0].outcome",
        ),
        (
            json!({"finishedNodes": vec![json!({"name": "a", "outcome": "Done"}); 501]}),
            "status.finishedNodes",
        ),
        (
            json!({"blockedCause": "Fate", "blockedGate": "a b",
                "nodes": [{"name": "a", "uid": "u", "phase": "Acting", "cause": "Fate", "gate": "a b"}]}),
            "status.nodes[0].cause status.nodes[0].gate status.blockedCause status.blockedGate",
        ),
    ] {
        let errors =
            NodeRolloutStrategy.validate_status_update(&json!({"status": status}), &json!({}), &context());
        assert_eq!(paths(&errors), expected);
    }
}

#[test]
fn a_row_shows_progress_and_why_the_rollout_waits() {
    let row = |object: &Value| {
        let mut cells = columns::cells(object, context().now);
        cells.remove(6);
        json!(cells)
    };
    let mut object = rollout(&json!({"action": {"reboot": {}}}));
    assert_eq!(
        row(&object),
        json!(["a", "Reboot", "Pending", "", null, null, "", "", ""])
    );
    object["status"] = json!({"observedGeneration": 1, "nextWindow": "2026-01-03T21:00:00Z",
        "counts": {"total": 5, "done": 2, "active": 1, "gone": 1}, "nodes": [{"name": "n3", "phase": "Acting"}],
        "conditions": [{"type": "Blocked", "status": "True", "reason": "Window", "message": "Closed.",
            "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    assert_eq!(
        row(&object),
        json!([
            "a",
            "Reboot",
            "Blocked(Window)",
            "2/5",
            1,
            0,
            "n3(Acting)",
            "2026-01-03T21:00:00Z",
            "Closed."
        ])
    );
    object["spec"]["paused"] = json!(true);
    assert_eq!(row(&object)[2], "Paused");
    object["status"]["conditions"][0]["type"] = json!("Failed");
    assert_eq!(row(&object)[2], "Failed");
}
