//! The flag, watches and workers of balanced scale-down.

use std::sync::Arc;

use drydock_drain::surge::Deployment;
use drydock_drain::surge::balance::has_opted_in;

use super::reconciler::Reconciler;
use super::workloads::Workloads;
use crate::cache::index::Key;
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::registry::{Register, Registry};
use crate::runtime::work_queue::WorkQueue;

/// How many ReplicaSets are reconciled at a time.
const WORKERS: usize = 4;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Set pod deletion costs for Deployments and ReplicaSets that opt in, so that a scale-down keeps their topology
    /// spread.
    #[arg(long, env = "DRYDOCK_BALANCE", action = clap::ArgAction::Set, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    balance: bool,
}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let (reconciler, queue) = add_handlers(registry, self.balance);
        registry.workers(WORKERS, queue, reconciler, |reconciler, key| async move {
            reconciler.reconcile(key).await
        });
    }
}

/// Registers the event handlers. When the feature is off, they queue only the pods that still have a cost from Drydock, so that
/// the cost is removed.
pub(super) fn add_handlers(registry: &mut Registry, is_on: bool) -> (Arc<Reconciler>, Arc<WorkQueue<Key>>) {
    let context = Arc::clone(&registry.context);
    let workloads = is_on.then(|| Workloads::watch(registry));
    let reconciler = Arc::new(Reconciler::new(Arc::clone(&context), workloads));
    let (known, pods) = (Arc::clone(&reconciler), context.stores.pods.clone());
    let queue = registry.queue("balance", move |key: &Key| match &known.workloads {
        Some(workloads) if key.kind != "Pod" => workloads.get(key).is_none(),
        _ => pods.get(&key.namespace, &key.name).is_none(),
    });
    let shared = || (Arc::clone(&reconciler), Arc::clone(&queue));

    let (known, changed) = shared();
    registry.informers.pods.add_handler(move |change| {
        for key in change.states().filter_map(|pod| known.key(pod)) {
            changed.add(key);
        }
    });
    if !is_on {
        return shared();
    }

    let (known, changed) = shared();
    registry.informers.requests.add_handler(move |change| {
        let pod = change.latest().and_then(|request| {
            let (namespace, target) = (
                request.metadata.namespace.as_ref()?,
                request.spec.target.pod.as_ref()?,
            );
            context.stores.pods.get(namespace, &target.name)
        });
        if let Some(key) = pod.and_then(|pod| known.key(&pod)) {
            changed.add(key);
        }
    });

    // Queue a ReplicaSet that is seen for the first time even if its workload has not opted in. The workload may have opted out
    // while no controller ran, and its pods then still have costs.
    let (known, changed) = shared();
    registry.watch::<Slim<ReplicaSet>>().add_handler(move |change| {
        if let (Some(workloads), Some(set)) = (&known.workloads, &change.new) {
            let key = Key::of(&**set);
            let is_same = change.old.as_ref().is_some_and(|old| {
                has_opted_in(&old.metadata) == has_opted_in(&set.metadata)
                    && old.metadata.owner_references == set.metadata.owner_references
            });
            if !is_same || workloads.is_annotated(&key) {
                changed.add(key);
            }
        }
    });
    let (known, changed) = shared();
    registry.watch::<Slim<Deployment>>().add_handler(move |change| {
        if let (Some(workloads), Some(new)) = (&known.workloads, &change.new)
            && change.old.as_ref().map(|old| has_opted_in(&old.metadata)) != Some(has_opted_in(&new.metadata))
        {
            for set in workloads.owned_sets.get([&Key::of(&**new)]) {
                changed.add(Key::of(&*set));
            }
        }
    });
    shared()
}
