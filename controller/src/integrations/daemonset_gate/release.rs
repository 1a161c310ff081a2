//! Removes our scheduling gate from DaemonSet pods, or deletes the gated pods.
//!
//! A gated pod may provide the network or the storage that drydock-apiserver depends on. So this code needs only kube-apiserver,
//! and runs in every replica of the controller, leader or not.

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::NODE_MAINTENANCE_REQUESTER;
use drydock_connect::objects::Api;
use drydock_drain::pods::scheduling_gate::{GATE, removal};
use kube::Client;
use kube::api::{Patch, PatchParams, Preconditions};

use super::decide::{GatedPodAction, gated_pod_action};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::own_pods::rescue::RescuedNodes;
use crate::runtime::action_log::{self, LogSubject};
use crate::runtime::api;
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::informer::ObjectKey;
use crate::runtime::metrics::LabeledCounter;
use crate::runtime::work_queue::Outcome;

pub(super) const PODS: LabeledCounter<1> = LabeledCounter::new(
    "drydock_controller_daemonset_gate_pods",
    "DaemonSet pods by what the scheduling gate did with them: admitted, gated, released, deleted, failed",
    ["action"],
);

/// How often the action for a gated pod is decided again. The decision reads only caches.
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the next check after a write for the pod has failed.
const BACKOFF: Duration = Duration::from_secs(10);

pub(super) struct GateRemover {
    pub(super) context: Arc<Context>,
    pub(super) host: Client,
    pub(super) rescued: Arc<RescuedNodes>,
    /// Whether `--daemonset-gate` is on. If not, the gate is removed from every pod.
    pub(super) is_on: bool,
}

pub(super) fn is_gated(pod: &Pod) -> bool {
    pod.spec.gates.has_ours && !pod.is_terminating()
}

impl GateRemover {
    pub(super) async fn reconcile(&self, (namespace, name): &ObjectKey) -> Outcome {
        let pod = self.context.stores.pods.get(namespace, name);
        let Some(pod) = pod.filter(|pod| is_gated(pod)) else {
            return Outcome::Wait(None);
        };
        let delay = if self.act(&pod).await { INTERVAL } else { BACKOFF };
        Outcome::Wait(self.context.clock.now().checked_add(delay).ok())
    }

    /// Keeps, releases or deletes the gated pod. Returns `false` if the patch or the deletion failed. A conflict or a 404 does
    /// not count as a failure.
    async fn act(&self, pod: &Pod) -> bool {
        let stores = &self.context.stores;
        let decision = match (self.is_on, stores.nodes.is_synced()) {
            (false, _) => GatedPodAction::Release,
            (true, false) => GatedPodAction::Keep,
            (true, true) => gated_pod_action(stores, pod, |node| self.rescued.contains(node)),
        };
        let pods: Api<Pod> = Api::namespaced(self.host.clone(), pod.namespace());
        let (action, written) = match decision {
            GatedPodAction::Keep => return true,
            GatedPodAction::Release => {
                let (params, patch) = (PatchParams::default(), Patch::Strategic(removal()));
                (
                    "released",
                    api::write(&pods, pods.patch(pod.name(), &params, &patch))
                        .await
                        .map(drop),
                )
            }
            GatedPodAction::Delete => {
                // The resource version prevents deleting a pod whose gate was just removed.
                let preconditions = Preconditions {
                    uid: pod.metadata.uid.clone(),
                    resource_version: pod.metadata.resource_version.clone(),
                };
                ("deleted", api::delete(&pods, pod.name(), preconditions).await)
            }
        };
        let metrics = &self.context.metrics;
        match written {
            Ok(()) => {
                metrics.counter(&PODS, [action]).inc();
                if decision == GatedPodAction::Delete {
                    log_deletion(pod);
                }
            }
            // Ignore the error: the pod has changed or is gone, usually because another replica was faster.
            Err(error) if error.is_conflict() || error.is_not_found() => {}
            Err(error) => {
                metrics.counter(&PODS, ["failed"]).inc();
                tracing::warn!(namespace = pod.namespace(), pod = pod.name(), %error, "a gated pod could not be {action}");
                let note =
                    format!("The pod has the scheduling gate {GATE} and could not be {action}: {error}");
                let event = EventContent::warning("GateRemovalFailed", "Ungate", note);
                self.context.events.publish(&object_reference(pod), event);
                return false;
            }
        }
        true
    }
}

fn log_deletion(pod: &Pod) {
    let subject = LogSubject {
        namespace: pod.namespace(),
        pod: pod.name(),
        node: pod.spec.affinity.pinned_node.as_deref().unwrap_or_default(),
        requester: NODE_MAINTENANCE_REQUESTER,
    };
    let note = "Deleted a DaemonSet's pod that Drydock's scheduling gate had kept pending.";
    action_log::write(subject, &EventContent::normal("GatedPodDeleted", "Delete", note));
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::{DRAIN_TAINT, STATUS_ANNOTATION};
    use drydock_drain::maintenance::node_record::NodeRecord;
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{api_double, clock_at, context, deletions, empty_stores, failure, pod, typed};

    #[tokio::test]
    async fn a_gated_pod_is_deleted_only_as_it_was_seen() {
        let (clients, received) = api_double(|_| (200, json!({})));
        let (stores, host) = (empty_stores(), clients.host.clone());
        let mut record: NodeRecord = typed(json!({"maintenances": [{"name": "m", "stage": "Drain"}]}));
        record.uses_gate = true;
        stores.nodes.put(typed(json!({
            "metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: json!(record).to_string()}},
            "spec": {"unschedulable": true, "taints": [{"key": DRAIN_TAINT, "effect": "NoSchedule"}]},
        })));
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "agent", "uid": "d", "controller": true});
        let mut gated = pod(&json!({"metadata": {"resourceVersion": "7", "ownerReferences": [owner]}}));
        gated.spec.affinity.pinned_node = Some("one".into());
        let releaser = GateRemover {
            context: context(stores, clients, &clock_at(0)),
            host,
            rescued: Arc::default(),
            is_on: true,
        };
        releaser.act(&gated).await;
        assert_eq!(
            deletions(&received),
            [json!({"preconditions": {"uid": "uid-1", "resourceVersion": "7"}})]
        );
    }

    #[tokio::test]
    async fn a_failed_write_delays_only_its_own_pod() {
        let (clients, received) = api_double(|request| match request.last_segment() {
            "denied" => failure(403, "Forbidden", "denied", json!({})),
            _ => (200, json!({})),
        });
        let (stores, host) = (empty_stores(), clients.host.clone());
        for name in ["denied", "other"] {
            let spec = json!({"nodeName": null, "schedulingGates": [{"name": GATE}]});
            stores
                .pods
                .put(pod(&json!({"metadata": {"name": name}, "spec": spec})));
        }
        let releaser = GateRemover {
            context: context(stores, clients, &clock_at(0)),
            host,
            rescued: Arc::default(),
            is_on: false,
        };
        for (name, next) in [("denied", Some(10)), ("other", Some(1)), ("gone", None)] {
            let next = next.map(|second| Timestamp::from_second(second).unwrap());
            let key = ("shop".to_owned(), name.to_owned());
            assert_eq!(releaser.reconcile(&key).await, Outcome::Wait(next), "{name}");
        }
        let received = received.lock().unwrap();
        assert!(
            received
                .iter()
                .any(|call| call.last_segment() == "other" && call.body == removal())
        );
    }
}
