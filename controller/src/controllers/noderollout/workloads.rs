//! Counts the ready pods of each workload. The counts are updated on each pod event, so that a rollout can check a workload
//! without going through its pods on other nodes.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use drydock_client::noderollout::Workload;
use drydock_drain::pods;
use drydock_drain::surge::{self, ReplicaSetOwner};

use crate::cache::pod::Pod;
use crate::runtime::informer::Change;
use crate::runtime::sync::lock;

/// The kind whose pods are verified on their own node, instead of by counting ready replicas.
pub(crate) const DAEMON_SET: &str = "DaemonSet";

/// The maximum length of each list that a rollout's status records for one node: its workloads, DaemonSets and static pods. A
/// kubelet normally runs far fewer pods.
pub(crate) const MAX_RECORDED: usize = 500;
/// The maximum lengths of a kind and of the name of an object.
const MAX_KIND_AND_NAME: (usize, usize) = (63, 253);

/// Namespace, kind and name.
pub(crate) type WorkloadKey = (String, String, String);

/// The pod counts of one workload. A pod that is leaving, such as a terminating or finished pod, is not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PodCount {
    /// How many pods are ready.
    pub ready: i32,
    /// How many pods are not ready.
    pub unready: i32,
    /// How many of the unready pods have no node.
    pub unscheduled: i32,
}

/// The counts of all workloads.
#[derive(Debug, Default)]
pub(crate) struct WorkloadPodCounts {
    hasher: RandomState,
    /// Keyed by the hash of the workload, because most clusters never run a rollout, and should not spend memory on the names.
    counts: Mutex<HashMap<u64, PodCount>>,
}

/// The key of a workload that a rollout's status records.
pub(crate) fn key_of(workload: &Workload) -> WorkloadKey {
    let owned = workload.clone();
    (owned.namespace, owned.kind, owned.name)
}

/// The kind and the name under which a rollout's status records the pod's workload.
pub(crate) fn recorded_owner(pod: &Pod) -> Option<(&str, &str)> {
    let (kind, name) = pods::workload(&pod.metadata)?;
    if ReplicaSetOwner::named(kind).is_some_and(ReplicaSetOwner::updates_in_steps) {
        // Use the pod's ReplicaSet, since only the ReplicaSets of such a workload say how many pods must come back.
        return pod.controller_owner();
    }
    Some((kind, name))
}

/// The workload that counts the pod as a replica; `None` for a static pod, a pod without a plausible controller, or a pod that is
/// leaving. Jobs are left out, because a Job does not replace each evicted pod.
pub(crate) fn workload_of(pod: &Pod) -> Option<(&str, &str, &str)> {
    let (kind, name) = recorded_owner(pod)?;
    let is_leaving =
        pod.is_terminal() || pod.is_terminating() || surge::has_detachment_metadata(&pod.metadata);
    let can_exist = is_name(kind, MAX_KIND_AND_NAME.0) && is_name(name, MAX_KIND_AND_NAME.1);
    (can_exist && kind != "Job" && !is_leaving && !pod.is_mirror()).then(|| (pod.namespace(), kind, name))
}

/// Whether the text is a plausible kind or name. An owner reference may contain any text, which must not be copied into a status.
fn is_name(text: &str, max_bytes: usize) -> bool {
    text.len() <= max_bytes
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte))
}

impl WorkloadPodCounts {
    /// Applies the change of a pod. Returns whether a count changed.
    pub(crate) fn pod_changed(&self, change: &Change<Pod>) -> bool {
        let counted = |pod: &Arc<Pod>| {
            let has_node = pod.spec.node_name.as_ref().is_some_and(|name| !name.is_empty());
            Some((self.hasher.hash_one(workload_of(pod)?), pod.is_ready(), has_node))
        };
        let (old, new) = (
            change.old.as_ref().and_then(counted),
            change.new.as_ref().and_then(counted),
        );
        if old == new {
            return false;
        }
        let mut counts = lock(&self.counts);
        for (counted, step) in [(new, 1), (old, -1)] {
            let Some((key, is_ready, has_node)) = counted else {
                continue;
            };
            let count = counts.entry(key).or_default();
            if is_ready {
                count.ready += step;
            } else {
                count.unready += step;
                count.unscheduled += if has_node { 0 } else { step };
            }
            if *count == PodCount::default() {
                counts.remove(&key);
            }
        }
        true
    }

    /// The pod counts of the workload with this namespace, kind and name.
    pub(crate) fn count(&self, workload: (&str, &str, &str)) -> PodCount {
        let key = self.hasher.hash_one(workload);
        lock(&self.counts).get(&key).copied().unwrap_or_default()
    }

    /// The workloads that have a ready pod among `pods`, each with its number of ready pods in the whole cluster.
    pub(crate) fn record(&self, pods: &[Arc<Pod>]) -> Vec<Workload> {
        let ready = pods.iter().filter(|pod| pod.is_ready());
        let keys: BTreeSet<_> = ready.filter_map(|pod| workload_of(pod)).collect();
        let workloads = keys.into_iter().map(|key| Workload {
            namespace: key.0.to_owned(),
            kind: key.1.to_owned(),
            name: key.2.to_owned(),
            ready: self.count(key).ready,
        });
        workloads.collect()
    }
}
