//! The API reads that the decision about an EvictionHook (a *hook*) needs. The hook's CEL expressions need the whole pod, of
//! which the cache keeps only some fields. Before a pod's first HTTP call or Job starts, the pre-eviction checks run.

use std::collections::HashSet;

use drydock_client::evictionhook::Slot;
use drydock_drain::hooks::{calls_or_runs_job, slots};
use futures_util::future::join_all;
use kube::ResourceExt;

use super::ReconcilePass;
use crate::interceptors::hooks::model::{Decision, HookPod};
use crate::interceptors::hooks::observe::ObservedHookPods;
use crate::last_checks::Evictor;

/// How many pods one reconcile evaluates at most, so that a hook with many pods does not occupy a worker that other hooks need.
const MAX_EVALUATIONS: usize = 16;

impl ReconcilePass<'_> {
    /// Evaluates the hook's expressions for up to `MAX_EVALUATIONS` of the pods with these UIDs, and remembers the results.
    pub(super) async fn evaluate(&mut self, observed: &ObservedHookPods, uids: &[String]) {
        let runner = &self.reconciler.runner;
        let pods: Vec<_> = uids
            .iter()
            .filter_map(|uid| observed.pods.get(uid))
            .take(MAX_EVALUATIONS)
            .collect();
        let reads: Vec<_> = pods
            .iter()
            .map(|pod| runner.pod(pod.namespace(), pod.name(), pod.uid()))
            .collect();
        let conditions = self.conditions().await;
        for (pod, read) in pods.iter().zip(join_all(reads).await) {
            match read {
                Ok(Some(complete)) => {
                    let evaluation =
                        runner
                            .context
                            .stores
                            .quotas
                            .evaluate(pod.namespace(), conditions.clone(), complete);
                    let Some(evaluation) = evaluation.await else { break };
                    let evaluations = &mut self.memory.of_generation.evaluations;
                    evaluations.insert(pod.uid().to_owned(), (pod.resource_version(), evaluation));
                }
                Ok(None) => {}
                Err(error) => self.record_failure(error),
            }
        }
    }

    /// The UIDs of the pods for which the decision starts the first attempt.
    pub(super) fn starting(&self, decision: &Decision) -> HashSet<String> {
        let has_started = |slot: &&Slot| slot.attempt.is_some();
        let stored = slots(&self.hook).iter().filter(has_started);
        let stored: HashSet<_> = stored.map(|slot| (&slot.uid, &slot.request_uid)).collect();
        let started = decision.slots.iter().filter(has_started);
        started
            .filter(|slot| !stored.contains(&(&slot.uid, &slot.request_uid)))
            .map(|slot| slot.uid.clone())
            .collect()
    }

    /// If the hook has an HTTP call or a Job: runs the pre-eviction checks for each pod in `uids` that is not yet in `checked`.
    /// Returns whether the decision must be repeated, because a check blocks a pod.
    pub(super) async fn recheck(
        &self,
        observed: &ObservedHookPods,
        members: &mut [HookPod],
        uids: HashSet<String>,
        checked: &mut HashSet<String>,
    ) -> bool {
        if uids.is_empty() || !calls_or_runs_job(&self.hook.spec) {
            return false;
        }
        let mut has_found = false;
        for member in members {
            if uids.contains(&member.uid)
                && checked.insert(member.uid.clone())
                && let Some((turn, pod)) = self.turns.get(&member.uid).zip(observed.pods.get(&member.uid))
            {
                let (context, request) = (&self.reconciler.runner.context, turn.request());
                let checked = self
                    .reconciler
                    .last_checks
                    .check(context, Evictor::HandOver, &request, pod);
                member.request.failed_check = checked.await.err();
                has_found |= member.request.failed_check.is_some();
            }
        }
        has_found
    }
}
