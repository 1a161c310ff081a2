//! The flags, watches and workers of the nodemaintenance controller.

use std::sync::Arc;

use super::confirm::Confirmer;
use super::metrics::{MaintenanceMetrics, counts};
use super::model::StaticPods;
use super::own_pods::{inventory::OwnPodLookup, node_labels, rescue};
use super::volumes::VolumeCache;
use super::{Controller, InterceptorLookups, Observer, PlanExecutor, add_handlers, node_conditions};
use crate::cache::node_state;
use crate::registry::{Register, Registry};
use crate::runtime::work_queue::WorkQueue;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Whether a node counts as drained while it runs static pods that no node agent stops.
    #[arg(long, env = "DRYDOCK_STATIC_PODS", value_enum, default_value = "reported")]
    static_pods: StaticPods,
}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        context.metrics.of::<MaintenanceMetrics>();
        let stores = context.stores.clone();
        context.metrics.add_counts(move || counts(&stores));

        let queue = registry.queue("nodemaintenances", |()| false);
        let controller = controller(registry, &queue, self.static_pods);
        // Plan once at startup, even if there is no maintenance: a node's status annotation may name one that no longer exists.
        queue.add(());
        let rescued = registry.shared();
        registry.in_background({
            let (host, own_pods) = (registry.unfenced.host.clone(), Arc::clone(&controller.own_pods));
            |cancel| rescue::run(context, host, own_pods, rescued, cancel)
        });
        node_conditions::register(registry);
        node_labels::register(registry);
        registry.workers(1, queue, controller, |controller, ()| async move {
            controller.reconcile().await
        });
    }
}

/// Builds the controller, and adds the watch handlers that fill `queue`.
pub(super) fn controller(
    registry: &mut Registry,
    queue: &Arc<WorkQueue<()>>,
    static_pods: StaticPods,
) -> Controller {
    let context = Arc::clone(&registry.context);
    let index = registry.shared();
    let (deleted, debounce) = Default::default();
    add_handlers(
        &mut registry.informers,
        &context.stores,
        queue,
        &index,
        &deleted,
        &debounce,
    );
    let volumes = VolumeCache::watch(registry, {
        let (queue, nodes) = (Arc::clone(queue), context.stores.nodes.clone());
        move |node| {
            if nodes
                .get("", node)
                .is_some_and(|node| node_state::is_under_maintenance(&node))
            {
                queue.add(());
            }
        }
    });
    let mut observer = Observer::new(context.stores.clone(), index, static_pods);
    observer.pod_groups = registry.shared();
    observer.gate = registry.shared();
    observer.volumes = Some(Arc::clone(&volumes));
    Controller {
        observer: Arc::new(observer),
        confirmer: Confirmer::new(Arc::clone(&context), volumes),
        executor: PlanExecutor::new(Arc::clone(&context), deleted),
        lookups: InterceptorLookups::new(registry),
        own_pods: Arc::new(OwnPodLookup::new(
            registry.unfenced.host.clone(),
            context.stores.pods.clone(),
            registry.own_namespace.clone(),
        )),
        context,
        debounce,
    }
}
