//! Object metadata without managed fields, for programs that read or cache many objects.

use std::collections::BTreeMap;

use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use serde::{Deserialize, Deserializer, Serialize};

/// A kind that is decoded without `managedFields`: use `Api<Lean<EvictionRequest>>` for a large cache.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Lean<K>(pub K);

impl<K: Resource> Resource for Lean<K> {
    const API_VERSION: &'static str = K::API_VERSION;
    const GROUP: &'static str = K::GROUP;
    const KIND: &'static str = K::KIND;
    const VERSION: &'static str = K::VERSION;
    const URL_PATH_SEGMENT: &'static str = K::URL_PATH_SEGMENT;
    type Scope = K::Scope;
}

impl<K: k8s_openapi::Metadata> k8s_openapi::Metadata for Lean<K> {
    type Ty = K::Ty;

    fn metadata(&self) -> &Self::Ty {
        self.0.metadata()
    }

    fn metadata_mut(&mut self) -> &mut Self::Ty {
        self.0.metadata_mut()
    }
}

/// The members that every kind has.
#[derive(Deserialize)]
pub(crate) struct Parts<Spec, Status> {
    #[serde(default, deserialize_with = "without_managed_fields")]
    pub(crate) metadata: ObjectMeta,
    #[serde(default)]
    pub(crate) spec: Spec,
    pub(crate) status: Option<Status>,
}

/// Makes [`Lean`] of a kind deserializable.
macro_rules! lean {
    ($kind:ident) => {
        impl<'de> serde::Deserialize<'de> for $crate::metadata::Lean<$kind> {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let parts = $crate::metadata::Parts::deserialize(deserializer)?;
                Ok(Self($kind {
                    metadata: parts.metadata,
                    spec: parts.spec,
                    status: parts.status,
                }))
            }
        }
    };
}

pub(crate) use lean;

/// Standard object metadata without managed fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
    creation_timestamp: Option<Time>,
    deletion_grace_period_seconds: Option<i64>,
    deletion_timestamp: Option<Time>,
    finalizers: Option<Vec<String>>,
    generate_name: Option<String>,
    generation: Option<i64>,
    labels: Option<BTreeMap<String, String>>,
    name: Option<String>,
    namespace: Option<String>,
    owner_references: Option<Vec<OwnerReference>>,
    resource_version: Option<String>,
    uid: Option<String>,
}

/// Deserializes metadata without `managedFields`. They are often larger than the rest of an object, and decoding them is
/// most of the cost of decoding it.
///
/// # Errors
///
/// A member has the wrong type.
pub fn without_managed_fields<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    let metadata = Metadata::deserialize(deserializer)?;
    Ok(ObjectMeta {
        annotations: metadata.annotations,
        creation_timestamp: metadata.creation_timestamp,
        deletion_grace_period_seconds: metadata.deletion_grace_period_seconds,
        deletion_timestamp: metadata.deletion_timestamp,
        finalizers: metadata.finalizers,
        generate_name: metadata.generate_name,
        generation: metadata.generation,
        labels: metadata.labels,
        managed_fields: None,
        name: metadata.name,
        namespace: metadata.namespace,
        owner_references: metadata.owner_references,
        resource_version: metadata.resource_version,
        self_link: None,
        uid: metadata.uid,
    })
}

#[cfg(test)]
mod tests {
    use super::{Lean, ObjectMeta};
    use crate::evictionrequest::EvictionRequest;
    use serde_json::json;

    #[test]
    fn metadata_is_complete_and_lean_drops_only_managed_fields() {
        let metadata = json!({
            "name": "uid-1", "namespace": "shop", "generateName": "g-", "uid": "er-1", "resourceVersion": "7",
            "generation": 2, "labels": {"app": "web"}, "annotations": {"a": "b"}, "finalizers": ["f"],
            "creationTimestamp": "1970-01-01T00:00:01Z", "deletionTimestamp": "1970-01-01T00:00:02Z",
            "deletionGracePeriodSeconds": 3,
            "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "uid-1"}],
        });
        let mut sent = metadata.clone();
        sent["managedFields"] = json!([{"manager": "m", "operation": "Update", "fieldsV1": {"f:spec": {}}}]);
        let full: EvictionRequest = serde_json::from_value(json!({"metadata": sent})).unwrap();
        assert_eq!(serde_json::to_value(&full).unwrap()["metadata"], sent);
        let Lean::<EvictionRequest>(request) = serde_json::from_value(json!({"metadata": sent})).unwrap();
        assert_eq!(serde_json::to_value(&request.metadata).unwrap(), metadata);
        let Lean::<EvictionRequest>(bare) = serde_json::from_value(json!({})).unwrap();
        assert_eq!(bare.metadata, ObjectMeta::default());
    }
}
