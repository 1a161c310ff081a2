//! The DaemonSet gate: a scheduling gate that keeps a new DaemonSet pod off a node once the node's drain plan has reached the
//! step that evicts such pods.
//!
//! Without the gate, a drain uses a taint for this. The gate has two advantages. It can block a pod that tolerates every taint.
//! And DaemonSets that the plan has not reached yet can still recreate their pods.
//!
//! [`webhook`] adds the gate, [`release`] removes it, and the rules of both are in [`decide`]. While the gate is in use, the
//! NodeMaintenance controller postpones the taint. It falls back on the taint if DaemonSet pods keep returning to the node
//! despite the gate.

mod decide;
pub(crate) mod register;
mod release;
mod webhook;
