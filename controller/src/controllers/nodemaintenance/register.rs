//! The flags, watches and workers of the nodemaintenance controller.

use std::sync::Arc;

use super::metrics::{MaintenanceMetrics, counts};
use super::model::StaticPods;
use super::own_pods::{inventory::Lookup, rescue};
use super::volumes::Volumes;
use super::{Controller, Observer, OwnInterceptors, PlanExecutor, add_handlers, node_conditions};
use crate::cache::node_state;
use crate::registry::{Register, Registry};

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Whether static pods that no node agent stops count against the Drained condition.
    #[arg(long, env = "DRYDOCK_STATIC_PODS", value_enum, default_value = "reported")]
    static_pods: StaticPods,
}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        context.metrics.of::<MaintenanceMetrics>();
        let stores = context.stores.clone();
        context.metrics.add_counts(move || counts(&stores));

        let host = registry.unfenced.host.clone();
        let own_pods = Arc::new(Lookup::new(
            host.clone(),
            context.stores.pods.clone(),
            registry.own_namespace.clone(),
        ));
        registry.in_background({
            let (context, own_pods) = (Arc::clone(&context), Arc::clone(&own_pods));
            |cancel| rescue::run(context, host, own_pods, cancel)
        });

        let queue = registry.queue("nodemaintenances", |()| false);
        let index = registry.shared();
        let (deleted, debounce) = Default::default();
        add_handlers(
            &mut registry.informers,
            &context.stores,
            &queue,
            &index,
            &deleted,
            &debounce,
        );
        // Nodes may still be held by maintenances that no longer exist, and no change would report them.
        queue.add(());
        let mut observer = Observer::new(context.stores.clone(), index, self.static_pods);
        observer.pod_groups = registry.shared();
        observer.volumes = Some(Volumes::watch(registry, {
            let (queue, nodes) = (Arc::clone(&queue), context.stores.nodes.clone());
            move |node| {
                if nodes
                    .get("", node)
                    .is_some_and(|node| node_state::is_under_maintenance(&node))
                {
                    queue.add(());
                }
            }
        }));
        node_conditions::register(registry);
        let controller = Controller {
            observer: Arc::new(observer),
            executor: PlanExecutor::new(Arc::clone(&context), deleted),
            own_interceptors: OwnInterceptors::new(registry),
            context,
            debounce,
            own_pods,
        };
        registry.workers(1, queue, controller, |controller, ()| async move {
            controller.reconcile().await
        });
    }
}
