//! A NodeMaintenance and its nodes. What it does with their pods is in [`crate::plan`].
//!
//! - [`maintenance_nodes`]: which nodes it selects.
//! - [`node_record`]: what the controller records on a node.
//! - [`node_release`]: the patch that takes a node back from its maintenances.
//! - [`returned_nodes`]: nodes in service that show that a NodeMaintenance was restored from a snapshot.
//! - [`agent`]: the static pods that the node agent stops.

pub mod agent;
pub mod maintenance_nodes;
pub mod node_record;
pub mod node_release;
pub mod returned_nodes;
