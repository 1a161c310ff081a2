//! The content of the EvictionRequests that Drydock writes.
//!
//! - [`temporary_requests`]: those that it writes on behalf of other programs.
//! - [`preemption`], [`taints`]: those for preempted pods, and for pods on a node with a `NoExecute` taint.
//! - [`request_labels`]: the labels of an EvictionRequest.

pub mod preemption;
pub mod request_labels;
pub mod taints;
pub mod temporary_requests;
