//! The API reads that the decision about an EvictionHook (a *hook*) needs. The hook's CEL expressions need the whole pod, of
//! which the cache keeps only some fields. Before a pod's first HTTP call or Job starts, the pre-eviction checks run, and the
//! pod's PDB is read again.
//!
//! A *slot* is a pod's entry in the hook's status. A *reserved* slot is already stored, but its call or Job starts only after a
//! delay of a few seconds.

use std::collections::{HashMap, HashSet};

use drydock_client::evictionhook::{EvictionHookStatus, Slot};
use drydock_connect::objects::Api;
use drydock_drain::hooks::{calls_or_runs_job, slots};
use futures_util::future::join_all;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::ListParams;

use super::{CONFLICT_DELAY, ReconcilePass};
use crate::cache::pod::Pod;
use crate::controllers::evictionrequest::budget::Budget;
use crate::controllers::evictionrequest::observe::budget_of;
use crate::interceptors::hooks::model::{Decision, HookPod, RequiredDisruptions, is_reserved};
use crate::interceptors::hooks::observe::ObservedHookPods;
use crate::last_checks::Evictor;
use crate::runtime::api::{Error, call};

/// How many pods one reconcile evaluates at most, so that a hook with many pods does not occupy a worker that other hooks need.
const MAX_EVALUATIONS: usize = 16;

/// The UIDs of the EvictionRequests whose pods have a reserved slot.
fn reserved_requests(slots: &[Slot]) -> HashSet<String> {
    let reserved = slots.iter().filter(|slot| is_reserved(slot));
    reserved.map(|slot| slot.request_uid.clone()).collect()
}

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

    /// The UIDs of the pods for which the decision reserves a slot, or starts the first attempt.
    pub(super) fn starting(&self, decision: &Decision) -> HashSet<String> {
        let stored: HashSet<_> = slots(&self.hook)
            .iter()
            .filter(|slot| !self.memory.unconfirmed.contains(&slot.uid))
            .map(|slot| (&slot.uid, &slot.request_uid, is_reserved(slot)))
            .collect();
        let new = decision
            .slots
            .iter()
            .filter(|slot| !stored.contains(&(&slot.uid, &slot.request_uid, is_reserved(slot))));
        new.filter(|slot| slot.attempt.is_some() || is_reserved(slot))
            .map(|slot| slot.uid.clone())
            .collect()
    }

    /// If the hook has an HTTP call or a Job: runs the pre-eviction checks and rereads the PDB for each pod in `uids` that is not
    /// yet in `checked`. Returns whether the decision must be repeated, because a check blocks a pod, or a PDB allows fewer
    /// disruptions than the cache says.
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
                has_found |=
                    member.request.failed_check.is_some() || Box::pin(self.reread_budget(member, pod)).await;
            }
        }
        has_found
    }

    /// Rereads the pod's PDB, and returns whether it allows fewer disruptions than the cache says, as just after another
    /// program's eviction. The read is needed because a hook's call or Job, unlike an eviction, is not checked by the eviction
    /// API. If the read fails, the cached PDB applies.
    async fn reread_budget(&self, member: &mut HookPod, pod: &Pod) -> bool {
        let [cached] = member.budgets.as_mut_slice() else {
            return false;
        };
        let current = self.read_budget(&cached.name, pod).await;
        let Some(lower) =
            current.filter(|budget| budget.allowed_disruptions() < cached.allowed_disruptions())
        else {
            return false;
        };
        *cached = lower;
        true
    }

    /// Stores the slots, and then rereads the PDBs. If another eviction has meanwhile used the disruption that a pod needs, that
    /// pod's action does not start, and the next decision treats the pod as one without a slot.
    pub(super) async fn store_and_confirm(
        &mut self,
        status: EvictionHookStatus,
        decision: &mut Decision,
        observed: &ObservedHookPods,
    ) -> Result<(), Error> {
        let stored = reserved_requests(slots(&self.hook));
        self.memory.reserved_at.retain(|uid, _| stored.contains(uid));
        if let Err(error) = self.store(status).await {
            // Unless the error is a conflict, the slots may have been stored after all. So make the next decision ignore each new
            // slot whose call or Job needs a disruption of a PDB. Otherwise that call or Job would start without the PDB being
            // read again.
            if !error.is_conflict() {
                let pods = decision
                    .required_disruptions
                    .iter()
                    .map(|need| need.reservation.pod.clone());
                self.memory.unconfirmed.extend(pods);
            }
            return Err(error);
        }
        let now = self.reconciler.runner.context.clock.now();
        for uid in reserved_requests(&decision.slots) {
            self.memory.reserved_at.entry(uid).or_insert(now);
        }
        let lost = self
            .pods_lacking_disruptions(&decision.required_disruptions, observed)
            .await;
        decision.effects.retain(|(uid, _)| !lost.contains(uid));
        decision.events.retain(|(uid, ..)| !lost.contains(uid));
        decision.verdicts.retain(|uid, _| !lost.contains(uid));
        self.next
            .extend((!lost.is_empty()).then(|| self.reconciler.after(CONFLICT_DELAY)));
        for slot in &decision.slots {
            self.memory.unconfirmed.remove(&slot.uid);
        }
        self.memory.unconfirmed.extend(lost);
        Ok(())
    }

    /// The UIDs of the pods whose PDB now allows fewer disruptions than they need. If a PDB cannot be read, its pods are left
    /// out, because it allowed enough disruptions when the decision was made.
    async fn pods_lacking_disruptions(
        &self,
        needs: &[RequiredDisruptions],
        observed: &ObservedHookPods,
    ) -> HashSet<String> {
        let (mut allowed, mut lost) = (HashMap::new(), HashSet::new());
        for RequiredDisruptions {
            reservation,
            disruptions,
        } in needs
        {
            if !allowed.contains_key(&reservation.budget)
                && let Some(pod) = observed.pods.get(&reservation.pod)
            {
                let budget = Box::pin(self.read_budget(&reservation.budget, pod)).await;
                allowed.insert(
                    &reservation.budget,
                    budget.and_then(|one| usize::try_from(one.allowed_disruptions()).ok()),
                );
            }
            if matches!(allowed.get(&reservation.budget), Some(Some(allowed)) if allowed < disruptions) {
                lost.insert(reservation.pod.clone());
            }
        }
        lost
    }

    async fn read_budget(&self, name: &str, pod: &Pod) -> Option<Budget> {
        let host = self.reconciler.runner.context.clients.host.clone();
        let api: Api<PodDisruptionBudget> = Api::namespaced(host, pod.namespace());
        // List by name, because the controller has no permission to `get` a PDB.
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        let listed = call(api.list(&named)).await.ok()?;
        Some(budget_of(listed.items.first()?, pod))
    }
}
