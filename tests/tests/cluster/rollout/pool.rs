//! The nodes and rollouts of one test, and what an operator does to them.

use anyhow::{Context as _, Result, ensure};
use drydock_client::noderollout::{NAME_LABEL, NodeRolloutStatus, RolloutNode};
use drydock_tests::calls::{Caller, MERGE_PATCH};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, node};
use drydock_tests::objects::GROUP_VERSION;
use serde_json::{Value, json};

use crate::fixture::{ROOT, TIMEOUT, is_true};

/// The label of a test's nodes and rollouts, and the taint that keeps the pods of other tests off those nodes.
pub(super) const POOL: &str = "suite.example.com/rollouts";

pub(super) struct Pool {
    pub(super) host: Caller,
    pub(super) name: &'static str,
}

pub(super) fn rollouts() -> String {
    format!("{ROOT}/noderollouts")
}

pub(super) fn maintenance(name: &str) -> String {
    format!("{ROOT}/nodemaintenances/{name}")
}

pub(super) fn selector(key: &str, value: &str) -> Value {
    json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]})
}

pub(super) fn status(rollout: &Value) -> Result<NodeRolloutStatus> {
    let status = serde_json::from_value::<Option<_>>(rollout["status"].clone())?;
    Ok(status.unwrap_or_default())
}

impl Pool {
    pub(super) fn new(plane: &ControlPlane, name: &'static str) -> Result<Self> {
        let host = Caller::new(plane.raw_client(Some(&plane.pki().admin))?);
        Ok(Self { host, name })
    }

    fn taints() -> Value {
        json!([{"key": POOL, "effect": "NoSchedule"}])
    }

    /// Adds a node, and waits until it is ready.
    pub(super) async fn add_node(&self, name: &str, labels: &[(&str, &str)]) -> Result<()> {
        let mut node = json!(node(name, &[&[(POOL, self.name)], labels].concat()));
        node["spec"] = json!({"taints": Self::taints()});
        node["status"]["nodeInfo"] = json!({"bootID": "first"});
        self.host.post("/api/v1/nodes", &node).await?.expect(201)?;
        self.until(&format!("/api/v1/nodes/{name}"), "a ready node", |node| {
            is_true(node, "Ready") && !node["spec"].to_string().contains("not-ready")
        })
        .await
        .map(drop)
    }

    pub(super) async fn patch(&self, path: &str, patch: Value) -> Result<Value> {
        self.host.patch(path, MERGE_PATCH, &patch).await?.expect(200)
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let response = self.host.delete(path).await?;
        ensure!(matches!(response.status, 200 | 202), "{}", response.text());
        Ok(())
    }

    pub(super) async fn list(&self, path: &str, selector: &str) -> Result<Vec<Value>> {
        let selector = selector.replace('=', "%3D").replace(' ', "%20");
        let response = self.host.get(&format!("{path}?labelSelector={selector}")).await?;
        Ok(serde_json::from_value(response.expect(200)?["items"].take())?)
    }

    pub(super) async fn nodes(&self) -> Result<Vec<Value>> {
        self.list("/api/v1/nodes", &format!("{POOL}={}", self.name)).await
    }

    /// The names of the cordoned nodes, sorted.
    pub(super) async fn cordoned(&self) -> Result<Vec<String>> {
        let nodes = self.nodes().await?;
        let cordoned = nodes.iter().filter(|node| node["spec"]["unschedulable"] == true);
        cordoned
            .map(|node| crate::fixture::text(&node["metadata"]["name"]))
            .collect()
    }

    pub(super) fn rollout(&self, name: &str, spec: &Value) -> Value {
        json!({
            "apiVersion": GROUP_VERSION, "kind": "NodeRollout",
            "metadata": {"name": name, "labels": {POOL: self.name}},
            "spec": spec,
        })
    }

    /// Creates a rollout, and returns it.
    pub(super) async fn start(&self, name: &str, spec: &Value) -> Result<Value> {
        // Members are older than their rollout, and creation times are whole seconds.
        let nodes = self.nodes().await?;
        let created = nodes
            .iter()
            .map(|node| node["metadata"]["creationTimestamp"].as_str());
        let youngest = created.max().flatten().context("a node")?;
        eventually("the next second", TIMEOUT, async || {
            Ok((self.host.get("/livez").await?.time()?.as_str() > youngest).then_some(()))
        })
        .await?;
        self.host
            .post(&rollouts(), &self.rollout(name, spec))
            .await?
            .expect(201)
    }

    pub(super) async fn until(
        &self,
        path: &str,
        what: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        eventually(what, TIMEOUT, async || {
            let object = self.host.get(path).await?.expect(200)?;
            ensure!(holds(&object), "{}", object["status"]);
            Ok(Some(object))
        })
        .await
    }

    /// Ends an external action, which must have been given a drained node.
    pub(super) async fn complete(&self, node: &RolloutNode) -> Result<()> {
        let path = maintenance(&node.maintenance);
        let completed = self.patch(&path, json!({"spec": {"stage": "Complete"}})).await?;
        ensure!(is_true(&completed, "Drained"), "{completed}");
        Ok(())
    }

    /// Waits until these deleted rollouts and their maintenances are gone, and the nodes are as they were added.
    pub(super) async fn nothing_is_left(&self, names: &[&str]) -> Result<()> {
        let children = format!("{NAME_LABEL} in ({})", names.join(","));
        eventually("the cleanup", TIMEOUT, async || {
            let mut left = self.list(&rollouts(), &format!("{POOL}={}", self.name)).await?;
            left.extend(self.list(&format!("{ROOT}/nodemaintenances"), &children).await?);
            ensure!(left.is_empty(), "{}", json!(left));
            for node in self.nodes().await? {
                let marks = json!([node["metadata"]["labels"], node["metadata"]["annotations"]]);
                ensure!(!marks.to_string().contains("coordination.k8s.io"), "{marks}");
                ensure!(node["spec"] == json!({"taints": Self::taints()}), "{node}");
            }
            Ok(Some(()))
        })
        .await
    }
}
