//! Who writes, and through which endpoint.

use std::sync::LazyLock;

use serde_json::Value;

use super::entry::{Entry, Operation};
use super::field_set::FieldSet;
use super::manager_name::UNKNOWN;
use super::path::Path;
use crate::schema::Structural;

/// The field manager of a write, the version and subresource it used, and its time.
#[derive(Debug, Clone, Copy)]
pub struct Writer<'a> {
    /// The name of the field manager; empty means `unknown`.
    pub manager: &'a str,
    /// The group and version of the request: `coordination.k8s.io/v1alpha3`.
    pub api_version: &'a str,
    /// The subresource of the request; `None` for the object itself.
    pub subresource: Option<&'a str>,
    /// The time of the request: RFC 3339, whole seconds, `Z`.
    pub time: &'a str,
}

/// The resource that is written, in the version of the request.
#[derive(Clone, Copy)]
pub struct Endpoint<'a> {
    /// The schema of the kind in the version of the request.
    pub schema: &'a Structural,
    /// The fields that the endpoint resets to their stored values in every write, with everything below them. They are
    /// never owned through this endpoint. Usually [`reset_by_object`] or [`reset_by_status`].
    pub reset_fields: &'a FieldSet,
    /// The other versions of the kind, which entries may refer to.
    pub versions: &'a dyn Versions,
}

/// The reset fields of an object with a status subresource: `status`.
pub fn reset_by_object() -> &'static FieldSet {
    static STATUS: LazyLock<FieldSet> = LazyLock::new(|| FieldSet::from_iter([Path::fields(&["status"])]));
    &STATUS
}

/// The reset fields of a status subresource: `spec` and all of `metadata`.
pub fn reset_by_status() -> &'static FieldSet {
    static ALL_BUT_STATUS: LazyLock<FieldSet> = LazyLock::new(|| {
        ["metadata", "spec"]
            .map(|field| Path::fields(&[field]))
            .into_iter()
            .collect()
    });
    &ALL_BUT_STATUS
}

/// The other versions of a kind, relative to the version of a request.
pub trait Versions: Sync {
    /// The schema of another version, or `None` if it is not served. Entries in versions that are not served are dropped.
    fn schema(&self, api_version: &str) -> Option<&Structural>;

    /// Converts an object of the request's version to another version. `None` if it cannot be converted: the ownership of
    /// an update then does not change, and an apply fails.
    ///
    /// An apply also converts objects that are not complete: without defaults, without `metadata` or `spec`, and with
    /// null members.
    fn convert(&self, object: &Value, api_version: &str) -> Option<Value>;

    /// Converts an object of another version to the request's version, as [`convert`](Self::convert) does in the other
    /// direction. Only an apply does so, if the manager applied in the other version before.
    fn revert(&self, object: &Value, api_version: &str) -> Option<Value>;
}

/// The versions of a kind that has only one.
#[derive(Debug, Clone, Copy, Default)]
pub struct OneVersion;

impl Versions for OneVersion {
    fn schema(&self, _: &str) -> Option<&Structural> {
        None
    }

    fn convert(&self, _: &Value, _: &str) -> Option<Value> {
        None
    }

    fn revert(&self, _: &Value, _: &str) -> Option<Value> {
        None
    }
}

impl Writer<'_> {
    /// An entry of this writer, with the time of the request.
    pub(super) fn entry(&self, operation: Operation, fields: FieldSet) -> Entry {
        let manager = if self.manager.is_empty() {
            UNKNOWN
        } else {
            self.manager
        };
        Entry {
            manager: manager.to_owned(),
            operation,
            api_version: self.api_version.to_owned(),
            subresource: self.subresource.unwrap_or_default().to_owned(),
            time: Some(self.time.to_owned()),
            fields,
        }
    }
}

impl<'a> Endpoint<'a> {
    /// The schema of a version, or `None` if it is not served.
    pub(super) fn schema_of(&self, api_version: &str, writer: &Writer<'_>) -> Option<&'a Structural> {
        if api_version == writer.api_version {
            Some(self.schema)
        } else {
            self.versions.schema(api_version)
        }
    }
}
