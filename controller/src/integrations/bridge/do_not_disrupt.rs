//! While drydock-apiserver is unavailable, removes Karpenter's `do-not-disrupt` annotation from the pods that Drydock has put it
//! on. Drydock sets it during a *surge*, which starts a pod's replacement before its eviction.
//!
//! Karpenter does not try to evict a pod with that annotation, so Drydock's controller has to evict it. During an outage the
//! controller cannot do that. So every controller replica removes the annotation when the bridge (our eviction webhook) would
//! stop rejecting the pod's eviction. That is decided as if Karpenter had been retrying since the outage began.

use std::sync::Arc;

use drydock_connect::objects::Api;
use drydock_drain::autoscalers::karpenter;
use drydock_drain::node_drain::deadlines;
use drydock_drain::node_drain::drainer_of;
use drydock_drain::node_drain::drainers::RetryBehavior;
use futures_util::{StreamExt, stream};
use kube::ResourceExt;
use serde_json::json;

use super::decide::{OutageDecision, decide_in_outage};
use super::outages::server::ServerOutage;
use super::verdict::{InterceptorVerdict, by_request};
use super::{Bridge, replicas};
use crate::cache::pod::Pod;
use crate::runtime::api::merge_patch;

const CONCURRENT_PATCHES: usize = 8;

impl Bridge {
    /// On the nodes that Karpenter drains, removes Drydock's annotation from each pod whose eviction the bridge would now allow
    /// despite the outage. A patch that fails is retried by the next call.
    pub(super) async fn release_annotated_pods(&self) {
        let Some(outage) = self.server.outage_without_reviews() else {
            return;
        };
        let stores = &self.context.stores;
        let mut nodes = stores.nodes_out_of_service();
        nodes.retain(|node| {
            drainer_of(node).is_some_and(|drainer| drainer.retries == RetryBehavior::UnlessDoNotDisrupt)
        });
        let mut pods: Vec<_> = nodes
            .iter()
            .flat_map(|node| stores.pods_on(&node.name_any()))
            .collect();
        pods.retain(|pod| {
            karpenter::has_own_do_not_disrupt(&pod.metadata)
                && !pod.is_terminating()
                && !self.is_blocked_by_outage(pod, &outage)
        });
        let removals =
            stream::iter(pods).for_each_concurrent(CONCURRENT_PATCHES, |pod| self.remove_do_not_disrupt(pod));
        Box::pin(removals).await;
    }

    /// Whether the outage would make the bridge reject the pod's eviction.
    fn is_blocked_by_outage(&self, pod: &Pod, outage: &ServerOutage) -> bool {
        let (stores, now) = (&self.context.stores, self.context.clock.now());
        let request = stores.request_of(pod);
        let is_replaced = match request.as_deref().and_then(by_request) {
            Some(InterceptorVerdict::Pass(_)) => true,
            Some(InterceptorVerdict::Wait(wait)) => {
                wait.is_only_for_workload() && replicas::is_replaced(stores, pod, now)
            }
            _ => false,
        };
        let is_due = request
            .as_deref()
            .and_then(deadlines::deadline)
            .is_some_and(|at| at <= now);
        !is_due && decide_in_outage(outage, pod.namespace(), is_replaced) == OutageDecision::Wait
    }

    async fn remove_do_not_disrupt(&self, pod: Arc<Pod>) {
        let metadata = &pod.metadata;
        let patch = json!({"metadata": {
            "resourceVersion": metadata.resource_version, "annotations": karpenter::restore_do_not_disrupt(metadata),
        }});
        let pods = Api::<Pod>::namespaced(self.clients.host.clone(), pod.namespace());
        if let Err(error) = merge_patch(&pods, pod.name(), &patch).await
            && !error.is_conflict()
            && !error.is_not_found()
        {
            tracing::warn!(namespace = pod.namespace(), pod = pod.name(), %error, "cannot remove the annotation karpenter.sh/do-not-disrupt");
        }
    }
}
