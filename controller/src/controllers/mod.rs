//! The controllers of Drydock's API kinds, and the helpers that they share.

pub(crate) mod evictioninterceptor;
pub(crate) mod evictionrequest;
pub(crate) mod jobs;
pub(crate) mod nodemaintenance;
pub(crate) mod noderollout;
pub(crate) mod rejection;
