//! Chooses which ReplicaSet of a Deployment or an Argo Rollout creates the replacements in a *surge*, which matters during a
//! rolling update.
//!
//! A surge starts a pod's replacement before the pod is evicted, by *detaching* the pod from its ReplicaSet.

use drydock_drain::surge::Deployment;
use drydock_drain::text::times::plausible;
use jiff::Timestamp;

use crate::interceptors::workloads::model::{WorkloadPod, active};
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::interceptors::workloads::outdated::has_stalled;

/// A ReplicaSet of the Deployment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Revision<'a> {
    pub(super) uid: &'a str,
    pub(super) replicas: usize,
    /// Why the ReplicaSet cannot create or delete a pod: the message of its condition `ReplicaFailure`.
    pub(super) failure: Option<&'a str>,
}

impl<'a> Revision<'a> {
    pub(super) fn of(set: &'a Slim<ReplicaSet>) -> Self {
        Self {
            uid: set.metadata.uid.as_deref().unwrap_or_default(),
            replicas: set.facts.replicas,
            failure: set.facts.failure.as_deref(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UpdateState {
    /// The newest ReplicaSet is scaled to all of the Deployment's replicas, and the others to zero. An Argo Rollout does not get
    /// this state.
    Complete,
    /// A rolling update or a scaling is under way and may be about to delete pods, so the surge detaches no pod. A stalled update
    /// also gets this state while none of its pods needs a surge.
    Progressing,
    /// The update is paused, makes no progress, or belongs to an Argo Rollout, whose steps can last for days. Each ReplicaSet
    /// keeps its size, and replaces its own pods. An update also gets this state while a pod of the newest ReplicaSet is
    /// detached.
    Stalled,
}

/// The ReplicaSet whose pods are replaced now, and the state of the rolling update. For a Deployment, `revisions` has the newest
/// ReplicaSet last.
pub(super) fn source_replica_set<'a>(
    deployment: &Deployment,
    revisions: &[Revision<'a>],
    members: &[WorkloadPod],
    now: Timestamp,
) -> Option<(Revision<'a>, UpdateState)> {
    let (newest, older) = revisions.split_last()?;
    let has_steps = deployment.kind.updates_in_steps();
    if !has_steps && older.iter().all(|old| old.replicas == 0) {
        let is_scaled = newest.replicas == deployment.replicas;
        return Some((
            *newest,
            if is_scaled {
                UpdateState::Complete
            } else {
                UpdateState::Progressing
            },
        ));
    }
    let new_pods = members.iter().filter(|member| member.owner == newest.uid);
    let ready_since = |pod: &WorkloadPod| plausible(pod.ready_since, now);
    let progress = new_pods.map(|pod| ready_since(pod).unwrap_or(pod.created)).max();
    let is_stalled = has_steps
        || deployment.is_paused
        || progress.map_or(newest.failure.is_some(), |time| {
            has_stalled(time, deployment.min_ready_seconds, now)
        });
    // If a surge has begun in a ReplicaSet, keep choosing that ReplicaSet while the rolling update is stalled. If it is the
    // newest ReplicaSet, keep it even if the update seems to progress, since the surge's own replacement looks like progress.
    let mut detached = members.iter().filter_map(|member| member.detachment.as_ref());
    let scaled = |uid: &str| revisions.iter().find(|set| set.uid == uid && set.replicas > 0);
    let begun = detached
        .find_map(|detachment| scaled(&detachment.replica_set_uid))
        .filter(|set| is_stalled || set.uid == newest.uid);
    let next = || {
        let mut turns = active(members);
        // A pod that is only waiting for its PDB must not keep the other ReplicaSets waiting, so such pods sort last.
        turns.sort_by_key(|(member, _)| member.pdb_blocked_at);
        let mut ready = turns
            .into_iter()
            .filter(|(member, _)| is_stalled && member.needs_replacement());
        ready.find_map(|(member, _)| scaled(&member.owner))
    };
    Some(match begun.or_else(next) {
        Some(set) => (*set, UpdateState::Stalled),
        None => (*newest, UpdateState::Progressing),
    })
}
