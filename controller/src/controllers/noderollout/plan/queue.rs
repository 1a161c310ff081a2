//! The order in which the waiting members of a zone are tried. Among members of one rank it keeps those apart that share a PDB:
//! the second would take a slot only to wait for the first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use drydock_drain::rollout::{Member, MemberRank, Pool, Postponed};

use super::budgets::{Account, Budgets};
use super::index::Index;

/// The lowest goes first, and the first field weighs most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    rank: MemberRank,
    /// How many of its PDBs have no room. It only grows while members start.
    full_budgets: usize,
    /// In how many turns the waiting members of its largest quorum can go. Left to the end, they would leave slots idle.
    turns: Reverse<usize>,
    position: usize,
}

pub(super) struct Queue<'q, 'a> {
    budgets: &'q Budgets,
    /// They include the members that have started from this queue. Empty with one slot, where nodes share nothing.
    accounts: Vec<Account>,
    waiting: BTreeMap<Priority, &'q Member<'a>>,
}

impl<'q, 'a> Queue<'q, 'a> {
    pub(super) fn new(
        index: &'q Index<'_>,
        pool: &Pool<'_>,
        members: &[&'q Member<'a>],
        postponed: &Postponed,
    ) -> Self {
        let budgets = index.budgets();
        let accounts = if pool.limit() > 1 {
            budgets.accounts.clone()
        } else {
            Vec::new()
        };
        let mut members_of: BTreeMap<usize, usize> = BTreeMap::new();
        for (account, _) in members.iter().flat_map(|member| budgets.shares(member.name)) {
            *members_of.entry(account).or_default() += 1;
        }
        let turns = |(number, _): (usize, usize)| {
            let quorum = accounts.get(number).filter(|account| account.is_stateful)?;
            Some(members_of.get(&number)?.div_ceil(quorum.margin))
        };
        let waiting = members.iter().enumerate().map(|(position, member)| {
            let priority = Priority {
                rank: MemberRank::of(member, &index.own, postponed),
                full_budgets: 0,
                turns: Reverse(budgets.shares(member.name).filter_map(turns).max().unwrap_or(1)),
                position,
            };
            (priority, *member)
        });
        let waiting = waiting.collect();
        Self {
            budgets,
            accounts,
            waiting,
        }
    }

    /// The next member to try. One whose PDBs are full comes too, once no other of its rank is left, unless it could deadlock.
    pub(super) fn pop(&mut self, has_active_node: bool) -> Option<&'q Member<'a>> {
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
            } else if has_active_node && self.may_deadlock(member) {
                // Those that are to follow it wait too.
                self.waiting.retain(|other, _| other.rank == priority.rank);
            } else {
                return Some(member);
            }
        }
        None
    }

    /// Takes the member's pods from the room of their PDBs.
    pub(super) fn start(&mut self, member: &Member<'_>) {
        for (number, pods) in self.budgets.shares(member.name) {
            if let Some(account) = self.accounts.get_mut(number) {
                account.room = account.room.saturating_sub(pods);
                account.is_draining = true;
            }
        }
    }

    fn full_accounts(&self, member: &Member<'_>) -> impl Iterator<Item = Account> {
        let shares = self.budgets.shares(member.name);
        let accounts = shares.filter_map(|(number, _)| self.accounts.get(number).copied());
        accounts.filter(|account| account.room == 0)
    }

    /// Whether it could get the disruption of one quorum and a draining node that of another. With local volumes, neither pod
    /// runs again before its node is drained, so both drains would wait until their timeout.
    fn may_deadlock(&self, member: &Member<'_>) -> bool {
        let contested = self
            .full_accounts(member)
            .filter(|account| account.is_stateful && account.is_draining);
        contested.count() > 1
    }
}
