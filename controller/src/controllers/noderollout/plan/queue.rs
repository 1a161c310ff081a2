//! The order in which the waiting nodes of a zone are tried. Among nodes of equal rank, it postpones a node that shares an
//! exhausted PDB or hook group with a draining node, even one of another rollout. That node would take a slot only to wait for
//! the other drain.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::rollout::{MemberRank, PostponedNodes, RolloutMember, RolloutPool};
use k8s_openapi::api::core::v1::Node;

use super::budgets::{Account, Budgets};
use super::index::Index;
use crate::controllers::noderollout::children::name_of;

/// The sort key of a waiting node. The lowest key goes first, and fields are compared in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    rank: MemberRank,
    /// How many of the member's PDBs and hook groups allow no further disruption. It only grows while members start.
    full_budgets: usize,
    /// How many batches the waiting nodes of the member's largest stateful workload need. More batches go first: left to the end,
    /// those nodes would leave slots idle.
    turns: Reverse<usize>,
    position: usize,
}

pub(super) struct Queue<'q, 'a> {
    budgets: &'q Budgets,
    /// The usage of PDBs and hook groups, including the members that have started in this pass. Empty for a sole rollout with one
    /// slot, whose nodes never drain at the same time.
    accounts: Vec<Account>,
    waiting: BTreeMap<Priority, &'q RolloutMember<'a>>,
    /// The first member that was left out because it could deadlock.
    pub(super) held_back: Option<&'a str>,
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
        let accounts = if pool.limit() > 1 || index.pools.len() > 1 {
            budgets.accounts.clone()
        } else {
            Vec::new()
        };
        let mut members_of: BTreeMap<usize, usize> = BTreeMap::new();
        for (account, _) in members.iter().flat_map(|member| budgets.shares(member.name)) {
            *members_of.entry(account).or_default() += 1;
        }
        let turns = |(number, _): (usize, usize)| {
            let quorum = accounts
                .get(number)
                .filter(|account| account.quorum.is_some() && pool.limit() > 1)?;
            Some(members_of.get(&number)?.div_ceil(quorum.margin))
        };
        let windows = pool.first_windows(&index.own);
        let waiting = members.iter().enumerate().map(|(position, member)| {
            let priority = Priority {
                rank: MemberRank::of(member, &index.own, postponed, &windows),
                full_budgets: 0,
                turns: Reverse(budgets.shares(member.name).filter_map(turns).max().unwrap_or(1)),
                position,
            };
            (priority, *member)
        });
        let waiting = waiting.collect();
        let mut queue = Self {
            budgets,
            accounts,
            waiting,
            held_back: None,
        };
        for node in started {
            queue.start(node);
        }
        queue
    }

    /// The next member to try. A member whose PDBs are exhausted is returned after the others of its rank, unless it could
    /// deadlock.
    pub(super) fn pop(&mut self) -> Option<&'q RolloutMember<'a>> {
        while let Some((priority, member)) = self.waiting.pop_first() {
            let full_budgets = self.full_accounts(member).count();
            if full_budgets > priority.full_budgets {
                self.waiting.insert(
                    Priority {
                        full_budgets,
                        ..priority
                    },
                    member,
                );
            } else if self.may_deadlock(member) {
                self.held_back.get_or_insert(member.name);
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
        for (number, pods) in self.budgets.shares(name_of(node)) {
            if let Some(account) = self.accounts.get_mut(number) {
                account.take(node, pods);
            }
        }
    }

    fn full_accounts(&self, member: &RolloutMember<'_>) -> impl Iterator<Item = &Account> {
        let shares = self.budgets.shares(member.name);
        let accounts = shares.filter_map(|(number, _)| self.accounts.get(number));
        accounts.filter(|account| member.node.is_some_and(|node| account.is_full_for(node)))
    }

    /// Whether the member competes with draining nodes for two stateful workloads, so that each drain could get the disruption
    /// that the other needs. With local volumes, neither evicted pod runs again before its node is drained, so both drains would
    /// wait until their timeout.
    fn may_deadlock(&self, member: &RolloutMember<'_>) -> bool {
        let contested = self.full_accounts(member).filter(|account| account.is_draining);
        let quorums: BTreeSet<_> = contested.filter_map(|account| account.quorum.as_ref()).collect();
        quorums.len() > 1
    }
}
