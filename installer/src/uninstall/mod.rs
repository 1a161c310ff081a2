//! `uninstall`: stops Drydock and removes what deleting its manifests would leave. Every step can be repeated.

mod agents;
mod autoscalers;
mod decide;
mod hooks;
mod lease;
mod marks;
mod pods;
mod steps;
mod store;

use drydock_drain::maintenance::node_release::Mark;
use drydock_drain::nodes::node_conditions;
use drydock_drain::rollout::RolloutNodeMetadata;
use drydock_machinery::clock::{Clock, SystemClock};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, PartialObjectMeta};

pub(crate) use self::lease::finish_earlier;
use self::steps::{STOP_TIMEOUT, await_connection, wait};
use crate::args::UninstallFlags;
use crate::host::{self, Host};
use crate::{CONTROLLER, Error, INSTALLER, certificates, registered};

pub(crate) async fn run(host: &Host, flags: &UninstallFlags) -> Result<(), Error> {
    await_connection(host).await?;
    if registered::is_served_by_another(host).await? {
        tracing::warn!(
            "another installation serves Drydock's API: skipping the cleanup of maintenances, nodes and pods"
        );
        delete_webhooks(host).await?;
        stop_writers(host).await?;
        registered::unregister(host).await?;
        return certificates::delete_generated(host).await;
    }
    check_idle(host, flags).await?;
    delete_webhooks(host).await?;
    Box::pin(hooks::take_back(host)).await;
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
                "{error}. The Lease {CONTROLLER} is kept, so that a reinstall on the same data does not resume drains"
            );
            // For data that outlives the namespace, and with it the Lease.
            Mark::Set
        }
    };
    // A failure of one of these is no reason to leave the rest behind. The most urgent come first, since the Job has a deadline.
    [
        Box::pin(pods::reattach(host)).await,
        marks::release_nodes(host, mark).await,
        Box::pin(pods::remove_gates(host)).await,
        marks::remove_conditions(host, node_conditions::removal).await,
        marks::patch_nodes(host, |node| RolloutNodeMetadata::default().patch(node)).await,
        marks::patch_nodes(host, drydock_drain::autoscalers::scale_down::removal).await,
        Box::pin(agents::stop(host)).await,
        marks::patch_nodes(host, agents::removal).await,
        marks::remove_conditions(host, agents::condition_removal).await,
        marks::patch_nodes(host, drydock_drain::nodes::bridge_removal).await,
        registered::unregister(host).await,
        Box::pin(pods::restore_all(host)).await,
        Box::pin(autoscalers::restore(host)).await,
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

/// From here on, the evictions of other programs create no requests.
async fn delete_webhooks(host: &Host) -> Result<(), Error> {
    for webhooks in Box::pin(registered::own_webhooks(host)).await? {
        webhooks.delete(host).await?;
    }
    Ok(())
}

/// Deletes what would undo the cleanup, and then the recorder's Lease. An upgrade or a reinstall creates it again.
async fn stop_writers(host: &Host) -> Result<(), Error> {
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
    lease::delete_recorders(host).await;
    Ok(())
}
