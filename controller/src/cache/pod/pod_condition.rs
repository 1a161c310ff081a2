//! A pod condition, reduced to the fields that the pod cache keeps.

use drydock_drain::phrases::LEAVES_SERVICES;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;

/// The type of the condition of a pod that is about to be disrupted.
pub(crate) const DISRUPTION_TARGET: &str = "DisruptionTarget";
/// The reason of `DisruptionTarget` on a victim of preemption.
pub(crate) const PREEMPTION_REASON: &str = "PreemptionByScheduler";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct PodCondition {
    /// The type of the condition, such as `Ready`.
    #[serde(rename = "type", default)]
    pub type_: String,
    /// True, False or Unknown.
    #[serde(default)]
    pub status: String,
    /// When the status last changed.
    #[serde(rename = "lastTransitionTime", default)]
    pub since: Option<Time>,
    /// The human-readable message.
    #[serde(default)]
    pub message: Option<Box<str>>,
    /// Who disrupts the pod, according to the condition's `reason`. The text of the reason is not kept.
    #[serde(default)]
    pub reason: Disruptor,
}

impl PodCondition {
    /// Whether the condition marks the pod as a victim of the scheduler's preemption.
    pub fn is_preempted(&self) -> bool {
        self.is_disruption_by(Disruptor::Scheduler)
    }

    pub(crate) fn is_disruption_by(&self, disruptor: Disruptor) -> bool {
        self.reason == disruptor && self.is_disruption()
    }

    /// Whether this is the condition `DisruptionTarget` with status True: the pod is about to be stopped, for example by its
    /// kubelet.
    pub fn is_disruption(&self) -> bool {
        self.type_ == DISRUPTION_TARGET && self.status == "True"
    }

    /// Whether this is the condition `PodScheduled` with status False.
    pub fn is_unscheduled(&self) -> bool {
        self.type_ == "PodScheduled" && self.status == "False"
    }

    pub(crate) fn is_set_unready_by_drydock(&self) -> bool {
        self.type_ == "Ready" && self.status == "False" && self.message.as_deref() == Some(LEAVES_SERVICES)
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.type_ == "Ready" && self.status == "True"
    }
}

/// Who disrupts the pod, parsed from the `reason` of a pod condition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Option<String>")]
pub enum Disruptor {
    /// The scheduler, which preempts the pod.
    Scheduler,
    /// The eviction API, just before it deletes the pod, or Drydock in its place.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>
    Eviction,
    /// Any other reason.
    #[default]
    Other,
}

/// The reason of `DisruptionTarget` on a pod that Drydock deletes after its hand-over, since the eviction API cannot.
pub(crate) const HAND_OVER_REASON: &str = "EvictionAfterHandOver";

impl From<Option<String>> for Disruptor {
    fn from(reason: Option<String>) -> Self {
        match reason.as_deref() {
            Some(PREEMPTION_REASON) => Self::Scheduler,
            Some("EvictionByEvictionAPI" | HAND_OVER_REASON) => Self::Eviction,
            _ => Self::Other,
        }
    }
}
