//! The rules of one kind, as pure functions over objects in the stored version (the *hub*). [`super::store`] calls them, and
//! itself handles what is the same for every kind: system metadata, generation, managed fields, the split between spec and
//! status, checks of metadata, conflicts and storage.
//!
//! The main methods of [`Strategy`], in the order in which a write runs them. Only the `prepare_` methods may change the object:
//!
//! | | create | update of the object | update of `status` | delete |
//! | --- | --- | --- | --- | --- |
//! | 1 | `prepare_for_create` | `prepare_for_update` | `prepare_for_status_update` | |
//! | 2 | `validate` | `validate_update` | `validate_status_update` | `refuse_delete` |
//! | 3 | `warnings_on_create` | `warnings_on_update` | | |
//!
//! Managed fields are recorded between steps 2 and 3. Mutating admission runs before step 1; if it applies to the write, managed
//! fields are recorded before it instead. A server-side apply gets its managed fields from the merge, before all of these steps.
//! Validating admission runs after step 3, and for a delete before `refuse_delete`.

use drydock_machinery::field_error::ErrorList;
use jiff::Timestamp;
use serde_json::Value;

use super::part::ObjectPart;
use super::served_version::ServedVersion;

/// What a strategy may depend on besides the objects.
#[derive(Debug, Clone, Copy)]
pub struct WriteContext {
    /// The server's time at the start of this attempt to write.
    pub now: Timestamp,
    /// Whether the object's namespace is terminating or missing. It is looked up only for a delete that `refuse_delete` would
    /// otherwise refuse, or that would wait for an Evacuation's requesters. It is false for all other writes.
    pub namespace_terminating: bool,
    /// How the API version that the client used relates to the stored version.
    pub origin: VersionOrigin,
}

/// How the API version of a write relates to the stored version (the hub).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionOrigin {
    /// The version has the same fields as the hub.
    Hub,
    /// The version belongs to the same resource, but needs conversion.
    OtherVersion,
    /// The version belongs to another resource that shows the same stored objects, as Evacuations show EvictionRequests.
    Alias,
}

impl VersionOrigin {
    pub(super) fn of(served_version: &ServedVersion) -> Self {
        match served_version.alias {
            Some(_) => Self::Alias,
            None if served_version.is_hub() => Self::Hub,
            None => Self::OtherVersion,
        }
    }
}

/// The rules of one kind. Unless a method says otherwise, its objects are in the stored version, fit the schema and have their
/// defaults.
pub trait Strategy: Send + Sync + 'static {
    /// Whether these methods may take many milliseconds even for a small object. If so, writes run in a `CpuHeavy`, like writes
    /// of large objects, so that they do not block other tasks.
    fn is_heavy(&self) -> bool {
        false
    }

    /// Checks an object as the client sent or patched it, before the schema is applied.
    ///
    /// Returns warnings about values that the schema would silently drop, such as nulls. The object may have any shape, and may
    /// be an apply configuration.
    ///
    /// # Errors
    /// Invalid fields for which the kind has a clearer message than the schema. Report only fields that the schema would reject
    /// too.
    fn check_sent(&self, _sent: &Value) -> Result<Vec<String>, ErrorList> {
        Ok(Vec::new())
    }

    /// The errors of an object that is to be created, as the client sent it or its apply configuration. For values that the
    /// schema would drop, and that [`Self::validate`] therefore cannot see. The object may have any shape.
    fn validate_sent_for_create(&self, _sent: &Value) -> ErrorList {
        ErrorList::new()
    }

    /// Normalizes a new object. Runs before validation. The system metadata has been set, and the status dropped if it is a
    /// subresource. May change everything but system metadata.
    fn prepare_for_create(&self, _object: &mut Value, _context: &WriteContext) {}

    /// The errors of a new object. The metadata rules that all kinds share are checked separately. Runs after
    /// `prepare_for_create`; may not change the object.
    fn validate(&self, object: &Value, context: &WriteContext) -> ErrorList;

    /// Warnings for a new object that is valid. Runs after `validate`.
    fn warnings_on_create(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// A warning for every create through such a version, about behavior that the version cannot show.
    fn warning_on_create_through(&self, _origin: VersionOrigin) -> Option<&'static str> {
        None
    }

    /// Normalizes an update of the main resource. Runs before the generation is advanced and the object is validated. If the
    /// status is a subresource, it has been restored from `old`. May change `new` except for system metadata and status.
    fn prepare_for_update(&self, _new: &mut Value, _old: &Value, _context: &WriteContext) {}

    /// The errors of an update of the main resource, apart from the metadata rules that all kinds share. Runs after
    /// `prepare_for_update`; may not change the object.
    fn validate_update(&self, new: &Value, old: &Value, context: &WriteContext) -> ErrorList;

    /// Warnings for a valid update of the main resource. Runs after `validate_update`.
    fn warnings_on_update(&self, _new: &Value, _old: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Normalizes an update of the `status` subresource, before it is validated. May change only the status of `new`.
    fn prepare_for_status_update(&self, _new: &mut Value, _old: &Value) {}

    /// All errors of an update of the `status` subresource. Everything in `new` except the status and the managed fields has been
    /// restored from `old`.
    fn validate_status_update(&self, new: &Value, old: &Value, context: &WriteContext) -> ErrorList;

    /// Normalizes an update of the main resource that was sent in a version which needs conversion. Both objects are in that
    /// version. For a server-side apply, this is also called on the applied configuration, before the merge.
    ///
    /// Runs before `validate_served_version`. May return a warning for the client.
    fn prepare_in_served_version(
        &self,
        _served_version: &ServedVersion,
        _sent: &mut Value,
        _current: &Value,
    ) -> Option<String> {
        None
    }

    /// Validates an object that was sent in a version which needs conversion, by the rules that only that version has. `new` and
    /// `old` are in that version, and `old` is `None` for a new object.
    ///
    /// Runs before `new` is converted to the hub, and again if mutating admission changes the object.
    fn validate_served_version(
        &self,
        _served_version: &ServedVersion,
        _part: ObjectPart,
        _new: &Value,
        _old: Option<&Value>,
    ) -> ErrorList {
        ErrorList::new()
    }

    /// Whether an update of the main resource stops an eviction, a drain or a rollout, or helps a node return to service. Such an
    /// update may grow the object, within limits, even when the embedded store is full.
    fn stops_work(&self, _new: &Value, _old: &Value) -> bool {
        false
    }

    /// JSON pointers to the fields that stop work. If [`Self::stops_work`] is true for an update, that update may add or lengthen
    /// these fields even when the embedded store is full.
    fn stop_fields(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether a finalizer of the object has served its purpose, so that it no longer blocks the removal of the deleted object.
    fn is_finalizer_obsolete(&self, _object: &Value, _finalizer: &str) -> bool {
        false
    }

    /// The reason why the object may not be deleted now, as the message of a 403. Runs after admission.
    fn refuse_delete(&self, _object: &Value, _context: &WriteContext) -> Option<String> {
        None
    }
}
