//! Reports the pods that another program's drain has to remove, and that have no EvictionRequest. The bridge (our eviction
//! webhook) admits such a pod's eviction, and never learns whether a PDB then rejects it. So this works from the caches, and adds
//! nothing to a review.

use std::sync::Arc;
use std::time::Duration;

use drydock_drain::budgets::{self, EvictionHealth};
use drydock_drain::node_drain::{DeadlineSetting, DrainActivity, OtherDrain, RemainingPods};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use tokio::time::{Instant, sleep};

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::integrations::bridge::Bridge;
use crate::integrations::bridge::observe::ReviewReads;
use crate::registry::Registry;
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::metrics::Counts;

/// How often the leader looks for pods that a PDB blocks.
const INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn register(
    registry: &mut Registry,
    bridge: Option<Arc<Bridge>>,
    deadline: Option<DeadlineSetting>,
) {
    let context = &registry.context;
    // The metrics are part of the context, so they must not keep it alive.
    let counted = Arc::downgrade(context);
    context
        .metrics
        .add_counts(move || Vec::from_iter(counted.upgrade().map(|context| counts(&context, deadline))));
    let Some(bridge) = bridge else { return };
    registry.while_leading(move |cancel| async move {
        while cancel.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
            cancel
                .run_until_cancelled(Box::pin(bridge.warn_of_blocked_pods()))
                .await;
        }
    });
}

/// What another program is doing to the node, and the pods that have yet to leave it.
fn activity(
    context: &Context,
    node: &Node,
    deadline: Option<DeadlineSetting>,
) -> Option<(DrainActivity, Vec<Arc<Pod>>)> {
    let mut pods = context.stores.pods_on(&node.name_any());
    pods.retain(|pod| !pod.is_daemon_set_pod() && !pod.is_mirror() && !pod.is_terminal());
    let remaining = RemainingPods::of(&pods, |pod| pod.is_terminating(), |_| false);
    let drain = OtherDrain::of(node, Some(remaining), deadline, context.clock.now())?;
    Some((drain.activity, pods))
}

pub(crate) fn counts(context: &Context, deadline: Option<DeadlineSetting>) -> Counts {
    let mut counts = Counts::new(
        "eviction_bridge_remaining_pods",
        "node",
        "Pods without an unfinished eviction request on nodes that another program is draining",
    );
    for node in context.stores.nodes_out_of_service() {
        // Count through what may be a pause, or the alert's hour would start anew with each attempt.
        if let Some((activity, pods)) = activity(context, &node, deadline)
            && (activity.is_draining() || activity == DrainActivity::Stopped { may_resume: true })
        {
            for _ in pods
                .iter()
                .filter(|pod| context.stores.open_request_of(pod).is_none())
            {
                counts.count(&node.name_any());
            }
        }
    }
    counts
}

impl Bridge {
    /// Publishes an Event for each pod that only its PDB keeps on a node that another program is draining.
    pub(crate) async fn warn_of_blocked_pods(&self) {
        if self.context.stores.unwatched_budgets().is_some() {
            return;
        }
        for node in self.context.stores.nodes_out_of_service() {
            let drain = activity(&self.context, &node, self.options.deadline);
            let drain = drain.filter(|(activity, _)| activity.is_draining());
            for pod in drain.map_or_default(|(_, pods)| pods) {
                self.warn_if_blocked(pod).await;
            }
        }
    }

    async fn warn_if_blocked(&self, pod: Arc<Pod>) {
        let selecting = self.context.stores.budgets_of(&pod);
        let selecting: Vec<_> = selecting.iter().map(Arc::as_ref).collect();
        let health = EvictionHealth::new(pod.status.phase.as_deref(), pod.is_terminating(), pod.is_ready());
        let Some(reason) = budgets::rejection(health, &selecting) else {
            return;
        };
        // Skip a pod that would first get a surge or a hook, after which its PDB may allow the eviction.
        let reads = ReviewReads::since(Instant::now());
        if self.first_waiting(vec![Arc::clone(&pod)], &reads).await.is_some() {
            return;
        }
        let note = format!(
            "The pod blocks another program's drain of its node. {}",
            budgets::describe_all(&selecting)
        );
        // The controller of EvictionRequests uses the same reason and cause, so a pod does not get the Event from both.
        let warning = EventContent::warning("EvictionBlocked", "Evict", note);
        let events = &self.context.events;
        events.publish_per_cause(&object_reference(&*pod), reason.as_str(), warning);
    }
}
