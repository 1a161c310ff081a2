//! The DaemonSet gate: a scheduling gate keeps a new DaemonSet pod off a node whose drain has reached it. Unlike the drain
//! taint, it holds pods that tolerate everything, and lets the DaemonSets of later steps recreate their pods.
//!
//! [`webhook`] adds the gate, [`release`] removes it, and the rules of both are in [`decide`]. The planner of maintenances
//! delays the taint for it, and falls back on the taint if pods come back without the gate.

mod decide;
mod metrics;
pub mod register;
mod release;
mod webhook;
