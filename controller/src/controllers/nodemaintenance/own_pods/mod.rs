//! Protects Drydock's own pods in a drain, so that no drain leaves Drydock unable to finish or undo that drain. See
//! `docs/install/high-availability.md#drydocks-own-pods`.
//!
//! [`inventory`] reads those pods, [`decisions`] says which may be evicted, and the planner says when. [`rescue`] helps such a
//! pod if a maintenance keeps it from being scheduled or from starting.
//!
//! When another program drains a node, [`node_labels`] keeps drydock-controller's pods from returning to that node, and
//! [`exemptions`] keeps their PDB from blocking the drain.

pub(crate) mod decisions;
pub(crate) mod exemptions;
pub(crate) mod inventory;
pub(crate) mod node_labels;
pub(crate) mod rescue;

#[cfg(test)]
mod tests;
