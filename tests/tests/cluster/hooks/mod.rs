//! EvictionHooks with the real controller manager and scheduler, under the shipped roles. A tenant with only the role `edit`
//! creates each hook.

pub(crate) mod app;
mod budgets;
mod canceled;
mod changes;
mod crashes;
mod drainers;
mod drains;
mod holds;
pub(crate) mod http;
mod jobs;
mod log;
mod midway;
mod plugin;
mod siblings;
mod surges;
mod tenant;
mod unready;
