//! Keeps the label that bars the controllers from a node that another program drains.
//!
//! The controllers cannot do that alone: while the label is on every node, none of them runs to remove it after an uncordon.
//! An installer needs no label, so it starts on the first node that returns.

use std::collections::BTreeSet;
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_drain::node_drain::cordoned_label::correction;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::Patch;
use kube::runtime::{WatchStreamExt as _, watcher};
use tokio::sync::Mutex;

use crate::Error;
use crate::host::{self, Host};

const CONCURRENT_WRITES: usize = 8;
/// Nodes are large, and the installer has little memory.
const PAGE: u32 = 100;
/// A policy may deny the write for one node for ever.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(20);
/// Well within the pod's grace period.
const LAST_PASS_TIMEOUT: Duration = Duration::from_secs(10);

/// The names of the nodes whose write has failed.
type Failed = Mutex<BTreeSet<String>>;

/// Runs for ever. A write that fails is repeated, and holds up no other node.
pub(crate) async fn keep(host: &Host) {
    let (api, failed) = (host.all::<Node>(), Failed::default());
    let watched = Api::all(host.watches.clone());
    tokio::join!(
        Box::pin(follow(&watched, &api, &failed)),
        Box::pin(retry(&api, &failed))
    );
}

async fn follow(watched: &Api<Node>, api: &Api<Node>, failed: &Failed) {
    let nodes = watched
        .clone()
        .watcher(watcher::Config::default().page_size(PAGE))
        .applied_objects();
    let watch = nodes.for_each_concurrent(CONCURRENT_WRITES, |node| async move {
        let node = match node {
            Ok(node) => node,
            Err(error) => return tracing::warn!("cannot watch nodes: {error}"),
        };
        // A conflict means that the watch brings a newer version.
        if let Err(error) = correct(api, &node).await
            && !error.is_conflict()
        {
            record(failed, node.name_any(), &error).await;
        }
    });
    Box::pin(watch).await;
}

async fn retry(api: &Api<Node>, failed: &Failed) {
    loop {
        tokio::time::sleep(WRITE_RETRY_DELAY).await;
        let names = std::mem::take(&mut *failed.lock().await);
        let writes = stream::iter(names).for_each_concurrent(CONCURRENT_WRITES, |name| async move {
            if let Err(error) = correct_latest(api, &name).await {
                record(failed, name, &error).await;
            }
        });
        writes.await;
    }
}

async fn record(failed: &Failed, node: String, error: &Error) {
    tracing::warn!(node, "cannot correct the node's label: {error}");
    failed.lock().await.insert(node);
}

/// Corrects the labels from a consistent list. The drain that stops this installer may leave no other one running, and the
/// watch may not have shown its cordon yet.
pub(crate) async fn last_pass(host: &Host) {
    let api = &host.all::<Node>();
    let pass = async {
        let names = host::list(api, |node| correction(&node).map(|_| node.name_any())).await?;
        let corrections = stream::iter(names).map(Ok);
        corrections
            .try_for_each_concurrent(CONCURRENT_WRITES, |name| async move {
                correct_latest(api, &name).await
            })
            .await
    };
    match tokio::time::timeout(LAST_PASS_TIMEOUT, Box::pin(pass)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!("cannot label drained nodes: {error}"),
        Err(_) => tracing::warn!("cannot label drained nodes within {LAST_PASS_TIMEOUT:?}"),
    }
}

async fn correct_latest(api: &Api<Node>, name: &str) -> Result<(), Error> {
    while let Some(node) = host::get(api, name).await? {
        match correct(api, &node).await {
            Err(error) if error.is_conflict() => {}
            other => return other,
        }
    }
    Ok(())
}

async fn correct(api: &Api<Node>, node: &Node) -> Result<(), Error> {
    let Some(patch) = correction(node) else {
        return Ok(());
    };
    host::found(host::patch(api, &node.name_any(), Patch::Merge(patch)).await).map(drop)
}
