//! A namespace with one workload `web`, and a watch of its pods. No scheduler places them: a pod starts when the scene
//! binds it, so no step depends on timing.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Result, bail, ensure};
use drydock_tests::calls::{APPLY_PATCH, Caller, MERGE_PATCH};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, NAMESPACE};
use futures_util::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::fixture::{TIMEOUT, eviction_request, is_true, requests_of, text};

pub(super) const NODE: &str = "surge";
pub(super) const SURGE: &str = "evictionrequest.coordination.k8s.io/surge";
pub(super) const SURGE_TIMEOUT: &str = "evictionrequest.coordination.k8s.io/surge-timeout";
pub(super) const MARK: &str = "evictionrequest.coordination.k8s.io/surged";
/// The pod that ends the watch.
const LAST: &str = "last";

pub(super) struct Scene<'a> {
    pub(super) plane: &'a ControlPlane,
    pub(super) host: Caller,
    pub(super) name: String,
    /// After each event: how many pods that are not terminating are ready, and how many exist.
    history: JoinHandle<Result<Vec<(usize, usize)>>>,
}

pub(super) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub(super) fn workload(replicas: usize) -> Value {
    json!({"spec": {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"schedulerName": "nobody", "containers": [{"name": "main", "image": "main"}]},
        },
    }})
}

pub(super) fn autoscaler_of(kind: &str, max: usize) -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": kind, "name": "web"});
    json!({
        "metadata": {"annotations": {SURGE: "true"}},
        "spec": {"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": max},
    })
}

fn api_version(kind: &str) -> &'static str {
    match kind {
        "Deployment" | "ReplicaSet" | "StatefulSet" => "apps/v1",
        "HorizontalPodAutoscaler" => "autoscaling/v2",
        "PodDisruptionBudget" => "policy/v1",
        _ => "v1",
    }
}

impl<'a> Scene<'a> {
    pub(super) async fn new(plane: &'a ControlPlane, name: &str) -> Result<Self> {
        let host = Caller::new(plane.raw_client(Some(&plane.pki().admin))?);
        host.post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))
            .await?
            .expect(201)?;
        let mut events = watcher(
            Api::<Pod>::namespaced(plane.client().await?, name),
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
        let scene = Self {
            plane,
            host,
            name: name.to_owned(),
            history,
        };
        scene
            .shows(&scene.path("ServiceAccount", "default"), "uid")
            .await?;
        Ok(scene)
    }

    pub(super) fn path(&self, kind: &str, name: &str) -> String {
        let version = api_version(kind);
        let root = if version == "v1" { "api" } else { "apis" };
        let path = format!(
            "/{root}/{version}/namespaces/{}/{}s/{name}",
            self.name,
            kind.to_lowercase()
        );
        path.trim_end_matches('/').to_owned()
    }

    /// Applies the object `web` by force, as Flux and Argo CD do.
    pub(super) async fn apply(&self, kind: &str, mut object: Value) -> Result<Value> {
        object["apiVersion"] = json!(api_version(kind));
        object["kind"] = json!(kind);
        object["metadata"]["name"] = json!("web");
        let path = format!("{}?fieldManager=gitops&force=true", self.path(kind, "web"));
        let response = self.host.patch(&path, APPLY_PATCH, &object).await?;
        response.expect(201).or_else(|_| response.expect(200))
    }

    pub(super) async fn patch(&self, kind: &str, name: &str, patch: Value) -> Result<Value> {
        self.host
            .patch(&self.path(kind, name), MERGE_PATCH, &patch)
            .await?
            .expect(200)
    }

    pub(super) async fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        eventually(path, TIMEOUT * 2, async || {
            let object = self.host.get(path).await?.expect(200)?;
            ensure!(holds(&object), "{object}");
            Ok(Some(object))
        })
        .await
    }

    pub(super) async fn shows(&self, path: &str, words: &str) -> Result<Value> {
        self.until(path, |object| object.to_string().contains(words))
            .await
    }

    pub(super) async fn warned(&self, reason: &str, words: &str) -> Result<()> {
        let path = format!(
            "{}?fieldSelector=type%3DWarning,reason%3D{reason}",
            self.path("Event", "")
        );
        self.shows(&path, words).await.map(drop)
    }

    /// Waits until the controller has lost a permission.
    pub(super) async fn is_denied(&self, verb: &str, resource: &str) -> Result<()> {
        let user = format!("--as=system:serviceaccount:{NAMESPACE}:drydock-controller");
        eventually("the denial", TIMEOUT, async || {
            let output = self
                .plane
                .kubectl(&["auth", "can-i", verb, resource, &user])
                .await?;
            Ok(output.stdout.starts_with(b"no").then_some(()))
        })
        .await
    }

    /// Starts the pods that wait for it. Returns all pods.
    pub(super) async fn start_pods(&self) -> Result<Vec<Value>> {
        let mut list = self.host.get(&self.path("Pod", "")).await?.expect(200)?;
        let pods: Vec<Value> = serde_json::from_value(list["items"].take())?;
        for pod in &pods {
            if pod["spec"]["nodeName"].is_null() && pod["spec"]["schedulerName"] == "nobody" {
                let binding = json!({"metadata": {"name": name(pod)}, "target": {"name": NODE}});
                self.host.post(&self.path("Binding", ""), &binding).await?;
            }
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
            };
            ensure!(pods.len() == replicas && pods.iter().all(is_settled), "{}", json!(pods));
            Ok(Some(pods))
        })
        .await
    }

    /// Creates a workload, and waits until its status shows all pods.
    pub(super) async fn create(
        &self,
        kind: &str,
        replicas: usize,
        change: impl FnOnce(&mut Value),
    ) -> Result<Vec<Value>> {
        let mut object = workload(replicas);
        change(&mut object);
        self.apply(kind, object).await?;
        let pods = self.settled(replicas).await?;
        self.until(&self.path(kind, "web"), |object| {
            object["status"]["availableReplicas"] == replicas
        })
        .await?;
        Ok(pods)
    }

    pub(super) async fn deploy(
        &self,
        replicas: usize,
        change: impl FnOnce(&mut Value),
    ) -> Result<Vec<Value>> {
        self.create("Deployment", replicas, change).await
    }

    pub(super) async fn protect(&self, limit: &str, pods: usize) -> Result<()> {
        let budget = json!({"spec": {limit: pods, "selector": {"matchLabels": {"app": "web"}}}});
        self.apply("PodDisruptionBudget", budget).await.map(drop)
    }

    pub(super) fn request_of(&self, pod: &Value) -> Result<String> {
        Ok(format!(
            "{}/{}",
            requests_of(&self.name),
            text(&pod["metadata"]["uid"])?
        ))
    }

    pub(super) async fn request(&self, pod: &Value) -> Result<()> {
        let request = eviction_request(&self.name, name(pod), &text(&pod["metadata"]["uid"])?);
        self.host
            .post(&requests_of(&self.name), &request)
            .await?
            .expect(201)
            .map(drop)
    }

    pub(super) async fn cancel(&self, pod: &Value) -> Result<()> {
        let nobody = json!({"spec": {"requesters": []}});
        self.host
            .patch(&self.request_of(pod)?, MERGE_PATCH, &nobody)
            .await?
            .expect(200)
            .map(drop)
    }

    pub(super) async fn reports(&self, pod: &Value, words: &str) -> Result<()> {
        self.shows(&self.request_of(pod)?, words).await.map(drop)
    }

    /// Creates a Deployment, and returns a pod of it whose replacement waits to be started.
    pub(super) async fn surging(&self, replicas: usize) -> Result<Value> {
        let pod = self.deploy(replicas, |_| {}).await?.remove(0);
        self.request(&pod).await?;
        self.reports(&pod, "Waiting for the replacement web-").await?;
        Ok(pod)
    }

    /// Starts pods until this one is evicted, with these words in its request.
    pub(super) async fn evicted(&self, pod: &Value, words: &str) -> Result<()> {
        let status = eventually("the eviction", TIMEOUT * 2, async || {
            self.start_pods().await?;
            let request = self.host.get(&self.request_of(pod)?).await?.expect(200)?;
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
        let last = json!({"metadata": {"name": LAST}, "spec": workload(0)["spec"]["template"]["spec"]});
        eventually("the last pod", TIMEOUT, async || {
            self.host
                .post(&self.path("Pod", ""), &last)
                .await?
                .expect(201)
                .map(Some)
        })
        .await?;
        let history = self.history.await??;
        let mut running = history.iter().skip_while(|(ready, _)| ready < bounds.start());
        ensure!(
            running.all(|(ready, all)| bounds.contains(ready) && bounds.contains(all)),
            "{history:?}"
        );
        Ok(())
    }
}
