//! Works with programs that move pods to better nodes.
//!
//! - [`annotations`]: tells the descheduler of Kubernetes which evictions are in progress.
//! - [`nominations`]: creates EvictionRequests for pods that other programs nominate, within the limits of [`plan`].

pub mod annotations;
pub mod nominations;
pub mod plan;
pub mod register;
