//! The workload interceptors against the real controller manager, with the shipped roles.

mod aborts;
mod apps;
pub(crate) mod argo;
mod argo_controller;
mod controller;
mod crashes;
mod deadlines;
mod deployments;
mod descheduler;
mod marks;
mod odd_objects;
mod others;
mod replicas;
mod restarts;
mod setbacks;
mod slow_starts;
mod workload;

pub(crate) use self::argo::leave_detached_from_rollout;
pub(crate) use self::odd_objects::date;
pub(crate) use self::others::Changes;
