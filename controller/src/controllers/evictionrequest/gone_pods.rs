//! Remembers which pods the watch has reported as deleted, among the pods that have an EvictionRequest ("request"). This saves an
//! API read: otherwise a pod that is missing from the cache could also be a new pod that the watch has not delivered yet.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex};

use crate::cache::pod::Pod;
use crate::runtime::sync::lock;

/// How many of the most recently deleted pods are remembered. A request whose pod was forgotten costs one API read.
const MAX_PODS: usize = 10_000;

/// The UIDs of pods that are gone. A new pod never gets the UID of an earlier one.
#[derive(Debug, Default)]
pub(crate) struct GonePods(Mutex<Uids>);

#[derive(Debug, Default)]
struct Uids {
    known: HashSet<Arc<str>>,
    /// In the order in which they were remembered.
    order: VecDeque<Arc<str>>,
}

impl GonePods {
    /// Records that the watch reported the deletion of a pod that has a request.
    ///
    /// Do not call this for a pod that is merely missing from a list. kube-apiserver may serve a stale list, and a request that
    /// has reported its pod as gone cannot take that back.
    pub(crate) fn deleted(&self, pod: &Pod) {
        if !pod.uid().is_empty() {
            lock(&self.0).insert(pod.uid().into());
        }
    }

    /// Records that the pod exists. A deleted pod can come back when the cluster is restored from a backup.
    pub(crate) fn exists(&self, pod: &Pod) {
        lock(&self.0).known.remove(pod.uid());
    }

    /// Whether the pod with this UID is known to be gone.
    pub(crate) fn contains(&self, uid: &str) -> bool {
        lock(&self.0).known.contains(uid)
    }
}

impl Uids {
    fn insert(&mut self, uid: Arc<str>) {
        if !self.known.insert(Arc::clone(&uid)) {
            return;
        }
        self.order.push_back(uid);
        while self.order.len() > MAX_PODS {
            if let Some(oldest) = self.order.pop_front() {
                self.known.remove(&oldest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::pod;
    use serde_json::json;

    fn named(uid: &str) -> Pod {
        pod(&json!({"metadata": {"uid": uid}}))
    }

    #[test]
    fn deleted_pods_are_gone_until_they_come_back() {
        let gone = GonePods::default();
        gone.exists(&named("1"));
        assert!(!gone.contains("1"));
        gone.deleted(&named("1"));
        gone.deleted(&named(""));
        gone.exists(&named("2"));
        assert!(gone.contains("1") && !gone.contains("2") && !gone.contains(""));
        gone.exists(&named("1"));
        assert!(!gone.contains("1"));
    }

    #[test]
    fn the_last_pods_are_remembered() {
        let gone = GonePods::default();
        for number in 0..=MAX_PODS {
            gone.deleted(&named(&number.to_string()));
        }
        assert!(!gone.contains("0") && gone.contains("1") && gone.contains(&MAX_PODS.to_string()));
        let uids = lock(&gone.0);
        assert_eq!((uids.known.len(), uids.order.len()), (MAX_PODS, MAX_PODS));
    }
}
