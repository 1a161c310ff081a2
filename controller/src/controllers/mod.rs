//! The controllers of Drydock's API kinds, and the helpers that they share.

pub mod evictioninterceptor;
pub mod evictionrequest;
pub mod jobs;
pub mod nodemaintenance;
pub mod noderollout;
pub mod rejection;
