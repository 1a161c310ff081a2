//! Reads the pod, the node and the interceptors for an eviction that the bridge (our eviction webhook) reviews. A *request* is an
//! EvictionRequest.
//!
//! A drainer such as `kubectl drain` cordons and evicts within milliseconds, faster than the caches may follow. So the bridge
//! reads a pod or a node from kube-apiserver where a stale cache is likely to admit the eviction wrongly. If such a read fails or
//! is slow, and the pod [may have to wait](super::protection), the bridge rejects the eviction until the caches have had time to
//! catch up, and then decides from them.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::node_drain::{is_being_drained, is_cordoned_or_tainted_after};
use drydock_drain::pods::returned_pods::was_evicted_long_ago;
use drydock_drain::text::times::timestamp;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::ListParams;
use tokio::time::{Instant, timeout_at};

use super::review::{Answer, EvictionReview, retry_later};
use super::verdict::{InterceptorVerdict, PassReason, by_prediction, by_request, passes_anyway};
use super::{Bridge, FAIL_OPEN_TIMEOUT, Reply};
use crate::cache::pod::Pod;
use crate::integrations::lookup::PredictedInterceptors;
use crate::last_checks::last_replica::has_become_last;
use crate::runtime::api::{Error, call, find};
use crate::runtime::informer::Watch as _;

/// How many reads of a pod's owners may continue in the background after their reviews have been answered.
pub(super) const MAX_OWNER_READS: usize = 64;
/// How much time a review has for its reads, counted from its arrival.
pub(super) const READ_TIMEOUT: Duration = Duration::from_millis(700);
/// How far a healthy watch is assumed to lag at most.
const WATCH_LAG: SignedDuration = SignedDuration::from_secs(4);

/// The deadline for the reads of one review, and a failed read for which the eviction may have to be rejected.
#[derive(Debug)]
pub(super) struct ReviewReads {
    pub(super) until: Instant,
    /// The error message of the last failed read of the pod or its node, or of a timeout while reading the node's `NodeClaim`.
    /// Other reads, such as those of the pod's owners and interceptors, handle their own failures.
    pub(super) failed_read: Option<String>,
}

impl ReviewReads {
    pub(super) fn since(arrival: Instant) -> Self {
        Self {
            until: arrival + READ_TIMEOUT,
            failed_read: None,
        }
    }

    /// Runs a read until the review's deadline. If the read fails or times out, records the error and returns `None`.
    async fn of<T>(&mut self, what: impl Display, read: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let late = Err(Error::Timeout(READ_TIMEOUT));
        let result = if Instant::now() < self.until {
            timeout_at(self.until, read).await.unwrap_or(late)
        } else {
            late
        };
        let noted =
            result.inspect_err(|error| self.failed_read = Some(format!("cannot read {what}: {error}")));
        noted.ok()
    }
}

/// The node as kube-apiserver has it now.
pub(super) async fn read_node(host: &Client, name: &str) -> Result<Option<Node>, Error> {
    // Uses a list, since the ClusterRole `drydock-controller` allows listing nodes, but not getting one.
    let nodes: Api<Node> = Api::all(host.clone());
    let named = ListParams::default().fields(&format!("metadata.name={name}"));
    Ok(Box::pin(call(nodes.list(&named))).await?.items.pop())
}

impl Bridge {
    /// Rejects the eviction if `reads` records a failed read from kube-apiserver. Once the reads for this pod have been failing
    /// for long enough, this returns `None`, and the bridge decides from its caches instead.
    pub(super) fn reject_after_failed_read(
        &self,
        review: &EvictionReview,
        reads: &ReviewReads,
    ) -> Option<Reply> {
        let key = format!("{}/{}", review.namespace, review.pod);
        let Some(failed_read) = &reads.failed_read else {
            self.failed_reads.clear(&key);
            return None;
        };
        let (stores, now) = (&self.context.stores, self.context.clock.now());
        let is_watched = stores.pods.state().is_current() && stores.nodes.state().is_current();
        let fail_open_timeout = if is_watched { WATCH_LAG } else { FAIL_OPEN_TIMEOUT };
        let since = self.failed_reads.record(&key, failed_read, now);
        (now.duration_since(since) < fail_open_timeout).then(|| ("refused", retry_later(failed_read)))
    }

    /// The pod that the review names. It is read from kube-apiserver if the cache lacks it, or shows a state that may be stale
    /// and would let the eviction pass, such as terminating.
    pub(super) async fn pod(&self, review: &EvictionReview, reads: &mut ReviewReads) -> Option<Arc<Pod>> {
        let stores = &self.context.stores;
        let cached = stores.pods.get(&review.namespace, &review.pod);
        // Do not trust the cache for a pod whose interceptors are done. The controller may just have evicted it, and the eviction
        // of a new pod of the same name must not be admitted in its place.
        let is_done = |pod: &Pod| {
            let request = stores.request_of(pod);
            matches!(
                request.as_deref().and_then(by_request),
                Some(InterceptorVerdict::Pass(_))
            )
        };
        // Do not trust the cache for an unready replica either. Such a pod can be evicted without waiting for a replacement, and
        // this pod may have become ready a moment ago.
        let is_unready_replica = |pod: &Pod| !pod.is_ready() && pod.controller_owner().is_some();
        if let Some(pod) = &cached
            && !is_done(pod)
            && !is_unready_replica(pod)
            && passes_anyway(pod, review.precondition.as_deref()).is_none()
        {
            return cached;
        }
        let pods: Api<Pod> = Api::namespaced(self.clients.host.clone(), &review.namespace);
        let what = format!("pod {}/{}", review.namespace, review.pod);
        let read = reads.of(what, Box::pin(find(&pods, &review.pod))).await;
        read.map_or(cached, |found| found.map(Arc::new))
    }

    /// The pod's node, read from kube-apiserver unless the cache shows a drain. If that drain has just ended, the eviction is
    /// still treated as part of it.
    pub(super) async fn node(&self, pod: &Pod, reads: &mut ReviewReads) -> Option<Arc<Node>> {
        let (name, cached) = (pod.spec.node_name.as_ref()?, self.context.stores.node_of(pod));
        if cached.as_deref().is_some_and(is_being_drained) {
            return cached;
        }
        let read = reads
            .of(format!("node {name}"), read_node(&self.clients.host, name))
            .await;
        // If the read has failed, look in the cache again: the cordon may have arrived there meanwhile.
        read.map_or_else(|| self.context.stores.node_of(pod), |found| found.map(Arc::new))
    }

    /// Whether the pod's request allows the eviction for a reason that no longer holds, and so must be replaced. Either the
    /// request let the pod go without a replacement, and the pod has since become its workload's last replica. Or the request
    /// ended as `Evicted` long ago, but the pod is alive, as after a restore from a backup.
    pub(super) fn is_outdated(&self, request: &EvictionRequest, pod: &Arc<Pod>, reads: &ReviewReads) -> bool {
        let (stores, now) = (&self.context.stores, self.context.clock.now());
        // `Self::pod` reads a supposedly evicted pod from kube-apiserver, but falls back to the cache if that fails. So the pod
        // is known to be alive only if no read has failed.
        let has_returned = reads.failed_read.is_none() && was_evicted_long_ago(request, now);
        request.aborted_at().is_none()
            && (has_returned
                || has_become_last(
                    stores,
                    request,
                    pod,
                    || self.workloads.protected_replicas(pod),
                    now,
                ))
    }

    /// Whether the eviction has to wait for the pod's interceptors. This does not consider the drain of the pod's node.
    pub(super) async fn verdict(
        &self,
        pod: &Arc<Pod>,
        request: Option<&EvictionRequest>,
        reads: &ReviewReads,
    ) -> InterceptorVerdict {
        if let Some(verdict) = request.and_then(by_request) {
            return verdict;
        }
        match self.predicted_verdict(pod, reads).await {
            verdict if verdict.is_in_doubt() && !self.may_be_protected(pod) => {
                InterceptorVerdict::Pass(PassReason::NoInterceptors)
            }
            verdict => verdict,
        }
    }

    async fn predicted_verdict(&self, pod: &Arc<Pod>, reads: &ReviewReads) -> InterceptorVerdict {
        let stores = &self.context.stores;
        let verdict = self.declared_verdict(pod, reads).await;
        if !matches!(verdict, InterceptorVerdict::Pass(_)) || !stores.may_lack_owners() {
            return verdict;
        }
        let Err(cause) = self.fetch_owners(pod, reads).await else {
            self.failed_owner_reads.clear(pod.uid());
            return self.declared_verdict(pod, reads).await;
        };
        let now = self.context.clock.now();
        if now.duration_since(self.failed_owner_reads.record(pod.uid(), &cause, now)) < FAIL_OPEN_TIMEOUT {
            return InterceptorVerdict::Reject(format!("its owner cannot be read: {cause}"));
        }
        verdict
    }

    /// Reads the pod's owners that the caches lack. A slow read continues in the background if a permit is free, so that the next
    /// eviction attempt can use its result.
    async fn fetch_owners(&self, pod: &Arc<Pod>, reads: &ReviewReads) -> Result<(), String> {
        let (context, host, pod) = (
            Arc::clone(&self.context),
            self.clients.host.clone(),
            Arc::clone(pod),
        );
        let mut read = Box::pin(async move { context.stores.fetch_owners(&host, &pod).await });
        let ended = timeout_at(reads.until, &mut read).await;
        if ended.is_err()
            && let Ok(permit) = Arc::clone(&self.owner_reads).try_acquire_owned()
        {
            tokio::spawn(async move { drop((read.await, permit)) });
        }
        ended
            .unwrap_or(Err(Error::Timeout(READ_TIMEOUT)))
            .map(drop)
            .map_err(|error| error.to_string())
    }

    async fn declared_verdict(&self, pod: &Arc<Pod>, reads: &ReviewReads) -> InterceptorVerdict {
        let stores = &self.context.stores;
        let declared = Box::pin(self.lookup.predict(stores, &self.clients.host, pod));
        let declared = timeout_at(reads.until, declared).await;
        let declared = declared
            .ok()
            .and_then(Result::ok)
            .unwrap_or(PredictedInterceptors::Unknown);
        let verdict = by_prediction(declared, |name| self.workloads.skip(name, pod));
        match verdict {
            InterceptorVerdict::Pass(_) if stores.awaits_list_of_owner(pod) => InterceptorVerdict::Reject(
                "it is not known yet whether it gets a replacement first".to_owned(),
            ),
            verdict => verdict,
        }
    }

    /// The first of these pods whose eviction would have to wait, for its interceptors or for other pods to leave its node first.
    pub(super) async fn first_waiting(&self, pods: Vec<Arc<Pod>>, reads: &ReviewReads) -> Option<Arc<Pod>> {
        for pod in pods {
            let request = self.context.stores.request_of(&pod);
            let deadlines = request
                .as_deref()
                .filter(|one| !one.is_finished())
                .and_then(DrainDeadlines::of);
            if passes_anyway(&pod, None).is_none()
                && (deadlines.is_some_and(|deadlines| deadlines.stays_because.is_some())
                    || matches!(
                        self.verdict(&pod, request.as_deref(), reads).await,
                        InterceptorVerdict::Wait(_)
                    ))
            {
                return Some(pod);
            }
        }
        None
    }

    /// Answers 404 if the caller is retrying the eviction of an earlier pod of this name, unless the caller may now be draining
    /// the new pod's node. Otherwise returns `None`.
    pub(super) async fn answer_retry(
        &self,
        review: &EvictionReview,
        pod: Option<&Pod>,
        reads: &mut ReviewReads,
    ) -> Option<Reply> {
        let now = self.context.clock.now();
        if !self.retries.is_for_predecessor(review, pod.map(Pod::uid), now) {
            return None;
        }
        // Treat this as a new eviction if the new pod's node was cordoned, or tainted by Cluster Autoscaler, after the pod's
        // creation: the caller may now be draining that node. Still answer 404 for a pod that is younger than the cordon, because
        // that pod tolerates the cordon and would come back after every eviction.
        if let Some(pod) = pod
            && let Some(node) = self.node(pod, reads).await
            && is_cordoned_or_tainted_after(&node, timestamp(pod.metadata.creation_timestamp.as_ref()))
        {
            return None;
        }
        let message = format!(
            "pod {}/{} was evicted already; to evict a new pod of this name, give its UID as a precondition or wait a minute",
            review.namespace, review.pod
        );
        Some(("evicted", Answer::Gone { message }))
    }
}
