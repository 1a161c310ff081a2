//! Keeps Drydock working while another program drains its node: a single server leaves last. A webhook of its own sends the
//! evictions of that pod.

use std::iter::repeat;
use std::sync::Arc;

use drydock_drain::node_drain::terms::Terms;
use drydock_drain::node_drain::{Notice, is_being_drained};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::deadline::{before_limit, before_shutdown, grace_period, margin};
use super::drains::Drain;
use super::observe::Reads;
use super::review::Answer;
use super::verdict::passes_anyway;
use super::{Bridge, Eviction, Reply, later, name_of};
use crate::cache::pod::Pod;
use crate::cache::related::CONTROLLER;
use crate::cache::server_pods::{SERVER, component};
use crate::last_checks::held::{LONGEST_STAY, STAY_UNASKED, can_start, has_returned, is_stuck};

impl Bridge {
    /// The answer for a pod of Drydock. It never requests anything.
    pub(super) async fn answer_own(&self, eviction: &Eviction<'_>, mut reads: Reads) -> Reply {
        let Eviction { review, pod, .. } = *eviction;
        let passed = ("own_pod", Answer::Allow { warning: None });
        if review.is_dry_run || component(pod) != Some(SERVER) || !pod.is_ready() {
            return passed;
        }
        let node = self.node(pod, &mut reads).await;
        let drain = match &node {
            Some(node) => self.drain(eviction, node, Some(&mut reads)).await,
            None => None,
        };
        if let Some(later) = self.doubt(review, &reads) {
            return later;
        }
        let grace = grace_period(pod, review.grace_period_seconds);
        let Some((since, latest)) = drain.as_ref().and_then(|drain| stay(drain, grace)) else {
            return passed;
        };
        let (asked, unasked) = self.dependents(pod);
        let briefly = since
            .checked_add(STAY_UNASKED)
            .map_or(latest, |at| at.min(latest));
        for (pods, until) in [(asked, latest), (unasked, briefly)] {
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
                return ("server_needed", later(&message));
            }
        }
        passed
    }

    /// The pods on nodes that are being drained that may need the server to leave safely: those that a drainer is waiting for, and
    /// the others.
    fn dependents(&self, server: &Pod) -> (Vec<Arc<Pod>>, Vec<Arc<Pod>>) {
        let stores = &self.context.stores;
        let is_controller =
            |pod: &Pod| pod.namespace() == server.namespace() && component(pod) == Some(CONTROLLER);
        // The PDB of the controllers waits for a replacement, which becomes ready only with the server.
        let mut replacements = stores.pods.in_namespace(server.namespace());
        replacements.retain(|pod| is_controller(pod) && !pod.is_terminal() && !pod.is_ready());
        let is_controller_moving = replacements
            .iter()
            .any(|pod| pod.is_terminating() || can_start(pod));
        let is_controller_stuck = !replacements.is_empty() && !is_controller_moving;
        let (mut asked, mut unasked) = (Vec::new(), Vec::new());
        let is_beside = |node: &Node| node.metadata.name == server.spec.node_name;
        let drained = stores.nodes_out_of_service().into_iter();
        let nodes = drained
            .filter(|node| !is_beside(node) && is_being_drained(node))
            .chain(self.context.stores.node_of(server));
        let pods = nodes.flat_map(|node| stores.pods_on(&node.name_any()).into_iter().zip(repeat(node)));
        for (pod, node) in pods.filter(|(pod, _)| passes_anyway(pod, None).is_none()) {
            let is_beside = is_beside(&node);
            let request = stores.open_request_of(&pod);
            let is_asked = if pod.namespace() == server.namespace() {
                // A drainer may cordon many nodes, and begin with the next only when this one is empty.
                let is_evicted = is_beside || self.has_recent_attempt(&node);
                let may_move = is_evicted && !is_controller_stuck && !has_returned(&pod, &node);
                if !is_controller(&pod) || !pod.is_ready() || !may_move {
                    continue;
                }
                is_controller_moving
            } else if let Some(request) = request {
                if is_stuck(stores, &request, &pod, self.context.clock.now()) {
                    continue;
                }
                // A maintenance of another node only pauses while the server moves, and a drainer that has stopped needs nothing.
                let is_under_way = |terms: Terms| terms.asks_once || self.has_recent_attempt(&node);
                is_beside || Terms::of(&request).is_some_and(is_under_way)
            } else if self.writer.is_writing(pod.uid()) {
                true
            } else if pod.is_daemon_set_pod() || has_returned(&pod, &node) {
                continue;
            } else {
                false
            };
            if is_asked { &mut asked } else { &mut unasked }.push(pod);
        }
        (asked, unasked)
    }
}

/// Since when the server's drainer waits, and when the server goes at the latest. `None` lets it go at once: its drainer does not
/// retry, or nothing would end the wait.
fn stay(drain: &Drain, grace: SignedDuration) -> Option<(Timestamp, Timestamp)> {
    let since = drain.first_attempt.filter(|_| drain.unprotected_by.is_none())?;
    let latest = match drain.of_node.limit {
        // One margin later than the last of the other pods.
        Some(limit) => before_limit(limit, grace.saturating_sub(margin(limit))),
        None => since.checked_add(LONGEST_STAY).ok()?,
    };
    Some(match drain.of_node.notice {
        Some(Notice::Announced(notice) | Notice::Guessed(notice)) => {
            (since, latest.min(before_shutdown(notice, grace)))
        }
        None => (since, latest),
    })
}
