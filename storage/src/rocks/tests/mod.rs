//! Tests that need access to the inside of the embedded engine.

mod age;
mod capacity;
mod check;
mod corruption;
mod fixture;
mod past_reads;
mod pressure;
mod restarts;
mod retention;
