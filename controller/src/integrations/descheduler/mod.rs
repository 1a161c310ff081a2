//! Works with programs that move pods to better nodes.
//!
//! - [`annotations`]: tells the descheduler of Kubernetes which evictions are in progress.
//! - [`nominations`]: creates EvictionRequests for pods that other programs nominate, within the limits of [`plan`].

pub(crate) mod annotations;
pub(crate) mod nominations;
pub(crate) mod plan;
pub(crate) mod register;
