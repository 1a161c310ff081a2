//! Summaries of the workloads that own pods, and of the tools and controllers that manage those workloads. The kubectl plugin's
//! reports must not advise a change that such a manager would revert.
//!
//! A *surge* starts a pod's replacement before the eviction.

use std::collections::BTreeMap;

use drydock_drain::metadata::annotation;
use drydock_drain::pods::busy::SAFE_TO_EVICT;
use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;
use drydock_drain::pods::{self, operators, pod_fields};
use drydock_drain::settings::Settings;
use drydock_drain::surge::{
    self, ArgoRollout, NoSurgeReason, PodChoice, PodFacts, ReplicaSetOwner, SURGE_ANNOTATION, SurgeMode,
    SurgeOptIn, TemplateFacts, WorkloadList,
};
use drydock_drain::text::names::{MAX_NAME_BYTES, sanitized};
use drydock_drain::text::shell;
use drydock_drain::{budgets, role};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodTemplateSpec, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use crate::resize::TemplateSize;
use crate::trim;

/// What the keys of Drydock's annotations have in common.
const OWN_DOMAIN: &str = "coordination.k8s.io/";
/// Helm's charts set this label even if another tool applies their manifests.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// The labels and annotations by which deployment tools track their objects. The first match wins, so tools that run Helm are
/// listed before Helm.
const TOOLS: [(&str, &str); 6] = [
    ("argocd.argoproj.io/tracking-id", "Argo CD"),
    ("argocd.argoproj.io/instance", "Argo CD"),
    ("kustomize.toolkit.fluxcd.io/name", "Flux"),
    ("helm.toolkit.fluxcd.io/name", "Flux"),
    ("kapp.k14s.io/app", "kapp"),
    ("meta.helm.sh/release-name", "Helm"),
];

/// The default ports of databases, caches and message brokers.
const DATA_PORTS: [i32; 16] = [
    1433,  // SQL Server
    1521,  // Oracle
    1883,  // MQTT
    2181,  // ZooKeeper
    2379,  // etcd
    3306,  // MySQL
    4222,  // NATS
    5432,  // PostgreSQL
    5672,  // RabbitMQ
    5984,  // CouchDB
    6379,  // Redis
    9042,  // Cassandra
    9092,  // Kafka
    9200,  // Elasticsearch
    11211, // Memcached
    27017, // MongoDB
];

/// Whether the pods look like a data store, by their ports. Many data stores run as a Deployment without a PVC, and nothing else
/// identifies them.
fn is_data_store(template: &PodTemplateSpec) -> bool {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    let mut ports = containers.flat_map(|one| one.ports.iter().flatten());
    ports.any(|port| DATA_PORTS.contains(&port.container_port))
}

/// Whether the Service offers, or leads to, the port of a data store.
pub(crate) fn has_data_port(service: &Service) -> bool {
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.any(|one| {
        let is_used = |port: &i32| one.port == *port || one.target_port == Some(IntOrString::Int(*port));
        DATA_PORTS.iter().any(is_used)
    })
}

/// Who would revert a manual change of the object: its owner, or else the deployment tool that tracks it.
pub(crate) fn owner(object: &ObjectMeta) -> Option<String> {
    if let Some(owner) = pods::controller(object).or_else(|| object.owner_references.as_ref()?.first()) {
        return Some(format!("{} {}", sanitized(&owner.kind), sanitized(&owner.name)));
    }
    let has = |key: &str| {
        object
            .labels
            .iter()
            .chain(&object.annotations)
            .any(|all| all.contains_key(key))
    };
    TOOLS
        .iter()
        .find(|(key, _)| has(key))
        .map(|(_, tool)| (*tool).to_owned())
}

/// What the plugin's reports need to know about a Deployment, an Argo Rollout or a `StatefulSet`.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct WorkloadSummary {
    /// The kind and the name, as kubectl writes them: `deployment/web`.
    pub(crate) name: String,
    /// Its name, its namespace, its owners, and only the labels and annotations of Drydock and of deployment tools.
    pub(crate) metadata: ObjectMeta,
    pub(crate) replicas: i32,
    pub(crate) deployment: Option<surge::Deployment>,
    pub(crate) stateful_set: Option<surge::StatefulSet>,
    pub(crate) template_labels: Option<BTreeMap<String, String>>,
    /// The pod template's annotations on surges and on disposable volumes.
    template_annotations: Option<BTreeMap<String, String>>,
    /// Whether it controls another workload, and so [is a coordinator](PodFacts::is_coordinator).
    pub(crate) controls_workload: bool,
    pub(crate) template_size: TemplateSize,
    pub(crate) has_scheduling_gates: bool,
    /// Whether it is a StatefulSet with `podManagementPolicy: Parallel`.
    pub(crate) starts_pods_in_parallel: bool,
    pub(crate) is_data_store: bool,
    autoscaler: Option<Autoscaler>,
}

/// The HPA of a workload.
#[derive(Debug, Clone)]
struct Autoscaler {
    name: String,
    has_opted_in: bool,
    /// Why Drydock must not raise the HPA's `minReplicas`.
    obstacle: Option<NoSurgeReason>,
    max_replicas: i32,
    is_meant_to_scale_out: bool,
    /// Who would revert a manual change of the HPA.
    owner: Option<String>,
}

impl From<&Deployment> for WorkloadSummary {
    fn from(deployment: &Deployment) -> Self {
        let spec = &deployment.spec;
        Self {
            deployment: Some(deployment.into()),
            ..Self::new("deployment", &deployment.metadata, spec.replicas, &spec.template)
        }
    }
}

impl From<&StatefulSet> for WorkloadSummary {
    fn from(set: &StatefulSet) -> Self {
        let spec = &set.spec;
        Self {
            stateful_set: Some(surge::StatefulSet {
                update_revision: set
                    .status
                    .as_ref()
                    .and_then(|status| status.update_revision.clone())
                    .unwrap_or_default(),
                ..spec.into()
            }),
            starts_pods_in_parallel: spec.pod_management_policy.as_deref() == Some("Parallel"),
            ..Self::new("statefulset", &set.metadata, spec.replicas, &spec.template)
        }
    }
}

impl WorkloadSummary {
    fn new(kind: &str, metadata: &ObjectMeta, replicas: Option<i32>, template: &PodTemplateSpec) -> Self {
        let is_read = |key: &str| {
            key.contains(OWN_DOMAIN)
                || key == MANAGED_BY
                || TOOLS.iter().any(|(tracking_key, _)| *tracking_key == key)
        };
        let metadata = ObjectMeta {
            name: metadata.name.clone(),
            namespace: metadata.namespace.clone(),
            owner_references: metadata.owner_references.clone(),
            labels: trim::entries(metadata.labels.as_ref(), is_read),
            annotations: trim::entries(metadata.annotations.as_ref(), is_read),
            ..ObjectMeta::default()
        };
        Self {
            name: format!("{kind}/{}", metadata.name.as_deref().unwrap_or_default()),
            metadata,
            replicas: replicas.unwrap_or(1),
            deployment: None,
            stateful_set: None,
            template_labels: template
                .metadata
                .as_ref()
                .and_then(|metadata| metadata.labels.clone()),
            template_annotations: template.metadata.as_ref().and_then(|metadata| {
                trim::entries(metadata.annotations.as_ref(), |key| {
                    [SURGE_ANNOTATION, SAFE_TO_EVICT, DISPOSABLE_VOLUMES].contains(&key)
                })
            }),
            controls_workload: false,
            template_size: template.spec.as_ref().map_or_default(TemplateSize::of),
            has_scheduling_gates: template
                .spec
                .iter()
                .any(|spec| spec.scheduling_gates.iter().any(|all| !all.is_empty())),
            starts_pods_in_parallel: false,
            autoscaler: None,
            is_data_store: is_data_store(template),
        }
    }

    /// The metadata of the pod template, as far as it concerns an opt-in or disposable volumes.
    pub(crate) fn template_metadata(&self) -> ObjectMeta {
        ObjectMeta {
            annotations: self.template_annotations.clone(),
            ..ObjectMeta::default()
        }
    }

    /// Whether the workload and its pod template opt in or out.
    fn own_opt_in(&self) -> Option<bool> {
        surge::joint_opt_in(&self.template_metadata(), &self.metadata)
    }

    /// How the workload has opted in to surges, or why it has not. `None` for a StatefulSet.
    pub(crate) fn surge_opt_in(
        &self,
        settings: &Settings,
        pod: PodChoice<'_>,
        namespace: Option<&ObjectMeta>,
    ) -> Option<Result<SurgeOptIn, NoSurgeReason>> {
        let kind = self.deployment.as_ref()?.kind;
        Some(match kind {
            ReplicaSetOwner::Rollout if settings.surge != SurgeMode::Off && !settings.surges_rollouts => {
                Err(NoSurgeReason::RolloutsOff)
            }
            ReplicaSetOwner::Rollout | ReplicaSetOwner::Deployment => surge::select(
                (settings.surge, settings.listed()),
                pod,
                (kind, &self.metadata),
                namespace,
            ),
        })
    }

    /// Whether a deployment tool or an operator manages the workload. Git could not take back a `kubectl annotate`.
    pub(crate) fn is_managed(&self) -> bool {
        let mut labels = self.metadata.labels.iter();
        owner(&self.metadata).is_some() || labels.any(|all| all.contains_key(MANAGED_BY))
    }

    pub(crate) fn has_owner(&self) -> bool {
        self.metadata.owner_references.iter().flatten().next().is_some()
    }

    /// Why no surge is advised for the workload even if it would keep a replica ready, as a clause. `needs_edit` says whether the
    /// surge needs a change of the workload, which an entry in `surge.workloads` does not.
    pub(crate) fn why_no_surge_is_advised(&self, needs_edit: bool) -> Option<&'static str> {
        if self.is_data_store {
            Some("the workload looks like a data store, whose second pod would answer from data of its own")
        } else if needs_edit && self.has_owner() {
            Some("the workload's owner may revert the change")
        } else {
            None
        }
    }

    /// The entry of `surge.workloads` that opts this workload in, unless [no surge is advised](Self::why_no_surge_is_advised).
    pub(crate) fn opt_in_entry(&self) -> Option<String> {
        WorkloadList::entry_for(&self.metadata).filter(|_| self.why_no_surge_is_advised(false).is_none())
    }

    /// The command that opts the workload in to surges. It leaves the pod template alone, so no pod restarts. It lacks
    /// `--overwrite`, so it fails if the workload has opted out meanwhile.
    ///
    /// `None` if the workload has the annotation with any value, or if [no surge is advised](Self::why_no_surge_is_advised).
    pub(crate) fn opt_in_command(&self) -> Option<String> {
        let resource = match self.deployment.as_ref()?.kind {
            ReplicaSetOwner::Deployment => "deployment",
            // Other projects also have a kind named Rollout.
            ReplicaSetOwner::Rollout => "rollout.argoproj.io",
        };
        let (name, namespace) = (
            self.metadata.name.as_deref()?,
            self.metadata.namespace.as_deref()?,
        );
        let is_offered = annotation(&self.metadata, SURGE_ANNOTATION).is_none()
            && self.why_no_surge_is_advised(true).is_none()
            && [name, namespace].into_iter().all(shell::can_print);
        let (object, namespace) = (
            shell::quoted(&format!("{resource}/{name}")),
            shell::quoted(namespace),
        );
        is_offered.then(|| format!("kubectl annotate {object} -n {namespace} {SURGE_ANNOTATION}=true"))
    }

    /// Whether the pod's replacement is made from a template that differs from the pod's, and that no update would bring in by
    /// itself.
    pub(crate) fn has_newer_template(&self, pod: &Pod) -> bool {
        let revision = pod
            .metadata
            .labels
            .as_ref()
            .and_then(|all| all.get("controller-revision-hash"));
        self.stateful_set.as_ref().is_some_and(|set| {
            set.is_on_delete
                && !set.update_revision.is_empty()
                && revision.is_some_and(|own| *own != set.update_revision)
        })
    }

    /// Who would revert a manual change of the workload's replica count.
    pub(crate) fn scaled_by(&self) -> Option<String> {
        let autoscaler = self.autoscaler.as_ref();
        autoscaler
            .map(|one| format!("HorizontalPodAutoscaler {}", one.name))
            .or_else(|| owner(&self.metadata))
    }

    /// Whether the settings of the workload's HPA let Drydock's HPA interceptor add a pod by raising `minReplicas`. `is_named`
    /// says whether the pod names that interceptor, which counts as an opt-in.
    pub(crate) fn can_raise_hpa(&self, is_named: bool) -> bool {
        let autoscaler = self.autoscaler.as_ref();
        autoscaler.is_some_and(|one| {
            (is_named || one.has_opted_in) && one.obstacle.is_none() && self.replicas < one.max_replicas
        })
    }

    /// Why Drydock never raises the HPA's `minReplicas`, although the HPA has opted in or the pod names the HPA interceptor
    /// (`is_named`).
    pub(crate) fn ignored_raise(&self, is_named: bool) -> Option<&NoSurgeReason> {
        let autoscaler = self.autoscaler.as_ref()?;
        autoscaler
            .obstacle
            .as_ref()
            .filter(|_| is_named || autoscaler.has_opted_in)
    }

    /// Whether adding a replica seems safe.
    ///
    /// A StatefulSet never counts as safe: its pods may be separate databases or the fixed members of a quorum. A Deployment is
    /// ruled out, for example, if it has a PVC, since two pods would write to the same volume. A data store is ruled out because
    /// a second pod would answer from data of its own.
    fn can_grow(&self) -> bool {
        let has_opted_out = self.own_opt_in() == Some(false);
        self.deployment.as_ref().is_some_and(|one| {
            !one.is_recreated
                && one.max_surge > 0
                && !one.template.is_pinned
                && one.template.claims.is_empty()
                && (one.template.shared_volume.is_none() || self.allows_second_writer())
                && !has_opted_out
                && !self.is_data_store
        })
    }

    /// Whether the workload's settings show that it supports several replicas. Many programs, such as a backup controller, must
    /// run as a single instance.
    pub(crate) fn supports_replicas(&self) -> bool {
        self.allows_second_writer() || self.own_opt_in() == Some(true)
    }

    /// See [`surge::allows_second_writer`].
    pub(crate) fn allows_second_writer(&self) -> bool {
        surge::allows_second_writer(
            &self.metadata,
            usize::try_from(self.replicas).unwrap_or_default(),
            self.autoscaler
                .as_ref()
                .is_some_and(|one| one.is_meant_to_scale_out),
        )
    }

    /// The inputs of the surge rules that follow from the workloads' specs, the HPA and the PVCs. They assume a healthy pod, free
    /// capacity, no PDB, and no [workers](role::is_worker_of_workload).
    pub(crate) fn configured_facts<'a>(
        &self,
        template: &'a TemplateFacts,
        claims: &[PersistentVolumeClaim],
    ) -> PodFacts<'a> {
        let is_exclusive = |name: &&String| {
            claims.iter().any(|claim| {
                claim.metadata.namespace == self.metadata.namespace
                    && claim.metadata.name.as_ref() == Some(*name)
                    && surge::is_exclusive(claim)
            })
        };
        PodFacts {
            is_ready: true,
            is_terminating: false,
            is_node_ready: true,
            has_schedulable_node: true,
            is_in_pool: false,
            template,
            is_routed_canary: false,
            double_counting_budget: None,
            exclusive_claim: template.claims.iter().find(is_exclusive).map(String::as_str),
            allows_second_writer: self.allows_second_writer(),
            is_coordinator: self.controls_workload,
            never_allowing_budget: None,
            is_needed_by_budget: false,
            obstacle: None,
        }
    }

    /// How many replicas would let the PDB allow a disruption, if adding pods to this workload is safe.
    pub(crate) fn replicas_to_unblock(&self, budget: &PodDisruptionBudget) -> Option<i32> {
        // Add only the PDB's shortfall to this workload's replicas, since the PDB may count the pods of other workloads too.
        let more = budgets::replicas_for_one_disruption(budget)?
            .checked_sub(budget.status.as_ref()?.expected_pods?)?;
        (more > 0 && self.can_grow()).then(|| self.replicas.saturating_add(more))
    }

    /// Whether the workload supports several replicas, and has an HPA whose `maxReplicas` is at least `replicas`.
    pub(crate) fn autoscales_to(&self, replicas: i32) -> bool {
        self.autoscaler
            .as_ref()
            .is_some_and(|one| self.supports_replicas() && one.max_replicas >= replicas)
    }

    /// The command that scales the workload to this many replicas, through `minReplicas` if it has an HPA.
    ///
    /// `None` if the workload is not known to support several replicas, if its HPA's `maxReplicas` is too low, or if an owner or
    /// a deployment tool would revert the change.
    pub(crate) fn scale(&self, replicas: i32) -> Option<String> {
        let namespace = self
            .metadata
            .namespace
            .as_deref()
            .filter(|_| self.supports_replicas())?;
        match &self.autoscaler {
            Some(autoscaler) => (autoscaler.owner.is_none() && self.autoscales_to(replicas)).then(|| {
                let change = shell::quoted(&json!({"spec": {"minReplicas": replicas}}).to_string());
                format!(
                    "kubectl patch {} --type=merge -p {change}",
                    shell::object("hpa", &autoscaler.name, namespace)
                )
            }),
            None => owner(&self.metadata).is_none().then(|| {
                let (name, namespace) = (shell::quoted(&self.name), shell::quoted(namespace));
                format!("kubectl scale {name} -n {namespace} --replicas={replicas}")
            }),
        }
    }
}

/// The workloads that could be read, by namespace and name.
#[derive(Debug, Clone, Default)]
pub struct Workloads(BTreeMap<(String, String), WorkloadSummary>);

impl Workloads {
    /// Keeps what reports need of these objects.
    pub fn new(
        deployments: &[Deployment],
        rollouts: &[ArgoRollout],
        sets: &[StatefulSet],
        autoscalers: &[HorizontalPodAutoscaler],
    ) -> Self {
        let own = deployments
            .iter()
            .map(WorkloadSummary::from)
            .chain(sets.iter().map(WorkloadSummary::from));
        Self::join(own, rollouts, autoscalers)
    }

    /// Like [`Self::new`], from Deployments and StatefulSets that were summarized one by one as they were read.
    pub fn join(
        workloads: impl IntoIterator<Item = WorkloadSummary>,
        rollouts: &[ArgoRollout],
        autoscalers: &[HorizontalPodAutoscaler],
    ) -> Self {
        let key = |object: &ObjectMeta, name: String| (object.namespace.clone().unwrap_or_default(), name);
        let keyed = |workload: WorkloadSummary| (key(&workload.metadata, workload.name.clone()), workload);
        let mut all: BTreeMap<_, _> = workloads.into_iter().map(keyed).collect();
        for rollout in rollouts {
            let template = rollout.spec("/template").unwrap_or_default();
            let mut workload =
                WorkloadSummary::new("rollout", &rollout.metadata, rollout.spec("/replicas"), &template);
            let mut facts = surge::Deployment::from(rollout);
            let referenced = rollout
                .referenced_deployment()
                .map(|name| key(&rollout.metadata, format!("deployment/{name}")));
            if let Some(other) = referenced.and_then(|key| all.get(&key))
                && let Some(deployment) = &other.deployment
            {
                facts.template = deployment.template.clone();
                workload.is_data_store = other.is_data_store;
                workload.has_scheduling_gates = other.has_scheduling_gates;
                workload
                    .template_annotations
                    .clone_from(&other.template_annotations);
                workload.template_size = other.template_size.clone();
            }
            // Drop the template's labels. They serve to detect an operator that manages a PDB by adding the PDB's label to
            // running pods. Argo would be mistaken for such an operator, since it labels pods by their role in an update.
            (workload.deployment, workload.template_labels) = (Some(facts), None);
            all.extend([keyed(workload)]);
        }
        let coordinators = all.values().filter_map(|one| coordinator_of(&one.metadata));
        let coordinators: Vec<_> = coordinators
            .map(|(namespace, name)| (namespace.to_owned(), name))
            .collect();
        for coordinator in coordinators {
            all.entry(coordinator)
                .and_modify(|one| one.controls_workload = true);
        }
        for autoscaler in autoscalers {
            let (metadata, target) = (&autoscaler.metadata, &autoscaler.spec.scale_target_ref);
            if let Some(workload) = all.get_mut(&key(
                metadata,
                format!("{}/{}", target.kind.to_lowercase(), target.name),
            )) {
                let max_replicas = usize::try_from(autoscaler.spec.max_replicas).unwrap_or_default();
                workload.autoscaler = Some(Autoscaler {
                    name: metadata.name.clone().unwrap_or_default(),
                    has_opted_in: surge::opt_in(metadata) == Ok(Some(true)),
                    obstacle: surge::rules_out_raise(metadata),
                    max_replicas: autoscaler.spec.max_replicas,
                    is_meant_to_scale_out: surge::is_meant_to_scale_out(metadata, max_replicas),
                    owner: owner(metadata),
                });
            }
        }
        Self(all)
    }

    pub(crate) fn get_mut(&mut self, namespace_and_name: &(String, String)) -> Option<&mut WorkloadSummary> {
        self.0.get_mut(namespace_and_name)
    }

    pub(crate) fn of(&self, pod: &Pod) -> Option<&WorkloadSummary> {
        self.of_metadata(&pod.metadata)
    }

    pub(crate) fn of_metadata(&self, pod: &ObjectMeta) -> Option<&WorkloadSummary> {
        let (namespace, name) = (
            pod.namespace.as_deref().unwrap_or_default(),
            pod_fields::workload_of(pod)?,
        );
        // Kubernetes cuts a Deployment's name so that its ReplicaSet's name fits. See `generateReplicaSetName` in
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/deployment/sync.go>.
        if pods::controller(pod)
            .is_none_or(|owner| owner.kind != "ReplicaSet" || owner.name.len() < MAX_NAME_BYTES)
        {
            return self.get(namespace, &name);
        }
        let from = self.0.range((namespace.to_owned(), name.clone())..);
        let mut alike = from
            .take_while(|(key, _)| key.0 == namespace && key.1.starts_with(&name))
            .map(|(_, one)| one);
        alike.find(|one| {
            let mut wanted = one.template_labels.iter().flatten();
            wanted.all(|(key, value)| pod.labels.as_ref().and_then(|all| all.get(key)) == Some(value))
        })
    }

    /// Looks up a workload by its name as kubectl writes it: `deployment/web`.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<&WorkloadSummary> {
        self.0.get(&(namespace.to_owned(), name.to_owned()))
    }
}

/// The namespace and the name (such as `deployment/web`) of the Deployment or Argo Rollout that controls this workload, or this
/// pod [as a worker](role::is_worker_of_workload). Such a controller is a *coordinator*.
pub(crate) fn coordinator_of(object: &ObjectMeta) -> Option<(&str, String)> {
    if !role::is_worker_of_workload(object) {
        return None;
    }
    Some((
        object.namespace.as_deref().unwrap_or_default(),
        pod_fields::workload_of(object)?,
    ))
}

/// The custom resource that owns the pod, or that owns the pod's workload.
pub(crate) fn custom_ancestor<'a>(
    pod: &'a ObjectMeta,
    workloads: &'a Workloads,
) -> Option<&'a OwnerReference> {
    operators::of_pod(pod).or_else(|| operators::custom_owner(&workloads.of_metadata(pod)?.metadata))
}
