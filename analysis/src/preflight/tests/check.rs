//! Tests the prediction of an upgrade, which drains each node in turn, once with plain evictions and once with Drydock.

use drydock_drain::surge::{DETACHED_KEY, MAX_SURGE_ANNOTATION, SURGE_ANNOTATION};
use serde_json::{Value, json};

use super::{NOW, PAST, Scene, anti_affinity, scene, typed};
use crate::preflight::check::{Assumption, UpgradePrediction, UpgradeScenario, simulate};
use crate::workloads::Workloads;

const CPU: &str = "pods.*.spec.containers.0.resources.requests.cpu";

pub(super) fn upgraded(pods: &str) -> Scene {
    let both = scene(pods).with("drain", json!(["a", "b"]));
    both.with("surge", "all").with("spec.daemonSetPods", "Ignore")
}

impl Scene {
    pub(super) fn upgrade_as(&self, scenario: &UpgradeScenario) -> UpgradePrediction {
        self.verdict(|facts| simulate(facts, scenario, NOW.parse().unwrap()))
    }

    pub(super) fn upgrade(&self, spare_nodes: usize) -> UpgradePrediction {
        self.upgrade_as(&UpgradeScenario {
            spare_nodes,
            ..UpgradeScenario::default()
        })
    }

    /// Asserts two outcomes for each workload: first the one with plain evictions, then the one with Drydock.
    #[track_caller]
    pub(super) fn ends_as(&self, scenario: &UpgradeScenario, expected: &str) -> &Self {
        let workloads = self.upgrade_as(scenario).workloads;
        let found = workloads
            .iter()
            .map(|one| format!("{:?} {:?}", one.kubectl_drain, one.drydock));
        assert_eq!(found.collect::<Vec<_>>().join(", "), expected, "{workloads:#?}");
        self
    }

    #[track_caller]
    pub(super) fn ends_with_spares(&self, spare_nodes: usize, expected: &str) -> &Self {
        self.ends_as(
            &UpgradeScenario {
                spare_nodes,
                ..UpgradeScenario::default()
            },
            expected,
        )
    }

    #[track_caller]
    pub(super) fn ends(&self, expected: &str) -> &Self {
        self.ends_with_spares(0, expected)
    }

    /// Whether the prediction has these words once its advice has been tried.
    pub(super) fn advises(&self, words: &str) -> bool {
        json!(super::opt_in::proposal(self, &UpgradeScenario::default()))
            .to_string()
            .contains(words)
    }

    pub(super) fn mentions(&self, words: &str) -> bool {
        json!(self.upgrade(0)).to_string().contains(words)
    }

    /// Adds a copy of node b for each letter of `names`.
    pub(super) fn and_nodes(&self, names: &str) -> Self {
        let mut changed = self.clone();
        for name in names.chars() {
            let mut node = self.0["nodes"][1].clone();
            node["metadata"]["name"] = json!(name);
            node["metadata"]["labels"]["host"] = json!(name);
            changed.0["nodes"].as_array_mut().unwrap().push(node);
        }
        changed
    }
}

#[test]
fn each_node_is_drained_alone_and_a_surge_saves_a_single_replica() {
    let single = upgraded("a");
    assert!(!single.ends("Down Unharmed").mentions("NoRoom"));
    single.pdb(1, 1).ends("Blocks Unharmed");
    single
        .with("deployment.spec.strategy.type", "Recreate")
        .ends("Down Down");
    single.volume(&json!({})).ends("Down Down");
    single
        .owned_by("StatefulSet")
        .ends("Down Down")
        .pdb(1, 1)
        .ends("Blocks Blocks");
    single
        .with("pods.0.metadata.ownerReferences", json!([]))
        .ends("Down Blocks")
        .ends_as(&super::upgraders::chart_defaults(), "Down Down")
        .with("spec.unmanagedPods", "Evict")
        .ends("Down Down");
    assert!(single.owned_by("Job").ends("Down Down").mentions("unsaved work"));
    single.owned_by("DaemonSet").ends("");
    single.with("pods.0.status.phase", "Succeeded").ends("");
    single.with("drain", json!(["b"])).ends("");
}

#[test]
fn pdbs_block_as_the_eviction_api_decides() {
    upgraded("ab")
        .pdb(2, 1)
        .ends("Unharmed Unharmed")
        .pdb(2, 1)
        .ends("Blocks Blocks");
    let owners = json!([{"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "pg"}]);
    let operated = upgraded("ab").owned_by("Cluster").pdb(2, 2);
    operated
        .with("budgets.0.metadata.ownerReferences", owners)
        .ends("MayBlock MayBlock");
    let unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": PAST}]);
    let failing = upgraded("a").with("pods.0.status.conditions", unready);
    failing.ends("Unharmed Unharmed");
    assert!(
        failing
            .pdb(0, 1)
            .ends("Blocks Blocks")
            .mentions("a pod that is failing")
    );
}

#[test]
fn replicas_without_a_pdb_may_meet_on_one_node() {
    upgraded("aa").ends("Down Unharmed");
    let spread = upgraded("ab");
    spread
        .ends("MayGoDown Unharmed")
        .owned_by("StatefulSet")
        .ends("MayGoDown MayGoDown");
    spread.with("drain", json!(["a"])).ends("Unharmed Unharmed");
    let apart = spread.with("pods.*.spec.affinity", anti_affinity());
    assert!(
        apart
            .ends("MayGoDown Unharmed")
            .mentions("before a replacement runs")
    );
    apart.and_nodes("c").ends("Unharmed Unharmed");
}

#[test]
fn a_rollout_with_several_slots_may_take_all_replicas_at_once() {
    let rollout = |nodes_at_once, key: &str| UpgradeScenario {
        is_rollout: true,
        nodes_at_once,
        topology_key: key.to_owned(),
        ..UpgradeScenario::default()
    };
    let apart = |pods| {
        upgraded(pods)
            .and_nodes("cd")
            .with("drain", json!(["a", "b", "c"]))
            .with("pods.*.spec.affinity", anti_affinity())
    };
    let (set, two) = (apart("ab").owned_by("StatefulSet"), rollout(Some(2), ""));
    set.ends_as(&rollout(None, ""), "Unharmed Unharmed")
        .ends_as(&two, "MayGoDown MayGoDown")
        .ends_as(&rollout(Some(2), "zone"), "MayGoDown MayGoDown")
        .ends_as(&rollout(Some(2), "host"), "Unharmed Unharmed");
    apart("ab").ends_as(&two, "MayGoDown Unharmed");
    let paced = apart("ab").with(
        "deployment.metadata.annotations",
        json!({SURGE_ANNOTATION: "always"}),
    );
    for (limit, expected) in [("50%", "MayGoDown Unharmed"), ("100%", "MayGoDown MayGoDown")] {
        paced
            .with(
                "deployment.spec.strategy.rollingUpdate",
                json!({"maxSurge": 0, "maxUnavailable": limit}),
            )
            .ends_as(&two, expected);
    }
    for safe in [
        set.pdb(2, 1),
        apart("abc").owned_by("StatefulSet"),
        apart("ad").owned_by("StatefulSet"),
    ] {
        safe.ends_as(&two, "Unharmed Unharmed");
    }
    for (limit, expected) in [(1, "MayGoDown Unharmed"), (2, "MayGoDown MayGoDown")] {
        let spec = json!({"podSelector": {}, "group": {"maxUnavailable": limit}});
        set.with(
            "hooks",
            json!([{"metadata": {"name": "db", "namespace": "shop"}, "spec": spec}]),
        )
        .ends_as(&two, expected);
    }
}

#[test]
fn a_workload_that_stays_up_without_a_service_or_a_probe_is_only_known_to_have_started() {
    let tunnel = upgraded("a");
    let service =
        json!([{"metadata": {"name": "front", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]);
    for (scene, expected) in [
        (tunnel.clone(), true),
        (upgraded("ab").with("surge", "annotated").pdb(2, 1), true),
        (
            upgraded("ab")
                .and_nodes("c")
                .with("surge", "annotated")
                .with("pods.*.spec.affinity", anti_affinity()),
            true,
        ),
        (tunnel.with("services", service), false),
        (
            tunnel.with("pods.0.spec.containers.0.readinessProbe", json!({})),
            false,
        ),
        (tunnel.with("deployment.spec.minReadySeconds", 10), false),
        (tunnel.with("deployment.spec.strategy.type", "Recreate"), false),
    ] {
        let line = Assumption::OnlyStarted(vec!["shop/web".to_owned()]);
        assert_eq!(
            scene.upgrade(0).assumptions.contains(&line),
            expected,
            "{}",
            scene.0
        );
    }
}

#[test]
fn spare_nodes_are_copies_that_run_only_daemon_sets() {
    let alone = upgraded("aa").with("nodes.1.spec.unschedulable", true);
    alone
        .pdb(2, 1)
        .ends("Blocks Blocks")
        .ends_with_spares(1, "Unharmed Unharmed");
    let tainted = json!([{"key": "gpu", "effect": "NoSchedule"}]);
    alone
        .with("nodes.0.spec.taints", tainted)
        .pdb(2, 1)
        .ends_with_spares(1, "Blocks Blocks");
    let with_agent = alone.with("pods.1.metadata.ownerReferences.0.kind", "DaemonSet");
    with_agent.with(CPU, "2").ends_with_spares(1, "Down Unharmed");
    with_agent.with(CPU, "3").ends_with_spares(1, "Down Down");
    let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
    let local = upgraded("a").volume(&json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}));
    assert!(format!("{:?}", local.upgrade(1)).contains("PinnedVolume"));
}

#[test]
fn room_that_workloads_compete_for_makes_an_outcome_uncertain() {
    let outcomes = |cpu: &str| {
        let two = upgraded("aa").with(CPU, cpu).with("deployment.spec.replicas", 1);
        let two = two.with("pods.1.metadata.ownerReferences.0.name", "api-h");
        let both = [two.clone(), two.with("deployment.metadata.name", "api")];
        let mut facts = two.facts();
        facts.workloads = Workloads::new(&both.map(|one| typed(one.0["deployment"].clone())), &[], &[], &[]);
        let workloads = simulate(&facts, &UpgradeScenario::default(), NOW.parse().unwrap()).workloads;
        format!(
            "{:?}",
            workloads.iter().map(|one| one.drydock).collect::<Vec<_>>()
        )
    };
    assert_eq!(outcomes("2"), "[Unharmed, Unharmed]");
    assert_eq!(outcomes("3"), "[MayGoDown, MayGoDown]");
    assert_eq!(outcomes("5"), "[Down, Down]");
}

#[test]
fn without_nodes_the_findings_that_need_none_remain() {
    let blind = |pods| upgraded(pods).with("nodes", json!([]));
    blind("a")
        .ends("Down MayGoDown")
        .pdb(1, 1)
        .ends("Blocks MayBlock");
    blind("ab").pdb(2, 1).ends("Unharmed Unharmed");
    blind("aa").owned_by("StatefulSet").ends("Down Down");
    let protected = blind("aa").pdb(2, 1);
    protected.ends("MayBlock MayBlock");
    let pinned = protected.with("pods.*.spec.nodeSelector", json!({"kubernetes.io/hostname": "a"}));
    pinned.ends("Blocks Blocks");
}

#[test]
fn a_few_nodes_stand_for_those_like_them_unless_the_pod_names_one() {
    let many = upgraded("a").and_nodes("cdef");
    let only = |operator: &str, values: Value| {
        let term = json!({"matchExpressions": [{"key": "host", "operator": operator, "values": values}]});
        let required =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
        many.with("pods.0.spec.affinity.nodeAffinity", required)
    };
    only("In", json!(["a", "e"])).ends("Down Unharmed");
    only("In", json!(["a", "z"])).ends("Down Down");
    only("NotIn", json!(["b", "c", "d", "e"])).ends("Down Unharmed");
    let spread = |domains: i32| {
        let rule = json!([{
            "maxSkew": 1, "minDomains": domains, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web"]}]},
        }]);
        let scene = upgraded("abc").and_nodes("cd");
        scene.with("pods.*.spec.topologySpreadConstraints", rule)
    };
    assert!(!spread(4).mentions("NoRoom"));
    assert!(
        spread(4)
            .with("nodes.3.spec.unschedulable", true)
            .mentions("topology spread")
    );
}

#[test]
fn no_command_adds_a_replica_to_what_runs_once() {
    let single = upgraded("a");
    let alone = single
        .with("nodes", json!([single.0["nodes"][0]]))
        .with("drain", json!(["a"]));
    for scene in [single.pdb(1, 1), alone.pdb(1, 1), single, alone] {
        assert!(
            !scene.mentions("kubectl scale") && !scene.mentions("kubectl patch"),
            "{}",
            scene.0
        );
    }
}

#[test]
fn a_pdb_that_needs_the_minimum_of_an_hpa_is_opened_by_raising_that() {
    let target = json!({"kind": "Deployment", "name": "web"});
    let hpa = json!({"metadata": {"name": "h", "namespace": "shop"}, "spec": {"scaleTargetRef": target, "maxReplicas": 5}});
    let closed = upgraded("a").pdb(1, 1).with("hpa", hpa);
    let advice = |scene: &Scene| {
        let effect = scene.upgrade(0).workloads.remove(0).findings.remove(0);
        (
            effect.remedy.unwrap().contains("minReplicas"),
            effect.command.unwrap(),
        )
    };
    let patch = r#"kubectl patch hpa h -n shop --type=merge -p '{"spec":{"minReplicas":2}}'"#;
    assert_eq!(advice(&closed), (true, patch.to_owned()));
    let listening = |port: i32| {
        let containers = json!([{"name": "main", "ports": [{"containerPort": port}]}]);
        closed.with("deployment.spec.template.spec.containers", containers)
    };
    assert_eq!(advice(&listening(8080)).1, patch);
    for (scene, is_advised) in [
        (
            closed.with(
                "hpa.metadata.annotations",
                json!({"meta.helm.sh/release-name": "x"}),
            ),
            true,
        ),
        (closed.with("nodes.1.spec.unschedulable", true), true),
        (closed.with("quotas", super::surges::quota("1", "1")), true),
        (closed.with("hpa.spec.maxReplicas", 1), false),
        (closed.with("deployment.spec.strategy.type", "Recreate"), false),
        (
            closed.with("deployment.spec.strategy.rollingUpdate.maxSurge", 0),
            false,
        ),
        (closed.volume(&json!({})), false),
        (listening(5432), false),
    ] {
        assert_eq!(
            advice(&scene),
            (is_advised, "kubectl describe pdb web -n shop".to_owned()),
            "{}",
            scene.0
        );
    }
}

#[test]
fn no_remedy_has_max_unavailable_for_pods_without_a_scale_subresource() {
    let closed = upgraded("a").pdb(1, 1);
    let advises = |scene: &Scene| {
        let workload = scene.upgrade(0).workloads.remove(0);
        workload.findings[0].remedy.unwrap().contains("maxUnavailable")
    };
    assert!(advises(&closed));
    assert!(!advises(&closed.owned_by("Job")));
    assert!(!advises(
        &closed.with("pods.0.metadata.ownerReferences", json!([]))
    ));
}

#[test]
fn a_missing_annotation_is_the_cause_only_if_it_would_help() {
    let single = upgraded("a").with("surge", "annotated");
    assert!(single.mentions("has not opted in"));
    for scene in [
        single.with("deployment.spec.strategy.type", "Recreate"),
        single.volume(&json!({})),
    ] {
        assert!(scene.ends("Down Down").mentions("an extra pod"));
    }
}

#[test]
fn the_ready_replacement_of_a_detached_pod_counts_once_for_its_pdb() {
    let owner = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true}]);
    let record = json!({"replicaSet": "web-h", "replicaSetUid": "s", "requestUid": "r", "time": PAST});
    let detached = |pods| {
        upgraded(pods)
            .with("drain", json!(["a"]))
            .with("deployment.spec.replicas", 1)
            .with("pods.0.metadata.ownerReferences", owner.clone())
            .with(
                "pods.0.metadata.annotations",
                json!({DETACHED_KEY: record.to_string()}),
            )
    };
    detached("a").pdb(1, 1).ends("Blocks Unharmed");
    detached("ab").pdb(2, 1).ends("Unharmed Unharmed");
    detached("ab").pdb(2, 2).ends("Blocks Blocks");
}

#[test]
fn a_surge_behind_a_service_needs_a_readiness_probe() {
    let service =
        json!([{"metadata": {"name": "front", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]);
    assert!(!upgraded("a").mentions("NoReadinessProbe"));
    let served = upgraded("a").with("services", service);
    assert!(served.mentions("NoReadinessProbe"));
    assert!(
        !served
            .with("pods.0.spec.containers.0.readinessProbe", json!({}))
            .mentions("NoReadinessProbe")
    );
}

#[test]
fn an_assumption_about_the_controller_is_in_the_finding() {
    let assumed = upgraded("a")
        .with("drain", json!(["a"]))
        .with("surge", "annotated")
        .with("assumed", true);
    assumed.ends("Down MayGoDown").says("may be down");
    assumed.says("This assumes that the controller runs with --surge=annotated.");
}

#[test]
fn a_pdb_that_runs_out_names_spare_nodes_only_if_they_would_help() {
    let two = upgraded("aa").pdb(2, 1);
    let alone = two
        .with("nodes", json!([two.0["nodes"][0]]))
        .with("drain", json!(["a"]));
    let remedy = |scene: &Scene| scene.upgrade(0).workloads[0].findings[0].remedy.unwrap();
    assert!(remedy(alone.ends("Blocks Blocks")).contains("--spare-nodes"));
    assert!(
        alone
            .ends_with_spares(1, "Unharmed Unharmed")
            .mentions("assumes that no spare node")
    );
    assert!(!two.mentions("spare node"));
    let pinned = alone.with("pods.*.spec.nodeSelector.host", "a");
    assert!(!remedy(pinned.ends_with_spares(1, "Blocks Blocks")).contains("Add a node"));
}

#[test]
fn the_pods_of_another_scheduler_are_not_simulated() {
    let taints = json!([{"key": "eks.amazonaws.com/compute-type", "effect": "NoSchedule"}]);
    let tainted = upgraded("aa").pdb(2, 1).with("nodes.*.spec.taints", taints);
    assert!(tainted.ends("Blocks Blocks").mentions("stays Pending"));
    let other = tainted.with("pods.*.spec.schedulerName", "fargate-scheduler");
    assert!(!other.ends("MayBlock MayBlock").mentions("stays Pending"));
    assert!(other.mentions("another scheduler places the pod"));
    other
        .with("pods.*.spec.nodeSelector.host", "a")
        .ends("Blocks Blocks");
}

#[test]
fn a_surge_does_not_save_what_is_in_a_host_path() {
    let writer = upgraded("a")
        .with(
            "pods.0.spec.volumes",
            json!([{"name": "a", "hostPath": {"path": "/srv/wiki"}}]),
        )
        .with("pods.0.spec.containers.0.volumeMounts", json!([{"name": "a"}]));
    assert!(
        writer
            .ends("Down MayGoDown")
            .mentions("hostPath stays on the node")
    );
    writer
        .with("pods.0.spec.containers.0.volumeMounts.0.readOnly", true)
        .ends("Down Unharmed");
    writer
        .with("pods.0.spec.volumes.0.hostPath.type", "Socket")
        .ends("Down Unharmed");
    assert!(
        !writer
            .with("pods.0.spec.nodeSelector.host", "a")
            .mentions("hostPath stays on the node")
    );
}

#[test]
fn a_surge_of_a_writer_whose_template_lacks_the_mount_is_a_warning() {
    let writer = |pods| {
        upgraded(pods)
            .volume(&json!({}))
            .with("claims.0.spec.accessModes", json!(["ReadWriteMany"]))
            .with("pods.0.spec.volumes.0.name", "a")
            .with("pods.0.spec.containers.0.volumeMounts", json!([{"name": "a"}]))
    };
    let opt_out = format!("{}=false", drydock_drain::surge::SURGE_ANNOTATION);
    assert!(writer("a").ends("Down Unharmed").mentions(&opt_out));
    assert!(!writer("ab").mentions("SharedVolume"));
    assert!(
        !writer("a")
            .with("pods.0.spec.containers.0.volumeMounts.0.readOnly", true)
            .mentions("SharedVolume")
    );
}

#[test]
fn accepted_findings_do_not_count() {
    let closed = upgraded("a").pdb(1, 1);
    for (value, expected) in [
        ("BudgetNever", "Down Unharmed"),
        ("singlereplica, BudgetNever", "Unharmed Unharmed"),
        ("*", "Unharmed Unharmed"),
        ("Typo", "Blocks Unharmed"),
    ] {
        for object in ["deployment", "namespace", "pods.0"] {
            let annotations = json!({crate::preflight::check::IGNORE_ANNOTATION: value});
            let scene = closed.with(&format!("{object}.metadata.annotations"), annotations);
            assert_eq!(
                scene.ends(expected).mentions("InvalidAnnotation"),
                value == "Typo"
            );
        }
    }
    for (flag, expected) in [
        ("BudgetNever", "Down Unharmed"),
        ("shop/web:BudgetNever", "Down Unharmed"),
        ("shop/deployment/web", "Unharmed Unharmed"),
        ("shop/*", "Unharmed Unharmed"),
        ("shop/statefulset/web", "Blocks Unharmed"),
        ("bank/web", "Blocks Unharmed"),
    ] {
        let ignored = vec![flag.parse().unwrap()];
        closed.ends_as(
            &UpgradeScenario {
                ignored,
                ..UpgradeScenario::default()
            },
            expected,
        );
    }
    for flag in ["web", "shop/", "shop/web:Typo"] {
        assert!(flag.parse::<crate::preflight::check::Ignore>().is_err(), "{flag}");
    }
}

#[test]
fn the_names_that_a_tenant_chooses_are_cut() {
    let long = "a ".repeat(250_000);
    let scene = upgraded("a")
        .pdb(1, 1)
        .with(
            "pods.0.metadata.ownerReferences.0",
            json!({"kind": long, "name": long, "controller": true}),
        )
        .with("budgets.0.metadata.name", long.as_str());
    assert!(json!(scene.upgrade(0)).to_string().len() < 10_000);
    assert!(json!(scene.predict().findings).to_string().len() < 10_000);
}

#[test]
fn a_surge_that_needs_a_device_may_find_none() {
    let claims =
        |key: &str| upgraded("a").with("pods.0.spec.resourceClaims", json!([{"name": "gpu", key: "gpu"}]));
    let own = claims("resourceClaimTemplateName");
    assert!(own.ends("Down MayGoDown").mentions("no free device"));
    own.pdb(1, 1).ends("Blocks MayBlock");
    own.ends_with_spares(1, "Down Unharmed");
    claims("resourceClaimName").ends_with_spares(1, "Down MayGoDown");
}

#[test]
fn the_remedy_for_a_workload_that_goes_down_with_drydock_cures_it() {
    let annotated = |key: &str, value: &str| ("deployment.metadata.annotations", json!({key: value}));
    let strategy = |value: Value| upgraded("a").with("deployment.spec.strategy", value);
    let no_surge = strategy(json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}));
    let (path, opt_in) = annotated(SURGE_ANNOTATION, "always");
    for (scene, remedy, (path, cure)) in [
        (
            no_surge.clone(),
            "/max-surge=1",
            annotated(MAX_SURGE_ANNOTATION, "1"),
        ),
        (
            no_surge.with(path, opt_in),
            "/max-surge=1",
            annotated(MAX_SURGE_ANNOTATION, "1"),
        ),
        (
            upgraded("a").with("surge", "annotated"),
            "/surge=true",
            annotated(SURGE_ANNOTATION, "true"),
        ),
        (
            strategy(json!({"type": "Recreate"})),
            "strategy RollingUpdate",
            ("deployment.spec.strategy", json!({})),
        ),
        (
            upgraded("a").with("nodes.1.status.allocatable.pods", "0"),
            "Make room",
            ("nodes.1.status.allocatable.pods", json!("9")),
        ),
    ] {
        assert!(scene.ends("Down Down").advises(remedy), "{remedy}");
        scene.with(path, cure).ends("Down Unharmed");
    }
    let set = upgraded("aa").owned_by("StatefulSet");
    assert!(set.ends("Down Down").mentions("Add a PDB"));
    set.pdb(2, 1).ends("Unharmed Unharmed");
}

#[test]
fn a_pdb_may_run_out_while_replacements_wait_for_devices() {
    let claims = json!([{"name": "gpu", "resourceClaimTemplateName": "gpu"}]);
    let servers = upgraded("aab").with("pods.*.spec.resourceClaims", claims);
    servers.pdb(3, 1).ends("Unharmed Unharmed");
    servers
        .pdb(3, 2)
        .ends("MayBlock MayBlock")
        .ends_with_spares(1, "Unharmed Unharmed");
}

#[test]
fn no_remedy_makes_a_rollout_or_a_drain_hang() {
    let recreated = upgraded("a").with("deployment.spec.strategy.type", "Recreate");
    assert!(recreated.volume(&json!({})).mentions("only one node at a time"));
    let lax = upgraded("aa").owned_by("StatefulSet").pdb(2, 0);
    assert!(lax.ends("Down Down").mentions("Give the PDB maxUnavailable: 1"));
}

#[test]
fn replicas_that_share_a_read_write_once_claim_may_use_up_their_pdb() {
    let mount = json!({"persistentVolumeClaim": {"claimName": "data"}});
    let sharing = |scene: Scene| {
        scene
            .volume(&json!({}))
            .with("pods.*.spec.volumes", json!([mount, mount]))
    };
    sharing(upgraded("aa")).pdb(2, 1).ends("MayBlock MayBlock");
    let two = sharing(scene("aa")).pdb(2, 1);
    two.finds("?BudgetUsedUp").says("ignores access modes");
    two.owned_by("StatefulSet").finds("?BudgetUsedUp");
    sharing(scene("aaa")).pdb(3, 1).finds("?BudgetUsedUp");
    two.with("claims.0.spec.accessModes", json!(["ReadWriteMany"]))
        .finds("Protected");
    two.with("pods.1.spec.volumes", json!([])).finds("Protected");
    sharing(scene("aa")).pdb(2, 0).finds("?AllReplicas");
    // A ready replica on node b shows that the storage driver attaches the volume to two nodes.
    sharing(scene("aab")).pdb(3, 2).finds("Protected");
}

#[test]
fn a_stateful_set_is_paced_only_as_its_update_strategy_allows() {
    let limit = |limit: Value| json!({"rollingUpdate": {"maxUnavailable": limit}});
    for (strategy, is_paced) in [
        (json!({}), true),
        (limit(json!(2)), true),
        (limit(json!(3)), false),
        (limit(json!("100%")), false),
        (json!({"type": "OnDelete"}), false),
    ] {
        let metadata =
            json!({"name": "web-h", "namespace": "shop", "annotations": {SURGE_ANNOTATION: "true"}});
        let spec = json!({"replicas": 3, "updateStrategy": strategy});
        let set = upgraded("aaa")
            .owned_by("StatefulSet")
            .with("sets", json!([{"metadata": metadata, "spec": spec}]));
        set.ends(if is_paced { "Down Unharmed" } else { "Down Down" });
        let waits = crate::long_waits::warnings(&set.facts(), std::time::Duration::from_mins(1));
        assert_eq!(waits.len(), usize::from(is_paced), "{strategy}: {waits:?}");
    }
}
