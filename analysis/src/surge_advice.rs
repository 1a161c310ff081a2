//! Decides whether a workload is advised to opt in to surges, for `check`, `preflight` and `explain`.
//!
//! They differ only in their [`Evidence`]: the first two simulate the change, and `explain` reads the live state.

use drydock_drain::pods::empty_dirs::likely_content;
use drydock_drain::pods::local_data::VolumeContent;
use k8s_openapi::api::core::v1::Pod;

use crate::workloads::WorkloadSummary;

/// What a workload has to change, besides opting in, to get a surge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SurgeChange {
    /// Nothing.
    OnlyOptIn,
    /// It has to allow an extra pod.
    MaxSurge,
    /// It has to replace the strategy `Recreate`.
    RollingUpdate,
    /// It has to consent to a second writer or coordinator, with `surge: always`.
    LiftGuards,
    /// Nothing, but the chart has to turn surges on for its kind.
    TurnOn,
}

/// What is known about the surge that a change would bring.
pub(crate) enum Evidence {
    /// It leaves the workload unharmed.
    Helps,
    /// It does harm or fails, for the reason in this clause.
    Objection(String),
    Unconfirmed,
}

/// Advises the change, or says why not, as a clause.
pub(crate) fn decide(
    workload: &WorkloadSummary,
    change: SurgeChange,
    evidence: Evidence,
) -> Result<(), String> {
    let needs_edit = !matches!(change, SurgeChange::OnlyOptIn | SurgeChange::TurnOn);
    match (workload.why_no_surge_is_advised(needs_edit), evidence) {
        (Some(harm), _) => Err(harm.to_owned()),
        (None, Evidence::Objection(why)) => Err(why),
        (None, Evidence::Unconfirmed) => Err("a simulation does not confirm that it helps".to_owned()),
        (None, Evidence::Helps) => Ok(()),
    }
}

/// Why a surge of this pod would do harm even if it kept a replica ready, as a clause.
pub(crate) fn objection_of_pod(pod: &Pod) -> Option<&'static str> {
    (likely_content(pod) == Some(VolumeContent::Data))
        .then_some("a replacement would start without the data in the pod's emptyDir")
}
