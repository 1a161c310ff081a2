//! The flags, watches and workers of the noderollout controller.

use std::sync::Arc;

use super::Controller;
use super::metrics::{Named, RolloutMetrics, counts};
use super::triggers::add_handlers;
use crate::controllers::nodemaintenance::own_pods::inventory::Lookup;
use crate::registry::{Register, Registry};

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Flags {}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let queue = registry.queue("noderollouts", |()| false);
        let workloads = Arc::default();
        let rollouts = add_handlers(registry, &queue, &workloads);
        context.metrics.of::<RolloutMetrics>();
        context.metrics.register_collector(Named(rollouts.clone()));
        context.metrics.add_counts(move || counts(&rollouts));
        let controller = Controller {
            own_pods: Lookup::new(
                context.clients.host.clone(),
                context.stores.pods.clone(),
                registry.own_namespace.clone(),
            ),
            // The nodemaintenance controller keeps it up to date.
            pods: registry.shared(),
            memory: std::sync::Mutex::default(),
            workloads,
            context,
        };
        registry.workers(1, queue, controller, |controller, ()| async move {
            Box::pin(controller.reconcile()).await
        });
    }
}
