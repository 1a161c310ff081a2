//! Per-node indexes for the planner of NodeMaintenances. The informers keep them up to date.
//!
//! For each node, the indexes list its pods, and which of them have an unfinished EvictionRequest ("request") from a maintenance.
//! The indexes also list the evictions of pods that may *come back*: their controller can recreate them on the node despite the
//! cordon.
//!
//! Each node has a *version* here, which is unrelated to its `resourceVersion`. It changes whenever the node's pods or their
//! requests change. A *round* (one reconciliation) reads a node's pods and requests again only if that version has changed.

use std::borrow::Borrow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex};

use drydock_client::evictionrequest::EvictionRequest;
use jiff::Timestamp;

use super::request_facts::has_maintenance_requester;
use super::successor::RecordedEviction;
use crate::cache::pod::Pod;
use crate::cache::pod_groups::{PodGroupDisruption, PodGroups};
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::sync::lock;

/// The indexes. The change handlers of the informers write them, rounds read them.
#[derive(Debug, Default)]
pub(crate) struct ClusterIndex {
    indexes: Mutex<Indexes>,
}

#[derive(Debug, Default)]
struct Indexes {
    /// By the name of the node.
    nodes: HashMap<String, NodeEntry>,
    /// The pods that are bound to a node.
    pods: HashSet<PodByUid>,
    /// The bound pods that belong to a pod group, by [`group_of`].
    groups: HashMap<String, HashSet<PodByUid>>,
    /// The bound pods that are *busy*: their `restartPolicy` lets them run to completion, and a do-not-evict annotation or label
    /// protects them. That protection may have expired.
    busy: HashSet<PodByUid>,
    /// The unfinished requests that have a maintenance among their requesters.
    active_requests: HashSet<ObjectKey>,
    /// The version that was last given to a node. Each call of `change_node` increments it.
    version: u64,
}

/// What the indexes have for one node.
#[derive(Debug, Default)]
struct NodeEntry {
    /// The node's pods, with at most one for each UID.
    pods: Vec<Arc<Pod>>,
    /// The evictions of pods that may come back to the node, by the key of their request.
    evictions: HashMap<ObjectKey, RecordedEviction>,
    /// The UIDs of its pods that have an unfinished request from a maintenance.
    requested: HashSet<String>,
    version: u64,
}

/// A pod that hashes and compares by its UID, so that a set can be searched by UID.
#[derive(Debug)]
struct PodByUid(Arc<Pod>);

impl Borrow<str> for PodByUid {
    fn borrow(&self) -> &str {
        self.0.uid()
    }
}

impl Hash for PodByUid {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.uid().hash(state);
    }
}

impl PartialEq for PodByUid {
    fn eq(&self, other: &Self) -> bool {
        self.0.uid() == other.0.uid()
    }
}

impl Eq for PodByUid {}

/// A copy of what the indexes have for a node, at one version.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeContents {
    /// The node's version in the indexes; zero if they have nothing for the node.
    pub version: u64,
    pub pods: Vec<Arc<Pod>>,
    /// The evictions of pods that may come back to the node.
    pub evictions: Vec<RecordedEviction>,
}

/// The group of a pod, as `NAMESPACE/NAME`.
pub(super) fn group_of(pod: &Pod) -> Option<String> {
    Some(format!("{}/{}", pod.namespace(), pod.group_name()?))
}

/// A pod group that can only be disrupted as a whole, or whose disruption mode is unknown.
#[derive(Debug)]
pub(super) struct PodGroup {
    pub(super) name: String,
    /// Why the disruption mode is unknown; `None` if it is known.
    pub(super) why_unknown: Option<String>,
    /// The nodes of its members.
    pub(super) nodes: Vec<String>,
}

impl ClusterIndex {
    pub(super) fn groups(&self, modes: &PodGroups) -> Vec<PodGroup> {
        let indexes = lock(&self.indexes);
        let groups = indexes.groups.iter().filter_map(|(name, pods)| {
            let why_unknown = match modes.disruption(&pods.iter().next()?.0) {
                PodGroupDisruption::Single => return None,
                PodGroupDisruption::Together => None,
                PodGroupDisruption::Unknown(cause) => Some(cause),
            };
            let nodes = pods
                .iter()
                .filter_map(|pod| pod.0.spec.node_name.clone())
                .collect();
            Some(PodGroup {
                name: name.clone(),
                why_unknown,
                nodes,
            })
        });
        groups.collect()
    }

    /// Applies the change of a pod.
    pub(crate) fn pod_changed(&self, change: &Change<Pod>) {
        let mut indexes = lock(&self.indexes);
        if let Some(old) = &change.old {
            indexes.remove_pod(old);
        }
        if let Some(new) = &change.new {
            indexes.add_pod(new);
        }
    }

    /// Applies the change of a request.
    pub(crate) fn request_changed(&self, change: &Change<EvictionRequest>) {
        let mut indexes = lock(&self.indexes);
        if let Some(old) = &change.old {
            let key = key_of(&**old);
            if let Some(eviction) = RecordedEviction::of(old) {
                indexes.change_node(&eviction.origin.node, |node| drop(node.evictions.remove(&key)));
            }
            indexes.active_requests.remove(&key);
            indexes.request_of_pod_changed(&key, false);
        }
        if let Some(new) = &change.new {
            let key = key_of(&**new);
            if let Some(eviction) = RecordedEviction::of(new) {
                let name = eviction.origin.node.clone();
                indexes.change_node(&name, |node| drop(node.evictions.insert(key.clone(), eviction)));
            }
            let is_active = has_maintenance_requester(new) && !new.is_finished();
            indexes.request_of_pod_changed(&key, is_active);
            if is_active {
                indexes.active_requests.insert(key);
            }
        }
    }

    /// Gives a new version to each node with a pod of the namespace, so that those pods are observed again.
    pub(crate) fn namespace_changed(&self, namespace: &str) {
        let mut indexes = lock(&self.indexes);
        let has_pods = |node: &NodeEntry| node.pods.iter().any(|pod| pod.namespace() == namespace);
        let names: Vec<String> = indexes
            .nodes
            .iter()
            .filter(|(_, node)| has_pods(node))
            .map(|(name, _)| name.clone())
            .collect();
        for name in names {
            indexes.change_node(&name, |_| {});
        }
    }

    /// The node's version in the indexes; zero if they have nothing for the node.
    pub(crate) fn version_of(&self, node: &str) -> u64 {
        lock(&self.indexes).nodes.get(node).map_or(0, |node| node.version)
    }

    /// A copy of what the indexes have for the node.
    pub(crate) fn contents_of(&self, node: &str) -> NodeContents {
        let indexes = lock(&self.indexes);
        let contents = indexes.nodes.get(node).map(|node| NodeContents {
            version: node.version,
            pods: node.pods.clone(),
            evictions: node.evictions.values().cloned().collect(),
        });
        contents.unwrap_or_default()
    }

    /// The nodes with a pod that has an unfinished request from a maintenance.
    pub(crate) fn nodes_with_requested_pods(&self) -> HashSet<String> {
        let indexes = lock(&self.indexes);
        let nodes = indexes
            .nodes
            .iter()
            .filter(|(_, node)| !node.requested.is_empty());
        nodes.map(|(name, _)| name.clone()).collect()
    }

    /// The nodes with a pod for which `predicate` returns true.
    pub(crate) fn nodes_with(&self, predicate: impl Fn(&Pod) -> bool) -> BTreeSet<String> {
        let indexes = lock(&self.indexes);
        let nodes = indexes
            .nodes
            .iter()
            .filter(|(_, node)| node.pods.iter().any(|pod| predicate(pod)));
        nodes.map(|(name, _)| name.clone()).collect()
    }

    /// The nodes with a pod that can run to completion, and whose do-not-evict annotation or label is still in effect at `now`.
    pub(crate) fn nodes_with_busy_pods(&self, now: Timestamp) -> BTreeSet<String> {
        let indexes = lock(&self.indexes);
        let pods = indexes.busy.iter().map(|pod| &pod.0);
        pods.filter(|pod| pod.busy().is_some_and(|busy| busy.lasts(now)))
            .filter_map(|pod| pod.spec.node_name.clone())
            .collect()
    }
}

impl Indexes {
    /// Applies a change to the node's entry, and gives it a new version. Removes an entry that has become empty.
    fn change_node(&mut self, name: &str, change: impl FnOnce(&mut NodeEntry)) {
        self.version += 1;
        let version = self.version;
        let node = match self.nodes.get_mut(name) {
            Some(node) => node,
            None => self.nodes.entry(name.to_owned()).or_default(),
        };
        node.version = version;
        change(node);
        if node.pods.is_empty() && node.evictions.is_empty() {
            self.nodes.remove(name);
        }
    }

    fn add_pod(&mut self, pod: &Arc<Pod>) {
        let Some(node) = pod.spec.node_name.as_deref() else {
            return;
        };
        let is_requested = self.is_requested(pod);
        self.change_node(node, |node| {
            node.pods.push(Arc::clone(pod));
            if is_requested {
                node.requested.insert(pod.uid().to_owned());
            }
        });
        if let Some(group) = group_of(pod) {
            self.groups
                .entry(group)
                .or_default()
                .replace(PodByUid(Arc::clone(pod)));
        }
        if pod.busy().is_some() {
            self.busy.replace(PodByUid(Arc::clone(pod)));
        }
        self.pods.replace(PodByUid(Arc::clone(pod)));
    }

    fn remove_pod(&mut self, pod: &Pod) {
        let Some(node) = pod.spec.node_name.as_deref() else {
            return;
        };
        self.change_node(node, |node| {
            node.pods.retain(|one| one.uid() != pod.uid());
            node.requested.remove(pod.uid());
        });
        if let Some(group) = group_of(pod)
            && let Some(members) = self.groups.get_mut(&group)
            && members.remove(pod.uid())
            && members.is_empty()
        {
            self.groups.remove(&group);
        }
        self.busy.remove(pod.uid());
        self.pods.remove(pod.uid());
    }

    fn is_requested(&self, pod: &Pod) -> bool {
        let key = (pod.namespace().to_owned(), pod.uid().to_owned());
        self.active_requests.contains(&key)
    }

    /// Records whether a pod has an unfinished request from a maintenance. A request is named after its pod's UID.
    fn request_of_pod_changed(&mut self, (namespace, uid): &ObjectKey, is_active: bool) {
        let pod = self.pods.get(uid.as_str()).map(|pod| Arc::clone(&pod.0));
        let Some(pod) = pod.filter(|pod| pod.namespace() == namespace) else {
            return;
        };
        self.change_node(pod.spec.node_name.as_deref().unwrap_or_default(), |node| {
            if is_active {
                node.requested.insert(uid.clone());
            } else {
                node.requested.remove(uid.as_str());
            }
        });
    }
}

/// A node's name, the UIDs of its pods, the UIDs of its pods with an unfinished request from a maintenance, and the keys of
/// `NodeEntry::evictions`.
#[cfg(test)]
pub(crate) type DumpedNode = (String, Vec<String>, Vec<String>, Vec<ObjectKey>);

#[cfg(test)]
impl ClusterIndex {
    /// The indexes of the objects in the stores.
    pub(crate) fn of(stores: &crate::cache::stores::Stores) -> Self {
        let index = Self::default();
        for pod in stores.pods.all() {
            index.pod_changed(&Change {
                old: None,
                new: Some(pod),
            });
        }
        for request in stores.requests.all() {
            index.request_changed(&Change {
                old: None,
                new: Some(request),
            });
        }
        index
    }

    /// The entries of `Indexes::nodes` without their versions, sorted so that tests can compare them.
    pub(crate) fn dump(&self) -> Vec<DumpedNode> {
        fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
            let mut items: Vec<T> = items.collect();
            items.sort();
            items
        }
        let indexes = lock(&self.indexes);
        assert_eq!(
            indexes.nodes.values().map(|node| node.pods.len()).sum::<usize>(),
            indexes.pods.len()
        );
        sorted(indexes.nodes.iter().map(|(name, node)| {
            (
                name.clone(),
                sorted(node.pods.iter().map(|pod| pod.uid().to_owned())),
                sorted(node.requested.iter().cloned()),
                sorted(node.evictions.keys().cloned()),
            )
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::nodemaintenance::successor::SUCCESSOR_ANNOTATION;
    use crate::fixtures::{empty_stores, pod, typed};
    use proptest::prelude::*;
    use serde_json::{Value, json};

    #[test]
    fn pods_are_found_by_their_node() {
        let index = ClusterIndex::default();
        let on = |uid: &str, node: &Value| {
            let patch = json!({"metadata": {"uid": uid}, "spec": {"nodeName": node}});
            Some(Arc::new(pod(&patch)))
        };
        let uids = |node: &str| -> Vec<String> {
            let contents = index.contents_of(node);
            contents.pods.iter().map(|pod| pod.uid().to_owned()).collect()
        };
        let change = |old, new| index.pod_changed(&Change { old, new });
        change(None, on("a", &Value::Null));
        change(on("a", &Value::Null), on("a", &json!("one")));
        change(None, on("b", &json!("one")));
        change(on("a", &json!("one")), on("a", &json!("one")));
        assert_eq!(uids("one"), ["b", "a"]);
        // A new pod with the same name, on another node.
        change(on("a", &json!("one")), on("c", &json!("two")));
        assert_eq!(
            (uids("one"), uids("two")),
            (vec!["b".to_owned()], vec!["c".to_owned()])
        );
        change(on("b", &json!("one")), None);
        assert!(uids("one").is_empty() && lock(&index.indexes).nodes.len() == 1);
        assert!(lock(&index.indexes).pods.contains("c"));
        assert!(!lock(&index.indexes).pods.contains("b"));
        assert_eq!(index.version_of("one"), 0);
    }

    #[test]
    fn requests_are_indexed_while_they_matter() {
        let request = |requester: &str, evicted: &str| -> Option<Arc<EvictionRequest>> {
            let origin = json!({"node": "one", "kind": "ReplicaSet", "name": "web", "uid": "rs"}).to_string();
            Some(Arc::new(typed(json!({
                "metadata": {
                    "name": "uid-1", "namespace": "shop", "annotations": {SUCCESSOR_ANNOTATION: origin},
                    "creationTimestamp": "1970-01-01T00:00:05Z",
                },
                "spec": {"requesters": [{"name": requester}]},
                "status": {"conditions": [{
                    "type": "Evicted", "status": evicted, "reason": "r", "message": "",
                    "lastTransitionTime": "1970-01-01T00:00:09Z",
                }]},
            }))))
        };
        let index = ClusterIndex::default();
        index.pod_changed(&Change {
            old: None,
            new: Some(Arc::new(pod(&json!({})))),
        });
        let state = || {
            (
                index.nodes_with_requested_pods().contains("one"),
                index.contents_of("one").evictions.len(),
            )
        };
        let ours = || request("nodemaintenance.k8s.io", "False");
        index.request_changed(&Change {
            old: None,
            new: ours(),
        });
        assert_eq!(state(), (true, 1));
        let finished = || request("nodemaintenance.k8s.io", "True");
        index.request_changed(&Change {
            old: ours(),
            new: finished(),
        });
        assert_eq!(state(), (false, 1));
        index.request_changed(&Change {
            old: finished(),
            new: None,
        });
        assert_eq!(state(), (false, 0));
        let of_another = request("a.example.com", "False");
        index.request_changed(&Change {
            old: None,
            new: of_another,
        });
        assert_eq!(state(), (false, 1));
    }

    /// A change of the cluster. The first field is the number of the pod that it concerns.
    #[derive(Debug, Clone, Copy)]
    enum Event {
        /// The pod is put on the node with this number, even if it was on another node. With `None`, the pod is deleted.
        Pod(usize, Option<usize>),
        /// The pod's request is created or changed, with this requester and this type of condition.
        Request(usize, &'static str, &'static str),
        /// The pod's request is deleted.
        Deletion(usize),
    }

    fn events() -> impl Strategy<Value = Vec<Event>> {
        let requester = prop_oneof![Just("nodemaintenance.k8s.io"), Just("a.example.com")];
        let condition = prop_oneof![Just("Blocked"), Just("Evicted"), Just("Canceled")];
        let event = prop_oneof![
            (0_usize..6, proptest::option::of(0_usize..3)).prop_map(|(pod, node)| Event::Pod(pod, node)),
            (0_usize..6, requester, condition)
                .prop_map(|(pod, requester, condition)| Event::Request(pod, requester, condition)),
            (0_usize..6).prop_map(Event::Deletion),
        ];
        proptest::collection::vec(event, 0..60)
    }

    fn random_request(pod: usize, requester: &str, condition: &str) -> EvictionRequest {
        let origin = json!({"node": "node-0", "kind": "ReplicaSet", "name": "web", "uid": "rs"}).to_string();
        typed(json!({
            "metadata": {
                "name": format!("uid-{pod}"), "namespace": "shop", "creationTimestamp": "1970-01-01T00:00:05Z",
                "annotations": if pod == 0 { json!({SUCCESSOR_ANNOTATION: origin}) } else { json!({}) },
            },
            "spec": {"requesters": [{"name": requester}]},
            "status": {"conditions": [{
                "type": condition, "status": "True", "reason": "r", "message": "",
                "lastTransitionTime": "1970-01-01T00:00:09Z",
            }]},
        }))
    }

    proptest! {
        /// The incrementally updated index equals an index built from the stores, and a node's version changes with its contents.
        #[test]
        fn index_equals_one_from_scratch_after_any_changes(events in events()) {
            let (stores, index) = (empty_stores(), ClusterIndex::default());
            for event in events {
                let before = index.dump();
                let versions: Vec<u64> = before.iter().map(|(node, ..)| index.version_of(node)).collect();
                match event {
                    Event::Pod(number, node) => {
                        let (name, uid) = (format!("web-{number}"), format!("uid-{number}"));
                        let old = stores.pods.get("shop", &name);
                        let new = node.map(|node| pod(&json!({
                            "metadata": {"name": name, "uid": uid}, "spec": {"nodeName": format!("node-{node}")},
                        })));
                        match &new {
                            Some(new) => drop(stores.pods.put(new.clone())),
                            None => stores.pods.delete("shop", &name),
                        }
                        index.pod_changed(&Change { old, new: new.map(Arc::new) });
                    }
                    Event::Request(number, requester, condition) => {
                        let new = random_request(number, requester, condition);
                        let old = stores.requests.put(new.clone());
                        index.request_changed(&Change { old, new: Some(Arc::new(new)) });
                    }
                    Event::Deletion(number) => {
                        let name = format!("uid-{number}");
                        let old = stores.requests.get("shop", &name);
                        stores.requests.delete("shop", &name);
                        index.request_changed(&Change { old, new: None });
                    }
                }
                let after = index.dump();
                prop_assert_eq!(&after, &ClusterIndex::of(&stores).dump());
                for (node, version) in before.iter().zip(versions) {
                    if !after.contains(node) {
                        prop_assert_ne!(index.version_of(&node.0), version, "{:?}", node);
                    }
                }
            }
        }
    }
}
