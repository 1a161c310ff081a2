//! A served resource: its names, its served versions, its rules, and how its objects are stored.
//!
//! Objects are stored in one version, the *hub*, and converted to and from the other served versions.

use std::sync::Arc;

use bytes::Bytes;
use drydock_machinery::apply::field_set::FieldSet;
use drydock_machinery::apply::managed_fields::{reset_by_object, reset_by_status};
use drydock_machinery::codec::encode_stored;
use drydock_machinery::patch::{PatchError, Patched};
use drydock_proto::kinds::{Context, Scope};
use drydock_storage::{Key, KeyError, KeyRange};
use serde_json::Value;

use super::part::ObjectPart;
use super::served_version::ServedVersion;
use super::strategy::Strategy;
use crate::error::{ApiError, GroupResource};

/// The group name that storage keys use for core resources, whose API group is empty.
pub const CORE_KEY_GROUP: &str = "core";

static NO_FIELDS: FieldSet = FieldSet::new();

/// Computes the grace period of a delete in seconds, given the requested one; `None` means no grace period. Only the pods of
/// standalone mode (Drydock without a cluster) have graceful deletion.
pub type GracePeriod = fn(object: &Value, requested: Option<i64>) -> Option<i64>;

/// Applies a strategic merge patch to an object of a kind.
pub type StrategicMerge = fn(document: &Value, patch: &[u8]) -> Result<Patched, PatchError>;

/// Converts a protobuf body to JSON.
pub type DecodeProtobuf = fn(body: &[u8]) -> Result<Value, ApiError>;

/// The value of a selectable field that an object lacks.
pub type AbsentField = for<'a> fn(object: &'a Value, path: &str) -> &'a str;

/// The optional features of a resource.
#[derive(Debug, Clone, Copy)]
pub struct Capabilities {
    /// The fields that field selectors may use besides `metadata.name` and `metadata.namespace`: paths of scalars in the stored
    /// version.
    pub selectable_fields: &'static [&'static str],
    /// The value by which an object is selected if it has no scalar at a selectable field.
    pub absent_field: AbsentField,
    /// Subresources besides `status`.
    pub more_subresources: &'static [Subresource],
    /// Whether an update without a resourceVersion overwrites whatever is stored. If false, such an update is rejected with 422.
    pub unconditional_update: bool,
    /// Computes the grace period of a delete; `None` if the kind has no graceful deletion.
    pub grace_period: Option<GracePeriod>,
    /// How strategic merge patches are applied; if `None`, by the schema of the version.
    pub strategic_merge: Option<StrategicMerge>,
    /// How protobuf bodies are read, for a kind whose served versions have no complete protobuf message definition.
    pub decode_protobuf: Option<DecodeProtobuf>,
}

impl Capabilities {
    /// No optional features, as for a plain custom resource.
    pub const NONE: Self = Self {
        selectable_fields: &[],
        absent_field: |_, _| "",
        more_subresources: &[],
        unconditional_update: false,
        grace_period: None,
        strategic_merge: None,
        decode_protobuf: None,
    };
}

/// A subresource as discovery shows it.
#[derive(Debug, Clone, Copy)]
pub struct Subresource {
    /// Its name in the URL.
    pub name: &'static str,
    /// The kind it is read and written as.
    pub kind: &'static str,
    /// Group and version of that kind, if they differ from the resource's.
    pub foreign_kind: Option<(&'static str, &'static str)>,
    /// Its verbs, sorted.
    pub verbs: &'static [&'static str],
}

/// A served resource.
pub struct Resource {
    /// API group; empty for core.
    pub group: &'static str,
    /// The plural name, as in URLs.
    pub plural: &'static str,
    /// The singular name, as discovery shows it.
    pub singular: &'static str,
    /// The kind, in CamelCase.
    pub kind: &'static str,
    /// Short names for the command line.
    pub short_names: &'static [&'static str],
    /// Categories, for commands such as `kubectl get drydock`.
    pub categories: &'static [&'static str],
    /// Whether objects are namespaced or cluster-scoped.
    pub scope: Scope,
    /// Served versions: the stored one first, which is also the preferred one. Never empty.
    pub served_versions: Vec<Arc<ServedVersion>>,
    /// Whether `status` is a subresource of its own.
    pub has_status: bool,
    /// The rules of the kind.
    pub strategy: Box<dyn Strategy>,
    /// The optional features.
    pub capabilities: Capabilities,
}

impl std::fmt::Debug for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resource")
            .field("group", &self.group)
            .field("plural", &self.plural)
            .finish_non_exhaustive()
    }
}

impl Resource {
    /// The subresources in a version, `status` first.
    pub fn subresources(&self, served_version: &ServedVersion) -> Vec<Subresource> {
        let status = self.has_status.then_some(Subresource {
            name: "status",
            kind: served_version.names.kind,
            foreign_kind: None,
            verbs: &["get", "patch", "update"],
        });
        status
            .into_iter()
            .chain(self.capabilities.more_subresources.iter().copied())
            .collect()
    }

    /// Whether objects live in namespaces.
    pub const fn is_namespaced(&self) -> bool {
        matches!(self.scope, Scope::Namespaced)
    }

    /// The served version with this version name and plural. The plural is the resource's own, or that of a second resource that
    /// shows the same objects, such as `evacuations`.
    pub fn served_version(&self, plural: &str, version: &str) -> Option<&Arc<ServedVersion>> {
        let mut served_versions = self
            .served_versions
            .iter()
            .filter(|served_version| served_version.version == version);
        served_versions.find(|served_version| served_version.names.plural == plural)
    }

    /// The served version with this `apiVersion`, ignoring aliases (other resources that show the same objects).
    pub fn served_version_of(&self, api_version: &str) -> Option<&Arc<ServedVersion>> {
        let mut served_versions = self
            .served_versions
            .iter()
            .filter(|served_version| served_version.alias.is_none());
        served_versions.find(|served_version| *served_version.api_version == *api_version)
    }

    /// The version objects are stored in: the hub.
    ///
    /// # Panics
    /// If `served_versions` is empty, which it must not be.
    #[expect(clippy::expect_used, reason = "a resource is made with at least one version")]
    pub fn storage_version(&self) -> &Arc<ServedVersion> {
        self.served_versions.first().expect("a resource has a version")
    }

    /// Decodes a stored value to an object of the current storage version (the hub). A value stored in another served version is
    /// converted.
    ///
    /// # Errors
    /// 500 for bytes that are not JSON, for a stored version that is not served, and for a value that cannot be converted.
    pub fn decode(&self, value: &drydock_storage::Value) -> Result<Value, ApiError> {
        let storage = self.storage_version();
        let undecodable = || ApiError::storage_read("a stored object cannot be decoded");
        // Not `serde_json::from_slice`, which gives one key of a map a meaning of its own. Clients choose the keys.
        let decoded = drydock_machinery::codec::json::decode(&value.bytes);
        let object = decoded.map_err(|error| undecodable().because(error))?.value;
        if value.form == storage.api_version {
            return Ok(object);
        }
        let served_version = self.served_version_of(&value.form).ok_or_else(|| {
            undecodable().because(UnknownStoredVersion {
                form: value.form.to_string(),
                kind: self.kind,
            })
        })?;
        let context = Context {
            stored: None,
            now: "1970-01-01T00:00:00Z",
        };
        served_version
            .convert_to_hub(object, storage, &context)
            .map_err(|error| undecodable().because(error))
    }

    /// Encodes an object of the storage version for the store.
    ///
    /// # Errors
    /// 500 for an object without a uid, 413 if the byte offset at which reads insert the resourceVersion does not fit into 32
    /// bits.
    pub fn encode(&self, hub: &Value) -> Result<drydock_storage::Value, ApiError> {
        let stored = encode_stored(hub)
            .ok_or_else(|| ApiError::internal("an object without a uid cannot be stored"))?;
        Ok(drydock_storage::Value {
            // Copy to an exactly sized buffer. The encoder's spare capacity would otherwise stay in memory with the object,
            // without counting towards the storage limit.
            bytes: Bytes::copy_from_slice(&stored.bytes),
            form: Arc::clone(&self.storage_version().api_version),
            splice_offset: u32::try_from(stored.resource_version_at)
                .map_err(|error| ApiError::too_large("the object is too large").because(error))?,
        })
    }

    /// The plural with its group, for error messages.
    pub const fn group_resource(&self) -> GroupResource<'static> {
        GroupResource {
            group: self.group,
            resource: self.plural,
        }
    }

    /// The kind with its group, for error messages about invalid objects.
    pub const fn group_kind(&self) -> GroupResource<'static> {
        GroupResource {
            group: self.group,
            resource: self.kind,
        }
    }

    const fn key_group(&self) -> &'static str {
        if self.group.is_empty() {
            CORE_KEY_GROUP
        } else {
            self.group
        }
    }

    /// The fields that a write to `part` (the main resource or the status) cannot change. The writer does not become their field
    /// manager.
    pub fn reset_fields(&self, part: ObjectPart) -> &'static FieldSet {
        match part {
            ObjectPart::Main if self.has_status => reset_by_object(),
            ObjectPart::Main => &NO_FIELDS,
            ObjectPart::Status => reset_by_status(),
        }
    }

    /// The storage key of an object.
    ///
    /// # Errors
    /// A name or namespace that is not valid in a key.
    pub fn key(&self, namespace: &str, name: &str) -> Result<Key, KeyError> {
        Key::new(self.key_group(), self.plural, namespace, name)
    }

    /// The range of storage keys of all objects, or of those in one namespace.
    pub fn range(&self, namespace: Option<&str>) -> KeyRange {
        match namespace {
            None => KeyRange::resource(self.key_group(), self.plural),
            Some(namespace) => KeyRange::namespace(self.key_group(), self.plural, namespace),
        }
    }

    /// The group and the plural as they are spelled in storage keys.
    pub const fn key_prefix(&self) -> (&'static str, &'static str) {
        (self.key_group(), self.plural)
    }
}

/// A stored value in a version that this server does not serve, for example one written by a newer release.
#[derive(Debug, thiserror::Error)]
#[error("it is stored as {form}, which is not a served version of {kind}")]
struct UnknownStoredVersion {
    form: String,
    kind: &'static str,
}

/// `group/version`, or the version alone for core.
pub fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    }
}

/// A string member of `metadata`; empty when absent.
pub fn metadata_text<'a>(object: &'a Value, member: &str) -> &'a str {
    object
        .get("metadata")
        .and_then(|metadata| metadata.get(member))
        .and_then(Value::as_str)
        .unwrap_or_default()
}
