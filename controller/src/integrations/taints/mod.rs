//! Requests the eviction of pods that Kubernetes will delete because of a `NoExecute` taint, so that their interceptors can run
//! first.
//!
//! The taint's key must be listed in `--notice-taints`, and the pod must tolerate the taint for a limited time. The pod must also
//! have an interceptor that comes with its application, such as a hook.
//!
//! Kubernetes' own timer stays in force, so nothing here can delay a deletion.

mod decide;
mod reconciler;
pub(crate) mod register;
