//! Finds out whether a node autoscaler is adding a node for an unschedulable pod. If so, a *surge* (a replacement that starts
//! before a pod is evicted) keeps waiting instead of being aborted.
//!
//! Autoscalers report that only in Events, and not for every pod: Karpenter rate-limits its Events, and Cluster Autoscaler
//! publishes none for a pod that fits on a node that it has already ordered. So where an autoscaler is active, a node is assumed
//! to come unless the autoscaler has refused the pod. Events are not watched, but listed when a surge is about to be aborted.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use drydock_connect::objects::Api;
use drydock_drain::autoscalers::karpenter::node_pool;
use drydock_drain::node_drain::is_being_drained;
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, Node};
use kube::Client;
use kube::api::ListParams;
use tokio::sync::OnceCell;

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::is_ready;
use crate::runtime::api::for_each_listed;
use crate::runtime::sync::lock;

/// How long a new node may take to join the cluster. The value matches the default of Cluster Autoscaler's
/// `--max-node-provision-time`, and Karpenter's timeout for a node's registration.
const JOIN_TIME: SignedDuration = SignedDuration::from_mins(15);
/// How long the workloads of one interceptor share the result of one list of Events. The list is expensive, since kube-apiserver
/// scans all Events for it.
const SHARED_FOR: SignedDuration = SignedDuration::from_secs(5);
/// How long a detected scale-up is trusted. The Events are then read again, since the autoscaler may have given up.
const TRUSTED_FOR: SignedDuration = SignedDuration::from_secs(30);
/// A field selector that excludes most Events. It filters by source, because a field selector cannot match one of several
/// reasons.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/event/strategy.go>
const SELECTOR: &str = "involvedObject.kind=Pod,source!=kubelet,source!=default-scheduler";

/// What an autoscaler says about a pod. If two Events have the same timestamp, `ScaleUp` wins, so that the surge keeps waiting in
/// case of doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AutoscalerDecision {
    Refusal,
    ScaleUp,
}

impl AutoscalerDecision {
    fn of(event: &Event) -> Option<Self> {
        // Schedulers use the reason `FailedScheduling` too, so check that the Event's source is Karpenter. Managed offerings run
        // Karpenter under other names, so also accept Karpenter's message.
        let is_by_karpenter = || {
            let source = event
                .source
                .as_ref()
                .and_then(|source| source.component.as_deref());
            source.or(event.reporting_component.as_deref()) == Some("karpenter")
                || event
                    .message
                    .as_ref()
                    .is_some_and(|text| text.starts_with("Failed to schedule pod,"))
        };
        // Karpenter also publishes `FailedScheduling` for errors in its simulation of a disruption. The message below means that
        // a node for the pod is starting, so count it as a scale-up.
        let has_a_node = || {
            let mut message = event.message.iter();
            message.any(|text| text.contains("would schedule against uninitialized"))
        };
        match event.reason.as_deref()? {
            "TriggeredScaleUp" | "Nominated" => Some(Self::ScaleUp),
            "NotTriggerScaleUp" => Some(Self::Refusal),
            "FailedScheduling" if has_a_node() => Some(Self::ScaleUp),
            "FailedScheduling" if is_by_karpenter() => Some(Self::Refusal),
            _ => None,
        }
    }
}

/// The decisions of autoscalers in the whole cluster.
#[derive(Debug, Default)]
struct AutoscalerDecisions {
    /// The latest decision about each pod, with its time, by the pod's UID.
    latest: HashMap<String, (Timestamp, AutoscalerDecision)>,
    last_scale_up: Option<Timestamp>,
}

impl AutoscalerDecisions {
    async fn read(host: &Client, now: Timestamp) -> Option<Self> {
        let (events, mut all) = (Api::<Event>::all(host.clone()), Self::default());
        let listed = for_each_listed(&events, ListParams::default().fields(SELECTOR), |event| {
            all.add(event, now);
        })
        .await;
        if let Err(error) = listed {
            tracing::warn!(%error, "cannot list events; assuming that a node autoscaler is adding a node");
            return None;
        }
        Some(all)
    }

    fn add(&mut self, event: Event, now: Timestamp) {
        let Some(decision) = AutoscalerDecision::of(&event) else {
            return;
        };
        let repeated = event.series.and_then(|series| series.last_observed_time);
        let last = event.last_timestamp.or(event.metadata.creation_timestamp);
        let time = repeated
            .map(|time| time.0)
            .or(last.map(|time| time.0))
            // Such a time would hide every later Event.
            .filter(|time| !times::is_far_future(*time, now))
            .unwrap_or_default();
        if decision == AutoscalerDecision::ScaleUp {
            self.last_scale_up = self.last_scale_up.max(Some(time));
        }
        if let Some(uid) = event.involved_object.uid {
            let latest = self.latest.entry(uid).or_insert((time, decision));
            *latest = (time, decision).max(*latest);
        }
    }

    /// Whether a node is coming for the pod with this UID. `is_expected` says whether the cluster's nodes suggest that an
    /// autoscaler is active. It matters only if no autoscaler has published a decision about the pod.
    fn is_node_coming(&self, uid: &str, is_expected: bool, now: Timestamp) -> bool {
        match self.latest.get(uid) {
            Some((_, decision)) => *decision == AutoscalerDecision::ScaleUp,
            None => is_expected || self.last_scale_up.is_some_and(|time| is_recent(time, now)),
        }
    }
}

fn is_recent(time: Timestamp, now: Timestamp) -> bool {
    times::is_recent(time, now, JOIN_TIME)
}

fn is_starting(node: &Node, now: Timestamp) -> bool {
    let created = node.metadata.creation_timestamp.as_ref();
    !is_ready(node) && !is_being_drained(node) && created.is_some_and(|time| is_recent(time.0, now))
}

/// The unschedulable pods of a workload for which a node is on its way.
#[derive(Debug, Clone, Default)]
pub(super) struct ScaleUps {
    uids: HashSet<String>,
    time: Timestamp,
}

impl ScaleUps {
    pub(super) fn include(&self, uid: &str, now: Timestamp) -> bool {
        self.uids.contains(uid) && now.duration_since(self.time) < TRUSTED_FOR
    }
}

/// A shared list call for Events, which may still be in progress. Its result is `None` if the Events cannot be read.
type SharedEventList = Arc<OnceCell<Option<AutoscalerDecisions>>>;

#[derive(Debug, Default)]
pub(super) struct NodeAutoscalers {
    /// The latest list call, with the time at which it began.
    listing: Mutex<(Timestamp, SharedEventList)>,
}

impl NodeAutoscalers {
    /// Finds the workload's unschedulable pods for which a node is coming. If Events cannot be read, a node is assumed to come
    /// for each, so that the surge keeps waiting for the replacement.
    pub(super) async fn scale_ups(&self, context: &Context, pods: &HashMap<String, Arc<Pod>>) -> ScaleUps {
        let unschedulable = pods.values().filter(|pod| pod.unschedulable().is_some());
        let mut uids: HashSet<_> = unschedulable.map(|pod| pod.uid().to_owned()).collect();
        if uids.is_empty() {
            return ScaleUps::default();
        }
        let listing = self.listing(context.clock.now());
        let decisions = listing
            .get_or_init(|| AutoscalerDecisions::read(&context.clients.host, context.clock.now()))
            .await;
        let (nodes, now) = (&context.stores.nodes, context.clock.now());
        if let Some(decisions) = decisions {
            let mut hosts = pods
                .values()
                .filter_map(|pod| nodes.get("", pod.spec.node_name.as_ref()?));
            let is_expected = hosts.any(|node| node_pool(&node).is_some())
                || context
                    .stores
                    .nodes_out_of_service()
                    .iter()
                    .any(|node| is_starting(node, now));
            uids.retain(|uid| decisions.is_node_coming(uid, is_expected, now));
        }
        ScaleUps { uids, time: now }
    }

    fn listing(&self, now: Timestamp) -> SharedEventList {
        let mut shared = lock(&self.listing);
        if now.duration_since(shared.0).abs() >= SHARED_FOR {
            *shared = (now, SharedEventList::default());
        }
        Arc::clone(&shared.1)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drydock_machinery::clock::ManualClock;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{Received, api_double, clock_at, context, empty_stores, failure, pod, typed};
    use crate::interceptors::workloads::model::fixtures::at;

    use crate::runtime::informer::Store;

    const NOW: i64 = 10_000;

    fn event(uid: &str, reason: &str, source: &str, age: i64) -> Value {
        json!({
            "metadata": {}, "involvedObject": {"uid": uid}, "reason": reason, "source": {"component": source},
            "lastTimestamp": at(NOW - age),
        })
    }

    /// A pod on the node `one`, and its unschedulable replacement `new`.
    fn pods() -> HashMap<String, Arc<Pod>> {
        let condition = json!({"type": "PodScheduled", "status": "False", "message": "No room."});
        let new = json!({"metadata": {"uid": "new"}, "spec": {"nodeName": null}, "status": {"conditions": [condition]}});
        let pods = [pod(&json!({})), pod(&new)];
        pods.map(|pod| (pod.uid().to_owned(), Arc::new(pod))).into()
    }

    /// A cluster with this node and these Events. If `events` is `None`, listing Events fails with 403.
    fn cluster(node: &Value, events: Option<Vec<Value>>) -> (Arc<Context>, Received, Arc<ManualClock>) {
        let (clients, received) = api_double(move |_| match &events {
            Some(events) => (200, json!({"metadata": {}, "items": events})),
            None => failure(403, "Forbidden", "no", json!({})),
        });
        let (mut stores, clock) = (empty_stores(), clock_at(NOW));
        stores.nodes = Store::synced_with(vec![typed(node.clone())]);
        (context(stores, clients, &clock), received, clock)
    }

    #[tokio::test]
    async fn where_nodes_are_being_added_only_a_refusal_ends_the_wait() {
        let plain = json!({"metadata": {"name": "one"}});
        let pooled = json!({"metadata": {"name": "one", "labels": {"karpenter.sh/nodepool": "default"}}});
        let unready = |age: i64, is_cordoned: bool| {
            json!({
                "metadata": {"name": "two", "creationTimestamp": at(NOW - age)}, "spec": {"unschedulable": is_cordoned},
                "status": {"conditions": [{"type": "Ready", "status": "False"}]},
            })
        };
        let other = |age| event("other", "TriggeredScaleUp", "cluster-autoscaler", age);
        let nominated = |age| event("new", "Nominated", "karpenter", age);
        let failed = |source, age| event("new", "FailedScheduling", source, age);
        let refused = event("new", "NotTriggerScaleUp", "cluster-autoscaler", 5);
        let mut starting = failed("karpenter", 5);
        starting["message"] =
            json!("Failed to schedule pod, would schedule against uninitialized nodeclaim/default-x");
        let in_year_9999 = |mut event: Value| {
            event["lastTimestamp"] = json!("9999-12-31T23:59:59Z");
            event
        };
        for (node, events, expected) in [
            (&plain, vec![in_year_9999(other(0))], false),
            (&plain, vec![in_year_9999(other(0)), other(1)], true),
            (&plain, vec![in_year_9999(nominated(0)), refused.clone()], false),
            (&pooled, vec![nominated(6), starting.clone()], true),
            (&pooled, vec![starting, failed("karpenter", 4)], false),
            (&plain, vec![], false),
            (&plain, vec![nominated(2000)], true),
            (&plain, vec![other(899)], true),
            (&plain, vec![other(900)], false),
            (&plain, vec![other(1), refused], false),
            (&pooled, vec![], true),
            (&pooled, vec![failed("another-scheduler", 5)], true),
            (&pooled, vec![failed("karpenter", 5)], false),
            (&pooled, vec![failed("karpenter", 5), nominated(6)], false),
            (&pooled, vec![nominated(5), failed("karpenter", 5)], true),
            (&unready(10, false), vec![], true),
            (&unready(10, true), vec![], false),
            (&unready(900, false), vec![], false),
        ] {
            let (context, ..) = cluster(node, Some(events.clone()));
            let found = Box::pin(NodeAutoscalers::default().scale_ups(&context, &pods())).await;
            assert_eq!(found.include("new", at(NOW)), expected, "{node} {events:?}");
            assert!(!found.include("uid-1", at(NOW)) && !found.include("new", at(NOW + 30)));
        }
    }

    #[tokio::test]
    async fn workloads_share_a_list_and_wait_if_it_fails() {
        let (context, received, clock) = cluster(&json!({"metadata": {"name": "one"}}), None);
        let autoscalers = NodeAutoscalers::default();
        for (seconds, lists) in [(0, 1), (4, 1), (1, 2)] {
            clock.advance(Duration::from_secs(seconds));
            let found = Box::pin(autoscalers.scale_ups(&context, &pods())).await;
            assert!(found.include("new", context.clock.now()));
            assert_eq!(received.lock().unwrap().len(), lists);
        }
    }
}
