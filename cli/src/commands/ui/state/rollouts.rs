//! The web page's view of NodeRollouts, and of each node's phase in them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use drydock_analysis::explain::Advice;
use drydock_client::noderollout::{NodeRollout, Phase};
use drydock_drain::rollout::{OwnNodes, PostponedNodes, RolloutPool, is_complete};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use crate::terminal::same_cluster::SameCluster;
use crate::views::rollout::advice::{RolloutExplanation, SkippableNodes};
use crate::views::rollout::progress::{RolloutProgress, RolloutState};

/// A node's phase in one rollout.
#[derive(Serialize)]
pub(super) struct Membership<'a> {
    rollout: &'a str,
    phase: Phase,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ShownRollout {
    #[serde(flatten)]
    explanation: RolloutExplanation,
    /// For each active or failed node. The rollout's own advice covers only the first few.
    advice_by_node: BTreeMap<String, Vec<Advice>>,
}

/// Each rollout with its progress and advice. Sorted by state, the most urgent first, and then from newest to oldest.
pub(super) fn explained<'a>(
    rollouts: impl Iterator<Item = &'a NodeRollout>,
    nodes: &[&Node],
    same_cluster: &SameCluster,
    now: Timestamp,
) -> Vec<ShownRollout> {
    let explain = |rollout: &NodeRollout| {
        let progress = RolloutProgress::of(rollout);
        let mut skippable = SkippableNodes::default();
        if progress.state == RolloutState::Waiting && !nodes.is_empty() {
            skippable = SkippableNodes::of(rollout, nodes, &OwnNodes::default(), &PostponedNodes::default());
            // Do not offer to skip the next node: the order of nodes depends on where Drydock's server runs, which the page does
            // not know.
            skippable.next = None;
        }
        let explanation =
            |progress| RolloutExplanation::new(rollout, progress, &skippable, same_cluster, now);
        let by_node = progress.of_each_node();
        ShownRollout {
            advice_by_node: by_node
                .map(|(name, own)| (name, explanation(own).advice))
                .collect(),
            explanation: explanation(progress),
        }
    };
    let mut all: Vec<ShownRollout> = rollouts.map(explain).collect();
    all.sort_by_key(|ShownRollout { explanation: one, .. }| {
        (one.progress.state, Reverse(one.progress.since))
    });
    all
}

/// Each node's memberships in unfinished rollouts, sorted by phase: active, failed, pending, and the rest.
pub(super) fn memberships<'a>(
    rollouts: impl Iterator<Item = &'a NodeRollout>,
    nodes: &[&'a Node],
) -> BTreeMap<&'a str, Vec<Membership<'a>>> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for rollout in rollouts.filter(|one| !is_complete(one)) {
        let name = rollout.metadata.name.as_deref().unwrap_or_default();
        for member in RolloutPool::of(rollout, nodes)
            .members
            .into_iter()
            .filter(|member| member.node.is_some())
        {
            by_node.entry(member.name).or_default().push(Membership {
                rollout: name,
                phase: member.phase,
            });
        }
    }
    for all in by_node.values_mut() {
        all.sort_by_key(|one| match one.phase {
            Phase::Draining | Phase::Acting | Phase::Verifying => 0,
            Phase::Failed => 1,
            Phase::Pending => 2,
            _ => 3,
        });
    }
    by_node
}
