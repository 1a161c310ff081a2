//! The flag, event handlers and workers that create EvictionRequests for pods on nodes with a `NoExecute` taint.

use std::sync::Arc;

use drydock_connect::flags::{List, items};
use drydock_drain::requests::taints::{OUTAGE_TAINTS, is_limited};
use drydock_machinery::names::label_key_errors;

use super::decide::REQUESTER;
use super::reconciler::Reconciler;
use crate::cache::index::{Index, Key};
use crate::cache::pod::Pod;
use crate::integrations::lookup::InterceptorFinder;
use crate::registry::{InvalidFlag, Register, Registry};
use crate::runtime::informer::{ObjectKey, key_of};
use crate::runtime::work_queue::WorkQueue;

/// How many pods are reconciled at a time.
const WORKERS: usize = 8;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Keys of `NoExecute` taints, separated by commas. If a pod tolerates such a taint for a limited time, and has a
    /// hook or another interceptor of its application, the controller runs the pod's interceptors during that time.
    #[arg(long, env = "DRYDOCK_NOTICE_TAINTS", value_name = "KEYS")]
    notice_taints: Vec<List<String>>,
}

impl Flags {
    /// The keys of `--notice-taints`, without empty ones.
    fn keys(&self) -> impl Iterator<Item = String> {
        items(&self.notice_taints)
            .into_iter()
            .filter(|key| !key.is_empty())
    }
}

impl Register for Flags {
    fn validate(&self) -> Result<(), InvalidFlag> {
        for key in self.keys() {
            let errors = label_key_errors(&key);
            let message = if OUTAGE_TAINTS.contains(&key.as_str()) {
                format!(
                    "{key} is not allowed: a short outage would evict the pods that tolerate it in order to stay"
                )
            } else if errors.is_empty() {
                continue;
            } else {
                format!("{key:?} is not the key of a taint: {}", errors.join("; "))
            };
            return Err(InvalidFlag::new("notice-taints", message));
        }
        Ok(())
    }

    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let pods = context.stores.pods.clone();
        let queue = registry.queue("taints", move |key: &ObjectKey| {
            pods.get(&key.0, &key.1).is_none()
        });
        let keys = self.keys().collect();
        let reconciler = Arc::new(Reconciler::new(context, InterceptorFinder::new(registry), keys));
        if self.keys().next().is_some() {
            watch_taints(registry, &reconciler, &queue);
        }
        // Add this handler even if `--notice-taints` is empty, so that the EvictionRequests that an earlier process made for
        // taints are withdrawn.
        let (known, changed) = (Arc::clone(&reconciler), Arc::clone(&queue));
        let pods = registry.context.stores.pods.clone();
        registry.informers.requests.add_handler(move |change| {
            let Some(request) = change.latest() else { return };
            let (Some(namespace), Some(target)) = (&request.metadata.namespace, &request.spec.target.pod)
            else {
                return;
            };
            let is_tainted = |pod: Arc<Pod>| !known.taints(&pod).is_empty();
            if REQUESTER.is_requester(request) || pods.get(namespace, &target.name).is_some_and(is_tainted) {
                changed.add((namespace.clone(), target.name.clone()));
            }
        });
        registry.workers(WORKERS, queue, reconciler, |reconciler, key| async move {
            reconciler.reconcile(key).await
        });
    }
}

/// Adds the event handlers that queue pods with a time-limited toleration (see `node_if_limited`). Such a pod is queued when its
/// node's taints of `--notice-taints` change, and when the pod changes while its node has such a taint.
fn watch_taints(registry: &mut Registry, reconciler: &Arc<Reconciler>, queue: &Arc<WorkQueue<ObjectKey>>) {
    let by_node = Index::<Pod>::default();
    registry.informers.pods.add_handler(by_node.by(node_if_limited));
    let (known, changed) = (Arc::clone(reconciler), Arc::clone(queue));
    registry.informers.pods.add_handler(move |change| {
        if let Some(pod) = &change.new
            && change.states().any(|pod| node_if_limited(pod).is_some())
            && !known.taints(pod).is_empty()
        {
            changed.add(key_of(&**pod));
        }
    });
    let (known, changed) = (Arc::clone(reconciler), Arc::clone(queue));
    registry.informers.nodes.add_handler(move |change| {
        if let Some(node) = known.node_changed(change) {
            for pod in by_node.get([&Key::new("", "Node", &node)]) {
                changed.add(key_of(&*pod));
            }
        }
    });
}

/// The index key of the pod's node, if the pod tolerates a taint for a limited time. Tolerations of the `not-ready` and
/// `unreachable` taints, which nearly every pod has, do not count.
fn node_if_limited(pod: &Pod) -> Option<Key> {
    let node = pod.spec.node_name.as_deref()?;
    pod.spec
        .tolerations
        .iter()
        .any(is_limited)
        .then(|| Key::new("", "Node", node))
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn keys_of_outages_and_whole_taints_are_rejected() {
        for (key, expected) in [
            ("", None),
            ("example.com/spot", None),
            ("node.kubernetes.io/not-ready", Some("a short outage")),
            ("node.kubernetes.io/unreachable", Some("a short outage")),
            ("spot=true:NoExecute", Some("is not the key of a taint")),
        ] {
            let flag = format!("--notice-taints=first,{key}");
            let command = Flags::augment_args(clap::Command::new("test"));
            let error = Flags::from_arg_matches(&command.get_matches_from(["test", &flag]))
                .unwrap()
                .validate()
                .err()
                .map(|error| error.to_string());
            assert_eq!(error.is_some(), expected.is_some(), "{key}");
            if let Some((error, words)) = error.zip(expected) {
                assert!(error.contains(key) && error.contains(words), "{error}");
            }
        }
    }
}
