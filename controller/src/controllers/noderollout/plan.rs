//! Plans all rollouts together: a pure function of the caches, live (uncached) reads and the time. Start at [`Planner::plan`].
//!
//! For each rollout, the folder `phases` moves the started nodes through their phases. Then `admit` chooses the waiting nodes to
//! start, subject to the rollout's `trigger` and its circuit `breaker`. `record` keeps what became of each node, `effects`
//! derives the writes from the new status, and `report` sets the conditions. Finally `orphans` withdraws the Jobs that no rollout
//! supervises, and `node_metadata` computes the taint and annotations that rollouts keep on nodes.
//!
//! A *round* is one reconcile of all rollouts. A rollout has one *slot* for each node that `maxUnavailable` allows to be out of
//! service.
//!
//! # Invariants
//!
//! - A node takes its slot with the status write that starts it, and keeps the slot at least until a status write records that
//!   the node has finished, failed or been dropped.
//! - A maintenance, Job or reboot is requested only after the status that calls for it is stored. That status records the name of
//!   each maintenance and Job, and the boot ID before each reboot, so repeating a round repeats no action. The module `reinstall`
//!   has the one maintenance whose name is derived instead.
//! - An action begins only on a drained node. The rollout withdraws a Job or a reboot request that could begin on another, and
//!   keeps the node's slot until it is certain that the action has not begun.
//! - A node is done only if its entry says that its action has begun and succeeded. Only the module `begin` decides when an action
//!   has begun, and only the module `proof` whether a Job has succeeded.
//! - A Job is deleted only if a live read shows no working pod. Its node keeps its entry until all its pods have ended.
//! - No node starts or changes its phase on cached data alone. The planner asks for the live reads that it needs.
//! - A done node is dropped from the status, to keep the status small, but only after its Node object is annotated as done or is
//!   deleted.

mod admit;
mod attempt;
mod breaker;
mod budgets;
mod confirm;
mod counts;
mod effects;
mod health;
mod index;
mod limits;
mod node_metadata;
mod orphans;
mod pass;
mod phases;
mod protected;
mod queue;
mod quorum;
mod record;
mod report;
mod restore;
#[cfg(test)]
mod tests;
mod trigger;

use std::collections::{HashMap, HashSet};

use drydock_client::noderollout::{FINALIZER, NodeRollout, NodeRolloutStatus, Phase};
use drydock_drain::rollout::{
    RolloutNodeMetadata, RolloutPool, entries, is_complete, is_deleting, is_finished, is_restored,
    node_to_verify,
};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use serde_json::Value;

use self::admit::StartDecision;
use self::breaker::BreakerState;
use self::index::{Index, rollout_uid_of};
use self::limits::Limits;
use self::pass::{NeedsRead, PlannerPass};
use self::phases::advance;
use self::report::Report;
use super::children::{name_of, template_hash, uid_of};
use super::model::{Cluster, LiveReads, Plan, RolloutPlan, Write};
use crate::runtime::conditions::whole_seconds;
use crate::runtime::events::EventContent;

/// The longest time without a plan while a rollout runs, in seconds. This resync notices when a maintenance window closes.
const RESYNC: i32 = 60;

/// Plans one round. It can be run several times, as live reads come in.
#[derive(Debug)]
pub(crate) struct Planner<'a>(Index<'a>);

impl<'a> Planner<'a> {
    /// Indexes the caches.
    pub(crate) fn new(cluster: &'a Cluster<'a>) -> Self {
        Self(Index::of(cluster))
    }

    /// Plans with the live reads made so far. If the plan asks for more reads, the caller makes them and plans again.
    pub(crate) fn plan<'b>(&'b self, live: &'b LiveReads) -> Plan<'b> {
        let index: &Index<'b> = &self.0;
        let pass = PlannerPass::new(index, live);
        // The usage of `maxUnavailable` is computed on first use, because that visits every node, and most rounds start no node.
        let mut limits = None;
        let mut plan = Plan::default();
        let mut verified = HashMap::new();
        for pool in index.pools.iter().filter(|pool| !node_metadata::is_over(pool)) {
            pass.poll(RESYNC);
            plan.rollouts.push(run(&pass, &mut limits, pool, &mut verified));
        }
        plan.orphaned_jobs = orphans::jobs_to_withdraw(&pass);
        if pass.requested.borrow().is_empty() {
            plan.nodes = node_metadata::patches(&pass, &verified);
            plan.done = verified.into_keys().collect();
            let over = index.pools.iter().filter(|pool| node_metadata::is_over(pool));
            plan.rollouts
                .extend(over.map(|pool| clean_up(&pass, pool, &plan.nodes)));
            let complete = index.cluster.rollouts.iter().filter(|one| is_complete(one));
            plan.rollouts.extend(complete.map(|one| release(one)));
        }
        plan.next = pass.next.get();
        plan.reads = pass.requested.into_inner();
        plan
    }
}

fn unchanged(rollout: &NodeRollout) -> RolloutPlan<'_> {
    RolloutPlan {
        rollout,
        status: None,
        writes: Vec::new(),
        events: Vec::new(),
        results: Vec::new(),
    }
}

fn stored_status(rollout: &NodeRollout) -> NodeRolloutStatus {
    NodeRolloutStatus {
        observed_generation: rollout.metadata.generation,
        ..rollout.status.clone().unwrap_or_default()
    }
}

/// The write that adds or removes the finalizer; `None` if nothing has to change.
fn set_finalizer(rollout: &NodeRollout, is_wanted: bool) -> Option<Write> {
    let (ours, mut others): (Vec<_>, Vec<_>) = rollout
        .finalizers()
        .iter()
        .cloned()
        .partition(|one| one == FINALIZER);
    others.extend(is_wanted.then(|| FINALIZER.to_owned()));
    (ours.is_empty() == is_wanted).then_some(Write::Finalizers(others))
}

/// Plans a rollout that has not reached its cleanup: advances its started nodes, and starts further nodes.
fn run<'a>(
    pass: &PlannerPass<'a>,
    limits: &mut Option<Limits<'a>>,
    pool: &'a RolloutPool<'a>,
    verified: &mut HashMap<String, &'a str>,
) -> RolloutPlan<'a> {
    let rollout = pool.rollout;
    let mut plan = unchanged(rollout);
    if let Some(write) = set_finalizer(rollout, true).filter(|_| !is_deleting(rollout)) {
        plan.writes.push(write);
        return plan;
    }
    if let Some(plan) = after_restore(pass, pool, verified) {
        return plan;
    }
    let names = entries(rollout)
        .iter()
        .flat_map(|one| [one.name.as_str(), node_to_verify(one)]);
    let mut taken: HashSet<String> = names.map(str::to_owned).collect();
    let mut steps = Vec::new();
    for entry in entries(rollout) {
        let step = advance::advance(pass, pool, entry, &taken);
        let phase = &step.entry.phase;
        taken.insert(node_to_verify(&step.entry).to_owned());
        if step.is_verified {
            verified.insert(node_to_verify(entry).to_owned(), uid_of(rollout));
        }
        if *phase != entry.phase {
            plan.events.extend(report::event(&step.entry));
            let has_ended = matches!(phase, Phase::Done | Phase::Failed | Phase::Gone);
            plan.results.extend(has_ended.then(|| phase.clone()));
        }
        steps.push(step);
    }
    let mut status = stored_status(rollout);
    let listed = steps.iter().filter(|step| step.is_listed());
    status.nodes = listed.map(|step| step.entry.clone()).collect();

    let is_running = !is_deleting(rollout) && !is_restored(rollout);
    if is_running && rollout.spec.action.job.is_some() && status.job_template_hash.is_empty() {
        let template = pass.template(rollout).ok().and_then(Result::ok);
        status.job_template_hash = template.map_or_default(template_hash);
    }
    let decision = is_running
        .then(|| start_nodes(pass, limits, pool, &mut status, &mut plan.events).ok())
        .flatten();
    let starts = decision.as_ref().map_or(&[][..], |one| &one.starts);
    status
        .nodes
        .retain(|old| starts.iter().all(|new| new.uid != old.uid));
    status.nodes.extend(starts.iter().cloned());
    plan.events.extend(starts.iter().filter_map(report::event));
    let done = counts::update(pass.index, pool, &steps, starts, &mut status);
    // The record visits every node, so leave it out of a plan that is discarded for its missing reads.
    if pass.requested.borrow().is_empty() {
        record::update(pass, pool, &steps, done, &mut status);
    }
    let opening = admit::next_window(rollout, pass.now).ok().flatten();
    pass.wake(opening);
    status.next_window = opening.map(whole_seconds);

    if is_running || is_deleting(rollout) {
        for entry in &status.nodes {
            plan.writes.extend(effects::for_entry(pass, pool, entry));
        }
        effects::delete_leftovers(pass, rollout, &status.nodes, &mut plan.writes);
    }
    Report {
        rollout,
        status: &mut status,
        events: &mut plan.events,
        now: pass.now,
    }
    .running(
        decision.as_ref(),
        pass.index.cache_failure().or_else(|| pass.live.failure.clone()),
    );
    plan.status = Some(status).filter(|status| rollout.status.as_ref() != Some(status));
    plan
}

/// The plan of a rollout that must take no step, because its nodes show that it was restored; `None` for any other. A step could
/// delete the maintenance that shows the restore, or forget which nodes are done.
fn after_restore<'a>(
    pass: &PlannerPass<'a>,
    pool: &'a RolloutPool<'a>,
    verified: &mut HashMap<String, &'a str>,
) -> Option<RolloutPlan<'a>> {
    let (rollout, mut plan) = (pool.rollout, unchanged(pool.rollout));
    if is_deleting(rollout) {
        return None;
    }
    if !is_restored(rollout) && restore::has_returned_node(pass, pool) {
        pass.poll(1);
        return Some(plan);
    }
    let unmarked = restore::unmarked_nodes(pass, pool);
    let first = unmarked.first()?;
    if !restore::is_known(pool) {
        pass.poll(1);
        if restore::is_unmarked(pass, pool, first) {
            let note = format!(
                "The status calls node {} done, but the node is not annotated as done. Drydock concludes that a backup was \
                 restored, and waits for you to confirm or delete the rollout.",
                name_of(*first)
            );
            plan.events
                .push(EventContent::warning("RestoreNoticed", "Stop", note));
            plan.writes.push(Write::MarkRestored(whole_seconds(pass.now).0));
        }
    } else if is_restored(rollout) {
        let mut status = stored_status(rollout);
        Report {
            rollout,
            status: &mut status,
            events: &mut plan.events,
            now: pass.now,
        }
        .running(None, None);
        plan.status = Some(status).filter(|status| rollout.status.as_ref() != Some(status));
    } else {
        pass.poll(1);
        verified.extend(
            unmarked
                .iter()
                .map(|node| (name_of(*node).to_owned(), uid_of(rollout))),
        );
    }
    Some(plan)
}

/// Chooses the waiting nodes to start, or none if the rollout's circuit breaker (`spec.breaker`) has tripped. Also updates the
/// breaker's state in `status`.
fn start_nodes<'a>(
    pass: &PlannerPass<'a>,
    limits: &mut Option<Limits<'a>>,
    pool: &'a RolloutPool<'a>,
    status: &mut NodeRolloutStatus,
    events: &mut Vec<EventContent>,
) -> Result<StartDecision, NeedsRead> {
    let triggers = trigger::collect_results(pass, pool)?;
    let mut breaker = BreakerState::of(pass, pool.rollout);
    breaker.count_triggered(pool, &triggers);
    breaker.count_new_nodes(pass, pool);
    let mut decision = if breaker.is_tripped() {
        StartDecision::default()
    } else {
        admit::admit(pass, limits, pool, &status.nodes)?
    };
    breaker.count_starts(&mut decision.starts);
    events.extend(breaker.event());
    status.breaker = breaker.into_status();
    if decision.obstacle.is_none() && status.nodes.is_empty() && decision.starts.is_empty() {
        decision.obstacle = trigger::obstacle(pass, pool, &triggers);
    }
    Ok(decision)
}

/// Deletes the Jobs and ended maintenances of a rollout that has no node left to process.
///
/// Once those are gone, and so are the rollout's taints and annotations on nodes, a finished rollout is marked complete. An
/// unfinished one is being deleted, and loses its finalizer instead.
fn clean_up<'a>(
    pass: &PlannerPass<'a>,
    pool: &RolloutPool<'a>,
    patches: &[(&Node, Value)],
) -> RolloutPlan<'a> {
    let rollout = pool.rollout;
    let mut plan = unchanged(rollout);
    let is_annotated = |node: &Node| {
        let metadata = RolloutNodeMetadata::of(node);
        metadata
            .finished
            .iter()
            .any(|value| rollout_uid_of(value) == uid_of(rollout))
            || metadata.triggers.contains_key(uid_of(rollout))
            || ((metadata.is_pending || metadata.is_protected) && pool.selection.contains(node))
    };
    let is_swept = effects::delete_leftovers(pass, rollout, &[], &mut plan.writes);
    if !is_swept || patches.iter().any(|(node, _)| is_annotated(node)) {
        pass.poll(1);
    } else if is_finished(rollout) {
        let mut status = stored_status(rollout);
        Report {
            rollout,
            status: &mut status,
            events: &mut plan.events,
            now: pass.now,
        }
        .complete();
        plan.status = Some(status);
    } else {
        plan.writes.extend(set_finalizer(rollout, false));
    }
    plan
}

/// Removes the finalizer of a complete rollout, and keeps its observed generation current.
fn release(rollout: &NodeRollout) -> RolloutPlan<'_> {
    let mut plan = unchanged(rollout);
    plan.writes.extend(set_finalizer(rollout, false));
    let status = Some(stored_status(rollout)).filter(|status| rollout.status.as_ref() != Some(status));
    plan.status = status.filter(|_| plan.writes.is_empty());
    plan
}
