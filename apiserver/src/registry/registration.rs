//! What a kind registers with the server: its names and versions, its rules, and the columns of `kubectl get`.

use std::sync::Arc;

use drydock_client::GROUP;
use drydock_machinery::names::AllowedNames;
use drydock_machinery::schema::{SchemaError, Structural};
use drydock_proto::kinds::{Kind, Version};
use drydock_proto::protobuf::message_of_kind;
use serde_json::Value;

use super::resource::{Capabilities, Resource};
use super::served_version::{ServedVersion, Table};
use super::strategy::Strategy;

/// Creates the strategy of a kind. `names` lists the names under `k8s.io` and `kubernetes.io` that are allowed for the requesters
/// and interceptors of an EvictionRequest.
pub type MakeStrategy = fn(names: &Arc<AllowedNames>) -> Box<dyn Strategy>;

/// Builds valid objects of a kind, for tests that run over every kind. The samples are numbered, and each has its own name.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// Returns `metadata.name` of the sample with the given number, from 0 to 99.
    pub name: fn(usize) -> String,
    /// Returns `spec` of the sample with the given number, in the stored version.
    pub spec: fn(usize) -> Value,
    /// Returns a merge patch for `spec` that is a valid update of a sample.
    pub change: fn() -> Value,
}

/// A kind with everything the server needs to serve it.
#[derive(Debug)]
pub struct Registration {
    kind: Kind,
    strategy: MakeStrategy,
    tables: &'static [Table],
    capabilities: Capabilities,
    sample: Sample,
}

/// A schema that the API machinery does not support: a bug in this program.
#[derive(Debug, thiserror::Error)]
#[error("the schema of {kind} in {version} is unusable")]
pub struct UnusableSchema {
    kind: &'static str,
    version: &'static str,
    #[source]
    source: SchemaError,
}

impl Registration {
    /// Registers a kind. `tables` has one table for each served version of the kind, in the same order.
    ///
    /// # Panics
    /// If there is no table, or the numbers of tables and served versions differ. Registrations are built at compile time, so
    /// such a kind does not compile.
    pub const fn new(
        kind: Kind,
        strategy: MakeStrategy,
        tables: &'static [Table],
        capabilities: Capabilities,
        sample: Sample,
    ) -> Self {
        assert!(
            !tables.is_empty() && tables.len() == kind.versions.len(),
            "a kind has one table for each of its versions"
        );
        Self {
            kind,
            strategy,
            tables,
            capabilities,
            sample,
        }
    }

    /// The names, the scope and the served versions of the kind.
    pub const fn kind(&self) -> &Kind {
        &self.kind
    }

    /// Valid sample objects of the kind, for tests.
    pub const fn sample(&self) -> &Sample {
        &self.sample
    }

    /// The resource that serves the kind.
    ///
    /// # Errors
    /// A schema that the API machinery does not support.
    pub fn resource(&self, names: &Arc<AllowedNames>) -> Result<Resource, UnusableSchema> {
        let kind = &self.kind;
        let versions = kind.versions.iter().zip(self.tables);
        Ok(Resource {
            group: GROUP,
            plural: kind.plural,
            singular: kind.singular,
            kind: kind.kind,
            short_names: kind.short_names,
            categories: kind.categories,
            scope: kind.scope,
            served_versions: versions
                .map(|(version, table)| build_served_version(kind, version, *table).map(Arc::new))
                .collect::<Result<_, _>>()?,
            has_status: true,
            strategy: (self.strategy)(names),
            capabilities: self.capabilities,
        })
    }
}

fn build_served_version(
    kind: &Kind,
    version: &Version,
    table: Table,
) -> Result<ServedVersion, UnusableSchema> {
    let names = version.alias.map_or_else(|| kind.names(), |alias| alias.names);
    let (spec, status) = ((version.spec)(), (version.status)());
    let members = [("spec", &spec), ("status", &status)];
    let schema =
        Structural::for_kind(names.kind, version.name, names.description, &members).map_err(|source| {
            UnusableSchema {
                kind: names.kind,
                version: version.name,
                source,
            }
        })?;
    Ok(ServedVersion {
        version: version.name,
        api_version: format!("{GROUP}/{}", version.name).into(),
        names,
        alias: version.alias,
        schema: Arc::new(schema),
        message: message_of_kind(version.name, names.kind),
        table,
        conversion: version.conversion,
        paths: version.paths,
    })
}
