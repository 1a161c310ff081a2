//! Maintains the node label that keeps drydock-controller's pods off a node that another program drains. Drydock's installer
//! maintains the label too, by the same rule, but an installation from the plain manifests has no installer.

use std::sync::Arc;

use drydock_connect::objects::Api;
use drydock_drain::node_drain::cordoned_label::correction;
use drydock_drain::nodes::CORDONED_LABEL;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use crate::cache::context::Context;
use crate::cache::related::is_controller;
use crate::registry::Registry;
use crate::runtime::api::merge_patch;
use crate::runtime::work_queue::Outcome;

const WORKERS: usize = 2;

/// Adds the handlers and the workers.
pub(crate) fn register(registry: &mut Registry) {
    let context = Arc::clone(&registry.context);
    let nodes = context.stores.nodes.clone();
    let queue = registry.queue("cordonedlabels", move |name: &String| {
        nodes.get("", name).is_none()
    });
    let wrong = Arc::clone(&queue);
    registry.informers.nodes.add_handler(move |change| {
        if let Some(node) = change.new.as_ref().filter(|node| correction(node).is_some()) {
            wrong.add(node.name_any());
        }
    });
    let (wrong, nodes) = (Arc::clone(&queue), context.stores.nodes.clone());
    registry.informers.pods.add_handler(move |change| {
        if change.old.is_none() && change.new.as_deref().is_some_and(is_controller) {
            for node in nodes.all().iter().filter(|node| correction(node).is_some()) {
                wrong.add(node.name_any());
            }
        }
    });
    registry.workers(WORKERS, queue, context, |context, name| async move {
        Box::pin(reconcile(&context, &name)).await
    });
}

async fn reconcile(context: &Context, name: &str) -> Outcome {
    let stores = &context.stores;
    // Add the label only if drydock-controller has a pod in this cluster. A controller that runs outside the cluster has no use
    // for the label. A process that is still running after an uninstall must not restore the label either.
    let may_change = |node: &Arc<Node>| node.labels().contains_key(CORDONED_LABEL) || stores.has_controller();
    let node = stores.nodes.get("", name).filter(may_change);
    let Some(patch) = node.and_then(|node| correction(&node)) else {
        return Outcome::Wait(None);
    };
    match merge_patch(&Api::<Node>::all(context.clients.host.clone()), name, &patch).await {
        Ok(_) => Outcome::Wait(None),
        Err(error) => {
            if !error.is_conflict() && !error.is_not_found() {
                tracing::warn!(node = name, %error, "cannot label a drained node");
            }
            Outcome::Retry
        }
    }
}
