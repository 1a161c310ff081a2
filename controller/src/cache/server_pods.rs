//! Infers the health of drydock-apiserver from its pods. All controller replicas see the same pods, whereas a call to that server
//! may fail for only one replica.
//!
//! This module also has the timeouts after which the *bridge*, our eviction webhook, *fails open*: it stops rejecting evictions
//! although an outage continues.

use std::sync::Arc;

use drydock_drain::node_drain::is_being_drained;
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};

use super::pod::Pod;
use super::stores::{Stores, is_ready};
use crate::runtime::informer::store_index::Term;

/// The label `app.kubernetes.io/name` of the server's pods.
pub(crate) const SERVER: &str = "drydock-apiserver";
/// The usual limit on how long the bridge rejects evictions because of a failure, such as an outage of drydock-apiserver.
pub(crate) const FAIL_OPEN_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);
/// The longer timeout that applies while no controller replica leads, or while the outage is expected to end by itself, as when
/// drydock-apiserver is starting. It leaves time for the server's volume to move to another node.
pub(crate) const RECOVERY_FAIL_OPEN_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
const NAME_LABEL: &str = "app.kubernetes.io/name";

/// How long the bridge rejects evictions during an outage before it fails open.
pub(crate) const fn fail_open_timeout(is_recovering: bool) -> SignedDuration {
    if is_recovering {
        RECOVERY_FAIL_OPEN_TIMEOUT
    } else {
        FAIL_OPEN_TIMEOUT
    }
}

/// The pod's `app.kubernetes.io/name` label. For a pod in Drydock's namespace, it says which of Drydock's programs the pod runs.
pub(crate) fn component(pod: &Pod) -> Option<&str> {
    pod.labels().get(NAME_LABEL).map(String::as_str)
}

/// Whether the pod is unready, or became ready so recently that kube-apiserver may not reach it yet.
fn may_be_unreachable(pod: &Pod, now: Timestamp) -> bool {
    pod.ready_since()
        .is_none_or(|since| times::is_recent(since, now, FAIL_OPEN_TIMEOUT))
}

impl Stores {
    fn server_pods(&self, namespace: &str) -> Vec<Arc<Pod>> {
        self.pods.find(namespace, &[Term::Label(NAME_LABEL, SERVER)])
    }

    /// Whether drydock-apiserver has pods, and each of them is unready or became ready only recently.
    pub(crate) fn is_server_down(&self, namespace: &str, now: Timestamp) -> bool {
        let pods = self.server_pods(namespace);
        !pods.is_empty() && pods.iter().all(|pod| may_be_unreachable(pod, now))
    }

    /// Whether a pod of drydock-apiserver is starting on a ready node that is not being drained. A pod that became ready only
    /// recently still counts as starting. A pod does not count while one of its containers waits for a reason such as
    /// `CrashLoopBackOff` or `InvalidImageName`.
    pub(crate) fn is_server_starting(&self, namespace: &str, now: Timestamp) -> bool {
        self.server_pods(namespace).iter().any(|pod| {
            let node = self.node_of(pod);
            let has_failed = pod.status.has_failing_container || pod.status.has_failing_init_container;
            node.is_some_and(|node| is_ready(&node) && !is_being_drained(&node))
                && !(pod.is_terminating() || pod.is_terminal() || has_failed)
                && may_be_unreachable(pod, now)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{empty_stores, pod};

    #[test]
    fn the_server_is_down_if_it_has_pods_and_none_has_been_ready_for_a_minute() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (pods, expected) in [
            (vec![], false),
            (vec![("ours", "False", 0)], true),
            (vec![("ours", "True", 41)], true),
            (vec![("ours", "True", 40)], false),
            (vec![("ours", "False", 0), ("ours", "True", 1)], false),
            (vec![("tenant", "False", 0)], false),
        ] {
            let stores = empty_stores();
            for (namespace, status, since) in &pods {
                stores.pods.put(pod(&json!({
                    "metadata": {"namespace": namespace, "name": since.to_string(), "labels": {NAME_LABEL: SERVER}},
                    "status": {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": at(*since)}]},
                })));
            }
            assert_eq!(stores.is_server_down("ours", at(100)), expected, "{pods:?}");
        }
    }
}
