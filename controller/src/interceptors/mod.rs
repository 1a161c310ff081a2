//! The built-in interceptors. An *interceptor* is a step in a pod's EvictionRequest that runs before the pod is evicted.

pub(crate) mod daemonset;
pub(crate) mod hooks;
pub(crate) mod static_pods;
pub(crate) mod turns;
pub(crate) mod workloads;
