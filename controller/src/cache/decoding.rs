//! Decodes watched objects, and skips the fields that no controller reads. That is much cheaper than decoding a field and
//! dropping it afterwards.

use std::borrow::Cow;

use drydock_client::metadata::without_managed_fields;
use k8s_openapi::api::core::v1::{
    Namespace, Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, ObjectMeta, Time};
use kube::Resource;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::pod::Pod;
use crate::runtime::informer::Object;

/// A kind that is watched.
pub(crate) trait Cached: Object {
    /// Whether drydock-apiserver serves the kind, rather than kube-apiserver.
    const IS_OURS: bool = false;
    /// Whether the kind is a custom resource. Such a kind is watched only while its CRD is installed.
    const IS_CUSTOM: bool = false;

    /// Decodes an object that the watch has delivered. An implementation may skip the fields that no controller reads. The watch
    /// of a custom resource does not call this.
    ///
    /// # Errors
    ///
    /// A field has the wrong type.
    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        Self::deserialize(object)
    }

    /// Called before the object is cached, to drop the fields that no controller reads. Only watches added with `Registry::watch`
    /// call this.
    fn trim(&mut self) {}
}

/// An object without its managed fields, which are most of the cost of decoding it.
#[derive(Deserialize)]
pub(crate) struct Parts<Spec, Status> {
    #[serde(default, deserialize_with = "without_managed_fields")]
    pub(crate) metadata: ObjectMeta,
    #[serde(default)]
    pub(crate) spec: Spec,
    pub(crate) status: Option<Status>,
}

/// Implements [`Cached::decode`] by decoding the object as [`Parts`], which skips its managed fields.
macro_rules! decode_parts {
    () => {
        fn decode<'de, D: serde::Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
            let $crate::cache::decoding::Parts {
                metadata,
                spec,
                status,
            } = serde::Deserialize::deserialize(object)?;
            Ok(Self {
                metadata,
                spec,
                status,
            })
        }
    };
}

pub(crate) use decode_parts;

impl Cached for Pod {}

impl Cached for Namespace {
    decode_parts!();
}

impl Cached for Service {
    decode_parts!();
}

impl Cached for PodDisruptionBudget {
    decode_parts!();
}

#[derive(Deserialize)]
struct SentNode {
    #[serde(default)]
    metadata: SentNodeMetadata,
    spec: Option<NodeSpec>,
    status: Option<SentNodeStatus>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentNodeMetadata {
    managed_fields: Option<Vec<SentManager>>,
    #[serde(flatten)]
    rest: ObjectMeta,
}

/// An entry of a node's `managedFields`. Of the fields that the entry owns, only those under `spec` are kept: they show which
/// client has cordoned the node.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentManager {
    manager: Option<String>,
    time: Option<Time>,
    fields_v1: Option<SpecFields>,
}

#[derive(Deserialize)]
struct SpecFields {
    #[serde(rename = "f:spec")]
    spec: Option<Value>,
}

#[derive(Deserialize)]
struct SentNodeStatus {
    addresses: Option<Vec<NodeAddress>>,
    conditions: Option<Vec<NodeCondition>>,
}

impl Cached for Node {
    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        let sent = SentNode::deserialize(object)?;
        let managers = sent.metadata.managed_fields.into_iter().flatten();
        let managers = managers.filter_map(|one| {
            let spec = one.fields_v1?.spec?;
            Some(ManagedFieldsEntry {
                manager: one.manager,
                time: one.time,
                fields_v1: Some(FieldsV1(json!({"f:spec": spec}))),
                ..ManagedFieldsEntry::default()
            })
        });
        Ok(Self {
            metadata: ObjectMeta {
                managed_fields: Some(managers.collect()),
                ..sent.metadata.rest
            },
            spec: sent.spec,
            status: sent.status.map(|status| NodeStatus {
                addresses: status.addresses,
                conditions: status.conditions,
                ..NodeStatus::default()
            }),
        })
    }
}

/// Makes a watch use [`Cached::decode`].
#[derive(Debug, Clone)]
pub(crate) struct Decoded<K>(pub(crate) K);

impl<'de, K: Cached> Deserialize<'de> for Decoded<K> {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        K::decode(object).map(Self)
    }
}

impl<K: Cached> Resource for Decoded<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind((): &()) -> Cow<'_, str> {
        K::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        K::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        K::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        K::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

#[cfg(test)]
mod tests {
    use drydock_drain::node_drain::cordon_fields;

    use super::*;
    use crate::fixtures::typed;

    #[test]
    fn a_node_keeps_its_metadata_and_who_has_cordoned_it() {
        let time = "2026-01-01T00:00:00Z";
        let managers = json!([
            {"manager": "kubelet", "fieldsV1": {"f:status": {}}},
            {"manager": "kured", "time": time, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}},
        ]);
        let sent = json!({
            "metadata": {"name": "one", "labels": {"zone": "a"}, "creationTimestamp": time, "managedFields": managers},
            "spec": {"unschedulable": true},
            "status": {"conditions": [{"type": "Ready", "status": "False"}], "addresses": [{"address": "10.0.0.1"}]},
        });
        let [decoded, whole] = [Node::decode(&sent).unwrap(), typed(sent)].map(|mut node| {
            node.metadata.managed_fields = Some(cordon_fields(&node).unwrap());
            node
        });
        assert_eq!(decoded, whole);
    }
}
