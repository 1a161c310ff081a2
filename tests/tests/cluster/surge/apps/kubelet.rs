//! Plays the kubelet and the application for pods that are not ready at once. kwok starts only pending pods, so a scheduling
//! gate holds each pod until its phase is Running.

use std::time::Duration;

use anyhow::Result;
use drydock_machinery::clock::{Clock as _, SystemClock};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::App;
use crate::fixture::{Api, Build as _, Scope, is_terminating, is_true, name, object, path, path_of, text};

const POLL: Duration = Duration::from_millis(300);

/// Dropping it stops it.
pub(super) struct Kubelet(JoinHandle<()>);

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Kubelet {
    /// The first `replicas` pods have had their time to start already.
    pub(super) fn start(scope: &Scope, app: App, replicas: usize) -> Self {
        let mut state = State {
            api: Api::clone(scope),
            namespace: scope.name.clone(),
            app,
            old_pods: replicas,
            holder: None,
            transitions: 0,
        };
        Self(tokio::spawn(async move {
            loop {
                // A pod can be deleted between two calls. The next pass sees that.
                if let Err(error) = Box::pin(state.sync()).await {
                    eprintln!("the kubelet of {}: {error:#}", state.namespace);
                }
                tokio::time::sleep(POLL).await;
            }
        }))
    }
}

struct State {
    api: Api,
    namespace: String,
    app: App,
    old_pods: usize,
    holder: Option<String>,
    transitions: u32,
}

fn conditions(ready: &str, started: Timestamp, now: Timestamp) -> Value {
    json!([
        {"type": "PodScheduled", "status": "True", "lastTransitionTime": started},
        {"type": "Ready", "status": ready, "lastTransitionTime": now},
    ])
}

fn start_time(pod: &Value) -> Result<Timestamp> {
    Ok(text(&pod["status"]["startTime"])?.parse()?)
}

impl State {
    async fn sync(&mut self) -> Result<()> {
        let mut running = Vec::new();
        for pod in self.api.list(&path("Pod", &self.namespace, "")).await? {
            if pod["spec"]["schedulingGates"].is_array() {
                self.set_status(&pod, json!({"phase": "Running"})).await?;
                let open = json!({"spec": {"schedulingGates": null}});
                self.api.patch(&path_of(&pod), open).await?;
            } else if pod["status"]["startTime"].is_string() && !is_terminating(&pod) {
                running.push(pod);
            } else if pod["spec"]["nodeName"].is_string() && !is_terminating(&pod) {
                self.run(&pod).await?;
            }
        }
        if self.app.has_lease() {
            self.elect(&running).await?;
        }
        let now = SystemClock.now();
        for pod in &running {
            let started = start_time(pod)?;
            let may_serve = self.app != App::Leader || self.holder.as_deref() == Some(name(pod));
            if may_serve && started + self.app.start() <= now && !is_true(pod, "Ready") {
                let status = json!({"conditions": conditions("True", started, now)});
                self.set_status(pod, status).await?;
            }
        }
        Ok(())
    }

    async fn run(&mut self, pod: &Value) -> Result<()> {
        let now = SystemClock.now();
        let started = if self.old_pods > 0 {
            now - self.app.start()
        } else {
            now
        };
        let container = json!({
            "name": "main", "image": "main", "imageID": "", "ready": false, "restartCount": 0, "started": true,
            "state": {"running": {"startedAt": started}},
        });
        let status = json!({
            "startTime": started, "containerStatuses": [container], "conditions": conditions("False", now, now),
        });
        self.set_status(pod, status).await?;
        self.old_pods = self.old_pods.saturating_sub(1);
        Ok(())
    }

    /// The first holder, whose node is drained, has led since its start. Later ones are far from it.
    async fn elect(&mut self, running: &[Value]) -> Result<()> {
        if running
            .iter()
            .any(|pod| self.holder.as_deref() == Some(name(pod)))
        {
            return Ok(());
        }
        let is_first = self.holder.is_none();
        let mut candidates = running.to_vec();
        candidates.sort_by_key(|pod| pod["spec"]["nodeName"].to_string());
        let (pod, acquired) = match (candidates.first(), candidates.last()) {
            (Some(pod), _) if is_first => (pod, start_time(pod)?),
            (_, Some(pod)) if !is_first => (pod, SystemClock.now()),
            _ => return Ok(()),
        };
        self.transitions += 1;
        let lease = object("Lease", "leader").namespace(&self.namespace).spec(json!({
            "holderIdentity": format!("{}_1", name(pod)),
            "acquireTime": format!("{acquired:.6}"),
            "leaseTransitions": self.transitions,
        }));
        self.api.apply(lease).await?;
        self.holder = Some(name(pod).to_owned());
        Ok(())
    }

    async fn set_status(&self, pod: &Value, status: Value) -> Result<()> {
        let patch = Value::from_iter([("status", status)]);
        self.api
            .patch(&format!("{}/status", path_of(pod)), patch)
            .await
            .map(drop)
    }
}
