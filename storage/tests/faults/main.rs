//! Stores under injected failures, and on etcd processes that tests start and kill.
//!
//! They have their own executable because failpoints are global, and because a process that is being started briefly holds the
//! lock of every open store.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod doubt;
mod engine;
mod etcd;
mod etcd_process;
mod failpoints;
mod histories;
mod model;
