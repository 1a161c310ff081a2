//! Keeps the PDB of drydock-controller's pods ("controllers") from blocking a drain for ever, or making it fail. This mainly
//! concerns the drains of another program, the *drainer*, such as `kubectl drain` or an autoscaler.
//!
//! That PDB blocks until an evicted controller's replacement is ready. So a controller on a draining node gets a label that
//! excludes it from the PDB, in three cases:
//!
//! - Another program drains the node, and some controller, such as that replacement, cannot be scheduled or cannot start. The
//!   label is added once the node's application pods have no unfinished EvictionRequests.
//! - The drainer is listed as one that does not retry rejected evictions. The label is added at once.
//! - drydock-apiserver ("the server") is down, so no replacement can become ready. The label is added once the outage has lasted
//!   for `Settings::ready_grace`, and our eviction webhook no longer rejects evictions on the node.
//!
//! Every replica of the controller runs this code, without the leader's Lease. The drain may already have evicted the server, and
//! no replica can become the leader once the server has been down for several seconds.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::node_drain::{
    Attempts, cordon_manager, drainer_of, is_being_drained, is_drained_by_other, listed_manager, signaled_at,
};
use drydock_drain::text::times::is_recent;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Client, ResourceExt as _};
use serde_json::json;

use crate::cache::pod::Pod;
use crate::cache::related::{is_controller, is_controller_budget};
use crate::cache::server_pods::{SERVER, component, fail_open_timeout};
use crate::cache::stores::{Informers, Stores};
use crate::registry::Registry;
use crate::runtime::api::merge_patch;
use crate::runtime::work_queue::{self, Outcome, WorkQueue};

const LABEL: &str = "evictionrequest.coordination.k8s.io/pdb-exempt";
/// How long changes are collected before the next reconciliation. A large drain causes thousands of changes.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause after a label was written. Without it, two replicas whose caches differ would undo each other's writes in a tight
/// loop. It is shorter than the retry interval of most drainers.
const PAUSE_AFTER_WRITE: Duration = Duration::from_secs(2);
/// How often to reconcile while the server is down. Whether a controller gets the label then depends on timeouts, which no watch
/// reports.
const OUTAGE_POLL: Duration = Duration::from_secs(2);

/// The inputs that decide which controllers get the label, apart from the caches.
#[derive(Debug, Clone, Copy)]
struct Settings<'a> {
    unprotected: &'a [String],
    /// How long the server must be down before controllers get the label. A failing watch normally turns a controller unready
    /// after this time, but an outage of the server does not.
    ready_grace: Duration,
    now: Timestamp,
}

/// Adds the handlers and the worker. `unprotected` are the field managers of the drainers that do not retry a rejected eviction.
pub(crate) fn register(registry: &mut Registry, unprotected: Vec<String>) {
    let (context, host) = (Arc::clone(&registry.context), registry.unfenced.host.clone());
    let queue = registry.queue("pdbexemptions", |()| false);
    add_handlers(&mut registry.informers, &context.stores, &queue);
    let grace = registry.secure_port.ready_grace.clone();
    let shared = Arc::new((context, host, unprotected, grace));
    registry.in_background(|cancel| {
        work_queue::run(queue, 1, cancel, move |()| {
            let shared = Arc::clone(&shared);
            async move {
                let (context, host, unprotected, grace) = &*shared;
                let settings = Settings {
                    unprotected,
                    ready_grace: grace.get(),
                    now: context.clock.now(),
                };
                Box::pin(reconcile(&context.stores, host, settings)).await
            }
        })
    });
}

fn add_handlers(informers: &mut Informers, stores: &Stores, queue: &Arc<WorkQueue<()>>) {
    let changed = Arc::clone(queue);
    informers.budgets.add_handler(move |change| {
        if change.states().any(|budget| has_exemptions(budget)) {
            changed.add(());
        }
    });
    let changed = Arc::clone(queue);
    informers.nodes.add_handler(move |change| {
        let [old, new] = [&change.old, &change.new].map(|node| {
            node.as_deref()
                .map(|node| (drainer_of(node), cordon_manager(node)))
        });
        if old != new {
            changed.add(());
        }
    });
    let changed = Arc::clone(queue);
    informers.requests.add_handler(move |change| {
        let [old, new] =
            [&change.old, &change.new].map(|one| one.as_deref().map(EvictionRequest::is_finished));
        if old != new {
            changed.add(());
        }
    });
    let (changed, requests) = (Arc::clone(queue), stores.requests.clone());
    informers.pods.add_handler(move |change| {
        // Also react to pods that have an EvictionRequest: while the server is down, the request stays unfinished even after its
        // pod is gone.
        let matters = |pod: &Arc<Pod>| {
            is_controller(pod)
                || component(pod) == Some(SERVER)
                || requests.get(pod.namespace(), pod.uid()).is_some()
        };
        if change.states().any(matters) {
            changed.add(());
        }
    });
}

/// Adds the exemption label to the controllers that need it, and removes it from the others. `host` must be a client that may
/// write without the leader's Lease.
async fn reconcile(stores: &Stores, host: &Client, settings: Settings<'_>) -> Outcome {
    let changes = changes(stores, settings);
    let pause = if changes.is_empty() {
        PAUSE
    } else {
        PAUSE_AFTER_WRITE
    };
    let mut namespaces = stores
        .controller_budgets()
        .into_iter()
        .filter_map(|budget| budget.namespace());
    let is_down = namespaces.any(|namespace| stores.is_server_down(&namespace, settings.now));
    let next = settings.now.checked_add(OUTAGE_POLL).ok().filter(|_| is_down);
    let mut outcome = Outcome::Batch(next, pause);
    for (pod, is_exempt) in changes {
        let labels = json!({LABEL: is_exempt.then_some("true")});
        let patch = json!({"metadata": {"uid": pod.uid(), "labels": labels}});
        let pods = Api::<Pod>::namespaced(host.clone(), pod.namespace());
        if let Err(error) = merge_patch(&pods, pod.name(), &patch).await {
            if !error.is_conflict() && !error.is_not_found() {
                tracing::warn!(pod = pod.name(), %error, "cannot change a controller's PDB exemption");
            }
            outcome = Outcome::Retry;
        }
    }
    outcome
}

/// The controller pods whose label is wrong, each with whether it should have the label.
fn changes(stores: &Stores, settings: Settings<'_>) -> Vec<(Arc<Pod>, bool)> {
    let mut changes = Vec::new();
    for budget in stores
        .controller_budgets()
        .iter()
        .filter(|budget| has_exemptions(budget))
    {
        let namespace = budget.namespace().unwrap_or_default();
        let mut controllers = stores.pods.in_namespace(&namespace);
        controllers.retain(|pod| is_controller(pod));
        let is_blocking = controllers.iter().any(|pod| is_stuck(pod));
        let waiting_nodes = LazyCell::new(|| nodes_with_waiting_pods(stores, &namespace));
        let outage = stores
            .stall_of(&stores.requests)
            .filter(|_| stores.is_server_down(&namespace, settings.now));
        let needs_exemption = |node: &Node, is_labeled: bool| {
            // During an outage, treat an existing label as proof that the outage has lasted long enough. A replica that has
            // restarted has seen less of the outage, and must not remove a label that another replica has set.
            let is_overdue = outage
                .as_ref()
                .is_some_and(|one| is_labeled || one.lasting >= settings.ready_grace);
            listed_manager(node, settings.unprotected).is_some()
                || (is_blocking && is_drained_by_other(node) && !waiting_nodes.contains(&node.name_any()))
                || (is_overdue
                    && is_being_drained(node)
                    && !may_await_server(stores, node, &namespace, settings.now))
        };
        for pod in controllers {
            let node = stores.node_of(&pod);
            let is_labeled = pod.labels().contains_key(LABEL);
            let is_exempt = node.is_some_and(|node| needs_exemption(&node, is_labeled));
            if is_exempt != is_labeled {
                changes.push((pod, is_exempt));
            }
        }
    }
    changes
}

fn has_exemptions(budget: &PodDisruptionBudget) -> bool {
    let selectors = budget.spec.iter().flat_map(|spec| &spec.selector);
    let mut expressions = selectors.flat_map(|selector| selector.match_expressions.iter().flatten());
    is_controller_budget(budget) && expressions.any(|one| one.key == LABEL)
}

/// Whether the pod fits on no node, or fails to start on its node.
fn is_stuck(pod: &Pod) -> bool {
    // A pod with a nominated node is not stuck: it is likely to get that node once the pods that it preempts have terminated.
    let has_no_node = pod.unschedulable().is_some() && pod.status.nominated_node.is_none();
    has_no_node || pod.status.has_failing_container || pod.status.has_failing_init_container
}

/// Whether the bridge (our eviction webhook) may still be rejecting evictions on the node, because its fail-open timeout has not
/// passed. False if the node has no application pod left.
///
/// The start of the timeout is inferred from the Node object, because no EvictionRequest can be created while the server is down.
fn may_await_server(stores: &Stores, node: &Node, own_namespace: &str, now: Timestamp) -> bool {
    let attempts = Attempts::all(node, now).into_values().map(|one| one.since);
    let fail_open_timeout = fail_open_timeout(stores.is_server_starting(own_namespace, now));
    let began = attempts.min().or_else(|| signaled_at(node));
    began.is_some_and(|since| is_recent(since, now, fail_open_timeout))
        && stores
            .pods_on(&node.name_any())
            .iter()
            .any(|pod| can_wait(pod, own_namespace) && !pod.is_terminal() && !pod.is_mirror())
}

fn can_wait(pod: &Pod, own_namespace: &str) -> bool {
    pod.namespace() != own_namespace && !pod.is_terminating() && !pod.is_daemon_set_pod()
}

/// The nodes that have a pod with an unfinished EvictionRequest. Pods in `own_namespace`, terminating pods and DaemonSet pods do
/// not count.
fn nodes_with_waiting_pods(stores: &Stores, own_namespace: &str) -> HashSet<String> {
    let node_of = |request: &Arc<EvictionRequest>| {
        let target = request
            .spec
            .target
            .pod
            .as_ref()
            .filter(|_| !request.is_finished())?;
        let pod = stores
            .pods
            .get(request.metadata.namespace.as_ref()?, &target.name)?;
        let waits = pod.uid() == target.uid && can_wait(&pod, own_namespace);
        pod.spec.node_name.clone().filter(|_| waits)
    };
    stores.requests.all().iter().filter_map(node_of).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kube::runtime::watcher::Event;
    use serde_json::Value;

    use super::*;
    use crate::cache::related::CONTROLLER;
    use crate::fixtures::{api_double, clock_at, empty_stores, failure, pod, typed};
    use crate::runtime::metrics::Metrics;

    fn controller(name: &str, node: Option<&str>, is_labeled: bool, status: &Value) -> Pod {
        let labels = json!({"app.kubernetes.io/name": CONTROLLER, LABEL: is_labeled.then_some("true")});
        let metadata = json!({"namespace": "ours", "name": name, "uid": name, "labels": labels});
        pod(&json!({"metadata": metadata, "spec": {"nodeName": node}, "status": status}))
    }

    fn budget() -> PodDisruptionBudget {
        let selector = json!({"matchExpressions": [{"key": LABEL, "operator": "DoesNotExist"}]});
        typed(json!({"metadata": {"namespace": "ours", "name": CONTROLLER}, "spec": {"selector": selector}}))
    }

    fn node(cordoned_by: Option<&str>) -> Node {
        let entry = json!({"manager": cordoned_by, "time": Timestamp::UNIX_EPOCH, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
        let metadata = json!({"name": "one", "managedFields": [entry]});
        typed(json!({"metadata": metadata, "spec": {"unschedulable": cordoned_by.is_some()}}))
    }

    fn settings(unprotected: &[String], second: i64) -> Settings<'_> {
        Settings {
            unprotected,
            ready_grace: Duration::from_mins(2),
            now: Timestamp::from_second(second).unwrap(),
        }
    }

    fn request() -> EvictionRequest {
        let target = json!({"pod": {"name": "web", "uid": "uid-1"}});
        typed(json!({"metadata": {"namespace": "shop", "name": "uid-1"}, "spec": {"target": target}}))
    }

    #[test]
    fn the_last_controller_is_exempt_once_its_replacement_is_stuck_and_no_pod_waits_or_its_drainer_never_retries()
     {
        let rejected = json!([{"type": "PodScheduled", "status": "False", "message": "No room."}]);
        let (stuck, starting) = (json!({"conditions": rejected}), json!({}));
        let nominated = json!({"conditions": rejected, "nominatedNodeName": "two"});
        let failing = json!({"containerStatuses": [{"state": {"waiting": {"reason": "ImagePullBackOff"}}}]});
        let (kubectl, python) = (Some("kubectl"), Some("python"));
        for (replacement, cordoned_by, is_requested, is_labeled, expected) in [
            (&stuck, kubectl, false, false, Some(true)),
            (&stuck, kubectl, false, true, None),
            (&stuck, kubectl, true, false, None),
            (&stuck, None, false, false, None),
            (&stuck, None, false, true, Some(false)),
            (&failing, kubectl, false, false, Some(true)),
            (&nominated, kubectl, false, false, None),
            (&starting, kubectl, false, false, None),
            (&starting, kubectl, false, true, Some(false)),
            (&starting, python, true, false, Some(true)),
        ] {
            let stores = empty_stores();
            stores.budgets.put(budget());
            stores.nodes.put(node(cordoned_by));
            stores
                .pods
                .put(controller("last", Some("one"), is_labeled, &starting));
            stores.pods.put(controller("new", None, false, replacement));
            stores.pods.put(pod(&json!({})));
            if is_requested {
                stores.requests.put(request());
            }
            let found = changes(&stores, settings(&["python".to_owned()], 0));
            let found: Vec<_> = found
                .iter()
                .map(|(pod, is_exempt)| (pod.name(), *is_exempt))
                .collect();
            let expected = Vec::from_iter(expected.map(|is_exempt| ("last", is_exempt)));
            assert_eq!(
                found, expected,
                "{replacement} {cordoned_by:?} {is_requested} {is_labeled}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_never_returns_keeps_no_controller_on_a_drained_node() {
        let kubectl = Some("kubectl");
        for (outage, cordoned_by, second, has_other_pod, is_labeled, expected) in [
            (119, kubectl, 0, false, false, false),
            (120, kubectl, 0, false, false, true),
            (120, None, 0, false, true, false),
            (120, kubectl, 59, true, false, false),
            (120, kubectl, 60, true, false, true),
            (10, kubectl, 60, true, true, true),
        ] {
            let stores = empty_stores();
            stores.budgets.put(budget());
            stores.nodes.put(node(cordoned_by));
            stores
                .pods
                .put(controller("last", Some("one"), is_labeled, &json!({})));
            let server = json!({"namespace": "ours", "labels": {"app.kubernetes.io/name": SERVER}});
            stores.pods.put(pod(
                &json!({"metadata": server, "spec": {"nodeName": null}, "status": {"conditions": []}}),
            ));
            if has_other_pod {
                stores.pods.put(pod(&json!({})));
            }
            stores.requests.health().failed("unavailable (503)".to_owned());
            tokio::time::advance(Duration::from_secs(outage)).await;
            let change = changes(&stores, settings(&[], second)).pop();
            let is_exempt = change.map_or(is_labeled, |(_, is_exempt)| is_exempt);
            assert_eq!(
                is_exempt, expected,
                "{outage} {cordoned_by:?} {second} {has_other_pod}"
            );
            let (clients, _) = api_double(|_| (200, json!({"metadata": {}})));
            let outcome = reconcile(&stores, &clients.host, settings(&[], second)).await;
            assert_matches!(outcome, Outcome::Batch(Some(_), _));
        }
    }

    #[test]
    fn only_a_change_that_can_move_the_label_wakes_it() {
        let (mut informers, stores) = Informers::new();
        let queue = Arc::new(WorkQueue::new(clock_at(0), Metrics::default().queue("test")));
        add_handlers(&mut informers, &stores, &queue);
        let wakes = || {
            queue
                .try_next()
                .inspect(|key| queue.done(key, Outcome::Wait(None)))
                .is_some()
        };
        informers.budgets.deliver(Event::Apply(budget()));
        assert!(wakes());
        for (cordoned_by, expected) in [(None, true), (None, false), (Some("kubectl"), true)] {
            informers.nodes.deliver(Event::Apply(node(cordoned_by)));
            assert_eq!(wakes(), expected);
        }
        informers.pods.deliver(Event::Apply(pod(&json!({}))));
        assert!(!wakes());
        informers
            .pods
            .deliver(Event::Apply(controller("new", None, false, &json!({}))));
        assert!(wakes());
        informers.requests.deliver(Event::Apply(request()));
        assert!(wakes());
        informers.pods.deliver(Event::Delete(pod(&json!({}))));
        assert!(wakes());
    }

    #[tokio::test]
    async fn a_failed_write_is_repeated_with_a_backoff() {
        let stores = empty_stores();
        stores.budgets.put(budget());
        stores.pods.put(controller("last", None, true, &json!({})));
        let (clients, _) = api_double(|_| failure(403, "Forbidden", "denied", json!({})));
        assert_eq!(
            reconcile(&stores, &clients.host, settings(&[], 0)).await,
            Outcome::Retry
        );
    }
}
