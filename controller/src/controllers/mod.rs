//! Reconcilers of the served kinds: observe, decide or plan, act.

pub mod evictioninterceptor;
pub mod evictionrequest;
pub mod jobs;
pub mod nodemaintenance;
pub mod noderollout;
pub mod rejection;
