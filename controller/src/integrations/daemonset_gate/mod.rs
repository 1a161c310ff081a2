//! The DaemonSet gate: a scheduling gate keeps a new DaemonSet pod off a node whose drain plan has reached that pod. Unlike the
//! taint that a drain otherwise uses for this, the gate can also block a pod that tolerates every taint. It also lets the
//! DaemonSets of the plan's later steps recreate their pods.
//!
//! [`webhook`] adds the gate, [`release`] removes it, and the rules of both are in [`decide`]. With the gate on, the
//! NodeMaintenance controller delays the taint, and falls back on the taint if pods come back without the gate.

mod decide;
mod metrics;
pub mod register;
mod release;
mod webhook;
