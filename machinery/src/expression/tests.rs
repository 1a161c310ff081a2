use std::assert_matches;

use proptest::prelude::*;
use serde_json::json;

use super::*;

fn compile(source: &str) -> Result<Expression, CompileError> {
    Expression::compile(source)
}

fn evaluates(source: &str, expected: bool) {
    let pod = json!({
        "metadata": {"name": "web-0", "labels": {"app": "web", "tier": "front"}},
        "spec": {"priority": 1000, "containers": [
            {"name": "a", "ports": [{"port": 80}, {"port": 443}]},
            {"name": "b", "ports": []},
        ]},
    });
    let namespace = json!({"metadata": {"name": "shop", "labels": {}}});
    let expression = compile(source).unwrap();
    assert_eq!(
        expression.evaluate(&[("pod", &pod), ("namespace", &namespace)]),
        Ok(expected),
        "{source}"
    );
}

#[test]
fn conditions_are_evaluated_over_pod_and_namespace() {
    for (source, expected) in [
        ("true", true),
        (
            "pod.spec.containers.all(c, quantity(c.?resources.requests.memory.orValue('0')).isInteger())",
            true,
        ),
        (
            "pod.metadata.name == 'web-0' && namespace.metadata.name == 'shop'",
            true,
        ),
        ("pod.metadata.labels['app'] in ['web', 'db']", true),
        ("has(pod.metadata.annotations)", false),
        (
            "has(pod.metadata.labels.app) ? pod.metadata.labels.app == 'db' : true",
            false,
        ),
        ("'x' in namespace.metadata.labels", false),
        (
            "'namespace' == 'name' + 'space' && namespace.metadata.name != 'namespace'",
            true,
        ),
        ("pod.spec.priority > 999", true),
        ("pod.spec.priority * 2 == 2000", true),
        (
            "pod.spec.containers.exists(c, c.ports.exists(p, p.port == 443))",
            true,
        ),
        ("pod.spec.containers.all(c, size(c.ports) > 0)", false),
        (
            "pod.spec.containers.filter(c, size(c.ports) == 0).map(c, c.name) == ['b']",
            true,
        ),
        ("pod.metadata.labels.all(k, k.startsWith('t'))", false),
        ("pod.metadata.name.matches('^web-[0-9]{1,3}$')", true),
        (
            r"pod.metadata.name.matches(r'^\w+-\d$') && pod.metadata.name.matches(r'\p{L}')",
            true,
        ),
        ("type(pod.metadata.name) == string", true),
        (
            "!(pod.metadata.name.endsWith('-1') || pod.metadata.name.contains('db'))",
            true,
        ),
    ] {
        evaluates(source, expected);
    }
}

#[test]
fn expressions_that_cannot_be_evaluated_return_an_error() {
    fn check(source: &str, expected: &str) {
        let error = compile(source)
            .unwrap()
            .evaluate(&[("pod", &json!({"n": 1})), ("namespace", &json!({}))]);
        assert_eq!(error.unwrap_err().to_string(), expected, "{source}");
    }
    check("pod.absent == 1", "no such key: absent");
    check("pod.n", "must evaluate to bool");
    check("pod.n + 'a' == 'a'", "no such overload");
}

fn rejects(source: &str, expected: &str) {
    assert_eq!(compile(source).unwrap_err().to_string(), expected, "{source}");
}

#[test]
fn size_and_nesting_are_limited() {
    rejects(
        &format!("'{}' == ''", "a".repeat(MAX_SOURCE_BYTES)),
        "may not be more than 16384 bytes",
    );
    let many = "is too complex: more than 1024 operators";
    rejects(&vec!["1"; 2_000].join("+"), many);
    rejects(&format!("pod{}", "[0]".repeat(2_000)), many);
    rejects(&format!("pod{}", ".a()".repeat(600)), many);
    rejects(&vec!["pod"; 1_100].join(" in "), many);
    rejects(&"!".repeat(1_100), many);
    rejects(
        &format!("{}1{}", "(".repeat(90), ")".repeat(90)),
        "is too complex: more than 48 nested brackets",
    );
    rejects(
        &format!(
            "[{}{}] == pod",
            "pod.exists_one(a, a),".repeat(400),
            "1,".repeat(3_600)
        ),
        "is too complex: more than 8192 parts",
    );
}

#[test]
fn undeclared_names_and_messages_are_rejected() {
    rejects("node.metadata.name == 'a'", "undeclared reference to 'node'");
    rejects("pod.a.all(a, b)", "undeclared reference to 'b'");
    rejects("pod.a.all(a, true) && a", "undeclared reference to 'a'");
    rejects("evil(pod)", "undeclared reference to function 'evil'");
    rejects("pod.evil()", "undeclared reference to function 'evil'");
    rejects(
        "google.protobuf.Duration{seconds: 1} == pod",
        "undeclared reference to 'google.protobuf.Duration'",
    );
    rejects("variables.a", "undeclared reference to 'variables'");
    rejects("authorizer.path('/')", "undeclared reference to 'authorizer'");
    rejects("isURL()", "undeclared reference to function 'isURL'");
}

#[test]
fn patterns_may_be_computed_and_loops_nested() {
    evaluates("pod.metadata.name.matches(pod.metadata.labels.app)", true);
    evaluates(
        "[1].all(a, [2].all(b, ['abab'].all(c, c.matches('(ab){2}c{0,999}'))))",
        true,
    );
}

#[test]
fn stored_rules_with_faulty_unevaluated_branches_still_compile() {
    for branch in ["size() > 0", "pod.has()", "type(pod) == duration", "_f(pod)"] {
        evaluates(&format!("true || {branch}"), true);
    }
}

#[test]
fn conditions_must_be_boolean() {
    for source in [
        "'a'",
        "1",
        "[true]",
        "{'a': true}",
        "'a' + 'b'",
        "-1",
        "size(pod)",
    ] {
        rejects(source, "must evaluate to bool");
    }
}

#[test]
fn syntax_errors_show_the_source_as_written() {
    assert_eq!(
        compile("namespace namespace")
            .unwrap_err()
            .to_string()
            .split(" | ")
            .nth(1),
        Some("namespace namespace")
    );
    for source in ["", "pod.", "pod ==", "pod &&& pod", "'open", "\u{0}"] {
        assert_matches!(compile(source), Err(CompileError::Syntax(_)), "{source:?}");
    }
}

#[test]
fn expressions_at_the_limits_do_not_overflow_the_stack() {
    for source in [
        vec!["1"; 200].join("+") + " == 200",
        format!("pod{} == 1", "[0]".repeat(200)),
        format!("pod{} == 1", ".a".repeat(200)),
        format!("{}true{}", "(".repeat(32), ")".repeat(32)),
        vec!["true"; 250].join("&&"),
        format!("{}true", "true ? true : ".repeat(80)),
        format!("{}true", "!".repeat(200)),
        format!("pod{} == 'x'", ".contains('a')".repeat(100)),
    ] {
        let expression = compile(&source).unwrap_or_else(|error| panic!("{error}: {source}"));
        drop(expression.evaluate(&[("pod", &json!([])), ("namespace", &json!({}))]));
    }
}

#[test]
fn cost_limits_evaluations() {
    let pod = json!({"list": vec![1; 128], "text": "a".repeat(10_000)});
    let evaluate = |source: &str| compile(source).unwrap().evaluate(&[("pod", &pod)]);
    // More than a policy may cost.
    assert_eq!(evaluate("pod.text.contains(pod.text)"), Ok(true));
    assert_eq!(evaluate("pod.list.all(a, pod.list.all(b, a == b))"), Ok(true));
    for source in [
        "pod.list.all(a, pod.text.contains(pod.text)) || true",
        "size(lists.range(2000000)) > 0",
        &format!("[pod.text]{} == []", ".map(x, [x, x])".repeat(16)),
        &format!("[pod.text]{} == []", ".map(x, {1: x, 2: x})".repeat(16)),
        &format!("[[pod.text]]{} == []", ".map(x, x + x)".repeat(16)),
    ] {
        let error = evaluate(source).unwrap_err().to_string();
        assert!(error.ends_with("cost limit exceeded"), "{source}: {error}");
    }
    let error = evaluate("pod.text.matches('(a{1000}){1000}')")
        .unwrap_err()
        .to_string();
    assert!(error.contains("more than 16 MiB"), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_text_is_compiled_or_rejected(source in r#"(pod|namespace|[a-z]{1,3}|[0-9]|[-+*/%?:&|=<>!.,()\[\]{}'" ]){0,40}"#) {
        if let Ok(expression) = compile(&source) {
            drop(expression.evaluate(&[("pod", &json!({"a": [1]})), ("namespace", &json!({}))]));
        }
    }
}

#[test]
fn a_key_that_is_written_like_a_field_gets_its_right_form() {
    for (source, expected) in [
        (
            "pod.metadata.labels.?redis-role.orValue('') == 'a'",
            Some("labels[?'redis-role']"),
        ),
        (
            "namespace.metadata.?labels.team-namespace-id=='a'",
            Some("labels['team-namespace-id']"),
        ),
        (
            "pod.metadata.labels.app.kubernetes.io/name == 'a'",
            Some("labels['app.kubernetes.io/name']"),
        ),
        (
            "pod.metadata.annotations.opt-in == 'a'",
            Some("annotations['opt-in']"),
        ),
        (
            "!has(pod.metadata.labels.a-b)",
            Some("labels[?'a-b'].hasValue(), without has()"),
        ),
        ("pod.status.my-state.ready", Some("status['my-state']")),
        ("pod.a-pod.b > limit", None),
        ("role == 'labels.redis-role' // labels.a-role", None),
    ] {
        let message = compile(source).unwrap_err().to_string();
        assert_eq!(
            message.split_once(" is written as ").map(|parts| parts.1),
            expected,
            "{message}"
        );
    }
}
