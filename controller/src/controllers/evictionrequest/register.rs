//! The flags, watches and workers of the evictionrequest controller.

use std::sync::Arc;

use super::metrics::{RequestMetrics, counts};
use super::{Controller, Options, add_handlers};
use crate::cache::pod_groups::PodGroups;
use crate::registry::{GoDuration, Register, Registry};
use crate::runtime::work_queue;

/// How many eviction requests are reconciled at a time. Each waits for a server most of the time.
const WORKERS: usize = 96;

/// How many pod groups are read at a time.
const GROUP_READERS: usize = 4;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// How long finished eviction requests without ttlSecondsAfterFinished are kept; 0 keeps them.
    #[arg(
        long,
        env = "DRYDOCK_DEFAULT_TTL_AFTER_FINISHED",
        default_value = "24h",
        value_name = "DURATION"
    )]
    default_ttl_after_finished: GoDuration,
}

/// Keeps the shared [`PodGroups`] current in every replica, since each serves the eviction bridge.
fn read_pod_groups(registry: &mut Registry) -> Arc<PodGroups> {
    let groups = registry.shared::<PodGroups>();
    let known = Arc::clone(&groups);
    let queue = registry.queue("podgroups", move |key| !known.contains(key));
    registry.informers.pods.add_handler({
        let (groups, queue) = (Arc::clone(&groups), Arc::clone(&queue));
        move |change| {
            if let Some(key) = groups.observe(change) {
                queue.add(key);
            }
        }
    });
    let reader = (Arc::clone(&groups), registry.unfenced.host.clone());
    let read = move |key| {
        let (groups, host) = reader.clone();
        async move { groups.read(&host, &key).await }
    };
    registry.in_background(move |cancel| work_queue::run(queue, GROUP_READERS, cancel, read));
    groups
}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        context.metrics.of::<RequestMetrics>();
        let stores = context.stores.clone();
        context.metrics.add_counts(move || counts(&stores));

        let queue = registry.request_queue("evictionrequests");
        let (broker, gone_pods, writes) = Default::default();
        add_handlers(
            &mut registry.informers,
            &context.stores,
            &queue,
            &broker,
            &gone_pods,
            &writes,
        );
        let options = Options {
            allowed: registry.allowed_names.clone(),
            default_ttl: self.default_ttl_after_finished.0,
            orders: registry.shared(),
            groups: read_pod_groups(registry),
        };
        let controller = Controller::new(
            context,
            registry.shared(),
            options,
            Arc::clone(&queue),
            broker,
            gone_pods,
            writes,
        );
        registry.workers(WORKERS, queue, controller, |controller, key| async move {
            controller.reconcile(key).await
        });
    }
}
