//! The fields of an Argo Rollout that Drydock reads for a surge (starting a pod's replacement before the eviction).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use serde::Deserialize;
use serde_json::Value;

use crate::pods::owner::ReplicaSetOwner;

/// An Argo Rollout. Its CRD does not validate every field, so each field is parsed separately: one malformed Rollout must not
/// fail the whole list.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ArgoRollout {
    pub metadata: ObjectMeta,
    spec: Value,
    status: Value,
}

impl ArgoRollout {
    /// The field of the spec at this JSON pointer, unless it is missing or has another type.
    pub fn spec<'a, T: Deserialize<'a>>(&'a self, pointer: &str) -> Option<T> {
        T::deserialize(self.spec.pointer(pointer)?).ok()
    }

    /// The name of the Deployment from which the Rollout takes its pod template (`spec.workloadRef`).
    pub fn referenced_deployment(&self) -> Option<&str> {
        match self.spec("/workloadRef/kind") {
            Some("Deployment") => self.spec("/workloadRef/name"),
            _ => None,
        }
    }

    /// Whether the Rollout's ReplicaSets get different traffic, so that a pod of one cannot stand in for a pod of another.
    pub(super) fn splits_traffic(&self) -> bool {
        // A stable Service splits traffic even without a router, because Argo restricts it to the stable ReplicaSet.
        let stable_service: Option<&str> = self.spec("/strategy/canary/stableService");
        let has_stable_service = stable_service.is_some_and(|name| !name.is_empty());
        self.has("/strategy/blueGreen") || self.has_router() || has_stable_service
    }

    /// The template hash of the canary ReplicaSet, if the Rollout has both a canary and a traffic router.
    pub(super) fn routed_canary(&self) -> Option<&str> {
        let hash = |field: &str| self.status.get(field)?.as_str().filter(|hash| !hash.is_empty());
        let (current, stable) = (hash("currentPodHash")?, hash("stableRS")?);
        (self.has_router() && current != stable).then_some(current)
    }

    fn has_router(&self) -> bool {
        self.has("/strategy/canary/trafficRouting")
    }

    fn has(&self, pointer: &str) -> bool {
        self.spec.pointer(pointer).is_some_and(Value::is_object)
    }
}

impl Resource for ArgoRollout {
    const API_VERSION: &'static str = ReplicaSetOwner::Rollout.api_version();
    const GROUP: &'static str = "argoproj.io";
    const KIND: &'static str = ReplicaSetOwner::Rollout.kind();
    const VERSION: &'static str = "v1alpha1";
    const URL_PATH_SEGMENT: &'static str = "rollouts";
    type Scope = NamespaceResourceScope;
}

impl Metadata for ArgoRollout {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
