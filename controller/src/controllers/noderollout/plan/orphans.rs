//! Withdraws the Jobs that no rollout supervises: the rollout has vanished, because somebody removed its finalizer, or it was
//! restored from a backup and is not confirmed. The module `job` has the rule, and applies it to all other Jobs.

use std::collections::{BTreeSet, HashSet};

use drydock_drain::rollout::{is_deleting, is_restored};
use k8s_openapi::api::batch::v1::Job;

use super::attempt::is_drained;
use super::pass::{CheckFailure, NeedsRead, PlannerPass};
use super::phases::job::JOB_POLL;
use super::phases::job_run::{JobRun, has_ended, job_node};
use super::quorum::QuorumChecks;
use crate::controllers::nodemaintenance::rollout_jobs;
use crate::controllers::noderollout::children::{is_ended, name_of, rollout_of, uid_of};
use crate::controllers::noderollout::job_pods::JobScope;

/// How many lists of Jobs a round makes at most because of the labels of pods, which any tenant can set.
const MAX_POD_SCOPES: usize = 16;

/// The namespaces and names of the Jobs to delete.
pub(super) fn jobs_to_withdraw<'a>(pass: &PlannerPass<'a>) -> Vec<(&'a str, &'a str)> {
    let mut withdrawn = Vec::new();
    for scope in scopes(pass) {
        let Ok(Ok(jobs)) = pass.jobs_in(scope) else {
            continue;
        };
        for job in jobs {
            if !has_ended(job) && job.metadata.deletion_timestamp.is_none() {
                pass.poll(JOB_POLL);
                if must_withdraw(pass, job) == Ok(true) {
                    withdrawn.push((
                        job.metadata.namespace.as_deref().unwrap_or_default(),
                        name_of(job),
                    ));
                }
            }
        }
    }
    withdrawn
}

/// Where such Jobs may be, according to their pods and their ended maintenances.
fn scopes(pass: &PlannerPass<'_>) -> BTreeSet<JobScope> {
    let cluster = pass.index.cluster;
    let rollouts = cluster.rollouts.iter();
    let supervising = rollouts.filter(|one| !is_restored(one) || is_deleting(one));
    let supervising: HashSet<&str> = supervising.map(|one| uid_of(*one)).collect();
    let is_orphaned = |scope: &JobScope| !supervising.contains(scope.rollout.as_str());
    let ended = cluster.maintenances.iter().filter(|one| is_ended(one));
    let of_maintenances = ended.filter_map(|one| {
        let (namespace, _) = rollout_jobs::of_maintenance(one)?;
        Some(JobScope {
            rollout: rollout_of(*one)?.to_owned(),
            namespace: namespace.to_owned(),
        })
    });
    let of_pods = cluster.job_pods.scopes().into_iter().filter(is_orphaned);
    let of_pods = of_pods.take(MAX_POD_SCOPES);
    of_maintenances.filter(is_orphaned).chain(of_pods).collect()
}

fn must_withdraw(pass: &PlannerPass<'_>, job: &Job) -> Result<bool, NeedsRead> {
    let Some(name) = job_node(job) else {
        return Ok(false);
    };
    // A Job has the name of the maintenance that has drained its node.
    let (node, child) = (pass.node(name), pass.maintenance(name_of(job)));
    let run = JobRun::of_job(pass, job)?;
    let (node, child) = (node?, child?);
    let may_start = match node.filter(|_| is_drained(node, child)) {
        None => false,
        // No record says whether a pod that is gone had started, so assume that it had.
        Some(_) if run.is_interrupted(job) => false,
        Some(_) if run.has_started(Some(job)) => true,
        Some(node) => {
            let (pool, activity) = (None, &pass.index.activity);
            match (QuorumChecks { pass, pool, activity }).check(node) {
                Err(CheckFailure::NeedsRead) => return Err(NeedsRead),
                checked => checked.is_ok(),
            }
        }
    };
    Ok(!may_start && run.can_be_withdrawn(job))
}
