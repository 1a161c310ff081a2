use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::Exemption::{Finished, Ignored, NotSelected, Tolerant};
use super::PodTreatment::{Block, Evict, Stay};
use super::Protection::{EmptyDir, Unmanaged};
use super::*;
use crate::pods::{MIRROR_ANNOTATION, workload};

fn rules(spec: Value) -> DrainRules {
    DrainRules::of(&serde_json::from_value(spec).unwrap())
}

/// A pod under a controller of this kind; without one if the kind is empty.
fn pod(kind: &str, mut pod: Value) -> Pod {
    pod["metadata"]["ownerReferences"] =
        json!([{"kind": kind, "name": "web-5d4f", "controller": !kind.is_empty()}]);
    serde_json::from_value(pod).unwrap()
}

fn with_data() -> Value {
    let mounts = json!([{"name": "v", "mountPath": "/var/lib/postgresql/data"}]);
    json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}], "containers": [{"volumeMounts": mounts}]}})
}

#[test]
fn a_shutdown_protects_no_pod_and_overrules_the_other_drains_of_its_node() {
    let shutdown = json!({"metadata": {"annotations": {SHUTDOWN_ANNOTATION: "boot"}}});
    let shutdown = DrainRules::of_maintenance(&serde_json::from_value(shutdown).unwrap());
    let (plain, bare) = (rules(json!({})), pod("", with_data()));
    let profile = PodProfile::of(&bare);
    assert_eq!(
        plain.protections(&profile).collect::<Vec<_>>(),
        [Unmanaged, EmptyDir]
    );
    assert_eq!(shutdown.treat(&profile), Evict(0));
    let count =
        |drains: &[&DrainRules]| protectors(&profile, drains.iter().map(|rules| (*rules, ()))).count();
    assert_eq!([count(&[&plain]), count(&[&plain, &shutdown])], [1, 0]);
    let mark = crate::pods::busy::DoNotEvict {
        key: "k",
        until: None,
    };
    let until = |rules: &DrainRules| {
        rules
            .busy_until(mark, Timestamp::UNIX_EPOCH)
            .map(Timestamp::as_second)
    };
    assert_eq!([until(&plain), until(&shutdown)], [Some(2700), None]);
}

#[test]
fn each_option_changes_the_treatment_of_its_pods_only() {
    let options = [
        json!({"unmanagedPods": "Evict", "emptyDirPods": "Evict"}),
        json!({"daemonSetPods": "Ignore"}),
        json!({"unmanagedPods": "Block", "emptyDirPods": "FromALaterVersion"}),
    ]
    .map(rules);
    let scratch = json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}});
    let data = with_data();
    let job_of = |label: &str| json!({"metadata": {"labels": {label: "x"}}, "spec": data["spec"]});
    let tolerant = json!({"spec": {"tolerations": [{"operator": "Exists"}]}});
    let mirror = json!({"metadata": {"annotations": {MIRROR_ANNOTATION: ""}}});
    let terminating = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}});
    for (kind, more, expected) in [
        ("Job", json!({"spec": {"priority": 2_000_000_000}}), [Evict(1); 3]),
        ("Node", json!({}), [Evict(0); 3]),
        (
            "",
            json!({}),
            [Evict(0), Block(0, Unmanaged), Block(0, Unmanaged)],
        ),
        ("", terminating, [Evict(0); 3]),
        ("", json!({"status": {"phase": "Failed"}}), [Stay(Finished); 3]),
        ("Job", scratch, [Evict(0), Evict(0), Block(0, EmptyDir)]),
        (
            "Job",
            data.clone(),
            [Evict(0), Block(0, EmptyDir), Block(0, EmptyDir)],
        ),
        (
            "Job",
            job_of(drydock_client::evictionhook::NAME_LABEL),
            [Evict(0); 3],
        ),
        ("Job", job_of(noderollout::UID_LABEL), [Evict(0); 3]),
        (
            "DaemonSet",
            data.clone(),
            [Evict(4), Stay(Ignored), Stay(Exemption::EmptyDir)],
        ),
        ("DaemonSet", json!({}), [Evict(4), Stay(Ignored), Evict(4)]),
        (
            "DaemonSet",
            tolerant,
            [Stay(Tolerant), Stay(Ignored), Stay(Tolerant)],
        ),
        ("", mirror, [Evict(8), Stay(Ignored), Evict(8)]),
    ] {
        let pod = pod(kind, more);
        let mut profile = PodProfile::of(&pod);
        assert_eq!(
            options.each_ref().map(|rules| rules.treat(&profile)),
            expected,
            "{pod:?}"
        );
        profile.is_protection_lifted = true;
        assert_eq!(options[2].treat(&profile), expected[0], "{pod:?}");
    }
}

#[test]
fn an_annotation_frees_a_pod_unless_the_field_is_block() {
    let options = [
        json!({}),
        json!({"emptyDirPods": "EvictDisposable", "unmanagedPods": "Block"}),
        json!({"emptyDirPods": "Block"}),
    ]
    .map(rules);
    let (all, listed) = (
        json!({crate::pods::busy::SAFE_TO_EVICT: "true"}),
        json!({crate::pods::empty_dirs::DISPOSABLE_VOLUMES: "v"}),
    );
    let (bare, data) = (Block(0, Unmanaged), Block(0, EmptyDir));
    for (kind, annotations, expected) in [
        ("Job", &all, [Evict(0), Evict(0), data]),
        ("Job", &listed, [Evict(0), Evict(0), data]),
        ("", &all, [Evict(0), bare, data]),
        ("", &listed, [bare; 3]),
        (
            "DaemonSet",
            &listed,
            [Evict(4), Evict(4), Stay(Exemption::EmptyDir)],
        ),
    ] {
        let pod = pod(
            kind,
            json!({"metadata": {"annotations": annotations}, "spec": with_data()["spec"]}),
        );
        let found = options.each_ref().map(|rules| rules.treat(&PodProfile::of(&pod)));
        assert_eq!(found, expected, "{kind} {annotations}");
    }
}

#[test]
fn only_a_plan_with_entries_of_its_own_is_strict() {
    let own = json!([{"podType": "Default", "podPriority": 5}]);
    let selective =
        json!([{"podType": "Default", "podPriority": i32::MAX, "podSelector": {"matchLabels": {"a": "b"}}}]);
    for (spec, expected) in [
        (json!({}), Some(30)),
        (json!({"entryTimeoutSeconds": 0}), Some(0)),
        (json!({"drainPlan": own}), None),
        (json!({"drainPlan": selective}), None),
        (json!({"drainPlan": own, "entryTimeoutSeconds": 9}), Some(9)),
    ] {
        assert_eq!(rules(spec.clone()).entry_timeout_seconds(), expected, "{spec}");
    }
}

#[test]
fn the_advice_for_a_maintenance_of_a_rollout_names_the_template() {
    let child = json!({"metadata": {"labels": {noderollout::NAME_LABEL: "pool"}}});
    let child = DrainRules::of_maintenance(&serde_json::from_value(child).unwrap());
    let advice = EmptyDir.advise(child.options_owner("pool-a"));
    assert!(
        advice.contains("spec.template.emptyDirPods of rollout pool "),
        "{advice}"
    );
}

#[test]
fn a_pod_selector_filters_and_an_invalid_one_selects_nothing() {
    let pod = pod("Job", json!({"metadata": {"labels": {"app": "web"}}}));
    for (operator, expected) in [
        ("In", Evict(0)),
        ("NotIn", Stay(NotSelected)),
        ("Like", Stay(NotSelected)),
    ] {
        let expression = json!({"key": "app", "operator": operator, "values": ["web"]});
        let rules = rules(json!({"podSelector": {"matchExpressions": [expression]}}));
        assert_eq!(rules.treat(&PodProfile::of(&pod)), expected);
    }
    assert!(!rules(json!({"podSelector": {}})).is_selective());
}

#[test]
fn a_terminating_pod_counts_until_the_escalation() {
    let pod = pod(
        "Job",
        json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:10Z"}}),
    );
    let rules = rules(json!({"escalation": {"ignoreTerminatingAfterSeconds": 5}}));
    let counts = |second| rules.has_to_leave(&PodProfile::of(&pod), Timestamp::from_second(second).unwrap());
    assert_eq!([counts(14), counts(15)], [true, false]);
}

#[test]
fn the_workload_of_a_replica_set_is_its_deployment() {
    for (kind, hash, expected) in [
        ("ReplicaSet", "5d4f", Some(("Deployment", "web"))),
        ("ReplicaSet", "other", Some(("ReplicaSet", "web-5d4f"))),
        ("Deployment", "5d4f", Some(("Deployment", "web-5d4f"))),
        ("Node", "5d4f", None),
    ] {
        let pod = pod(kind, json!({"metadata": {"labels": {"pod-template-hash": hash}}}));
        assert_eq!(workload(&pod.metadata), expected);
    }
}
