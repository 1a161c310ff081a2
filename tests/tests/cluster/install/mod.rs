//! What is shipped in `deploy/`, the installer, and the pages that describe them.

mod accounts;
mod chart;
mod controller_upgrade;
mod drained_nodes;
pub(crate) mod installer;
mod least_privilege;
mod managed;
mod manifests;
mod on_call;
mod pages;
mod platforms;
mod policies;
mod secret_paths;
mod stand_in;
mod strangers;
mod volume;
