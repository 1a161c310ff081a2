//! Withdraws the Jobs that no rollout supervises: the rollout has vanished, because somebody removed its finalizer, or it was
//! restored from a backup and is not confirmed. The module `job` has the rule, and applies it to all other Jobs.

use std::collections::BTreeSet;

use drydock_client::noderollout::JOB_ANNOTATION;
use drydock_drain::rollout::{is_deleting, is_restored};
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;

use super::attempt::is_drained;
use super::job::JOB_POLL;
use super::job_run::{JobRun, has_ended};
use super::pass::{CheckFailure, NeedsRead, PlannerPass};
use super::quorum::QuorumChecks;
use crate::controllers::noderollout::children::{is_ended, name_of, rollout_of, uid_of};
use crate::controllers::noderollout::model::{JobScope, PodScope};

/// The namespaces and names of the Jobs to delete.
pub(super) fn jobs_to_withdraw<'a>(pass: &PlannerPass<'a>) -> Vec<(&'a str, &'a str)> {
    let mut withdrawn = Vec::new();
    for scope in scopes(pass) {
        let rollout = scope.rollout.clone();
        let Ok(Ok(jobs)) = pass.jobs_in(scope) else {
            continue;
        };
        for job in jobs {
            if !has_ended(job) && job.metadata.deletion_timestamp.is_none() {
                pass.poll(JOB_POLL);
                if must_withdraw(pass, &rollout, job) == Ok(true) {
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
    let mut scopes = cluster.job_pods.scopes();
    let ended = cluster.maintenances.iter().filter(|one| is_ended(one));
    scopes.extend(ended.filter_map(|one| {
        Some(JobScope {
            rollout: rollout_of(*one)?.to_owned(),
            namespace: one
                .annotations()
                .get(JOB_ANNOTATION)?
                .split_once('/')?
                .0
                .to_owned(),
        })
    }));
    for rollout in &cluster.rollouts {
        if !is_restored(rollout) || is_deleting(rollout) {
            scopes.retain(|scope| scope.rollout != uid_of(*rollout));
        }
    }
    scopes
}

fn must_withdraw(pass: &PlannerPass<'_>, rollout: &str, job: &Job) -> Result<bool, NeedsRead> {
    let pod = job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    let Some(name) = pod.and_then(|pod| pod.node_name.as_ref()) else {
        return Ok(false);
    };
    // A Job has the name of the maintenance that has drained its node.
    let (node, child) = (pass.node(name), pass.maintenance(name_of(job)));
    let run = JobRun::of(pass.pods(&PodScope::OnNode(name.clone()))?, rollout, name_of(job));
    let (node, child) = (node?, child?);
    let may_start = match node.filter(|_| is_drained(node, child)) {
        None => false,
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
