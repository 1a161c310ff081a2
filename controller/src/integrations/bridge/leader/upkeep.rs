//! The leader's upkeep of the EvictionRequests ("requests") that the bridge, our eviction webhook, has written.
//!
//! The leader removes the bridge from a request's requesters when the drain is called off, or when the *caller* (the program that
//! evicts) has stopped retrying and the request blocks another pod's eviction. If the request's cancellation is forbidden, the
//! bridge stays a requester.
//!
//! The leader also repeats Karpenter's eviction attempt for a pod that a *surge* (starting the replacement first) has annotated
//! `do-not-disrupt`. Karpenter does not retry such a pod, so the request would expire or miss a spot interruption.

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::autoscalers::karpenter;
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::node_drain::drainer_of;
use drydock_drain::node_drain::drainers::RetryBehavior;
use serde_json::json;
use tokio::time::Instant;

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::integrations::bridge::observe::read_node;
use crate::integrations::bridge::review::EvictionReview;
use crate::integrations::bridge::{Bridge, REQUESTER, is_bridged};
use crate::integrations::temporary_requests::metrics::ExpiringRequesterMetrics;
use crate::integrations::temporary_requests::{EvictionAttempt, PodToRequest, target_of};
use crate::last_checks::called_off::is_called_off;
use crate::last_checks::caller::{blocks_another_eviction, idle_since};
use crate::registry::Registry;
use crate::runtime::api::Error;
use crate::runtime::informer::{ObjectKey, key_of};
use crate::runtime::work_queue::Outcome;

/// How many requests are checked at a time.
const WORKERS: usize = 8;
/// How often to recheck a request whose state can change without a change of the request or its node.
const RECHECK: Duration = Duration::from_secs(5);

pub(crate) struct Upkeep {
    pub(crate) context: Arc<Context>,
    /// `None` while the bridge is off. Requests from a time when it was on still need upkeep.
    pub(crate) bridge: Option<Arc<Bridge>>,
}

pub(crate) fn register(registry: &mut Registry, bridge: Option<Arc<Bridge>>) {
    let context = Arc::clone(&registry.context);
    let queue = registry.request_queue("bridgedrequests");
    let changed = Arc::clone(&queue);
    registry.informers.requests.add_handler(move |change| {
        if let Some(request) = change.new.as_ref().filter(|request| is_bridged(request)) {
            changed.add(key_of(&**request));
        }
    });
    let (changed, stores) = (Arc::clone(&queue), context.stores.clone());
    registry.informers.nodes.add_handler(move |change| {
        let (Some(old), Some(new)) = (&change.old, &change.new) else {
            return;
        };
        if drainer_of(old) == drainer_of(new) {
            return;
        }
        for request in stores.requests.all().iter().filter(|request| is_bridged(request)) {
            let key = key_of(&**request);
            let pod = request
                .spec
                .target
                .pod
                .as_ref()
                .and_then(|pod| stores.pods.get(&key.0, &pod.name));
            if pod.is_some_and(|pod| pod.spec.node_name == new.metadata.name) {
                changed.add(key);
            }
        }
    });
    registry.workers(WORKERS, queue, Upkeep { context, bridge }, |upkeep, key| async move {
        match Box::pin(upkeep.reconcile(&key)).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_not_found() => Outcome::Wait(None),
            Err(error) => {
                if !error.is_conflict() {
                    tracing::warn!(namespace = key.0, name = key.1, %error, "cannot withdraw the request of a drain that has ended");
                }
                Outcome::Retry
            }
        }
    });
}

impl Upkeep {
    pub(crate) async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, Error> {
        let Context { stores, clients, .. } = &*self.context;
        let done = Ok(Outcome::Wait(None));
        let Some(request) = stores
            .requests
            .get(&key.0, &key.1)
            .filter(|request| is_bridged(request))
        else {
            return done;
        };
        let target = target_of(&self.context, &request);
        let pod = stores.pods.get(&target.namespace, &target.name);
        let pod = pod.filter(|pod| pod.uid() == target.uid && !pod.is_terminating());
        let node = pod.as_ref().and_then(|pod| stores.node_of(pod));
        let (Some(asked), Some(pod), Some(node)) = (REQUESTER.recorded_attempt(&request), pod, node) else {
            return done;
        };
        let now = self.context.clock.now();
        if !request.is_cancellation_forbidden() && blocks_another_eviction(stores, &request, &pod, now) {
            self.withdraw(&request, &target, "its caller has stopped, and another pod waits")
                .await?;
            return done;
        }
        let again = Ok(Outcome::Wait(now.checked_add(RECHECK).ok()));
        // No watch event shows that a caller has stopped, so a request that waits for its caller is polled.
        let is_idle = idle_since(stores, &request, &pod).is_some();
        let Some(drainer) = asked.deadlines.drainer.as_deref() else {
            return if is_idle { again } else { done };
        };
        if is_called_off(stores, &request, &pod, &node, drainer) {
            // Confirm with kube-apiserver, since the cache may just not show the cordon yet.
            let name = node.metadata.name.as_deref().unwrap_or_default();
            let current = read_node(&clients.host, name).await?;
            if !current.is_some_and(|node| is_called_off(stores, &request, &pod, &node, drainer)) {
                return again;
            }
            if request.is_cancellation_forbidden() {
                self.clear_deadlines(&request, &target, &asked, drainer).await?;
            } else {
                self.withdraw(&request, &target, "its node is no longer being drained")
                    .await?;
            }
            return done;
        }
        match drainer_of(&node) {
            Some(drainer) if drainer.retries == RetryBehavior::UnlessDoNotDisrupt => {
                self.retry_for_karpenter(&pod, asked).await;
                again
            }
            Some(current) if current.name == drainer && !is_idle => done,
            // Keep polling in other cases. For example, a surge that continues after Cluster Autoscaler has given up on the node
            // may still fail, and the bridge must then withdraw from the request.
            _ => again,
        }
    }

    /// Clears the bridge's deadlines on the request. Used when the drain is called off while the request's cancellation is
    /// forbidden, as during the Job of an EvictionHook.
    ///
    /// The bridge cannot withdraw from such a request, and keeps its annotation there until it can. Without the annotation the
    /// request would never expire, and the pod would be evicted even after an interceptor's failure.
    async fn clear_deadlines(
        &self,
        request: &EvictionRequest,
        target: &PodToRequest,
        asked: &EvictionAttempt,
        drainer: &str,
    ) -> Result<(), Error> {
        let ended = EvictionAttempt {
            by_name: asked.by_name.clone(),
            deadlines: DrainDeadlines {
                drainer: Some(drainer.to_owned()),
                asked_after: asked.deadlines.asked_after.clone(),
                ..DrainDeadlines::default()
            },
            ..EvictionAttempt::until(&asked.user, asked.until)
        };
        if ended == *asked {
            return Ok(());
        }
        let note = Some(json!(ended).to_string());
        REQUESTER
            .withdraw_with_annotation(&self.context.clients.drydock, request, target, note)
            .await
    }

    async fn withdraw(
        &self,
        request: &EvictionRequest,
        target: &PodToRequest,
        why: &str,
    ) -> Result<(), Error> {
        REQUESTER
            .withdraw(&self.context.clients.drydock, request, target)
            .await?;
        self.context
            .metrics
            .of::<ExpiringRequesterMetrics>()
            .count_withdrawal(REQUESTER.name);
        tracing::info!(
            namespace = target.namespace,
            pod = target.name,
            "withdrawn from an eviction request: {why}"
        );
        Ok(())
    }

    async fn retry_for_karpenter(&self, pod: &Pod, asked: EvictionAttempt) {
        let Some(bridge) = self
            .bridge
            .as_ref()
            .filter(|_| karpenter::has_own_do_not_disrupt(&pod.metadata))
        else {
            return;
        };
        let review = EvictionReview {
            user: asked.user,
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            precondition: Some(pod.uid().to_owned()),
            grace_period_seconds: asked.grace_period_seconds,
            ..EvictionReview::default()
        };
        // Ignore the answer and any error. Only the review's writes matter, and the next check repeats them.
        drop(Box::pin(bridge.answer(&review, Instant::now())).await);
    }
}
