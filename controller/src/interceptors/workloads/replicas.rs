//! How many pods ReplicaSets and StatefulSets want, for other interceptors.

use std::collections::HashMap;
use std::sync::OnceLock;

use super::objects::{ReplicaSet, Slim, StatefulSet};
use crate::registry::Registry;
use crate::runtime::informer::Store;

/// Knows nothing while the workload interceptors are off.
#[derive(Debug, Default)]
pub struct Replicas {
    replica_sets: OnceLock<Store<Slim<ReplicaSet>>>,
    stateful_sets: OnceLock<Store<Slim<StatefulSet>>>,
}

impl Replicas {
    pub(super) fn watch(registry: &mut Registry) {
        let shared = registry.shared::<Self>();
        shared.replica_sets.get_or_init(|| registry.watch().store());
        shared.stateful_sets.get_or_init(|| registry.watch().store());
    }

    /// The desired pods of those workloads of a namespace whose UID is wanted, by UID.
    pub fn of(&self, namespace: &str, is_wanted: impl Fn(&str) -> bool) -> HashMap<String, usize> {
        let replica_sets = desired(self.replica_sets.get(), namespace, &is_wanted, |set| set.replicas);
        let stateful_sets = desired(self.stateful_sets.get(), namespace, &is_wanted, |set| {
            set.replicas
        });
        replica_sets.into_iter().chain(stateful_sets).collect()
    }
}

fn desired<F>(
    store: Option<&Store<Slim<F>>>,
    namespace: &str,
    is_wanted: impl Fn(&str) -> bool,
    replicas: fn(&F) -> usize,
) -> Vec<(String, usize)> {
    let all = store
        .map(|store| store.in_namespace(namespace))
        .unwrap_or_default();
    let wanted = all.iter().filter_map(|one| {
        let uid = one.metadata.uid.as_ref().filter(|uid| is_wanted(uid))?;
        let is_deleted = one.metadata.deletion_timestamp.is_some();
        Some((uid.clone(), if is_deleted { 0 } else { replicas(&one.facts) }))
    });
    wanted.collect()
}
