//! Predicts what a drain will do, without changing the cluster.
//!
//! [`predict`] goes through the drain plan (the order in which pods are evicted) with the controller's rules, over a model of the
//! scheduler and the PDBs. [`check`] does that for each node in turn, with Drydock and without.
//!
//! A folder imports only from the folders that follow it in this table, and from [`finding`] and [`doubt`].
//!
//! | folder | contains |
//! | --- | --- |
//! | [`check`] | an upgrade: the drain of each node, and what its findings mean under each upgrader |
//! | `one_drain` | `preflight`: the findings of one drain of several nodes |
//! | `outcomes` | the driver of both: the sets of nodes, what is certain, and the trials of advice |
//! | [`simulation`] | one drain: its steps, the scheduler, and the findings about each evicted pod |
//! | [`cluster`] | the cluster before any drain: PDBs, hooks, interceptors, admission |
//! | [`capacity`] | the nodes, their free resources, and which of them a pod can tell apart |
//! | [`input`] | the objects and settings that the caller passes, in compact forms |

mod capacity;
pub mod check;
mod cluster;
mod doubt;
mod finding;
mod input;
mod one_drain;
mod outcomes;
mod simulation;

pub use self::cluster::activity::{InterceptorActivity, interceptor_activity};
pub use self::cluster::admission::full_quota;
pub use self::cluster::interception::InterceptorIndex;
pub use self::doubt::Doubt;
pub use self::finding::{Finding, Severity};
pub use self::input::facts::{ClusterFacts, Undecodable, UnreadKind, Webhook};
pub use self::input::index::SelectorIndex;
pub use self::input::parsed_pod::ParsedPod;
pub use self::input::pod_summary::{PackedPod, PodPacker, PodSummary};
pub use self::one_drain::{DrainPodCounts, Prediction, predict, predict_with_advice};
pub use self::simulation::blocked::blocked_nodes;
pub use self::simulation::protected::{
    ProtectedPod, protected_daemon_set_pods, protected_pods, protected_replacements,
};
pub use crate::checks::Check;
pub use crate::surge_advice::SurgeChange;

/// What a prediction cannot know, or does not simulate in full. Shown to the user.
pub const UNKNOWN: &str = "admission webhooks; what interceptors, operators and autoscalers do; which of several nodes \
    the scheduler picks; whether replacements become ready; how long volumes take to detach";

#[cfg(test)]
mod tests;
