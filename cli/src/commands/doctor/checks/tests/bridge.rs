//! The bridge (Drydock's eviction webhook) fails open. So if evictions do not reach the bridge, `doctor` must find out why, and
//! must not call Drydock healthy.

use drydock_analysis::installation::components::NAMESPACE_LABEL;

use super::*;
use crate::commands::doctor::checks::bridge::probe_namespaces;
use crate::connection::api::merged;

fn namespace(name: &str, team: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {NAMESPACE_LABEL: name, "team": team}}})
}

/// Turns the bridge on as the chart does, and applies this merge patch to its webhook. The unpatched webhook excludes the
/// namespaces `ops` and `legacy`.
pub(super) fn enable(facts: &mut Facts, patch: &Value) {
    let controller = facts.workloads.as_mut().unwrap()[1].spec.template.spec.as_mut();
    controller.unwrap().containers[0].args = typed(json!(["--eviction-bridge"]));
    facts.workloads.as_mut().unwrap()[1].spec.replicas = 2;
    facts.pods.as_mut().unwrap().push(typed(pod(CONTROLLER)));
    // Issue a wildcard certificate, because all components of the fixture share one certificate.
    let data = issue("*.ops.svc", 2036);
    let service = json!({"namespace": "ops", "name": CONTROLLER, "port": 443, "path": drydock_drain::webhooks::AdmissionWebhook::EVICTIONS.path(1)});
    let webhook = json!({
        "clientConfig": {"caBundle": data.ca, "service": service},
        "rules": [{"apiGroups": [""], "apiVersions": ["*"], "resources": ["pods/eviction"], "operations": ["CREATE"]}],
        "namespaceSelector": {"matchExpressions": [{"key": NAMESPACE_LABEL, "operator": "NotIn", "values": ["ops", "legacy"]}]},
        "objectSelector": {},
        "matchConditions": [{"name": "by-others", "expression": "request.userInfo.username != 'system:serviceaccount:ops:drydock-controller'"}],
    });
    let fresh = installed(data);
    (facts.secrets, facts.api_services) = (fresh.secrets, fresh.api_services);
    facts.webhook = Ok(typed(json!({"webhooks": [merged(&webhook, patch).unwrap()]})));
    let names = ["aaa", "default", "legacy", "ops", "shop"];
    facts.namespaces = Ok(names.map(|name| typed(namespace(name, name))).into());
    (facts.controller_endpoints, facts.is_bridge_reached) = (Ok(endpoints(true)), Ok(Some(true)));
}

pub(crate) fn protected() -> Facts {
    let mut facts = installed(issue(HOST, 2036));
    enable(&mut facts, &json!({}));
    facts
}

pub(super) fn last_line(facts: &Facts) -> String {
    let text = text::render(&diagnose(facts), 999, Colour::Off);
    text.lines().last().unwrap().to_owned()
}

#[test]
fn an_unreached_bridge_fails_with_the_cause_that_its_configuration_shows() {
    let exempt = json!([{"name": "not-admins", "expression": "false"}]);
    for (patch, advice) in [
        (json!({}), "controller.port"),
        (json!({"rules": []}), "rules do not match"),
        (
            json!({"objectSelector": {"matchLabels": {"app": "web"}}}),
            "path: /webhooks/0/objectSelector",
        ),
        (
            json!({"clientConfig": {"service": {"path": "/admit/evictions"}}}),
            "deploy/bridge/secret.sh",
        ),
        (json!({"clientConfig": {"service": {"port": 8443}}}), "port 443"),
        (
            json!({"clientConfig": {"caBundle": null}}),
            "caBundle under Certificates",
        ),
        (
            json!({"matchConditions": exempt}),
            "path: /webhooks/0/matchConditions/0",
        ),
    ] {
        let mut facts = protected();
        enable(&mut facts, &patch);
        facts.is_bridge_reached = Ok(Some(false));
        let finding = crate::commands::doctor::checks::bridge::check(&facts).remove(0);
        let text = format!("{finding:?}");
        assert!(finding.status == Failed && text.contains(advice), "{text}");
        assert_eq!(text.contains("firewall"), patch == json!({}), "{text}");
    }
    check(Failed, "no ready endpoint", |facts| {
        enable(facts, &json!({}));
        (facts.is_bridge_reached, facts.controller_endpoints) = (Ok(Some(false)), Ok(Vec::new()));
    });
    check(NotChecked, "forbidden", |facts| {
        enable(facts, &json!({}));
        facts.is_bridge_reached = forbidden();
    });
}

#[test]
fn a_broken_bridge_fails_whatever_the_image_of_the_controller() {
    let without_secret = json!({"clientConfig": {"service": {"path": "/admit/evictions"}}});
    for (patch, is_reached) in [(json!({}), false), (without_secret, true)] {
        let mut facts = protected();
        enable(&mut facts, &patch);
        facts.is_bridge_reached = Ok(Some(is_reached));
        let controller = &mut facts.pods.as_mut().unwrap()[1];
        controller.spec.as_mut().unwrap().containers[0].image = Some("d:latest".to_owned());
        assert_eq!(
            crate::commands::doctor::checks::bridge::check(&facts)[0].status,
            Failed,
            "{patch}"
        );
    }
}

#[test]
fn the_probe_goes_to_a_namespace_whose_real_labels_match() {
    let by_team =
        |team: &str| json!({"namespaceSelector": {"matchExpressions": null, "matchLabels": {"team": team}}});
    for (patch, can_list, expected) in [
        (json!({}), true, Some("default")),
        (json!({}), false, Some("default")),
        (by_team("shop"), true, Some("shop")),
        (by_team("shop"), false, None),
        (by_team("nobody"), true, None),
    ] {
        let mut facts = protected();
        enable(&mut facts, &patch);
        if !can_list {
            facts.namespaces = forbidden();
        }
        assert_eq!(probe_namespaces(&facts).first().copied(), expected, "{patch}");
        facts.is_bridge_reached = Ok(None);
        assert_eq!(
            crate::commands::doctor::checks::bridge::check(&facts)[0].status,
            Status::Skipped
        );
    }
}

#[test]
fn a_bridge_that_selects_no_namespace_is_not_healthy_and_does_not_fail() {
    let mut facts = protected();
    enable(
        &mut facts,
        &json!({"namespaceSelector": {"matchLabels": {"team": "nobody"}}}),
    );
    facts.is_bridge_reached = Ok(None);
    assert_eq!(diagnose(&facts).status, Status::Ok);
    let line = last_line(&facts);
    assert!(
        !line.contains("healthy") && line.contains("no namespace"),
        "{line}"
    );
    // If the namespaces cannot be listed, `doctor` cannot know that the selector matches none.
    facts.namespaces = forbidden();
    assert!(!last_line(&facts).contains("no namespace"));
}

#[test]
fn excluded_namespaces_are_listed_without_a_warning() {
    let report = diagnose(&protected());
    assert_eq!(report.status, Status::Ok, "{report:#?}");
    assert!(
        report
            .findings
            .iter()
            .any(|one| one.message.ends_with(": legacy, ops."))
    );
}

#[test]
fn the_last_line_says_healthy_only_if_drains_are_protected() {
    type Change = fn(&mut Facts);
    let cases: [(Change, bool); 6] = [
        (|_| {}, true),
        (
            |facts| {
                facts.self_test = typed(json!({"leader": "c", "namespace": "default", "since": facts.now}));
            },
            false,
        ),
        (
            |facts| facts.denied_to_user = Ok(vec!["list pods".to_owned()]),
            true,
        ),
        (
            |facts| facts.denied[1].1 = Ok(vec!["coordinate noderollouts.coordination.k8s.io".to_owned()]),
            true,
        ),
        (
            |facts| facts.denied[1].1 = Ok(vec!["watch replicasets.apps".to_owned()]),
            false,
        ),
        (|facts| *facts = installed(issue(HOST, 2036)), false),
    ];
    for (change, is_healthy) in cases {
        let mut facts = protected();
        change(&mut facts);
        let line = last_line(&facts);
        assert_eq!(line.contains("healthy"), is_healthy, "{line}");
        assert_eq!(
            line.contains("bridge is off"),
            matches!(facts.webhook, Ok(None)),
            "{line}"
        );
    }
}

#[test]
fn a_single_controller_is_a_warning_if_it_serves_the_bridge() {
    let mut facts = protected();
    facts.workloads.as_mut().unwrap()[1].spec.replicas = 1;
    let text = text::render(&diagnose(&facts), 999, Colour::Off);
    assert!(
        text.contains("controller.replicas=2") && text.contains("does not protect every drain"),
        "{text}"
    );
    assert_eq!(diagnose(&facts).status, Warning);
    check(Failed, "deployment/drydock-controller --replicas=2", |facts| {
        facts.workloads.as_mut().unwrap()[1].spec.replicas = 0;
    });
}

#[test]
fn an_untested_bridge_is_named_in_the_last_line() {
    let denied = Err(Error::Refused(
        "admission webhook \"db.example.com\" denied".to_owned(),
    ));
    for (result, status) in [
        (denied, Warning),
        (forbidden(), NotChecked),
        (Ok(None), Status::Ok),
    ] {
        let mut facts = protected();
        (facts.is_bridge_reached, facts.namespaces) = (result, forbidden());
        let report = diagnose(&facts);
        assert_eq!(report.status, status, "{report:#?}");
        assert_eq!(
            format!("{report:?}").contains("db.example.com"),
            status == Warning
        );
        let line = last_line(&facts);
        assert!(
            line.ends_with("Not tried: whether kube-apiserver reaches the bridge."),
            "{line}"
        );
        assert!(
            !line.contains("healthy") && line.matches("No check failed").count() == 1,
            "{line}"
        );
    }
}

#[test]
fn a_self_test_that_proves_nothing_is_a_warning_that_names_its_flag() {
    let changes: [fn(&mut Facts); 2] = [
        |facts| facts.self_test = typed(json!({"leader": "c", "namespace": "legacy", "since": facts.now})),
        |facts| {
            facts.untested =
                typed(json!({"leader": "c", "namespace": "default", "since": facts.now, "cause": "no"}));
        },
    ];
    for change in changes {
        let mut facts = protected();
        change(&mut facts);
        assert!(format!("{:?}", diagnose(&facts)).contains("--eviction-bridge-self-test-namespace"));
        assert_eq!(last_line(&facts), "Drydock is healthy, with warnings.");
    }
}

#[test]
fn a_webhook_that_cannot_be_called_before_the_bridge_is_to_be_repaired() {
    let mut facts = protected();
    let cause = "Internal error occurred: failed calling webhook \"w.example.com\": failed to call webhook: \
        Post \"https://w.shop.svc:443/?timeout=10s\": no endpoints available for service \"w\"";
    facts.is_bridge_reached = Err(Error::Refused(cause.to_owned()));
    let report = format!("{:?}", diagnose(&facts));
    assert!(
        report.contains("Repair this webhook") && !report.contains("Exempt"),
        "{report}"
    );
}

#[test]
fn a_controller_that_may_not_read_the_webhook_is_blamed_instead_of_a_firewall() {
    let mut facts = protected();
    let needed = crate::commands::doctor::checks::permissions::for_webhooks(&facts);
    let names: Vec<_> = needed.iter().map(|(_, review)| &review["name"]).collect();
    let (bridge, own) = ("drydock-eviction-bridge", "drydock-own-evictions");
    assert_eq!(names, [bridge, bridge, own, own]);
    facts.denied[1].1 = Ok(needed.into_iter().map(|(words, _)| words).collect());
    facts.is_bridge_reached = Ok(Some(false));
    let text = text::render(&diagnose(&facts), 999, Colour::Off);
    assert!(
        text.contains("may not list validatingwebhookconfigurations") && !text.contains("firewall"),
        "{text}"
    );
}
