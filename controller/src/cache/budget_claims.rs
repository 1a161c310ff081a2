//! A hook starts a hand-over only if the pod's PDB allows a disruption. The PDB counts that pod as healthy until the hand-over
//! has its effect, and would give the same disruption to another eviction meanwhile. Both together can cost a quorum. So the
//! evictions of the controller, and those that the bridge reviews, wait.

use std::collections::HashSet;

use drydock_client::evictionhook::Phase;
use drydock_client::evictionrequest::{EvictionRequest, IMPERATIVE_EVICTION};
use drydock_client::reason::Reason;
use drydock_drain::budgets;
use drydock_drain::hooks::{acts, slots};
use jiff::SignedDuration;

use super::context::Context;
use super::hand_over::{half_time, moves_until};
use super::pod::Pod;
use super::rechecks::Unfinished;
use super::stores::Stores;

/// How often a request that waits for a claim is checked. The pods of others do not queue it.
const POLL: SignedDuration = SignedDuration::from_secs(2);

/// The UIDs of the pods that have the slot of a hook that acts, unless this pod needs no further disruption.
fn holders(stores: &Stores, pod: &Pod) -> HashSet<String> {
    let hooks = stores.hooks.in_namespace(pod.namespace());
    let acting = hooks.iter().filter(|hook| acts(&hook.spec));
    let holders: HashSet<_> = acting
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

/// Whether a hand-over in the pod's namespace may concern its eviction.
#[must_use]
pub fn may_bind(stores: &Stores, pod: &Pod) -> bool {
    !holders(stores, pod).is_empty()
}

/// Admits the eviction for a request, or returns why its pod stays. No claim binds a pod that ends in any case.
#[must_use]
pub fn admit_request(context: &Context, request: &EvictionRequest, pod: &Pod) -> Option<Unfinished> {
    let (stores, now) = (&context.stores, context.clock.now());
    let ignores_budgets = request.spec.ignore_budgets_after().is_some_and(|at| at <= now);
    let may_wait = !ignores_budgets && half_time(stores, request, pod).is_none();
    // An interceptor that holds the other pod back may be waiting for this one to go.
    let moves_on = |holder: &Pod| {
        stores
            .requests
            .get(holder.namespace(), holder.uid())
            .is_some_and(|theirs| {
                let mut active = theirs
                    .status
                    .iter()
                    .flat_map(|status| &status.active_interceptors);
                active.any(|name| name == IMPERATIVE_EVICTION) || now < moves_until(stores, &theirs, holder)
            })
    };
    let cause = admit(context, pod, false, |holder| may_wait && moves_on(holder))?;
    Some(Unfinished {
        reason: Some(Reason::Budget),
        message: format!("The eviction must wait: {cause}."),
        next: now.checked_add(POLL).unwrap_or(now),
    })
}

/// Admits an eviction if the pod's PDB has a disruption to spare. Else it returns why not, as a clause.
///
/// `binds` says whether the claim of a pod with a slot counts. An eviction that no claim binds is remembered too, since it takes
/// a disruption from those that are bound.
#[must_use]
pub fn admit(context: &Context, pod: &Pod, is_dry_run: bool, binds: impl Fn(&Pod) -> bool) -> Option<String> {
    let (stores, now) = (&context.stores, context.clock.now());
    let holders = holders(stores, pod);
    if holders.is_empty() {
        return None;
    }
    let mut budgets = stores.budgets.in_namespace(pod.namespace()).into_iter();
    let budget = budgets.find(|budget| stores.selectors.budget_selects(budget, pod))?;
    let mut members = stores.pods.in_namespace(pod.namespace());
    members.retain(|other| other.uid() != pod.uid() && stores.selectors.budget_selects(&budget, other));
    let has_claim = |member: &Pod| holders.contains(member.uid()) && binds(member);
    let desired = usize::try_from(budget.status.as_ref()?.desired_healthy?).ok()?;

    // Pods are counted here, since the PDB's status lags behind a hand-over that ends readiness.
    let mut admitted = stores.admitted.recent(now);
    let stays = |member: &Pod| {
        let is_leaving = has_claim(member) || admitted.contains_key(member.uid());
        member.is_ready() && !member.is_terminating() && !is_leaving
    };
    if let Some(holder) = members.iter().find(|member| has_claim(member))
        && members.iter().filter(|member| stays(member)).count() < desired
    {
        return Some(format!(
            "the disruption that PodDisruptionBudget {} allows is taken by pod {}, whose hook has started",
            budgets::name(&budget),
            holder.name()
        ));
    }
    if !is_dry_run {
        admitted.insert(pod.uid().to_owned(), now);
    }
    None
}
