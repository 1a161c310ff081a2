//! Tests what `doctor` reports about an EvictionHook that fails while pods wait for it.

use std::assert_matches;

use super::*;

#[test]
fn a_failing_hook_is_named_once_with_its_longest_wait() {
    let mut facts = installed(issue(HOST, 2036));
    let all: Vec<EvictionHook> =
        typed(json!([{"metadata": {"namespace": "shop", "name": "db"}, "spec": {"onFailure": "Block"}}]));
    let failures = [("db-0", 58), ("db-1", 50)].map(|(pod, minute)| {
        let request = json!({
            "metadata": {"namespace": "shop"},
            "spec": {"target": {"pod": {"name": pod, "uid": pod}}},
            "status": {
                "activeInterceptors": ["db.hook.drydock"],
                "interceptors": [{"name": "db.hook.drydock", "activationTime": format!("2026-05-31T23:{minute}:00Z")}],
                "conditions": [{"type": "Blocked", "status": "True", "reason": "HookFailed", "message": "", "lastTransitionTime": facts.now}],
            },
        });
        HookFailure::of(&typed(request), &all).unwrap()
    });
    facts.hooks = Ok(all);
    for (failures, status, words) in [
        (
            Ok(failures.to_vec()),
            Warning,
            &["shop/db", "db-1", "for 10m", "no time limit"][..],
        ),
        (forbidden(), Status::Skipped, &["EvictionRequests"]),
        (Ok(Vec::new()), Status::Ok, &["No fault"]),
    ] {
        facts.hook_failures = failures;
        let found = crate::commands::doctor::checks::hooks::check(&facts);
        let is_expected =
            |one: &Finding| one.status == status && words.iter().all(|word| one.message.contains(word));
        assert_matches!(&found[..], [one] if is_expected(one));
    }
}

#[test]
fn an_installation_that_nothing_uses_yet_is_healthy_and_names_the_next_step() {
    let mut facts = Facts {
        lacks_opt_in: true,
        ..protected()
    };
    let report = diagnose(&facts);
    assert_eq!(report.status, Status::Ok);
    let text = text::render(&report, 999, Colour::Off);
    assert!(text.contains("No workload has opted in"), "{text}");
    assert!(
        text.ends_with("kubectl drydock check\nDrydock is healthy.\n"),
        "{text}"
    );
    facts.hooks = Ok(typed(
        json!([{"metadata": {"name": "h"}, "spec": {"podSelector": {}}}]),
    ));
    assert!(!format!("{:?}", diagnose(&facts)).contains("opted in"));
}

#[test]
fn an_entry_that_matches_no_workload_is_a_warning() {
    let report = diagnose(&Facts {
        unmatched_entries: Ok(vec!["shop/serach".to_owned()]),
        ..protected()
    });
    assert_eq!(report.status, Warning);
    assert!(text::render(&report, 999, Colour::Off).contains("shop/serach"));
}
