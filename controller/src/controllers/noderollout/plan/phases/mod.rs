//! Moves a started node through its phases: Draining, Acting and Verifying. Start at [`advance`].

mod action;
pub(super) mod advance;
mod begin;
pub(super) mod job;
pub(super) mod job_run;
pub(super) mod proof;
pub(super) mod reinstall;
mod verify;
