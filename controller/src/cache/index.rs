//! An index of watched objects by another object, such as their owner. It lets a controller find one workload's objects without
//! scanning the namespace.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use drydock_drain::pods::controller;
use kube::{Resource, ResourceExt};

use crate::runtime::informer::Change;
use crate::runtime::sync::lock;

/// Names an object of any kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    pub(crate) namespace: String,
    pub(crate) kind: String,
    pub(crate) name: String,
}

impl Key {
    pub(crate) fn new(namespace: &str, kind: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
    }

    pub(crate) fn of<K: Resource<DynamicType = ()>>(object: &K) -> Self {
        Self {
            namespace: object.namespace().unwrap_or_default(),
            kind: K::kind(&()).into_owned(),
            name: object.name_any(),
        }
    }

    pub(crate) fn of_controller<K: Resource>(object: &K) -> Option<Self> {
        let owner = controller(object.meta())?;
        Some(Self::new(
            object.meta().namespace.as_ref()?,
            &owner.kind,
            &owner.name,
        ))
    }
}

/// The indexed objects, by the [`Key`] under which they are indexed, and then by their own namespace and name.
type Groups<K> = HashMap<Key, BTreeMap<(Option<String>, String), Arc<K>>>;

#[derive(Debug, Default)]
pub(crate) struct Index<K>(Arc<Mutex<Groups<K>>>);

impl<K: Resource> Index<K> {
    /// The informer handler that fills the index. Objects without a key are left out.
    pub(crate) fn by(&self, key: fn(&K) -> Option<Key>) -> impl Fn(&Change<K>) + use<K> {
        let groups = Arc::clone(&self.0);
        move |change| {
            let mut groups = lock(&groups);
            if let Some(old) = &change.old
                && let Some(key) = key(old)
                && let Some(group) = groups.get_mut(&key)
            {
                group.remove(&(old.namespace(), old.name_any()));
                if group.is_empty() {
                    groups.remove(&key);
                }
            }
            if let Some(new) = &change.new
                && let Some(key) = key(new)
            {
                groups
                    .entry(key)
                    .or_default()
                    .insert((new.namespace(), new.name_any()), Arc::clone(new));
            }
        }
    }

    /// The objects indexed under these keys. They are read under one lock, so that an object that moves from one key to another
    /// is returned once.
    pub(crate) fn get<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> Vec<Arc<K>> {
        let groups = lock(&self.0);
        let found = keys.into_iter().filter_map(|key| groups.get(key));
        found.flat_map(BTreeMap::values).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pods_with_one_name_in_two_namespaces_share_the_key_of_their_node() {
        let index = Index::<Pod>::default();
        let handler = index.by(|_| Some(Key::new("", "Node", "a")));
        let pod = |namespace: &str| {
            let pod = json!({"metadata": {"name": "db-0", "namespace": namespace}});
            Some(Arc::new(from_value::<Pod>(pod).unwrap()))
        };
        let namespaces = || -> Vec<String> {
            let found = index.get([&Key::new("", "Node", "a")]);
            found.iter().filter_map(|pod| pod.namespace()).collect()
        };
        for namespace in ["one", "two"] {
            handler(&Change {
                old: None,
                new: pod(namespace),
            });
        }
        assert_eq!(namespaces(), ["one", "two"]);
        handler(&Change {
            old: pod("one"),
            new: None,
        });
        assert_eq!(namespaces(), ["two"]);
    }
}
