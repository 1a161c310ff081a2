//! Support for programs that know nothing of EvictionRequests.

pub(crate) mod admission;
pub mod balance;
pub mod bridge;
pub mod cluster_autoscaler;
pub mod daemonset_gate;
pub mod descheduler;
mod fair_semaphore;
pub mod lookup;
pub mod preemption;
pub mod taints;
pub mod temporary_requests;
