//! Delays the action of an EvictionHook (a *hook*) until the pod's PDB would allow the eviction. Otherwise the action could take
//! the pod out of service, and the PDB would then keep the pod from being evicted. Only pods that need a slot are delayed, and
//! `waits_for_budget` has further exceptions.
//!
//! This decision reads the cached PDB. The reconciler then [takes the disruption](crate::interceptors::hooks::disruption) for
//! each call or Job that the decision starts, and decides again if the PDB refuses. Until the cache shows that, and for a `wait`
//! action, the hook's own pods respect each other's *reservations*. A *slot* is a pod's entry in the hook's status.

use std::collections::HashMap;

use drydock_client::reason::Reason;
use drydock_drain::hooks::calls_or_runs_job;

use super::HookRound;
use crate::controllers::evictionrequest::budget::Budget;
use crate::interceptors::hooks::model::{HookPod, MemberHealth, PdbBlocker};

/// How many disruptions the hook's pods will use that the cached PDB still allows, by the name of the PDB.
#[derive(Default)]
pub(super) struct PdbReservations(HashMap<String, usize>);

impl PdbReservations {
    /// Counts a pod that has a slot. An unready pod needs no disruption. Nor does a pod that will be surged (replaced before its
    /// eviction), since its ready replacement adds an allowed disruption.
    pub(super) fn add(&mut self, member: &HookPod) {
        if member.health == MemberHealth::Ready && !member.request.will_surge {
            for budget in &member.budgets {
                *self.0.entry(budget.name.clone()).or_default() += 1;
            }
        }
    }
}

impl HookRound<'_> {
    /// The reservations of the pods that have a slot.
    pub(super) fn pdb_reservations(&self) -> PdbReservations {
        let mut reservations = PdbReservations::default();
        for member in self.decision.slots.iter().filter_map(|slot| self.member(slot)) {
            reservations.add(member);
        }
        reservations
    }

    /// Whether the pod's action waits for an allowed disruption. It does not if a surge will add a ready pod, if the request's
    /// `ignoreBudgetsAfter` has passed, or if the pod will be killed anyway, as by a node's shutdown.
    fn waits_for_budget(&self, member: &HookPod) -> bool {
        let request = &member.request;
        let goes_regardless = request.is_escalated || request.halfway_to_kill.is_some();
        self.view.hook.spec.action_name().is_some() && !request.will_surge && !goes_regardless
    }

    /// Why the pod's PDB keeps the action from starting. Also blocks the HTTP call or Job for a DaemonSet pod whose request is
    /// not part of a drain, since Drydock itself evicts such a pod only in a drain.
    ///
    /// The `wait` action of a hook with a `group` waits for the PDB too. Otherwise the PDB could block the eviction after the
    /// wait has ended, and the pod could take on new work meanwhile.
    pub(super) fn pdb_blocker(&self, member: &HookPod, reservations: &PdbReservations) -> Option<PdbBlocker> {
        if member.request.refusal.is_some() || !self.waits_for_budget(member) {
            return member.request.refusal.clone();
        }
        let hands_over = calls_or_runs_job(&self.view.hook.spec);
        if member.request.awaits_drain && hands_over {
            let message = "The hook starts when the node is being drained, since a DaemonSet's pod is evicted only then.";
            return Some((Some(Reason::DaemonSetPod), message.to_owned()));
        }
        match member.budgets.as_slice() {
            [] => None,
            [budget] => {
                let reserved = reservations.0.get(&budget.name).copied().unwrap_or_default();
                why_pdb_blocks(budget, reserved).or_else(|| {
                    let message = "The hook starts when the rolling update has ended or stalled, since an update ignores \
                                   the PodDisruptionBudget.";
                    (hands_over && member.awaits_update).then(|| (None, message.to_owned()))
                })
            }
            [first, second, ..] => {
                let message = format!(
                    "The hook starts when only one PodDisruptionBudget selects the pod, as the eviction API requires. \
                     {} and {} both do.",
                    first.name, second.name
                );
                Some((Some(Reason::MultipleBudgets), message))
            }
        }
    }
}

/// Why the PDB allows no disruption beyond the `reserved` ones, which belong to other pods. `None` if it allows one more.
fn why_pdb_blocks(budget: &Budget, reserved: usize) -> Option<PdbBlocker> {
    let allowed = usize::try_from(budget.allowed_disruptions()).unwrap_or_default();
    let (reason, detail) = match &budget.sync_failure {
        Some(failure) => (
            Reason::BudgetNotComputable,
            format!(" It cannot be computed: {failure}."),
        ),
        None if allowed > reserved => return None,
        None if allowed > 0 => (
            Reason::Budget,
            " The disruptions that it allows now are reserved for pods whose hooks have started.".to_owned(),
        ),
        None => (Reason::Budget, String::new()),
    };
    let name = &budget.name;
    Some((
        Some(reason),
        format!("The hook starts when PodDisruptionBudget {name} allows a disruption.{detail}"),
    ))
}
