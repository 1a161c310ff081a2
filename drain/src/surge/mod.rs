//! A surge starts a pod's replacement before the pod is evicted. This module decides which pods are surged, and builds the
//! patches that Drydock applies to pods and HPAs for a surge, each with the patch that undoes it.

mod argo;
mod constraints;
mod counts;
pub mod deletion_cost;
mod deployment;
mod detachment;
mod double_count;
mod hold;
pub mod lease;
mod raise;
mod second_writer;
mod serving;
mod settings;
mod startup;
#[cfg(test)]
mod tests;
mod timeout;
mod topology;
mod waiting;

pub use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, REPLICA_SET_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

pub use self::argo::{ARGO_ROLLOUTS_ANNOTATION, ArgoRollout};
pub use self::constraints::Constraints;
pub use self::counts::{Counts, is_available};
pub use self::deployment::{
    COSTS, Consent, Deployment, Method, PodFacts, Skip, Template, closed_budget, ignored_opt_in,
    is_exclusive, method, needs_every_replica, never_allows, scaled, select, selects_one_node,
};
pub use self::detachment::{DETACHED_MARK, Detachment, controller_of, is_marked, reattach};
pub use self::double_count::DoubleCount;
pub use self::hold::{Hold, Peers};
pub use self::raise::{RAISE_ANNOTATION, Raise, rules_out_extra_pod, rules_out_raise};
pub use self::second_writer::{allows_second_writer, is_meant_to_scale_out, shared_volume};
pub use self::serving::{
    describe_missing_pre_stop, describe_missing_probe, is_backend, lacks_pre_stop, lacks_readiness_probe,
};
pub(crate) use self::settings::switch;
pub use self::settings::{
    DEFAULT_TIMEOUT, InvalidAnnotation, InvalidMaxSurge, MAX_SURGE_ANNOTATION, MODE_ANNOTATION, MaxSurge,
    Mode, SURGE_ANNOTATION, TIMEOUT_ANNOTATION, UnknownMode, WORKLOAD_ANNOTATIONS, max_surge,
    misplaced_annotations, opt_in, timeout,
};
pub use self::startup::{Startup, start_time};
pub use self::timeout::{Basis, Timeout};
pub use self::topology::{Layout, Obstacle, TEMPLATE_LABEL, Topology};
pub use self::waiting::{ABORT_AFTER, FullWait, ROOM_WAIT, WAITS_UNTIL, announced_end, is_start_failure};
pub use crate::owner::Owner;

pub(crate) fn annotation<'a>(object: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    object.annotations.as_ref()?.get(key).map(String::as_str)
}
