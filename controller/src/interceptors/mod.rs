//! The built-in interceptors.

pub mod daemonset;
pub mod turns;
pub mod workloads;
