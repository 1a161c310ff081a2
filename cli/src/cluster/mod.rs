//! The reads and writes that several commands share.

pub(crate) mod cordon;
pub(crate) mod explain;
pub(crate) mod facts;
pub(crate) mod history;
pub(crate) mod installation;
pub(crate) mod intercepted;
pub(crate) mod maintenance;
pub(crate) mod other_blockers;
pub(crate) mod other_drains;
pub(crate) mod predictions;
pub(crate) mod read;
pub(crate) mod rollouts;
pub(crate) mod tolerant_reader;
pub(crate) mod working_jobs;
