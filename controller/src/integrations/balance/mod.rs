//! Balanced scale-down: keeps deletion costs on the pods of workloads that opt in, so that a scale-down keeps their topology spread.
//!
//! The costs are in place beforehand, so they work for whoever scales. `plan` decides them, and `reconciler` writes them.

mod metrics;
mod plan;
mod reconciler;
pub mod register;
#[cfg(test)]
mod tests;
mod workloads;
