//! The order in which a rollout tries to start the waiting nodes (*members*) of a zone.
//!
//! Nodes are ordered by their *rank* ([`MemberRank`]) first. Among nodes of equal rank, a node is postponed if it shares an
//! exhausted PDB or hook group with a draining node, even one of another rollout. If the node started, it would take a *slot*
//! (count against `maxUnavailable`) only to wait for the other drain. A *hook group* (`spec.group` of an EvictionHook) limits
//! disruptions like a PDB.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::rollout::{MemberRank, PostponedNodes, RolloutMember, RolloutPool};
use k8s_openapi::api::core::v1::Node;

use super::budgets::{Budgets, DisruptionUsage};
use super::index::Index;
use crate::controllers::noderollout::children::name_of;

/// The sort key of a waiting node. The lowest key goes first, and fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    rank: MemberRank,
    /// A lower bound on how many of the member's PDBs and hook groups allow no further disruption. It begins at 0. When the
    /// member reaches the front, `pop` counts them, and puts the member back into the queue if the number has risen.
    full_budgets: usize,
    /// How many batches it takes to drain the waiting nodes that share a stateful workload with this member, given the
    /// disruptions that the workload allows at a time. With several such workloads, it is the highest number. A member with more
    /// batches goes first, because slots would stay idle if only such nodes were left at the end.
    batches: Reverse<usize>,
    position: usize,
}

pub(super) struct Queue<'q, 'a> {
    budgets: &'q Budgets,
    /// How much of each PDB and hook group is used up, also by the nodes started in this run of the planner. Empty if there is
    /// only one rollout and it has one slot, because then no two nodes drain at the same time.
    usages: Vec<DisruptionUsage>,
    /// Whether any node is draining, or has started in this run of the planner.
    has_drain: bool,
    waiting: BTreeMap<Priority, &'q RolloutMember<'a>>,
    /// The first member that was held back because its drain could deadlock with another drain.
    pub(super) deadlock_risk: Option<&'a str>,
}

impl<'q, 'a> Queue<'q, 'a> {
    pub(super) fn new(
        index: &'q Index<'_>,
        pool: &RolloutPool<'_>,
        members: &[&'q RolloutMember<'a>],
        postponed: &PostponedNodes,
        started: &[&Node],
    ) -> Self {
        let budgets = index.budgets();
        let usages = if pool.limit() > 1 || index.pools.len() > 1 {
            budgets.usages.clone()
        } else {
            Vec::new()
        };
        let mut members_of: BTreeMap<usize, usize> = BTreeMap::new();
        for (usage, _) in members
            .iter()
            .flat_map(|member| budgets.pods_by_usage(member.name))
        {
            *members_of.entry(usage).or_default() += 1;
        }
        let batches_of = |(number, _): (usize, usize)| {
            let quorum = usages
                .get(number)
                .filter(|usage| usage.stateful_owner.is_some() && pool.limit() > 1)?;
            Some(members_of.get(&number)?.div_ceil(quorum.max_disruptions))
        };
        let windows = pool.first_windows(&index.own);
        let waiting = members.iter().enumerate().map(|(position, member)| {
            let priority = Priority {
                rank: MemberRank::of(member, &index.own, postponed, &windows),
                full_budgets: 0,
                batches: Reverse(
                    budgets
                        .pods_by_usage(member.name)
                        .filter_map(batches_of)
                        .max()
                        .unwrap_or(1),
                ),
                position,
            };
            (priority, *member)
        });
        let waiting = waiting.collect();
        let mut queue = Self {
            budgets,
            usages,
            has_drain: budgets.has_drain,
            waiting,
            deadlock_risk: None,
        };
        for node in started {
            queue.start(node);
        }
        queue
    }

    /// The next member to try. A member whose PDBs are exhausted is returned after the others of its rank. If its drain could
    /// deadlock, it is not returned at all.
    pub(super) fn pop(&mut self) -> Option<&'q RolloutMember<'a>> {
        while let Some((priority, member)) = self.waiting.pop_first() {
            let full_budgets = self.exhausted_usages(member).count();
            if full_budgets > priority.full_budgets {
                self.waiting.insert(
                    Priority {
                        full_budgets,
                        ..priority
                    },
                    member,
                );
            } else if self.may_deadlock(member) {
                self.deadlock_risk.get_or_insert(member.name);
                // The members of later ranks must not overtake this member, so they wait too.
                self.waiting.retain(|other, _| other.rank == priority.rank);
            } else {
                return Some(member);
            }
        }
        None
    }

    /// Subtracts the node's pods from the disruptions that their PDBs and hook groups allow.
    pub(super) fn start(&mut self, node: &Node) {
        self.has_drain = true;
        for (number, pods) in self.budgets.pods_by_usage(name_of(node)) {
            if let Some(usage) = self.usages.get_mut(number) {
                usage.take(node, pods);
            }
        }
    }

    /// The PDBs and hook groups that do not allow the eviction of all their ready pods on the member, each with the number of
    /// those pods.
    fn short_usages(&self, member: &RolloutMember<'_>) -> impl Iterator<Item = (&DisruptionUsage, usize)> {
        let shares = self.budgets.pods_by_usage(member.name);
        let usages = shares.filter_map(|(number, pods)| Some((self.usages.get(number)?, pods)));
        usages.filter(|(usage, pods)| member.node.is_some_and(|node| usage.is_full_for(node, *pods)))
    }

    fn exhausted_usages(&self, member: &RolloutMember<'_>) -> impl Iterator<Item = &DisruptionUsage> {
        let usages = self.short_usages(member).map(|(usage, _)| usage);
        usages.filter(|usage| member.node.is_some_and(|node| usage.is_full_for(node, 1)))
    }

    /// Whether draining the member could deadlock with the running drains.
    ///
    /// With local volumes, an evicted pod runs again only when its node is back in service. So two drains time out if each has
    /// evicted a stateful pod, and waits for the disruption that the other has used. That takes two workloads that both nodes
    /// run, or two pods of one workload that allows several disruptions. A pod that is unavailable already may belong to either
    /// node.
    fn may_deadlock(&self, member: &RolloutMember<'_>) -> bool {
        let Some(node) = member.node else { return false };
        let mut contested: Vec<_> = self.short_usages(member).collect();
        // An unready pod may become ready before its eviction, and then needs a disruption.
        let unready = self
            .budgets
            .unready_by_node
            .get(member.name)
            .into_iter()
            .flatten();
        let unready = unready.filter_map(|number| self.usages.get(*number));
        contested.extend(unready.filter(|usage| usage.is_draining).map(|usage| (usage, 1)));
        contested.retain(|(usage, _)| usage.is_draining || usage.has_other_outage);
        // A drain that waits for no other ends. That includes the retry of a drained node, for which another drain may be waiting.
        if contested.is_empty() || !self.has_drain {
            return false;
        }
        let others = self.budgets.with_other_outage.iter();
        let others = others.filter_map(|number| self.usages.get(*number));
        let others = others.filter(|usage| usage.is_draining && usage.is_full_for(node, 1));
        contested.extend(others.map(|usage| (usage, 0)));
        contested.retain(|(usage, _)| usage.stateful_owner.is_some());
        let owners: BTreeSet<_> = contested.iter().map(|(usage, _)| &usage.stateful_owner).collect();
        let needs_several = |(usage, pods): &(&DisruptionUsage, usize)| {
            (pods + usize::from(usage.has_other_outage)).min(usage.max_disruptions) > 1
        };
        owners.len() > 1 || contested.iter().any(needs_several)
    }
}
