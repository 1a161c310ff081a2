//! Counts the healthy pods of a PDB. The count is needed for each unready pod of the PDB, so it is cached for large PDBs.

use std::collections::HashMap;
use std::sync::Arc;

use drydock_machinery::selector::Selector;

use super::pod::Pod;
use crate::runtime::informer::store_view::View;

/// How many counts are cached. Recomputing a dropped count costs a pass over the pods of its namespace.
const MAX_COUNTS: usize = 256;

/// Whether the pod is healthy (ready and not terminating) and matches a PDB's selector. The namespaces are not compared.
///
/// Kubernetes counts in the same way, but also leaves out the PDB's `status.disruptedPods`:
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/disruption/disruption.go>
pub(super) fn is_healthy_match(selector: &Selector, pod: &Pod) -> bool {
    pod.is_ready()
        && !pod.is_terminating()
        && selector.matches(|key| pod.labels().get(key).map(String::as_str))
}

/// The number of healthy pods for each cached selector, by namespace.
#[derive(Debug, Default)]
pub(super) struct HealthyPods(HashMap<String, Vec<(Arc<Selector>, usize)>>);

impl HealthyPods {
    /// The number of healthy pods that the selector matches. `pods` must be all pods of the namespace.
    pub(super) fn count(
        &mut self,
        namespace: &str,
        selector: Arc<Selector>,
        pods: &HashMap<String, Arc<Pod>>,
    ) -> usize {
        let mut known = self.0.get(namespace).into_iter().flatten();
        if let Some((_, count)) = known.find(|(other, _)| *other == selector) {
            return *count;
        }
        if self.0.values().map(Vec::len).sum::<usize>() >= MAX_COUNTS {
            self.0.clear();
        }
        let count = pods
            .values()
            .filter(|pod| is_healthy_match(&selector, pod))
            .count();
        self.0
            .entry(namespace.to_owned())
            .or_default()
            .push((selector, count));
        count
    }
}

impl View<Pod> for HealthyPods {
    fn update(&mut self, old: Option<&Arc<Pod>>, new: Option<&Arc<Pod>>) {
        let known = old.or(new).and_then(|pod| self.0.get_mut(pod.namespace()));
        for (selector, count) in known.into_iter().flatten() {
            let [before, now] =
                [old, new].map(|pod| usize::from(pod.is_some_and(|pod| is_healthy_match(selector, pod))));
            *count = (*count + now).saturating_sub(before);
        }
    }
}
