//! A served version of a resource, and its conversion to and from the stored form (the hub).

use std::borrow::Cow;
use std::sync::Arc;

use drydock_machinery::schema::Structural;
use drydock_machinery::table::{Cell, Column};
use drydock_proto::kinds::{
    Alias, CollectionFinalizers, Context, Conversion, ConversionError, FromHub, Names, ToHub,
};
use drydock_proto::protobuf::Message;
use jiff::Timestamp;
use serde_json::Value;

/// What `kubectl get` prints for objects of a version.
#[derive(Debug, Clone, Copy)]
pub struct Table {
    /// The columns, in order.
    pub columns: &'static [Column],
    /// The cells of an object in this version, one for each column. Ages are computed from the given time.
    pub cells: fn(&Value, Timestamp) -> Vec<Cell>,
}

/// A served version of a resource: its schema, its columns, and its conversion to and from the stored form.
#[derive(Debug)]
pub struct ServedVersion {
    /// The version, as in URLs.
    pub version: &'static str,
    /// `group/version`, as in `apiVersion`.
    pub api_version: Arc<str>,
    /// The names of the resource and its kind in this version.
    pub names: Names,
    /// Set if this version is a separate resource that shows the same stored objects, as Evacuations show EvictionRequests.
    pub alias: Option<&'static Alias>,
    /// The fields an object may have, with their defaults.
    pub schema: Arc<Structural>,
    /// The protobuf message of objects; if `None`, they are not served as protobuf.
    pub message: Option<&'static Message>,
    /// The columns of `kubectl get`.
    pub table: Table,
    /// How objects convert between this version and the hub.
    pub conversion: Conversion,
    /// The fields whose path differs in this version, as (path in the hub, path in this version). See
    /// [`drydock_proto::kinds::Version::paths`].
    pub paths: &'static [(&'static str, &'static str)],
}

impl ServedVersion {
    /// Whether objects of this version have the same fields as the stored version (the hub), and so need no conversion.
    pub const fn is_hub(&self) -> bool {
        matches!(self.conversion, Conversion::Identity)
    }

    /// An identifier that is unique among the served versions of the kind: the version name, or an alias's plural.
    pub fn id(&self) -> &'static str {
        self.alias.map_or(self.version, |alias| alias.names.plural)
    }

    /// The functions that convert between this version and the hub; `None` if no conversion is needed.
    const fn functions(&self) -> Option<(ToHub, FromHub)> {
        match self.conversion {
            Conversion::Identity => None,
            Conversion::Functions { to_hub, from_hub } => Some((to_hub, from_hub)),
        }
    }

    /// Converts an object of this version to the hub. `apiVersion` and `kind` become those of `storage`, the stored version.
    pub(super) fn convert_to_hub(
        &self,
        mut object: Value,
        storage: &Self,
        context: &Context<'_>,
    ) -> Result<Value, ConversionError> {
        if let Some((to_hub, _)) = self.functions() {
            to_hub(&mut object, context)?;
        }
        set_type(&mut object, storage);
        Ok(object)
    }

    /// Converts an object from the stored version (the hub) to this version.
    pub(super) fn convert_from_hub(&self, mut hub: Value) -> Result<Value, ConversionError> {
        if let Some((_, from_hub)) = self.functions() {
            from_hub(&mut hub)?;
        }
        set_type(&mut hub, self);
        Ok(hub)
    }

    /// The path of a field in this version, given its path in the hub.
    pub fn path<'a>(&self, hub: &'a str) -> Cow<'a, str> {
        let plain = without_indices(hub);
        let renamed = self.paths.iter().find_map(|(stored, served)| {
            let rest = plain.strip_prefix(stored)?;
            (rest.is_empty() || rest.starts_with('.')).then_some((*served, rest))
        });
        match renamed {
            None => Cow::Borrowed(hub),
            // The hub's path points into a list item. This version has a single field or a different list there, so the index and
            // the rest of the path are dropped.
            Some((served, _)) if plain.len() < hub.len() => Cow::Owned(served.to_owned()),
            Some((served, rest)) => Cow::Owned(format!("{served}{rest}")),
        }
    }

    /// The names under which the garbage collector's `orphan` and `foregroundDeletion` finalizers are stored for this version. An
    /// alias has its own names, because its objects have other dependents than the stored objects.
    pub fn collection_finalizers(&self) -> CollectionFinalizers {
        self.alias
            .map_or(CollectionFinalizers::STORED, |alias| alias.collection_finalizers)
    }
}

/// The path without its subscripts, such as `[0]`.
fn without_indices(path: &str) -> String {
    path.split('[')
        .enumerate()
        .map(|(index, part)| match part.split_once(']') {
            Some((_, rest)) if index > 0 => rest,
            _ => part,
        })
        .collect()
}

/// Sets `apiVersion`, and `kind` if the object has one, to those of the served version.
fn set_type(object: &mut Value, served_version: &ServedVersion) {
    set_text(object, "apiVersion", &served_version.api_version);
    if object.get("kind").is_some() {
        set_text(object, "kind", served_version.names.kind);
    }
}

/// Sets a string field, unless it already has that value, so that the common case allocates nothing.
fn set_text(object: &mut Value, member: &str, text: &str) {
    if let Some(members) = object.as_object_mut()
        && members.get(member).and_then(Value::as_str) != Some(text)
    {
        members.insert(member.to_owned(), text.into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::registry::evictionrequest;

    #[test]
    fn fields_have_the_paths_of_the_version() {
        let resource = evictionrequest::REGISTRATION.resource(&Arc::default()).unwrap();
        let cases = [
            ("spec.target.pod.uid", "spec.target.podRef.uid", "spec.podRef.uid"),
            (
                "spec.requesters[1].name",
                "spec.requesters[1].name",
                "metadata.finalizers",
            ),
            (
                "status.interceptors[0].message",
                "status.message",
                "status.message",
            ),
            ("status.interceptors[0]", "status", "status"),
            (
                "status.targetInterceptors[2].name",
                "spec.interceptors",
                "spec.evacuators",
            ),
            (
                "metadata.labels[a.b/c]",
                "metadata.labels[a.b/c]",
                "metadata.labels[a.b/c]",
            ),
            ("spec.type", "spec.type", "spec.type"),
        ];
        for (hub, first, evacuation) in cases {
            let path = |plural: &str| {
                resource
                    .served_version(plural, "v1alpha1")
                    .unwrap()
                    .path(hub)
                    .into_owned()
            };
            assert_eq!(
                (path("evictionrequests"), path("evacuations")),
                (first.to_owned(), evacuation.to_owned())
            );
            let stored = resource.storage_version();
            assert_eq!(stored.path(hub), hub);
        }
    }
}
