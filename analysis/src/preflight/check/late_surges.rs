//! Predicts which surges are cut short by the time limit of another program's drain.
//!
//! A *surge* starts a pod's replacement before the eviction. The *bridge*, our eviction webhook, delays the other program's
//! eviction meanwhile. So that the drain stays within its limit, each pod has a *deadline*, at which the surge ends even if the
//! replacement is not available yet.

use std::collections::HashMap;

use drydock_drain::pods::pod_fields;
use drydock_drain::surge::{StartupTimes, start_time};
use drydock_drain::text::times;
use drydock_drain::time_limit::{self, DEFAULT_STARTUP_TIME};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;

use crate::preflight::cluster::IndexedCluster;
use crate::preflight::input::scope::SimulatedDrain;
use crate::preflight::simulation::pinned::{EvictionStep, leaving_last};

/// A surge that gets less time than it needs.
pub(crate) struct LateSurge {
    gets: SignedDuration,
    /// How long the replacement needs to become available; `None` if the old pod does not show how long it took to start.
    pub(crate) needs: Option<SignedDuration>,
    /// The name of the pod whose earlier deadline ends this surge, if any. That pod cannot run on another node, so it is evicted
    /// after the surges of other pods.
    pub(crate) ended_by: Option<String>,
}

impl LateSurge {
    /// A sentence that says how much time the surge gets, and how much it needs.
    pub(crate) fn describe(&self) -> String {
        let text = |time: SignedDuration| times::seconds(time.as_secs().unsigned_abs());
        let when = self
            .ended_by
            .as_ref()
            .map(|pod| format!(", when {pod} has to be evicted as the last pod"));
        let needs = self.needs.map_or_else(
            || "may need longer".to_owned(),
            |time| format!("needs {}", text(time)),
        );
        format!(
            "The wait for a replacement ends after {}{}, and a replacement {needs}.",
            text(self.gets),
            when.unwrap_or_default()
        )
    }
}

/// The pods of one node for which a surge would be cut short, whether or not they get one. `steps` are the evictions that go
/// through the bridge.
pub(crate) fn late_surges(
    cluster: &IndexedCluster<'_>,
    drain: &SimulatedDrain<'_>,
    steps: &[&EvictionStep<'_>],
    limit: SignedDuration,
) -> HashMap<*const Pod, LateSurge> {
    let ends: Vec<_> = steps
        .iter()
        .map(|step| step.pod)
        .zip(surge_ends(cluster, steps, limit))
        .collect();
    // Treat all pods as being in the same plan entry: another program follows no drain plan, and is assumed to evict all pods
    // together.
    let evicted_last = leaving_last(cluster, drain, steps, |_, _| true);
    // Only the deadline of a pod that is pinned to the node ends the surges of other pods. Any other pod's deadline ends only its
    // own wait.
    let stays = |pod: &Pod| {
        evicted_last
            .get(&std::ptr::from_ref(pod))
            .is_some_and(Option::is_some)
    };
    let first = ends
        .iter()
        .filter(|(pod, _)| stays(pod))
        .min_by_key(|(_, end)| *end);
    let late = ends.iter().filter_map(|&(pod, own)| {
        let earlier = first.filter(|(_, end)| *end < own && !stays(pod));
        let gets = earlier.map_or(own, |(_, end)| *end);
        let deployment = cluster
            .facts
            .workloads
            .of(pod)
            .and_then(|one| one.deployment.as_ref());
        let min_ready = SignedDuration::from_secs(deployment.map_or(0, |one| one.min_ready_seconds.into()));
        let start = SignedDuration::try_from(StartupTimes::of(pod, None).took)
            .ok()
            .filter(|took| !took.is_zero());
        let needs = start.unwrap_or(DEFAULT_STARTUP_TIME).saturating_add(min_ready);
        (needs > gets).then(|| {
            let surge = LateSurge {
                gets,
                needs: start.map(|_| needs),
                ended_by: earlier.map(|(other, _)| pod_fields::full_name(other)),
            };
            (std::ptr::from_ref(pod), surge)
        })
    });
    late.collect()
}

/// The deadline of each step's pod: how long after the drain's start the pod must be evicted, or must begin its EvictionHooks.
fn surge_ends(
    cluster: &IndexedCluster<'_>,
    steps: &[&EvictionStep<'_>],
    limit: SignedDuration,
) -> Vec<SignedDuration> {
    let budget_of = |pod: &Pod| cluster.budgets.of(pod).pop();
    let mut starts: HashMap<_, Vec<_>> = HashMap::new();
    for pod in steps
        .iter()
        .map(|step| step.pod)
        .filter(|pod| pod_fields::is_ready(pod))
    {
        if let Some(budget) = budget_of(pod) {
            starts
                .entry(std::ptr::from_ref(budget))
                .or_default()
                .push(from_creation_to_ready(pod));
        }
    }
    let ends = steps.iter().map(|step| {
        let pod = step.pod;
        let grace = time_limit::grace_period(
            pod.spec
                .as_ref()
                .and_then(|spec| spec.termination_grace_period_seconds),
        );
        let turns = budget_of(pod).and_then(|budget| {
            let starts = starts.get(&std::ptr::from_ref(budget))?;
            Some(time_limit::wait_behind_pdb(
                &pod.metadata,
                grace,
                SignedDuration::ZERO,
                budget,
                starts,
            ))
        });
        let wait = time_limit::longest_wait(limit, grace.saturating_add(turns.unwrap_or_default()));
        wait.saturating_sub(time_limit::for_hooks(wait, step.hooks.iter().copied()).unwrap_or_default())
    });
    ends.collect()
}

fn from_creation_to_ready(pod: &Pod) -> Option<SignedDuration> {
    let ready = pod_fields::condition(pod, "Ready")?
        .last_transition_time
        .as_ref()?;
    start_time(pod.metadata.creation_timestamp.as_ref()?.0, ready.0)?
        .try_into()
        .ok()
}
