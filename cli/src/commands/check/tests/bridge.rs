//! Tests of `check` where the bridge (our eviction webhook) is installed, but does not protect a workload.

use drydock_analysis::preflight::check::UpgradeOutcome;
use drydock_drain::self_test::{FAILURE_ANNOTATION, NAMESPACE_FLAG};
use drydock_machinery::names::API_SERVICE;

use super::*;

const WEBHOOK: &str =
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/drydock-eviction-bridge";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/drydock-system/leases/drydock-controller";

/// A cluster whose bridge excludes one namespace. Its one Deployment, `shop/web`, has a single replica, and stays up only if a
/// surge starts the replacement before the eviction.
fn bridged(excluded: &str) -> Objects {
    let mut objects = three_nodes();
    let except =
        json!({"matchExpressions": [{"key": NAMESPACE_LABEL, "operator": "NotIn", "values": [excluded]}]});
    objects.0[DRYDOCK] = json!({"resources": []});
    objects.0[WEBHOOK] = bridge_webhook(&except);
    objects.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
    objects.opt_in();
    objects
}

fn text(forecast: &Forecast, detail: Detail) -> String {
    forecast.summary(detail).render(1000, Colour::Off)
}

#[tokio::test]
async fn a_failed_self_test_of_the_holder_ends_the_promise_of_protection() {
    let note = json!({"leader": "a", "namespace": "default", "since": "2026-01-01T00:00:00Z"});
    let nothing: fn(&str) -> bool = |_| false;
    let leases: fn(&str) -> bool = |path| path.contains("/leases/");
    for (holder, is_forbidden, is_protected) in
        [("a", nothing, false), ("b", nothing, true), ("a", leases, true)]
    {
        let mut objects = bridged("kube-system");
        objects.pdb("shop/web", 1, 1);
        objects.0[LEASE] = json!({
            "metadata": {"annotations": {FAILURE_ANNOTATION: note.to_string()}},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": "2200-01-01T00:00:00.000000Z"},
        });
        let forecast = objects.check(None, is_forbidden).await.unwrap();
        let expected = if is_protected {
            (
                InstallationState::Bridged,
                UpgradeOutcome::Unharmed,
                ExitStatus::Success,
                Value::Null,
            )
        } else {
            (
                InstallationState::Installed,
                UpgradeOutcome::Blocks,
                ExitStatus::Blocked,
                note.clone(),
            )
        };
        let found = (
            forecast.installation,
            forecast.upgrade.workloads[0].drydock,
            exit_status(&forecast),
            json!(forecast)["bridgeFailure"].take(),
        );
        assert_eq!(found, expected, "{holder}");
        let text = text(&forecast, Detail::Brief);
        assert_eq!(text.contains("self-test"), !is_protected, "{text}");
        assert!(!text.contains("excludes"), "{text}");
    }
}

#[tokio::test]
async fn a_server_without_an_api_service_runs_standalone_and_has_no_bridge_to_repair() {
    let api_service = format!("/apis/apiregistration.k8s.io/v1/apiservices/{API_SERVICE}");
    for is_standalone in [true, false] {
        let mut objects = three_nodes();
        objects.0[DRYDOCK] = json!({"resources": []});
        if !is_standalone {
            objects.0[&api_service] = json!({"metadata": {"name": API_SERVICE}});
        }
        objects.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
        let forecast = objects.check(None, |_| false).await.unwrap();
        assert_eq!(json!(forecast)["installation"], "Installed");
        let text = text(&forecast, Detail::Brief);
        assert_eq!(text.contains("runs standalone"), is_standalone, "{text}");
        assert_eq!(text.contains("off or down"), !is_standalone, "{text}");
    }
}

#[tokio::test]
async fn the_exclusion_of_a_namespace_is_named_beside_the_harm() {
    for (excluded, is_named) in [("shop", true), ("kube-system", false)] {
        let forecast = bridged(excluded).check(None, |_| false).await.unwrap();
        let brief = text(&forecast, Detail::Brief);
        let (_, harm) = brief.split_once("Workloads that go down").unwrap();
        assert_eq!(harm.contains("excludes shop"), is_named, "{brief}");
        // The summary for a NodeRollout omits the exclusion, since Drydock's own drains do not go through the bridge.
        assert!(!text(&forecast, Detail::Rollout).contains("excludes"));
    }
}

#[tokio::test]
async fn a_self_test_in_a_namespace_that_the_webhook_does_not_select_proves_nothing() {
    let nothing: fn(&str) -> bool = |_| false;
    let namespaces: fn(&str) -> bool = |path| path.ends_with("/namespaces");
    let webhook: fn(&str) -> bool = |path| path == WEBHOOK;
    for (probed, is_forbidden, counts) in [
        ("default", nothing, false),
        ("shop", nothing, true),
        ("default", namespaces, true),
        ("default", webhook, true),
    ] {
        let mut objects = bridged("");
        objects.0[WEBHOOK] = bridge_webhook(&json!({"matchLabels": {"bridged": "yes"}}));
        objects.0["namespaces"] = json!([{"metadata": {"name": "default"}}, {"metadata": {"name": "shop", "labels": {"bridged": "yes"}}}]);
        let note = json!({"leader": "a", "namespace": probed, "since": "2026-01-01T00:00:00Z"});
        objects.0[LEASE] = json!({
            "metadata": {"annotations": {FAILURE_ANNOTATION: note.to_string()}},
            "spec": {"holderIdentity": "a", "leaseDurationSeconds": 15, "renewTime": "2200-01-01T00:00:00.000000Z"},
        });
        let forecast = objects.check(None, is_forbidden).await.unwrap();
        let text = text(&forecast, Detail::Brief);
        assert_eq!(forecast.bridge_failure.is_some(), counts, "{text}");
        assert_eq!(
            forecast.upgrade.workloads[0].drydock == UpgradeOutcome::Unharmed,
            !counts,
            "{text}"
        );
        assert_eq!(text.contains(NAMESPACE_FLAG), !counts, "{text}");
    }
}

#[tokio::test]
async fn values_can_take_protection_away_but_mend_no_bridge() {
    let mut working = bridged("kube-system");
    working.pdb("shop/web", 1, 1);
    let mut broken = working.clone();
    broken.0.as_object_mut().unwrap().remove(WEBHOOK);
    for (objects, values, expected) in [
        (&working, "surge: {mode: annotated}", ExitStatus::Success),
        (&working, "surge: {mode: off}", ExitStatus::Blocked),
        (&working, "bridge: {mode: off}", ExitStatus::Blocked),
        (
            &working,
            "bridge: {excludedNamespaces: [shop]}",
            ExitStatus::Blocked,
        ),
        (
            &broken,
            "bridge: {mode: drains, excludedNamespaces: []}",
            ExitStatus::Blocked,
        ),
    ] {
        let forecast = values_file::with_values(objects, values, |_| false)
            .await
            .unwrap();
        assert_eq!(exit_status(&forecast), expected, "{values}");
    }
}

#[tokio::test]
async fn without_drydock_a_bridge_that_is_off_promises_nothing() {
    let mut objects = bridged("kube-system");
    objects.0.as_object_mut().unwrap().remove(DRYDOCK);
    for (mode, expected) in [
        ("drains", UpgradeOutcome::Unharmed),
        ("off", UpgradeOutcome::Down),
    ] {
        let values = format!("bridge: {{mode: {mode}}}");
        let forecast = values_file::with_values(&objects, &values, |_| false)
            .await
            .unwrap();
        assert_eq!(forecast.upgrade.workloads[0].drydock, expected, "{mode}");
    }
}

#[tokio::test]
async fn each_object_of_the_installation_is_read_once() {
    static PATHS: std::sync::Mutex<Vec<String>> = std::sync::Mutex::new(Vec::new());
    let mut objects = bridged("kube-system");
    let service = format!("/apis/apiregistration.k8s.io/v1/apiservices/{API_SERVICE}");
    objects.0[&service] = json!({"spec": {"service": {"namespace": "drydock-system", "name": "server"}}});
    let record: fn(&str) -> bool = |path| {
        PATHS.lock().unwrap().push(path.to_owned());
        false
    };
    objects.0["/api/v1/namespaces/drydock-system/services/server"] = json!({});
    objects.check(None, record).await.unwrap();
    for object in [&service, LEASE, WEBHOOK] {
        assert_eq!(
            PATHS
                .lock()
                .unwrap()
                .iter()
                .filter(|path| *path == object)
                .count(),
            1,
            "{object}"
        );
    }
}
