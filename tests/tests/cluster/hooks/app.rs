//! An application with a hook, and its owner.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use anyhow::{Result, ensure};
use drydock_tests::calls::Caller;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::NAMESPACE;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, POOL, Scope, TIMEOUT, condition, is_blocked_by, is_terminating, is_true, name, node,
    object, path_of, request_of, text, workload,
};

/// The name of the workload, of its hook and of its CronJob.
pub(crate) const DB: &str = "db";

pub(crate) struct App {
    scope: Scope,
    /// Has the role `edit` in the namespace, and nothing else.
    pub(crate) tenant: Caller,
    /// A revision from before the first eviction.
    since: String,
}

impl Deref for App {
    type Target = Scope;

    fn deref(&self) -> &Scope {
        &self.scope
    }
}

pub(crate) fn hook(name: &str, spec: Value) -> Value {
    let base = json!({"podSelector": {"matchLabels": {"app": DB}}, "timeoutSeconds": 600});
    object("EvictionHook", name).spec(base).spec(spec)
}

pub(super) fn job_hook(spec: Value) -> Value {
    hook(DB, json!({"job": {"fromCronJob": DB}})).spec(spec)
}

pub(super) fn members(count: usize) -> Value {
    workload("StatefulSet", DB, count).spec(json!({"podManagementPolicy": "Parallel"}))
}

fn binding(role: &str, subject: &Value) -> Value {
    let reference = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role});
    object("RoleBinding", role).with(json!({"roleRef": reference, "subjects": [subject]}))
}

impl App {
    /// Adds the node `NAME-a` and the tenant.
    pub(crate) async fn new(cluster: &Cluster, scope: Scope) -> Result<Self> {
        let user = format!("{}-owner", scope.name);
        scope.add_node(node(&format!("{}-a", scope.name))).await?;
        scope
            .create(binding("edit", &json!({"kind": "User", "name": user})))
            .await?;
        let tenant = cluster.host()?.with_header("impersonate-user", &user)?;
        let hooks = scope.path("EvictionHook", "");
        eventually("the tenant's role", TIMEOUT, async || {
            tenant.get(&hooks).await?.expect(200).map(Some)
        })
        .await?;
        Ok(Self {
            scope,
            tenant,
            since: String::new(),
        })
    }

    /// Runs the pods of a workload on `NAME-a`, adds the empty node `NAME-b`, and returns the pods by name.
    pub(super) async fn deploy(&mut self, workload: Value) -> Result<Vec<Value>> {
        let count = serde_json::from_value(workload["spec"]["replicas"].clone())?;
        self.create(workload).await?;
        let pods = self.ready_pods(count).await?;
        self.add_node(node(&self.node("b"))).await?;
        self.since = text(&self.get(&self.path("Pod", "")).await?["metadata"]["resourceVersion"])?;
        Ok(pods)
    }

    pub(crate) fn node(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    /// Creates an object as the tenant, and returns its path.
    pub(super) async fn own(&self, object: Value) -> Result<String> {
        let collection = self.path(&text(&object["kind"])?, "");
        Ok(path_of(
            &self.tenant.post(&collection, &object).await?.expect(201)?,
        ))
    }

    /// Creates a hook as the tenant, and waits until the controller accepts it.
    pub(crate) async fn install(&self, hook: Value) -> Result<String> {
        let path = self.own(hook).await?;
        self.becomes(&path, "Accepted").await?;
        Ok(path)
    }

    /// The CronJob. kwok completes a pod that is scheduled, so a test that ends the Jobs itself names no scheduler.
    pub(super) fn cron_job(&self, scheduler: &str) -> Value {
        let pod = json!({
            "restartPolicy": "Never", "schedulerName": scheduler, "containers": [{"name": "main", "image": "main"}],
            "nodeSelector": {POOL: self.name}, "tolerations": [{"key": POOL, "operator": "Exists"}],
        });
        object("CronJob", DB).spec(json!({
            "schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": {"backoffLimit": 0, "template": {"spec": pod}}},
        }))
    }

    /// What the namespace's administrator does.
    pub(super) async fn allow_jobs(&self) -> Result<()> {
        let controller =
            json!({"kind": "ServiceAccount", "name": "drydock-controller", "namespace": NAMESPACE});
        self.create(binding("drydock-job-runner", &controller))
            .await
            .map(drop)
    }

    /// Installs a Job hook with its CronJob and permission.
    pub(super) async fn install_job(&self, scheduler: &str, spec: Value) -> Result<String> {
        self.allow_jobs().await?;
        self.own(self.cron_job(scheduler)).await?;
        self.install(job_hook(spec)).await
    }

    /// Waits until the hook is not accepted for this reason.
    pub(super) async fn rejects(&self, hook: &str, reason: &str) -> Result<()> {
        let has_reason = |hook: &Value| condition(hook, "Accepted").is_ok_and(|it| it["reason"] == reason);
        self.until(hook, has_reason).await.map(drop)
    }

    /// Waits until the pod's request is blocked for this reason, with a message that has these words.
    pub(super) async fn blocked(&self, pod: &Value, reason: &str, words: &str) -> Result<Value> {
        let says = |request: &Value| {
            is_blocked_by(request, reason)
                && condition(request, "Blocked").is_ok_and(|it| it["message"].to_string().contains(words))
        };
        self.until(&request_of(pod), says).await
    }

    pub(crate) async fn evicted(&self, pod: &Value) -> Result<Value> {
        self.becomes(&request_of(pod), "Evicted").await
    }

    /// Fails if the pod is gone or terminating.
    pub(crate) async fn stays(&self, pod: &Value) -> Result<()> {
        let now = self.get(&path_of(pod)).await?;
        ensure!(
            now["metadata"]["uid"] == pod["metadata"]["uid"] && !is_terminating(&now),
            "{now}"
        );
        Ok(())
    }

    /// Waits for the pending pod of a Job, and returns it.
    pub(super) async fn runner(&self) -> Result<Value> {
        eventually("the pod of a Job", TIMEOUT, async || {
            let mut pods = self.pods().await?.into_iter();
            Ok(pods.find(|pod| {
                pod["metadata"]["labels"]["job-name"].is_string()
                    && pod["status"]["phase"] == "Pending"
                    && !is_terminating(pod)
            }))
        })
        .await
    }

    /// Ends the pod of a Job as Succeeded or Failed.
    pub(super) async fn end(&self, runner: &Value, phase: &str) -> Result<()> {
        let status = format!("{}/status", path_of(runner));
        self.patch(&status, json!({"status": {"phase": phase}}))
            .await
            .map(drop)
    }

    /// Waits until no slot is left, and no Job but these many.
    pub(super) async fn is_clean(&self, jobs: usize) -> Result<()> {
        let is_idle = |hook: &Value| hook["status"]["slots"].is_null();
        let are_idle = |list: &Value| {
            list["items"]
                .as_array()
                .is_some_and(|all| all.iter().all(is_idle))
        };
        self.until(&self.path("EvictionHook", ""), are_idle).await?;
        let are_left = |list: &Value| list["items"].as_array().is_some_and(|all| all.len() == jobs);
        self.until(&self.path("Job", ""), are_left).await.map(drop)
    }

    /// The events of a kind since the workload was deployed.
    pub(super) async fn history(&self, kind: &str) -> Result<Vec<Value>> {
        let path = format!(
            "{}?watch=true&timeoutSeconds=2&resourceVersion={}",
            self.path(kind, ""),
            self.since
        );
        let (mut watch, mut events) = (self.caller.watch(&path).await?, Vec::new());
        while let Some(event) = watch.next().await? {
            ensure!(event["type"] != "ERROR", "{event}");
            events.push(event);
        }
        Ok(events)
    }

    /// The names of the members in the order of their evictions, having checked that `least` were ready at all times.
    pub(super) async fn evictions(&self, pods: &[Value], least: usize) -> Result<Vec<String>> {
        let uid = |pod: &Value| pod["metadata"]["uid"].to_string();
        let mut ready: BTreeMap<_, _> = pods.iter().map(|pod| (uid(pod), name(pod).to_owned())).collect();
        let is_original = |pod: &Value| pods.iter().any(|original| uid(original) == uid(pod));
        let (mut deleted, mut order) = (BTreeSet::new(), Vec::new());
        for event in self.history("Pod").await? {
            let pod = &event["object"];
            if pod["metadata"]["labels"]["app"] != DB {
                continue;
            }
            let is_deleted = is_terminating(pod) || event["type"] == "DELETED";
            // kwok may delete a pod twice, by name, and so remove a StatefulSet's successor before it starts.
            let has_served = ready.contains_key(&uid(pod));
            let is_stray = !has_served && !is_true(pod, "DisruptionTarget") && !is_original(pod);
            if is_deleted && !is_stray && deleted.insert(uid(pod)) {
                order.push(name(pod).to_owned());
            }
            if is_true(pod, "Ready") && !is_deleted {
                ready.insert(uid(pod), name(pod).to_owned());
            } else {
                ready.remove(&uid(pod));
            }
            ensure!(ready.len() >= least, "only {ready:?} were ready after {order:?}");
        }
        Ok(order)
    }
}
