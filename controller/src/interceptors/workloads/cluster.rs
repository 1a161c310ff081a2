//! The caches and settings that the interceptors for Deployments, StatefulSets, ReplicaSets and HPAs share.
//!
//! A *surge* starts a pod's replacement before the pod is evicted. It *detaches* the pod from its ReplicaSet, which then creates
//! the replacement.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use drydock_drain::role::is_worker_of_workload;
use drydock_drain::surge::{
    self, Deployment, MaxSurge, ReplicaSetOwner, StatefulSet, SurgeMode, TemplateFacts, Topology,
    WorkloadList,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Resource;
use kube::api::ObjectMeta;

use super::model::SurgeTimer;
use super::objects::{Autoscaler, ReplicaSet, Rollout, Slim, WorkloadFacts};
use crate::cache::context::Context;
use crate::cache::index::{Index, Key};
use crate::cache::pod::Pod;
use crate::last_checks::LastChecks;
use crate::registry::Registry;
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::informer::Store;

/// How many levels of controllers above a pod are followed: enough for a ReplicaSet, a Deployment and a custom resource.
const MAX_OWNERS: usize = 3;

/// The cache of one kind of object. It stays empty if the kind is not watched, as with `--surge=off`.
#[derive(Debug, Default)]
pub(super) struct WatchedKind<F> {
    store: Option<Store<Slim<F>>>,
    pub(super) index: Index<Slim<F>>,
}

impl<F: WorkloadFacts> WatchedKind<F> {
    fn new(registry: &mut Registry, mode: SurgeMode, by: fn(&Slim<F>) -> Option<Key>) -> Self {
        let mut watched = Self::default();
        if mode != SurgeMode::Off {
            let informer = registry.watch::<Slim<F>>();
            informer.add_handler(watched.index.by(by));
            watched.store = Some(informer.store());
        }
        watched
    }

    pub(super) const fn is_watched(&self) -> bool {
        self.store.is_some()
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Slim<F>>> {
        let store = self.store.as_ref().filter(|_| key.kind == Slim::<F>::kind(&()))?;
        store.get(&key.namespace, &key.name)
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> Vec<Arc<Slim<F>>> {
        self.store
            .as_ref()
            .map_or_default(|store| store.in_namespace(namespace))
    }

    pub(super) fn has_opt_in(&self, namespace: &str) -> bool {
        self.in_namespace(namespace).iter().any(|one| one.has_opted_in())
    }

    /// The object of this kind that controls the pod directly, if any.
    pub(super) fn of(&self, pod: &Pod) -> Option<Arc<Slim<F>>> {
        self.get(&Key::of_controller(pod)?)
    }

    /// Why the watch of this kind has never completed its first list, as part of a sentence. After a first list this is `None`,
    /// even during an outage of the watch. With `Some`, interceptors let pods be evicted without a replacement, which such an
    /// outage does not justify.
    pub(super) fn unavailable(&self) -> Option<String> {
        let cause = self
            .store
            .as_ref()
            .filter(|store| !store.is_synced())?
            .unavailable()?;
        Some(format!(
            "the controller cannot watch {}: {cause}",
            Slim::<F>::plural(&())
        ))
    }

    fn controller(&self, key: &Key) -> Option<Key> {
        Key::of_controller(&*self.get(key)?)
    }

    /// Whether the Deployment or Argo Rollout with this key controls an object of this kind.
    fn has_dependent_of(&self, owner: &Key) -> bool {
        self.index
            .get([owner])
            .iter()
            .any(|one| is_worker_of_workload(&one.metadata))
    }

    fn add_dependents(&self, owners: &mut Vec<Key>) {
        let dependents = self.index.get(owners.iter());
        owners.extend(dependents.iter().map(|dependent| Key::of(&**dependent)));
    }
}

#[derive(Debug)]
pub(super) struct WorkloadCaches {
    pub(super) context: Arc<Context>,
    pub(super) last_checks: Arc<LastChecks>,
    pub(super) mode: SurgeMode,
    /// The value of the flag `--surge-workloads`.
    pub(super) listed: WorkloadList,
    /// The value of the flag `--max-surge`.
    pub(super) max_surge: Option<MaxSurge>,
    pub(super) deployments: WatchedKind<Deployment>,
    /// Argo Rollouts. They are watched only with `--surge-argo-rollouts`.
    pub(super) rollouts: WatchedKind<Rollout>,
    pub(super) replica_sets: WatchedKind<ReplicaSet>,
    pub(super) stateful_sets: WatchedKind<StatefulSet>,
    /// HPAs are indexed by their scale target. The other kinds are indexed by their controller.
    pub(super) autoscalers: WatchedKind<Autoscaler>,
    pub(super) claims: Store<PersistentVolumeClaim>,
    /// Whether RBAC has denied the permission to patch pods in every `SelfSubjectAccessReview` since the controller started.
    pub(super) never_allowed_to_patch: AtomicBool,
    timeout: Duration,
    pods: Index<Pod>,
}

impl WorkloadCaches {
    pub(super) fn watch(
        registry: &mut Registry,
        (mode, listed): (SurgeMode, WorkloadList),
        surges_rollouts: bool,
        max_surge: Option<MaxSurge>,
        timeout: Duration,
    ) -> Self {
        let cluster = Self {
            context: Arc::clone(&registry.context),
            last_checks: registry.shared(),
            mode,
            listed,
            max_surge,
            deployments: WatchedKind::new(registry, mode, Key::of_controller),
            rollouts: if surges_rollouts {
                WatchedKind::new(registry, mode, Key::of_controller)
            } else {
                WatchedKind::default()
            },
            replica_sets: WatchedKind::new(registry, mode, Key::of_controller),
            stateful_sets: WatchedKind::new(registry, mode, Key::of_controller),
            autoscalers: WatchedKind::<Autoscaler>::new(registry, mode, |hpa| hpa.facts.target.clone()),
            // The maintenance controller watches PVCs even with `--surge=off`, so this adds no watch.
            claims: registry.watch().store(),
            never_allowed_to_patch: AtomicBool::new(false),
            timeout,
            pods: Index::default(),
        };
        if mode != SurgeMode::Off {
            follow_min_ready(registry, |set: &ReplicaSet| set.min_ready_seconds);
            follow_min_ready(registry, |set: &StatefulSet| set.min_ready_seconds);
        }
        let informers = &mut registry.informers;
        informers.pods.add_handler(cluster.pods.by(Key::of_controller));
        cluster
    }

    /// The pod's controller, that controller's controller, and so on, up to `MAX_OWNERS`. The chain ends before a Deployment or
    /// an Argo Rollout of which the pod is no replica: see [`Self::is_coordinator`].
    pub(super) fn owners(&self, pod: &Pod) -> impl Iterator<Item = Key> {
        let first = Key::of_controller(pod).filter(|_| !is_worker_of_workload(&pod.metadata));
        let owners = std::iter::successors(first, |key| {
            self.controller(key)
                .filter(|owner| key.kind == "ReplicaSet" || ReplicaSetOwner::named(&owner.kind).is_none())
        });
        owners.take(MAX_OWNERS)
    }

    /// The controller of the cached object with this key.
    fn controller(&self, key: &Key) -> Option<Key> {
        match ReplicaSetOwner::named(&key.kind) {
            Some(ReplicaSetOwner::Deployment) => self.deployments.controller(key),
            Some(ReplicaSetOwner::Rollout) => self.rollouts.controller(key),
            None => self
                .replica_sets
                .controller(key)
                .or_else(|| self.stateful_sets.controller(key)),
        }
    }

    /// The Deployment or Argo Rollout with this key, both typed as a Deployment. Do not publish an Event on the result: it would
    /// name the wrong kind for a Rollout. For an Event, take the object from its own cache.
    pub(super) fn owner(&self, key: &Key) -> Option<Arc<Slim<Deployment>>> {
        match ReplicaSetOwner::named(&key.kind)? {
            ReplicaSetOwner::Deployment => self.deployments.get(key),
            ReplicaSetOwner::Rollout => self.rollouts.get(key).map(|rollout| {
                Arc::new(Slim {
                    metadata: rollout.metadata.clone(),
                    facts: rollout.facts.0.clone(),
                })
            }),
        }
    }

    /// The ReplicaSet that creates the pod's replacement, even while the pod is detached from that ReplicaSet.
    pub(super) fn replica_set(&self, pod: &Pod) -> Option<Arc<Slim<ReplicaSet>>> {
        let owner = surge::controller_of(&pod.metadata)?;
        self.replica_sets
            .get(&Key::new(pod.namespace(), &owner.kind, &owner.name))
    }

    /// The pods of the workload that `key` names. For an HPA's key, these are the pods of its scale target. For a pod's key, the
    /// result is that pod alone. A Deployment or an Argo Rollout has only its replicas, detached or not.
    pub(super) fn pods(&self, key: &Key) -> Vec<Arc<Pod>> {
        if key.kind == "Pod" {
            return Vec::from_iter(self.context.stores.pods.get(&key.namespace, &key.name));
        }
        let target = self.autoscalers.get(key).and_then(|hpa| hpa.facts.target.clone());
        let workload = target.unwrap_or_else(|| key.clone());
        let has_only_replica_sets = ReplicaSetOwner::named(&workload.kind).is_some();
        let mut owners = vec![workload];
        if !has_only_replica_sets {
            self.stateful_sets.add_dependents(&mut owners);
            self.deployments.add_dependents(&mut owners);
            self.rollouts.add_dependents(&mut owners);
        }
        self.replica_sets.add_dependents(&mut owners);
        let mut pods = self.pods.get(&owners);
        pods.retain(|pod| !is_worker_of_workload(&pod.metadata));
        pods
    }

    /// Whether the Deployment or Argo Rollout with this key [is a coordinator](surge::PodFacts::is_coordinator).
    pub(super) fn is_coordinator(&self, key: &Key) -> bool {
        // Count a worker that is terminating: the same drain may have evicted it a moment ago.
        let is_worker = |pod: &Arc<Pod>| !pod.is_terminal() && is_worker_of_workload(&pod.metadata);
        self.pods.get([key]).iter().any(is_worker)
            || self.deployments.has_dependent_of(key)
            || self.rollouts.has_dependent_of(key)
            || self.stateful_sets.has_dependent_of(key)
    }

    /// The PDBs that select the pod.
    pub(super) fn budgets(&self, pod: &Pod) -> Vec<Arc<PodDisruptionBudget>> {
        self.context.stores.budgets_of(pod)
    }

    /// The name of a PVC in the template that pods on two nodes cannot share, if there is one.
    pub(super) fn exclusive_claim<'a>(
        &self,
        namespace: &str,
        template: &'a TemplateFacts,
    ) -> Option<&'a str> {
        let is_exclusive = |name: &&str| {
            self.claims
                .get(namespace, name)
                .is_some_and(|claim| surge::is_exclusive(&claim))
        };
        template.claims.iter().map(String::as_str).find(is_exclusive)
    }

    /// How the cluster's other pods constrain where this pod's replacement can be scheduled. `None` if no cached ReplicaSet
    /// controls the pod, as when the pod is detached. Also `None` if the ReplicaSet's scheduling constraints are unknown.
    pub(super) fn topology(&self, pod: &Arc<Pod>) -> Option<Topology> {
        let set = self.replica_sets.of(pod)?;
        let constraints = set.facts.constraints.as_deref()?;
        Some(self.context.stores.topology(constraints, pod, [pod]))
    }

    /// A timer with the current time and the surge timeout. The timeout comes from the annotation on `object`, a workload or an
    /// HPA, or else from `--surge-timeout`.
    pub(super) fn timer(&self, object: Option<&ObjectMeta>) -> SurgeTimer {
        let own = object.and_then(|object| surge::timeout(object).ok()?);
        SurgeTimer {
            now: self.context.clock.now(),
            timeout: own.unwrap_or(self.timeout),
            has_own_timeout: own.is_some(),
            running: None,
            deadline: None,
        }
    }

    /// Publishes an Event for each invalid surge annotation of the object.
    pub(super) fn report_annotations<K: Resource<DynamicType = ()>>(&self, object: Option<&K>) {
        let Some(object) = object else { return };
        let errors = [
            surge::opt_in(object.meta()).err(),
            surge::timeout(object.meta()).err(),
            surge::max_surge(object.meta()).err(),
        ];
        for error in errors.into_iter().flatten() {
            self.warn(object, "InvalidSurgeAnnotation", error.to_string());
        }
    }

    /// The same for a workload and one of its pods. The Events are on the workload, which outlasts the pod.
    pub(super) fn report_workload<K: Resource<DynamicType = ()>>(&self, workload: Option<&K>, pod: &Pod) {
        self.report_annotations(workload);
        if let (Some(workload), Err(error)) = (workload, surge::opt_in(&pod.metadata)) {
            self.warn(
                workload,
                "InvalidSurgeAnnotation",
                format!("In spec.template.metadata: {error}"),
            );
        }
    }

    pub(super) fn warn<K: Resource<DynamicType = ()>>(&self, object: &K, reason: &'static str, note: String) {
        let content = EventContent::warning(reason, "Intercept", note);
        self.context.events.publish(&object_reference(object), content);
    }
}

fn follow_min_ready<F: WorkloadFacts>(registry: &mut Registry, seconds: fn(&F) -> i32) {
    let known = Arc::clone(&registry.context.stores.min_ready);
    registry.watch::<Slim<F>>().add_handler(move |change| {
        for uid in change.states().filter_map(|owner| owner.metadata.uid.as_ref()) {
            let current = change
                .new
                .as_ref()
                .filter(|new| new.metadata.uid.as_ref() == Some(uid));
            known.set(uid, current.map_or(0, |owner| seconds(&owner.facts)));
        }
    });
}
