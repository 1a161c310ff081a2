//! Predictions and diagnoses of drains, as pure functions over the rules of [`drydock_drain`]. Only the kubectl plugin runs them,
//! so nothing here decides whether a pod is evicted.
//!
//! - [`preflight`], [`checks`]: the simulation behind the commands `preflight` and `check`, and the names of its findings.
//! - [`manifests`]: the cluster that would run a set of manifests, for that simulation.
//! - `surge_advice`: whether a workload is advised to opt in to surges.
//! - [`explain`]: why a pod has not been evicted yet.
//! - [`installation`]: whether Drydock's controller runs, and whether its eviction bridge works.
//! - [`kubectl_filter`]: which pods `kubectl drain` would evict or refuse.
//! - [`node_state`], [`restored`]: which maintenances hold a node, also after a restore from a backup.
//! - [`long_waits`], [`missing_nodes`]: warnings about rollouts and maintenances.
//! - [`rehearsal`]: the dry runs with which `doctor` tests a surge.
//! - [`workloads`], `budget_operator`: a pod's workload, and the tools and operators that manage it or its PDB.
//! - `readiness`: whether an unready pod will recover by itself.
//! - `resize`: pods that were resized in place, and the size of their template.
//! - [`trim`], [`packed`]: reducing the memory of the objects that the plugin lists.

mod budget_operator;
pub mod checks;
pub mod explain;
pub mod installation;
pub mod kubectl_filter;
pub mod long_waits;
pub mod manifests;
pub mod missing_nodes;
pub mod node_state;
pub mod packed;
pub mod preflight;
mod readiness;
pub mod rehearsal;
mod resize;
pub mod restored;
mod surge_advice;
pub mod trim;
pub mod workloads;
