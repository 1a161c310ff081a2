//! An endpoint is a resource in one served version. It converts the objects of requests and responses between that version and
//! the stored version (the *hub*).
//!
//! A version can be an *alias*: a second resource that shows the same stored objects under other names and UIDs, as Evacuations
//! show EvictionRequests.
//!
//! ```text
//! body ── conform ── into_hub ──► hub ── Resource::encode ──► stored value
//! stored value ── Resource::decode ──► hub ── from_hub ──► object in the endpoint's version
//!             └── write_served: bytes are copied if they are stored in the endpoint's version
//! ```

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::BytesMut;
use drydock_machinery::apply::managed_fields::{Versions, sort_entries};
use drydock_machinery::codec::{self, DecodeError, StrictError};
use drydock_machinery::field_error::ErrorList;
use drydock_machinery::schema::Structural;
use drydock_proto::kinds::Context;
use drydock_storage::{Key, Revision};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::metadata::{metadata_mut, time_text};
use super::resource::{Resource, metadata_text};
use super::served_version::ServedVersion;
use crate::error::{ApiError, GroupResource, Reason};

/// A resource in one of its served versions. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Endpoint {
    resource: Arc<Resource>,
    served_version: Arc<ServedVersion>,
}

/// A temporary annotation that holds a converted object's hub form as JSON, so that converting back loses no fields. The
/// annotation exists only while field ownership is compared across versions, and is neither stored nor sent.
const SOURCE_HUB_ANNOTATION: &str = "conversion.coordination.k8s.io/shown-from";

impl Endpoint {
    /// The endpoint with this plural and version; `None` if the resource has none. The plural is the resource's own, or an
    /// alias's.
    pub fn of(resource: &Arc<Resource>, plural: &str, version: &str) -> Option<Self> {
        let served_version = resource.served_version(plural, version)?;
        Some(Self {
            resource: Arc::clone(resource),
            served_version: Arc::clone(served_version),
        })
    }

    /// Every endpoint of a resource.
    pub fn all(resource: &Arc<Resource>) -> impl Iterator<Item = Self> {
        resource.served_versions.iter().map(|served_version| Self {
            resource: Arc::clone(resource),
            served_version: Arc::clone(served_version),
        })
    }

    /// The endpoint of the stored version.
    pub fn stored(resource: &Arc<Resource>) -> Self {
        Self {
            resource: Arc::clone(resource),
            served_version: Arc::clone(resource.storage_version()),
        }
    }

    /// The resource that stores the objects.
    pub const fn resource(&self) -> &Arc<Resource> {
        &self.resource
    }

    /// The version in which this endpoint serves the objects.
    pub fn served_version(&self) -> &ServedVersion {
        &self.served_version
    }

    /// The kind, in CamelCase.
    pub fn kind(&self) -> &'static str {
        self.served_version.names.kind
    }

    /// The plural with its group, for error messages.
    pub fn group_resource(&self) -> GroupResource<'static> {
        GroupResource {
            group: self.resource.group,
            resource: self.served_version.names.plural,
        }
    }

    /// The kind with its group, for error messages about invalid objects.
    pub fn group_kind(&self) -> GroupResource<'static> {
        GroupResource {
            group: self.resource.group,
            resource: self.served_version.names.kind,
        }
    }

    /// The storage key of the object that has this name in this version.
    ///
    /// # Errors
    /// 404 for a name that no object can have.
    pub fn key(&self, namespace: &str, name: &str) -> Result<Key, ApiError> {
        let stored = match self.served_version.alias {
            None => Some(name),
            Some(alias) => (alias.stored_name)(name),
        };
        let stored = stored.ok_or_else(|| self.not_found(name))?;
        self.resource
            .key(namespace, stored)
            .map_err(|error| self.not_found(name).because(error))
    }

    /// The error for an object that does not exist.
    pub fn not_found(&self, name: &str) -> ApiError {
        ApiError::not_found(self.group_resource(), name)
    }

    /// Whether the error says that an object of this resource does not exist. A 404 can also be about something that admission
    /// looks up, such as the object's namespace.
    pub fn is_not_found(&self, error: &ApiError) -> bool {
        let details = error.status().details.as_ref();
        error.is(Reason::NotFound)
            && details.is_some_and(|details| details.kind == self.served_version.names.plural)
    }

    /// Runs the kind's checks of an object that is to be created, as the client sent it.
    ///
    /// # Errors
    /// 422 if those checks reject the object.
    pub fn validate_sent_for_create(&self, sent: &Value) -> Result<(), ApiError> {
        let errors = self.resource().strategy.validate_sent_for_create(sent);
        if errors.is_empty() {
            return Ok(());
        }
        let name = metadata_text(sent, "name");
        Err(ApiError::invalid_fields(self.group_kind(), name, &errors))
    }

    /// The name that a stored object has in this version.
    pub fn name_of<'a>(&self, hub: &'a Value) -> Cow<'a, str> {
        match self.served_version.alias {
            None => Cow::Borrowed(metadata_text(hub, "name")),
            Some(alias) => Cow::Owned((alias.name_of)(hub)),
        }
    }

    /// Converts a stored UID to the UID that this version shows, or the reverse: the conversion is its own inverse.
    pub fn convert_uid<'a>(&self, uid: &'a str) -> Cow<'a, str> {
        match self.served_version.alias {
            Some(alias) if !uid.is_empty() => Cow::Owned((alias.other_uid)(uid)),
            _ => Cow::Borrowed(uid),
        }
    }

    /// Checks that the stored object really has `name` in this version. In an alias, several names can map to the same storage
    /// key.
    ///
    /// # Errors
    /// 404 if the object has another name; 500 for a stored value that cannot be decoded.
    pub fn check_name(&self, value: &drydock_storage::Value, name: &str) -> Result<(), ApiError> {
        if self.served_version.alias.is_none() || self.name_of(&self.resource.decode(value)?) == name {
            return Ok(());
        }
        Err(self.not_found(name))
    }

    /// Rewrites the field paths of validation errors from the stored version to this version.
    pub fn errors_in_served_version(&self, errors: ErrorList) -> ErrorList {
        if self.served_version.paths.is_empty() {
            return errors;
        }
        let mut shown = ErrorList::new();
        for error in &errors {
            let path = self.served_version.path(error.field()).into_owned();
            shown.push(error.clone().at(path));
        }
        shown
    }

    /// Drops the fields that the schema does not have, and sets defaults. Returns the dropped fields.
    ///
    /// # Errors
    /// A field's value does not fit the schema, such as a value of another type or a malformed time.
    pub fn conform(&self, object: &mut Value) -> Result<Vec<StrictError>, DecodeError> {
        let unknown = self.served_version.schema.conform(object)?;
        self.served_version.schema.default(object);
        Ok(unknown)
    }

    /// Converts an object of this version to the hub. `stored` is the stored object that the write replaces; `None` for a new
    /// object.
    ///
    /// # Errors
    /// 400 for an object that the hub cannot represent.
    pub fn into_hub(
        &self,
        mut object: Value,
        stored: Option<&Value>,
        now: Timestamp,
    ) -> Result<Value, ApiError> {
        if self.served_version.is_hub() {
            return Ok(object);
        }
        take_source_hub(&mut object);
        self.convert_managed_fields(&mut object, Self::stored_manager_api_version);
        let storage = self.resource.storage_version();
        let context = Context {
            stored,
            now: &time_text(now),
        };
        let converted = self.served_version.convert_to_hub(object, storage, &context);
        let mut hub = converted.map_err(|error| {
            ApiError::bad_request(codec::cannot_be_handled(
                self.kind(),
                self.served_version.version,
                &error,
            ))
        })?;
        storage.schema.default(&mut hub);
        Ok(hub)
    }

    /// Converts an object from the stored version (the hub) to this version.
    ///
    /// # Errors
    /// 500 if the conversion fails. That is a bug, because every stored object can be represented in every version.
    pub fn from_hub(&self, hub: Value) -> Result<Value, ApiError> {
        let mut object = self.served_version.convert_from_hub(hub).map_err(|error| {
            ApiError::internal(format!(
                "a stored {} cannot be converted to {}",
                self.resource.kind, self.served_version.version
            ))
            .because(error)
        })?;
        self.convert_managed_fields(&mut object, Self::served_manager_api_version);
        Ok(object)
    }

    /// Converts the `apiVersion` of a managed fields entry from how an alias shows it to how it is stored; `None` if it stays the
    /// same.
    ///
    /// In `coordination.k8s.io/v1alpha1`, EvictionRequests and their alias Evacuations show the same objects, so `apiVersion`
    /// alone does not say which resource a manager wrote to. Each resource therefore shows the entries of the other with the
    /// other's plural as a prefix, as in `evacuations.coordination.k8s.io/v1alpha1`. The entries are stored as EvictionRequests
    /// show them.
    fn stored_manager_api_version(&self, version: &str) -> Option<String> {
        let alias = self.served_version.alias?;
        if *version == *self.served_version.api_version {
            return Some(format!("{}.{version}", alias.names.plural));
        }
        let own = version.strip_prefix(self.resource.plural)?.strip_prefix('.')?;
        (*own == *self.served_version.api_version).then(|| own.to_owned())
    }

    /// Converts the stored `apiVersion` of a managed fields entry to how an alias shows it: the reverse of
    /// [`Self::stored_manager_api_version`].
    fn served_manager_api_version(&self, version: &str) -> Option<String> {
        let alias = self.served_version.alias?;
        if *version == *self.served_version.api_version {
            return Some(format!("{}.{version}", self.resource.plural));
        }
        let own = version.strip_prefix(alias.names.plural)?.strip_prefix('.')?;
        (*own == *self.served_version.api_version).then(|| own.to_owned())
    }

    fn convert_managed_fields(&self, object: &mut Value, convert: fn(&Self, &str) -> Option<String>) {
        if self.served_version.alias.is_none() {
            return;
        }
        if let Some(entries) = object.pointer_mut("/metadata/managedFields") {
            self.convert_versions(entries, convert);
        }
    }

    fn convert_versions(&self, entries: &mut Value, convert: fn(&Self, &str) -> Option<String>) {
        let Some(entries) = entries.as_array_mut() else {
            return;
        };
        for entry in entries.iter_mut() {
            let version = entry.get("apiVersion").and_then(Value::as_str);
            if let Some(converted) = version.and_then(|version| convert(self, version))
                && let Some(members) = entry.as_object_mut()
            {
                members.insert("apiVersion".to_owned(), converted.into());
            }
        }
        sort_entries(entries);
    }

    /// Converts managed fields entries from how this version shows them to how they are stored.
    pub fn stored_managed_fields(&self, mut entries: Option<Value>) -> Option<Value> {
        if self.served_version.alias.is_some()
            && let Some(entries) = &mut entries
        {
            self.convert_versions(entries, Self::stored_manager_api_version);
        }
        entries
    }

    /// Finds the served version that a managed fields entry was written in. `version` is the entry's `apiVersion` as this
    /// endpoint shows it.
    fn manager_served_version(&self, version: &str) -> Option<&Arc<ServedVersion>> {
        let stored = self.stored_manager_api_version(version);
        let stored = stored.as_deref().unwrap_or(version);
        let mut served_versions = self.resource.served_versions.iter();
        served_versions.find(|served_version| match served_version.alias {
            None => *served_version.api_version == *stored,
            Some(alias) => stored
                .strip_prefix(alias.names.plural)
                .and_then(|rest| rest.strip_prefix('.'))
                .is_some_and(|version| *version == *served_version.api_version),
        })
    }

    /// Decodes a stored value to an object of this version. `revision`, if given, becomes its resourceVersion.
    ///
    /// # Errors
    /// 500 for a stored value that cannot be decoded or converted.
    pub fn decode_served(
        &self,
        value: &drydock_storage::Value,
        revision: Option<Revision>,
    ) -> Result<Value, ApiError> {
        let mut object = self.from_hub(self.resource.decode(value)?)?;
        if let Some(revision) = revision {
            metadata_mut(&mut object).insert("resourceVersion".to_owned(), revision.to_string().into());
        }
        Ok(object)
    }

    /// Appends the JSON of a stored value in this version. `revision`, if given, becomes its resourceVersion. Bytes that are
    /// stored in this version are copied without being decoded.
    ///
    /// # Errors
    /// 500 for a stored value that cannot be decoded or converted.
    pub fn write_served(
        &self,
        value: &drydock_storage::Value,
        revision: Option<Revision>,
        out: &mut BytesMut,
    ) -> Result<(), ApiError> {
        if value.form == self.served_version.api_version {
            write_with_revision(value, revision, out);
        } else {
            out.extend_from_slice(&codec::encode(&self.decode_served(value, revision)?));
        }
        Ok(())
    }
}

/// Converts objects between an endpoint's version and the resource's other versions, so that field ownership can be compared with
/// managers that wrote in those versions.
#[derive(Debug)]
pub struct ManagedFieldsConverter<'a> {
    endpoint: &'a Endpoint,
    now: String,
    stored: Option<&'a Value>,
}

impl<'a> ManagedFieldsConverter<'a> {
    /// Creates the converter for a write to `endpoint` at the time `now`.
    pub fn new(endpoint: &'a Endpoint, now: Timestamp) -> Self {
        Self {
            endpoint,
            now: time_text(now),
            stored: None,
        }
    }

    /// Returns a converter that uses the stored object `hub` to fill in the fields that an older version lacks.
    pub(super) fn with_stored(&self, hub: &'a Value) -> Self {
        Self {
            endpoint: self.endpoint,
            now: self.now.clone(),
            stored: Some(hub),
        }
    }

    /// Converts an object between two served versions. If the object has a [`SOURCE_HUB_ANNOTATION`], the fields that `from`
    /// lacks are filled in from the hub in that annotation.
    fn between(&self, mut object: Value, from: &ServedVersion, to: &ServedVersion) -> Option<Value> {
        let storage = self.endpoint.resource.storage_version();
        let source_hub = take_source_hub(&mut object);
        let context = Context {
            stored: source_hub.as_ref().or(self.stored),
            now: &self.now,
        };
        let hub = from.convert_to_hub(object, storage, &context).ok()?;
        if to.is_hub() {
            return Some(hub);
        }
        let carried = hub.get("metadata").is_some().then(|| hub.to_string());
        let mut converted = to.convert_from_hub(hub).ok()?;
        if let Some(carried) = carried {
            let metadata = metadata_mut(&mut converted);
            let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
            if let Some(annotations) = annotations.as_object_mut() {
                annotations.insert(SOURCE_HUB_ANNOTATION.to_owned(), carried.into());
            }
        }
        Some(converted)
    }
}

/// Removes the annotation [`SOURCE_HUB_ANNOTATION`], and returns the hub that it held.
fn take_source_hub(object: &mut Value) -> Option<Value> {
    let metadata = object.get_mut("metadata")?.as_object_mut()?;
    let annotations = metadata.get_mut("annotations")?.as_object_mut()?;
    let carried = annotations.remove(SOURCE_HUB_ANNOTATION)?;
    if annotations.is_empty() {
        metadata.remove("annotations");
    }
    serde_json::from_str(carried.as_str()?).ok()
}

impl Versions for ManagedFieldsConverter<'_> {
    fn schema(&self, api_version: &str) -> Option<&Structural> {
        self.endpoint
            .manager_served_version(api_version)
            .map(|served_version| &*served_version.schema)
    }

    fn convert(&self, object: &Value, api_version: &str) -> Option<Value> {
        let to = self.endpoint.manager_served_version(api_version)?;
        self.between(object.clone(), &self.endpoint.served_version, to)
    }

    fn revert(&self, object: &Value, api_version: &str) -> Option<Value> {
        let from = self.endpoint.manager_served_version(api_version)?;
        let mut reverted = self.between(object.clone(), from, &self.endpoint.served_version)?;
        take_source_hub(&mut reverted);
        Some(reverted)
    }
}

/// Enough bytes for `"resourceVersion":"<20 digits>",`.
const RESOURCE_VERSION_BYTES: usize = 42;

/// Appends a stored object's JSON, and inserts the resourceVersion, which is not stored, at the byte offset
/// `value.splice_offset`.
fn write_with_revision(value: &drydock_storage::Value, revision: Option<Revision>, out: &mut BytesMut) {
    let at = usize::try_from(value.splice_offset)
        .unwrap_or(usize::MAX)
        .min(value.bytes.len());
    let (head, tail) = value.bytes.split_at(at);
    out.reserve(value.bytes.len() + RESOURCE_VERSION_BYTES);
    out.extend_from_slice(head);
    if let Some(revision) = revision {
        // Writing to a growing buffer cannot fail.
        let _ok = write!(out, "\"resourceVersion\":\"{revision}\",");
    }
    out.extend_from_slice(tail);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn written(payload: &'static str, splice_offset: u32, revision: Option<Revision>) -> String {
        let value = drydock_storage::Value {
            bytes: Bytes::from_static(payload.as_bytes()),
            form: "v1".into(),
            splice_offset,
        };
        let mut out = BytesMut::new();
        write_with_revision(&value, revision, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn the_resource_version_is_inserted_at_the_splice_offset() {
        let payload = r#"{"metadata":{"name":"n","uid":"u"}}"#;
        assert_eq!(
            written(payload, 24, Some(Revision(7))),
            r#"{"metadata":{"name":"n","resourceVersion":"7","uid":"u"}}"#
        );
        assert_eq!(written(payload, 24, None), payload);
    }

    #[test]
    fn a_splice_offset_beyond_the_payload_does_not_panic() {
        assert!(written("{}", 99, Some(Revision(7))).starts_with("{}"));
    }
}
