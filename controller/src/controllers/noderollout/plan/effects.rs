//! Derives from a rollout's status the maintenances, Jobs and reboot requests to write. They are derived anew in each reconcile,
//! so a crash loses none.
//!
//! An *entry* is a node's item in `status.nodes`. The *action* is what the rollout does to a drained node, such as a reboot or a
//! Job.

use std::collections::HashSet;

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_client::noderollout::{NodeReason, NodeRollout, Phase, REBOOT_ANNOTATION, RolloutNode, Until};
use drydock_drain::placement::is_node_ready;
use drydock_drain::rollout::{
    ExecState, RolloutPool, holds_slot, is_deleting, is_restored, is_retried, node_to_verify, until,
};
use serde_json::json;

use super::attempt::NodeAttempt;
use super::pass::{NeedsRead, PlannerPass};
use super::phases::job_run::JobRun;
use super::phases::{job, proof, reinstall};
use crate::controllers::noderollout::children::{self, has_finalizer, is_ended, name_of, uid_of};
use crate::controllers::noderollout::model::Write;
use crate::controllers::noderollout::template;

/// How often the quorums of the control plane and of Drydock's store are checked again until a requested reboot begins, in
/// seconds.
const REBOOT_POLL: i32 = 2;

/// The writes for a started node.
pub(super) fn for_entry(pass: &PlannerPass<'_>, pool: &RolloutPool<'_>, entry: &RolloutNode) -> Vec<Write> {
    let attempt = NodeAttempt::cached(pass, pool, entry);
    let rollout = pool.rollout;
    let is_wanted = match entry.phase {
        Phase::Draining => entry.reason != NodeReason::Canceled.as_str(),
        Phase::Verifying => until(rollout) == Some(Until::Drained) && attempt.node.is_some(),
        Phase::Failed => holds_slot(entry) && !entry.maintenance.is_empty(),
        _ => true,
    };
    let mut writes = Vec::new();
    let is_due =
        matches!(entry.phase, Phase::Draining | Phase::Failed) && attempt.entry.maintenance_uid.is_empty();
    if is_wanted && is_due && !is_restored(rollout) {
        writes.push(Write::CreateMaintenance(Box::new(children::maintenance(
            rollout, entry,
        ))));
    }
    // Keep the maintenance of a failed attempt until the retry has drained the node. If the retry's drain fails, that maintenance
    // has to keep the node cordoned.
    let is_handed_over =
        entry.phase != Phase::Draining && (!is_wanted || attempt.child.is_some_and(has_finalizer));
    let mut cordon = reinstall::cordon(&attempt);
    let replacement = Some(node_to_verify(entry)).filter(|name| *name != entry.name);
    for node in [entry.name.as_str()].into_iter().chain(replacement) {
        for child in pass.index.children(rollout, node) {
            if cordon
                .take_if(|wanted| name_of(&*wanted) == name_of(child))
                .is_some()
            {
                continue;
            }
            let is_current = name_of(child) == entry.maintenance;
            let is_over = if is_current {
                !is_wanted && !is_ended(child)
            } else {
                is_handed_over
            };
            writes.extend(delete(child).filter(|_| is_over));
        }
    }
    if !is_restored(rollout) {
        writes.extend(cordon.map(|missing| Write::CreateMaintenance(Box::new(missing))));
        let active = attempt.child.filter(|child| is_wanted && !is_ended(child));
        writes.extend(active.and_then(|child| {
            Some(Write::PatchMaintenance {
                name: name_of(child).to_owned(),
                patch: template::update(rollout, child)?,
            })
        }));
        let write = match entry.phase {
            Phase::Acting => action(&attempt),
            // Withdraw the reboot request, so that the node agent stops trying to reboot the failed node.
            Phase::Failed if attempt.is_reboot_requested() => {
                Ok(attempt.child.map(|child| reboot(child, None)))
            }
            _ => Ok(None),
        };
        for write in [write, withdraw_job(&attempt)] {
            writes.extend(write.unwrap_or_else(|NeedsRead| {
                pass.poll(1);
                None
            }));
        }
    }
    writes
}

/// Whether the rollout has no more use for the entry's Job, although the node is not done.
fn is_given_up(rollout: &NodeRollout, entry: &RolloutNode) -> bool {
    if entry.phase != Phase::Failed {
        return is_restored(rollout);
    }
    is_retried(rollout, entry) || is_deleting(rollout) || rollout.spec.skipped_nodes.contains(&entry.name)
}

/// The deletion of the node's Job, if that Job must not start a pod.
fn withdraw_job(attempt: &NodeAttempt<'_>) -> Result<Option<Write>, NeedsRead> {
    let entry = &attempt.entry;
    // In the phase Acting, the status has to drop the Job's UID first. Otherwise the deletion would look like somebody else's.
    let is_due = entry.phase != Phase::Acting || entry.job_uid.is_empty();
    let is_due = is_due && !is_given_up(attempt.rollout, entry);
    let Some(action) = attempt.rollout.spec.action.job.as_ref().filter(|_| is_due) else {
        return Ok(None);
    };
    let mut jobs = attempt.pass.jobs(attempt.rollout)?.iter().flatten();
    let Some(found) =
        jobs.find(|job| name_of(*job) == entry.job && job.metadata.deletion_timestamp.is_none())
    else {
        return Ok(None);
    };
    Ok(job::must_withdraw(attempt, found)?.then(|| Write::DeleteJob {
        namespace: action.namespace.clone(),
        name: entry.job.clone(),
    }))
}

/// The write that starts the action on a drained node, or withdraws one that is canceled or no longer safe. `None` if there is
/// nothing to write.
fn action(attempt: &NodeAttempt<'_>) -> Result<Option<Write>, NeedsRead> {
    let (pass, rollout, entry) = (attempt.pass, attempt.rollout, &attempt.entry);
    if let Some(action) = &rollout.spec.action.job {
        let Ok(jobs) = pass.jobs(rollout)? else {
            return Ok(None);
        };
        let exists = attempt.has_begun()
            || !entry.job_uid.is_empty()
            || jobs.iter().any(|job| name_of(job) == entry.job);
        if exists || confirmed_drain(attempt)?.is_none() || !JobRun::live(attempt)?.is_empty() {
            return Ok(None);
        }
        // The stored status has to say which gates are false at this moment.
        let node = pass.node(&entry.name)?.ok_or(NeedsRead)?;
        if proof::false_gates(attempt, node)? != entry.false_gates {
            return Err(NeedsRead);
        }
        let (template, labels) = (pass.template(rollout)?.ok(), pass.index.cluster.labels);
        let job = template
            .map(|template| children::job(rollout, action, template, labels, (&entry.job, &entry.name)));
        return Ok(job.map(|job| Write::CreateJob(Box::new(job))));
    }
    if rollout.spec.action.reboot.is_none() {
        return complete_unclaimed(attempt);
    }
    if !attempt.is_reboot_requested() {
        return Ok(confirmed_drain(attempt)?.map(|child| reboot(child, Some(&entry.boot_id))));
    }
    if is_deleting(rollout) {
        return Ok(attempt.child.map(|child| reboot(child, None)));
    }
    // Withdraw the reboot if the checks that allowed it, such as those of the quorums, no longer pass. While the node agent waits
    // for an inhibitor lock or restarts, another member of a quorum may go down.
    if attempt.node.is_some_and(is_node_ready) {
        pass.poll(REBOOT_POLL);
        if attempt.step_if_action_blocked()?.is_some() {
            return Ok(attempt.child.map(|child| reboot(child, None)));
        }
    }
    Ok(None)
}

/// Completes the maintenance of a canceled rollout's node that no plugin has claimed for its command. Like the claim, this write
/// is conditional, so only one of the two succeeds.
fn complete_unclaimed(cached: &NodeAttempt<'_>) -> Result<Option<Write>, NeedsRead> {
    if cached.entry.reason != NodeReason::Canceled.as_str() {
        return Ok(None);
    }
    let live = NodeAttempt::live(cached.pass, cached.pool, &cached.entry)?;
    let is_due = live.exec() == Some(ExecState::Unclaimed) && !live.is_child_ended();
    Ok(live
        .child
        .filter(|_| is_due)
        .map(|child| Write::PatchMaintenance {
            name: name_of(child).to_owned(),
            patch: json!({
                "metadata": {"resourceVersion": child.metadata.resource_version},
                "spec": {"stage": Stage::Complete},
            }),
        }))
}

/// The node's maintenance, if consistent reads show that the node is still drained and that its action may begin.
fn confirmed_drain<'a>(cached: &NodeAttempt<'a>) -> Result<Option<&'a NodeMaintenance>, NeedsRead> {
    if is_deleting(cached.rollout) {
        return Ok(None);
    }
    let live = NodeAttempt::live(cached.pass, cached.pool, &cached.entry)?;
    let may_begin = live.is_drained() && live.step_if_action_blocked()?.is_none();
    Ok(live.child.filter(|_| may_begin))
}

/// Asks the node agent to reboot the node if it still has this boot ID. `None` withdraws the request.
fn reboot(child: &NodeMaintenance, boot_id: Option<&str>) -> Write {
    Write::PatchMaintenance {
        name: name_of(child).to_owned(),
        patch: json!({"metadata": {"uid": uid_of(child), "annotations": {REBOOT_ANNOTATION: boot_id}}}),
    }
}

fn delete(child: &NodeMaintenance) -> Option<Write> {
    child
        .metadata
        .deletion_timestamp
        .is_none()
        .then(|| Write::DeleteMaintenance {
            name: name_of(child).to_owned(),
            uid: uid_of(child).to_owned(),
        })
}

/// Deletes the completed maintenances of nodes that have left the status, and the rollout's Jobs that no entry needs, unless
/// a pod of theirs works. Returns whether none is left.
///
/// A maintenance that is not completed is kept, so that its node stays cordoned. That is meant for a retired node
/// (`until: Drained`), for a failed node that was skipped, and for a failed node of a deleted rollout.
pub(super) fn delete_leftovers(
    pass: &PlannerPass<'_>,
    rollout: &NodeRollout,
    entries: &[RolloutNode],
    writes: &mut Vec<Write>,
) -> bool {
    let listed: HashSet<&str> = entries
        .iter()
        .flat_map(|one| [one.name.as_str(), node_to_verify(one)])
        .collect();
    let mut ended = pass.index.children_where(rollout, |node| !listed.contains(node));
    ended.retain(|child| is_ended(child));
    writes.extend(ended.iter().filter_map(|child| delete(child)));
    let mut is_clean = ended.is_empty();
    if let Some(action) = &rollout.spec.action.job {
        let Ok(jobs) = pass.jobs(rollout) else {
            return false;
        };
        // Do not wait for a retry to start. The old Job's pod may fill the quota that the retry's dry run needs.
        let current = entries.iter().filter(|one| !is_given_up(rollout, one));
        let current: HashSet<&str> = current.map(|one| one.job.as_str()).collect();
        // If the controller may not list Jobs, assume that there are none. Otherwise the rollout could never finish.
        for job in jobs.iter().flatten() {
            if !current.contains(name_of(job)) && job.metadata.deletion_timestamp.is_none() {
                is_clean = false;
                if !JobRun::of_job(pass, job).is_ok_and(|run| !run.works_on()) {
                    pass.poll(job::JOB_POLL);
                    continue;
                }
                writes.push(Write::DeleteJob {
                    namespace: action.namespace.clone(),
                    name: name_of(job).to_owned(),
                });
            }
        }
    }
    is_clean
}
