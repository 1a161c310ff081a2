//! Support for programs that know nothing of EvictionRequests.

pub mod bridge;
pub mod descheduler;
pub mod lookup;
pub mod temporary_requests;
