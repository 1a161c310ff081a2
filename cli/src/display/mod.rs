//! Texts and tables that several commands print.

pub(super) mod data_loss;
pub(super) mod other_drains;
pub(super) mod rollout_counts;
pub(super) mod standing;
pub(super) mod table;
