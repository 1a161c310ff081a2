use serde_json::{Value, json};

use super::{EvictionHookStrategy, columns};
use crate::registry::strategy::Strategy as _;
use crate::registry::tests::context;

/// An EvictionHook whose spec has a `podSelector`, a `timeoutSeconds`, and `fields`, which can override those two.
fn hook(fields: &Value) -> Value {
    let mut spec = json!({"podSelector": {}, "timeoutSeconds": 60});
    spec.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    json!({"metadata": {"name": "db"}, "spec": spec})
}

fn paths(errors: &drydock_machinery::field_error::ErrorList) -> Vec<String> {
    let named = errors.iter().map(|error| {
        format!(
            "{} {}",
            error.field(),
            error.reason().trim_start_matches("FieldValue")
        )
    });
    named.collect()
}

#[test]
fn errors_name_their_field() {
    let http = |port: &str, path: &str| json!({"http": {"port": port, "path": path}});
    let bad_selector = json!({"matchExpressions": [{"key": "a", "operator": "In"}]});
    let cases: &[(Value, &[&str])] = &[
        (json!({"wait": {}}), &[]),
        (
            json!({"group": {"maxUnavailable": "100%", "topologyKey": "topology.kubernetes.io/zone"}}),
            &[],
        ),
        (
            json!({"job": {"fromCronJob": "a"}, "when": "pod.metadata.labels.?role.orValue('') == 'a'"}),
            &[],
        ),
        (http("admin-2", "/hand%20over?to=b"), &[]),
        (json!({}), &["spec Required"]),
        (
            json!({"wait": {}, "podSelector": null, "timeoutSeconds": null}),
            &["spec.podSelector Required", "spec.timeoutSeconds Required"],
        ),
        (
            json!({"wait": {}, "podSelector": bad_selector}),
            &["spec.podSelector.matchExpressions[0].values Required"],
        ),
        (
            json!({"wait": {}, "timeoutSeconds": 0}),
            &["spec.timeoutSeconds Invalid"],
        ),
        (
            json!({"wait": {}, "priority": 10_000}),
            &["spec.priority Invalid"],
        ),
        (json!({"wait": {}, "priority": -1}), &["spec.priority Invalid"]),
        (json!({"wait": {}, "onFailure": "Retry"}), &[]),
        (
            json!({"wait": {}, "onFailure": "Ignore"}),
            &["spec.onFailure NotSupported"],
        ),
        (
            json!({"wait": {"until": "node.ready"}, "when": "1 + 1"}),
            &["spec.when Invalid", "spec.wait.until Invalid"],
        ),
        (
            json!({"wait": {}, "job": {"fromCronJob": "a"}}),
            &["spec.job Forbidden"],
        ),
        (json!({"job": {}}), &["spec.job.fromCronJob Required"]),
        (
            json!({"job": {"fromCronJob": "other/a"}}),
            &["spec.job.fromCronJob Invalid"],
        ),
        (http("", "/"), &["spec.http.port Required"]),
        (http("8080", "/"), &["spec.http.port Invalid"]),
        (http("admin", "@example.com/"), &["spec.http.path Invalid"]),
        (http("admin", "//example.com/"), &["spec.http.path Invalid"]),
        (http("admin", "/a\r\nHost: b"), &["spec.http.path Invalid"]),
        (http("admin", &"/a".repeat(600)), &["spec.http.path TooLong"]),
        (
            json!({"group": {"maxUnavailable": 0, "topologyKey": "a b", "last": bad_selector}}),
            &[
                "spec.group.maxUnavailable Invalid",
                "spec.group.topologyKey Invalid",
                "spec.group.last.matchExpressions[0].values Required",
            ],
        ),
    ];
    for (fields, expected) in cases {
        assert_eq!(
            paths(&EvictionHookStrategy.validate(&hook(fields), &context())),
            *expected,
            "{fields}"
        );
    }
    let mut long = hook(&json!({"wait": {}}));
    long["metadata"]["name"] = json!("a".repeat(64));
    assert_eq!(
        paths(&EvictionHookStrategy.validate(&long, &context())),
        ["metadata.name TooLong"]
    );
}

#[test]
fn all_but_the_priority_may_change_and_a_stored_expression_is_not_compiled_again() {
    let old = hook(&json!({"wait": {}, "when": "unknown()"}));
    let errors = |fields| paths(&EvictionHookStrategy.validate_update(&hook(&fields), &old, &context()));
    assert_eq!(
        errors(json!({"job": {"fromCronJob": "a"}, "when": "unknown()", "priority": 20_000})),
        [""; 0]
    );
    assert_eq!(
        errors(json!({"wait": {}, "when": "other()", "priority": 1})),
        ["spec.priority Invalid", "spec.when Invalid"]
    );
}

#[test]
fn selectors_are_limited_and_a_stored_larger_one_may_stay() {
    let sized = |values: usize, seconds: i32| {
        let values: Vec<_> = (0..values).map(|value| value.to_string()).collect();
        let requirement = json!({"key": "a", "operator": "In", "values": values});
        let selector = json!({"matchLabels": {"b": "c"}, "matchExpressions": [requirement]});
        hook(&json!({"podSelector": selector, "group": {"last": selector}, "timeoutSeconds": seconds}))
    };
    let too_many = ["spec.podSelector TooMany", "spec.group.last TooMany"];
    let create = |object| paths(&EvictionHookStrategy.validate(&object, &context()));
    assert_eq!(create(sized(126, 1)), [""; 0]);
    assert_eq!(create(sized(127, 1)), too_many);
    let update = |object| paths(&EvictionHookStrategy.validate_update(&object, &sized(1000, 1), &context()));
    assert_eq!(update(sized(1000, 2)), [""; 0]);
    assert_eq!(update(sized(999, 1)), [""; 0]);
    assert_eq!(update(sized(1001, 1)), too_many);
}

#[test]
fn a_pod_holds_at_most_one_slot() {
    let slots = json!([{"pod": "a", "uid": "1", "phase": "Failed", "cause": "TimedOut"},
        {"pod": "b", "uid": "1", "phase": "Done", "cause": "Fate"}]);
    let new = json!({"status": {"matchedPods": -1, "slots": slots}});
    assert_eq!(
        paths(&EvictionHookStrategy.validate_status_update(&new, &new, &context())),
        [
            "status.matchedPods Invalid",
            "status.slots[1].uid Duplicate",
            "status.slots[1].phase NotSupported",
            "status.slots[1].cause NotSupported"
        ]
    );
}

#[test]
fn columns_show_the_holders_and_why_the_hook_is_not_accepted() {
    let mut object = hook(&json!({"job": {"fromCronJob": "a"}}));
    let slots = ["a", "b", "c", "d"].map(|pod| json!({"pod": pod, "uid": pod}));
    object["status"] = json!({"matchedPods": 9, "slots": slots, "conditions": [{"type": "Accepted", "status": "False",
        "reason": "CronJobNotFound", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    let mut cells = columns::cells(&object, context().now);
    cells.remove(5);
    assert_eq!(
        json!(cells),
        json!([
            "db",
            "job",
            9,
            "a,b,c + 1 more",
            "False",
            20_000,
            "60s",
            "Retry",
            "CronJobNotFound"
        ])
    );
}
