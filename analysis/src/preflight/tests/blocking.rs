//! Tests the predictions for `onFailure: Block`, and for the emptyDir volumes that it and `disposableVolumes` free.

use super::hooks::{crashing, with_broken};
use super::upgraders::{EKS, chart_defaults};
use super::*;

/// A pod with an undeclared emptyDir, and a hook that calls it.
fn backed_up(on_failure: Option<&str>) -> Scene {
    let spec = json!({"podSelector": {"matchLabels": {"app": "web"}}, "http": {"port": "admin"}, "timeoutSeconds": 60, "onFailure": on_failure});
    let mounts = json!([{"name": "data", "mountPath": "/data"}]);
    scene("ab")
        .pdb(2, 1)
        .with("pods.*.status.podIP", "192.0.2.1")
        .with("pods.*.spec.volumes", json!([{"name": "data", "emptyDir": {}}]))
        .with("pods.*.spec.containers", json!([{"name": "main", "ports": [{"name": "admin", "containerPort": 80}], "volumeMounts": mounts}]))
        .with("hooks", json!([{"metadata": {"name": "backup", "namespace": "shop"}, "spec": spec}]))
}

fn blockers(scene: &Scene) -> Vec<&'static str> {
    let findings = scene.predict().findings.into_iter();
    findings
        .filter(|one| one.severity == Severity::Blocks)
        .map(|one| one.check.as_str())
        .collect()
}

#[test]
fn only_a_written_block_that_will_run_or_a_declaration_frees_an_empty_dir() {
    let (blocking, plain) = (backed_up(Some("Block")), backed_up(None));
    let pending = blocking.with("pods.0.status.phase", "Pending");
    let listed = plain.with("spec.disposableVolumes", json!(["shop/d*"]));
    let cases = [
        (&blocking, true),
        (&plain, false),
        (&backed_up(Some("Retry")), false),
        (&pending, false),
        (
            &pending.with(
                "pods.0.status.containerStatuses",
                json!([{"name": "main", "restartCount": 1}]),
            ),
            true,
        ),
        (&listed, true),
        (&listed.with("spec.emptyDirPods", "Block"), false),
        (
            &plain.with("spec.disposableVolumes", json!(["bank/*", "dat"])),
            false,
        ),
    ];
    for (index, (scene, is_freed)) in cases.into_iter().enumerate() {
        assert_eq!(blockers(scene).contains(&"EmptyDirPod"), !is_freed, "{index}");
    }
    let bare = listed.with("pods.0.metadata.ownerReferences", json!([]));
    assert!(blockers(&bare).contains(&"UnmanagedPod"));
}

#[test]
fn no_escalation_ends_the_hook_that_alone_frees_a_pod() {
    let failing = backed_up(Some("Block")).with("hooks.0.spec.http.port", "missing");
    let given_up = failing.with("spec.emptyDirPods", "Evict");
    for (scene, step, blocks) in [
        (&failing, "skipInterceptorsAfterSeconds", true),
        (&given_up, "skipInterceptorsAfterSeconds", false),
        (&given_up, "ignoreBudgetsAfterSeconds", true),
        (
            &given_up.with("hooks.0.spec.onFailure", "Retry"),
            "ignoreBudgetsAfterSeconds",
            false,
        ),
    ] {
        let escalated = scene.with(&format!("spec.escalation.{step}"), 0);
        assert_eq!(blockers(&escalated).contains(&"HookWouldFail"), blocks, "{step}");
    }
}

#[test]
fn a_failing_hook_holds_a_managed_upgrade_only_under_block() {
    let failing = with_broken(0, &crashing("main")).on(EKS);
    let outcome = |scene: &Scene| {
        let workloads = scene.upgrade_as(&chart_defaults()).workloads;
        workloads.first().map(|one| format!("{:?}", one.drydock))
    };
    assert_eq!(
        outcome(&failing.with("hooks.0.spec.onFailure", "Block")).as_deref(),
        Some("Blocks")
    );
    assert_ne!(outcome(&failing).as_deref(), Some("Blocks"));
}
