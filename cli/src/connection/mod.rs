//! The connection to the cluster: [`api`] has the calls, and `transport` the HTTP layer under them.

pub mod api;
pub(crate) mod concurrent;
pub(crate) mod transport;
