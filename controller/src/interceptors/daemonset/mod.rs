//! The built-in interceptor `daemonset.apps.k8s.io`. It evicts a DaemonSet pod once the drain plan of a NodeMaintenance has
//! reached that pod. By then, Drydock's drain taint or scheduling gate keeps the DaemonSet from running a new pod on the node.
//!
//! A *request* is a pod's EvictionRequest. A *turn* is the time in which this interceptor is active for one request. All turns
//! share one work queue. So when a PDB begins to allow disruptions, only a few evictions are tried at a time, and not one on
//! every node at once.

mod decide;
pub(crate) mod register;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::INTERCEPTOR_BLOCKED;
use drydock_client::interceptor::{BoxError, Turn};
use drydock_client::reason::Reason;
use drydock_drain::pods::scheduling_gate::has_opted_in;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::Resource;

use self::decide::LastEvictionCall;
use super::turns::pod_of;
use crate::cache::context::Context;
use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::stores::Informers;
use crate::controllers::evictionrequest::act::{EvictionOutcome, RequestWriter};
use crate::controllers::evictionrequest::blocked::DAEMON_SET_POD_AFTER;
use crate::controllers::evictionrequest::budget::{Budget, KnownBudgets};
use crate::controllers::evictionrequest::observe::budget_of;
use crate::controllers::evictionrequest::snapshot::EvictionExemption;
use crate::controllers::nodemaintenance::drain_reason;
use crate::last_checks::{EvictionBlocked, Evictor, LastChecks};
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::sync::lock;
use crate::runtime::work_queue::{Outcome, WorkQueue};

/// The grace period of pods that do not set one.
const DEFAULT_GRACE_SECONDS: i64 = 30;
/// How long a worker waits for `Turn::fence`: the conditional status write that confirms, before an eviction, that the turn has
/// not ended.
const FENCE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone)]
struct DaemonSetInterceptor {
    context: Arc<Context>,
    last_checks: Arc<LastChecks>,
    /// All turns share one writer, because the writer remembers which unready pods it has deleted despite their PDB. Otherwise
    /// two such pods could each rely on the other to satisfy that PDB.
    writer: Arc<RequestWriter>,
    queue: Arc<WorkQueue<ObjectKey>>,
    active: Arc<Mutex<HashMap<ObjectKey, Arc<ActiveTurn>>>>,
}

#[derive(Debug)]
struct ActiveTurn {
    turn: Turn,
    last: Mutex<Option<LastEvictionCall>>,
}

/// Removes a turn from `DaemonSetInterceptor::active` when the turn ends, unless a newer turn for the same pod has replaced it.
struct ActiveTurnGuard<'a>(&'a DaemonSetInterceptor, ObjectKey, Arc<ActiveTurn>);

impl Drop for ActiveTurnGuard<'_> {
    fn drop(&mut self) {
        let Self(interceptor, key, own) = self;
        let mut active = lock(&interceptor.active);
        if active.get(key).is_some_and(|current| Arc::ptr_eq(current, own)) {
            active.remove(key);
        }
    }
}

impl DaemonSetInterceptor {
    fn new(context: Arc<Context>, last_checks: Arc<LastChecks>, queue: Arc<WorkQueue<ObjectKey>>) -> Self {
        let active = Arc::default();
        let writer = Arc::new(RequestWriter::new(Arc::clone(&context)));
        Self {
            context,
            last_checks,
            writer,
            queue,
            active,
        }
    }

    /// Queues the turn for the workers, and never returns.
    ///
    /// The turn must last until the pod is gone, because no later interceptor would evict a DaemonSet pod. The EvictionRequest
    /// controller completes the turn when it sets the request's `Evicted` condition.
    async fn intercept(self, turn: Turn) -> Result<String, BoxError> {
        let key = key_of(&*turn.request());
        let active = Arc::new(ActiveTurn {
            turn,
            last: Mutex::default(),
        });
        lock(&self.active).insert(key.clone(), Arc::clone(&active));
        self.queue.add(key.clone());
        let _removal = ActiveTurnGuard(&self, key, active);
        std::future::pending().await
    }

    async fn reconcile(&self, key: &ObjectKey) -> Outcome {
        let Some(active) = lock(&self.active).get(key).cloned() else {
            return Outcome::Wait(None);
        };
        let (stores, turn) = (&self.context.stores, &active.turn);
        let Some(pod) = pod_of(stores, turn).filter(|pod| pod.is_daemon_set_pod() && !pod.is_terminating())
        else {
            return Outcome::Wait(None);
        };
        let Some(reason) = drain_reason(stores, &pod) else {
            *lock(&active.last) = None;
            return wait_for_maintenance(turn, &pod);
        };
        let (request, budgets, last) = (turn.request(), self.budgets_of(&pod), lock(&active.last).clone());
        let due = |attempt: &LastEvictionCall| attempt.next(&budgets, request.spec.ignore_budgets_after());
        if let Some(due) = last.as_ref().map(due).filter(|due| *due > turn.now()) {
            return Outcome::Wait(Some(due));
        }
        let checked = self
            .last_checks
            .check(&self.context, Evictor::DaemonSet, &request, &pod);
        if let Err(blocked) = Box::pin(checked).await {
            *lock(&active.last) = None;
            return postpone(turn, &blocked);
        }
        match &last {
            Some(LastEvictionCall { rejection: None, .. }) => {
                turn.blocked(
                    Reason::NotDeleting,
                    "The eviction was accepted, but the pod is not being deleted.",
                );
            }
            // In the next two cases, report nothing yet. The request keeps its reason for being blocked, even one from before a
            // restart, until the result of this attempt is known.
            Some(_) => {}
            None if request
                .status
                .iter()
                .any(|status| status.is_condition_true(INTERCEPTOR_BLOCKED)) => {}
            None => announce(turn, &pod, &reason),
        }
        match tokio::time::timeout(FENCE_TIMEOUT, turn.fence()).await {
            Ok(Ok(())) if drain_reason(stores, &pod).is_some() => {}
            Ok(_) => return Outcome::Wait(None),
            Err(_) => return Outcome::Retry,
        }
        let (fenced, at, unwatched) = (turn.request(), turn.now(), stores.budgets.unavailable());
        let known = KnownBudgets {
            budgets: &budgets,
            unwatched: unwatched.as_deref(),
        };
        let rejection = match self.writer.evict(&fenced, &pod, known).await {
            EvictionOutcome::Refused(rejection) => {
                turn.blocked(rejection.reason, &rejection.message);
                // Setting a time in the past removes the expected finish time from the status.
                turn.expect_finish(at);
                Some(rejection)
            }
            EvictionOutcome::Accepted | EvictionOutcome::PodGone => {
                if last.as_ref().is_none_or(|last| last.rejection.is_some()) {
                    announce(turn, &pod, &reason);
                }
                None
            }
        };
        let attempt = LastEvictionCall {
            count: last.map_or(1, |last| last.count.saturating_add(1)),
            at: turn.now(),
            budgets: budgets.clone(),
            was_escalated: fenced
                .spec
                .ignore_budgets_after()
                .is_some_and(|after| after <= at),
            rejection,
            jitter: fastrand::f64(),
        };
        Outcome::Wait(Some(due(lock(&active.last).insert(attempt))))
    }

    fn budgets_of(&self, pod: &Pod) -> Vec<Budget> {
        let budgets = self.context.stores.budgets_of(pod);
        budgets.iter().map(|budget| budget_of(budget, pod)).collect()
    }

    /// Adds the event handlers that queue a turn when something changes that may allow its eviction, such as a PDB or the
    /// progress of a drain.
    ///
    /// Call this after `Turns::watch`. The handler that `Turns::watch` adds then runs first, and updates a turn's request before
    /// the turn is queued.
    fn add_handlers(&self, informers: &mut Informers) {
        let this = self.clone();
        informers.requests.add_handler(move |change| {
            if let Some(request) = change.latest().filter(|_| changes_spec(change)) {
                this.wake(key_of(&**request));
            }
        });
        let this = self.clone();
        informers.pods.add_handler(move |change| {
            if let Some(pod) = change.latest().filter(|pod| pod.is_daemon_set_pod()) {
                this.wake((pod.namespace().to_owned(), pod.uid().to_owned()));
            }
        });
        let this = self.clone();
        informers.budgets.add_handler(move |change| {
            let namespace = change
                .latest()
                .and_then(|budget| budget.metadata.namespace.as_deref());
            this.wake_all(|turn| Some(turn.namespace()) == namespace);
        });
        let this = self.clone();
        informers.maintenances.add_handler(move |change| {
            if changes_spec(change) {
                this.wake_all(|_| true);
            }
        });
        let this = self.clone();
        informers.nodes.add_handler(move |change| {
            let targets = |node: &Option<Arc<Node>>| {
                let record = node.as_deref().and_then(node_state::record)?;
                Some((
                    record.maintenances,
                    record.targets,
                    record.reached,
                    record.has_own_pods,
                    record.omits_taint,
                    record.uses_gate,
                ))
            };
            if let Some(node) = change.latest()
                && targets(&change.old) != targets(&change.new)
            {
                let is_on_node =
                    |pod: Arc<Pod>| pod.spec.node_name.as_deref() == node.metadata.name.as_deref();
                this.wake_all(|turn| pod_of(&this.context.stores, turn).is_some_and(is_on_node));
            }
        });
    }

    fn wake(&self, key: ObjectKey) {
        if lock(&self.active).contains_key(&key) {
            self.queue.add(key);
        }
    }

    fn wake_all(&self, is_concerned: impl Fn(&Turn) -> bool) {
        for (key, active) in &*lock(&self.active) {
            if is_concerned(&active.turn) {
                self.queue.add(key.clone());
            }
        }
    }
}

fn changes_spec<K: Resource>(change: &Change<K>) -> bool {
    let generation = |state: &Option<Arc<K>>| state.as_ref().map(|object| object.meta().generation);
    generation(&change.old) != generation(&change.new)
}

/// Reports why a pre-eviction check has stopped the eviction, and schedules the next check. A cause that usually lasts only
/// seconds is not reported.
fn postpone(turn: &Turn, EvictionBlocked { cause, next }: &EvictionBlocked) -> Outcome {
    match cause.reason() {
        Some(reason) => turn.blocked(reason, cause.to_string()),
        None if cause.is_brief() => {}
        None => turn.progress(cause.to_string()),
    }
    Outcome::Wait(Some(*next))
}

/// Reports that the pod stays because no NodeMaintenance is ready to evict it.
///
/// The request becomes `Blocked` only after a delay, since the node's annotation with the drain's progress may arrive later than
/// the request. There is no delay for a pod that tolerates the drain taint and has not opted in to the scheduling gate, because
/// no NodeMaintenance evicts such a pod.
fn wait_for_maintenance(turn: &Turn, pod: &Pod) -> Outcome {
    let blocked_from = turn
        .activated_at()
        .and_then(|at| at.checked_add(DAEMON_SET_POD_AFTER).ok());
    let exemption = if pod.is_tolerant_daemon_set_pod() && !has_opted_in(&pod.metadata) {
        EvictionExemption::TolerantDaemonSetPod
    } else if blocked_from > Some(turn.now()) {
        turn.progress("Waiting for a NodeMaintenance to reach this pod in its drain plan.");
        return Outcome::Wait(blocked_from);
    } else {
        EvictionExemption::DaemonSetPod
    };
    turn.blocked(Reason::DaemonSetPod, exemption.message());
    Outcome::Wait(None)
}

fn announce(turn: &Turn, pod: &Pod, reason: &str) {
    let owner = pod.controller_owner().map_or("the DaemonSet", |(_, name)| name);
    turn.progress(format!(
        "{owner} is terminating the pod due to node maintenance ({reason})."
    ));
    let grace = turn
        .request()
        .spec
        .grace_period_seconds()
        .or(pod.spec.termination_grace_period_seconds);
    // Round to whole seconds, so that a repeated call in the same second changes nothing.
    let end = turn
        .now()
        .as_second()
        .saturating_add(grace.unwrap_or(DEFAULT_GRACE_SECONDS));
    if let Ok(end) = Timestamp::from_second(end) {
        turn.expect_finish(end);
    }
}

#[cfg(test)]
mod tests;
