//! The reads and writes that several commands share.

pub(crate) mod installation;
pub(crate) mod maintenance;
pub(crate) mod other_drains;
pub(crate) mod read;
pub(crate) mod tolerant_reader;
pub(crate) mod working_jobs;
