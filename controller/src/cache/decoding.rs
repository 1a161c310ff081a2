//! How watched kinds are decoded. Skipping a field costs a fraction of decoding and dropping it.

use std::borrow::Cow;

use drydock_client::metadata::without_managed_fields;
use k8s_openapi::api::core::v1::{Namespace, Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Resource;
use kube::api::ObjectMeta;
use serde::{Deserialize, Deserializer};

use super::pod::Pod;
use crate::runtime::informer::Object;

/// A kind that is watched.
pub trait Cached: Object {
    /// Whether drydock-apiserver serves it, and not the host.
    const IS_OURS: bool = false;
    /// Whether its CRD may be missing. Then it is not watched.
    const IS_CUSTOM: bool = false;

    /// Decodes an object of the watch. It may skip what no controller reads.
    ///
    /// # Errors
    ///
    /// A field has the wrong type.
    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        Self::deserialize(object)
    }

    /// Drops what no controller reads, before the object of a registered watch is stored.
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

/// Implements [`Cached::decode`] by [`Parts`].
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

impl Cached for PodDisruptionBudget {
    decode_parts!();
}

/// Its managed fields say who has cordoned it.
#[derive(Deserialize)]
struct SentNode {
    #[serde(default)]
    metadata: ObjectMeta,
    spec: Option<NodeSpec>,
    status: Option<SentNodeStatus>,
}

#[derive(Deserialize)]
struct SentNodeStatus {
    addresses: Option<Vec<NodeAddress>>,
    conditions: Option<Vec<NodeCondition>>,
}

impl Cached for Node {
    fn decode<'de, D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        let sent = SentNode::deserialize(object)?;
        Ok(Self {
            metadata: sent.metadata,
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
