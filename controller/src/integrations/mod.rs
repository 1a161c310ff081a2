//! Support for programs that know nothing of EvictionRequests.

pub(crate) mod admission;
pub(crate) mod balance;
pub(crate) mod bridge;
pub(crate) mod cluster_autoscaler;
pub(crate) mod daemonset_gate;
pub(crate) mod descheduler;
mod fair_semaphore;
pub(crate) mod lookup;
pub(crate) mod preemption;
pub(crate) mod taints;
pub(crate) mod temporary_requests;
