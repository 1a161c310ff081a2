//! The flags, watches and workers of the evictionrequest controller.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use drydock_drain::hooks::slots;
use kube::ResourceExt;

use super::announcements::log_deletion;
use super::handlers::add_handlers;
use super::metrics::{RequestMetrics, counts};
use super::{Controller, Options, unready};
use crate::cache::pod_groups::PodGroups;
use crate::registry::{GoDuration, InvalidFlag, Register, Registry};
use crate::runtime::work_queue;

/// How many eviction requests are reconciled at a time. A reconcile spends most of its time waiting for API calls.
const WORKERS: usize = 96;

/// How many pod groups are read at a time.
const GROUP_READERS: usize = 4;

/// The upper limit of `--surge-unready-delay`. The pod's condition Ready must stay False during the delay, but the kubelet sets
/// it back about every ten seconds. A longer delay would rarely pass uninterrupted.
const MAX_UNREADY_DELAY: Duration = Duration::from_secs(5);

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// How long a finished eviction request is kept if it sets no ttlSecondsAfterFinished; 0 keeps it forever. A canceled request
    /// that Drydock had requested may be deleted after a minute.
    #[arg(
        long,
        env = "DRYDOCK_DEFAULT_TTL_AFTER_FINISHED",
        default_value = "24h",
        value_name = "DURATION"
    )]
    default_ttl_after_finished: GoDuration,
    /// Before a surged pod without a preStop hook is evicted, take it out of its Services for this long, at most 5s; 0
    /// evicts the pod at once. The controller needs permission to patch pods/status.
    #[arg(
        long,
        env = "DRYDOCK_SURGE_UNREADY_DELAY",
        default_value = "0s",
        value_name = "DURATION"
    )]
    surge_unready_delay: GoDuration,
}

/// Keeps the shared [`PodGroups`] current in every replica, not only in the leader. The eviction webhook reads them, and every
/// replica serves that webhook.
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
    fn validate(&self) -> Result<(), InvalidFlag> {
        if self.surge_unready_delay.0 > MAX_UNREADY_DELAY {
            let message = "must be at most 5s, since the kubelet resets the condition; use a preStop hook for a longer delay";
            return Err(InvalidFlag::new("surge-unready-delay", message));
        }
        Ok(())
    }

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
        registry.informers.pods.add_deletion_handler({
            let (context, fence) = (Arc::clone(&context), Arc::clone(&registry.fence));
            move |pod| {
                if fence.is_open() {
                    log_deletion(&context, pod);
                }
            }
        });
        // A slot is a pod's entry in an EvictionHook's status. Queue the pod's EvictionRequest when its slot is new, begins
        // another attempt, or gets or loses its `handOverTime`. The slot affects who evicts the pod: this controller, or the
        // drainer that retries its eviction. The other handlers are not enough, because the hook's watch event can arrive after
        // the events of the request and the pod.
        registry.informers.hooks.add_handler({
            let queue = Arc::clone(&queue);
            move |change| {
                let Some(hook) = &change.new else { return };
                let before = change.old.iter().flat_map(|old| slots(old));
                let known: HashSet<_> = before
                    .map(|slot| (&slot.request_uid, slot.attempt, slot.hand_over_time.is_some()))
                    .collect();
                for slot in slots(hook) {
                    if !known.contains(&(&slot.request_uid, slot.attempt, slot.hand_over_time.is_some())) {
                        queue.add((hook.namespace().unwrap_or_default(), slot.uid.clone()));
                    }
                }
            }
        });
        let delay = self.surge_unready_delay.0;
        let options = Options {
            unready: (!delay.is_zero()).then(|| unready::UnreadySettings {
                delay,
                services: registry.context.stores.services.clone(),
            }),
            allowed: registry.allowed_names.clone(),
            default_ttl: self.default_ttl_after_finished.0,
            orders: registry.shared(),
            last_checks: registry.shared(),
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
        registry.evicting_workers(WORKERS, queue, controller, |controller, key| async move {
            controller.reconcile(key).await
        });
    }
}
