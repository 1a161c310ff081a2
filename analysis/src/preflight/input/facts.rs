//! The cluster objects and controller settings from which `kubectl drydock check` and `preflight` predict a drain. A *surge*
//! starts a pod's replacement before the eviction.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceSpec};
use drydock_drain::placement::Volumes;
use drydock_drain::pods::{operators, pod_fields};
use drydock_drain::role;
use drydock_drain::settings::{Settings, Source};
use drydock_drain::surge::{Deployment, NoSurgeReason, PodChoice, SurgeOptIn};
use k8s_openapi::api::admissionregistration::v1::RuleWithOperations;
use k8s_openapi::api::core::v1::{
    LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;

use super::parsed_pod::ParsedPod;
use super::pod_summary::{PackedPod, PodSummary};
use crate::workloads;
use crate::workloads::{WorkloadSummary, Workloads};

/// A validating or a mutating webhook.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Webhook {
    pub(crate) name: String,
    pub(crate) rules: Option<Vec<RuleWithOperations>>,
    pub(crate) namespace_selector: Option<LabelSelector>,
}

/// Objects that can keep a replacement from starting, and that the user may not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnreadKind {
    /// The pods that are not drained, and that use the room on other nodes.
    OtherPods,
    /// `ResourceQuotas` or `LimitRanges`.
    Quotas,
    /// Namespaces, whose labels set the level of Pod Security.
    Namespaces,
    /// PVCs or their volumes.
    Volumes,
}

/// An object that cannot be decoded.
#[derive(Debug, Clone)]
pub struct Undecodable {
    pub kind: String,
    /// Empty if it has none.
    pub namespace: String,
    pub name: String,
    /// A sentence that names the object and the cause, without its full stop.
    pub description: String,
}

/// The input of a prediction. A list may be empty or incomplete if the user may not read its objects.
///
/// The largest lists are shared, so that a copy with other workloads or settings is cheap.
#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// The plan and the options of the drain.
    pub spec: NodeMaintenanceSpec,
    /// The names of the nodes to drain.
    pub nodes: Vec<String>,
    /// The pods on the nodes to drain. If `check` is limited to a namespace, only the pods in that namespace.
    pub pods: Arc<[PackedPod]>,
    /// Every pod of the cluster, or at least every pod in the namespaces of `pods`. The entries of `pods` need not be repeated.
    pub all_pods: Arc<[PodSummary]>,
    /// All nodes; empty if they cannot be listed.
    pub all_nodes: Arc<[Node]>,
    /// The PDBs in the namespaces of `pods`.
    pub budgets: Vec<PodDisruptionBudget>,
    /// The PVCs in the namespaces of `pods`.
    pub claims: Vec<PersistentVolumeClaim>,
    /// The quotas in the namespaces of `pods`.
    pub quotas: Vec<ResourceQuota>,
    /// The `LimitRanges` in the namespaces of `pods`.
    pub limit_ranges: Vec<LimitRange>,
    /// The Services in the namespaces of `pods`.
    pub services: Vec<Service>,
    /// The workloads in the namespaces of `pods`.
    pub workloads: Workloads,
    /// The persistent volumes of `claims`.
    pub volumes: Vec<PersistentVolume>,
    /// The namespaces, by name.
    pub namespaces: BTreeMap<String, Namespace>,
    /// All EvictionInterceptors, the rules that register interceptors.
    pub rules: Vec<EvictionInterceptor>,
    /// The EvictionHooks in the namespaces of `pods`.
    pub hooks: Vec<EvictionHook>,
    /// The EvictionRequests. For `check`, those outside the namespaces of `pods` may be missing. In a large cluster, the
    /// prediction before `kubectl drydock drain` reads none.
    pub requests: Vec<EvictionRequest>,
    /// All NodeMaintenances.
    pub maintenances: Vec<NodeMaintenance>,
    /// The admission webhooks, without Drydock's eviction webhook.
    pub webhooks: Vec<Webhook>,
    /// The unfinished pods that Drydock needs, on any node.
    pub own_pods: Vec<Pod>,
    /// The chart's settings.
    pub settings: Settings,
    /// Why no Drydock controller is active, if it is known that none is.
    pub controller_down: Option<String>,
    /// The kinds whose lists are empty or incomplete for lack of permission.
    pub unread: BTreeSet<UnreadKind>,
    /// The objects that cannot be decoded, in order. The lists above have a placeholder for some of them.
    pub undecodable: Vec<Undecodable>,
    /// Whether the objects were saved over some minutes, as the files of a support bundle are.
    pub is_saved_gradually: bool,
    /// Whether the pods were made from manifests. Their author is also warned of a PDB or an opt-in that has no effect.
    pub is_from_manifests: bool,
}

impl ClusterFacts {
    /// Whether surges are enabled for the pod's Deployment or Argo Rollout, or why not. `None` unless the pod is a replica of a
    /// known workload of those kinds.
    pub(crate) fn surge_opt_in(&self, found: &ParsedPod) -> Option<Result<SurgeOptIn, NoSurgeReason>> {
        let workload = self
            .workloads
            .of(&found.pod)
            .filter(|_| !role::is_worker_of_workload(&found.pod.metadata))?;
        self.opt_in_of(workload, PodChoice::new(&found.pod.metadata, found.names_surge()))
    }

    /// The same for a workload and one of its pods, or its pod template.
    pub(crate) fn opt_in_of(
        &self,
        workload: &WorkloadSummary,
        pod: PodChoice<'_>,
    ) -> Option<Result<SurgeOptIn, NoSurgeReason>> {
        let namespace = workload.metadata.namespace.as_deref().unwrap_or_default();
        let namespace = self.namespaces.get(namespace).map(|one| &one.metadata);
        workload.surge_opt_in(&self.settings, pod, namespace)
    }

    /// The pod's Deployment or Argo Rollout, if surges are enabled for that workload. The namespace's `max-surge` annotation, or
    /// else the chart's, is applied as a default.
    pub(crate) fn surging_deployment(&self, found: &ParsedPod) -> Option<(Deployment, SurgeOptIn)> {
        let deployment = self.workloads.of(&found.pod)?.deployment.as_ref()?;
        let namespace = self.namespace(&found.pod).map(|namespace| &namespace.metadata);
        Some((
            deployment.with_defaults(namespace, self.settings.max_surge),
            self.surge_opt_in(found)?.ok()?,
        ))
    }

    /// A label of a namespace. The label `kubernetes.io/metadata.name` is known even if namespaces cannot be read.
    pub fn namespace_label<'a>(&'a self, namespace: &'a str, key: &str) -> Option<&'a str> {
        if key == "kubernetes.io/metadata.name" {
            return Some(namespace);
        }
        Some(
            self.namespaces
                .get(namespace)?
                .metadata
                .labels
                .as_ref()?
                .get(key)?,
        )
    }

    /// Whether a custom resource directly owns one of the pods to drain. Its operator may have a webhook that decides about the
    /// pod's eviction.
    pub fn has_custom_resource_pods(&self) -> bool {
        self.pods
            .iter()
            .any(|pod| operators::of_pod(&pod.summary.metadata).is_some())
    }

    pub(crate) fn namespace(&self, pod: &Pod) -> Option<&Namespace> {
        self.namespaces.get(pod_fields::namespace(pod))
    }

    /// Whether the pod's surge, or the lack of it, depends on a guess between `--surge=annotated` and `--surge=all`.
    pub(crate) fn assumes_surge_mode(&self, found: &ParsedPod) -> bool {
        self.settings.source == Source::Assumed
            && matches!(
                self.surge_opt_in(found),
                Some(Ok(SurgeOptIn::Implied) | Err(NoSurgeReason::NotAnnotated(_)))
            )
    }

    /// All known pods. A pod on a node to drain may appear twice.
    pub fn pod_summaries(&self) -> impl Iterator<Item = &PodSummary> {
        self.all_pods
            .iter()
            .chain(self.pods.iter().map(|pod| &pod.summary))
    }

    /// The namespaces and names of the workloads that have an unfinished [worker](role::is_worker_of_workload).
    pub(crate) fn workloads_with_workers(&self) -> BTreeSet<(&str, String)> {
        let unfinished = self.pod_summaries().filter(|pod| !pod.is_terminal);
        unfinished
            .filter_map(|pod| workloads::coordinator_of(&pod.metadata))
            .collect()
    }

    /// The pods that cannot be decoded, as far as their placeholders describe them.
    pub(crate) fn undecodable_pods(&self) -> impl Iterator<Item = &PodSummary> {
        let pods = self.undecodable.iter().filter(|object| object.kind == "Pod");
        let pods: BTreeSet<_> = pods.map(|pod| (&*pod.namespace, &*pod.name)).collect();
        self.pod_summaries()
            .filter(move |pod| pods.contains(&(pod.namespace(), &*pod.name)))
    }

    /// The namespaces of [`Self::pods`], including pods that the drain leaves on their nodes.
    pub fn pod_namespaces(&self) -> BTreeSet<String> {
        let names = self.pods.iter().map(|pod| pod.summary.namespace());
        names.map(str::to_owned).collect()
    }

    /// Each known pod once.
    pub(crate) fn every_pod(&self) -> Vec<&PodSummary> {
        let mut seen = HashSet::new();
        self.pod_summaries()
            .filter(|pod| seen.insert(pod.key()))
            .collect()
    }

    pub(crate) fn is_own(&self, pod: &Pod) -> bool {
        self.own_pods.iter().any(|own| {
            own.metadata.namespace == pod.metadata.namespace && own.metadata.name == pod.metadata.name
        })
    }

    pub(crate) fn bound_volumes(&self) -> Volumes {
        let by_name: BTreeMap<_, _> = self.volumes.iter().map(|one| (&one.metadata.name, one)).collect();
        let bound = self.claims.iter().filter_map(|claim| {
            let volume = *by_name.get(&claim.spec.as_ref()?.volume_name)?;
            Some((
                (claim.metadata.namespace.clone()?, claim.metadata.name.clone()?),
                volume.clone(),
            ))
        });
        bound.collect()
    }
}
