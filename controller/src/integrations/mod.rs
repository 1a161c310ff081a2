//! Support for programs that know nothing of EvictionRequests.

pub mod balance;
pub mod bridge;
pub mod descheduler;
pub mod lookup;
pub mod taints;
pub mod temporary_requests;
