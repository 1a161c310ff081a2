//! The controller as a process: its Lease, its connections, its metrics, and faults around it.

mod delayed_calls;
mod direct;
mod faults;
mod leases;
mod metrics;
pub(crate) mod monitoring;
mod pdb_outage;
mod server_outage;
mod stuck_drain;
mod webhook_permission;
