//! The rules of a NodeRollout that the controller and the plugin share. Start at [`RolloutPool`].

mod activity;
pub mod alerts;
mod blocked;
pub mod control_plane;
mod job_pod;
pub mod names;
mod node_metadata;
pub mod objects;
mod own_nodes;
mod pool;
mod postponed;
mod state;
#[cfg(test)]
mod tests;
mod trigger;

pub use activity::{NodeActivity, UnavailableReason};
pub use blocked::{BlockedNodes, PdbPod};
pub use job_pod::{PodProgress, proving_gates, were_killed};
pub use node_metadata::RolloutNodeMetadata;
pub use own_nodes::OwnNodes;
pub use pool::{MemberRank, RolloutMember, RolloutPool, is_control_plane};
pub use postponed::{LastPods, PostponedNodes, is_stateful, waits_for_busy_pods};
pub use state::{
    ExecState, condition, entries, has_failed_before, has_had_action, holds_slot, is_complete, is_deleting,
    is_finished, is_restored, is_retried, node_to_verify, until, uses_exec,
};
pub use trigger::TriggerRecord;
