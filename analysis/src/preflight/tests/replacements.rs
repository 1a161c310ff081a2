//! Tests that whatever can keep a replacement from starting is evaluated, or makes the outcome uncertain.

use serde_json::{Value, json};

use super::check::upgraded;
use super::{NOW, PAST, Scene, scene};
use crate::preflight::check::{UpgradeScenario, simulate};
use crate::preflight::{Check, Doubt, Severity, UnreadKind};

const CONTAINER: &str = "pods.*.spec.containers.0";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

type Change = fn(&Scene) -> Scene;

impl Scene {
    fn enforcing(&self, level: &str, version: &str) -> Self {
        let labels = json!({"pod-security.kubernetes.io/enforce": level, "pod-security.kubernetes.io/enforce-version": version});
        self.with("namespace.metadata.labels", labels)
    }

    fn hardened(&self) -> Self {
        let context = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
        self.with(
            "pods.*.spec.securityContext",
            json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}}),
        )
        .with(&format!("{CONTAINER}.securityContext"), context)
    }

    /// Adds a pod with the label `app: other`.
    fn and_other(&self, node: &str, namespace: &str, affinity: &Value) -> Self {
        let mut changed = self.clone();
        changed.0["pods"].as_array_mut().unwrap().push(json!({
            "metadata": {
                "name": format!("other-{node}"), "namespace": namespace, "labels": {"app": "other"},
                "ownerReferences": [{"kind": "StatefulSet", "name": "other", "controller": true}],
            },
            "spec": {"nodeName": node, "affinity": affinity},
            "status": {"phase": "Running"},
        }));
        changed
    }

    /// The outcome with Drydock of the Deployment web, if only the node a is drained.
    fn web_on_a(&self) -> String {
        let workloads = self.with("drain", json!(["a"])).upgrade(0).workloads;
        let web = workloads.iter().find(|one| one.name == "deployment/web").unwrap();
        format!("{:?}", web.drydock)
    }
}

fn term(app: &str, key: &str) -> Value {
    json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}})
}

#[test]
fn pod_security_rejects_the_replacements_of_pods_that_predate_it() {
    let single = upgraded("a");
    single.enforcing("baseline", "latest").ends("Down Unharmed");
    for level in ["restricted", "misspelled"] {
        assert!(
            single
                .enforcing(level, "latest")
                .ends("Down Down")
                .mentions("the Pod Security level restricted forbids")
        );
        single.hardened().enforcing(level, "latest").ends("Down Unharmed");
    }
    let probed = single.with(
        &format!("{CONTAINER}.livenessProbe.tcpSocket"),
        json!({"host": "example.com", "port": 80}),
    );
    probed.enforcing("baseline", "v1.33").ends("Down Unharmed");
    probed.enforcing("baseline", "latest").ends("Down MayGoDown");
}

#[test]
fn each_rule_of_pod_security_has_its_level() {
    let single = upgraded("a");
    let of_container = |path: &str| format!("{CONTAINER}.{path}");
    let of_pod = |path: &str| format!("pods.*.spec.{path}");
    for (path, value, lowest_level) in [
        (of_pod("hostPID"), json!(true), "baseline"),
        (
            of_pod("volumes"),
            json!([{"hostPath": {"path": "/sys"}}]),
            "baseline",
        ),
        (
            of_pod("securityContext.sysctls"),
            json!([{"name": "kernel.msgmax"}]),
            "baseline",
        ),
        (
            of_pod("securityContext.seLinuxOptions.user"),
            json!("root"),
            "baseline",
        ),
        (
            of_pod("securityContext.appArmorProfile.type"),
            json!("Unconfined"),
            "baseline",
        ),
        (
            of_pod("initContainers"),
            json!([{"securityContext": {"privileged": true}}]),
            "baseline",
        ),
        (of_container("ports"), json!([{"hostPort": 80}]), "baseline"),
        (
            of_container("securityContext.capabilities.add"),
            json!(["NET_ADMIN"]),
            "baseline",
        ),
        (
            of_container("securityContext.seccompProfile.type"),
            json!("Unconfined"),
            "baseline",
        ),
        (
            of_container("securityContext.procMount"),
            json!("Unmasked"),
            "baseline",
        ),
        (of_pod("volumes"), json!([{"nfs": {}}]), "restricted"),
        (of_pod("securityContext.runAsUser"), json!(0), "restricted"),
        (
            of_pod("securityContext.seccompProfile"),
            json!(null),
            "restricted",
        ),
        (
            of_container("securityContext.runAsNonRoot"),
            json!(false),
            "restricted",
        ),
        (
            of_container("securityContext.allowPrivilegeEscalation"),
            json!(null),
            "restricted",
        ),
        (
            of_container("securityContext.capabilities.add"),
            json!(["CHOWN"]),
            "restricted",
        ),
    ] {
        let scene = single.hardened().with(&path, value);
        let is_down = ["privileged", "baseline", "restricted"]
            .map(|level| scene.enforcing(level, "latest").web_on_a() == "Down");
        assert_eq!(is_down, [false, lowest_level == "baseline", true], "{path}");
    }
}

#[test]
fn replicas_that_are_never_replaced_add_up_from_drain_to_drain() {
    let rejected = upgraded("ab").enforcing("restricted", "latest");
    rejected.ends("Down Down").pdb(2, 1).ends("Blocks Blocks");
    rejected
        .pdb(2, 1)
        .with("drain", json!(["a"]))
        .ends("Unharmed Unharmed");
    let tainted = upgraded("ab").pdb(2, 1).with(
        "nodes.*.spec.taints",
        json!([{"key": "k", "effect": "NoSchedule"}]),
    );
    tainted.ends("MayBlock MayBlock");
}

#[test]
fn quotas_and_limit_ranges_judge_the_pod_that_would_be_created() {
    let single = upgraded("a").with(&format!("{CONTAINER}.resources.requests.cpu"), "1");
    let quota = |spec: Value, hard: Value| {
        let status = json!({"hard": hard, "used": {"pods": "1"}});
        single.with(
            "quotas",
            json!([{"metadata": {"namespace": "shop"}, "spec": spec, "status": status}]),
        )
    };
    let class = |operator| json!({"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": operator, "values": ["high"]}]}});
    for (scope, expected) in [
        (
            json!({"scopes": ["NotTerminating", "NotBestEffort"]}),
            "Down Down",
        ),
        (json!({"scopes": ["Terminating"]}), "Down Unharmed"),
        (json!({"scopes": ["BestEffort"]}), "Down Unharmed"),
        (json!({"scopes": ["CrossNamespacePodAffinity"]}), "Down Unharmed"),
        (class("NotIn"), "Down Down"),
        (class("In"), "Down Unharmed"),
    ] {
        quota(scope, json!({"pods": "1"})).ends(expected);
    }
    let ranged = |scene: &Scene, item: Value| {
        scene.with(
            "ranges",
            json!([{"metadata": {"namespace": "shop"}, "spec": {"limits": [item]}}]),
        )
    };
    let counting = quota(json!({}), json!({"limits.memory": "2Gi"}));
    assert!(counting.ends("Down Down").mentions("requires limits.memory"));
    ranged(
        &counting,
        json!({"type": "Container", "default": {"memory": "1Gi"}}),
    )
    .ends("Down Unharmed");
    ranged(
        &counting,
        json!({"type": "Container", "default": {"memory": "3Gi"}}),
    )
    .ends("Down Down");
    for (item, expected) in [
        (
            json!({"type": "Container", "default": {"cpu": "500m"}}),
            "Down Down",
        ),
        (
            json!({"type": "Container", "default": {"cpu": "3"}, "maxLimitRequestRatio": {"cpu": "2"}}),
            "Down Down",
        ),
        (
            json!({"type": "Container", "default": {"cpu": "2"}, "maxLimitRequestRatio": {"cpu": "2"}}),
            "Down Unharmed",
        ),
        (
            json!({"type": "Container", "defaultRequest": {"memory": "1Gi"}}),
            "Down Down",
        ),
        (json!({"type": "Pod", "max": {"cpu": "2"}}), "Down Down"),
    ] {
        ranged(&single, item).ends(expected);
    }
}

#[test]
fn the_anti_affinity_of_other_pods_keeps_a_replacement_away() {
    let repels = |term: Value| json!({"podAntiAffinity": {REQUIRED: [term]}});
    let mut everywhere = term("web", "host");
    everywhere["namespaceSelector"] = json!({});
    for (namespace, term, expected) in [
        ("shop", term("web", "host"), "Down"),
        ("shop", term("db", "host"), "Unharmed"),
        ("shop", term("not a label!", "host"), "Down"),
        ("blog", term("web", "host"), "Unharmed"),
        ("blog", everywhere, "Down"),
    ] {
        let scene = upgraded("a").and_other("b", namespace, &repels(term));
        assert_eq!(scene.web_on_a(), expected);
        assert_eq!(scene.and_nodes("cd").web_on_a(), "Unharmed");
    }
    let zoned = upgraded("a")
        .with("nodes.1.metadata.labels.zone", "z")
        .and_nodes("cd");
    assert_eq!(
        zoned
            .and_other("d", "shop", &repels(term("web", "zone")))
            .web_on_a(),
        "Down"
    );
}

#[test]
fn a_replacement_runs_only_beside_the_pods_that_its_affinity_selects() {
    let attracted = |app| {
        upgraded("a").and_nodes("cd").with(
            "pods.0.spec.affinity",
            json!({"podAffinity": {REQUIRED: [term(app, "host")]}}),
        )
    };
    let beside = |node| attracted("other").and_other(node, "shop", &Value::Null);
    assert_eq!(attracted("other").web_on_a(), "Down");
    assert_eq!(beside("d").web_on_a(), "Unharmed");
    assert_eq!(
        beside("d").with("nodes.3.spec.unschedulable", true).web_on_a(),
        "Down"
    );
    assert_eq!(beside("a").web_on_a(), "MayGoDown");
    // While the old pod runs, its replacement is drawn to the cordoned node.
    assert_eq!(attracted("web").web_on_a(), "Down");
}

#[test]
fn a_doubt_changes_only_the_verdicts_that_need_the_replacement() {
    let changes: [(Change, Doubt, bool); 10] = [
        (|scene| scene.with("nodes", json!([])), Doubt::Room, false),
        (
            |scene| scene.with("pods.*.spec.schedulerName", "batch"),
            Doubt::OtherScheduler,
            false,
        ),
        (
            |scene| scene.with("pods.*.spec.resourceClaims", json!([{"name": "gpu"}])),
            Doubt::Device,
            false,
        ),
        (
            |scene| scene.with("pods.*.spec.volumes", json!([{"ephemeral": {}}])),
            Doubt::EphemeralVolume,
            false,
        ),
        (
            |scene| scene.with("pods.*.spec.volumes", json!([{"iscsi": {}}])),
            Doubt::Attachment,
            false,
        ),
        (
            |scene| shared(scene, &json!({"csi": {"driver": "disk"}})),
            Doubt::Attachment,
            false,
        ),
        (
            |scene| {
                shared(scene, &json!({}))
                    .with(
                        "volumes.0.metadata.labels",
                        json!({"topology.kubernetes.io/zone": "x__y"}),
                    )
                    .with(
                        "nodes.1.metadata.labels",
                        json!({"topology.kubernetes.io/zone": "z"}),
                    )
            },
            Doubt::VolumeZone,
            false,
        ),
        (
            |scene| pod_level(scene).with("ranges", json!([{"metadata": {"namespace": "shop"}}])),
            Doubt::PodLevelResources,
            true,
        ),
        (
            |scene| pod_level(scene).with("quotas", super::surges::quota("1", "9")),
            Doubt::PodLevelResources,
            true,
        ),
        (
            |scene| {
                scene.with(
                    "deployment.spec.template.spec.schedulingGates",
                    json!([{"name": "queue"}]),
                )
            },
            Doubt::SchedulingGate,
            true,
        ),
    ];
    for (change, doubt, outlasts_drain) in changes {
        let single = change(&upgraded("a"));
        assert_eq!(single.ends("Down MayGoDown").upgrade(0).doubts, [doubt].into());
        single.pdb(1, 1).ends("Blocks MayBlock");
        let recreated = single.with("deployment.spec.strategy.type", "Recreate");
        assert!(
            recreated.ends("Down Down").upgrade(0).doubts.is_empty(),
            "{doubt}"
        );
        let spread = change(&upgraded("ab").pdb(2, 1));
        spread.ends(if outlasts_drain {
            "MayBlock MayBlock"
        } else {
            "Unharmed Unharmed"
        });
    }
}

#[test]
fn only_what_can_fail_is_a_doubt_and_preflight_has_doubts_too() {
    let classed = upgraded("a")
        .with("pods.*.spec.priorityClassName", "high")
        .with("pods.*.spec.runtimeClassName", "gvisor");
    assert!(
        classed
            .ends("Down Unharmed")
            .mentions("PriorityClasses, RuntimeClasses")
    );
    pod_level(&upgraded("a")).ends("Down Unharmed");
    shared(&upgraded("a"), &json!({"nfs": {}}))
        .ends("Down Unharmed")
        .with("claims.0.metadata.deletionTimestamp", PAST)
        .ends("Down MayGoDown");
    scene("a")
        .with("surge", "all")
        .with("nodes", json!([]))
        .finds("?ReplacementUnknown Surged");
}

/// Gives the first pod a volume that a surge may share.
fn shared(scene: &Scene, spec: &Value) -> Scene {
    let mounted = scene
        .volume(spec)
        .with("claims.0.spec.accessModes", json!(["ReadOnlyMany"]));
    mounted.with("deployment.spec.template.spec.volumes", json!([]))
}

#[test]
fn what_may_not_be_read_matters_only_to_the_pods_that_it_could_stop() {
    let outcome = |scene: &Scene, kind| {
        let mut facts = scene.facts();
        (facts.unread, facts.namespaces, facts.volumes) = ([kind].into(), [].into(), Vec::new());
        let upgrade = simulate(&facts, &UpgradeScenario::default(), NOW.parse().unwrap());
        format!("{:?}", upgrade.workloads[0].drydock)
    };
    let single = upgraded("a");
    assert_eq!(outcome(&single, UnreadKind::OtherPods), "MayGoDown");
    assert_eq!(outcome(&single, UnreadKind::Quotas), "MayGoDown");
    assert_eq!(outcome(&single, UnreadKind::Namespaces), "MayGoDown");
    assert_eq!(outcome(&single.hardened(), UnreadKind::Namespaces), "Unharmed");
    assert_eq!(outcome(&single, UnreadKind::Volumes), "Unharmed");
    assert_eq!(
        outcome(&shared(&single, &json!({})), UnreadKind::Volumes),
        "MayGoDown"
    );
}

#[test]
fn the_group_of_a_hook_runs_out_of_slots_across_workloads() {
    let mut sets = upgraded("abc")
        .and_nodes("c")
        .with("drain", json!(["a", "b", "c"]));
    for (index, node) in ["a", "b", "c"].into_iter().enumerate() {
        let owner = json!([{"kind": "StatefulSet", "name": node, "uid": node, "controller": true}]);
        sets = sets
            .with(&format!("pods.{index}.metadata.ownerReferences"), owner)
            .with(&format!("pods.{index}.spec.nodeSelector.host"), node);
    }
    let spec = json!({"podSelector": {}, "group": {"maxUnavailable": 1}, "timeoutSeconds": 600});
    let grouped = sets.with(
        "hooks",
        json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": spec}]),
    );
    grouped.ends_with_spares(1, "Down Blocks, Down Blocks, Down Blocks");
    grouped.ends("Down Down, Down Down, Down Down");
    grouped
        .with("hooks.0.spec.group.maxUnavailable", 3)
        .ends_with_spares(1, "Down Down, Down Down, Down Down");
}

#[test]
fn a_pod_without_an_owner_is_advised_to_get_a_wait_hook() {
    let bare = upgraded("a")
        .with("pods.0.metadata.ownerReferences", json!([]))
        .with("spec.unmanagedPods", "Evict");
    let notebook = bare.with("pods.0.spec.restartPolicy", "OnFailure");
    for scene in [
        &bare,
        &notebook,
        &notebook.with("pods.0.status.startTime", "2025-12-01T00:00:00Z"),
    ] {
        assert!(scene.ends("Down Down").mentions("EvictionHook with spec.wait"));
    }
}

#[test]
fn a_deployment_is_found_although_the_name_of_its_replica_set_is_cut() {
    let name = "w".repeat(253);
    let long = upgraded("a")
        .with("deployment.metadata.name", name.as_str())
        .with(
            "pods.0.metadata.ownerReferences.0.name",
            format!("{}-h", "w".repeat(251)),
        );
    let upgrade = long.pdb(1, 1).ends("Blocks Unharmed").upgrade(0);
    assert_eq!(upgrade.workloads[0].name, format!("deployment/{name}"));
}

fn pod_level(scene: &Scene) -> Scene {
    scene.with("pods.*.spec.resources.limits.cpu", "1")
}

#[test]
fn a_stuck_pod_of_a_stateful_set_may_keep_the_others_from_returning() {
    let spec = json!({"replicas": 3});
    let mut healthy = upgraded("abb").owned_by("StatefulSet").with(
        "sets",
        json!([{"metadata": {"name": "web-h", "namespace": "shop"}, "spec": spec, "status": {"updateRevision": "old"}}]),
    );
    healthy = healthy
        .with("pods.*.metadata.labels.controller-revision-hash", "old")
        .and_nodes("c");
    let stuck = |index: usize| {
        let unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": PAST}]);
        let scene = healthy.with(&format!("pods.{index}.status.conditions"), unready);
        scene
            .with(&format!("pods.{index}.spec.nodeName"), "c")
            .with("pods.1.spec.nodeName", if index == 0 { "a" } else { "b" })
            .pdb(2, 1)
    };
    let parallel = |scene: Scene| scene.with("sets.0.spec.podManagementPolicy", "Parallel");
    let updating = |scene: Scene| scene.with("sets.0.status.updateRevision", "new");
    let without_last = healthy
        .with("pods", &healthy.0["pods"].as_array().unwrap()[..2])
        .pdb(2, 1);
    for (index, (scene, is_doubtful)) in [
        (updating(stuck(2)), true),
        (parallel(updating(stuck(2))), true),
        (
            updating(stuck(2)).with("sets.0.spec.updateStrategy.rollingUpdate.partition", 2),
            false,
        ),
        (
            updating(stuck(2)).with("pods.2.status.conditions.0.lastTransitionTime", NOW),
            false,
        ),
        (updating(without_last.clone()), true),
        (without_last.with("pods.0.metadata.name", "web-2"), true),
        (
            parallel(without_last.with("pods.0.metadata.name", "web-2")),
            false,
        ),
        (without_last, false),
        (stuck(2), false),
        (stuck(2).with("sets", json!([])), true),
        (stuck(0), true),
        (parallel(stuck(0)), false),
    ]
    .into_iter()
    .enumerate()
    {
        let upgrade = scene.upgrade(0);
        assert_eq!(
            upgrade.doubts.contains(&Doubt::StuckMember),
            is_doubtful,
            "{index}"
        );
        scene.ends(if is_doubtful {
            "MayBlock MayBlock"
        } else {
            "Unharmed Unharmed"
        });
    }
}

#[test]
fn a_replacement_gets_the_present_defaults_of_a_limit_range() {
    let record = json!({"kubernetes.io/limit-ranger": "LimitRanger plugin set: cpu, memory request for container main"});
    let old = upgraded("ab")
        .pdb(2, 1)
        .with("surge", "annotated")
        .with(
            CONTAINER,
            json!({"name": "main", "resources": {"requests": {"cpu": "500m"}}}),
        )
        .with("pods.*.metadata.annotations", record);
    let raised = |default: &str, hard: &str| {
        let item = json!({"type": "Container", "defaultRequest": {"cpu": default}});
        let status = json!({"hard": {"requests.cpu": hard}, "used": {"requests.cpu": "1"}});
        old.with(
            "ranges",
            json!([{"metadata": {"namespace": "shop"}, "spec": {"limits": [item]}}]),
        )
        .with(
            "quotas",
            json!([{"metadata": {"namespace": "shop"}, "status": status}]),
        )
    };
    let (fine, doubtful) = ("Unharmed Unharmed", "MayBlock MayBlock");
    raised("500m", "1").ends(fine);
    raised("1", "2").ends(fine);
    assert!(
        raised("5", "99")
            .ends(doubtful)
            .mentions("requests more than the running pod")
    );
    assert!(raised("1", "1").ends(doubtful).mentions("allows no further pod"));
    // The first replacement is admitted, and the second is not.
    raised("1", "1500m").ends(doubtful);
    let full = raised("1", "1");
    full.owned_by("Cluster").ends(doubtful);
    full.with("pods.*.metadata.annotations", Value::Null).ends(fine);
    full.with("pods.*.metadata.annotations.vpaUpdates", "cpu")
        .ends(fine);
    // A second LimitRange has overwritten the record of the first.
    let partial =
        json!({"kubernetes.io/limit-ranger": "LimitRanger plugin set: memory limit for container main"});
    full.with("pods.*.metadata.annotations", partial)
        .ends(fine)
        .with(
            "deployment.spec.template.spec.containers",
            json!([{"name": "main"}]),
        )
        .ends(doubtful);
    raised("100m", "1")
        .with("ranges.0.spec.limits.0.max.cpu", "200m")
        .ends(fine);
    assert!(
        full.with("ranges", json!([]))
            .ends("Blocks Blocks")
            .mentions("requires requests.cpu")
    );
}

#[test]
fn surges_that_do_not_fit_into_a_quota_together_are_doubts() {
    let two = |pods: &str, hard: &str| {
        let api = json!([{"metadata": {"name": "api", "namespace": "shop"}}]);
        upgraded(pods)
            .with("deployment.spec.replicas", 1)
            .with("deployments", api)
            .with("pods.1.metadata.ownerReferences.0.name", "api-h")
            .with("quotas", super::surges::quota("2", hard))
    };
    let crowded = two("aa", "3");
    crowded
        .ends("Down MayGoDown, Down MayGoDown")
        .with("drain", json!(["a"]))
        .says("extra pods of all workloads");
    two("aa", "4").ends("Down Unharmed, Down Unharmed");
    two("ab", "3").ends("Down Unharmed, Down Unharmed");
    crowded
        .with(
            "deployment.metadata.annotations",
            json!({drydock_drain::surge::SURGE_ANNOTATION: "false"}),
        )
        .ends("Down Unharmed, Down Down");
    // One workload's pods are surged one after another.
    upgraded("aa")
        .with("quotas", super::surges::quota("2", "3"))
        .ends("Down Unharmed");
}

#[test]
fn the_charts_max_surge_counts_against_a_quota() {
    let api = json!([{"metadata": {"name": "api", "namespace": "shop"}}]);
    let scene = upgraded("aaa")
        .with("deployment.spec.replicas", 2)
        .with("deployments", api)
        .with("pods.2.metadata.ownerReferences.0.name", "api-h")
        .with("quotas", super::surges::quota("3", "5"));
    let has_doubt = |scene: &Scene| scene.upgrade(0).doubts.contains(&Doubt::SurgesTogether);
    assert!(!has_doubt(&scene));
    assert!(has_doubt(&scene.with("maxSurge", "100%")));
}

#[test]
fn preflight_warns_of_what_another_order_of_the_scheduler_would_do() {
    // Node b has room for one of two pods. In the order of the evictions, web gets it.
    let api = json!([{"metadata": {"name": "api", "namespace": "shop"}}]);
    let scene = scene("aab")
        .with("deployment.spec.replicas", 2)
        .with("deployments", api)
        .with("pods.1.metadata.ownerReferences.0.name", "api-h")
        .with("nodes.1.status.allocatable.pods", "2");
    let lack_room = |is_possible: bool| -> Vec<_> {
        let findings = scene.predict().findings.into_iter();
        findings
            .filter(|one| {
                one.check == Check::NoRoom && one.message.contains("other pods first") == is_possible
            })
            .map(|one| (one.severity, one.pods.join(" ")))
            .collect()
    };
    assert_eq!(lack_room(false), [(Severity::Warns, "shop/web-1".to_owned())]);
    assert_eq!(lack_room(true), [(Severity::Warns, "shop/web-0".to_owned())]);
}
