//! The watched Deployments and ReplicaSets, and which of them have opted in to balanced scale-down.

use std::sync::Arc;

use drydock_drain::surge::{Deployment, InvalidAnnotation, balance, controller_of};
use k8s_openapi::api::core::v1::ObjectReference;

use crate::cache::index::{Index, Key};
use crate::cache::pod::Pod;
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::registry::Registry;
use crate::runtime::events::object_reference;
use crate::runtime::informer::Store;

#[derive(Debug)]
pub(super) struct Workloads {
    deployments: Store<Slim<Deployment>>,
    sets: Store<Slim<ReplicaSet>>,
    /// The ReplicaSets, indexed by their controller.
    pub(super) owned_sets: Index<Slim<ReplicaSet>>,
    /// The pods, indexed by their ReplicaSet ([`replica_set_of`]).
    pub(super) pods: Index<Pod>,
}

/// A ReplicaSet, and whether its workload has opted in.
#[derive(Debug)]
pub(super) struct BalancedReplicaSet {
    pub(super) object: Arc<Slim<ReplicaSet>>,
    /// The ReplicaSet's Deployment, or the ReplicaSet itself if it has none.
    pub(super) workload: ObjectReference,
    pub(super) has_opted_in: Result<bool, InvalidAnnotation>,
}

impl Workloads {
    /// Sets up the stores and indexes. The underlying watches are shared with the workload interceptors.
    pub(super) fn watch(registry: &mut Registry) -> Self {
        let workloads = Self {
            deployments: registry.watch().store(),
            sets: registry.watch().store(),
            owned_sets: Index::default(),
            pods: Index::default(),
        };
        let by_owner = workloads.owned_sets.by(Key::of_controller);
        registry.watch::<Slim<ReplicaSet>>().add_handler(by_owner);
        registry
            .informers
            .pods
            .add_handler(workloads.pods.by(replica_set_of));
        workloads
    }

    /// The ReplicaSet with its opt-in; `None` while the ReplicaSet or its Deployment is not in the cache.
    pub(super) fn get(&self, key: &Key) -> Option<BalancedReplicaSet> {
        let object = self.sets.get(&key.namespace, &key.name)?;
        // Read the opt-in annotation from the Deployment, not from its ReplicaSet. A Deployment copies its annotations to its
        // current ReplicaSet, but never removes the copies.
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/deployment/util/deployment_util.go>
        let (workload, has_opted_in) = match Key::of_controller(&*object) {
            Some(owner) if owner.kind == "Deployment" => {
                let owner = self.deployments.get(&owner.namespace, &owner.name)?;
                (object_reference(&*owner), balance::has_opted_in(&owner.metadata))
            }
            _ => (
                object_reference(&*object),
                balance::has_opted_in(&object.metadata),
            ),
        };
        Some(BalancedReplicaSet {
            object,
            workload,
            has_opted_in,
        })
    }

    /// Whether the ReplicaSet's workload has the opt-in annotation with any value but `false`, even an invalid one.
    pub(super) fn is_annotated(&self, key: &Key) -> bool {
        self.get(key).is_some_and(|set| set.has_opted_in != Ok(false))
    }
}

/// The pod's ReplicaSet. For a pod that was detached to start a replacement early, this is its former ReplicaSet, which the pod
/// rejoins if its EvictionRequest is canceled.
pub(super) fn replica_set_of(pod: &Pod) -> Option<Key> {
    let owner = controller_of(&pod.metadata)?;
    (owner.kind == "ReplicaSet").then(|| Key::new(pod.namespace(), &owner.kind, &owner.name))
}
