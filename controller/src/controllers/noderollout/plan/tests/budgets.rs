//! Tests how PDBs and the groups of EvictionHooks affect the order in which a rollout starts its nodes.

use std::sync::Arc;

use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod::Pod;
use crate::controllers::noderollout::surges::SurgingInterceptor;
use crate::fixtures::typed;

/// An interceptor that would surge the pods whose name starts with `web`.
#[derive(Debug)]
struct Web;

impl SurgingInterceptor for Web {
    fn would_surge(&self, pod: &Arc<Pod>) -> bool {
        pod.name().starts_with("web")
    }
}

fn member(app: &str, kind: &str, node: usize) -> Value {
    let name = format!("{app}-{node}");
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": app, "uid": app, "controller": true});
    json!({
        "metadata": {"name": name, "uid": name, "labels": {"app": app}, "ownerReferences": [owner]},
        "spec": {"nodeName": format!("n{node}")},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// A pod of the Argo Rollout `web`, in the ReplicaSet with this hash.
fn of_rollout(name: &str, hash: &str, node: usize) -> Value {
    let mut pod = member(name, "ReplicaSet", node);
    pod["metadata"]["labels"] = json!({"app": "web", "rollouts-pod-template-hash": hash});
    pod["metadata"]["ownerReferences"][0]["name"] = json!(format!("web-{hash}"));
    pod
}

impl World {
    fn put_budget(&mut self, name: &str, app: &str, [healthy, desired, expected]: [usize; 3]) {
        self.budgets
            .retain(|one| one.metadata.name.as_deref() != Some(name));
        self.budgets.push(typed(json!({
            "metadata": {"name": name, "namespace": "shop"},
            "spec": {"selector": {"matchLabels": {"app": app}}},
            "status": {
                "currentHealthy": healthy, "desiredHealthy": desired, "expectedPods": expected,
                "disruptionsAllowed": healthy.saturating_sub(desired),
            },
        })));
    }

    /// Adds a StatefulSet with a pod on each of these nodes, and a PDB that allows one disruption.
    fn put_quorum(&mut self, app: &str, nodes: &[usize]) {
        for node in nodes {
            self.put_object(&member(app, "StatefulSet", *node));
        }
        self.put_budget(app, app, [nodes.len(), nodes.len() - 1, nodes.len()]);
    }

    /// Adds a StatefulSet with a pod on each of these nodes, and an EvictionHook with this `spec.group`.
    fn put_group(&mut self, app: &str, nodes: &[usize], group: &Value) {
        for node in nodes {
            self.put_object(&member(app, "StatefulSet", *node));
        }
        let spec = json!({"podSelector": {"matchLabels": {"app": app}}, "group": group});
        self.hooks.push(typed(
            json!({"metadata": {"name": app, "namespace": "shop", "uid": app}, "spec": spec}),
        ));
    }

    /// The nodes in the status, sorted.
    fn active(&self) -> Vec<String> {
        let state = self.state();
        let names = state.split_whitespace().filter_map(|one| one.split('=').next());
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.sort();
        names
    }
}

#[test]
fn a_node_goes_last_if_a_pdb_blocks_its_pod_and_no_surge_frees_it() {
    for (app, kind, counts, first) in [
        ("db", "StatefulSet", [1, 1, 1], "n2"),
        ("db", "StatefulSet", [2, 2, 3], "n2"),
        ("db", "StatefulSet", [3, 2, 3], "n1"),
        ("web", "ReplicaSet", [1, 1, 1], "n1"),
        ("web", "ReplicaSet", [1, 2, 3], "n2"),
        ("agent", "DaemonSet", [1, 1, 1], "n1"),
    ] {
        let mut world = World::new(2, &json!({}));
        world.surges.set_interceptor(Arc::new(Web));
        world.put_object(&member(app, kind, 1));
        world.put_object(&member("cache", "StatefulSet", 2));
        world.put_budget(app, app, counts);
        assert_eq!(world.settle().active(), [first], "{app} {counts:?}");
    }
}

#[test]
fn a_node_with_a_pod_of_two_pdbs_goes_last_and_is_not_skipped() {
    let mut world = World::new(2, &json!({}));
    world.put_object(&member("db", "ReplicaSet", 1));
    world.put_budget("one", "db", [3, 2, 3]);
    world.put_budget("other", "db", [3, 2, 3]);
    assert_eq!(world.settle().active(), ["n2"]);
    assert_eq!(world.complete("n2").active(), ["n1"]);
}

#[test]
fn nodes_that_share_a_pdb_start_apart_and_the_largest_quorum_first() {
    for (slots, expected) in [
        (1, vec!["n1"]),
        (2, vec!["n2", "n4"]),
        (3, vec!["n1", "n2", "n4"]),
        (4, vec!["n1", "n2", "n4", "n5"]),
    ] {
        let mut world = World::new(6, &json!({"maxUnavailable": slots}));
        world.put_quorum("small", &[2, 3]);
        world.put_quorum("large", &[4, 5, 6]);
        assert_eq!(world.settle().active(), expected);
    }
}

#[test]
fn a_pod_that_a_draining_node_has_yet_to_evict_uses_its_pdb() {
    let mut world = World::new(4, &json!({"maxUnavailable": 2}));
    world.put_quorum("db", &[1, 2]);
    world.stuck.push("n1".to_owned());
    assert_eq!(world.settle().active(), ["n1", "n3"]);
    assert_eq!(world.complete("n3").active(), ["n1", "n4"]);
    assert_eq!(world.complete("n4").active(), ["n1", "n2"]);
}

#[test]
fn a_pdb_that_the_rollout_uses_up_does_not_let_a_blocked_node_go_earlier() {
    let mut world = World::new(4, &json!({"maxUnavailable": 2}));
    world.put_object(&member("single", "StatefulSet", 1));
    world.put_budget("single", "single", [1, 1, 1]);
    world.put_quorum("db", &[2, 3]);
    assert_eq!(world.settle().active(), ["n2", "n4"]);
    world.delete_pod("db-2");
    world.put_budget("db", "db", [1, 1, 2]);
    assert_eq!(world.complete("n4").active(), ["n2", "n3"]);
}

#[test]
fn a_surge_of_stable_pods_does_not_free_the_node_of_a_canary() {
    let mut world = World::new(2, &json!({}));
    world.surges.set_interceptor(Arc::new(Web));
    world.put_object(&of_rollout("canary", "c", 1));
    world.put_object(&of_rollout("web", "s", 2));
    world.put_budget("web", "web", [2, 2, 2]);
    assert_eq!(world.settle().active(), ["n2"]);
}

#[test]
fn the_pdb_of_an_argo_rollout_that_an_active_node_uses_up_blocks_no_node() {
    let mut world = World::new(4, &json!({"maxUnavailable": 2}));
    world.put_object(&member("single", "StatefulSet", 1));
    world.put_budget("single", "single", [1, 1, 1]);
    world.put_object(&of_rollout("app", "s", 2));
    world.put_object(&of_rollout("app", "s", 3));
    world.put_budget("web", "web", [2, 1, 2]);
    assert_eq!(world.settle().active(), ["n2", "n4"]);
    world.delete_pod("app-2");
    world.put_budget("web", "web", [1, 1, 2]);
    assert_eq!(world.complete("n4").active(), ["n2", "n3"]);
}

#[test]
fn nodes_that_share_two_quorums_do_not_drain_together() {
    let mut world = World::new(2, &json!({"maxUnavailable": 2}));
    world.put_quorum("brokers", &[1, 2]);
    world.put_quorum("keepers", &[1, 2]);
    world.stuck.push("n1".to_owned());
    assert_eq!(world.settle().active(), ["n1"]);
    world.stuck.clear();
    assert_eq!(world.pass(1).active(), ["n1", "n2"]);
}

#[test]
fn nodes_that_share_the_groups_of_two_workloads_do_not_drain_together() {
    let zoned = json!({"maxUnavailable": 2, "topologyKey": "zone"});
    for (group, expected) in [
        (json!({}), vec!["n1"]),
        (zoned, vec!["n1"]),
        (json!({"maxUnavailable": 2}), vec!["n1", "n2"]),
    ] {
        let mut world = World::new(2, &json!({"maxUnavailable": 2}));
        world.label("n1", "zone", Some("a"));
        world.put_group("orders", &[1, 2], &group);
        world.put_group("users", &[1, 2], &group);
        world.stuck.push("n1".to_owned());
        assert_eq!(world.settle().active(), expected, "{group}");
        world.stuck.clear();
        assert_eq!(world.pass(1).active(), ["n1", "n2"]);
    }
}

/// Starts `n1`, whose drain does not end, applies `change`, and then gives the rollout a second slot.
fn with_second_slot(world: &mut World, change: impl FnOnce(&mut World)) -> Vec<String> {
    world.stuck.push("n1".to_owned());
    assert_eq!(world.settle().active(), ["n1"]);
    change(world);
    world.set_spec(&json!({"maxUnavailable": 2}));
    world.pass(1).active()
}

#[test]
fn an_evicted_pod_uses_its_group_or_pdb_before_their_status_and_its_successor_show_that() {
    let zoned = json!({"maxUnavailable": 2, "topologyKey": "zone"});
    for group in [None, Some(json!({})), Some(zoned)] {
        let mut world = World::new(2, &json!({}));
        world.label("n1", "zone", Some("a"));
        for app in ["x", "y"] {
            match &group {
                Some(group) => world.put_group(app, &[1, 2], group),
                None => world.put_quorum(app, &[1, 2]),
            }
        }
        let active = with_second_slot(&mut world, |world| world.delete_pod("y-1"));
        assert_eq!(active, ["n1"], "{group:?}");
    }
}

#[test]
fn nodes_with_two_pods_each_of_one_quorum_do_not_drain_together() {
    let mut world = World::new(2, &json!({}));
    for node in [1, 2] {
        let mut second = member("db", "StatefulSet", node);
        world.put_object(&second);
        second["metadata"]["name"] = json!(format!("db-1{node}"));
        second["metadata"]["uid"] = json!(format!("db-1{node}"));
        world.put_object(&second);
    }
    world.put_budget("db", "db", [4, 2, 4]);
    assert_eq!(with_second_slot(&mut world, |_| {}), ["n1"]);
}

#[test]
fn a_pod_that_is_missing_already_may_need_the_node_that_would_start() {
    let mut world = World::new(2, &json!({}));
    world.put_quorum("x", &[1, 2]);
    world.put_quorum("y", &[1, 2]);
    let active = with_second_slot(&mut world, |world| {
        world.delete_pod("x-2");
        world.put_budget("x", "x", [1, 1, 2]);
    });
    assert_eq!(active, ["n1"]);
}

#[test]
fn a_node_whose_pods_are_still_starting_does_not_drain_together_with_their_siblings() {
    let mut world = World::new(2, &json!({"maxUnavailable": 2}));
    for app in ["x", "y"] {
        world.put_quorum(app, &[1, 2]);
        let mut starting = member(app, "StatefulSet", 1);
        starting["status"] = json!({});
        world.put_object(&starting);
        world.put_budget(app, app, [1, 1, 2]);
    }
    world.stuck = vec!["n1".to_owned(), "n2".to_owned()];
    assert_eq!(world.settle().active(), ["n1"]);
}

#[test]
fn a_node_whose_pods_are_still_starting_waits_for_the_drain_of_their_siblings() {
    let mut world = World::new(2, &json!({}));
    world.put_quorum("x", &[1, 2]);
    world.put_quorum("y", &[1, 2]);
    let active = with_second_slot(&mut world, |world| {
        for app in ["x", "y"] {
            let mut starting = member(app, "StatefulSet", 2);
            starting["status"] = json!({});
            world.put_object(&starting);
            world.put_budget(app, app, [1, 1, 2]);
        }
    });
    assert_eq!(active, ["n1"]);
}

#[test]
fn an_evicted_pod_counts_although_another_pod_has_recovered_meanwhile() {
    let mut world = World::new(3, &json!({}));
    world.label("n3", "pool", None);
    world.put_group("x", &[1, 2], &json!({}));
    world.put_group("y", &[1, 2], &json!({}));
    let active = with_second_slot(&mut world, |world| {
        world.put_object(&member("y", "StatefulSet", 3));
        world.delete_pod("y-1");
    });
    assert_eq!(active, ["n1"]);
}

#[test]
fn the_retry_of_a_drained_node_does_not_wait_for_a_drain_that_needs_its_pods() {
    let mut world = World::new(2, &json!({"maxFailed": 1}));
    world.put_quorum("x", &[1, 2]);
    world.put_quorum("y", &[1, 2]);
    world.settle().pass(1801).stuck.push("n2".to_owned());
    for app in ["x", "y"] {
        world.delete_pod(&format!("{app}-1"));
        world.put_budget(app, app, [1, 1, 2]);
    }
    world.set_spec(&json!({"maxUnavailable": 2}));
    assert_eq!(world.settle().retry("n1").state(), "n2=Draining/Budget n1=Acting");
}

#[test]
fn the_pdb_and_the_group_of_one_workload_cannot_deadlock() {
    let mut world = World::new(2, &json!({"maxUnavailable": 2}));
    world.put_quorum("db", &[1, 2]);
    world.put_group("db", &[1, 2], &json!({}));
    world.stuck.push("n1".to_owned());
    assert_eq!(world.settle().active(), ["n1", "n2"]);
}

#[test]
fn two_rollouts_take_turns_with_nodes_that_share_two_quorums() {
    let mut world = World::new(2, &json!({}));
    world.label("n2", "pool", Some("other"));
    let term = json!({"matchExpressions": [{"key": "pool", "operator": "In", "values": ["other"]}]});
    world.add_rollout("s", &json!({"nodeSelector": {"nodeSelectorTerms": [term]}}));
    world.put_quorum("orders", &[1, 2]);
    world.put_group("users", &[1, 2], &json!({}));
    world.stuck.push("n1".to_owned());
    world.settle();
    assert_eq!(world.maintenances.len(), 1);
    world.stuck.clear();
    world.pass(1);
    assert_eq!(world.maintenances.len(), 2);
}

#[test]
fn a_node_with_a_database_follows_an_empty_one() {
    let mut world = World::new(2, &json!({}));
    world.put_object(&member("db", "StatefulSet", 1));
    assert_eq!(world.settle().active(), ["n2"]);
}

#[test]
fn an_earlier_outage_and_an_eviction_that_no_status_shows_yet_add_up() {
    for has_pdb in [true, false] {
        let mut world = World::new(
            4,
            &json!({"maxUnavailable": 2, "skippedNodes": ["n2", "n3", "n4"]}),
        );
        world.stuck = vec!["n1".to_owned(), "n2".to_owned()];
        if has_pdb {
            world.put_quorum("db", &[1, 2, 3, 4]);
            world.put_budget("db", "db", [3, 2, 4]);
        } else {
            world.put_group("db", &[1, 2, 3, 4], &json!({"maxUnavailable": 2}));
            world.hooks[0].status = Some(typed(json!({"slots": [{"node": "n4", "phase": "Replacing"}]})));
        }
        // This replica may need a volume on n2, and then a drain of n2 would keep it down.
        world.delete_pod("db-4");
        world.settle().delete_pod("db-1");
        world.set_spec(&json!({"skippedNodes": ["n3", "n4"]}));
        assert_eq!(world.settle().active(), ["n1"], "{has_pdb}");
    }
}
