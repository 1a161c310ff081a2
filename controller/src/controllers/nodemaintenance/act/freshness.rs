//! Checks against the caches whether a planned write is still wanted. Executing a plan can take seconds, and a maintenance that
//! is canceled meanwhile must not request another eviction.

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_drain::maintenance::node_release::released_from;

use crate::cache::node_state::NodeRecord;
use crate::cache::stores::Stores;
use crate::controllers::nodemaintenance::model::PodFacts;
use crate::controllers::nodemaintenance::observe::ObservedCluster;

/// Whether the pod's eviction may still be requested. `node` is the index of the node whose drain causes the eviction.
///
/// The pod must still exist, and no user may have released the node by force since planning. Of the maintenances that were
/// draining the node at planning time, at least one must still be draining, and none may have a changed spec.
pub(super) fn is_eviction_still_wanted(
    stores: &Stores,
    observed: &ObservedCluster,
    pod: &PodFacts,
    node: usize,
) -> bool {
    let is_there = stores
        .pods
        .get(&pod.namespace, &pod.name)
        .is_some_and(|current| current.uid() == pod.uid);
    let drains = observed.state.maintenances.iter();
    let mut drains = drains.filter(|one| one.is_draining() && one.selects(node));
    let is_drain_stage = |stage: &Stage| *stage == Stage::Drain;
    let node = observed.state.nodes.get(node);
    let is_released = node.is_some_and(|then| {
        let now = stores.nodes.get("", &then.name);
        now.is_some_and(|now| {
            released_from(&now).any(|id| !then.released_from.iter().any(|known| known == id))
        })
    });
    // Skip the write if a maintenance has a new generation, because its new options may forbid this eviction.
    let is_unchanged = drains.clone().all(|one| {
        let now = stores.maintenances.get("", &one.name);
        now.is_none_or(|now| now.metadata.generation <= one.generation)
    });
    is_there
        && !is_released
        && is_unchanged
        && drains.any(|one| is_in_stage(stores, &one.name, &one.uid, is_drain_stage))
}

/// Whether a maintenance that `record` names is still in the stage Cordon or Drain, and is not being deleted. `record` is the
/// status annotation that the plan would write to the node.
pub(super) fn is_cordon_still_wanted(stores: &Stores, record: &NodeRecord) -> bool {
    let cordons = |stage: &Stage| matches!(stage, Stage::Cordon | Stage::Drain);
    let mut named = record.maintenances.iter();
    named.any(|one| is_in_stage(stores, &one.name, &one.uid, cordons))
}

/// Whether the cached maintenance with this name and UID is in a stage that `is_wanted` accepts, and is not being deleted.
fn is_in_stage(stores: &Stores, name: &str, uid: &str, is_wanted: impl Fn(&Stage) -> bool) -> bool {
    stores
        .maintenances
        .get("", name)
        .is_some_and(|current: std::sync::Arc<NodeMaintenance>| {
            current.metadata.uid.as_deref().unwrap_or_default() == uid
                && current.metadata.deletion_timestamp.is_none()
                && is_wanted(&current.spec.stage)
        })
}
