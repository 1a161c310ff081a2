//! NodeMaintenances: drains of simulated nodes.

mod daemonsets;
mod defaults;
mod drain;
mod node_lifecycle;
mod options;
mod own_pods;
mod rejected_writes;
mod servers;
mod snapshot;
mod vanished;
mod velero;
