//! The writes of the workload interceptors. Each is conditional on the version that was decided from.

use drydock_drain::surge::{Release, undo_release};
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::Value;

use super::objects::{Autoscaler, ReplicaSet, Slim};
use crate::cache::pod::Pod;
use crate::runtime::api::{Error, call, merge_patch};

#[derive(Debug)]
pub(super) enum Change {
    /// A strategic merge patch.
    Pod(Value),
    UndoRelease,
    /// A merge patch.
    Autoscaler(Value),
}

#[derive(Debug)]
pub(super) struct Write {
    pub(super) object: ObjectMeta,
    change: Change,
    /// The UIDs of the pods whose turns it is made for; none for an undo.
    pub(super) turns: Vec<String>,
}

impl Write {
    pub(super) fn new(object: &ObjectMeta, change: Change, turns: Vec<String>) -> Self {
        Self {
            object: object.clone(),
            change,
            turns,
        }
    }

    /// Returns the object's metadata after the write.
    pub(super) async fn send(&self, host: &Client) -> Result<ObjectMeta, Error> {
        let namespace = self.object.namespace.as_deref().unwrap_or_default();
        let name = self.object.name.as_deref().unwrap_or_default();
        let patch = match &self.change {
            Change::Pod(patch) => patch.clone(),
            Change::UndoRelease => {
                // Not from a cache: there is none with --surge=off, and a stale one could get the pod collected.
                let sets = Api::<Slim<ReplicaSet>>::namespaced(host.clone(), namespace);
                let former = match Release::of(&self.object) {
                    Some(release) => call(sets.get_opt(&release.replica_set)).await?,
                    None => None,
                };
                undo_release(&self.object, former.as_ref().map(|set| &set.metadata))
            }
            Change::Autoscaler(patch) => {
                let autoscalers = Api::<Slim<Autoscaler>>::namespaced(host.clone(), namespace);
                return Ok(merge_patch(&autoscalers, name, patch).await?.metadata);
            }
        };
        let pods = Api::<Pod>::namespaced(host.clone(), namespace);
        Ok(
            call(pods.patch(name, &PatchParams::default(), &Patch::Strategic(patch)))
                .await?
                .metadata,
        )
    }
}
