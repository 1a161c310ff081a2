//! The built-in interceptors.

pub mod daemonset;
pub mod hooks;
pub mod static_pods;
pub mod turns;
pub mod workloads;
