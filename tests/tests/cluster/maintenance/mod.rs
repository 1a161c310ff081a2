//! NodeMaintenances: drains of simulated nodes.

mod daemonsets;
mod drain;
mod options;
mod own_pods;
mod servers;
mod vanished;
