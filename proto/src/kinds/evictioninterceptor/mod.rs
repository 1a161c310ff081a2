//! EvictionInterceptor: registers an interceptor for all pods that match a rule, without editing the pods.

mod v1alpha3;

use super::{Kind, Scope, Version};

/// The names, scope and versions of the kind.
pub const KIND: Kind = Kind {
    kind: "EvictionInterceptor",
    plural: "evictioninterceptors",
    singular: "evictioninterceptor",
    short_names: &["ei"],
    categories: &["drydock"],
    scope: Scope::Cluster,
    description: "EvictionInterceptor registers an interceptor for all pods that match its rule.",
    versions: &[Version::stored(
        "v1alpha3",
        v1alpha3::spec_schema,
        v1alpha3::status_schema,
    )],
};
