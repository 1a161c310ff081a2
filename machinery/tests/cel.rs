//! Runs `cel_probes.txt` through the evaluator. A cluster test runs the same table through kube-apiserver.

use drydock_machinery::expression::Expression;
use drydock_machinery::policy_expression::{
    Decisions, Declarations, Input, POLICY_BUDGET, Program, Scope, evaluating,
};
use serde_json::json;

/// Each expression with its result here; `None` for an error.
fn probes() -> impl Iterator<Item = (&'static str, Option<String>)> {
    let lines = include_str!("cel_probes.txt").lines();
    lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| {
            let (source, results) = line.split_once(" => ").unwrap_or((line, ""));
            let result = results
                .split_once(" => drydock: ")
                .map_or(results, |(_, ours)| ours);
            (source, (result != "error").then(|| result.replace("(empty)", "")))
        })
}

fn in_policy(source: &str) -> Option<String> {
    let program = Program::compile(&format!("'%s'.format([{source}])"), &Declarations::default()).ok()?;
    let (input, decisions, mut budget) = (Input::default(), Decisions::new(), POLICY_BUDGET);
    let value = Scope::new(&input, &[], &decisions).evaluate(&program, &mut budget);
    Some(value.ok()?.ok()?.to_string())
}

/// The result of the `cel` crate, for which stored rules were written.
fn in_cel_crate(source: &str) -> Option<String> {
    let program = cel::Env::stdlib().compile(&format!("string({source})")).ok()?;
    match program.execute(&cel::Context::default()).ok()? {
        cel::Value::String(text) => Some(text.to_string()),
        _ => None,
    }
}

#[test]
fn policies_give_the_results_of_the_table() {
    let wrong = probes().filter_map(|(source, expected)| {
        let found = in_policy(source);
        (found != expected).then(|| format!("{source}: {found:?}, not {expected:?}"))
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn rules_keep_their_results_and_take_what_policies_take() {
    // Here rules follow the table, not the crate.
    const EXCEPTIONS: &[&str] = &[
        // No stored rule has these: they did not compile.
        "true || net.absent",
        "optional.ofNonZeroValue(timestamp(0)).hasValue()",
        "optional.ofNonZeroValue(timestamp('0001-01-01T00:00:00Z')).hasValue()",
        // kube-apiserver rejects these.
        "0.0 / 0.0 < 1.0",
        "duration('2562048h')",
        "duration('2562047h') + duration('1h')",
        "timestamp(0) - timestamp('0001-01-01T00:00:00Z')",
        // The crate is wrong: the default zone of CEL is UTC, and it has no leap seconds.
        "timestamp('2024-01-01T10:00:00+02:00').getHours()",
        "timestamp('2016-12-31T23:59:60Z')",
        // Beyond the range of jiff.
        "timestamp('9999-12-31T23:59:59Z')",
    ];
    let wrong = probes().filter_map(|(source, in_table)| {
        let (shown, expected) = match evaluating(|| in_cel_crate(source)).unwrap() {
            Some(result) if !EXCEPTIONS.contains(&source) => (format!("string({source})"), result),
            _ => (format!("'%s'.format([{source}])"), in_table?),
        };
        let found = Expression::compile(&format!("{shown} == pod"))
            .map(|rule| rule.evaluate(&[("pod", &json!(expected))]));
        (found != Ok(Ok(true))).then(|| format!("{source} is {expected}: {found:?}"))
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
