//! Keeps Cluster Autoscaler from adding nodes for the pods of a node that it is removing.
//!
//! The autoscaler counts such pods as pending until they terminate. So while a pod on that node has an unfinished
//! EvictionRequest that [may delay the autoscaler's eviction](may_delay_others), Drydock annotates the pod with a [very long
//! scale-up delay](scale_up_delay). DaemonSet pods, terminating pods and finished pods are left alone.
//!
//! The delay is not limited to pods whose replacement starts before their eviction, since the autoscaler may fail to find
//! capacity for any pod of the node.

use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::autoscalers::scale_up_delay;
use drydock_drain::node_drain::drainer_of;
use drydock_drain::node_drain::drainers::CLUSTER_AUTOSCALER;
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::integrations::lookup::may_delay_others;
use crate::registry::{Register, Registry};
use crate::runtime::api::merge_patch;
use crate::runtime::informer::{ObjectKey, key_of};
use crate::runtime::work_queue::Outcome;

const WORKERS: usize = 4;

/// This integration has no flags: it raises delays only on nodes that the autoscaler is removing.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let pods = context.stores.pods.clone();
        let queue = registry.queue("scaleupdelays", move |key: &ObjectKey| {
            pods.get(&key.0, &key.1).is_none()
        });
        let stores = context.stores.clone();
        let check = Arc::new({
            let (stores, queue) = (stores.clone(), Arc::clone(&queue));
            move |pod: &Pod| {
                if correction(&stores, pod).is_some() {
                    queue.add(key_of(pod));
                }
            }
        });
        let check_pod = Arc::clone(&check);
        registry.informers.pods.add_handler(move |change| {
            if let Some(pod) = &change.new {
                check_pod(pod);
            }
        });
        let (check_pod, pods) = (Arc::clone(&check), stores.pods.clone());
        registry.informers.requests.add_handler(move |change| {
            let target = |request: &Arc<EvictionRequest>| {
                pods.get(
                    request.metadata.namespace.as_ref()?,
                    &request.spec.target.pod.as_ref()?.name,
                )
            };
            if let Some(pod) = change.latest().and_then(target) {
                check_pod(&pod);
            }
        });
        registry.informers.nodes.add_handler(move |change| {
            let [before, after] =
                [&change.old, &change.new].map(|node| node.as_deref().is_some_and(is_scaled_down));
            if let Some(node) = change.latest().filter(|_| before != after) {
                for pod in &stores.pods_on(node.metadata.name.as_deref().unwrap_or_default()) {
                    check(pod);
                }
            }
        });
        registry.workers(WORKERS, queue, context, |context, key| async move {
            Box::pin(reconcile(&context, key)).await
        });
    }
}

fn is_scaled_down(node: &Node) -> bool {
    drainer_of(node) == Some(&CLUSTER_AUTOSCALER)
}

/// The patch that raises the pod's scale-up delay or restores the original one; `None` if the pod needs no patch.
fn correction(stores: &Stores, pod: &Pod) -> Option<Value> {
    if pod.is_terminating() || pod.is_terminal() || pod.is_daemon_set_pod() || pod.spec.node_name.is_none() {
        return None;
    }
    let node = stores.node_of(pod);
    let is_wanted = node.as_deref().is_some_and(is_scaled_down)
        && stores
            .open_request_of(pod)
            .is_some_and(|request| may_delay_others(&request));
    match (scale_up_delay::is_raised(&pod.metadata), is_wanted) {
        (false, true) => Some(scale_up_delay::raise(&pod.metadata)),
        (true, false) => Some(scale_up_delay::restore(&pod.metadata)),
        _ => None,
    }
}

async fn reconcile(context: &Context, (namespace, name): ObjectKey) -> Outcome {
    let pod = context.stores.pods.get(&namespace, &name);
    let Some(patch) = pod.and_then(|pod| correction(&context.stores, &pod)) else {
        return Outcome::Wait(None);
    };
    let pods = Api::<Pod>::namespaced(context.clients.host.clone(), &namespace);
    match merge_patch(&pods, &name, &patch).await {
        Ok(_) => Outcome::Wait(None),
        Err(error) => {
            if !error.is_conflict() && !error.is_not_found() {
                tracing::warn!(namespace, name, %error, "cannot set a pod's delay for Cluster Autoscaler");
            }
            Outcome::Retry
        }
    }
}
