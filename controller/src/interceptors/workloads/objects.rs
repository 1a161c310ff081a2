//! The parts of workloads and HPAs that the caches keep. A pod template is reduced to a few facts while its object is decoded.

use std::borrow::Cow;
use std::fmt::Debug;

use drydock_drain::pods::controller;
use drydock_drain::surge::balance::{self, BALANCE_ANNOTATION};
use drydock_drain::surge::{
    self, ArgoRollout, Constraints, MAX_SURGE_ANNOTATION, RAISE_ANNOTATION, SURGE_ANNOTATION, StatefulSet,
    TIMEOUT_ANNOTATION, TemplateFacts,
};
use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::{NamespaceResourceScope, Resource as _};
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use super::partial_decode;
use crate::cache::decoding::Parts;
use crate::cache::index::Key;
use crate::cache::stores::Cached;
use crate::runtime::informer::store_index::{Indexed, Term};

/// The fields that the interceptors read from one kind of object.
pub(crate) trait WorkloadFacts: Clone + Debug + Default + Send + Sync + 'static {
    type Full: k8s_openapi::Resource + Resource + DeserializeOwned;
    /// Whether the kind is a custom resource, whose CRD may be missing. See [`Cached::IS_CUSTOM`].
    const IS_CUSTOM: bool = false;

    /// Decodes the object. An implementation may skip the fields that [`Self::of`] does not read.
    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self::Full, D::Error> {
        Self::Full::deserialize(object)
    }

    fn of(full: Self::Full) -> Self;
}

/// An object, reduced to its identity, its owners, a few of Drydock's annotations, and its [`WorkloadFacts`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Slim<F> {
    pub(crate) metadata: ObjectMeta,
    pub(crate) facts: F,
}

impl<F> Slim<F> {
    pub(super) fn has_opted_in(&self) -> bool {
        surge::opt_in(&self.metadata) == Ok(Some(true))
    }

    /// Whether this workload or its pod opts in, and neither opts out.
    pub(super) fn has_opted_in_with(&self, pod: &ObjectMeta) -> bool {
        surge::joint_opt_in(pod, &self.metadata) == Some(true)
    }
}

impl<'de, F: WorkloadFacts> Deserialize<'de> for Slim<F> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let full = F::decode(deserializer)?;
        let annotations = [
            SURGE_ANNOTATION,
            TIMEOUT_ANNOTATION,
            MAX_SURGE_ANNOTATION,
            RAISE_ANNOTATION,
            BALANCE_ANNOTATION,
        ]
        .into_iter()
        .filter_map(|key| Some((key.to_owned(), full.annotations().get(key)?.clone())));
        let metadata = ObjectMeta {
            name: full.meta().name.clone(),
            namespace: full.namespace(),
            uid: full.uid(),
            resource_version: full.resource_version(),
            deletion_timestamp: full.meta().deletion_timestamp.clone(),
            owner_references: full.meta().owner_references.clone(),
            annotations: Some(annotations.collect()),
            ..ObjectMeta::default()
        };
        Ok(Self {
            metadata,
            facts: F::of(full),
        })
    }
}

impl<F: WorkloadFacts> Resource for Slim<F> {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        F::Full::KIND.into()
    }

    fn group((): &()) -> Cow<'_, str> {
        F::Full::GROUP.into()
    }

    fn version((): &()) -> Cow<'_, str> {
        F::Full::VERSION.into()
    }

    fn plural((): &()) -> Cow<'_, str> {
        F::Full::URL_PATH_SEGMENT.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl<F: WorkloadFacts> Cached for Slim<F> {
    const IS_CUSTOM: bool = F::IS_CUSTOM;
}

impl<F: WorkloadFacts> Indexed for Slim<F> {
    fn terms(&self, add: &mut dyn FnMut(Term<'_>)) {
        if let Some(owner) = controller(&self.metadata) {
            add(Term::Owner(&owner.uid));
        }
    }
}

impl WorkloadFacts for surge::Deployment {
    type Full = apps::Deployment;

    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self::Full, D::Error> {
        partial_decode::deployment(object)
    }

    fn of(full: Self::Full) -> Self {
        Self::from(&full)
    }
}

/// An Argo Rollout.
#[derive(Debug, Clone, Default)]
pub(super) struct Rollout(pub(super) surge::Deployment);

impl WorkloadFacts for Rollout {
    type Full = ArgoRollout;
    const IS_CUSTOM: bool = true;

    fn of(full: Self::Full) -> Self {
        Self(surge::Deployment::from(&full))
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ReplicaSet {
    pub(crate) replicas: usize,
    pub(super) min_ready_seconds: i32,
    /// The annotation `deployment.kubernetes.io/revision`. The ReplicaSet with the highest revision normally has the Deployment's
    /// current template.
    pub(super) revision: Option<u64>,
    /// Why the ReplicaSet cannot create or delete a pod: the message of its condition `ReplicaFailure`.
    pub(super) failure: Option<String>,
    /// The scheduling constraints of its pods. They are not kept for the many old ReplicaSets that have no replicas.
    pub(super) constraints: Option<Box<Constraints>>,
    /// The facts about the ReplicaSet's pod template. The owner's template cannot be used instead: an Argo Rollout may have no
    /// template of its own, and it runs pods of several templates during an update.
    pub(super) template: TemplateFacts,
    /// The node label by which its pods are spread.
    pub(crate) topology_key: Option<Box<str>>,
}

impl WorkloadFacts for ReplicaSet {
    type Full = apps::ReplicaSet;

    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self::Full, D::Error> {
        partial_decode::replica_set(object)
    }

    fn of(full: Self::Full) -> Self {
        let revision = full.annotations().get("deployment.kubernetes.io/revision");
        let revision = revision.and_then(|text| text.parse().ok());
        let mut conditions = full
            .status
            .and_then(|status| status.conditions)
            .into_iter()
            .flatten();
        let replicas = count(full.spec.replicas);
        let facts = full.spec.template.as_ref().map(TemplateFacts::from);
        let template = full.spec.template.and_then(|template| template.spec);
        Self {
            replicas,
            min_ready_seconds: full.spec.min_ready_seconds.unwrap_or_default(),
            template: facts.unwrap_or_default(),
            topology_key: template.as_ref().and_then(balance::topology_key).map(Box::from),
            constraints: template
                .filter(|_| replicas > 0)
                .map(|template| Box::new(Constraints::of(&template))),
            revision,
            failure: conditions
                .find(|condition| condition.type_.as_deref() == Some("ReplicaFailure"))
                .and_then(|condition| condition.message),
        }
    }
}

impl WorkloadFacts for StatefulSet {
    type Full = apps::StatefulSet;

    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self::Full, D::Error> {
        partial_decode::stateful_set(object)
    }

    fn of(full: Self::Full) -> Self {
        Self {
            update_revision: full
                .status
                .and_then(|status| status.update_revision)
                .unwrap_or_default(),
            ..Self::from(&full.spec)
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Autoscaler {
    pub(super) target: Option<Key>,
    pub(super) min_replicas: usize,
    pub(super) max_replicas: usize,
    /// The greater of the HPA's `currentReplicas` and `desiredReplicas`.
    pub(super) replicas: usize,
}

impl WorkloadFacts for Autoscaler {
    type Full = HorizontalPodAutoscaler;

    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self::Full, D::Error> {
        let Parts {
            metadata,
            spec,
            status,
        } = Parts::deserialize(object)?;
        Ok(HorizontalPodAutoscaler {
            metadata,
            spec,
            status,
        })
    }

    fn of(full: Self::Full) -> Self {
        let (spec, status) = (full.spec, full.status.unwrap_or_default());
        let target = spec.scale_target_ref;
        Self {
            target: full
                .metadata
                .namespace
                .map(|namespace| Key::new(&namespace, &target.kind, &target.name)),
            min_replicas: count(spec.min_replicas),
            max_replicas: count(Some(spec.max_replicas)),
            replicas: count(status.current_replicas.max(Some(status.desired_replicas))),
        }
    }
}

/// A number of replicas, which defaults to 1.
fn count(replicas: Option<i32>) -> usize {
    usize::try_from(replicas.unwrap_or(1)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::typed;

    fn assert_same_facts<F: WorkloadFacts>(object: &Value) {
        let (slim, whole) = (
            typed::<Slim<F>>(object.clone()).facts,
            F::of(typed(object.clone())),
        );
        assert_eq!(format!("{slim:?}"), format!("{whole:?}"));
    }

    #[test]
    fn skipping_fields_changes_no_fact() {
        let labels = json!({"app": "web"});
        let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}});
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "files"}}]);
        for pod in [
            json!({"nodeName": "one", "nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "gpu"}]}),
            json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}),
            json!({"topologySpreadConstraints": [{"topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]}),
            json!({"hostNetwork": true, "containers": [{"image": "web", "ports": [{"containerPort": 80}]}]}),
            json!({"initContainers": [{"restartPolicy": "Always", "ports": [{"hostPort": 80}]}]}),
            json!({"volumes": volumes, "containers": [{"volumeDevices": [{"name": "data"}]}]}),
            json!({"volumes": volumes, "initContainers": [{"volumeMounts": [{"name": "data"}]}]}),
        ] {
            let object = json!({
                "metadata": {"generation": 3, "annotations": {"deployment.kubernetes.io/revision": "2", MAX_SURGE_ANNOTATION: "4"}},
                "spec": {
                    "replicas": 5, "minReadySeconds": 7, "paused": true, "template": {"metadata": {"labels": labels}, "spec": pod},
                    "strategy": {"type": "Recreate"}, "updateStrategy": {"type": "OnDelete"},
                },
                "status": {"observedGeneration": 2, "conditions": [{"type": "ReplicaFailure", "message": "quota"}]},
            });
            assert_same_facts::<surge::Deployment>(&object);
            assert_same_facts::<ReplicaSet>(&object);
            assert_same_facts::<StatefulSet>(&object);
        }
    }
}
