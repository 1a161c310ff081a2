//! Requests the eviction of pods that tolerate a `NoExecute` taint for a limited time, so that their interceptors run before
//! Kubernetes deletes them. Kubernetes' own timer stays in force, so nothing here can delay a deletion.

mod decide;
mod metrics;
mod reconciler;
pub mod register;
