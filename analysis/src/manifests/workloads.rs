//! Makes the ready pods of Deployments, StatefulSets and Argo Rollouts, and nodes that fit them.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::placement::claims;
use drydock_drain::surge::{TemplateFacts, is_exclusive};
use drydock_machinery::selector::Selector;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{
    EmptyDirVolumeSource, Node, PersistentVolumeClaim, Pod, PodSpec, PodTemplateSpec, Volume,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::objects::{InvalidManifests, Key, Objects, WORKLOADS, describe, set};
use crate::preflight::{PackedPod, ParsedPod, PodPacker};

/// The most pods that are made. Each gets a node.
const MAX_PODS: usize = 20_000;
const HOSTNAME: &str = "kubernetes.io/hostname";
/// Stands for the hash of a pod template.
const HASH: &str = "0";

/// What the specs of the three kinds have in common, and the fields of each that decide which pods exist.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    replicas: Option<u32>,
    selector: Option<LabelSelector>,
    template: PodTemplateSpec,
    ordinals: Ordinals,
    workload_ref: Option<WorkloadRef>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ordinals {
    start: u32,
}

/// The workload from which a Rollout takes its template.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WorkloadRef {
    kind: String,
    name: String,
    scale_down: String,
}

pub(super) struct Workload {
    key: Key,
    pub(super) replicas: usize,
    first_ordinal: usize,
    template: PodTemplateSpec,
}

/// Reads the workloads, and gives each object the replicas that it runs.
pub(super) fn scale(
    objects: &mut Objects,
    autoscalers: &[HorizontalPodAutoscaler],
) -> Result<Vec<Workload>, InvalidManifests> {
    let mut minima = BTreeMap::new();
    for one in autoscalers {
        let target = &one.spec.scale_target_ref;
        // A workload that can scale to zero has to be judged for the times when it runs.
        let minimum = one.spec.min_replicas.unwrap_or(1).max(1).unsigned_abs();
        let key = (
            target.kind.as_str(),
            one.metadata.namespace.clone().unwrap_or_default(),
            target.name.clone(),
        );
        let known = minima.entry(key).or_insert(minimum);
        *known = minimum.min(*known);
    }
    let (mut specs, mut total) = (read(objects)?, 0);
    resolve_references(objects, &mut specs);
    let mut workloads = Vec::new();
    for (key, spec) in specs {
        let count = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        let replicas = count(minima.get(&key).copied().or(spec.replicas).unwrap_or(1));
        total = replicas.saturating_add(total);
        if total > MAX_PODS {
            return Err(objects.fault(
                &key,
                &format!("brings the manifests above the limit of {MAX_PODS} replicas"),
            ));
        }
        if let Some(fault) = spec.fault() {
            return Err(objects.fault(&key, &format!("is not valid: {fault}")));
        }
        if replicas == 0 {
            objects.leave_out(format!("{} (no replicas)", describe(&key)));
        }
        if let Some(object) = objects.by_key.get_mut(&key) {
            set(&mut object.value, "/spec", "replicas", json!(replicas));
        }
        let workload = Workload {
            key,
            replicas,
            first_ordinal: count(spec.ordinals.start),
            template: spec.template,
        };
        for (namespace, name) in claims(&workload.first_pod()) {
            let key = ("PersistentVolumeClaim", namespace, name);
            if !objects.by_key.contains_key(&key) {
                objects.leave_out(format!("{} (no manifest)", describe(&key)));
            }
        }
        workloads.push(workload);
    }
    Ok(workloads)
}

fn read(objects: &Objects) -> Result<BTreeMap<Key, Spec>, InvalidManifests> {
    let all = objects
        .by_key
        .iter()
        .filter(|(key, _)| WORKLOADS.contains(&key.0));
    all.map(|(key, object)| {
        let spec = object.value.get("spec").map(Spec::deserialize).transpose();
        let spec = spec.map_err(|error| objects.fault(key, &format!("is not valid: {error}")))?;
        Ok((key.clone(), spec.unwrap_or_default()))
    })
    .collect()
}

/// Gives each Rollout with a `workloadRef` its template, or else leaves it out.
fn resolve_references(objects: &mut Objects, specs: &mut BTreeMap<Key, Spec>) {
    let rollouts = specs.extract_if(.., |key, spec| key.0 == "Rollout" && spec.workload_ref.is_some());
    for (key, mut spec) in rollouts.collect::<Vec<_>>() {
        let reference = spec.workload_ref.take().unwrap_or_default();
        let deployment = specs.get_mut(&("Deployment", key.1.clone(), reference.name));
        let Some(deployment) = deployment.filter(|_| reference.kind == "Deployment") else {
            objects.leave_out(format!("{} (no pod template)", describe(&key)));
            continue;
        };
        if ["onsuccess", "progressively"].contains(&reference.scale_down.as_str()) {
            deployment.replicas = Some(0);
        }
        spec.template = deployment.template.clone();
        spec.selector = spec.selector.or_else(|| deployment.selector.clone());
        specs.insert(key, spec);
    }
}

impl Spec {
    /// Why no pods would be made. A patch for kustomize, or a file that was cut off, has such a fault.
    fn fault(&self) -> Option<&'static str> {
        let label = |key: &str| {
            Some(
                self.template
                    .metadata
                    .as_ref()?
                    .labels
                    .as_ref()?
                    .get(key)?
                    .as_str(),
            )
        };
        let selector = self
            .selector
            .as_ref()
            .and_then(|written| Selector::try_from(written).ok());
        if self
            .template
            .spec
            .as_ref()
            .is_none_or(|pod| pod.containers.is_empty())
        {
            Some("its pod template has no containers")
        } else if selector.is_none_or(|one| one.requirements().is_empty() || !one.matches(label)) {
            Some("its selector is missing or invalid, or does not match its pod template")
        } else {
            None
        }
    }
}

impl Workload {
    pub(super) fn namespace(&self) -> &str {
        &self.key.1
    }

    /// The name, the namespace and the labels of the replica at this position. Replicas differ in nothing else but their node.
    pub(super) fn identity(&self, position: usize) -> ObjectMeta {
        let (kind, namespace, name) = &self.key;
        let ordinal = self.first_ordinal.saturating_add(position);
        let (pod_name, added) = if *kind == "StatefulSet" {
            let pod_name = format!("{name}-{ordinal}");
            let labels = vec![
                ("statefulset.kubernetes.io/pod-name", pod_name.clone()),
                ("apps.kubernetes.io/pod-index", ordinal.to_string()),
                ("controller-revision-hash", format!("{name}-{HASH}")),
            ];
            (pod_name, labels)
        } else {
            let key = if *kind == "Rollout" {
                "rollouts-pod-template-hash"
            } else {
                "pod-template-hash"
            };
            (
                format!("{name}-{}{ordinal}", kind.to_lowercase()),
                vec![(key, HASH.to_owned())],
            )
        };
        let template = self.template.metadata.as_ref();
        let mut labels = template.and_then(|one| one.labels.clone()).unwrap_or_default();
        labels.extend(added.into_iter().map(|(key, value)| (key.to_owned(), value)));
        ObjectMeta {
            name: Some(pod_name),
            namespace: Some(namespace.clone()),
            labels: Some(labels),
            ..ObjectMeta::default()
        }
    }

    /// The first replica, on no node yet.
    fn first_pod(&self) -> Pod {
        let ((kind, _, name), identity) = (&self.key, self.identity(0));
        let (kind, name) = match *kind {
            "StatefulSet" => (*kind, name.clone()),
            _ => ("ReplicaSet", format!("{name}-{HASH}")),
        };
        let owner = OwnerReference {
            api_version: "apps/v1".to_owned(),
            kind: kind.to_owned(),
            name,
            controller: Some(true),
            ..OwnerReference::default()
        };
        let mut pod = Pod {
            metadata: ObjectMeta {
                name: identity.name,
                namespace: identity.namespace,
                labels: identity.labels,
                owner_references: Some(vec![owner]),
                ..self.template.metadata.clone().unwrap_or_default()
            },
            spec: self.template.spec.clone(),
            status: Some(typed(
                json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}),
            )),
        };
        pod.spec.iter_mut().for_each(apply_defaults);
        pod
    }
}

/// The defaults of the API that the simulation does not assume by itself.
fn apply_defaults(spec: &mut PodSpec) {
    spec.termination_grace_period_seconds.get_or_insert(30);
    for volume in spec.volumes.iter_mut().flatten() {
        let name = volume.name.clone();
        if *volume
            == (Volume {
                name,
                ..Volume::default()
            })
        {
            volume.empty_dir = Some(EmptyDirVolumeSource::default());
        }
    }
}

/// The claims of single replicas that have no manifest. They get the usual access mode, which rules out a surge.
pub(super) fn assumed_claims(objects: &Objects, workloads: &[Workload]) -> Vec<PersistentVolumeClaim> {
    let mut used = BTreeSet::new();
    for workload in workloads.iter().filter(|one| one.replicas == 1) {
        used.extend(claims(&workload.first_pod()));
    }
    used.retain(|(namespace, name)| {
        !objects
            .by_key
            .contains_key(&("PersistentVolumeClaim", namespace.clone(), name.clone()))
    });
    let assumed = |(namespace, name): (String, String)| {
        typed(
            json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"accessModes": ["ReadWriteOnce"]}}),
        )
    };
    used.into_iter().map(assumed).collect()
}

/// The nodes, and the pods on them. Each replica has its own node, unless its manifests rule that out. One node stays empty.
pub(super) fn run(
    workloads: &[Workload],
    known_claims: &[PersistentVolumeClaim],
) -> serde_json::Result<(Vec<Node>, Vec<PackedPod>)> {
    let exclusive = known_claims.iter().filter(|claim| is_exclusive(claim));
    let exclusive: BTreeSet<_> = exclusive
        .filter_map(|claim| claim.metadata.namespace.clone().zip(claim.metadata.name.clone()))
        .collect();
    let name = |number: usize| format!("node-{number}");
    let (mut pods, mut packer, mut last) = (Vec::new(), PodPacker::default(), 0);
    for workload in workloads.iter().filter(|one| one.replicas > 0) {
        let (first, is_pinned) = (
            workload.first_pod(),
            TemplateFacts::from(&workload.template).is_pinned,
        );
        let shares_node = is_pinned || claims(&first).any(|claim| exclusive.contains(&claim));
        let template = ParsedPod::parse(&serde_json::to_string(&bind(first, name(last + 1), is_pinned))?)?;
        let places = (0..workload.replicas).map(|position| {
            last += usize::from(position == 0 || !shares_node);
            (workload.identity(position), name(last))
        });
        pods.extend(packer.replicas(template, places));
    }
    let nodes = (0..=last).map(name).map(|name| {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        typed(json!({"metadata": {"name": name, "labels": {HOSTNAME: name}}, "status": status}))
    });
    Ok((nodes.collect(), pods))
}

/// Puts the pod on the node. Of its scheduling constraints, it keeps only what holds in every cluster: that it is pinned to its
/// node, and which pods cannot share that node.
fn bind(mut pod: Pod, node: String, is_pinned: bool) -> Pod {
    let spec = pod.spec.get_or_insert_default();
    spec.node_selector = is_pinned.then(|| [(HOSTNAME.to_owned(), node.clone())].into());
    spec.topology_spread_constraints = None;
    if let Some(affinity) = &mut spec.affinity {
        (affinity.node_affinity, affinity.pod_affinity) = (None, None);
        let rules = affinity.pod_anti_affinity.iter_mut();
        for term in rules.flat_map(|one| {
            one.required_during_scheduling_ignored_during_execution
                .iter_mut()
                .flatten()
        }) {
            HOSTNAME.clone_into(&mut term.topology_key);
        }
    }
    // In a cluster, this entry shows that the template has named the node, and not the scheduler.
    if spec.node_name.replace(node).is_some_and(|name| !name.is_empty()) {
        let entry = json!({"manager": "kube-controller-manager", "fieldsV1": {"f:spec": {"f:nodeName": {}}}});
        pod.metadata.managed_fields = Some(vec![typed(entry)]);
    }
    pod
}

fn typed<T: DeserializeOwned + Default>(literal: Value) -> T {
    serde_json::from_value(literal).unwrap_or_default()
}
