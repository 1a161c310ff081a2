//! The controllers of Drydock's API kinds. Each observes the cluster, decides or plans in a pure function, and then acts.

pub mod evictioninterceptor;
pub mod evictionrequest;
pub mod jobs;
pub mod nodemaintenance;
pub mod noderollout;
pub mod rejection;
