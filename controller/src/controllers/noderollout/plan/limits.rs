//! Enforces `maxUnavailable` across all rollouts.
//!
//! A rollout's *pool* is the nodes that it selects, and it has one *slot* for each node that `maxUnavailable` allows to be out of
//! service. A node that is in service starts only if every running rollout that selects it has a free slot.

use std::collections::BTreeMap;

use drydock_client::noderollout::BlockedReason;
use drydock_drain::rollout::{
    NodeActivity, RolloutNodeMetadata, RolloutPool, UnavailableReason, is_deleting, is_finished,
};

use k8s_openapi::api::core::v1::Node;

use super::pass::PlannerPass;
use crate::controllers::nodemaintenance::plan::first_names;
use crate::controllers::noderollout::children::{name_of, uid_of};
use crate::controllers::noderollout::model::Explanation;

/// Why a node cannot start.
pub(super) type StartObstacle = (BlockedReason, Explanation);

/// The slots in use: by the nodes in the rollouts' statuses, by the nodes that start in this pass of the planner, and by nodes that
/// are unavailable for another reason, such as a cordon.
///
/// A slot that this pass frees still counts as used, because the status write that frees it may fail.
pub(super) struct Limits<'a> {
    pub(super) activity: NodeActivity<'a>,
    /// The nodes that have started in this pass.
    pub(super) started: Vec<&'a Node>,
    pools: Vec<Slots<'a>>,
}

struct Slots<'a> {
    pool: &'a RolloutPool<'a>,
    unavailable: BTreeMap<&'a str, UnavailableReason<'a>>,
    /// How many of the unavailable nodes a rollout is working on.
    active: usize,
    /// How many of the unavailable nodes have failed in a rollout.
    failed: usize,
}

const fn is_failure(cause: &UnavailableReason<'_>) -> bool {
    matches!(cause, UnavailableReason::Failed(_))
}

impl Slots<'_> {
    fn selects(&self, node: &Node) -> bool {
        self.pool.selection.contains(node) || RolloutNodeMetadata::is_done(node, uid_of(self.pool.rollout))
    }
}

impl<'a> Limits<'a> {
    pub(super) fn of(pass: &PlannerPass<'a>) -> Self {
        let mut activity = pass.index.activity.clone();
        activity.add_cordoned(pass.live.cordoned.iter().flatten().map(String::as_str));
        let pools = pass.index.pools.iter();
        let pools = pools.filter(|pool| !is_finished(pool.rollout) && !is_deleting(pool.rollout));
        let pools = pools.map(|pool| {
            let unavailable = pool.unavailable(&activity);
            let active = unavailable
                .values()
                .filter(|cause| matches!(cause, UnavailableReason::Active(_)));
            Slots {
                pool,
                active: active.count(),
                failed: unavailable.values().filter(|cause| is_failure(cause)).count(),
                unavailable,
            }
        });
        Self {
            pools: pools.collect(),
            started: Vec::new(),
            activity,
        }
    }

    /// The first pool whose `maxUnavailable` keeps the node from starting.
    ///
    /// A node that is already unavailable needs no further slot. Even so, the nodes that rollouts are working on, and those
    /// that have failed, must stay within the limit. Otherwise all cordoned nodes could be drained, although they still run their
    /// pods. The retry of a failed node waits for no other failed node, or two of them could block each other for ever.
    fn full_pool(&self, pool: &RolloutPool<'_>, node: &Node) -> Option<&Slots<'a>> {
        self.pools.iter().find(|slots| {
            let limit = slots.pool.limit();
            let used = match slots.unavailable.get(name_of(node)) {
                None => slots.unavailable.len(),
                Some(UnavailableReason::Failed(_)) => slots.active,
                Some(_) => slots.active + slots.failed,
            };
            used >= limit && (uid_of(slots.pool.rollout) == uid_of(pool.rollout) || slots.selects(node))
        })
    }

    /// Whether `maxUnavailable` keeps the node from starting. Unlike [`Self::check`], it does not say why.
    pub(super) fn is_full(&self, pool: &RolloutPool<'_>, node: &Node) -> bool {
        self.full_pool(pool, node).is_some()
    }

    /// Checks that `maxUnavailable` of every affected rollout lets the node start, and says why if not.
    pub(super) fn check(&self, pool: &RolloutPool<'_>, node: &Node) -> Result<(), StartObstacle> {
        if let Some(slots) = self.full_pool(pool, node) {
            let (rollout, limit) = (slots.pool.rollout, slots.pool.limit());
            let is_own = uid_of(rollout) == uid_of(pool.rollout);
            let own_failure = UnavailableReason::Failed(name_of(pool.rollout));
            let failed = slots.unavailable.values().filter(|cause| **cause == own_failure);
            let reason = if failed.count() >= limit {
                BlockedReason::NodeFailed
            } else {
                BlockedReason::Limit
            };
            let names = slots
                .unavailable
                .iter()
                .map(|(name, cause)| format!("{name} ({cause})"));
            let whose = if is_own {
                String::new()
            } else {
                format!(" of rollout {}", name_of(rollout))
            };
            let message = format!(
                "maxUnavailable{whose} is {limit}. Unavailable: {}.",
                first_names(names)
            );
            return Err((reason, message.into()));
        }
        Ok(())
    }

    /// Gives the node a slot.
    pub(super) fn take(&mut self, pool: &RolloutPool<'a>, node: &'a Node) {
        let slot = UnavailableReason::Active(name_of(pool.rollout));
        self.activity.add(name_of(node), slot);
        self.started.push(node);
        for slots in &mut self.pools {
            if uid_of(slots.pool.rollout) == uid_of(pool.rollout) || slots.selects(node) {
                let before = slots.unavailable.insert(name_of(node), slot);
                slots.failed -= usize::from(before.as_ref().is_some_and(is_failure));
                slots.active += 1;
            }
        }
    }
}
