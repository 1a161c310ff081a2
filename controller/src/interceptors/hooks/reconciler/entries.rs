//! Writes the *entries* of a hook's pods in `status.disruptedPods` of their PDBs. [`disruption`] has the rules.
//!
//! An entry is written before the pod's HTTP call or Job starts, and is renewed until the pod is terminating or its eviction is
//! canceled. Kubernetes drops an entry after two minutes, so a controller that has died blocks nothing for longer.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionhook::{Phase, Slot};
use drydock_client::reason::Reason;
use drydock_connect::objects::Api;
use drydock_drain::budgets::{self, holds_disruption, lists};
use drydock_drain::hooks::slots;
use drydock_drain::node_drain::deadlines::delays_eviction;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Patch, PatchParams};

use super::ReconcilePass;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::interceptors::hooks::disruption::{self, Claim, Step};
use crate::interceptors::hooks::memory::WrittenEntry;
use crate::interceptors::hooks::model::{Decision, Effect, HookPod, PdbBlocker};
use crate::interceptors::hooks::observe::ObservedHookPods;
use crate::last_checks::caller::is_abandoned;
use crate::last_checks::hand_over::{progresses_until, shutdown_start};
use crate::last_checks::pdb_entries::{count_others, read_budgets};
use crate::runtime::api::{self, Error, find};

const RENEWAL: SignedDuration = SignedDuration::from_mins(1);
/// How long the cache may take to show an entry, before its absence is a reason to read the PDB.
const CACHE_LAG: SignedDuration = SignedDuration::from_secs(2);
/// How often a write is repeated at once after a conflict. Kubernetes writes the status whenever one of the PDB's pods changes.
const MAX_CONFLICTS: usize = 5;
/// No entry is renewed once the hooks could not be watched for this long. Their slots cannot end meanwhile, so the entries would
/// block other programs' evictions for the whole outage of drydock-apiserver.
const MAX_OUTAGE: Duration = Duration::from_mins(3);

impl ReconcilePass<'_> {
    /// Takes a disruption for each call or Job that the decision starts, unless its pod is already in `asked`. Returns whether
    /// the decision must be repeated, because a pod got none.
    pub(super) async fn take_disruptions(
        &mut self,
        observed: &ObservedHookPods,
        members: &mut [HookPod],
        decision: &Decision,
        asked: &mut HashSet<String>,
    ) -> bool {
        let is_running = |uid: &String| {
            let attempt = self.memory.attempts.get(uid);
            attempt.is_some_and(|attempt| {
                decision
                    .slots
                    .iter()
                    .any(|slot| slot.uid == *uid && attempt.is_of(slot))
            })
        };
        let starts = decision
            .effects
            .iter()
            .filter(|(uid, effect)| matches!(effect, Effect::Post | Effect::StartJob) && !is_running(uid));
        let starts: Vec<_> = starts.filter_map(|(uid, _)| observed.pods.get(uid)).collect();
        for pod in starts {
            let Some(member) = members.iter_mut().find(|one| one.uid == pod.uid()) else {
                continue;
            };
            if !asked.insert(member.uid.clone()) {
                continue;
            }
            member.request.refusal = self.take(member, pod).await;
            if member.request.refusal.is_none() {
                continue;
            }
            self.refused.insert(member.uid.clone());
            // The cache is behind, so do not ask the same PDB for one waiting pod after another.
            if matches!(member.request.refusal, Some((Some(Reason::Budget), _))) {
                let closed: Vec<_> = member.budgets.iter().map(|budget| budget.name.clone()).collect();
                let others = members.iter_mut().filter(|one| !asked.contains(&one.uid));
                for budget in others.flat_map(|one| &mut one.budgets) {
                    if closed.contains(&budget.name) {
                        budget.disruptions_allowed = 0;
                    }
                }
            }
            return true;
        }
        false
    }

    /// Takes the pod's disruption. Returns why its call or Job must not start, if so.
    async fn take(&mut self, member: &HookPod, pod: &Pod) -> Option<PdbBlocker> {
        let (stores, request) = (&self.reconciler.runner.context.stores, &member.request);
        let is_doomed = request.halfway_to_kill.is_some();
        let cannot_wait = request.is_escalated || (is_doomed && shutdown_start(stores, pod).is_some());
        let claim = if cannot_wait || request.will_surge {
            Claim::Regardless
        } else if is_doomed {
            Claim::UnderNotice
        } else {
            Claim::WithinBudget
        };
        let error = match self.write_entry(pod, claim).await {
            Ok(refusing) => {
                let message = format!(
                    "The hook starts when PodDisruptionBudget {} allows a disruption.",
                    refusing?
                );
                return Some((Some(Reason::Budget), message));
            }
            Err(error) => error,
        };
        let blocker = if error.is_forbidden() {
            let message = format!(
                "The hook starts when Drydock may take the pod's disruption in its PodDisruptionBudget. The ClusterRole \
                 drydock-controller needs list on poddisruptionbudgets, and patch on poddisruptionbudgets/status: {error}."
            );
            (Some(Reason::BudgetNotObserved), message)
        } else {
            (
                None,
                format!("The hook starts when the pod's PodDisruptionBudget can be updated: {error}."),
            )
        };
        self.record_failure(error);
        (!cannot_wait).then_some(blocker)
    }

    /// Renews the entries of the pods whose call or Job has begun in one of the `durable` slots, and removes the hook's other
    /// entries.
    pub(super) async fn keep_entries(&mut self, durable: &[Slot]) {
        let context = Arc::clone(&self.reconciler.runner.context);
        let (stores, now) = (&context.stores, context.clock.now());
        if stores
            .stall_of(&stores.hooks)
            .is_some_and(|stall| stall.lasting >= MAX_OUTAGE)
        {
            return;
        }
        let written = self.memory.entries.clone();
        let mut pods: BTreeMap<_, _> = written
            .iter()
            .map(|(uid, entry)| (uid, (&entry.pod, None)))
            .collect();
        let begun = durable.iter().filter(|slot| has_begun(slot));
        pods.extend(begun.map(|slot| (&slot.uid, (&slot.pod, Some(slot)))));
        for (uid, (name, slot)) in pods {
            let pod = stores.pods.get(&self.key.0, name);
            // Kubernetes removes the entry of a terminating pod. If another hook is acting on the pod, the entry is that hook's.
            let claim = pod
                .filter(|pod| pod.uid() == uid && !pod.is_terminating() && !pod.is_terminal())
                .map(|pod| {
                    let is_refused = self.refused.contains(uid);
                    let claim =
                        slot.map_or(Claim::Never, |slot| claim_of(stores, slot, &pod, is_refused, now));
                    (pod, claim)
                });
            let Some((pod, claim)) =
                claim.filter(|(pod, claim)| *claim == Claim::Regardless || !self.has_other_hook(pod))
            else {
                self.memory.entries.remove(uid);
                continue;
            };
            let age = written.get(uid).map(|entry| now.duration_since(entry.written_at));
            if is_due(stores, &pod, claim, age)
                && let Err(error) = self.write_entry(&pod, claim).await
            {
                self.record_failure(error);
            }
        }
        let renewals = self
            .memory
            .entries
            .values()
            .filter_map(|entry| entry.written_at.checked_add(RENEWAL).ok());
        self.next.extend(renewals.filter(|at| *at > now));
    }

    /// Whether another hook has begun a call or Job for the pod, and has not released the pod yet.
    fn has_other_hook(&self, pod: &Pod) -> bool {
        let hooks = self.reconciler.runner.context.stores.hooks_with_slot_for(pod);
        let others = hooks
            .iter()
            .filter(|hook| hook.metadata.name != self.hook.metadata.name);
        others
            .flat_map(|hook| slots(hook))
            .any(|slot| slot.uid == pod.uid() && has_begun(slot) && slot.phase != Phase::Evicting)
    }

    /// Writes or removes the pod's entry, and remembers that. Returns the name of the PDB if the pod has no entry to use.
    async fn write_entry(&mut self, pod: &Pod, claim: Claim) -> Result<Option<String>, Error> {
        let context = &self.reconciler.runner.context;
        let entry = WrittenEntry {
            pod: pod.name().to_owned(),
            written_at: context.clock.now(),
        };
        let mut conflicts = 0;
        let refusing = loop {
            match Box::pin(apply(context, pod, claim)).await {
                Err(error) if error.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
                result => break result?,
            }
        };
        if refusing.is_some() || claim == Claim::Never {
            self.memory.entries.remove(pod.uid());
        } else {
            self.memory.entries.insert(pod.uid().to_owned(), entry);
        }
        Ok(refusing)
    }
}

fn has_begun(slot: &Slot) -> bool {
    slot.hand_over_time.is_some() || slot.http.is_some() || !slot.job.is_empty()
}

/// On which terms a pod keeps its entry while it has this slot.
///
/// A ready pod on which no call or Job is acting keeps it only while the PDB can spare the pod. Once the hook has released such a
/// pod, its eviction must also advance. Otherwise it could deadlock with a pod that needs the disruption, and that one of its
/// later interceptors waits for.
fn claim_of(stores: &Stores, slot: &Slot, pod: &Pod, is_refused: bool, now: Timestamp) -> Claim {
    let is_acting = matches!(slot.phase, Phase::Running | Phase::Canceling) && !is_refused;
    if is_acting || !pod.is_ready() {
        return Claim::Regardless;
    }
    if slot.phase != Phase::Evicting {
        return Claim::IfHeld;
    }
    let advances = stores.request_of(pod).is_some_and(|request| {
        let mut active = request
            .status
            .iter()
            .flat_map(|status| &status.active_interceptors);
        active.any(|name| !delays_eviction(name)) || now < progresses_until(stores, &request, pod)
    });
    if advances && !is_abandoned(stores, pod, now) {
        Claim::IfHeld
    } else {
        Claim::Never
    }
}

/// Whether the pod's entry may need a write, by the cached PDBs. `age` is the time since this process last wrote it.
fn is_due(stores: &Stores, pod: &Pod, claim: Claim, age: Option<SignedDuration>) -> bool {
    let cached = stores.budgets_of(pod);
    let is_wrong = cached.iter().any(|budget| {
        let is_listed = lists(budget, pod.name());
        if claim == Claim::IfHeld {
            is_listed && !holds_disruption(budget, pod.name())
        } else {
            !is_listed
        }
    });
    match (claim, age) {
        (Claim::Never, _) => age.is_some(),
        (Claim::IfHeld, None) => cached.iter().any(|budget| lists(budget, pod.name())),
        (_, None) => true,
        (_, Some(age)) => age >= RENEWAL || (age >= CACHE_LAG && is_wrong),
    }
}

/// Reads the pod and its PDBs, and writes them as the claim says. Returns the name of a PDB in which the pod has no entry to use.
async fn apply(context: &Context, pod: &Pod, claim: Claim) -> Result<Option<String>, Error> {
    let (stores, host) = (&context.stores, &context.clients.host);
    if stores.unusable_budgets().is_none() && stores.budgets_of(pod).is_empty() {
        return Ok(None);
    }
    let selecting = read_budgets(context, pod).await?;
    // An entry has only the pod's name, so it would also count against a StatefulSet's next pod. Such a pod is never called.
    let current = find(&Api::<Pod>::namespaced(host.clone(), pod.namespace()), pod.name()).await?;
    let Some(current) = current.filter(|one| one.uid() == pod.uid() && !one.is_terminating()) else {
        return Ok(None);
    };
    let (name, is_ready) = (pod.name(), current.is_ready());
    let api: Api<PodDisruptionBudget> = Api::namespaced(host.clone(), pod.namespace());
    for budget in &selecting {
        let mut step = disruption::step(claim, budget, name, is_ready, None);
        if step == Step::CountOthers {
            step = disruption::step(
                claim,
                budget,
                name,
                is_ready,
                Some(count_others(context, budget, pod).await?),
            );
        }
        if matches!(step, Step::Write | Step::Remove) {
            let time = (step == Step::Write).then(|| context.clock.now());
            let patch = Patch::Merge(disruption::patch(budget, name, is_ready, time));
            api::write(
                &api,
                api.patch_status(budgets::name(budget), &PatchParams::default(), &patch),
            )
            .await?;
        }
        if step != Step::Write {
            return Ok(Some(budgets::name(budget).to_owned()));
        }
    }
    Ok(None)
}
