//! What plain `kubectl drain` gets through the eviction bridge: surge, its grace period and timeout, and one eviction per pod.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::calls::Caller;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::bridge::{INTERCEPTOR, bridged_namespace, drain};
use crate::fixture::{Actor, Cluster, TIMEOUT, is_true, requests_of, text};

/// One replica of a workload `web` on the node `NAME-a`, and an empty node `NAME-b`.
pub(crate) struct Workload<'a> {
    cluster: &'a Cluster,
    host: Caller,
    pub(crate) name: String,
    pod: Value,
}

impl<'a> Workload<'a> {
    /// A Deployment is surged; the pod of a `StatefulSet` names an interceptor.
    pub(crate) async fn new(cluster: &'a Cluster, name: &str, kind: &str) -> Result<Self> {
        let name = bridged_namespace(cluster, name).await?;
        let (plane, host) = (cluster.control_plane(), cluster.host()?);
        plane.add_node(&format!("{name}-a"), &[("pool", &name)]).await?;
        let mut object = json!({
            "apiVersion": "apps/v1", "kind": kind, "metadata": { "name": "web", "namespace": name },
            "spec": {
                "selector": { "matchLabels": { "app": "web" } },
                "template": {
                    "metadata": { "labels": { "app": "web" } },
                    "spec": { "nodeSelector": { "pool": name }, "containers": [{ "name": "main", "image": "main" }] },
                },
            },
        });
        if kind == "Deployment" {
            object["metadata"]["annotations"] =
                json!({ "evictionrequest.coordination.k8s.io/surge": "true" });
        } else {
            object["spec"]["serviceName"] = json!("web");
            object["spec"]["template"]["metadata"]["annotations"] =
                json!({ "evictionrequest.coordination.k8s.io/interceptors": INTERCEPTOR });
        }
        cluster.kubectl().apply(&object.to_string()).await?;
        let mut workload = Self {
            cluster,
            host,
            name,
            pod: Value::Null,
        };
        workload.pod = workload.next_pod().await?;
        let name = &workload.name;
        plane.add_node(&format!("{name}-b"), &[("pool", name)]).await?;
        Ok(workload)
    }

    fn pods(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.name)
    }

    /// Waits for a ready pod other than `self.pod`.
    async fn next_pod(&self) -> Result<Value> {
        eventually("a new ready pod", TIMEOUT, async || {
            let list = self.host.get(&self.pods()).await?.expect(200)?;
            let mut pods = list["items"].as_array().context("items")?.iter();
            Ok(pods
                .find(|pod| is_true(pod, "Ready") && pod["metadata"]["uid"] != self.pod["metadata"]["uid"])
                .cloned())
        })
        .await
    }

    /// Runs `evict`, and returns the pod as its deletion began and how many others were ready then.
    pub(crate) async fn deletion_by(
        &self,
        evict: impl Future<Output = Result<()>>,
    ) -> Result<(Value, usize)> {
        let list = self.host.get(&self.pods()).await?.expect(200)?;
        let version = text(&list["metadata"]["resourceVersion"])?;
        let mut watch = self
            .host
            .watch(&format!("{}?watch=true&resourceVersion={version}", self.pods()))
            .await?;
        evict.await?;
        let mut ready = BTreeSet::new();
        loop {
            let pod = watch.event().await?["object"].take();
            let is_old = pod["metadata"]["uid"] == self.pod["metadata"]["uid"];
            if is_old && pod["metadata"]["deletionTimestamp"].is_string() {
                return Ok((pod, ready.len()));
            }
            if !is_old && is_true(&pod, "Ready") {
                ready.insert(text(&pod["metadata"]["uid"])?);
            }
        }
    }

    async fn drain(&self, suffix: &str) -> Result<()> {
        let node = format!("{}-{suffix}", self.name);
        let output = drain(&self.cluster.kubectl(), &[&node, "--grace-period=7"]).await?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// After a `Retry-After`, client-go repeats a call without returning to kubectl, which then overruns its timeout.
    async fn drain_times_out(&self, suffix: &str) -> Result<()> {
        let node = format!("{}-{suffix}", self.name);
        let output = drain(&self.cluster.kubectl(), &[&node, "--timeout=3s", "-v=6"]).await?;
        let log = String::from_utf8_lossy(&output.stderr);
        ensure!(log.contains("global timeout reached"), "{log}");
        let count = |words: [&str; 2]| {
            let has_words = |line: &&str| words.iter().all(|word| line.contains(word));
            log.lines().filter(has_words).count()
        };
        let calls = count(["POST", "/eviction"]);
        let shown = count(["error when evicting", "will retry after"]);
        ensure!(calls > 0 && calls == shown, "{calls} calls, {shown} shown: {log}");
        Ok(())
    }

    /// Acts as the interceptor of the pod.
    async fn intercept(&self) -> Result<()> {
        let path = format!(
            "{}/{}",
            requests_of(&self.name),
            text(&self.pod["metadata"]["uid"])?
        );
        eventually("the request", TIMEOUT, async || {
            self.host.get(&path).await?.expect(200).map(Some)
        })
        .await?;
        let actor = Actor {
            caller: self.cluster.host()?,
            name: INTERCEPTOR,
            path,
        };
        actor.begin("saving", &json!({})).await?;
        actor.complete().await
    }

    pub(crate) async fn remove(&self) -> Result<()> {
        let kubectl = self.cluster.kubectl();
        kubectl
            .ok(&["delete", "deployments,statefulsets", "--all", "-n", &self.name])
            .await?;
        kubectl
            .ok(&["delete", "nodes", "-l", &format!("pool={}", self.name)])
            .await
            .map(drop)
    }
}

#[tokio::test]
async fn kubectl_drain_gets_a_ready_replacement_first_and_its_grace_period() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let web = Workload::new(&cluster, "bridge-surge", "Deployment").await?;
    let (deleted, ready) = web.deletion_by(web.drain("a")).await?;
    assert_eq!(ready, 1, "ready replacements when the pod was evicted");
    assert_eq!(deleted["metadata"]["deletionGracePeriodSeconds"], 7);
    web.remove().await
}

#[tokio::test]
async fn each_kubectl_drain_evicts_the_pod_of_a_stateful_set_once() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut web = Workload::new(&cluster, "bridge-stateful", "StatefulSet").await?;
    for (drains, from, to) in [(1, "a", "b"), (2, "b", "a")] {
        let to = format!("{}-{to}", web.name);
        cluster.kubectl().ok(&["uncordon", &to]).await?;
        tokio::try_join!(web.drain(from), web.intercept())?;
        web.pod = web.next_pod().await?;
        assert_eq!(web.pod["spec"]["nodeName"], to);
        let requests = web.host.get(&requests_of(&web.name)).await?.expect(200)?;
        assert_eq!(requests["items"].as_array().map(Vec::len), Some(drains));
    }
    web.drain_times_out("a").await?;
    web.remove().await
}
