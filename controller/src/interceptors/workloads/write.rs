//! The writes of the workload interceptors to pods and HPAs. Each is conditional on the resource version on which the decision
//! was based.
//!
//! A *surge* starts a pod's replacement before the pod is evicted. It either raises an HPA's `minReplicas`, or *detaches* the pod
//! from its ReplicaSet, which then creates the replacement. To *reattach* the pod is to give it back to that ReplicaSet.

use drydock_connect::objects::Api;
use drydock_drain::autoscalers::karpenter::retry_without_do_not_disrupt;
use drydock_drain::surge::{Detachment, reattach};
use kube::Client;
use kube::api::{ObjectMeta, Patch, PatchParams};
use serde_json::Value;

use super::objects::{Autoscaler, ReplicaSet, Slim};
use crate::cache::pod::Pod;
use crate::runtime::api::{self, Error, find, merge_patch};

#[derive(Debug)]
pub(super) enum WorkloadChange {
    /// A strategic merge patch of a pod.
    Pod(Value),
    /// A strategic merge patch that renews a pod's annotation `karpenter.sh/do-not-disrupt`.
    RenewDoNotDisrupt(Value),
    /// A strategic merge patch that lowers the deletion cost of a pod that its ReplicaSet should delete.
    Surplus(Value),
    Reattach,
    /// A merge patch of an HPA.
    Autoscaler(Value),
}

#[derive(Debug)]
pub(super) struct WorkloadWrite {
    pub(super) object: ObjectMeta,
    change: WorkloadChange,
    /// The UIDs of the waiting pods for which the write is made. Empty if the write undoes an earlier change, or [is
    /// optional](Self::is_optional).
    pub(super) turns: Vec<String>,
}

impl WorkloadWrite {
    pub(super) fn new(object: &ObjectMeta, change: WorkloadChange, turns: Vec<String>) -> Self {
        Self {
            object: object.clone(),
            change,
            turns,
        }
    }

    /// Whether the rest of the plan proceeds even if this write fails. A conflict or a missing pod still requires a new plan.
    pub(super) const fn is_optional(&self) -> bool {
        matches!(
            self.change,
            WorkloadChange::RenewDoNotDisrupt(_) | WorkloadChange::Surplus(_)
        )
    }

    /// Whether this write must be sent before the other writes of its plan. A pod's deletion cost must be lowered before a
    /// reattachment makes the ReplicaSet delete a pod.
    pub(super) const fn goes_first(&self) -> bool {
        matches!(self.change, WorkloadChange::Surplus(_))
    }

    /// The log message for a write that begins or continues a surge. `after` is the object's metadata after the write.
    pub(super) fn describe_surge(&self, after: &ObjectMeta) -> Option<String> {
        match self.change {
            WorkloadChange::Autoscaler(_) => Some(format!(
                "Raised minReplicas of HorizontalPodAutoscaler {}.",
                after.name.as_ref()?
            )),
            WorkloadChange::Pod(_) => {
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
            WorkloadChange::Pod(patch)
            | WorkloadChange::RenewDoNotDisrupt(patch)
            | WorkloadChange::Surplus(patch) => patch.clone(),
            WorkloadChange::Reattach => {
                // Read the ReplicaSet from kube-apiserver. There is no cache with `--surge=off`, and an owner reference from a
                // stale cache could make the garbage collector delete the pod.
                let sets = Api::<Slim<ReplicaSet>>::namespaced(host.clone(), namespace);
                let former = match Detachment::of(&self.object) {
                    Some(detachment) => find(&sets, &detachment.replica_set).await?,
                    None => None,
                };
                reattach(&self.object, former.as_ref().map(|set| &set.metadata))
            }
            WorkloadChange::Autoscaler(patch) => {
                let autoscalers = Api::<Slim<Autoscaler>>::namespaced(host.clone(), namespace);
                return Ok(merge_patch(&autoscalers, name, patch).await?.metadata);
            }
        };
        let pods = Api::<Pod>::namespaced(host.clone(), namespace);
        let params = PatchParams::default();
        let mut sent = api::write(&pods, pods.patch(name, &params, &Patch::Strategic(&patch))).await;
        let rejection = sent.as_ref().err().and_then(Error::status);
        if rejection.is_some_and(|status| retry_without_do_not_disrupt(&mut patch, status.code)) {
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

/// Whether the controller lacks the permission for a write. Admission also responds with 403, so this matches the words of
/// `forbiddenMessage` in kube-apiserver 1.34.
/// <https://github.com/kubernetes/apiserver/blob/v0.34.3/pkg/endpoints/handlers/responsewriters/errors.go#L57-L77>
pub(super) fn lacks_permission(error: &Error) -> bool {
    let status = error.status();
    status.is_some_and(|status| status.code == 403 && status.message.contains("\" cannot patch resource \""))
}
