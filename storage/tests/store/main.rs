//! The embedded engine and the in-memory store, without injected failures.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod formats;
mod full_disk;
mod maintenance;
mod memory;
mod rocks;
mod sealed;
