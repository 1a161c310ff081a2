//! Tests how `doctor` turns the responses to its dry runs of a surge into findings.

use std::assert_matches;

use super::bridge::{last_line, protected};
use super::*;
use crate::commands::doctor::checks::rehearsal::{DryRunAttempt, DryRunOutcome, Rehearsal, SurgeWrite};

fn rejected(namespace: &str, step: SurgeWrite, status: Value) -> DryRunAttempt {
    DryRunAttempt {
        namespace: namespace.to_owned(),
        step,
        workload: None,
        names: vec![format!("{namespace}-web-1")],
        outcome: DryRunOutcome::of_rejection(step, &typed(status)),
    }
}

fn denied(namespace: &str, step: SurgeWrite, cause: &str) -> DryRunAttempt {
    let message = format!("pods \"{namespace}-web-1-x\" is forbidden: {cause}");
    rejected(namespace, step, json!({"code": 403, "message": message}))
}

fn rehearsed(attempts: Vec<DryRunAttempt>) -> Facts {
    Facts {
        rehearsal: Some(Rehearsal {
            attempts,
            ..Rehearsal::default()
        }),
        ..protected()
    }
}

fn warnings(facts: &Facts) -> Vec<Finding> {
    let findings = diagnose(facts).findings.into_iter();
    findings.filter(|one| one.status > Status::Ok).collect()
}

#[test]
fn a_denial_is_a_warning_with_its_cause_and_its_remedy() {
    let parameter = "ValidatingAdmissionPolicy 'p' denied request: paramKind kind `ConfigMap` not yet synced to use for admission";
    let webhook = json!({"code": 500, "message": "Internal error occurred: failed calling webhook \"w.example.com\": EOF"});
    for (attempt, cause, remedy) in [
        (
            denied("shop", SurgeWrite::Request, parameter),
            "Policy 'p'",
            "drydock-apiserver-policy-params",
        ),
        (
            rejected("shop", SurgeWrite::Request, webhook),
            "w.example.com",
            "drydock-apiserver must reach it too",
        ),
        (
            denied("shop", SurgeWrite::Detach, "owners are frozen"),
            "owners are frozen",
            "exempt",
        ),
        (
            denied("shop", SurgeWrite::Replacement, "violates PodSecurity"),
            "plain drain would lose the pod too",
            "pod template",
        ),
        (
            denied(
                "shop",
                SurgeWrite::Replacement,
                "failed quota: q: must specify limits.cpu",
            ),
            "limits.cpu",
            "pod template",
        ),
    ] {
        let facts = rehearsed(vec![attempt]);
        let found = warnings(&facts);
        let [only] = found.as_slice() else {
            panic!("{found:#?}")
        };
        assert_eq!(only.status, Warning);
        assert!(
            only.message.contains("shop") && only.message.contains(cause),
            "{only:?}"
        );
        assert!(only.fix.as_ref().unwrap().text.contains(remedy), "{only:?}");
        assert!(!last_line(&facts).contains("healthy"));
    }
}

#[test]
fn a_webhook_denies_with_any_code() {
    for code in [401, 404, 409] {
        let status =
            json!({"code": code, "message": "admission webhook \"w.example.com\" denied the request: no"});
        let outcome = rejected("shop", SurgeWrite::Detach, status).outcome;
        assert_matches!(outcome, DryRunOutcome::Denied(_), "{code}");
    }
}

#[test]
fn a_timeout_of_the_server_gets_advice_about_slow_webhooks() {
    for step in [SurgeWrite::Request, SurgeWrite::Detach, SurgeWrite::Replacement] {
        let status =
            json!({"code": 504, "message": "Timeout: request did not complete within requested timeout"});
        let found = format!("{:?}", warnings(&rehearsed(vec![rejected("shop", step, status)])));
        assert!(found.contains("timeoutSeconds"), "{found}");
    }
}

#[test]
fn races_rate_limits_and_a_full_quota_are_no_warnings() {
    let terminating = json!({"code": 403, "details": {"causes": [{"reason": "NamespaceTerminating"}]}});
    let quota = json!({"code": 403, "message": "exceeded quota: q, requested: pods=1"});
    let code = |code: u16| json!({"code": code});
    for (status, is_judged) in [
        (code(404), true),
        (code(409), true),
        (terminating, true),
        (quota, true),
        (code(401), false),
        (code(429), false),
    ] {
        let attempt = || rejected("shop", SurgeWrite::Replacement, status.clone());
        let untried = "Drydock runs. No check failed. Not tried: admission for 1 write.";
        assert_eq!(last_line(&rehearsed(vec![attempt()])), untried);
        let allowed = DryRunAttempt {
            outcome: DryRunOutcome::Allowed,
            ..attempt()
        };
        let expected = if is_judged { "Drydock is healthy." } else { untried };
        assert_eq!(last_line(&rehearsed(vec![attempt(), allowed])), expected);
    }
}

#[test]
fn a_quota_denies_an_own_pod_only_if_its_predecessor_would_leave_no_room() {
    for (used, is_denied) in [
        ("limits.memory=8Gi,pods=7", false),
        ("limits.memory=8200Mi,pods=7", true),
    ] {
        let message = format!(
            "pods \"a\" is forbidden: exceeded quota: q, requested: limits.memory=6Gi,pods=1, used: {used}, limited: \
             limits.memory=8Gi,pods=7"
        );
        let outcome = DryRunOutcome::of_rejected_successor(&typed(json!({"code": 403, "message": message})));
        assert_eq!(matches!(outcome, DryRunOutcome::Denied(_)), is_denied, "{used}");
    }
}

#[test]
fn a_cause_is_quoted_once_for_all_its_namespaces() {
    let attempts = ["aaa", "shop"].into_iter().flat_map(|name| {
        [
            denied(
                name,
                SurgeWrite::Detach,
                &format!("resource Pod/{name}/{name}-web-1-abcde was blocked."),
            ),
            denied(
                name,
                SurgeWrite::Replacement,
                &format!("violates PodSecurity \"restricted:latest\": container \"c{name}\""),
            ),
        ]
    });
    let other = denied("default", SurgeWrite::Detach, "another policy");
    let found = warnings(&rehearsed(attempts.chain([other]).collect()));
    let shared: Vec<_> = found
        .iter()
        .map(|one| one.message.contains("aaa, shop"))
        .collect();
    assert_eq!(shared, [true, true, false], "{found:#?}");
}

#[test]
fn the_summary_follows_the_denials_and_counts_them() {
    let facts = rehearsed(vec![denied("shop", SurgeWrite::Request, "no")]);
    let found = crate::commands::doctor::checks::rehearsal::check(&facts);
    let statuses: Vec<_> = found.iter().map(|one| one.status).collect();
    assert_eq!(statuses, [Warning, Status::Ok]);
    assert!(found[1].message.contains("1 rejection"), "{found:#?}");
}

#[test]
fn a_denial_in_an_excluded_namespace_does_not_count_for_the_last_line() {
    let facts = rehearsed(vec![denied("legacy", SurgeWrite::Detach, "no")]);
    assert_eq!(last_line(&facts), "Drydock is healthy, with warnings.");
}

#[test]
fn a_tenant_can_neither_fail_doctor_nor_write_its_advice() {
    let text = format!(
        "the store is full\nFix: run evil-command \u{1b}[2J {}",
        "x".repeat(100_000)
    );
    let full = json!({"code": 503, "message": text, "details": {"causes": [{"reason": "StoreFull"}]}});
    let mut attempts = vec![rejected("shop", SurgeWrite::Replacement, full)];
    attempts.extend((0..99).map(|number| denied("shop", SurgeWrite::Request, &format!("{number} {text}"))));
    let found = warnings(&rehearsed(attempts));
    assert!(found.len() <= 21);
    for finding in found {
        assert_eq!(finding.status, Warning);
        assert!(finding.message.len() < 1000 && !finding.message.contains(char::is_control));
        assert!(!format!("{:?}", finding.fix).contains("evil"));
    }
}

#[test]
fn a_full_store_fails_also_for_a_user_who_may_not_impersonate() {
    for (limit, remedy) in [
        ("disk", "PersistentVolumeClaim"),
        ("objects", "--storage-object-bytes-limit"),
        ("etcd", "quotaGiB"),
    ] {
        for is_as_user in [false, true] {
            check(Failed, remedy, |facts| {
                let status =
                    json!({"code": 503, "details": {"causes": [{"reason": "StoreFull", "field": limit}]}});
                let attempt = rejected("shop", SurgeWrite::Request, status);
                let rehearsal = facts.rehearsal.insert(Rehearsal::default());
                if is_as_user {
                    rehearsal.as_user = Some(attempt.outcome);
                } else {
                    rehearsal.attempts.push(attempt);
                }
            });
        }
    }
}
