//! Requests the eviction of pods that tolerate a `NoExecute` taint of `--notice-taints` for a limited time, if they have an
//! interceptor of their application, such as a hook. That interceptor can then run before Kubernetes deletes the pod.
//!
//! Kubernetes' own timer stays in force, so nothing here can delay a deletion.

mod decide;
mod metrics;
mod reconciler;
pub mod register;
