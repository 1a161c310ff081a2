//! Workloads in the embedded host, with the writes that users and a surge make.

use drydock_apiserver::registry::part::ObjectPart;
use drydock_machinery::field_error::FieldError;
use serde_json::{Value, json};

use super::{Workloads, plan, spec};
use crate::budgets::Budgets;
use crate::object::{controller, is_ready, is_terminating, text};
use crate::objects::{Kind, ObjectRef};
use crate::reconcile::Reconcile as _;
use crate::tests::World;

fn web(replicas: i64) -> Value {
    let labels = json!({"app": "web"});
    let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "c", "image": "v1"}]});
    json!({"metadata": {"name": "web"}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }})
}

impl World {
    async fn with(kind: Kind, workload: Value) -> Self {
        let world = Self::new().await;
        world.create(kind, "default", workload).await;
        world.pass_time().await;
        world
    }

    async fn all(&self, kind: Kind) -> Vec<Value> {
        self.objects.list(kind, None).await.unwrap()
    }

    async fn first(&self, kind: Kind) -> Value {
        self.all(kind).await.remove(0)
    }

    /// Reconciles until nothing is left to write, while the clock stands still.
    async fn settle(&self) {
        let workloads = Workloads::new(self.objects.clone());
        let mut left = Vec::new();
        for _ in 0..10 {
            workloads.reconcile().await.unwrap();
            self.advance(0).await;
            let (sets, pods) = (self.all(Kind::REPLICA_SETS).await, self.all(Kind::PODS).await);
            left = plan(
                &self.all(Kind::DEPLOYMENTS).await,
                &sets,
                &pods,
                self.objects.now(),
            );
            if left.is_empty() {
                break;
            }
        }
        assert!(left.is_empty(), "{left:?}");
    }

    /// Lets new pods start, and deleted pods go.
    async fn pass_time(&self) {
        self.settle().await;
        self.advance(1).await;
        self.settle().await;
    }

    async fn change(&self, kind: Kind, object: &Value, edit: impl Fn(&mut Value) + Send + Sync) {
        let edit = |object: &mut Value| {
            edit(object);
            Ok(())
        };
        let at = ObjectRef::to(kind, object);
        self.objects.edit(at, ObjectPart::Main, edit).await.unwrap();
        self.settle().await;
    }

    async fn set_spec(&self, pointer: &str, value: Value) {
        let edit = |object: &mut Value| *object["spec"].pointer_mut(pointer).unwrap() = value.clone();
        self.change(Kind::DEPLOYMENTS, &self.first(Kind::DEPLOYMENTS).await, edit)
            .await;
    }

    async fn set_image(&self, image: &str) {
        self.set_spec("/template/spec/containers/0/image", json!(image))
            .await;
    }

    /// Moves a pod to the first object of a kind, as a surge does.
    async fn hand_over(&self, pod: &Value, kind: Kind) {
        let owner = self.first(kind).await;
        let owners = json!([{"apiVersion": "apps/v1", "kind": owner["kind"], "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"], "controller": true}]);
        let edit = |pod: &mut Value| pod["metadata"]["ownerReferences"] = owners.clone();
        self.change(Kind::PODS, pod, edit).await;
    }

    async fn delete_first(&self, kind: Kind) {
        let object = self.first(kind).await;
        self.objects.delete(kind, &object, None).await.unwrap();
        self.settle().await;
    }

    /// The image and the state of each pod, sorted.
    async fn states(&self) -> String {
        let describe = |pod: &Value| {
            let state = match (is_terminating(pod), is_ready(pod)) {
                (true, _) => "terminating",
                (false, true) => "ready",
                (false, false) => "starting",
            };
            format!("{} {state}", text(pod, "/spec/containers/0/image"))
        };
        let mut states: Vec<_> = self.all(Kind::PODS).await.iter().map(describe).collect();
        states.sort();
        states.join(", ")
    }
}

#[tokio::test]
async fn a_deployment_is_scaled_and_replaces_a_deleted_pod() {
    let world = World::with(Kind::DEPLOYMENTS, web(1)).await;
    world.delete_first(Kind::PODS).await;
    assert_eq!(world.states().await, "v1 starting, v1 terminating");
    let status = async || world.first(Kind::DEPLOYMENTS).await["status"].clone();
    assert_eq!(status().await["conditions"][0]["status"], "False");
    world.pass_time().await;
    assert_eq!(status().await["conditions"][0]["status"], "True");
    world.set_spec("/replicas", json!(2)).await;
    assert_eq!(world.states().await, "v1 ready, v1 starting");
    let found = status().await;
    let counts = [
        "observedGeneration",
        "replicas",
        "updatedReplicas",
        "readyReplicas",
    ];
    assert_eq!(counts.map(|field| found[field].clone()), [2, 2, 2, 1]);
    world.set_spec("/replicas", json!(1)).await;
    assert_eq!(world.states().await, "v1 ready, v1 terminating");
}

#[tokio::test]
async fn a_new_template_replaces_pods_as_the_new_ones_become_ready() {
    let world = World::with(Kind::DEPLOYMENTS, web(1)).await;
    world.set_image("v2").await;
    assert_eq!(world.states().await, "v1 ready, v2 starting");
    world.set_image("v3").await;
    assert_eq!(world.states().await, "v1 ready, v2 terminating, v3 starting");
    world.pass_time().await;
    assert_eq!(world.states().await, "v1 terminating, v3 ready");

    world.set_image("v1").await;
    let sets = world.all(Kind::REPLICA_SETS).await;
    let revision = "/metadata/annotations/deployment.kubernetes.io~1revision";
    let mut revisions: Vec<_> = sets.iter().map(|set| text(set, revision)).collect();
    revisions.sort_unstable();
    assert_eq!(revisions, ["2", "3", "4"]);
}

#[tokio::test]
async fn recreate_waits_for_the_old_pods_and_a_pause_keeps_them() {
    let mut deployment = web(1);
    deployment["spec"]["strategy"] = json!({"type": "Recreate"});
    deployment["spec"]["paused"] = json!(false);
    let world = World::with(Kind::DEPLOYMENTS, deployment).await;
    world.set_spec("/paused", json!(true)).await;
    world.set_image("v2").await;
    assert_eq!(world.states().await, "v1 ready");
    world.set_spec("/paused", json!(false)).await;
    assert_eq!(world.states().await, "v1 terminating");
    world.pass_time().await;
    assert_eq!(world.states().await, "v2 starting");
}

#[tokio::test]
async fn a_detached_pod_is_replaced_and_outlives_its_replacement_when_reattached() {
    for is_replacement_ready in [false, true] {
        let world = World::with(Kind::DEPLOYMENTS, web(1)).await;
        let old = world.first(Kind::PODS).await;
        world.hand_over(&old, Kind::DEPLOYMENTS).await;
        assert_eq!(world.states().await, "v1 ready, v1 starting");
        if is_replacement_ready {
            world.pass_time().await;
        }
        world.hand_over(&old, Kind::REPLICA_SETS).await;
        world.pass_time().await;
        assert_eq!(world.states().await, "v1 ready");
        let left = world.first(Kind::PODS).await;
        assert_eq!(left["metadata"]["uid"], old["metadata"]["uid"]);
    }
}

#[tokio::test]
async fn a_budget_counts_the_replicas_of_a_surged_deployment_once() {
    let world = World::with(Kind::DEPLOYMENTS, web(3)).await;
    world
        .hand_over(&world.first(Kind::PODS).await, Kind::DEPLOYMENTS)
        .await;
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}});
    let budget = json!({"metadata": {"name": "web"}, "spec": spec});
    world.create(Kind::BUDGETS, "default", budget).await;
    let objects = world.objects.clone();
    Budgets { objects }.reconcile().await.unwrap();
    assert_eq!(world.first(Kind::BUDGETS).await["status"]["expectedPods"], 3);
}

#[tokio::test]
async fn a_deleted_deployment_takes_its_pods_along_but_none_written_by_hand() {
    let world = World::with(Kind::DEPLOYMENTS, web(1)).await;
    world
        .hand_over(&world.first(Kind::PODS).await, Kind::DEPLOYMENTS)
        .await;
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "x", "uid": "x", "controller": true});
    let pod = json!({"metadata": {"name": "mine", "ownerReferences": [owner]},
        "spec": {"containers": [{"name": "c", "image": "mine"}]}});
    world.create(Kind::PODS, "default", pod).await;
    world.delete_first(Kind::DEPLOYMENTS).await;
    world.pass_time().await;
    assert_eq!(world.states().await, "mine ready");
    assert_eq!(world.all(Kind::REPLICA_SETS).await, [] as [Value; 0]);
}

#[tokio::test]
async fn a_deletion_can_orphan_the_pods_or_wait_for_them() {
    for (finalizer, left) in [("orphan", "v1 ready"), ("foregroundDeletion", "")] {
        let mut replica_set = web(1);
        replica_set["metadata"]["finalizers"] = json!([finalizer]);
        let world = World::with(Kind::REPLICA_SETS, replica_set).await;
        world.delete_first(Kind::REPLICA_SETS).await;
        world.pass_time().await;
        assert_eq!(world.states().await, left);
        assert_eq!(world.all(Kind::REPLICA_SETS).await, [] as [Value; 0]);
    }
}

#[tokio::test]
async fn a_replica_set_owns_the_pods_that_it_selects() {
    let world = World::with(Kind::REPLICA_SETS, web(1)).await;
    let pod = world.first(Kind::PODS).await;
    let is_owned = async || controller(&world.pod(text(&pod, "/metadata/name")).await.unwrap()).is_some();
    let label = |app: &'static str| move |pod: &mut Value| pod["metadata"]["labels"]["app"] = json!(app);
    world.change(Kind::PODS, &pod, label("other")).await;
    assert!(!is_owned().await);
    assert_eq!(world.states().await, "v1 ready, v1 starting");
    world.change(Kind::PODS, &pod, label("web")).await;
    assert!(is_owned().await);
    assert_eq!(world.states().await, "v1 ready, v1 terminating");
}

#[test]
fn a_workload_that_cannot_be_simulated_is_rejected_and_left_alone() {
    let labels = "spec.template.metadata.labels";
    for (pointer, value, field) in [
        ("/replicas", json!(-1), "spec.replicas"),
        ("/replicas", json!(501), "spec.replicas"),
        ("/replicas", json!("1"), "spec"),
        ("/selector", json!({}), "spec.selector"),
        ("/template/metadata/labels", json!({"app": "other"}), labels),
        (
            "/template/metadata/labels",
            json!({"app": "web", "a b": "c"}),
            labels,
        ),
        (
            "/template/spec/containers",
            json!([]),
            "spec.template.spec.containers",
        ),
    ] {
        let mut workload = web(1);
        *workload["spec"].pointer_mut(pointer).unwrap() = value;
        let errors = spec::validate(&workload);
        assert_eq!(errors.iter().map(FieldError::field).collect::<Vec<_>>(), [field]);
        let stored = [workload];
        assert!(plan(&stored, &stored, &[], jiff::Timestamp::UNIX_EPOCH).is_empty());
    }
    assert!(spec::validate(&web(500)).is_empty());
}
