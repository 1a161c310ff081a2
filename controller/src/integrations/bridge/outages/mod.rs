//! Tracks for the bridge (our eviction webhook) whether drydock-apiserver answers, and whether the controller has a leader.

pub(super) mod failures;
pub(super) mod leaderless;
pub(super) mod server;
