//! The annotations by which Drydock steers Karpenter and Cluster Autoscaler.
//!
//! - [`karpenter`], [`scale_up_delay`]: pod annotations that keep them from counting a surged pod twice.
//! - [`scale_down`]: node annotations that keep them from removing a node.

pub mod karpenter;
pub mod scale_down;
pub mod scale_up_delay;
