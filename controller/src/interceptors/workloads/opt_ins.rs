//! Tells other components which pods may have gained or lost a workload interceptor, as when their Deployment opts in to surges.

use std::sync::Arc;

use drydock_drain::surge;
use k8s_openapi::api::core::v1::Namespace;
use kube::{Resource, ResourceExt as _};

use super::cluster::{WatchedKind, WorkloadCaches};
use super::objects::{Slim, WorkloadFacts};
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::registry::Registry;
use crate::runtime::informer::Change;

/// Is called in a watch's task, and so must not block.
pub(crate) type PodHandler = Arc<dyn Fn(&Pod) + Send + Sync>;

pub(super) fn follow(registry: &mut Registry, cluster: &Arc<WorkloadCaches>, handler: &PodHandler) {
    let mut follower = Follower {
        registry,
        cluster,
        handler,
    };
    follower.follow(&cluster.deployments, |one| Some(Key::of(one)));
    follower.follow(&cluster.rollouts, |one| Some(Key::of(one)));
    follower.follow(&cluster.replica_sets, |one| Some(Key::of(one)));
    follower.follow(&cluster.stateful_sets, |one| Some(Key::of(one)));
    follower.follow(&cluster.autoscalers, |hpa| hpa.facts.target.clone());
    let (pods, handler) = (cluster.context.stores.pods.clone(), Arc::clone(handler));
    let namespaces = &mut registry.informers.namespaces;
    namespaces.add_handler(move |change: &Change<Namespace>| {
        if let Some(namespace) = change.latest().filter(|_| matters(change)) {
            for pod in pods.in_namespace(&namespace.name_any()) {
                handler(&pod);
            }
        }
    });
}

/// Whether the object's opt-in has changed. Its creation counts too, since the watch of pods may be ahead of that of their owners.
fn matters<K: Resource>(change: &Change<K>) -> bool {
    let [old, new] =
        [&change.old, &change.new].map(|state| state.as_deref().map(|one| surge::opt_in(one.meta())));
    old != new
}

struct Follower<'a> {
    registry: &'a mut Registry,
    cluster: &'a Arc<WorkloadCaches>,
    handler: &'a PodHandler,
}

impl Follower<'_> {
    /// `workload` names the workload whose pods an object of this kind concerns.
    fn follow<F: WorkloadFacts>(&mut self, kind: &WatchedKind<F>, workload: fn(&Slim<F>) -> Option<Key>) {
        if !kind.is_watched() {
            return;
        }
        let (cluster, handler) = (Arc::clone(self.cluster), Arc::clone(self.handler));
        self.registry.watch::<Slim<F>>().add_handler(move |change| {
            if let Some(key) = change
                .latest()
                .filter(|_| matters(change))
                .and_then(|one| workload(one))
            {
                for pod in cluster.pods(&key) {
                    handler(&pod);
                }
            }
        });
    }
}
