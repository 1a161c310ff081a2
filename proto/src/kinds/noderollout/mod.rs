//! NodeRollout: takes a pool of nodes through maintenance, a few at a time.

pub mod v1alpha3;

use super::{Kind, Scope, Version};

/// The names, scope and versions of the kind.
pub const KIND: Kind = Kind {
    kind: "NodeRollout",
    plural: "noderollouts",
    singular: "noderollout",
    short_names: &["nr"],
    categories: &["drydock"],
    scope: Scope::Cluster,
    description: "NodeRollout drains a pool a few nodes at a time, and runs an action such as a reboot on each node.",
    versions: &[Version::stored(
        "v1alpha3",
        v1alpha3::spec_schema,
        v1alpha3::status_schema,
    )],
};
