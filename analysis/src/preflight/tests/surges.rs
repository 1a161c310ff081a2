//! Tests the predictions for surges, above all for those that cannot succeed or would do harm.

use drydock_drain::surge::{DETACHED_KEY, MAX_SURGE_ANNOTATION, SURGE_ANNOTATION, TIMEOUT_ANNOTATION};
use serde_json::{Value, json};

use super::{NOW, Scene, anti_affinity, scene};
use crate::preflight::blocked_nodes;

const ANNOTATIONS: &str = "deployment.metadata.annotations";

fn surged(pods: &str) -> Scene {
    scene(pods).with("surge", "all")
}

#[test]
fn a_surge_timeout_on_the_pod_template_is_named() {
    let annotations = json!({TIMEOUT_ANNOTATION: "1h"});
    let misplaced = scene("abb").with("pods.0.metadata.annotations", annotations.clone());
    misplaced
        .finds("?InvalidAnnotation FewerReplicas")
        .says("spec.template.metadata");
    misplaced
        .with("deployment.metadata.annotations", annotations)
        .finds("FewerReplicas");
}

pub(super) fn quota(used: &str, hard: &str) -> Value {
    json!([{"metadata": {"namespace": "shop"}, "status": {"hard": {"pods": hard}, "used": {"pods": used}}}])
}

#[test]
fn a_surge_is_aborted_unless_the_pod_cannot_be_spared() {
    let full = surged("ab").with("quotas", quota("2", "2"));
    full.finds("?ReplacementUnschedulable FewerReplicas")
        .says("waits 30 s");
    full.pdb(2, 1).says("waits 30 s");
    full.pdb(2, 2).says("timeout, since its PDB");
    full.with(ANNOTATIONS, json!({TIMEOUT_ANNOTATION: "1h"}))
        .says("sets its own timeout");
    surged("a")
        .with("quotas", quota("1", "1"))
        .says("last available replica");
    // The quota allows no surge. One replica still stays up, because the second pod's eviction waits for the first pod's
    // replacement.
    let together = surged("aa").with("quotas", quota("2", "2"));
    together
        .finds("?ReplacementUnschedulable FewerReplicas")
        .says("keeps 1 of 2");
    together
        .with("quotas", quota("2", "0"))
        .finds("?AllReplicas ?NoRoom ?ReplacementUnschedulable ?ReplacementUnschedulable");
}

#[test]
fn a_newer_limit_range_rejects_every_replacement() {
    let limits = json!([{"type": "Container", "max": {"cpu": "1"}}]);
    let limited = surged("ab").with(
        "ranges",
        json!([{"metadata": {"namespace": "shop"}, "spec": {"limits": limits}}]),
    );
    let cpu = "pods.*.spec.containers.0.resources.requests.cpu";
    limited.with(cpu, "1").finds("Surged");
    limited
        .with(cpu, "1001m")
        .finds("?NoRoom ?ReplacementUnschedulable FewerReplicas")
        .says("LimitRange");
}

#[test]
fn one_replica_per_node_is_evicted_without_waiting() {
    let apart = surged("ab").with("pods.*.spec.affinity", anti_affinity());
    apart
        .finds("?NoRoom Paced")
        .says("No replacement starts first: pod anti-affinity");
    apart
        .with(ANNOTATIONS, json!({SURGE_ANNOTATION: "always"}))
        .says("waits 30 s");
}

#[test]
fn a_hard_spread_is_kept_unless_the_owner_prefers_the_surge() {
    let spread = json!([{
        "maxSkew": 1, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]);
    let with_spread = |pods| surged(pods).with("pods.*.spec.topologySpreadConstraints", spread.clone());
    with_spread("a").finds("Surged");
    let even = with_spread("ab");
    even.finds("?NoRoom Paced").says("topology spread");
    let closed = even.pdb(2, 2);
    closed.finds("!BudgetNever ?NoRoom Protected");
    closed
        .with(ANNOTATIONS, json!({SURGE_ANNOTATION: "always"}))
        .finds("?SpreadAtRisk Surged");
}

#[test]
fn a_max_surge_of_zero_on_the_namespace_turns_the_surge_off() {
    surged("ab")
        .with(
            "namespace.metadata.annotations",
            json!({MAX_SURGE_ANNOTATION: "0"}),
        )
        .finds("FewerReplicas")
        .says("maxSurge is 0");
}

#[test]
fn a_surged_workload_behind_a_service_needs_a_pre_stop_hook() {
    let service =
        json!([{"metadata": {"name": "front", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]);
    let served = surged("a").with("services", service);
    served.finds("NoPreStop Surged").says("Service front");
    served.with("services.0.spec.selector.app", "db").finds("Surged");
    served.with("services.0.spec.selector", json!({})).finds("Surged");
    served
        .with("pods.0.spec.containers.0.lifecycle.preStop", json!({}))
        .finds("Surged");
}

#[test]
fn a_pool_of_karpenter_has_room_for_what_can_leave_its_node() {
    let labels = json!({"kubernetes.io/hostname": "a", "karpenter.sh/nodepool": "general"});
    let alone = surged("a").with("nodes.1.spec.unschedulable", true);
    alone.finds("?NoRoom ?SingleReplica");
    let pooled = alone.with("nodes.0.metadata.labels", labels.clone());
    pooled
        .finds("?ReplacementUnknown NewNode Surged")
        .says("NodePool general");
    pooled.pdb(1, 1).finds("?ReplacementUnknown NewNode Surged");
    surged("a")
        .with("nodes.0.metadata.labels", labels)
        .finds("Surged");
    let local = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [local]}]}});
    pooled
        .volume(&json!({"nodeAffinity": affinity}))
        .finds("?PinnedVolume ?SingleReplica");
}

#[test]
fn a_new_node_of_karpenter_does_not_have_the_old_name_in_a_drivers_label() {
    let key = "topology.topolvm.io/node";
    let labels = json!({"kubernetes.io/hostname": "a", "karpenter.sh/nodepool": "general", key: "a"});
    let local = json!({"key": key, "operator": "In", "values": ["a"]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [local]}]}});
    surged("a")
        .with("nodes.1.spec.unschedulable", true)
        .with("nodes.0.metadata.labels", labels)
        .volume(&json!({"nodeAffinity": affinity}))
        .finds("?PinnedVolume ?SingleReplica");
}

#[test]
fn replicas_that_were_unready_before_use_up_max_unavailable() {
    let paced = surged("abbb").with(
        ANNOTATIONS,
        json!({SURGE_ANNOTATION: "always", MAX_SURGE_ANNOTATION: "0"}),
    );
    paced.finds("Paced");
    paced
        .with("pods.3.status.conditions", json!([]))
        .says("only 3 of 4 replicas are ready");
}

#[test]
fn a_node_is_blocked_by_a_closed_pdb_unless_a_surge_opens_it() {
    let blocked =
        |scene: &Scene| Vec::from_iter(scene.verdict(|facts| blocked_nodes(facts, NOW.parse().unwrap())));
    assert_eq!(blocked(&scene("ab").pdb(2, 2)), ["a"]);
    assert!(blocked(&scene("ab").pdb(2, 1)).is_empty());
    assert!(blocked(&surged("ab").pdb(2, 2)).is_empty());
    assert_eq!(blocked(&surged("ab").pdb(2, 1).pdb(2, 1)), ["a"]);
}

#[test]
fn a_pod_that_was_left_detached_is_named() {
    let labels = json!({"app": "web", "pod-template-hash": "h", DETACHED_KEY: "0"});
    let detached = surged("ab").with("pods.0.metadata.labels", labels);
    let is_named = |scene: &Scene| scene.mentions("kubectl drydock release a --force");
    assert!(is_named(&detached));
    let requested = detached.with("requests", json!([{"metadata": {"name": "0"}}]));
    assert!(!is_named(&requested));
    assert!(is_named(&requested.with("down", "No controller runs.")));
}

#[test]
fn for_a_soft_spread_a_pod_goes_first_only_if_it_can_be_spared() {
    let spread = json!([{
        "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]);
    let even = surged("ab").with("pods.*.spec.topologySpreadConstraints", spread);
    let nodes = [("a", "east"), ("b", "west"), ("c", "east")].map(|(name, zone)| {
  json!({"metadata": {"name": name, "labels": {"zone": zone}}, "status": even.0["nodes"][0]["status"]})
 });
    let even = even.with("nodes", json!(nodes));
    even.finds("Paced").says("preferred topology spread");
    even.pdb(2, 1)
        .finds("Protected")
        .says("preferred topology spread");
    even.pdb(2, 2).finds("Surged");
    let opt_in = json!({SURGE_ANNOTATION: "always"});
    even.with("namespace.metadata.annotations", opt_in.clone())
        .finds("Paced");
    even.with("deployment.metadata.annotations", opt_in)
        .finds("Surged");
    even.with("pods.1.status.conditions", json!([])).finds("Surged");
    even.with("nodes.2.metadata.labels.zone", "west").finds("Surged");
}

#[test]
fn a_last_replica_that_cannot_move_leaves_after_the_surges_of_its_entry() {
    let on = |nodes: &[&str]| {
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": nodes}]});
        json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})
    };
    let local = scene("aa")
        .volume(&on(&["a"]))
        .with("deployment.spec", json!({"replicas": 1}))
        .with("pods.0.metadata.ownerReferences.0.kind", "StatefulSet")
        .with("pods.0.metadata.labels", json!({"app": "db"}));
    let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "db"}}});
    let beside = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    for (path, value, expected) in [
        ("surge", json!("all"), true),
        ("surge", json!("off"), false),
        ("volumes.0.spec", on(&["a", "b"]), false),
        ("pods.1.spec.priority", json!(2_000_000_000), false),
        ("pods.1.spec.affinity", beside, false),
    ] {
        let prediction = local.with("surge", "all").with(path, value).predict();
        let stays = prediction.findings.iter().any(|one| {
            one.message
                .contains("The pod is evicted after the surges and hooks")
        });
        assert_eq!(stays, expected, "{path}: {prediction:#?}");
    }
    let spec = json!({"podSelector": {"matchLabels": {"app": "web"}}, "wait": {}, "timeoutSeconds": 60});
    let both_pinned = local
        .with("pods.0.spec.nodeSelector", json!({"kubernetes.io/hostname": "a"}))
        .with("pods.1.spec.nodeSelector", json!({"kubernetes.io/hostname": "a"}))
        .with(
            "hooks",
            json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": spec}]),
        );
    let findings = both_pinned.predict().findings;
    let staying = findings
        .iter()
        .filter(|one| one.message.contains("The pod is evicted after"));
    assert_eq!(
        staying.flat_map(|one| &one.pods).collect::<Vec<_>>(),
        ["shop/web-0"],
        "{findings:#?}"
    );
}

#[test]
fn affinity_ties_no_pod_if_another_drained_node_meets_it() {
    let local = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
    let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "db"}}});
    let beside = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let three = surged("aab");
    let [a, b] = [0, 1].map(|index| &three.0["nodes"][index]);
    let databases = three
        .with("nodes", json!([a, b, b]))
        .with("nodes.2.metadata", json!({"name": "c", "labels": {"host": "c"}}))
        .volume(&json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [local]}}}))
        .with("drain", json!(["a", "b"]))
        .with("deployment.spec", json!({"replicas": 1}))
        .with("pods.0.metadata.ownerReferences.0.kind", "StatefulSet")
        .with("pods.2.metadata.ownerReferences.0.kind", "StatefulSet")
        .with("pods.0.metadata.labels", json!({"app": "db"}))
        .with("pods.1.spec.affinity", beside);
    for (app_on_b, expected) in [("db", false), ("other", true)] {
        let scene = databases.with("pods.2.metadata.labels", json!({"app": app_on_b}));
        // The command `check` leaves the pods that it evicts out of `all_pods`.
        let mut facts = scene.facts();
        facts.all_pods = [].into();
        let prediction = crate::preflight::predict(&facts, NOW.parse().unwrap());
        let is_tied = format!("{prediction:?}").contains(drydock_drain::leaves_last::TIED);
        assert_eq!(is_tied, expected, "{prediction:#?}");
    }
}

#[test]
fn a_last_replica_without_a_pin_stays_only_for_independent_surges() {
    let both = surged("aa")
        .with("deployment.spec.replicas", 1)
        .with("pods.0.metadata.ownerReferences.0.kind", "StatefulSet")
        .with("pods.0.metadata.labels", json!({"app": "db"}));
    let hooked = |app: &str| {
        let spec = json!({"podSelector": {"matchLabels": {"app": app}}, "wait": {}, "timeoutSeconds": 60});
        both.with(
            "hooks",
            json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": spec}]),
        )
    };
    let near =
        json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}});
    let paced = json!({SURGE_ANNOTATION: "always", MAX_SURGE_ANNOTATION: "0"});
    for (scene, expected) in [
        (both.clone(), true),
        (both.with("nodes.1.status.allocatable.pods", "0"), true),
        (hooked("db"), false),
        (hooked("web"), false),
        (both.with("pods.1.spec.affinity", near), false),
        (both.with("deployment.spec.strategy.type", "Recreate"), false),
        (both.with(ANNOTATIONS, paced), false),
    ] {
        let findings = scene.predict().findings;
        let staying = findings
            .iter()
            .filter(|one| one.message.contains("The pod is evicted after"));
        let staying: Vec<_> = staying.flat_map(|one| &one.pods).collect();
        assert_eq!(
            staying,
            Vec::from_iter(expected.then_some("shop/web-0")),
            "{findings:#?}"
        );
        assert!(!findings.iter().any(|one| one.cause.contains("cannot move")));
    }
}

#[test]
fn only_the_later_batches_of_a_stateful_set_wait() {
    let set = |pods: &str, max_unavailable: usize, free_pods: &str| {
        let metadata =
            json!({"name": "web-h", "namespace": "shop", "annotations": {SURGE_ANNOTATION: "true"}});
        let strategy = json!({"rollingUpdate": {"maxUnavailable": max_unavailable}});
        scene(pods)
            .owned_by("StatefulSet")
            .with(
                "sets",
                json!([{"metadata": metadata, "spec": {"replicas": pods.len(), "updateStrategy": strategy}}]),
            )
            .with("nodes.1.status.allocatable.pods", free_pods)
    };
    for (scene, expected) in [
        (set("a", 1, "0"), ""),
        (set("abb", 1, "2"), ""),
        (set("aab", 2, "1"), ""),
        (set("aab", 1, "1"), "shop/web-0"),
        (set("aaa", 2, "0"), "shop/web-0"),
        (set("aa", 1, "1"), ""),
        (set("aaaa", 2, "2"), ""),
        (set("aaaa", 2, "1"), "shop/web-0 shop/web-1"),
        (
            set("ab", 1, "9").with("pods.1.status.conditions", json!([])),
            "shop/web-0",
        ),
        (set("ab", 1, "1").with("pods.0.status.conditions", json!([])), ""),
    ] {
        let findings = scene.predict().findings;
        let waits = findings
            .iter()
            .filter(|one| one.check.as_str() == "ReplacementUnschedulable");
        let mut waiting: Vec<_> = waits.flat_map(|one| one.pods.clone()).collect();
        waiting.sort();
        assert_eq!(waiting.join(" "), expected, "{findings:#?}");
    }
}
