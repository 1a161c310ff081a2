//! Detaches a pod from its ReplicaSet, and reattaches it. That is how a *surge* starts the replacement before the eviction.
//!
//! A detached pod is owned by its Deployment or Argo Rollout instead of its ReplicaSet. The ReplicaSet therefore creates a
//! replacement, while the detached pod keeps serving. All state is on the pod. The patches are strategic merge patches, so the
//! pod's other owner references stay.
//!
//! A ReplicaSet ignores a pod that another controller owns, and adopts a matching pod that has no controller. See `ClaimObject`
//! in <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/controller_ref_manager.go>.

use std::borrow::Cow;

use drydock_machinery::names::dns_subdomain_errors;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::autoscalers::karpenter;
use crate::metadata::annotation;
pub use crate::pods::DETACHED_KEY;
use crate::pods::controller;
use crate::pods::owner::ReplicaSetOwner;

/// The value of the label. It is constant, since Cilium allocates an identity for each distinct set of labels.
const LABEL_VALUE: &str = "true";
/// The JSON field in which the annotation stores the pod's UID.
const POD_UID: &str = "podUid";

/// The maximum length of an object's name. Kubernetes truncates a Deployment's name so that its ReplicaSets' names fit. See
/// `generateReplicaSetName` in <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/deployment/sync.go>.
const MAX_NAME: usize = 253;

/// The record of a detachment, stored as JSON in an annotation of the pod. Whoever may patch the pod can forge it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Detachment {
    /// The name of the ReplicaSet that owned the pod.
    pub replica_set: String,
    pub replica_set_uid: String,
    /// The ReplicaSet's `spec.replicas` when the pod was detached. Records of earlier releases lack this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<usize>,
    /// The UID of the EvictionRequest for which the pod is being surged.
    pub request_uid: String,
    /// When the pod was detached.
    pub time: Timestamp,
    /// How many replicas were unavailable when the pod was detached. Pods that an EvictionHook had made unready do not count.
    #[serde(default)]
    pub unavailable: usize,
    /// The name of a Lease that this pod holds, and that the replacement seems to need in order to become ready. Set when the
    /// controller stops waiting for the replacement for that reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
    /// True if the pod had no do-not-evict annotation or label in force when the controller began to work on its surge. If the
    /// pod has one later, the controller thus knows that it was added during the surge.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_unmarked: bool,
}

impl Detachment {
    /// Reads the record from the pod's annotation. `None` unless a Deployment or a Rollout controls the pod directly.
    pub fn of(pod: &ObjectMeta) -> Option<Self> {
        owner_of(pod)?;
        let detachment: Self = serde_json::from_str(annotation(pod, DETACHED_KEY)?).ok()?;
        // Reject an invalid ReplicaSet name: the record may be forged, and the name becomes part of a URL.
        (dns_subdomain_errors(&detachment.replica_set).is_empty() && !detachment.replica_set_uid.is_empty())
            .then_some(detachment)
    }

    /// Whether the recorded ReplicaSet has the name that the Deployment or Rollout `owner` would give it: `OWNER-HASH`.
    fn is_named_after(&self, owner: &str) -> bool {
        self.replica_set.rsplit_once('-').is_some_and(|(prefix, _)| {
            prefix == owner || (self.replica_set.len() == MAX_NAME && owner.starts_with(prefix))
        })
    }

    /// Whether `pod` is a replacement: the recorded ReplicaSet has created it since the detachment, and it is not terminating.
    pub fn is_replacement(&self, pod: &ObjectMeta) -> bool {
        let created = pod.creation_timestamp.as_ref();
        controller(pod).is_some_and(|owner| owner.uid == self.replica_set_uid)
            && pod.deletion_timestamp.is_none()
            && created.is_some_and(|time| time.0.as_second() >= self.time.as_second())
    }

    /// The patch that detaches the pod. It fails if the pod has changed since it was read.
    pub fn patch(&self, pod: &ObjectMeta, (kind, owner): (ReplicaSetOwner, &ObjectMeta)) -> Value {
        let owners = [
            json!({"$patch": "delete", "uid": self.replica_set_uid}),
            json!({
                "apiVersion": kind.api_version(), "kind": kind.kind(), "name": owner.name, "uid": owner.uid,
                "controller": true,
            }),
        ];
        patch(pod, &owners, Some(self))
    }

    /// The [patch](Self::patch) that begins a surge.
    ///
    /// If needed, the patch also sets Karpenter's `do-not-disrupt` annotation, so that Karpenter does not add nodes for both the
    /// pod and its replacement. `started` is the pod's `status.startTime`.
    pub fn first_patch(
        &self,
        pod: &ObjectMeta,
        started: Option<Timestamp>,
        owner: (ReplicaSetOwner, &ObjectMeta),
    ) -> Value {
        karpenter::with_annotations(
            self.patch(pod, owner),
            karpenter::set_do_not_disrupt(pod, started, self.time),
        )
    }

    fn former_owner(self) -> OwnerReference {
        OwnerReference {
            api_version: "apps/v1".to_owned(),
            kind: "ReplicaSet".to_owned(),
            name: self.replica_set,
            uid: self.replica_set_uid,
            controller: Some(true),
            block_owner_deletion: Some(true),
        }
    }
}

/// Whether the pod is detached, or still has the label or annotation of a detachment.
pub fn has_detachment_metadata(pod: &ObjectMeta) -> bool {
    let label = pod.labels.as_ref().and_then(|labels| labels.get(DETACHED_KEY));
    let record = annotation(pod, DETACHED_KEY);
    let recorded_uid = || {
        let record: Value = serde_json::from_str(record?).ok()?;
        Some(record.get(POD_UID)?.as_str()?.to_owned())
    };
    (owner_of(pod).is_some() && (label.is_some() || record.is_some()))
        // If no Deployment or Rollout controls the pod, the label and annotation may be copies, so look for this pod's UID in
        // them. Earlier releases wrote the UID as the label's value.
        || (pod.uid.is_some() && (label == pod.uid.as_ref() || recorded_uid() == pod.uid))
}

/// The controller that replaces the pod: for a detached pod, its former ReplicaSet.
pub fn controller_of(pod: &ObjectMeta) -> Option<Cow<'_, OwnerReference>> {
    match Detachment::of(pod) {
        Some(detachment) => Some(Cow::Owned(detachment.former_owner())),
        None => controller(pod).map(Cow::Borrowed),
    }
}

/// The patch that reattaches the pod. It fails if the pod has changed since it was read. `replica_set` is the ReplicaSet named by
/// [`Detachment::replica_set`], or `None` if it does not exist.
///
/// The patch restores the owner reference even if the ReplicaSet is gone, so that the garbage collector deletes the pod.
///
/// If the pod's [`Detachment`] is invalid or seems forged, the patch leaves the pod without a controller. A ReplicaSet that
/// selects the pod then adopts it.
pub fn reattach(pod: &ObjectMeta, replica_set: Option<&ObjectMeta>) -> Value {
    let mut owners = Vec::new();
    if let Some(current) = owner_of(pod) {
        owners.push(json!({"$patch": "delete", "uid": current.uid}));
        let trusted = Detachment::of(pod).filter(|detachment| {
            replica_set.map_or(detachment.is_named_after(&current.name), |found| {
                found.uid.as_ref() == Some(&detachment.replica_set_uid)
                    && controller(found).is_some_and(|owner| owner.uid == current.uid)
            })
        });
        owners.extend(trusted.map(|detachment| {
            json!(OwnerReference {
                block_owner_deletion: Some(replica_set.is_some()),
                ..detachment.former_owner()
            })
        }));
    }
    karpenter::with_annotations(patch(pod, &owners, None), karpenter::restore_do_not_disrupt(pod))
}

fn patch(pod: &ObjectMeta, owners: &[Value], detachment: Option<&Detachment>) -> Value {
    let record = detachment.map(|detachment| {
        let mut record = json!(detachment);
        if let Some(fields) = record.as_object_mut() {
            fields.insert(POD_UID.to_owned(), json!(pod.uid));
        }
        record.to_string()
    });
    json!({"metadata": {
        "uid": pod.uid,
        "resourceVersion": pod.resource_version,
        "ownerReferences": owners,
        "labels": {DETACHED_KEY: detachment.and(Some(LABEL_VALUE))},
        "annotations": {DETACHED_KEY: record},
    }})
}

fn owner_of(pod: &ObjectMeta) -> Option<&OwnerReference> {
    controller(pod).filter(|owner| ReplicaSetOwner::of(owner).is_some())
}
