//! The last checks before a pod is evicted, or its EvictionHook (*hook*) is started. Start at [`decide()`], which lists the
//! checks, and who is exempt from each.
//!
//! The earlier interceptors of the pod's EvictionRequest (its *request*) are done, but the conditions under which they completed
//! may no longer hold. Every [`Evictor`] runs these checks just before it takes a pod out of service.
//!
//! | module | finds out |
//! | --- | --- |
//! | [`blocking`] | whether a hook or an interceptor with `onFailure: Block` has yet to succeed |
//! | `rechecks` | whether the pod has taken on new work, or has lost its replacement |
//! | [`pdb_entries`] | whether the pod's hand-over has already taken a disruption of its PDB |
//! | `rolling_updates` | whether a rolling update is about to take the disruption that the PDB allows |
//! | `leaves_last` | whether a last replica waits for other pods on its node; uses `pins`, `worth_waiting` and `maintenances` |
//! | [`last_replica`] | whether another pod of the same workload can stand in for the pod |
//! | [`hand_over`] | what hooks have done to a pod, and how much time they still need |
//! | [`caller`] | whether only the program whose eviction the bridge has rejected may evict the pod |
//! | [`called_off`] | whether the drain that requested the pod's eviction was called off |
//!
//! A *hand-over* is a hook's HTTP call or Job, which may take the pod out of service for good. The *bridge* is Drydock's eviction
//! webhook.

pub(crate) mod blocking;
pub(crate) mod called_off;
pub(crate) mod caller;
mod decide;
pub(crate) mod hand_over;
pub(crate) mod last_replica;
mod leaves_last;
mod maintenances;
pub(crate) mod pdb_entries;
mod pins;
mod rechecks;
mod resumed;
mod rolling_updates;
#[cfg(test)]
mod tests;
pub(crate) mod worth_waiting;

use std::sync::{Arc, OnceLock, Weak};

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::blocking::has_succeeded;
use drydock_drain::leaves_last::LeavesLast;
use drydock_drain::node_drain::deadlines;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

#[cfg(test)]
pub(crate) use self::decide::ResumedWait;
pub(crate) use self::decide::{EvictionBlocked, EvictionBlocker, Evictor, LastCheckFacts, decide};
use self::hand_over::{halfway_to_kill, unstarted_job_until};
pub(crate) use self::leaves_last::{CurrentDrain, EvictionOrder, InterceptorLookup};
pub(crate) use self::maintenances::prolongs_outage;
use self::maintenances::{is_for_ended_maintenance, is_protected};
use self::pins::NodePins;
pub(crate) use self::resumed::Rechecks;
use self::rolling_updates::RollingUpdates;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::runtime::informer::Store;

/// The facts that the [`Evictor`] has to supply, because the checks cannot observe them.
#[derive(Debug)]
pub(crate) struct EvictorFacts<'a> {
    /// The pod's request, if the pod has passed the interceptors that come before this evictor.
    pub request: Option<&'a EvictionRequest>,
    /// Whether the node has a shutdown notice that the request may not show yet.
    pub is_under_notice: bool,
    /// Why other pods on the node must be evicted before this pod, if they must.
    pub leaves_last: Option<LeavesLast>,
}

/// The in-memory state of the checks. All evictors and hooks in one replica of the controller share it, and a restart loses it.
#[derive(Debug, Default)]
pub(crate) struct LastChecks {
    /// The `wait` hooks that apply again after they had completed, and other changes since a pod passed its interceptors.
    pub rechecks: Rechecks,
    pins: NodePins,
    updates: RollingUpdates,
    /// A weak reference avoids a cycle: the lookup refers to the interceptors, which refer to these checks.
    lookup: OnceLock<Weak<dyn InterceptorLookup>>,
}

impl LastChecks {
    /// Supplies the cache of PVCs and the lookup of interceptors, which the checks need to tell whether a last replica must wait
    /// for other pods on its node.
    pub(crate) fn connect(&self, claims: Store<PersistentVolumeClaim>, lookup: &Arc<dyn InterceptorLookup>) {
        self.pins.claims.get_or_init(|| claims);
        self.lookup.get_or_init(|| Arc::downgrade(lookup));
    }

    /// [Observes](Self::observe) the pod and decides whether it may be taken out of service now.
    ///
    /// # Errors
    ///
    /// Why the pod must keep running for now.
    pub(crate) async fn check(
        &self,
        context: &Context,
        evictor: Evictor,
        request: &EvictionRequest,
        pod: &Arc<Pod>,
    ) -> Result<(), EvictionBlocked> {
        let evictor_facts = EvictorFacts {
            request: Some(request),
            is_under_notice: false,
            leaves_last: self.requested_leaves_last(context, request, pod).await,
        };
        let facts = self.observe(context, pod, evictor_facts).await;
        decide(evictor, &facts)
    }

    /// Gathers the facts about a pod.
    ///
    /// This makes an API call only for a pod that has passed a `wait` hook, to evaluate the hook's expressions again. While that
    /// hook blocks the pod, a successful evaluation is reused until the pod or the hook changes.
    pub(crate) async fn observe(
        &self,
        context: &Context,
        pod: &Pod,
        evictor_facts: EvictorFacts<'_>,
    ) -> LastCheckFacts {
        let (stores, now, request) = (&context.stores, context.clock.now(), evictor_facts.request);
        let mut facts = LastCheckFacts {
            now,
            is_catching_up: request.is_some() && stores.servers.drydock.catching_up().is_some(),
            is_maintenance_over: request.is_some_and(|one| is_for_ended_maintenance(stores, one, pod, now)),
            is_protected: request.is_some_and(|one| is_protected(stores, one, pod, now, |_| true)),
            is_unsaved: request
                .is_some_and(|one| is_protected(stores, one, pod, now, |name| has_succeeded(one, name))),
            awaited_interceptor: request.and_then(|one| blocking::awaited(stores, one, pod, now)),
            is_out_of_time: pod.is_terminating()
                || request.and_then(deadlines::deadline).is_some_and(|at| at <= now),
            ignores_budgets: request
                .and_then(|one| one.spec.ignore_budgets_after())
                .is_some_and(|at| at <= now),
            is_killed_anyway: evictor_facts.is_under_notice
                || request.is_some_and(|one| halfway_to_kill(stores, one, pod).is_some()),
            unstarted_job_until: request.and_then(|one| unstarted_job_until(stores, one, pod, now)),
            leaves_last: evictor_facts.leaves_last,
            races_update: self.updates.compete_with(stores, pod, now),
            // The call of `Rechecks::observe` below fills in the next four fields.
            resumed_wait: None,
            new_do_not_evict: None,
            unreplaced_until: None,
            unconfirmed_failure: None,
        };
        if let Some(request) =
            request.filter(|one| !facts.is_out_of_time || !blocking::gives_way(one, pod, now))
        {
            self.rechecks.observe(context, request, pod, &mut facts).await;
        }
        if let Some(request) = request {
            self.rechecks
                .note_delay_by_hook(request, facts.resumed_wait.is_some());
        }
        facts
    }
}
