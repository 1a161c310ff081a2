//! Support for programs that know nothing of EvictionRequests.

pub mod balance;
mod admission;
pub mod bridge;
pub mod daemonset_gate;
pub mod descheduler;
pub mod lookup;
pub mod taints;
pub mod temporary_requests;
