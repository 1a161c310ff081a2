//! Balanced scale-down: sets the `pod-deletion-cost` annotation on the pods of workloads that opt in, so that a scale-down keeps
//! their topology spread.
//!
//! The costs are set in advance, and not in reaction to a scale-down, so they work whoever scales the workload. `plan` decides
//! them, and `reconciler` writes them.

mod plan;
mod reconciler;
pub(crate) mod register;
#[cfg(test)]
mod tests;
mod workloads;
