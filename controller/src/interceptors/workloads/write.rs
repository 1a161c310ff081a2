//! The writes of the workload interceptors. Each is conditional on the version that was decided from.

use drydock_drain::karpenter::retry_unmarked;
use drydock_drain::surge::{Detachment, reattach};
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::Value;

use super::objects::{Autoscaler, ReplicaSet, Slim};
use crate::cache::pod::Pod;
use crate::runtime::api::{self, Error, find, merge_patch};

#[derive(Debug)]
pub(super) enum Change {
    /// A strategic merge patch.
    Pod(Value),
    /// The same, for the patch that renews the mark for Karpenter.
    RenewMark(Value),
    /// The same, for the deletion cost of a pod that its ReplicaSet is to delete.
    Surplus(Value),
    Reattach,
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

    /// Whether the surge goes on if it fails.
    pub(super) const fn is_optional(&self) -> bool {
        matches!(self.change, Change::RenewMark(_) | Change::Surplus(_))
    }

    /// Whether the other writes of its plan wait for it.
    pub(super) const fn goes_first(&self) -> bool {
        matches!(self.change, Change::Surplus(_))
    }

    /// How it adds a pod for its turns, if it does.
    pub(super) fn describe_surge(&self, after: &ObjectMeta) -> Option<String> {
        match self.change {
            Change::Autoscaler(_) => Some(format!(
                "Raised minReplicas of HorizontalPodAutoscaler {}.",
                after.name.as_ref()?
            )),
            Change::Pod(_) => {
                let set = Detachment::of(after)?.replica_set;
                Some(format!(
                    "Detached the pod from ReplicaSet {set}, which creates its replacement."
                ))
            }
            _ => None,
        }
    }

    /// Returns the object's metadata after the write.
    pub(super) async fn send(&self, host: &Client) -> Result<ObjectMeta, Error> {
        let namespace = self.object.namespace.as_deref().unwrap_or_default();
        let name = self.object.name.as_deref().unwrap_or_default();
        let mut patch = match &self.change {
            Change::Pod(patch) | Change::RenewMark(patch) | Change::Surplus(patch) => patch.clone(),
            Change::Reattach => {
                // Not from a cache: there is none with --surge=off, and a stale one could get the pod collected.
                let sets = Api::<Slim<ReplicaSet>>::namespaced(host.clone(), namespace);
                let former = match Detachment::of(&self.object) {
                    Some(detachment) => find(&sets, &detachment.replica_set).await?,
                    None => None,
                };
                reattach(&self.object, former.as_ref().map(|set| &set.metadata))
            }
            Change::Autoscaler(patch) => {
                let autoscalers = Api::<Slim<Autoscaler>>::namespaced(host.clone(), namespace);
                return Ok(merge_patch(&autoscalers, name, patch).await?.metadata);
            }
        };
        let pods = Api::<Pod>::namespaced(host.clone(), namespace);
        let params = PatchParams::default();
        let mut sent = api::write(&pods, pods.patch(name, &params, &Patch::Strategic(&patch))).await;
        let rejection = sent.as_ref().err().and_then(Error::status);
        if rejection.is_some_and(|status| retry_unmarked(&mut patch, status.code)) {
            sent = api::write(&pods, pods.patch(name, &params, &Patch::Strategic(&patch))).await;
        }
        Ok(sent?.metadata)
    }
}

/// Whether RBAC, validation or admission has rejected a write.
pub(super) fn is_permanent(error: &Error) -> bool {
    error
        .status()
        .is_some_and(|status| matches!(status.code, 400 | 403 | 422))
}

/// Whether the controller lacks the permission for a write, by the words of `forbiddenMessage` in kube-apiserver 1.34. Admission
/// responds with the same code.
pub(super) fn lacks_permission(error: &Error) -> bool {
    let status = error.status();
    status.is_some_and(|status| status.code == 403 && status.message.contains("\" cannot patch resource \""))
}
