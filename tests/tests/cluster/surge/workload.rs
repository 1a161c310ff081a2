//! A scope with one workload `web`, and a watch of its pods. No scheduler places them: a pod starts when the test binds it, so
//! no step depends on timing.

use std::collections::BTreeMap;
use std::ops::{Deref, RangeInclusive};

use anyhow::{Result, bail, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::ControlPlane;
use futures_util::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::runtime::watcher::{Config, Event, watcher};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::fixture::{
    Api, Build as _, SURGE, Scope, TIMEOUT, is_true, name, node, object, path_of, pod, request_of, texts,
    workload,
};

pub(super) const SURGE_TIMEOUT: &str = "evictionrequest.coordination.k8s.io/surge-timeout";
pub(super) const MARK: &str = "evictionrequest.coordination.k8s.io/surged";
/// The pod that ends the watch.
const LAST: &str = "last";

pub(super) struct Workload {
    scope: Scope,
    /// After each event: how many pods that are not terminating are ready, and how many exist.
    history: JoinHandle<Result<Vec<(usize, usize)>>>,
}

impl Deref for Workload {
    type Target = Scope;

    fn deref(&self) -> &Scope {
        &self.scope
    }
}

/// The workload `web`.
pub(super) fn web(kind: &str, replicas: usize) -> Value {
    workload(kind, "web", replicas).unscheduled()
}

pub(super) fn autoscaler_of(kind: &str, max: usize) -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": kind, "name": "web"});
    let spec = json!({"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": max});
    object("HorizontalPodAutoscaler", "web")
        .annotation(SURGE, "true")
        .spec(spec)
}

impl Workload {
    /// A scope with one node of the same name.
    pub(super) async fn new(plane: &ControlPlane, name: &str) -> Result<Self> {
        let scope = Api::new(plane)?.slow().scope(name).await?;
        scope.add_node(node(name)).await?;
        let mut events = watcher(
            kube::Api::<Pod>::namespaced(plane.client().await?, name),
            Config::default(),
        )
        .boxed();
        while !matches!(events.try_next().await?, Some(Event::InitDone)) {}
        let history = tokio::spawn(async move {
            let (mut pods, mut history) = (BTreeMap::new(), Vec::new());
            loop {
                match events.try_next().await? {
                    Some(Event::Apply(pod)) if pod.name_any() == LAST => return Ok(history),
                    Some(Event::Apply(pod)) if pod.metadata.deletion_timestamp.is_none() => {
                        pods.insert(pod.uid(), is_true(&json!(pod), "Ready"))
                    }
                    Some(Event::Apply(pod) | Event::Delete(pod)) => pods.remove(&pod.uid()),
                    _ => bail!("the watch has a gap"),
                };
                history.push((pods.values().filter(|is_ready| **is_ready).count(), pods.len()));
            }
        });
        Ok(Self { scope, history })
    }

    /// Patches the object `web` of a kind.
    pub(super) async fn change(&self, kind: &str, patch: Value) -> Result<Value> {
        self.patch(&self.path(kind, "web"), patch).await
    }

    pub(super) async fn warned(&self, reason: &str, words: &str) -> Result<()> {
        let path = format!(
            "{}?fieldSelector=type%3DWarning,reason%3D{reason}",
            self.path("Event", "")
        );
        self.shows(&path, words).await.map(drop)
    }

    /// Starts the pod, if it waits for that.
    pub(super) async fn start_pod(&self, pod: &Value) -> Result<()> {
        if pod["spec"]["nodeName"].is_null() && pod["spec"]["schedulerName"] == "nobody" {
            let binding = json!({"metadata": {"name": name(pod)}, "target": {"name": self.name}});
            self.caller.post(&self.path("Binding", ""), &binding).await?;
        }
        Ok(())
    }

    /// Starts the pods that wait for it. Returns all pods.
    pub(super) async fn start_pods(&self) -> Result<Vec<Value>> {
        let pods = self.pods().await?;
        for pod in &pods {
            self.start_pod(pod).await?;
        }
        Ok(pods)
    }

    /// Starts pods until exactly these many exist, all ready, owned as usual and without a mark.
    pub(super) async fn settled(&self, replicas: usize) -> Result<Vec<Value>> {
        eventually(&format!("{replicas} pods"), TIMEOUT * 2, async || {
            let pods = self.start_pods().await?;
            let is_settled = |pod: &Value| {
                let metadata = &pod["metadata"];
                let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
                let owners: Vec<_> = owners.filter(|owner| owner["kind"] != "ConfigMap").collect();
                matches!(owners[..], [owner] if owner["kind"] != "Deployment" && owner["blockOwnerDeletion"] == true)
                    && is_true(pod, "Ready")
                    && metadata["deletionTimestamp"].is_null()
                    && !metadata.to_string().contains(MARK)
                    && !metadata.to_string().contains("deletion-cost")
                    && !metadata.to_string().contains("k8s.io/do-not-disrupt")
            };
            ensure!(pods.len() == replicas && pods.iter().all(is_settled), "{}", json!(pods));
            Ok(Some(pods))
        })
        .await
    }

    /// Applies a workload, waits until its status shows all pods, and returns them.
    pub(super) async fn deploy(&self, workload: Value) -> Result<Vec<Value>> {
        let workload = self.apply(workload).await?;
        let replicas = &workload["spec"]["replicas"];
        let pods = self.settled(serde_json::from_value(replicas.clone())?).await?;
        self.until(&path_of(&workload), |it| {
            it["status"]["availableReplicas"] == *replicas
        })
        .await?;
        Ok(pods)
    }

    /// Applies a workload, and requests the eviction of its first pod, which it returns.
    pub(super) async fn requested(&self, workload: Value) -> Result<Value> {
        let pod = self.deploy(workload).await?.remove(0);
        self.request_eviction(&pod).await?;
        Ok(pod)
    }

    pub(super) async fn cancel(&self, pod: &Value) -> Result<()> {
        self.patch(&request_of(pod), json!({"spec": {"requesters": []}}))
            .await
            .map(drop)
    }

    pub(super) async fn reports(&self, pod: &Value, words: &str) -> Result<()> {
        self.shows(&request_of(pod), words).await.map(drop)
    }

    /// Creates a Deployment, and returns a pod of it whose replacement waits to be started.
    pub(super) async fn surging(&self, replicas: usize) -> Result<Value> {
        let pod = self.requested(web("Deployment", replicas)).await?;
        self.reports(&pod, "Waiting for the replacement web-").await?;
        Ok(pod)
    }

    /// Waits until the replacement is gone, and the pod is the only one again.
    pub(super) async fn stays(&self, pod: &Value) -> Result<Value> {
        let is_alone = |list: &Value| texts(&list["items"], "/metadata/name") == [name(pod)];
        Ok(self.until(&self.path("Pod", ""), is_alone).await?["items"][0].take())
    }

    /// Starts pods until this one is evicted, with these words in its request.
    pub(super) async fn evicted(&self, pod: &Value, words: &str) -> Result<()> {
        let status = eventually("the eviction", TIMEOUT * 2, async || {
            self.start_pods().await?;
            let request = self.get(&request_of(pod)).await?;
            ensure!(is_true(&request, "Evicted"), "{}", request["status"]);
            Ok(Some(request["status"].to_string()))
        })
        .await?;
        ensure!(status.contains(words), "{status}");
        Ok(())
    }

    /// Checks the end state. From the first time that the lower bound of pods was ready, never fewer were, and never more
    /// than the upper bound existed.
    pub(super) async fn ends(self, replicas: usize, bounds: RangeInclusive<usize>) -> Result<()> {
        self.settled(replicas).await?;
        let last = async || self.create(pod(LAST).unscheduled()).await.map(Some);
        eventually("the last pod", TIMEOUT, last).await?;
        let history = self.history.await??;
        let mut running = history.iter().skip_while(|(ready, _)| ready < bounds.start());
        ensure!(
            running.all(|(ready, all)| bounds.contains(ready) && bounds.contains(all)),
            "{history:?}"
        );
        Ok(())
    }
}
