//! Reserves a PDB's allowed disruption for a pod whose hook has started.
//!
//! A hook starts its HTTP call or Job (a *hand-over*) only if the pod's PDB allows a disruption. But the PDB counts the pod as
//! healthy until the hand-over makes it unready, and would meanwhile give the same disruption to another eviction. The two
//! disruptions together can cost a quorum. So the controller's evictions wait, as do those that the bridge reviews.

use std::collections::{HashMap, HashSet};

use drydock_client::evictionhook::Phase;
use drydock_drain::budgets;
use drydock_drain::hooks::slots;
use drydock_drain::node_drain::deadlines::delays_eviction;
use jiff::Timestamp;

use super::caller::is_abandoned;
use super::decide::{Holder, SharedBudget};
use super::hand_over::moves_until;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// The UIDs of the pods in the namespace that occupy a slot of an `http` or `job` hook, except slots that only wait for a
/// replacement. Empty if `pod` needs no further disruption, because it is unready or is one of those pods.
fn holders(stores: &Stores, pod: &Pod) -> HashSet<String> {
    let hooks = stores.acting_hooks(pod.namespace());
    let holders: HashSet<_> = hooks
        .iter()
        .flat_map(|hook| slots(hook))
        .filter(|slot| slot.phase != Phase::Replacing)
        .map(|slot| slot.uid.clone())
        .collect();
    if pod.is_ready() && !holders.contains(pod.uid()) {
        holders
    } else {
        HashSet::new()
    }
}

/// Whether a hook in the pod's namespace may have reserved the disruption that the pod's eviction needs.
#[must_use]
pub fn may_bind(stores: &Stores, pod: &Pod) -> bool {
    !holders(stores, pod).is_empty()
}

/// The state of the pod's PDB, if a hook may have reserved its disruption. The healthy pods are counted here, since the PDB's
/// status lags when a hook makes a pod unready. Pods whose eviction was just `admitted` count as gone.
pub(super) fn count(
    stores: &Stores,
    pod: &Pod,
    admitted: &HashMap<String, Timestamp>,
    now: Timestamp,
) -> Option<SharedBudget> {
    let holders = holders(stores, pod);
    if holders.is_empty() {
        return None;
    }
    let budget = stores.budgets_of(pod).into_iter().next()?;
    let mut members = stores.pods_of_budget(&budget);
    members.retain(|other| other.uid() != pod.uid());
    let is_healthy =
        |member: &Pod| member.is_ready() && !member.is_terminating() && !admitted.contains_key(member.uid());
    let (holding, others): (Vec<_>, Vec<_>) = members
        .iter()
        .partition(|one| holders.contains(one.uid()) && !is_abandoned(stores, one, now));
    let holding = holding.into_iter().map(|holder| Holder {
        name: holder.name().to_owned(),
        is_healthy: is_healthy(holder),
        moves_on: moves_on(stores, holder, now),
    });
    Some(SharedBudget {
        name: budgets::name(&budget).to_owned(),
        desired_healthy: usize::try_from(budget.status.as_ref()?.desired_healthy?).ok()?,
        healthy: others.into_iter().filter(|one| is_healthy(one)).count(),
        holders: holding.collect(),
    })
}

fn moves_on(stores: &Stores, holder: &Pod, now: Timestamp) -> bool {
    let request = stores.request_of(holder);
    request.is_some_and(|request| {
        let mut active = request
            .status
            .iter()
            .flat_map(|status| &status.active_interceptors);
        active.any(|name| !delays_eviction(name)) || now < moves_until(stores, &request, holder)
    })
}
