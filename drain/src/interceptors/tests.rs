//! Tests of which interceptors `of_pod` predicts for a pod, and in which order.

use drydock_machinery::interceptors::{LIST_ANNOTATION, PRIORITY_ANNOTATION_PREFIXES};
use serde_json::json;

use super::*;

fn declared(pod: &Value, rules: &[EvictionInterceptor], built_in: &[RuleSource<'_>]) -> DeclaredInterceptors {
    let all: Vec<_> = (0..rules.len()).collect();
    of_pod(
        (pod, PodStart::Started),
        (&Rules::new(rules), &all),
        &[],
        None,
        built_in,
        &AllowedNames::default(),
    )
}

/// `NAME=PRIORITY` for each interceptor, except the final one that evicts the pod, which has no priority.
fn order(declared: &DeclaredInterceptors) -> Vec<String> {
    let all = declared.interceptors.iter();
    all.filter_map(|one| Some(format!("{}={}", one.name, one.priority?)))
        .collect()
}

/// An EvictionInterceptor that selects no pod, and so only makes the interceptor's name known.
fn registered(name: &str) -> EvictionInterceptor {
    let spec = json!({"interceptorName": name, "podSelector": {"matchLabels": {"no": "pod"}}});
    serde_json::from_value(json!({"spec": spec})).unwrap()
}

fn annotated(key: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {key: value}}})
}

/// `tests/tests/cluster/install/policies.rs` sends the same annotations through the chart's admission policy.
#[test]
fn annotations_are_read_as_typed() {
    let forms: Vec<Value> = serde_json::from_str(include_str!("typed_forms.json")).unwrap();
    for form in forms {
        let found = declared(
            &json!({"metadata": {"annotations": form["annotations"]}}),
            &[],
            &[],
        );
        let fault = match (found.unreadable.len(), found.warnings.len()) {
            (0, 0) => "none",
            (0, _) => "warning",
            _ => "unreadable",
        };
        assert_eq!(form["fault"], fault, "{form}: {found:?}");
        assert_eq!(form["order"], json!(order(&found)), "{form}");
    }
}

#[test]
fn faults_of_a_huge_annotation_are_short_and_escaped() {
    let value = format!("\u{1b}\u{202e}{} ", "x".repeat(500)).repeat(400);
    let text = declared(&annotated(LIST_ANNOTATION, &value), &[], &[])
        .unreadable
        .concat();
    assert!(
        (1..2000).contains(&text.len()) && !text.contains(['\u{1b}', '\u{202e}']),
        "{text}"
    );
}

#[test]
fn responders_are_ordered_by_priority_then_from_the_top_level_domain_down() {
    let mut pod = annotated(LIST_ANNOTATION, "listed.io");
    pod["spec"] = json!({"evictionResponders": [
        {"name": "a.io/low", "priority": 1000},
        {"name": "a.org/x", "priority": 20000},
        {"name": "z.com/x", "priority": 20000},
    ]});
    let expected = [
        "z.com/x=20000",
        "a.org/x=20000",
        "listed.io=10000",
        "a.io/low=1000",
    ];
    let rules = ["a.io/low", "a.org/x", "z.com/x"].map(registered);
    assert_eq!(order(&declared(&pod, &rules, &[])), expected);
}

#[test]
fn responders_of_kubernetes_own_api_are_not_waited_for() {
    let names = ["foreign.io/x", "known.io/x", "deployment.apps.k8s.io"];
    let pod = json!({"spec": {"evictionResponders": names.map(|name| json!({"name": name}))}});
    let found = declared(&pod, &[registered("known.io/x")], &[]);
    assert_eq!(
        order(&found),
        ["known.io/x=10000", "deployment.apps.k8s.io=10000"]
    );
}

#[test]
fn built_in_interceptors_yield_to_the_role_the_limit_and_their_own_name() {
    let built_in =
        [("scale.io", 9000, false), ("surge.io", 10_000, true)].map(|(name, priority, is_controller)| {
            RuleSource {
                name,
                priority,
                is_controller,
            }
        });
    let of = |pod: Value| {
        let found = declared(&pod, &[registered("own.io/x")], &built_in);
        assert!(found.warnings.is_empty() && found.excess.is_none(), "{found:?}");
        order(&found)
    };
    let priority =
        |name: &str, value| annotated(&format!("{}{name}", PRIORITY_ANNOTATION_PREFIXES[0]), value);
    assert_eq!(of(json!({})), ["surge.io=10000", "scale.io=9000"]);
    assert_eq!(
        of(priority("own.io", "10000/Controller")),
        ["own.io=10000", "scale.io=9000"]
    );
    assert_eq!(of(priority("surge.io", "5")), ["scale.io=9000", "surge.io=5"]);
    let managed = json!({"spec": {"evictionResponders": [{"name": "own.io/x", "priority": 10000}]}});
    assert_eq!(of(managed), ["own.io/x=10000", "scale.io=9000"]);
    for (count, last) in [(14, "surge.io=10000"), (15, "i14.io=10000")] {
        let names: Vec<String> = (0..count).map(|index| format!("i{index}.io")).collect();
        assert_eq!(of(annotated(LIST_ANNOTATION, &names.join(",")))[14..], [last]);
    }
}

#[test]
fn a_rule_that_cannot_be_evaluated_blocks_the_pods_that_it_selects() {
    for (app, condition, matches, is_unknown) in [
        ("web", "pod.metadata.name == 'web-0'", 1, false),
        ("web", "pod.metadata.name == 'web-1'", 0, false),
        ("web", "pod.spec.missing == 1", 0, true),
        ("web", "pod.", 0, true),
        ("db", "pod.", 0, false),
    ] {
        let rule = json!({"metadata": {"name": "rule.k8s.io"}, "spec": {
            "interceptorName": "rule.k8s.io", "podSelector": {"matchLabels": {"app": app}},
            "matchConditions": [{"name": "c", "expression": condition}],
        }});
        let pod = json!({"metadata": {"name": "web-0", "labels": {"app": "web"}}, "spec": {}});
        let found = declared(&pod, &[serde_json::from_value(rule).unwrap()], &[]);
        assert_eq!(
            (order(&found).len(), found.unknown_rule.is_some()),
            (matches, is_unknown),
            "{condition}"
        );
    }
}

#[test]
fn daemon_set_pods_have_their_interceptor() {
    let pod = json!({"metadata": {"ownerReferences": [{"kind": "DaemonSet", "controller": true}]}});
    assert_eq!(order(&declared(&pod, &[], &[])), ["daemonset.apps.k8s.io=10000"]);
}
