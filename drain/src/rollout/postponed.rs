//! The nodes that a NodeRollout drains later because of their pods.
//!
//! A *busy* pod is one that a drain may wait for, because it has a do-not-evict annotation or the like. A *hook* is an
//! EvictionHook, whose `group.last` selects the pods to evict last. A *surge* starts a pod's replacement before the eviction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::noderollout::NodeRollout;
use drydock_machinery::interceptors::hook::Selection;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::pods;

/// The names of the nodes that come after the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PostponedNodes {
    /// The nodes with a pod that [`is_stateful`]. If they were drained first, the pod could move to a node that has yet to be
    /// drained, and so move twice. This set only decides the order of nodes that otherwise tie.
    pub stateful: BTreeSet<String>,
    /// The nodes with a pod whose PDBs would reject its eviction even after a surge. They would stall the rollout, or occupy a
    /// slot of `maxUnavailable`.
    pub blocked: BTreeSet<String>,
    /// The nodes with a pod that the drain may not evict, but that is expected to finish: it is busy, or a hook waits for it. They
    /// rank like the blocked nodes.
    pub finishing: BTreeSet<String>,
    /// The nodes with any other pod that the drain may not evict. They do not start, so they come last, whatever their zone.
    pub protected: BTreeSet<String>,
    /// The nodes with a busy pod, which may finish meanwhile. They come after the blocked nodes.
    pub busy: BTreeSet<String>,
    /// The nodes with a pod that a hook's `group.last` selects. They come after the busy nodes.
    pub last: BTreeSet<String>,
}

/// Whether the pod has a PVC or belongs to a StatefulSet, so that its replacement usually cannot start first. False for DaemonSet
/// pods and static pods, which do not move.
pub fn is_stateful(pod: &ObjectMeta, has_claim: bool) -> bool {
    let is_member = pods::controller(pod).is_some_and(|owner| owner.kind == "StatefulSet");
    (has_claim || is_member) && !pods::is_daemon_set_pod(pod) && !pods::is_static(pod)
}

/// Whether the rollout's drains wait for busy pods. If they do not, busy pods do not change the order of the nodes.
pub fn waits_for_busy_pods(rollout: &NodeRollout) -> bool {
    rollout.spec.template.busy_pod_timeout_seconds != Some(0)
}

/// The compiled selectors of the hooks that have `group.last`, by namespace.
#[derive(Debug, Default)]
pub struct LastPods<'a>(BTreeMap<&'a str, Vec<Arc<Selection>>>);

impl<'a> LastPods<'a> {
    /// Compiles the hooks' selectors. An invalid hook is ignored.
    pub fn of(hooks: impl IntoIterator<Item = &'a EvictionHook>) -> Self {
        Self::compiled_by(hooks, |hook| Selection::of(hook).ok().map(Arc::new))
    }

    /// Like [`Self::of`], for a caller that caches compiled selectors.
    pub fn compiled_by(
        hooks: impl IntoIterator<Item = &'a EvictionHook>,
        compile: impl Fn(&EvictionHook) -> Option<Arc<Selection>>,
    ) -> Self {
        let mut all = Self::default();
        for hook in hooks {
            if hook.spec.group.as_ref().is_some_and(|group| group.last.is_some()) {
                let namespace = hook.metadata.namespace.as_deref().unwrap_or_default();
                all.0.entry(namespace).or_default().extend(compile(hook));
            }
        }
        all
    }

    /// The namespaces that have a hook with `group.last`.
    pub fn namespaces(&self) -> impl Iterator<Item = &'a str> {
        self.0.keys().copied()
    }

    /// Whether a hook's `group.last` selects a pod with these labels.
    pub fn contains(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        let mut hooks = self.0.get(namespace).into_iter().flatten();
        hooks.any(|hook| hook.selects(labels) && hook.is_last(labels))
    }
}
