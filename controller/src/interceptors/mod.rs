//! The built-in interceptors. An *interceptor* is a step in a pod's EvictionRequest that runs before the pod is evicted.

pub mod daemonset;
pub mod hooks;
pub mod static_pods;
pub mod turns;
pub mod workloads;
