//! What drains did to workloads: the record that the controller keeps in a `ConfigMap`, and `kubectl drydock report` reads.
//!
//! ```text
//! changes of pods ──▶ AvailabilityTracker, EndpointTracker ──▶ PodDeparture, IndirectLoss ──▶ History ──▶ stored text
//! drained nodes and their requests ──▶ NodeDrainProgress, DrainerStopDetector ───────────────────┘
//! ```
//!
//! The history has one [`DrainRecord`] for each drain of a node. That record counts the unharmed workloads, and has [`Harm`]
//! entries for the workloads that suffered.

mod availability;
mod departure;
mod drained_node;
mod endpoints;
mod events;
mod limits;
mod loss;
mod metering;
mod occupancy;
mod outcome;
mod progress;
mod record;
mod service_gaps;
mod stop;
mod stop_detector;
mod store_loss;
mod stored;
#[cfg(test)]
mod tests;
mod workload;

pub use self::availability::{AvailabilityTracker, LivePod, WorkloadAvailability, WorkloadImpact};
pub use self::departure::{PodDeparture, PodObservation, WantsReplicas};
pub use self::drained_node::DrainedNode;
pub use self::endpoints::{Endpoint, EndpointTracker};
pub use self::events::HarmEvent;
pub use self::limits::{DEFAULT_PERIOD, MAX_BYTES, RETENTION};
pub use self::loss::{AffectedWorkload, IndirectLoss};
pub use self::metering::OutageIncrement;
pub use self::occupancy::{NodeOccupancy, PodOnNode};
pub use self::outcome::{HookResult, Outcome, PodOutcome};
pub use self::progress::NodeDrainProgress;
pub use self::record::{
    DrainRecord, Harm, History, RecordingGap, SizeLimitCuts, WorkloadEffect, WorkloadTally,
};
pub use self::service_gaps::RecentHooks;
pub use self::stop::DrainerStop;
pub use self::stop_detector::DrainerStopDetector;
pub use self::store_loss::{HookInventory, StoreLoss};
pub use self::stored::{CONFIG_MAP, HEARTBEAT, LEASE, UnreadableHistory, WATERMARK_ANNOTATION, Watermark};
pub use self::workload::{WorkloadRef, has_operator, is_replica, other_owner, serves_only_its_node};
