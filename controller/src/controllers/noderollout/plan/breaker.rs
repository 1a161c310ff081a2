//! A rollout's circuit breaker (`spec.breaker`). It *trips* if the rollout's trigger is true on too many nodes, or if too many
//! nodes start within a period. Those nodes then probably suffer from a common cause, so a tripped breaker lets no further node
//! start. Even without `spec.breaker`, it trips if the new nodes of a rollout that deletes nodes keep matching its trigger.
//!
//! The breaker's state is in the rollout's status, so one write stores both a trip and the nodes that start in the same
//! reconcile.

use drydock_client::noderollout::{
    ActionResult, Breaker, BreakerStatus, NodeRollout, NodeStart, RolloutNode, Timeouts, Until,
};
use drydock_drain::placement::is_node_ready;
use drydock_drain::plan::after;
use drydock_drain::rollout::{RolloutPool, entries, until};
use drydock_machinery::rollout::max_unavailable;
use jiff::Timestamp;

use super::pass::PlannerPass;
use super::trigger::{TriggerResults, evaluation};
use crate::controllers::nodemaintenance::plan::first_names;
use crate::controllers::noderollout::children::{name_of, uid_of};
use crate::runtime::conditions::whole_seconds;
use crate::runtime::events::EventContent;

/// So many new nodes in a row that are triggered from their start show that their source, such as an autoscaler, supplies what the
/// rollout replaces.
const MAX_TRIGGERED_NEW_NODES: usize = 3;

/// The breaker of one rollout during one pass (run) of the planner.
pub(super) struct BreakerState<'a> {
    rollout: &'a NodeRollout,
    spec: Breaker,
    now: Timestamp,
    status: BreakerStatus,
    /// Whether it has tripped in this pass.
    is_new_trip: bool,
}

impl<'a> BreakerState<'a> {
    /// Loads the stored state, applies `resetTime` if it is due, and forgets the node starts that are older than `perSeconds`.
    pub(super) fn of(pass: &PlannerPass<'_>, rollout: &'a NodeRollout) -> Self {
        let (spec, now) = (rollout.spec.breaker.clone().unwrap_or_default(), pass.now);
        let stored = rollout.status.as_ref().and_then(|status| status.breaker.clone());
        let mut status = stored.unwrap_or_default();
        // Removing `spec.breaker` ends a trip by its limits.
        if rollout.spec.breaker.is_none() && status.triggered_new_nodes.len() < MAX_TRIGGERED_NEW_NODES {
            let new_nodes = std::mem::take(&mut status).triggered_new_nodes;
            status.triggered_new_nodes = new_nodes;
        }
        let reset = spec
            .reset_time
            .as_ref()
            .filter(|_| spec.reset_time > status.reset_time);
        match reset {
            // Apply a future reset only once it is due, or it would disable the breaker until then.
            Some(reset) if reset.0 > now => pass.wake(Some(reset.0)),
            Some(reset) => {
                status.reset_time = Some(reset.clone());
                for list in [&mut status.starts, &mut status.triggered_new_nodes] {
                    list.retain(|one| one.time.as_ref() > Some(reset));
                }
                if status.trip_time.as_ref() <= Some(reset) {
                    status.trip_time = None;
                    status.message.clear();
                }
            }
            None => {}
        }
        let period = spec.per_seconds.unwrap_or(Breaker::PER_SECONDS);
        let expiry = |start: &NodeStart| after(start.time.as_ref()?.0, Some(period));
        status.starts.retain(|start| expiry(start) > Some(now));
        Self {
            rollout,
            spec,
            now,
            status,
            is_new_trip: false,
        }
    }

    pub(super) const fn is_tripped(&self) -> bool {
        self.status.trip_time.is_some()
    }

    fn trip(&mut self, cause: &str) {
        let name = name_of(self.rollout);
        self.status.trip_time = Some(whole_seconds(self.now));
        self.status.message = format!(
            "The breaker has tripped: {cause}. Find the cause, then run: kubectl drydock rollout resume {name}"
        );
        self.is_new_trip = true;
    }

    /// Trips if more than `maxTriggered` nodes have become triggered since the last reset, and still are.
    pub(super) fn count_triggered(&mut self, pool: &RolloutPool<'_>, results: &TriggerResults<'_>) {
        let Some(most) = self.spec.max_triggered.as_ref().filter(|_| !self.is_tripped()) else {
            return;
        };
        let most = max_unavailable(Some(most), pool.selected.len()).unwrap_or(1);
        let (now, reset) = (whole_seconds(self.now), self.status.reset_time.as_ref());
        let counted = results
            .triggered
            .iter()
            .filter(|(_, since)| Some(since.unwrap_or(&now)) > reset);
        let mut names: Vec<&str> = counted.map(|(name, _)| *name).collect();
        if names.len() > most {
            names.sort_unstable();
            let count = names.len();
            let names = first_names(names);
            self.trip(&format!(
                "{count} nodes are triggered ({names}), and maxTriggered allows {most}"
            ));
        }
    }

    /// Records the nodes that have joined since the rollout's first deletion, and were triggered within the time that a
    /// replacement has to become ready. Trips at `MAX_TRIGGERED_NEW_NODES` of them in a row.
    pub(super) fn count_new_nodes(&mut self, pass: &PlannerPass<'_>, pool: &RolloutPool<'_>) {
        let rollout = self.rollout;
        let Some(deletion) = first_deletion(rollout).filter(|_| !self.is_tripped()) else {
            return;
        };
        let seconds = rollout
            .spec
            .timeouts
            .return_seconds
            .or(Some(Timeouts::RETURN_SECONDS));
        let (list, mut last_good) = (&mut self.status.triggered_new_nodes, None);
        for node in pool.selected.iter().copied() {
            let time = &node.metadata.creation_timestamp;
            // The rollout records a deletion a moment late.
            let is_new = time.iter().any(|at| after(at.0, Some(1)) >= Some(deletion))
                && *time > self.status.reset_time;
            // A trigger such as `Ready=False` is true for any node that is still starting.
            let is_settled =
                || is_node_ready(node) || entries(rollout).iter().any(|one| one.uid == uid_of(node));
            let Some(known) = evaluation(pass, rollout, node)
                .ok()
                .filter(|_| is_new && is_settled())
            else {
                continue;
            };
            let since = known.record.since.as_ref().map_or(self.now, |since| since.0);
            if known.result == Ok(false) {
                last_good = last_good.max(time.as_ref());
            } else if known.result.is_ok() && time.iter().any(|at| Some(since) <= after(at.0, seconds)) {
                let mut record = NodeStart::default();
                (record.name, record.time) = (name_of(node).to_owned(), time.clone());
                if !list.contains(&record) {
                    list.push(record);
                }
            }
        }
        list.retain(|one| one.time.as_ref() > last_good);
        list.sort_by(|a, b| (&a.time, &a.name).cmp(&(&b.time, &b.name)));
        list.drain(..list.len().saturating_sub(MAX_TRIGGERED_NEW_NODES));
        if list.len() == MAX_TRIGGERED_NEW_NODES {
            let names = first_names(list.iter().map(|one| one.name.clone()));
            self.trip(&format!(
                "the new nodes {names} were triggered when they joined, so deleting nodes does not seem to help"
            ));
        }
    }

    /// Records the nodes that start. A node that starts repeatedly counts once. The first node that would exceed `maxStarts`
    /// trips the breaker, and is removed from `starts` with all later ones.
    pub(super) fn count_starts(&mut self, starts: &mut Vec<RolloutNode>) {
        let Some(most) = self.spec.max_starts else { return };
        let mut allowed = 0;
        for start in starts.iter() {
            let earlier = &mut self.status.starts;
            let is_repeated = earlier.iter().any(|one| one.name == start.name);
            if !is_repeated && earlier.len() >= usize::try_from(most).unwrap_or_default() {
                let (name, period) = (&start.name, self.spec.per_seconds.unwrap_or(Breaker::PER_SECONDS));
                self.trip(&format!(
                    "starting node {name} would exceed maxStarts, which is {most} in {period} s"
                ));
                break;
            }
            earlier.retain(|one| one.name != start.name);
            let mut record = NodeStart::default();
            record.name.clone_from(&start.name);
            record.time.clone_from(&start.start_time);
            earlier.push(record);
            allowed += 1;
        }
        starts.truncate(allowed);
    }

    /// The state to store; `None` if there is nothing to remember.
    pub(super) fn into_status(self) -> Option<BreakerStatus> {
        Some(self.status).filter(|status| *status != BreakerStatus::default())
    }

    /// The Event about a trip in this pass.
    pub(super) fn event(&self) -> Option<EventContent> {
        let event = || EventContent::warning("BreakerTripped", "Stop", self.status.message.clone());
        self.is_new_trip.then(event)
    }
}

/// When the first deletion that the status records was seen; `None` unless the rollout deletes the nodes that are triggered.
fn first_deletion(rollout: &NodeRollout) -> Option<Timestamp> {
    let is_replacing = rollout.spec.trigger.is_some() && until(rollout) == Some(Until::Deleted);
    let status = rollout.status.as_ref().filter(|_| is_replacing)?;
    let finished = status
        .finished_nodes
        .iter()
        .map(|one| (&one.action_result, &one.action_end_time));
    let all = finished.chain(
        status
            .nodes
            .iter()
            .map(|one| (&one.action_result, &one.action_end_time)),
    );
    let deletions = all.filter(|(result, _)| **result == Some(ActionResult::Succeeded));
    deletions.filter_map(|(_, time)| Some(time.as_ref()?.0)).min()
}
