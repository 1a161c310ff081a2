//! Finds drains that wait for each other. An evicted pod with a local volume runs again only when its node is back in service,
//! and until then uses a disruption of its PDB or hook group.

use std::collections::BTreeSet;

use serde_json::Value;

use super::World;
use super::objects::held_by;
use super::rules::Rule;
use super::scene::{STORE, Workload};
use crate::fixture::{is_cordoned, is_terminating};
use crate::scenes::trial::{node_of, serves};

impl World<'_> {
    /// The node of each replica's volume, and its pod unless that is missing, has no node or is leaving.
    fn replicas<'w>(&'w self, workload: &'w Workload) -> impl Iterator<Item = (&'w str, Option<&'w Value>)> {
        workload.volumes.iter().enumerate().map(|(ordinal, node)| {
            let pod = self.state.named("Pod", &format!("{}-{ordinal}", workload.name));
            (
                node.as_str(),
                pod.filter(|pod| node_of(pod).is_some() && !is_terminating(pod)),
            )
        })
    }

    /// Notes whether the controller can tell which pods the drain that it starts will evict. It cannot if a replica is on its
    /// way to the node.
    pub(super) fn foresee(&mut self, node: &str) {
        let is_open = !self.state.named("Node", node).is_some_and(is_cordoned);
        let expects_pod = self
            .scene
            .workloads
            .iter()
            .flat_map(|one| self.replicas(one))
            .any(|(on, pod)| on == node && pod.map_or(is_open, |pod| !serves(pod)));
        if expects_pod {
            self.judge.unforeseen.insert(node.to_owned());
        } else {
            self.judge.unforeseen.remove(node);
        }
    }

    /// Whether a ready replica on `node` cannot be evicted before one of `nodes` is back in service.
    fn waits_for(&self, workload: &Workload, node: &str, nodes: &BTreeSet<&str>) -> bool {
        let pinned = self
            .replicas(workload)
            .filter(|(on, pod)| pod.is_none() && nodes.contains(on));
        pinned.count() >= workload.max_unavailable
            && self
                .replicas(workload)
                .any(|(on, pod)| on == node && pod.is_some_and(serves))
    }

    pub(super) fn judge_drains(&mut self) {
        let (scene, state) = (self.scene.clone(), self.state.clone());
        let guarded = || {
            scene
                .workloads
                .iter()
                .filter(|one| one.name != STORE && !one.volumes.is_empty())
        };
        let draining = state
            .children()
            .into_iter()
            .filter(|one| one["spec"]["stage"] == "Drain");
        let mut nodes: BTreeSet<_> = draining.map(held_by).collect();
        nodes.retain(|node| !self.judge.unforeseen.contains(*node));
        let applies = nodes.len() > 1 && guarded().next().is_some();
        loop {
            let before = nodes.clone();
            nodes.retain(|node| guarded().any(|one| self.waits_for(one, node, &before)));
            if nodes == before {
                break;
            }
        }
        self.check_soon(Rule::NoDeadlock, "", applies.then_some(nodes.is_empty()), || {
            format!("{nodes:?}")
        });
    }
}
