//! Drains while their parts are stopped, killed, cut off and emptied, on a control plane of their own: nothing that was
//! promised is lost, and no pod is evicted that nobody asked for.
//!
//! `DRYDOCK_DRAIN_ROUNDS` is the number of rounds of random faults and makes the runs long from [`LONG`] on;
//! `DRYDOCK_FAULT_SEED` chooses their moments.

mod canceled;
mod drain;
mod obstacles;
mod outages;
mod rounds;
mod supervisor;

use anyhow::Result;
use drydock_tests::environment::number;

/// From this number of rounds on, everything runs at full length.
const LONG: u64 = 20;

fn rounds() -> Result<u64> {
    number("DRYDOCK_DRAIN_ROUNDS", 3)
}
