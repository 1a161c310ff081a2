//! Connects the bridge (our eviction webhook) to the [last checks](crate::last_checks), which run just before a pod is evicted.
//! It gathers their facts for an admission review, and tells them which interceptors a pod has.
//!
//! A *request* is an EvictionRequest. A pod *leaves last* if it is its workload's last replica, and waits for other pods on its
//! node to leave first.

use std::sync::Arc;

use drydock_drain::leaves_last::{LeavesLast, NodePin};
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::drains::BridgedDrain;
use super::observe::ReviewReads;
use super::verdict::{InterceptorVerdict, PassReason, by_prediction};
use super::{Bridge, ReviewedEviction, name_of};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::integrations::lookup::{InterceptorFinder, PredictedInterceptors, may_delay_others};
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::last_checks::{
    CurrentDrain, EvictionBlocker, EvictionOrder, EvictorFacts, InterceptorLookup, LastCheckFacts,
    LastChecks, blocking,
};
use crate::registry::Registry;

impl Bridge {
    /// Why the pod must wait until other pods have left its node; `None` if it need not. Also records the result in
    /// `drain.deadlines`, which is stored on the request and tells the controller that its own eviction of the pod may have to
    /// wait too.
    pub(super) async fn leaves_last(
        &self,
        eviction: &ReviewedEviction<'_>,
        drain: &mut BridgedDrain,
        reads: &ReviewReads,
    ) -> Option<LeavesLast> {
        let can_wait = drain.of_node.notice.is_none() && drain.unprotected_by.is_none();
        let first_attempt = drain.first_attempt.filter(|_| can_wait)?;
        let stored = eviction.request.and_then(DrainDeadlines::of).unwrap_or_default();
        // The pod waits only a short time, counted from `since`, for other pods to get a request. During an outage of
        // drydock-apiserver they can get none, so count from the end of the last outage at the earliest. Another controller
        // replica may have seen that outage, and stored the time on this pod's request. If an outage lasts until the bridge fails
        // open, all pods stop waiting at once.
        let later = self.server.last_outage().max(stored.leaves_last_since);
        let since = later.map_or(first_attempt, |later| later.max(first_attempt));
        let current = CurrentDrain {
            since,
            order: EvictionOrder::Drainer(drain.of_node.drainer.order),
            may_be_spot: drain.may_be_spot,
        };
        let stay = self
            .last_checks
            .leaves_last(
                &self.context,
                eviction.pod,
                eviction.request,
                &current,
                self,
                reads.until,
            )
            .await;
        // The checks assume that a neighbor waits if its interceptors cannot be read in time.
        let stay = stay.filter(|_| self.may_have_to_wait(eviction.pod));
        drain.deadlines.stays_because = stay.as_ref().map(LeavesLast::cause);
        drain.deadlines.is_unpinned = stay.as_ref().map_or(stored.is_unpinned, |stay| {
            !stay.pin.as_ref().is_some_and(NodePin::is_known)
        });
        drain.deadlines.leaves_last_since =
            (stay.is_some() || stored.leaves_last_since.is_some()).then_some(since);
        stay
    }

    /// Whether a hook or an interceptor with `onFailure: Block` keeps the pod. None does once the end of the machine is announced.
    pub(super) fn is_held(
        &self,
        eviction: &ReviewedEviction<'_>,
        verdict: &InterceptorVerdict,
        drain: Option<&BridgedDrain>,
    ) -> bool {
        let (stores, pod) = (&self.context.stores, eviction.pod);
        let predicted = match verdict {
            _ if drain.is_some_and(|drain| drain.deadlines.notice.is_some()) => return false,
            InterceptorVerdict::Pass(pass) if *pass != PassReason::NotApplicable => return false,
            InterceptorVerdict::Wait(wait)
                if wait
                    .blocker
                    .as_ref()
                    .is_some_and(EvictionBlocker::outlasts_drainer) =>
            {
                return true;
            }
            InterceptorVerdict::Wait(wait) if !verdict.is_in_doubt() => Some(wait.pending.as_slice()),
            _ => None,
        };
        match eviction.request.filter(|request| !request.is_finished()) {
            Some(request) => blocking::awaited(stores, request, pod, self.context.clock.now()).is_some(),
            None => !blocking::interceptors(stores, pod, predicted).is_empty(),
        }
    }

    /// Gathers the facts for the last checks. If reading the pod times out, records a failed read in `reads`.
    pub(super) async fn last_check_facts(
        &self,
        eviction: &ReviewedEviction<'_>,
        verdict: &InterceptorVerdict,
        drain: Option<&BridgedDrain>,
        leaves_last: Option<LeavesLast>,
        reads: &mut ReviewReads,
    ) -> LastCheckFacts {
        let observe = |request| {
            let evictor_facts = EvictorFacts {
                request,
                is_under_notice: drain.is_some_and(|drain| drain.deadlines.notice.is_some()),
                leaves_last: leaves_last.clone(),
            };
            Box::pin(
                self.last_checks
                    .observe(&self.context, eviction.pod, evictor_facts),
            )
        };
        let request = eviction
            .request
            .filter(|_| *verdict == InterceptorVerdict::Pass(PassReason::Done));
        if let Ok(mut facts) = timeout_at(reads.until, observe(request)).await {
            // A request without interceptors, as from a maintenance, has no progress that a restore could have undone.
            facts.is_catching_up &= request.is_some_and(may_delay_others);
            return facts;
        }
        reads.failed_read = Some(format!("pod {} could not be read in time", name_of(eviction.pod)));
        observe(None).await
    }
}

/// The names of the interceptors that the eviction still has to wait for; `None` if they are not known.
fn pending_interceptors(verdict: InterceptorVerdict) -> Option<Vec<String>> {
    match verdict {
        InterceptorVerdict::Pass(_) => Some(Vec::new()),
        InterceptorVerdict::Wait(wait) => Some(wait.pending).filter(|names| !names.is_empty()),
        InterceptorVerdict::Reject(_) => None,
    }
}

impl InterceptorLookup for Bridge {
    fn interceptors<'a>(&'a self, pod: &'a Arc<Pod>) -> BoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async move {
            pending_interceptors(self.verdict(pod, None, &ReviewReads::since(Instant::now())).await)
        })
    }

    fn workload_interceptors(&self, pod: &Pod) -> Vec<&'static str> {
        self.workloads.interceptors(pod)
    }

    fn awaits_replacement(&self, interceptor: &str, pod: &Arc<Pod>) -> bool {
        self.workloads.awaits_replacement(interceptor, pod)
    }
}

/// Predicts a pod's interceptors without a `Bridge`. The last checks of the controller's own evictions need that even while the
/// bridge is off.
struct StandaloneInterceptorLookup {
    context: Arc<Context>,
    lookup: InterceptorFinder,
    workloads: Arc<WorkloadLookup>,
}

impl InterceptorLookup for StandaloneInterceptorLookup {
    fn interceptors<'a>(&'a self, pod: &'a Arc<Pod>) -> BoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async move {
            let declared = self
                .lookup
                .predict(&self.context.stores, &self.context.clients.host, pod);
            let declared = declared.await.unwrap_or(PredictedInterceptors::Unknown);
            pending_interceptors(by_prediction(declared, |name| self.workloads.skip(name, pod)))
        })
    }

    fn workload_interceptors(&self, pod: &Pod) -> Vec<&'static str> {
        self.workloads.interceptors(pod)
    }

    fn awaits_replacement(&self, interceptor: &str, pod: &Arc<Pod>) -> bool {
        self.workloads.awaits_replacement(interceptor, pod)
    }
}

pub(super) fn register(registry: &mut Registry) {
    let lookup: Arc<dyn InterceptorLookup> = Arc::new(StandaloneInterceptorLookup {
        context: Arc::clone(&registry.context),
        lookup: InterceptorFinder::new(registry),
        workloads: registry.shared(),
    });
    registry
        .shared::<LastChecks>()
        .connect(registry.watch().store(), &lookup);
    // `LastChecks` holds only a weak reference, so this task keeps the lookup alive until shutdown.
    registry.in_background(|cancel| async move {
        cancel.cancelled().await;
        drop(lookup);
    });
}
