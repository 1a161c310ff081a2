//! A pool with workloads from a seed.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::app::{App, NODES, Nodes, Quirk, ZONE, default_memory};
use super::shapes;
use crate::fixture::{Api, Build as _, Scope, TIMEOUT, condition, is_true, node, path_of};

/// How many workloads come from the seed.
const APPS: usize = 20;
/// The CPUs of each node. Only the two rivals ask for one.
const CPUS: [&str; NODES] = ["2", "1", "500m"];

/// Since when a failing pod has been unready.
const LONG_AGO: &str = "2020-01-01T00:00:00Z";

/// Whether the pod is ready, has been failing for long, or finds no node.
pub(super) fn is_settled(pod: &Value) -> bool {
    is_true(pod, "Ready")
        || condition(pod, "Ready").is_ok_and(|it| it["lastTransitionTime"] == LONG_AGO)
        || condition(pod, "PodScheduled").is_ok_and(|it| it["reason"] == "Unschedulable")
}

/// Every new pod has a scheduling gate, so that the test decides how long a start takes.
pub(super) struct Scene {
    pub(super) scope: Scope,
    pub(super) apps: Vec<App>,
    pub(super) nodes: Nodes,
}

impl Scene {
    pub(super) async fn build(api: &Api, name: String, seed: u64, nodes: Nodes) -> Result<Self> {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut apps: Vec<_> = (0..APPS - shapes::PER_SCENE)
            .map(|number| App::generate(number, &mut random))
            .collect();
        apps.extend(shapes::of_seed(seed, &mut random));
        apps.extend(App::fixed(nodes));
        let scene = Self {
            scope: api.scope(&name).await?,
            apps,
            nodes,
        };
        let (scope, mut count) = (&scene.scope, 0);
        for object in scene.apps.iter().flat_map(App::prerequisites) {
            scope.apply(object).await?;
        }
        for index in 0..NODES {
            scene.add_node(&format!("{name}-{index}"), index).await?;
            for app in scene.apps.iter().filter(|app| app.node == index) {
                count += app.replicas;
                let mut workload = Value::Null;
                for object in app.objects(&name, nodes) {
                    workload = scope.create(object).await?;
                }
                if let Some(dependent) = app.dependent(&workload) {
                    scope.create(dependent).await?;
                }
            }
            eventually(&format!("{count} pods in {name}"), TIMEOUT, async || {
                let mut pods = scope.pods().await?;
                pods.retain(|pod| pod["spec"]["schedulerName"] != "nobody");
                scene.start_pods(&Vec::from_iter(&pods)).await?;
                let unready: Vec<_> = pods.iter().filter(|pod| !is_true(pod, "Ready")).collect();
                ensure!(pods.len() == count && unready.is_empty(), "{}", json!(unready));
                Ok(Some(()))
            })
            .await?;
        }
        scene.break_pods().await?;
        scene.break_updates().await?;
        for app in scene.apps.iter().filter(|app| app.quirk == Quirk::Paused) {
            scope
                .patch(
                    &scope.path(app.kind, &app.name),
                    json!({"spec": {"paused": true}}),
                )
                .await?;
        }
        if scene.has(Quirk::RaisedDefault) {
            scope.apply(default_memory(NODES + 1)).await?;
        }
        if scene.has(Quirk::Insecure) {
            let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
            scope.patch(&format!("/api/v1/namespaces/{name}"), labels).await?;
        }
        // A change of a pod updates only one of its PDBs, so they come last.
        let mut budgets = Vec::new();
        for app in &scene.apps {
            for budget in app.budgets() {
                let healthy = match app.quirk {
                    Quirk::Failing => 0,
                    Quirk::StuckUpdate => app.replicas - 1,
                    _ => app.replicas,
                };
                budgets.push((path_of(&scope.create(budget).await?), healthy));
            }
        }
        for (path, healthy) in budgets {
            let is_counted = |pdb: &Value| {
                pdb["status"]["observedGeneration"] == 1 && pdb["status"]["currentHealthy"] == healthy
            };
            scope.until(&path, is_counted).await?;
        }
        Ok(scene)
    }

    pub(super) fn has(&self, quirk: Quirk) -> bool {
        self.apps.iter().any(|app| app.quirk == quirk)
    }

    /// Adds a node with the resources and labels of that with this index.
    pub(super) async fn add_node(&self, name: &str, index: usize) -> Result<()> {
        let mut resources = json!({"cpu": CPUS[index]});
        for (resource, amount) in self.apps.iter().filter_map(|app| app.resource(index)) {
            resources[resource] = json!(amount.to_string());
        }
        let status = json!({"status": {"capacity": resources, "allocatable": resources}});
        let labels = self.apps.iter().filter_map(|app| app.node_label(index));
        let labelled = labels.fold(
            node(name).label(ZONE, if index == NODES - 1 { "b" } else { "a" }),
            |node, key| node.label(&key, "true"),
        );
        self.scope.add_node(labelled.with(status)).await.map(drop)
    }

    /// Lets the first pod of each failing workload have been unready for long.
    async fn break_pods(&self) -> Result<()> {
        let pods = self.scope.pods().await?;
        let unready = json!({"type": "Ready", "status": "False", "lastTransitionTime": LONG_AGO});
        for app in self
            .apps
            .iter()
            .filter(|app| matches!(app.quirk, Quirk::Failing | Quirk::OneFailing))
        {
            let path = format!("{}/status", path_of(app.pods(&pods)[0]));
            self.scope
                .patch(&path, json!({"status": {"conditions": [unready]}}))
                .await?;
        }
        Ok(())
    }

    /// Gives each StatefulSet that is to be stuck a template that matches no node, and waits for its first such pod.
    async fn break_updates(&self) -> Result<()> {
        for app in self.apps.iter().filter(|app| app.quirk == Quirk::StuckUpdate) {
            let template = json!({"spec": {"nodeSelector": {"example.com/missing": "true"}}});
            let path = self.scope.path(app.kind, &app.name);
            self.scope
                .patch(&path, json!({"spec": {"template": template}}))
                .await?;
            eventually(&format!("a stuck pod of {}", app.name), TIMEOUT, async || {
                let all = self.scope.pods().await?;
                let pods = app.pods(&all);
                self.start_pods(&pods).await?;
                let is_stuck = |pod: &&Value| is_settled(pod) && !is_true(pod, "Ready");
                Ok(pods.iter().any(is_stuck).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Keeps the pods that have not started yet off this node.
    pub(super) async fn keep_off(&self, node: &str, pods: &[&Value]) -> Result<()> {
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "NotIn", "values": [node]}]});
        let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}});
        for pod in pods
            .iter()
            .filter(|pod| pod["spec"]["schedulingGates"].is_array())
        {
            self.scope
                .patch(&path_of(pod), json!({"spec": {"affinity": affinity}}))
                .await?;
        }
        Ok(())
    }

    /// Removes the scheduling gates.
    pub(super) async fn start_pods(&self, pods: &[&Value]) -> Result<()> {
        for pod in pods
            .iter()
            .filter(|pod| pod["spec"]["schedulingGates"].is_array())
        {
            let patch =
                json!({"metadata": {"uid": pod["metadata"]["uid"]}, "spec": {"schedulingGates": null}});
            self.scope.patch(&path_of(pod), patch).await?;
        }
        Ok(())
    }
}
