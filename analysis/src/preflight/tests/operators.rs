//! Tests the predictions for pods and PDBs that an operator manages.

use serde_json::{Value, json};

use super::check::upgraded;
use super::{PAST, Scene};
use crate::checks::Check;

const MAY_BLOCK: &str = "MayBlock MayBlock";

fn owner(api_version: &str, kind: &str, name: &str) -> Value {
    json!([{"apiVersion": api_version, "kind": kind, "name": name, "controller": true}])
}

fn claim() -> Value {
    json!([{"persistentVolumeClaim": {"claimName": "data"}}])
}

impl Scene {
    fn controlled_by(&self, api_version: &str, kind: &str) -> Self {
        self.with("pods.*.metadata.ownerReferences", owner(api_version, kind, "x"))
    }

    /// Gives each pod a Deployment of its own, which a custom resource owns.
    fn with_a_deployment_for_each_pod(&self) -> Self {
        let (mut scene, mut deployments) = (self.clone(), Vec::new());
        for index in 0..self.0["pods"].as_array().unwrap().len() {
            scene = scene.with(
                &format!("pods.{index}.metadata.ownerReferences.0.name"),
                format!("m{index}-h"),
            );
            let owners = owner("ceph.rook.io/v1", "CephCluster", "ceph");
            deployments.push(json!({
                "metadata": {"name": format!("m{index}"), "namespace": "shop", "ownerReferences": owners},
                "spec": {"strategy": {"type": "Recreate"}},
            }));
        }
        scene.with("deployments", deployments)
    }

    fn with_owned_pdb(&self, healthy: i32, wanted: i32) -> Self {
        self.pdb(healthy, wanted).with(
            "budgets.0.metadata.ownerReferences",
            owner("ceph.rook.io/v1", "CephCluster", "ceph"),
        )
    }

    fn with_webhook(&self, name: &str, resources: &[&str]) -> Self {
        self.with(
            "webhooks",
            json!([{"name": name, "rules": [{"resources": resources}]}]),
        )
    }
}

#[test]
fn the_pdbs_of_pods_that_a_custom_kind_controls_may_block_and_are_one_finding() {
    let mut scene = upgraded("aa")
        .controlled_by("longhorn.io/v1beta2", "InstanceManager")
        .pdb(1, 1)
        .pdb(1, 1);
    for index in ["0", "1"] {
        scene = scene
            .with(&format!("pods.{index}.metadata.ownerReferences.0.name"), index)
            .with(&format!("pods.{index}.metadata.labels.app"), index)
            .with(&format!("budgets.{index}.metadata.name"), index)
            .with(&format!("budgets.{index}.spec.selector.matchLabels.app"), index)
            .with(&format!("budgets.{index}.status.expectedPods"), 1);
    }
    scene.ends(&[MAY_BLOCK; 2].join(", "));
    assert!(!scene.mentions("maxUnavailable") && !scene.mentions("SingleReplica"));
    let findings = scene.predict().findings;
    let closed: Vec<_> = findings
        .iter()
        .filter(|one| one.check == Check::BudgetNever)
        .collect();
    assert_eq!((closed.len(), closed[0].pods.len()), (1, 2));
}

#[test]
fn what_no_operator_can_relax_still_blocks() {
    let operated = upgraded("ab").controlled_by("example.com/v1", "Queue").pdb(2, 2);
    operated.ends(MAY_BLOCK).pdb(2, 1).ends("Blocks Blocks");
    let failed = json!([{"reason": "SyncFailed", "status": "False", "lastTransitionTime": PAST}]);
    operated
        .with("budgets.0.status.conditions", failed)
        .ends("Blocks Blocks");
    operated
        .controlled_by("argoproj.io/v1alpha1", "Rollout")
        .ends("Blocks Blocks");
    operated
        .controlled_by("apps/v1", "StatefulSet")
        .ends("Blocks Blocks");
    operated
        .controlled_by("apps.kruise.io/v1beta1", "StatefulSet")
        .ends(MAY_BLOCK);
}

#[test]
fn an_operators_pdb_that_runs_out_may_block_also_with_a_spare_node() {
    let pinned = upgraded("aa")
        .with_a_deployment_for_each_pod()
        .with("pods.*.spec.nodeSelector.host", "a");
    for spares in [0, 1] {
        let upgrade = pinned.with_owned_pdb(2, 1).upgrade(spares);
        let worst = upgrade.workloads.iter().map(|one| one.kubectl_drain).min();
        assert_eq!(format!("{worst:?}"), "Some(MayBlock)");
        assert!(!format!("{upgrade:?}").contains("Add a node"));
    }
    assert!(pinned.pdb(2, 1).mentions(r#""kubectlDrain":"Blocks""#));
}

#[test]
fn a_pdb_that_selects_a_label_which_the_template_lacks_may_block() {
    let set = |labels: Value| json!([{"metadata": {"name": "web-h", "namespace": "shop"}, "spec": {"template": {"metadata": {"labels": labels}}}}]);
    let leader = |key: &str| {
        upgraded("ab")
            .owned_by("StatefulSet")
            .with("pods.0.metadata.labels", json!({"app": "web", key: "master"}))
            .pdb(1, 1)
            .with("budgets.0.status.expectedPods", 1)
            .with("budgets.0.spec.selector.matchLabels", json!({key: "master"}))
            .with("sets", set(json!({"app": "web"})))
    };
    leader("role").ends(MAY_BLOCK);
    leader("role")
        .with("sets", set(json!({"role": "replica"})))
        .ends(MAY_BLOCK);
    leader("role")
        .with("sets", set(json!({"role": "master"})))
        .ends("Blocks Blocks");
    leader("statefulset.kubernetes.io/pod-name").ends("Blocks Blocks");
}

#[test]
fn workloads_that_share_a_pdb_and_a_custom_owner_are_one_application() {
    let all = |outcomes: &str| [outcomes; 3].join(", ");
    let members = upgraded("abb").with_a_deployment_for_each_pod();
    members.with_owned_pdb(3, 2).ends(&all("Unharmed Unharmed"));
    members.pdb(3, 2).ends(&all("Unharmed Unharmed"));
    members.pdb(3, 0).ends(&all("Down Down"));
    members.ends(&all("Down Down"));
    members
        .with("deployments.*.metadata.ownerReferences", json!([]))
        .pdb(3, 2)
        .ends(&all("Down Down"));
    members
        .with("deployments.0.metadata.ownerReferences.0.name", "member-0")
        .with_owned_pdb(3, 2)
        .ends(&all("Unharmed Unharmed"));
    let mixed = members.with(
        "pods.2.metadata.ownerReferences",
        owner("example.com/v1", "PodSet", "x"),
    );
    mixed.with_owned_pdb(3, 2).ends(&all("Unharmed Unharmed"));
}

#[test]
fn a_sole_instance_with_a_claim_blocks() {
    let cluster = |pods| {
        upgraded(pods)
            .controlled_by("postgresql.cnpg.io/v1", "Cluster")
            .with("pods.*.spec.volumes", claim())
            .with("pods.*.metadata.labels.app", "replica")
            .with("pods.0.metadata.labels.app", "web")
            .with_owned_pdb(1, 1)
            .with("budgets.0.status.expectedPods", 1)
    };
    assert!(!cluster("a").ends("Blocks Blocks").mentions("maxUnavailable"));
    cluster("abb").ends(MAY_BLOCK);
    cluster("a")
        .with("pods.0.spec.restartPolicy", "Never")
        .ends(MAY_BLOCK);
    cluster("a")
        .with("pods.0.spec.volumes", json!([]))
        .ends(MAY_BLOCK);
    cluster("a")
        .with_webhook("evict.cnpg.io", &["pods/eviction"])
        .ends(MAY_BLOCK);
}

#[test]
fn an_eviction_webhook_decides_about_the_pods_that_it_is_meant_for() {
    let machine = upgraded("a")
        .controlled_by("kubevirt.io/v1", "VirtualMachineInstance")
        .with("pods.0.spec.restartPolicy", "Never");
    let (evictions, undecided) = (["pods/eviction"].as_slice(), "MayGoDown MayGoDown");
    machine.ends("Down Down");
    let decided = machine.with_webhook("virt-launcher-eviction-interceptor.kubevirt.io", evictions);
    assert!(decided.ends(undecided).mentions("cannot tell what the webhook"));
    machine.with_webhook("vpod.kb.io", evictions).ends(undecided);
    machine
        .with_webhook("mutator.kubevirt.io", &["pods"])
        .ends("Down Down");
    let policy = machine.with_webhook("validation.gatekeeper.sh", &["*", "pods/eviction"]);
    assert!(!policy.ends("Down Down").mentions("gatekeeper"));
    let only = |namespace: &str| json!({"matchLabels": {"kubernetes.io/metadata.name": namespace}});
    decided
        .with("webhooks.0.namespaceSelector", only("bank"))
        .ends("Down Down");

    let ordinary = upgraded("a")
        .owned_by("StatefulSet")
        .with_webhook("vpod.kb.io", evictions);
    ordinary
        .ends("Down Down")
        .with("webhooks.0.namespaceSelector", only("shop"))
        .ends(undecided);
    let beside = upgraded("ab")
        .controlled_by("kubevirt.io/v1", "A")
        .with(
            "pods.1.metadata.ownerReferences",
            owner("example.com/v1", "B", "x"),
        )
        .with_webhook("interceptor.kubevirt.io", evictions);
    beside.ends(&format!("{undecided}, Down Down"));
}

#[test]
fn members_on_local_volumes_block_where_nodes_are_replaced() {
    let mut members = upgraded("abc")
        .and_nodes("c")
        .with("drain", json!(["a", "b", "c"]))
        .owned_by("StatefulSet");
    let (mut claims, mut volumes) = (Vec::new(), Vec::new());
    for (index, node) in ["a", "b", "c"].into_iter().enumerate() {
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": [node]}]});
        volumes.push(json!({"metadata": {"name": node}, "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}));
        claims.push(json!({"metadata": {"name": node, "namespace": "shop"}, "spec": {"volumeName": node}}));
        members = members.with(
            &format!("pods.{index}.spec.volumes"),
            json!([{"persistentVolumeClaim": {"claimName": node}}]),
        );
    }
    let members = members.with("claims", claims).with("volumes", volumes);
    let protected = members.pdb(3, 2);
    assert!(
        protected
            .ends("Unharmed Unharmed")
            .mentions("If nodes are replaced")
    );
    assert!(
        format!("{:?}", protected.ends_with_spares(1, "Blocks Blocks").upgrade(1)).contains("data is lost")
    );
    protected
        .with("drain", json!(["a"]))
        .ends_with_spares(1, "Unharmed Unharmed");
    protected
        .with("volumes.*.spec", json!({}))
        .ends_with_spares(1, "Unharmed Unharmed");
    members.ends_with_spares(1, "Down Down");
    members.with_owned_pdb(3, 2).ends_with_spares(1, MAY_BLOCK);
}

#[test]
fn a_pod_that_selects_its_node_loses_data_only_with_a_local_volume() {
    let tied = upgraded("ab")
        .with("pods.0.spec.nodeSelector.host", "a")
        .with("pods.1.spec.nodeSelector.host", "b")
        .pdb(2, 1);
    let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
    let local = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    for (scene, loses_data) in [
        (tied.clone(), false),
        (tied.volume(&json!({})), false),
        (tied.volume(&local), true),
        (tied.volume(&json!({"hostPath": {}})), true),
    ] {
        let all = format!("{:?}", scene.upgrade(1));
        assert!(
            all.contains("NodeReplaced") && all.contains("A later drain hangs"),
            "{all}"
        );
        for words in [
            "the pod's volume is lost",
            "its data is lost",
            "data is lost as nodes",
        ] {
            assert_eq!(all.contains(words), loses_data, "{words}: {all}");
        }
    }
}

#[test]
fn a_pdb_is_an_operators_also_through_the_workload_that_owns_it() {
    let sets = json!([{"metadata": {"name": "web-h", "namespace": "shop"}}]);
    let closed = upgraded("ab")
        .owned_by("StatefulSet")
        .with("sets", sets)
        .pdb(2, 2);
    let operated = |scene: &Scene| {
        scene.with(
            "sets.0.metadata.ownerReferences",
            owner("example.com/v1", "Db", "x"),
        )
    };
    let owned = closed.with(
        "budgets.0.metadata.ownerReferences",
        owner("apps/v1", "StatefulSet", "web-h"),
    );
    operated(owned.ends("Blocks Blocks")).ends(MAY_BLOCK);
    operated(&closed).ends("Blocks Blocks");
}

#[test]
fn the_pdb_of_a_leader_keeps_its_application_unless_it_requires_no_pod() {
    let cluster = |pods, leader: usize, wanted| {
        upgraded(pods)
            .controlled_by("example.com/v1", "Db")
            .with("pods.*.metadata.labels.app", "replica")
            .with(&format!("pods.{leader}.metadata.labels.app"), "web")
            .with_owned_pdb(1, wanted)
            .with("budgets.0.status.expectedPods", 1)
    };
    for leader in [0, 1] {
        for pods in ["aa", "ab"] {
            assert!(!cluster(pods, leader, 1).ends(MAY_BLOCK).mentions("Down"));
        }
        cluster("aa", leader, 0).ends("Down Down");
    }
}

#[test]
fn work_is_killed_whatever_controls_it_unless_it_serves() {
    let workers = upgraded("ab").with("pods.*.spec.restartPolicy", "Never");
    workers.controlled_by("v1", "Pod").ends("Down Down");
    let service = json!([{"metadata": {"namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]);
    let served = workers
        .controlled_by("example.com/v1", "Training")
        .with("services", service);
    let peers = served
        .ends("MayGoDown MayGoDown")
        .with("services.0.spec.clusterIP", "None");
    peers
        .ends("Down Down")
        .with("pods.*.spec.containers.0.readinessProbe", json!({}))
        .ends("MayGoDown MayGoDown");
}

#[test]
fn only_its_operator_knows_whether_the_agent_of_a_node_comes_back() {
    let agent = upgraded("a")
        .with("pods.0.spec.nodeSelector.host", "a")
        .with("pods.0.spec.tolerations", json!([{"operator": "Exists"}]));
    agent.owned_by("StatefulSet").ends("Down Blocks");
    agent
        .controlled_by("example.com/v1", "Agent")
        .ends("Down MayBlock");
}

#[test]
fn no_advice_edits_the_pdb_of_an_operator() {
    let failed = json!([{"reason": "SyncFailed", "status": "False", "lastTransitionTime": PAST}]);
    let closed = upgraded("ab").pdb(2, 2);
    for (scene, advice) in [
        (
            closed.with("budgets.0.status.conditions", failed),
            "integer minAvailable",
        ),
        (
            closed
                .with("budgets.0.status.expectedPods", 0)
                .with("budgets.0.status.desiredHealthy", 0),
            "integer minAvailable",
        ),
        (closed.pdb(2, 1), "Narrow the PDBs' selectors"),
    ] {
        assert!(scene.owned_by("StatefulSet").mentions(advice), "{advice}");
        let operated = scene.controlled_by("agones.dev/v1", "GameServer");
        assert!(!operated.ends("Blocks Blocks").mentions(advice), "{advice}");
    }
}

#[test]
fn drydocks_own_webhooks_are_known() {
    let machine = upgraded("a").controlled_by("example.com/v1", "Machine");
    let own = machine.with_webhook("own-evictions.drydock.local", &["pods/eviction"]);
    assert!(!own.ends("Down Down").mentions("own-evictions"));
}

#[test]
fn only_a_task_that_ends_is_advised_to_be_waited_for() {
    let task = upgraded("a").with("pods.0.spec.restartPolicy", "Never");
    let old = task.with("pods.0.status.startTime", "2025-12-01T00:00:00Z");
    for (scene, ends) in [
        (task.controlled_by("example.com/v1", "Run"), true),
        (old.controlled_by("batch/v1", "Job"), true),
        (old.controlled_by("example.com/v1", "Stream"), false),
        (task.controlled_by("apps/v1", "Deployment"), false),
    ] {
        assert_eq!(scene.ends("Down Down").mentions("lets the pod finish"), ends);
    }
}

#[test]
fn the_workers_of_a_deployment_are_not_its_replicas() {
    let coordinator = upgraded("ab")
        .with("drain", json!(["a"]))
        .with("deployment.spec.replicas", 1)
        .with(
            "pods.1.metadata.ownerReferences",
            owner("apps/v1", "Deployment", "web"),
        );
    assert!(coordinator.ends("Down Down").mentions("SingleReplica"));
}
