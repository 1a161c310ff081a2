//! The kinds Drydock serves, and the one list of them: [`for_each_served_kind`](crate::for_each_served_kind).
//!
//! A kind has one stored form, the *hub*, and one or more served versions. The hub has the shape of the
//! first version, so that version needs no conversion. Every other version has a pair of functions that convert a whole object to
//! the hub and back without loss ([`Conversion`]). A version may be another resource, with names of its own ([`Alias`]).

pub mod evictionhook;
pub mod evictioninterceptor;
pub mod evictionrequest;
mod hidden;
pub mod nodemaintenance;
pub mod noderollout;

use serde_json::Value;

/// Whether objects of a kind are in a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scope {
    /// In a namespace.
    Namespaced,
    /// Cluster-scoped.
    Cluster,
}

/// What the conversion of an object to the hub depends on besides the object.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The hub that the object was shown from or replaces; `None` for a new object, and for one that is not complete.
    pub stored: Option<&'a Value>,
    /// The current time: RFC 3339 with whole seconds.
    pub now: &'a str,
}

/// Converts a whole object of a version to the hub, in place: `spec`, `status` and, where the shapes differ, `metadata`.
/// `kind`, `apiVersion` and the versions in managed fields are converted by the caller.
///
/// The object may not have been validated yet, so the work must be linear in the length of its lists.
///
/// Fields of the hub that the version does not show are taken from [`Context::stored`]. Where several hubs are shown alike,
/// the stored one is kept unless the object differs from what is shown of it. The object may lack `metadata` or `spec`
/// and have null members, as the configurations of an apply.
pub type ToHub = fn(&mut Value, &Context<'_>) -> Result<(), ConversionError>;

/// Converts a hub to an object of a version, in place, as [`ToHub`] does in the other direction.
pub type FromHub = fn(&mut Value) -> Result<(), ConversionError>;

/// An object that has no equivalent in the other shape.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct ConversionError {
    /// The path of the field, in the shape the object was converted from: `spec.size`.
    pub field: String,
    /// Why its value cannot be converted.
    pub message: String,
}

/// How a version relates to the hub.
#[derive(Debug, Clone, Copy)]
pub enum Conversion {
    /// The version has the shape of the hub: stored bytes are served as they are.
    Identity,
    /// The version has another shape. `from_hub` after `to_hub` yields the same object. `to_hub` after `from_hub` yields the
    /// same hub, given that hub as the stored one.
    Functions {
        /// From the version to the hub. The input fits the schema of the version, with defaults applied.
        to_hub: ToHub,
        /// From the hub to the version.
        from_hub: FromHub,
    },
}

/// The names of a resource and its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Names {
    /// The kind, in CamelCase.
    pub kind: &'static str,
    /// The resource: plural, lower case.
    pub plural: &'static str,
    /// The singular, lower case.
    pub singular: &'static str,
    /// Short names for the command line.
    pub short_names: &'static [&'static str],
    /// What the kind is, for `kubectl explain`.
    pub description: &'static str,
}

/// A version that is another resource: its objects have other names and uids than the stored ones, so that whoever walks
/// all resources of a cluster takes no object for two, or two for one.
#[derive(Debug, Clone, Copy)]
pub struct Alias {
    /// The names of the resource.
    pub names: Names,
    /// The name of a hub in this version.
    pub name_of: fn(hub: &Value) -> String,
    /// The stored name of the object with a name in this version; `None` if no object can have that name.
    pub stored_name: fn(name: &str) -> Option<&str>,
    /// Converts a stored uid to the one in this version, and back. No uid is converted to itself.
    pub other_uid: fn(uid: &str) -> String,
    /// How this version's `orphan` and `foregroundDeletion` are stored: the garbage collector removes those finalizers once it
    /// has dealt with the dependents of the object in this version, which are not those of the stored one.
    pub collection_finalizers: CollectionFinalizers,
    /// The finalizer that a delete in this version adds while [`Alias::is_held`].
    pub hold: &'static str,
    /// Whether finalizers that only this version shows hold a hub back from removal.
    pub is_held: fn(hub: &Value) -> bool,
}

/// The finalizers of the garbage collector, as they are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CollectionFinalizers {
    /// Dependents are to be orphaned.
    pub orphan: &'static str,
    /// Dependents are to be deleted first.
    pub foreground: &'static str,
}

impl CollectionFinalizers {
    /// Those of objects as they are stored.
    pub const STORED: Self = Self {
        orphan: "orphan",
        foreground: "foregroundDeletion",
    };
}

/// A served version of a kind.
#[derive(Debug, Clone, Copy)]
pub struct Version {
    /// Its name, as in URLs and `apiVersion`.
    pub name: &'static str,
    /// The other resource that this version is; `None` for the resource of the kind.
    pub alias: Option<&'static Alias>,
    /// The JSON schema of `spec` with its defaults, inlined.
    pub spec: fn() -> Value,
    /// The JSON schema of `status` with its defaults, inlined.
    pub status: fn() -> Value,
    /// The conversion between this version and the stored form.
    pub conversion: Conversion,
    /// The paths of fields in the hub whose path in this version differs, and that path. Without list indices, longer
    /// paths before their prefixes. Validation names fields by them.
    pub paths: &'static [(&'static str, &'static str)],
}

impl Version {
    /// The stored version: it has the shape of the hub.
    pub const fn stored(name: &'static str, spec: fn() -> Value, status: fn() -> Value) -> Self {
        Self {
            name,
            alias: None,
            spec,
            status,
            conversion: Conversion::Identity,
            paths: &[],
        }
    }
}

/// The names, scope and versions of a kind.
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    /// The kind, in CamelCase.
    pub kind: &'static str,
    /// The resource: plural, lower case.
    pub plural: &'static str,
    /// The singular, lower case.
    pub singular: &'static str,
    /// Short names for the command line.
    pub short_names: &'static [&'static str],
    /// Categories, for commands such as `kubectl get drydock`.
    pub categories: &'static [&'static str],
    /// Whether objects are in a namespace.
    pub scope: Scope,
    /// What the kind is, for `kubectl explain`.
    pub description: &'static str,
    /// Served versions: the stored one first, which is also the preferred one. Never empty.
    pub versions: &'static [Version],
}

impl Kind {
    /// Whether objects live in namespaces.
    pub const fn is_namespaced(&self) -> bool {
        matches!(self.scope, Scope::Namespaced)
    }

    /// The version of the kind's own resource with this name.
    pub fn version(&self, name: &str) -> Option<&'static Version> {
        let mut versions = self.versions.iter().filter(|version| version.alias.is_none());
        versions.find(|version| version.name == name)
    }

    /// The names of the kind's resource.
    pub const fn names(&self) -> Names {
        Names {
            kind: self.kind,
            plural: self.plural,
            singular: self.singular,
            short_names: self.short_names,
            description: self.description,
        }
    }
}

/// The list of kinds, in the order of discovery. Calls the macro `$table` with the module name of every kind.
///
/// Each crate that has something for every kind builds its table with this macro: [`KINDS`] here, the rules and columns
/// in the server. If the module of a kind is missing there, the crate does not compile.
#[macro_export]
macro_rules! for_each_served_kind {
    ($table:ident) => {
        $table! { evictionrequest, nodemaintenance, evictioninterceptor, noderollout, evictionhook }
    };
}

macro_rules! kinds {
    ($($module:ident),*) => {
        /// Every kind Drydock serves, in the order of discovery.
        pub static KINDS: &[Kind] = &[$($module::KIND),*];
    };
}

for_each_served_kind!(kinds);

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn every_kind_has_unique_names_and_a_first_version_with_the_shape_of_the_hub() {
        let mut names = std::collections::BTreeSet::new();
        for kind in KINDS {
            let first = kind.versions.first().map(|version| version.conversion);
            assert_matches!(first, Some(Conversion::Identity), "{}", kind.kind);
            assert_eq!(kind.singular, kind.kind.to_lowercase());
            let aliases = kind.versions.iter().filter_map(|version| version.alias);
            for own in aliases.map(|alias| alias.names).chain([kind.names()]) {
                for name in own.short_names.iter().chain([&own.plural, &own.singular]) {
                    assert!(names.insert(*name), "{name} is used twice");
                }
            }
        }
    }

    /// `kubectl explain` would print it ragged.
    #[test]
    fn no_description_breaks_a_line_within_a_paragraph() {
        for version in KINDS.iter().flat_map(|kind| kind.versions) {
            for schema in [(version.spec)(), (version.status)()] {
                let text = schema.to_string().replace(r"\n\n", " ").replace(r"\n- ", " ");
                assert_eq!(text.split(r"\n").nth(1), None, "{}", version.name);
            }
        }
    }

    /// A custom resource's schema must have them, and generated clients rely on them.
    #[test]
    fn keys_of_list_maps_are_required() {
        fn check(schema: &Value) -> usize {
            let mut checked = 0;
            if let Some(keys) = schema["x-kubernetes-list-map-keys"].as_array() {
                let required = schema["items"]["required"].as_array().expect("required members");
                assert!(keys.iter().all(|key| required.contains(key)), "{schema}");
                checked += 1;
            }
            let parts = schema["properties"].as_object().into_iter().flatten();
            checked + parts.map(|(_, part)| check(part)).sum::<usize>()
        }
        for version in KINDS.iter().flat_map(|kind| kind.versions) {
            assert!(
                check(&(version.spec)()) + check(&(version.status)()) > 0,
                "{}",
                version.name
            );
        }
    }

    #[test]
    fn schemas_are_inlined_and_typed() {
        for version in KINDS.iter().flat_map(|kind| kind.versions) {
            for schema in [(version.spec)(), (version.status)()] {
                assert_eq!(schema["type"], "object");
                let text = schema.to_string();
                assert!(!text.contains("$ref") && !text.contains("definitions"), "{text}");
            }
        }
    }
}
