//! Keeps other programs from evicting the pod of a NodeRollout's Job, which may be in the middle of upgrading its node.

use drydock_client::noderollout::{NAME_LABEL, NodeReason, NodeRollout, Phase, Timeouts};
use drydock_drain::plan::after;
use drydock_drain::rollout::entries;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use kube::ResourceExt as _;

use super::Bridge;
use super::verdict::InterceptorVerdict;
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::rollout_jobs;
use crate::controllers::noderollout::children::node_of;

impl Bridge {
    /// A rejection, if the pod runs a rollout's action that has not timed out. It creates no EvictionRequest, because the
    /// controller would then evict the pod.
    pub(super) fn rollout_job_verdict(&self, pod: &Pod) -> Option<InterceptorVerdict> {
        let job = rollout_jobs::of_pod(pod)?;
        let maintenances = self.context.stores.maintenances.all();
        let maintenance = maintenances.iter().find(|one| {
            rollout_jobs::of_maintenance(one) == Some(job) && node_of(one) == pod.spec.node_name.as_deref()
        })?;
        let rollout = self.rollouts.as_ref().zip(maintenance.labels().get(NAME_LABEL));
        let rollout = rollout.and_then(|(all, name)| all.get("", name));
        let end = action_end(rollout.as_deref(), job.1, pod)?;
        (self.context.clock.now() < end).then(|| {
            InterceptorVerdict::Reject(format!(
                "it runs the action of a NodeRollout, which times out at {end:.0}"
            ))
        })
    }
}

/// When the action of this Job times out; `None` if it has. If the rollout does not say when the action's time began, as when the
/// cache lacks the rollout, the time counts from the pod's creation.
fn action_end(rollout: Option<&NodeRollout>, job: &str, pod: &Pod) -> Option<Timestamp> {
    let entry = rollout.and_then(|rollout| entries(rollout).iter().find(|entry| entry.job == job));
    let since = match entry {
        Some(entry) if entry.reason == NodeReason::ActionTimeout.as_str() => return None,
        Some(entry) if entry.phase == Phase::Acting => entry.phase_time.as_ref(),
        _ => pod.metadata.creation_timestamp.as_ref(),
    };
    let seconds = rollout.and_then(|rollout| rollout.spec.timeouts.action_seconds);
    after(timestamp(since)?, seconds.or(Some(Timeouts::ACTION_SECONDS)))
}
