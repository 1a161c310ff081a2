//! Drops the unneeded parts of the objects that the kubectl plugin lists. Large clusters have to fit into the memory of a laptop
//! or a CI job.

use std::borrow::Cow;
use std::collections::BTreeMap;

use drydock_drain::node_drain::cordon_fields;
use drydock_drain::pods::own_pods::PART_OF;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service, ServiceSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// The labels by which the scheduler keeps a volume's pods in its zone and region: each under its older name and its present one.
pub(crate) const ZONE_LABELS: [[&str; 2]; 2] = [
    [
        "failure-domain.beta.kubernetes.io/zone",
        "topology.kubernetes.io/zone",
    ],
    [
        "failure-domain.beta.kubernetes.io/region",
        "topology.kubernetes.io/region",
    ],
];

#[derive(Deserialize)]
struct Skimmed<'a> {
    #[serde(borrow)]
    metadata: SkimmedMetadata<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SkimmedMetadata<'a> {
    #[serde(borrow)]
    managed_fields: Vec<SkimmedManager<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SkimmedManager<'a> {
    #[serde(borrow)]
    fields_v1: Option<&'a RawValue>,
}

/// Empties each `fieldsV1` in the `managedFields` of an object's JSON. These sets of fields are about half of an object's text,
/// and most of its memory once parsed.
///
/// A set is kept if it shows who set a pod's `nodeName` or who cordoned a node.
pub fn json(json: &str) -> Cow<'_, str> {
    let shorten = || {
        let managers = serde_json::from_str::<Skimmed<'_>>(json)
            .ok()?
            .metadata
            .managed_fields;
        let lists = managers
            .iter()
            .filter_map(|manager| Some(manager.fields_v1?.get()));
        let (mut short, mut end) = (String::with_capacity(json.len()), 0);
        for list in lists.filter(|list| !list.contains("f:nodeName") && !list.contains("f:unschedulable")) {
            let start = list.as_ptr().addr().checked_sub(json.as_ptr().addr())?;
            short.extend([json.get(end..start)?, "{}"]);
            end = start + list.len();
        }
        short.push_str(json.get(end..)?);
        Some(short)
    };
    shorten().map_or(Cow::Borrowed(json), Cow::Owned)
}

/// Parses what [`json`] leaves of an object.
///
/// # Errors
///
/// The text is not the JSON of a `T`.
pub fn parse<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(&json(text))
}

/// Copies the labels or annotations whose keys pass `is_read` into a new map. Filtering in place would save too little memory,
/// since an emptied `BTreeMap` still takes half a KiB.
pub(crate) fn entries(
    all: Option<&BTreeMap<String, String>>,
    is_read: impl Fn(&str) -> bool,
) -> Option<BTreeMap<String, String>> {
    let read = all?.iter().filter(|(key, _)| is_read(key));
    Some(read.map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// Drops the managed fields, and the copy of the object that `kubectl apply` leaves.
pub fn metadata(metadata: &mut ObjectMeta) {
    metadata.managed_fields = None;
    metadata.annotations = entries(metadata.annotations.as_ref(), |key| {
        key != "kubectl.kubernetes.io/last-applied-configuration"
    });
}

fn name_only(metadata: ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name,
        namespace: metadata.namespace,
        ..ObjectMeta::default()
    }
}

/// The same pod in less memory. Cloning drops the spare capacity that parsing leaves in the pod's `Vec`s.
pub fn pod(pod: &Pod) -> Pod {
    pod.clone()
}

/// A node without its lists of images and volumes. Its `managedFields` say only who cordoned it, and when.
pub fn node(mut node: Node) -> Node {
    node.metadata.managed_fields = cordon_fields(&node);
    if let Some(status) = &mut node.status {
        (status.images, status.volumes_attached, status.volumes_in_use) = (None, None, None);
    }
    node
}

/// A Service with only its owners, its ports, and what [`CountedService::of`](drydock_drain::pods::services::CountedService::of) reads.
pub fn service(service: Service) -> Service {
    Service {
        metadata: ObjectMeta {
            labels: entries(service.metadata.labels.as_ref(), |key| key == PART_OF.0),
            owner_references: service.metadata.owner_references.clone(),
            ..name_only(service.metadata)
        },
        spec: service.spec.map(|spec| ServiceSpec {
            selector: spec.selector,
            cluster_ip: spec.cluster_ip,
            type_: spec.type_,
            ports: spec.ports.as_deref().map(<[_]>::to_vec),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

/// A PVC with only its name, namespace, time of deletion and spec.
pub fn claim(claim: PersistentVolumeClaim) -> PersistentVolumeClaim {
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            deletion_timestamp: claim.metadata.deletion_timestamp.clone(),
            ..name_only(claim.metadata)
        },
        spec: claim.spec,
        status: None,
    }
}

/// A `PersistentVolume` with an empty `spec.csi`, and with only its name and zone in its metadata.
pub fn volume(mut volume: PersistentVolume) -> PersistentVolume {
    let labels = entries(volume.metadata.labels.as_ref(), |key| {
        ZONE_LABELS.as_flattened().contains(&key)
    });
    volume.metadata = ObjectMeta {
        labels,
        ..name_only(volume.metadata)
    };
    if let Some(spec) = &mut volume.spec {
        spec.csi = spec.csi.take().map(|_| CSIPersistentVolumeSource::default());
    }
    volume
}

/// An HPA without its metrics, behavior and status.
pub fn autoscaler(mut autoscaler: HorizontalPodAutoscaler) -> HorizontalPodAutoscaler {
    metadata(&mut autoscaler.metadata);
    (
        autoscaler.spec.metrics,
        autoscaler.spec.behavior,
        autoscaler.status,
    ) = (None, None, None);
    autoscaler
}

#[cfg(test)]
mod tests {
    use drydock_drain::node_drain::cordon_manager;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_still_says_who_has_cordoned_it() {
        let managers = json!([
            {"manager": "kubelet", "fieldsV1": {"f:status": {}}},
            {"manager": "kured", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}},
        ]);
        let whole = json!({"metadata": {"managedFields": managers}, "spec": {"unschedulable": true}, "status": {"images": [{}]}});
        let trimmed = node(parse(&whole.to_string()).unwrap());
        assert_eq!(cordon_manager(&trimmed), Some("kured"));
        assert_eq!(trimmed.status.unwrap().images, None);
    }
}
