//! Tests of `explain` for a Deployment that could be surged, but has not opted in, or has done so during a drain.

use drydock_drain::surge::SURGE_ANNOTATION;

use super::other_drainers::drained;
use super::*;

const ANNOTATE: &str = "kubectl annotate deployment/db -n shop";

fn not_opted_in() -> Scene {
    let mut scene = drained("RollingUpdate");
    scene.related.settings.surge = SurgeMode::Annotated;
    scene
}

/// The same, with a maintenance of this many nodes, whose request has no interceptor but the eviction.
fn requested(nodes: i32) -> Scene {
    let mut request = request(2, &json!({"conditions": blocked("Budget", "")}));
    let status = request.status.as_mut().unwrap();
    status.target_interceptors.drain(..2);
    let mut maintenance = maintenance(&json!([]));
    maintenance.status.as_mut().unwrap().selected_nodes = Some(nodes);
    Scene {
        request: Some(request),
        maintenances: vec![maintenance],
        ..not_opted_in()
    }
}

fn opt_in_namespace(scene: &mut Scene) {
    scene.related.namespaces =
        typed(json!([{"metadata": {"name": "shop", "annotations": {SURGE_ANNOTATION: "true"}}}]));
}

#[test]
fn without_a_request_the_opt_in_is_all_that_is_needed() {
    let mut scene = not_opted_in();
    assert_eq!(scene.explain().blocked.unwrap().reason, "Budget");
    scene.says(ANNOTATE, "cancel");
    scene.node.spec = None;
    scene.says("has not opted in", "cancel");
    opt_in_namespace(&mut scene);
    scene.says("Opted in by the Namespace", "opt");
}

#[test]
fn an_entry_is_named_as_the_source_or_as_unknown() {
    let mut scene = not_opted_in();
    scene.related.settings.surge_workloads = None;
    scene.says("Not checked: whether the chart's surge.workloads", "Opted in");
    scene.related.settings.surge_workloads = "other/secret,shop/d*".parse().ok();
    scene.says("Opted in by the chart's surge.workloads", "secret");
}

#[test]
fn an_operators_deployment_is_advised_an_entry() {
    let owners = json!([{"apiVersion": "example.com/v1", "kind": "Shop", "name": "db", "controller": true}]);
    let deployment =
        json!({"metadata": {"name": "db", "namespace": "shop", "ownerReferences": owners}, "spec": {}});
    let mut scene = not_opted_in();
    scene.related.workloads = Workloads::new(&[typed(deployment)], &[], &[], &[]);
    scene.says("add shop/db to surge.workloads", ANNOTATE);
}

#[test]
fn no_opt_in_is_proposed_for_a_pod_with_emptydir_data() {
    for (path, present, absent) in [
        ("/var/lib/postgresql/data", "has not opted in", ANNOTATE),
        ("/tmp", ANNOTATE, "cancel"),
    ] {
        let mut scene = not_opted_in();
        let spec = scene.pod.as_mut().unwrap().spec.as_mut().unwrap();
        spec.volumes = typed(json!([{"name": "v", "emptyDir": {}}]));
        spec.containers =
            typed(json!([{"name": "main", "volumeMounts": [{"name": "v", "mountPath": path}]}]));
        scene.says(present, absent);
    }
}

#[test]
fn a_request_has_to_be_replaced_after_the_opt_in() {
    let mut scene = requested(1);
    scene.check("not-opted-in");
    opt_in_namespace(&mut scene);
    scene.says(
        "kubectl drydock cancel nodemaintenance/drain-node-a --wait",
        ANNOTATE,
    );
    scene.says("kubectl drydock drain node-a", "kubectl delete");
    requested(2).says("kubectl delete evictionrequests", "kubectl drydock cancel");
}

#[test]
fn an_opt_in_is_advised_only_if_it_would_free_the_pod() {
    let mut scene = not_opted_in();
    scene.budgets = vec![budget("db", &json!({}), &counts(1, 2, 3, 0))];
    scene.says("No opt-in is proposed, since one extra pod would not", ANNOTATE);
    let mut scene = not_opted_in();
    scene.related.nodes = vec![scene.node.clone()];
    scene.says("No opt-in is proposed, since every node is cordoned", ANNOTATE);
    let mut scene = drained("Recreate");
    scene.says("change the strategy to RollingUpdate.", "opt in");
    scene.related.settings.surge = SurgeMode::Annotated;
    scene.says("RollingUpdate, and opt in", ANNOTATE);
}

#[test]
fn a_spread_that_counts_the_cordoned_node_is_named_instead_of_a_wait_or_an_opt_in() {
    let mut scene = not_opted_in();
    scene.budgets = vec![budget("db", &json!({}), &counts(3, 3, 4, 0))];
    scene.node.metadata.labels = typed(json!({"host": "a"}));
    let mut other = node("True");
    other.metadata = typed(json!({"name": "node-b", "labels": {"host": "b"}}));
    scene.related.nodes = vec![scene.node.clone(), other];
    let mut replica = json!(scene.pod);
    replica["spec"]["topologySpreadConstraints"] = json!([{
        "maxSkew": 1, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"pod-template-hash": "h"}},
    }]);
    let replicas = ["node-a", "node-b", "node-b", ""]
        .into_iter()
        .enumerate()
        .map(|(index, node)| {
            let mut one = replica.clone();
            (one["metadata"]["name"], one["spec"]["nodeName"]) = (json!(format!("db-{index}")), json!(node));
            if node.is_empty() {
                one["metadata"]["creationTimestamp"] = json!(now());
                one["status"] =
                    json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False"}]});
            }
            one
        });
    scene.related.neighbours = typed(replicas.collect());
    scene.says(
        "db-3 cannot be scheduled: the topology spread constraint on host",
        "autoscaler",
    );
    scene.says("Set nodeTaintsPolicy: Honor", ANNOTATE);
    // Here the spread allows the pod, so something else keeps it Pending.
    scene.related.neighbours.remove(1);
    scene.says("an autoscaler may be adding", "Honor");
}
