//! Keeps Drydock working while another program (a *drainer*) drains its node: if drydock-apiserver (the *server*) has a single
//! pod, that pod's eviction waits, for a limited time, for the pods that need the server in order to leave. A separate webhook
//! configuration sends the server pod's evictions to the bridge, our eviction webhook.

use std::iter::repeat;
use std::sync::Arc;

use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::node_drain::{ShutdownNotice, is_being_drained};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::deadline::{before_limit, before_shutdown, grace_period, margin};
use super::drains::BridgedDrain;
use super::observe::ReviewReads;
use super::review::{Answer, retry_later};
use super::verdict::passes_anyway;
use super::{Bridge, Reply, ReviewedEviction, name_of};
use crate::cache::pod::Pod;
use crate::cache::related::CONTROLLER;
use crate::cache::server_pods::{SERVER, component};
use crate::last_checks::worth_waiting::{
    LONGEST_EVICTION_DELAY, WAIT_FOR_UNREQUESTED, can_start, is_stuck, was_scheduled_despite_cordon,
};

impl Bridge {
    /// Answers the eviction of one of Drydock's own pods. It never writes an EvictionRequest.
    pub(super) async fn answer_own_pod(
        &self,
        eviction: &ReviewedEviction<'_>,
        mut reads: ReviewReads,
    ) -> Reply {
        let ReviewedEviction { review, pod, .. } = *eviction;
        let passed = ("own_pod", Answer::Allow { warning: None });
        if review.is_dry_run || component(pod) != Some(SERVER) || !pod.is_ready() {
            return passed;
        }
        let node = self.node(pod, &mut reads).await;
        let drain = match &node {
            Some(node) => self.drain(eviction, node, Some(&mut reads)).await,
            None => None,
        };
        if let Some(later) = self.reject_after_failed_read(review, &reads) {
            return later;
        }
        let grace = grace_period(pod, review.grace_period_seconds);
        let Some((since, latest)) = drain.as_ref().and_then(|drain| server_wait_window(drain, grace)) else {
            return passed;
        };
        let (requested, unrequested) = self.dependents(pod);
        let briefly = since
            .checked_add(WAIT_FOR_UNREQUESTED)
            .map_or(latest, |at| at.min(latest));
        for (pods, until) in [(requested, latest), (unrequested, briefly)] {
            if self.context.clock.now() >= until {
                break;
            }
            let is_controller = |other: &&Arc<Pod>| other.namespace() == pod.namespace();
            let dependent = match pods.iter().find(is_controller).cloned() {
                Some(controller) => Some(controller),
                None => self.first_waiting(pods, &reads).await,
            };
            if let Some(dependent) = dependent {
                let name = name_of(&dependent);
                let message = format!("Drydock's server is waiting for {name} to be evicted first");
                return ("server_needed", retry_later(&message));
            }
        }
        passed
    }

    /// The pods on draining nodes that may need drydock-apiserver in order to leave safely. The first list has the pods whose
    /// eviction is under way. The second has the rest, for which the server waits only briefly.
    fn dependents(&self, server: &Pod) -> (Vec<Arc<Pod>>, Vec<Arc<Pod>>) {
        let stores = &self.context.stores;
        let is_controller =
            |pod: &Pod| pod.namespace() == server.namespace() && component(pod) == Some(CONTROLLER);
        // Check whether a controller pod is being replaced. The controllers' PDB blocks the eviction of the next controller pod
        // until the replacement is ready, and the replacement can become ready only while drydock-apiserver runs.
        let mut replacements = stores.pods.in_namespace(server.namespace());
        replacements.retain(|pod| is_controller(pod) && !pod.is_terminal() && !pod.is_ready());
        let is_controller_moving = replacements
            .iter()
            .any(|pod| pod.is_terminating() || can_start(pod));
        let is_controller_stuck = !replacements.is_empty() && !is_controller_moving;
        let (mut requested, mut unrequested) = (Vec::new(), Vec::new());
        let is_server_node = |node: &Node| node.metadata.name == server.spec.node_name;
        let drained = stores.nodes_out_of_service().into_iter();
        let nodes = drained
            .filter(|node| !is_server_node(node) && is_being_drained(node))
            .chain(self.context.stores.node_of(server));
        let pods = nodes.flat_map(|node| stores.pods_on(&node.name_any()).into_iter().zip(repeat(node)));
        for (pod, node) in pods.filter(|(pod, _)| passes_anyway(pod, None).is_none()) {
            let is_server_node = is_server_node(&node);
            let request = stores.open_request_of(&pod);
            let is_requested = if pod.namespace() == server.namespace() {
                // A controller pod on another node counts only while that node's drainer is active. A drainer may cordon many
                // nodes, and begin to drain the next only when the server's node is empty. The server and that drainer would then
                // wait for each other.
                let is_node_draining = is_server_node || self.has_recent_attempt(&node);
                let may_move =
                    is_node_draining && !is_controller_stuck && !was_scheduled_despite_cordon(&pod, &node);
                if !is_controller(&pod) || !pod.is_ready() || !may_move {
                    continue;
                }
                is_controller_moving
            } else if let Some(request) = request {
                if is_stuck(stores, &request, &pod, self.context.clock.now()) {
                    continue;
                }
                // A pod on another node counts as `requested` only if its drainer has recently attempted an eviction there, or
                // might never retry. A drainer that has stopped retrying does not need the server. Other requesters, such as a
                // NodeMaintenance, merely pause while the server moves.
                let is_under_way =
                    |deadlines: DrainDeadlines| deadlines.asks_once || self.has_recent_attempt(&node);
                is_server_node || DrainDeadlines::of(&request).is_some_and(is_under_way)
            } else if self.writer.is_writing(pod.uid()) {
                true
            } else if pod.is_daemon_set_pod() || was_scheduled_despite_cordon(&pod, &node) {
                continue;
            } else {
                false
            };
            if is_requested {
                &mut requested
            } else {
                &mut unrequested
            }
            .push(pod);
        }
        (requested, unrequested)
    }
}

/// Returns when the drain of the server's node began, and when the server's eviction is admitted at the latest. `None` admits it
/// at once: either the drainer does not retry, or the start of the drain is not recorded, so that nothing would end the wait.
fn server_wait_window(drain: &BridgedDrain, grace: SignedDuration) -> Option<(Timestamp, Timestamp)> {
    let since = drain.first_attempt.filter(|_| drain.unprotected_by.is_none())?;
    let latest = match drain.of_node.limit {
        // Reserve only the server's grace period, without the safety margin that the other pods' deadlines include, so that the
        // server can stay longer than they do.
        Some(limit) => before_limit(limit, grace.saturating_sub(margin(limit))),
        None => since.checked_add(LONGEST_EVICTION_DELAY).ok()?,
    };
    Some(match drain.of_node.notice {
        Some(ShutdownNotice::Announced(notice) | ShutdownNotice::Guessed(notice)) => {
            (since, latest.min(before_shutdown(notice, grace)))
        }
        None => (since, latest),
    })
}
