//! The parsed form of a pod whose eviction is being simulated.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};

use drydock_client::evictionrequest::DEPLOYMENT_INTERCEPTOR;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::names::{MAX_NAME_BYTES, truncated};
use drydock_machinery::codec;
use drydock_machinery::interceptors::Declarations;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ObjectMeta};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::pod_security::{calls_other_host, is_unrestricted};
use crate::{resize, trim};

/// A pod both as a typed object and as JSON, which also has the fields that typed clients do not know.
#[derive(Debug, Clone, Default)]
pub struct ParsedPod {
    /// The pod without the large fields that the simulation does not read.
    pub pod: Pod,
    /// The pod's JSON, with most field lists in `managedFields` emptied. Kept as text: parsed, it would take ten times the
    /// memory.
    json: Arc<str>,
    /// Whether `json` is that of a sibling, which has another name, other labels and another node.
    is_replica: bool,
    newer: NewerSpec,
    names_surge: OnceLock<bool>,
}

#[derive(Deserialize)]
struct NewerPod {
    spec: Option<NewerSpec>,
}

/// The fields of the spec that are merely proposed for Kubernetes, or that only some of its versions have.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NewerSpec {
    eviction_interceptors: Value,
    eviction_responders: Value,
    workload_ref: Value,
    scheduling_group: Value,
}

impl ParsedPod {
    /// Reads the JSON of a pod.
    ///
    /// # Errors
    ///
    /// The text is not the JSON of a pod.
    pub fn parse(json: &str) -> serde_json::Result<Self> {
        Self::parse_trimmed(&trim::json(json), true)
    }

    /// Reads what [`trim::json`] has left of a pod. Without `has_newer_fields`, a second pass over the text is spared.
    pub(crate) fn parse_trimmed(json: &str, has_newer_fields: bool) -> serde_json::Result<Self> {
        let mut pod: Pod = serde_json::from_str(json)?;
        trim_metadata(&mut pod.metadata);
        pod.spec.iter_mut().for_each(trim_spec);
        if let Some(status) = &mut pod.status {
            // kube-apiserver gives every new pod this phase, but a program may have erased it from the status since.
            if pod.metadata.resource_version.is_some() {
                status.phase.get_or_insert_with(|| "Pending".to_owned());
            }
            status.conditions.iter_mut().for_each(Vec::shrink_to_fit);
            let lists = [
                &mut status.container_statuses,
                &mut status.init_container_statuses,
            ];
            lists.into_iter().flatten().for_each(trim_statuses);
        }
        let newer = has_newer_fields
            .then(|| serde_json::from_str::<NewerPod>(json))
            .transpose()?;
        Ok(Self {
            pod,
            json: json.into(),
            is_replica: false,
            newer: newer.and_then(|pod| pod.spec).unwrap_or_default(),
            names_surge: OnceLock::new(),
        })
    }

    pub(crate) fn has_newer_fields(&self) -> bool {
        self.newer != NewerSpec::default()
    }

    /// The whole pod, as input for CEL expressions. Each call parses the JSON again.
    pub fn object(&self) -> Value {
        // Not `serde_json::from_str`, which gives one key of a map a meaning of its own.
        let mut object =
            codec::json::decode(self.json.as_bytes()).map_or(Value::Null, |decoded| decoded.value);
        if self.is_replica {
            let (metadata, node) = (&self.pod.metadata, pod_fields::node(&self.pod));
            for (pointer, own) in [
                ("/metadata/name", json!(metadata.name)),
                ("/metadata/labels", json!(metadata.labels)),
                ("/spec/nodeName", json!(node)),
            ] {
                if let Some(field) = object.pointer_mut(pointer) {
                    *field = own;
                }
            }
        }
        object
    }

    /// [`Self::object`] as text.
    pub(crate) fn json(&self) -> Cow<'_, str> {
        if self.is_replica {
            return self.object().to_string().into();
        }
        Cow::Borrowed(&self.json)
    }

    /// Another replica of the same pod template.
    pub(crate) fn replica(&self, name: &str, labels: Option<&BTreeMap<String, String>>, node: &str) -> Self {
        let mut replica = self.clone();
        replica.is_replica = true;
        replica.pod.metadata.name = Some(name.to_owned());
        replica.pod.metadata.labels = labels.cloned();
        replica.pod.spec.get_or_insert_default().node_name = Some(node.to_owned());
        replica
    }

    /// The fields of [`Self::object`] that determine the pod's interceptors, as long as no CEL expression has to be evaluated.
    pub(crate) fn outline(&self) -> Value {
        let (metadata, newer) = (&self.pod.metadata, &self.newer);
        json!({
            "metadata": {
                "namespace": metadata.namespace, "labels": metadata.labels, "annotations": metadata.annotations,
                "ownerReferences": metadata.owner_references,
            },
            "spec": {"evictionInterceptors": newer.eviction_interceptors, "evictionResponders": newer.eviction_responders},
        })
    }

    /// Whether the pod declares the Deployment interceptor, and so opts in to a surge (its replacement starts before its
    /// eviction).
    pub(crate) fn names_surge(&self) -> bool {
        *self
            .names_surge
            .get_or_init(|| Declarations::of_pod(&self.outline()).names(DEPLOYMENT_INTERCEPTOR))
    }

    pub(crate) fn has_scheduling_group(&self) -> bool {
        !(self.newer.workload_ref.is_null() && self.newer.scheduling_group.is_null())
    }
}

impl<'de> Deserialize<'de> for ParsedPod {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        Self::parse(raw.get()).map_err(D::Error::custom)
    }
}

fn trim_metadata(metadata: &mut ObjectMeta) {
    if let Some(entries) = &mut metadata.managed_fields {
        entries.retain_mut(|entry| {
            let fields = entry.fields_v1.take();
            let names_node = fields.is_some_and(|fields| fields.0.pointer("/f:spec/f:nodeName").is_some());
            entry.fields_v1 = names_node.then(|| FieldsV1(json!({"f:spec": {"f:nodeName": {}}})));
            names_node || resize::is_resize(entry)
        });
        entries.shrink_to_fit();
    }
    if let Some(owners) = &mut metadata.owner_references {
        let texts = owners
            .iter_mut()
            .flat_map(|owner| [&mut owner.kind, &mut owner.name]);
        for text in texts.filter(|text| text.len() > MAX_NAME_BYTES) {
            *text = truncated(text).into_owned();
        }
        owners.shrink_to_fit();
    }
}

fn trim_spec(spec: &mut PodSpec) {
    if let Some(volumes) = &mut spec.volumes {
        volumes.retain(|volume| {
            volume.persistent_volume_claim.is_some()
                || volume.ephemeral.is_some()
                || volume.empty_dir.is_some()
                || !is_unrestricted(volume)
        });
        volumes.shrink_to_fit();
    }
    let volumes: HashSet<_> = spec.volumes.iter().flatten().map(|volume| &volume.name).collect();
    let trim = |containers: &mut Vec<Container>| {
        for container in containers.iter_mut() {
            (container.env, container.env_from) = (None, None);
            if !calls_other_host(container) {
                container.liveness_probe = None;
            }
            container.ports.iter_mut().for_each(Vec::shrink_to_fit);
            if let Some(mounts) = &mut container.volume_mounts {
                mounts.retain(|mount| volumes.contains(&mount.name) || mount.bind_mount_options.is_some());
                mounts.shrink_to_fit();
            }
        }
        containers.shrink_to_fit();
    };
    trim(&mut spec.containers);
    spec.init_containers.iter_mut().for_each(trim);
    spec.tolerations.iter_mut().for_each(Vec::shrink_to_fit);
    spec.ephemeral_containers = None;
}

fn trim_statuses(statuses: &mut Vec<ContainerStatus>) {
    for status in statuses.iter_mut() {
        (status.allocated_resources, status.resources, status.volume_mounts) = (None, None, None);
        (status.container_id, status.image_id) = (None, String::new());
    }
    statuses.shrink_to_fit();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_managed_fields_only_the_choice_of_the_node_is_kept() {
        let pod = |status: Value| {
            let managers = json!([
                {"manager": "kubelet", "fieldsV1": status},
                {"manager": "creator", "fieldsV1": {"f:spec": {"f:nodeName": {}}}},
                {"manager": "other", "fieldsV1": status},
            ]);
            json!({"metadata": {"managedFields": managers, "name": "ä"}, "spec": {"nodeName": "a"}})
        };
        let found = ParsedPod::parse(&format!("{:#}", pod(json!({"f:status": {}})))).unwrap();
        assert_eq!(found.object(), pod(json!({})));
        assert_eq!(found.pod.metadata.managed_fields.unwrap().len(), 1);
    }
}
