//! Reads what Karpenter knows about a node that it drains: the node's `NodeClaim`, and the Event of a spot interruption.
//!
//! All eviction reviews for a node share one read, which runs in the background and may outlast them. All nodes share one list of
//! Events.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use drydock_connect::objects::Api;
use drydock_drain::node_drain::NodeClaim;
use drydock_drain::node_drain::drainers::SPOT_INTERRUPTED;
use drydock_drain::text::times::timestamp;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, Node};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, timeout_at};

use crate::runtime::api::{Error, call};
use crate::runtime::sync::lock;

/// How long the result of a read is reused.
const READ_TTL: SignedDuration = SignedDuration::from_secs(2);
/// How long all nodes share one list of Events. To produce the list, kube-apiserver scans all Events of the namespace.
const EVENTS_TTL: SignedDuration = SignedDuration::from_secs(5);

/// The spot interruption Events, listed once by the first task that needs them. The list is empty if the Events cannot be read.
type SpotInterruptionEvents = Arc<OnceCell<Vec<Event>>>;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeClaimFacts {
    pub(super) claim: Option<NodeClaim>,
    pub(super) interrupted: Option<Timestamp>,
}

#[derive(Debug, Default)]
struct NodeClaimReadState {
    /// `None` until the first read has ended.
    known: Option<NodeClaimFacts>,
    began: Option<Timestamp>,
    is_reading: bool,
}

#[derive(Debug, Default)]
pub(super) struct NodeClaimReads {
    /// By the name of the node.
    nodes: Mutex<HashMap<String, watch::Sender<NodeClaimReadState>>>,
    /// The shared list of Events, and when its period of reuse began.
    spot_events: Mutex<(Timestamp, SpotInterruptionEvents)>,
}

impl NodeClaimReads {
    /// Starts a read if the last result is stale, and waits for it until `until`. Returns the latest result; `None` if the node's
    /// first read has not ended by then.
    pub(super) async fn of(
        &self,
        host: &Client,
        node: &Node,
        now: Timestamp,
        until: Instant,
    ) -> Option<NodeClaimFacts> {
        let state = lock(&self.nodes).entry(node.name_any()).or_default().clone();
        let mut changes = state.subscribe();
        let begins = state.send_if_modified(|state| {
            let is_due = !state.is_reading && state.began.is_none_or(|at| now.duration_since(at) >= READ_TTL);
            if is_due {
                (state.is_reading, state.began) = (true, Some(now));
            }
            is_due
        });
        if begins {
            tokio::spawn(read(host.clone(), node.clone(), self.spot_events(now), state));
        }
        drop(timeout_at(until, changes.wait_for(|state| !state.is_reading)).await);
        changes.borrow().known
    }

    fn spot_events(&self, now: Timestamp) -> SpotInterruptionEvents {
        let mut shared = lock(&self.spot_events);
        if now.duration_since(shared.0).abs() >= EVENTS_TTL {
            *shared = (now, SpotInterruptionEvents::default());
        }
        Arc::clone(&shared.1)
    }

    /// Drops the state of a node whose drain has ended.
    pub(super) fn forget(&self, node: &str) {
        lock(&self.nodes).remove(node);
    }
}

/// Reads the node's `NodeClaim` and spot interruption into `state`. A read that fails keeps the earlier value.
async fn read(
    host: Client,
    node: Node,
    spot_events: SpotInterruptionEvents,
    state: watch::Sender<NodeClaimReadState>,
) {
    let (claim, interrupted) = tokio::join!(
        Box::pin(read_node_claim(&host, &node)),
        Box::pin(interruption(&host, &node, &spot_events))
    );
    let warn = |error: &Error| tracing::warn!(node = node.name_any(), %error, "cannot read why Karpenter drains a node");
    state.send_modify(|state| {
        let known = state.known.get_or_insert_default();
        known.claim = claim.inspect_err(warn).ok().flatten().or(known.claim);
        known.interrupted = known.interrupted.or(interrupted);
        state.is_reading = false;
    });
}

async fn read_node_claim(host: &Client, node: &Node) -> Result<Option<NodeClaim>, Error> {
    let Some(name) = NodeClaim::name_on(node) else {
        return Ok(None);
    };
    let kind = GroupVersionKind::gvk("karpenter.sh", "v1", "NodeClaim");
    let kind = ApiResource::from_gvk_with_plural(&kind, "nodeclaims");
    let claims: Api<DynamicObject> = Api::all_with(host.clone(), &kind);
    let claim = call(claims.get_opt(name)).await?;
    Ok(claim.map(|claim| NodeClaim::of(&json!(claim))))
}

/// Lists the spot interruption Events.
///
/// client-go records Events about cluster-scoped objects, such as nodes, in the namespace `default`.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/client-go/tools/record/event.go>
async fn list_spot_events(host: &Client) -> Vec<Event> {
    let fields = format!("involvedObject.kind=Node,reason={SPOT_INTERRUPTED}");
    let events: Api<Event> = Api::namespaced(host.clone(), "default");
    match call(events.list(&ListParams::default().fields(&fields))).await {
        Ok(list) => list.items,
        Err(error) => {
            tracing::warn!(%error, "cannot read which of Karpenter's nodes have a spot notice");
            Vec::new()
        }
    }
}

/// When Karpenter first reported a spot interruption for the node; `None` if no such Event is found, or the node is labeled with
/// another capacity type than `spot`.
async fn interruption(host: &Client, node: &Node, spot_events: &SpotInterruptionEvents) -> Option<Timestamp> {
    let capacity = node.labels().get("karpenter.sh/capacity-type");
    if capacity.is_some_and(|capacity| capacity != "spot") {
        return None;
    }
    // Compare the UID too, since the node may have the name of an earlier node.
    let is_about_node = |event: &&Event| {
        let (about, name) = (&event.involved_object, &node.metadata.name);
        about.name == *name && (about.uid.is_none() || about.uid == node.metadata.uid || about.uid == *name)
    };
    let events = spot_events.get_or_init(|| list_spot_events(host)).await;
    let times = events.iter().filter(is_about_node).filter_map(|event| {
        timestamp(event.first_timestamp.as_ref()).or(timestamp(event.metadata.creation_timestamp.as_ref()))
    });
    times.min()
}
