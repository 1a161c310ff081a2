//! Decodes workloads without most of the fields that Drydock does not read. Skipping those fields matters, because a cluster
//! keeps many old ReplicaSets, each with a whole pod template.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1 as core;
use kube::api::ObjectMeta;
use serde::{Deserialize, Deserializer};

use crate::cache::decoding::Parts;

pub(super) fn deployment<'de, D: Deserializer<'de>>(object: D) -> Result<apps::Deployment, D::Error> {
    let sent = Parts::<Spec, _>::deserialize(object)?;
    Ok(apps::Deployment {
        metadata: sent.metadata,
        spec: apps::DeploymentSpec {
            replicas: sent.spec.replicas,
            min_ready_seconds: sent.spec.min_ready_seconds,
            paused: sent.spec.paused,
            strategy: sent.spec.strategy,
            template: sent.spec.template.map_or_default(Into::into),
            ..apps::DeploymentSpec::default()
        },
        status: sent.status,
    })
}

pub(super) fn replica_set<'de, D: Deserializer<'de>>(object: D) -> Result<apps::ReplicaSet, D::Error> {
    let sent = Parts::<Spec, _>::deserialize(object)?;
    Ok(apps::ReplicaSet {
        metadata: sent.metadata,
        spec: apps::ReplicaSetSpec {
            replicas: sent.spec.replicas,
            min_ready_seconds: sent.spec.min_ready_seconds,
            template: sent.spec.template.map(Into::into),
            ..apps::ReplicaSetSpec::default()
        },
        status: sent.status,
    })
}

pub(super) fn stateful_set<'de, D: Deserializer<'de>>(object: D) -> Result<apps::StatefulSet, D::Error> {
    let sent = Parts::<StatefulSetSpec, _>::deserialize(object)?;
    Ok(apps::StatefulSet {
        metadata: sent.metadata,
        spec: apps::StatefulSetSpec {
            replicas: sent.spec.replicas,
            min_ready_seconds: sent.spec.min_ready_seconds,
            update_strategy: sent.spec.update_strategy,
            ordinals: sent.spec.ordinals,
            ..apps::StatefulSetSpec::default()
        },
        status: sent.status,
    })
}

/// The spec of a Deployment or a ReplicaSet.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    replicas: Option<i32>,
    min_ready_seconds: Option<i32>,
    paused: Option<bool>,
    strategy: Option<apps::DeploymentStrategy>,
    template: Option<Template>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatefulSetSpec {
    replicas: Option<i32>,
    min_ready_seconds: Option<i32>,
    update_strategy: Option<apps::StatefulSetUpdateStrategy>,
    ordinals: Option<apps::StatefulSetOrdinals>,
}

#[derive(Deserialize)]
struct Template {
    metadata: Option<Metadata>,
    spec: Option<PodSpec>,
}

#[derive(Deserialize)]
struct Metadata {
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSpec {
    affinity: Option<core::Affinity>,
    containers: Option<Vec<Container>>,
    host_network: Option<bool>,
    init_containers: Option<Vec<Container>>,
    node_name: Option<String>,
    node_selector: Option<BTreeMap<String, String>>,
    tolerations: Option<Vec<core::Toleration>>,
    topology_spread_constraints: Option<Vec<core::TopologySpreadConstraint>>,
    volumes: Option<Vec<core::Volume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    ports: Option<Vec<core::ContainerPort>>,
    restart_policy: Option<String>,
    volume_devices: Option<Vec<core::VolumeDevice>>,
    volume_mounts: Option<Vec<core::VolumeMount>>,
}

impl From<Template> for core::PodTemplateSpec {
    fn from(sent: Template) -> Self {
        let containers = |all: Vec<Container>| all.into_iter().map(Into::into).collect();
        Self {
            metadata: sent.metadata.map(|metadata| ObjectMeta {
                labels: metadata.labels,
                ..ObjectMeta::default()
            }),
            spec: sent.spec.map(|spec| core::PodSpec {
                affinity: spec.affinity,
                containers: containers(spec.containers.unwrap_or_default()),
                host_network: spec.host_network,
                init_containers: spec.init_containers.map(containers),
                node_name: spec.node_name,
                node_selector: spec.node_selector,
                tolerations: spec.tolerations,
                topology_spread_constraints: spec.topology_spread_constraints,
                volumes: spec.volumes,
                ..core::PodSpec::default()
            }),
        }
    }
}

impl From<Container> for core::Container {
    fn from(sent: Container) -> Self {
        Self {
            ports: sent.ports,
            restart_policy: sent.restart_policy,
            volume_devices: sent.volume_devices,
            volume_mounts: sent.volume_mounts,
            ..Self::default()
        }
    }
}
