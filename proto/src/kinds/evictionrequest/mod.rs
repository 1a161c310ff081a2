//! EvictionRequest: asks that one pod leaves its node. Interceptors act one at a time, in order; the last one calls the
//! eviction API.

pub mod evacuation;
mod single;
pub mod v1alpha1;
pub mod v1alpha3;

pub use drydock_client::evictionrequest::*;
use serde_json::Value;

pub use super::released::{EvictionRequest, EvictionRequestSpec, Requester};
use super::{Face, Kind, Scope};

/// Sets the interceptors of a stored request that has none: the first name acts first.
pub fn declare_interceptors(request: &mut Value, names: &[String]) {
    single::declare(request, names);
}

/// The names, scope and faces of the kind.
pub const KIND: Kind = Kind {
    kind: "EvictionRequest",
    plural: "evictionrequests",
    singular: "evictionrequest",
    short_names: &["er"],
    categories: &["drydock"],
    scope: Scope::Namespaced,
    description: "EvictionRequest requests the graceful eviction of one pod. The pod's interceptors, such as a surge or a \
                  hook, run one at a time. If the pod is still there after them, Drydock calls the eviction API.",
    faces: &[
        Face::stored("v1alpha3", v1alpha3::spec_schema, v1alpha3::status_schema),
        v1alpha1::FACE,
        evacuation::FACE,
    ],
};
