//! The work of the bridge (our eviction webhook) that only the leading controller does, outside any review.

pub(super) mod outcomes;
pub(super) mod self_test;
pub(super) mod stuck_drains;
pub(super) mod upkeep;
