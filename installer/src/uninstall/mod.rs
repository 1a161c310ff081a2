//! `uninstall`: stops Drydock and removes what deleting its manifests would leave. Every step can be repeated.

mod agents;
mod decide;
mod lease;
mod marks;
mod store;
mod workloads;

use std::time::Duration;

use drydock_drain::rollout::Marks;
use drydock_machinery::clock::{Clock, SystemClock};
use drydock_machinery::node_release::Mark;
use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, PartialObjectMeta};
use tokio::time::{Instant, sleep};

pub(crate) use self::lease::finish_earlier;
use crate::args::UninstallFlags;
use crate::host::{self, Host};
use crate::{CONTROLLER, Error, INSTALLER, certificates, registration};

const POLL: Duration = Duration::from_millis(500);
/// More than the pods' grace period. A pod on an unreachable node never goes.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
const CONCURRENT_WRITES: usize = 16;

pub(crate) async fn run(host: &Host, flags: &UninstallFlags) -> Result<(), Error> {
    if registration::is_served_by_another(host).await? {
        tracing::warn!(
            "another installation serves Drydock's API: leaving its maintenances, nodes and pods alone"
        );
        stop_writers(host).await?;
        registration::unregister(host).await?;
        return certificates::delete_generated(host).await;
    }
    check_idle(host, flags).await?;
    stop_writers(host).await?;

    let now = SystemClock.now();
    lease::take(host, now).await?;
    let mark = match store::purge(host, now, |_| true).await {
        Ok(()) => {
            lease::delete(host).await?;
            Mark::Remove
        }
        Err(error) => {
            tracing::warn!(
                "{error}. The Lease {CONTROLLER} stays, so that a reinstall on the same data resumes no drain"
            );
            // For data that outlives the namespace, and with it the Lease.
            Mark::Set
        }
    };
    // A failure of one of these is no reason to leave the rest behind.
    [
        marks::release_nodes(host, mark).await,
        marks::remove_node_conditions(host).await,
        marks::patch_nodes(host, |node| Marks::default().patch(node)).await,
        Box::pin(agents::stop(host)).await,
        marks::patch_nodes(host, agents::removal).await,
        registration::unregister(host).await,
        marks::clean_pods(host).await,
        Box::pin(workloads::restore_pods(host)).await,
        Box::pin(workloads::restore_autoscalers(host)).await,
        certificates::delete_generated(host).await,
    ]
    .into_iter()
    .collect()
}

/// Refuses, or ends the rollouts and maintenances, as the flags say.
async fn check_idle(host: &Host, flags: &UninstallFlags) -> Result<(), Error> {
    let activity = store::activity(host).await;
    let held = marks::nodes(host, Mark::Keep).await?;
    if !flags.force
        && let Some(refusal) = decide::refusal(activity.as_ref(), &held, flags.return_nodes, &host.namespace)
    {
        return Err(Error::Blocked(refusal));
    }
    if !flags.return_nodes || activity.is_err() {
        return Ok(());
    }
    let remaining = wait(flags.timeout.unsigned_abs(), async || {
        let activity = store::activity(host).await?;
        store::cancel(host, &activity.rollouts).await?;
        store::complete(host, &activity.completable()).await?;
        Ok(activity.describe())
    });
    match remaining.await {
        Some(remaining) if !flags.force => Err(Error::Blocked(decide::timeout(
            flags.timeout,
            &remaining,
            &host.namespace,
        ))),
        _ => Ok(()),
    }
}

/// Deletes what would undo the cleanup. An upgrade or a reinstall creates it again.
async fn stop_writers(host: &Host) -> Result<(), Error> {
    if let Some(webhook) = registration::own_webhook(host).await? {
        host::delete(&host.all(), &webhook).await?;
    }
    let names = [INSTALLER, CONTROLLER];
    for name in names {
        host::delete_with(&host.own::<Deployment>(), name, &DeleteParams::background()).await?;
    }
    let writer = |pod: PartialObjectMeta<Pod>| {
        let is_writer = names.contains(&pod.labels().get("app.kubernetes.io/name")?.as_str())
            && pod
                .owner_references()
                .iter()
                .any(|owner| owner.kind == "ReplicaSet");
        is_writer.then(|| pod.name_any())
    };
    if let Some(pods) = wait(STOP_TIMEOUT, async || {
        Ok(host::list(&host.own(), writer).await?.join(", "))
    })
    .await
    {
        tracing::warn!("continuing although pods have not terminated: {pods}");
    }
    Ok(())
}

/// Polls until `remaining` is empty. After the timeout it returns the last text or error.
async fn wait(timeout: Duration, remaining: impl AsyncFn() -> Result<String, Error>) -> Option<String> {
    let started = Instant::now();
    loop {
        let text = remaining().await.unwrap_or_else(|error| error.to_string());
        if text.is_empty() {
            return None;
        }
        if started.elapsed() >= timeout {
            return Some(text);
        }
        sleep(POLL).await;
    }
}

/// Writes to several objects at a time, skipping those that are gone.
async fn for_each<T>(items: &[T], write: impl AsyncFn(&T) -> Result<(), Error>) -> Result<(), Error> {
    stream::iter(items)
        .map(|item| write(item))
        .buffer_unordered(CONCURRENT_WRITES)
        .map(|outcome| host::found(outcome).map(drop))
        .try_collect()
        .await
}
