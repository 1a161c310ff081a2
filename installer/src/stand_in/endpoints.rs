//! Keeps the endpoints of the stand-in's Service to the installers that run.
//!
//! Installers are unready during an outage, so the Service ignores readiness and selects a label instead. Each pod sets its own.
//! While requests fail, it also removes that of the others: one that runs sets it again, and one on a dead node cannot.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{ListParams, PartialObjectMeta, Patch};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::host::{self, Host};
use crate::{Error, INSTALLER};

const LABEL: &str = "installer.drydock.local/stand-in";
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct State {
    /// Whether this pod has a certificate for the stand-in.
    pub(super) can_serve: bool,
    /// Whether requests through an `APIService` fail.
    pub(super) is_failing: bool,
}

/// Runs for ever. It does not wait for the reconciles, whose requests hang while a node is dead.
pub(super) async fn keep(host: &Host, pod: &str, mut states: watch::Receiver<State>) {
    let (mut next_purge, mut reported) = (Instant::now(), None);
    loop {
        let state = *states.borrow_and_update();
        let purge = state.can_serve && state.is_failing && Instant::now() >= next_purge;
        if purge {
            // The jitter keeps two pods from removing each other at the same moment every time.
            next_purge = Instant::now() + Duration::from_millis(fastrand::u64(10_000..15_000));
        }
        let error = reconcile(host, pod, state.can_serve, purge).await.err();
        let error = error.map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != reported) {
            tracing::warn!("{error}");
        }
        let is_busy = state.is_failing || error.is_some();
        reported = error;
        let interval = if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL };
        if let Ok(Err(_)) = timeout(interval, states.changed()).await {
            return;
        }
    }
}

async fn reconcile(host: &Host, pod: &str, can_serve: bool, purge: bool) -> Result<(), Error> {
    let members = members(host).await?;
    if members.iter().any(|member| member.name_any() == pod) != can_serve {
        set_label(host, pod, can_serve).await?;
    }
    for other in members.iter().map(ResourceExt::name_any) {
        if purge && other != pod {
            host::found(set_label(host, &other, false).await)?;
        }
    }
    Ok(())
}

/// Removes this pod from the Service, and returns whether another one stays in it.
pub(super) async fn leave(host: &Host, pod: &str) -> Result<bool, Error> {
    host::found(set_label(host, pod, false).await)?;
    let members = members(host).await?;
    Ok(members
        .iter()
        .any(|member| member.metadata.deletion_timestamp.is_none()))
}

async fn members(host: &Host) -> Result<Vec<PartialObjectMeta<Pod>>, Error> {
    let params = ListParams::default().labels(&format!("app.kubernetes.io/name={INSTALLER},{LABEL}"));
    let pods = host.own::<Pod>();
    Ok(host::call("list pods".to_owned(), pods.list_metadata(&params))
        .await?
        .items)
}

async fn set_label(host: &Host, pod: &str, is_set: bool) -> Result<(), Error> {
    let patch = json!({ "metadata": { "labels": { LABEL: is_set.then_some("true") } } });
    host::patch(&host.own::<Pod>(), pod, Patch::Merge(patch)).await
}
