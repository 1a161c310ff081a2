//! Tracks the ready endpoints of Services by matching their selectors against pods, so that the drain history can tell when a
//! Service has lost its last one. A change of a pod touches only the Services that share a label with it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use jiff::Timestamp;

use crate::pods::services::{CountedService, LabeledPod};

/// A pod that is ready, and neither terminating nor finished.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint<'a> {
    pub pod: LabeledPod<'a>,
    /// Since when it has been an endpoint.
    pub since: Timestamp,
}

#[derive(Debug)]
pub(super) struct TrackedService {
    service: CountedService,
    /// The hashes of the ready pods' names. It is no mere count, because the pods that a new Service starts with may already
    /// include a change that is reported afterwards.
    ready: HashSet<u64>,
    /// When the Service last went from no endpoint to one, and that pod's name.
    pub(super) up: (Timestamp, String),
}

impl TrackedService {
    /// Whether the Service has had no ready endpoint from that time until now.
    pub(super) fn is_down_since(&self, since: Timestamp) -> bool {
        self.ready.is_empty() && self.up.0 <= since
    }

    fn add(&mut self, id: u64, endpoint: Endpoint<'_>) {
        if self.ready.is_empty() {
            self.up = (endpoint.since, endpoint.pod.name.to_owned());
        }
        self.ready.insert(id);
    }
}

/// The ready endpoints of all Services that count.
#[derive(Debug, Default)]
pub struct EndpointTracker {
    /// The Services by the hash of their namespace and one label of their selector, and then by name.
    by_label: HashMap<u64, BTreeMap<String, TrackedService>>,
    /// Each Service's key in `by_label`, by the hash of its namespace and name.
    keys: HashMap<u64, u64>,
    /// It has a random seed, so that nobody can craft a collision.
    hasher: RandomState,
}

impl EndpointTracker {
    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<&TrackedService> {
        let key = self.keys.get(&self.hasher.hash_one((namespace, name)))?;
        self.by_label.get(key)?.get(name)
    }

    /// Whether the Service is tracked, and has no ready endpoint.
    pub fn is_down(&self, namespace: &str, name: &str) -> bool {
        self.get(namespace, name).is_some_and(|one| one.ready.is_empty())
    }

    /// Whether the Service is tracked with this selector.
    pub fn contains(&self, service: &CountedService) -> bool {
        self.get(&service.namespace, &service.name)
            .is_some_and(|known| known.service == *service)
    }

    /// Forgets a Service.
    pub fn remove(&mut self, namespace: &str, name: &str) {
        if let Some(key) = self.keys.remove(&self.hasher.hash_one((namespace, name)))
            && let Some(group) = self.by_label.get_mut(&key)
            && group.remove(name).is_some()
            && group.is_empty()
        {
            self.by_label.remove(&key);
        }
    }

    /// Adds a Service, or replaces it. `candidates` must include all of its endpoints.
    pub fn insert<'a>(&mut self, service: CountedService, candidates: impl Iterator<Item = Endpoint<'a>>) {
        self.remove(&service.namespace, &service.name);
        let Some((label, value)) = service.selector.last_key_value() else {
            return;
        };
        let key = self.hasher.hash_one((&service.namespace, label, value));
        self.keys
            .insert(self.hasher.hash_one((&service.namespace, &service.name)), key);
        let mut endpoints: Vec<_> = candidates
            .filter(|one| service.selects(one.pod.namespace, one.pod.labels))
            .collect();
        endpoints.sort_by_key(|one| one.since);
        let mut tracked = TrackedService {
            service,
            ready: HashSet::new(),
            up: Default::default(),
        };
        for endpoint in endpoints {
            tracked.add(self.hasher.hash_one(endpoint.pod.name), endpoint);
        }
        let group = self.by_label.entry(key).or_default();
        group.insert(tracked.service.name.clone(), tracked);
    }

    fn keys_of(&self, pod: LabeledPod<'_>) -> Vec<u64> {
        let key = |(label, value)| self.hasher.hash_one((pod.namespace, label, value));
        pod.labels.iter().map(key).collect()
    }

    /// The Services that select the pod.
    pub fn selecting(&self, pod: LabeledPod<'_>) -> Vec<&CountedService> {
        let groups = self.keys_of(pod).into_iter();
        let groups = groups.filter_map(|key| self.by_label.get(&key));
        let services = groups.flat_map(BTreeMap::values).map(|one| &one.service);
        services
            .filter(|one| one.selects(pod.namespace, pod.labels))
            .collect()
    }

    fn update_selecting(&mut self, pod: LabeledPod<'_>, mut update: impl FnMut(&mut TrackedService, u64)) {
        let id = self.hasher.hash_one(pod.name);
        for key in self.keys_of(pod) {
            let group = self.by_label.get_mut(&key).into_iter();
            group
                .flat_map(BTreeMap::values_mut)
                .filter(|one| one.service.selects(pod.namespace, pod.labels))
                .for_each(|one| update(one, id));
        }
    }

    /// Records that a pod has changed from `old` to `new`, each of which is `None` unless the pod is an endpoint then. Returns the
    /// names of the Services that have lost their last endpoint.
    pub fn observe(&mut self, old: Option<LabeledPod<'_>>, new: Option<Endpoint<'_>>) -> HashSet<String> {
        let mut lost = HashSet::new();
        if old.map(|pod| pod.labels) == new.map(|one| one.pod.labels) {
            return lost;
        }
        if let Some(old) = old {
            self.update_selecting(old, |one, id| {
                let stays = new.is_some_and(|new| one.service.selects(new.pod.namespace, new.pod.labels));
                if !stays && one.ready.remove(&id) && one.ready.is_empty() {
                    lost.insert(one.service.name.clone());
                }
            });
        }
        if let Some(new) = new {
            self.update_selecting(new.pod, |one, id| one.add(id, new));
        }
        lost
    }
}
