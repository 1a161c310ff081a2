//! EvictionHook: an interceptor without code.

mod v1alpha3;

use super::{Kind, Scope, Version};

/// The names, scope and versions of the kind.
pub const KIND: Kind = Kind {
    kind: "EvictionHook",
    plural: "evictionhooks",
    singular: "evictionhook",
    short_names: &["eh"],
    categories: &["drydock"],
    scope: Scope::Namespaced,
    description: "EvictionHook waits, calls the pod or runs a Job before a selected pod is evicted.",
    versions: &[Version::stored(
        "v1alpha3",
        v1alpha3::spec_schema,
        v1alpha3::status_schema,
    )],
};
