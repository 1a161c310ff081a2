//! Finds the ready pods that a rolling update of a Deployment or StatefulSet may still delete. An update checks no PDB, and
//! counts a pod as available even if the PDB lists it as disrupted.

use std::collections::HashMap;
use std::sync::Arc;

use drydock_drain::surge::Detachment;
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::cluster::WorkloadCaches;
use crate::cache::index::Key;
use crate::cache::pod::Pod;

/// How long a rolling update may make no progress, beyond `minReadySeconds`, before it counts as stalled.
const UPDATE_STALL: SignedDuration = SignedDuration::from_secs(30);

/// Whether an update that last made progress at this time has stalled.
pub(super) fn has_stalled(progress: Timestamp, min_ready_seconds: i32, now: Timestamp) -> bool {
    now.duration_since(progress).as_secs() >= UPDATE_STALL.as_secs() + i64::from(min_ready_seconds)
}

/// The UIDs of those of `pods` that are ready, and that an update which is neither paused nor stalled has yet to replace.
///
/// Nothing records when an update began. So if its next step is up to its controller, it counts as stalled once the caller, who
/// has waited `since` then, has seen no such step in time. That happens if a webhook denies the deletion, for example.
pub(super) fn pods(
    cluster: &WorkloadCaches,
    pods: &[Arc<Pod>],
    since: Timestamp,
    now: Timestamp,
) -> Vec<String> {
    let mut is_moving = HashMap::new();
    let serving = pods.iter().filter(|pod| pod.is_ready() && !pod.is_terminating());
    let outdated = serving
        .filter(|pod| Detachment::of(&pod.metadata).is_none())
        .filter(|pod| {
            let Some(owner) = Key::of_controller(&***pod) else {
                return false;
            };
            let Some(set) = cluster.stateful_sets.of(pod) else {
                return *is_moving
                    .entry(owner)
                    .or_insert_with(|| is_scaled_down(cluster, pod, since, now) == Some(true));
            };
            let ordinal = pod
                .name()
                .rsplit_once('-')
                .and_then(|(_, ordinal)| ordinal.parse().ok());
            let revision = pod.labels().get("controller-revision-hash");
            let facts = &set.facts;
            let is_old = !facts.update_revision.is_empty()
                && revision.is_some_and(|own| *own != facts.update_revision);
            is_old
                && !facts.is_on_delete
                && ordinal >= Some(facts.first_updated)
                && *is_moving.entry(owner).or_insert_with_key(|owner| {
                    let members = cluster.pods(owner);
                    let ready = members
                        .iter()
                        .filter(|one| one.is_ready() && !one.is_terminating());
                    let due = (ready.count() >= facts.replicas).then_some(since);
                    progress(&members, now)
                        .max(due)
                        .is_some_and(|at| !has_stalled(at, facts.min_ready_seconds, now))
                })
        });
    outdated.map(|pod| pod.uid().to_owned()).collect()
}

/// Whether a Deployment is moving the replicas of the pod's ReplicaSet to a newer one. `None` if the pod has no Deployment.
fn is_scaled_down(cluster: &WorkloadCaches, pod: &Pod, since: Timestamp, now: Timestamp) -> Option<bool> {
    let own = cluster.replica_set(pod)?;
    let key = Key::of_controller(&*own).filter(|key| key.kind == "Deployment")?;
    let deployment = cluster.deployments.get(&key)?;
    let sets = cluster.replica_sets.index.get([&key]);
    let newest = sets.iter().max_by_key(|set| set.facts.revision)?;
    if deployment.facts.is_paused || newest.facts.revision <= own.facts.revision {
        return Some(false);
    }
    let progress = progress(&cluster.pods(&Key::of(&**newest)), now);
    let progress = progress.or_else(|| newest.facts.failure.is_none().then_some(since));
    Some(progress.is_some_and(|at| !has_stalled(at, deployment.facts.min_ready_seconds, now)))
}

/// When one of these pods was last created or became ready.
fn progress(pods: &[Arc<Pod>], now: Timestamp) -> Option<Timestamp> {
    let times = pods.iter().filter_map(|pod| {
        let ready = pod.plausible_ready_since(now);
        ready.or_else(|| Some(pod.creation_timestamp()?.0))
    });
    times.max()
}
