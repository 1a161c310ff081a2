//! Removes what the controller has put on nodes, with the host's API alone.

use drydock_drain::maintenance::node_release::{Mark, release};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::Patch;
use serde_json::Value;

use super::steps::for_each;
use crate::Error;
use crate::host::{self, Host};

/// How often a node is patched while others write it.
const MAX_ATTEMPTS: usize = 10;

/// The nodes that a release would change.
pub(super) async fn nodes(host: &Host, mark: Mark) -> Result<Vec<String>, Error> {
    host::list(&host.all(), |node: Node| {
        release(&node, mark).map(|_| node.name_any())
    })
    .await
}

pub(super) async fn release_nodes(host: &Host, mark: Mark) -> Result<(), Error> {
    let api = host.all::<Node>();
    for_each(&nodes(host, mark).await?, async |name| {
        let mut attempts = 1;
        while let Some(release) = host::get(&api, name).await?.and_then(|node| release(&node, mark)) {
            match host::patch(&api, name, Patch::Merge(release.patch)).await {
                Err(error) if error.is_conflict() && attempts < MAX_ATTEMPTS => attempts += 1,
                other => {
                    return other.inspect(|()| {
                        tracing::info!(uncordoned = release.uncordons, "released Node {name}");
                    });
                }
            }
        }
        Ok(())
    })
    .await
}

/// Sends each node the merge patch that `change` has for it.
pub(super) async fn patch_nodes(host: &Host, change: fn(&Node) -> Option<Value>) -> Result<(), Error> {
    let api = host.all::<Node>();
    let names = host::list(&api, |node| change(&node).map(|_| node.name_any())).await?;
    for_each(&names, async |name| {
        let mut attempts = 1;
        while let Some(patch) = host::get(&api, name).await?.as_ref().and_then(change) {
            match host::patch(&api, name, Patch::Merge(patch)).await {
                Err(error) if error.is_conflict() && attempts < MAX_ATTEMPTS => attempts += 1,
                other => return other,
            }
        }
        Ok(())
    })
    .await
}

/// Sends each node the patch of its status that `removal` has for it.
pub(super) async fn remove_conditions(host: &Host, removal: fn(&Node) -> Option<Value>) -> Result<(), Error> {
    let api = host.all::<Node>();
    let removal = |node: Node| Some((node.name_any(), removal(&node)?));
    for_each(&host::list(&api, removal).await?, async |(name, patch)| {
        host::patch_status(&api, name, patch).await
    })
    .await
}
