//! The flags, watches and workers of the interceptors for Deployments, StatefulSets, HPAs and ReplicaSets.

use std::sync::Arc;
use std::time::Duration;

use drydock_drain::settings::Settings;
use drydock_drain::surge::{MaxSurge, MinReplicasRaise, SurgeMode, WorkloadList};
use tokio_util::sync::CancellationToken;

use super::cluster::WorkloadCaches;
use super::objects::{Autoscaler, Slim};
use super::reconciler::{Reconciler, WorkloadInterceptor};
use super::replicas::WorkloadLookup;
use super::source::{WorkloadInterceptorSource, review_patch};
use super::{deployment, hpa, replicaset, statefulset, unreplaced};
use crate::cache::index::Key;
use crate::controllers::evictionrequest::interceptors::InterceptorOrderer;
use crate::controllers::noderollout::surges::SurgePredictor;
use crate::interceptors::turns::Turns;
use crate::registry::{GoDuration, InvalidFlag, Register, Registry};
use crate::runtime::work_queue::WorkQueue;

/// How many workloads each interceptor reconciles at a time.
const WORKERS: usize = 16;
/// The interval between retries of the one-time startup tasks, such as the access reviews.
const RETRY: Duration = Duration::from_secs(30);

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Which Deployments get a replacement pod before an eviction: annotated or all. The value off disables all of
    /// Drydock's workload interceptors.
    #[arg(long, env = "DRYDOCK_SURGE", value_name = "MODE", default_value_t)]
    surge: SurgeMode,
    /// The Deployments and Argo Rollouts that opt in to surges without an annotation: NAMESPACE/NAME, separated by commas.
    /// A * matches any text.
    #[arg(long, env = "DRYDOCK_SURGE_WORKLOADS", value_name = "WORKLOADS")]
    surge_workloads: Option<WorkloadList>,
    /// Surge Argo Rollouts in the same way as Deployments, according to --surge. The controller watches Argo Rollouts
    /// while their CRD exists.
    #[arg(long, env = "DRYDOCK_SURGE_ARGO_ROLLOUTS", action = clap::ArgAction::Set, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    surge_argo_rollouts: bool,
    /// How long a surge waits for the replacement pod before the eviction proceeds without it. Pods that are known to
    /// start slowly get more time.
    #[arg(
        long,
        env = "DRYDOCK_SURGE_TIMEOUT",
        value_name = "DURATION",
        default_value = "10m"
    )]
    surge_timeout: GoDuration,
    /// How many pods of a Deployment are replaced at a time: a number or a percentage. Without it, the Deployment's strategy decides.
    #[arg(long, env = "DRYDOCK_MAX_SURGE", value_name = "PODS")]
    max_surge: Option<MaxSurge>,
}

impl Flags {
    /// The chart's defaults, with these flags for surges.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            surge: self.surge,
            surge_workloads: self.surge_workloads.clone(),
            surges_rollouts: self.surge_argo_rollouts,
            max_surge: self.max_surge,
            surge_timeout: self.surge_timeout.0,
            ..Settings::default()
        }
    }
}

impl Register for Flags {
    fn validate(&self) -> Result<(), InvalidFlag> {
        if self.surge_timeout.0.is_zero() {
            return Err(InvalidFlag::new("surge-timeout", "must be positive"));
        }
        if self.max_surge.is_some_and(|limit| limit.of(1) == 0) {
            return Err(InvalidFlag::new(
                "max-surge",
                "must be positive; --surge turns surges off",
            ));
        }
        Ok(())
    }

    fn register(self, registry: &mut Registry) {
        let listed = self.surge_workloads.unwrap_or_default();
        let cluster = Arc::new(WorkloadCaches::watch(
            registry,
            (self.surge, listed),
            self.surge_argo_rollouts,
            self.max_surge,
            self.surge_timeout.0,
        ));
        unreplaced::register(registry, &cluster);
        // Add these two interceptors even with `--surge=off`, so that they can undo their earlier changes to pods.
        add(registry, &cluster, &deployment::INTERCEPTOR);
        add(registry, &cluster, &replicaset::INTERCEPTOR);
        if self.surge == SurgeMode::Off {
            let host = registry.context.clients.host.clone();
            registry.while_leading(|cancel| until_done(cancel, move || hpa::undo_all(host.clone())));
            return;
        }
        let (reviewed, host) = (Arc::clone(&cluster), registry.unfenced.host.clone());
        registry.in_background(|cancel| {
            until_done(cancel, move || review_patch(Arc::clone(&reviewed), host.clone()))
        });
        registry.shared::<WorkloadLookup>().read_from(&cluster);
        registry
            .shared::<SurgePredictor>()
            .set_interceptor(cluster.clone());
        add(registry, &cluster, &statefulset::INTERCEPTOR);
        let queue = add(registry, &cluster, &hpa::INTERCEPTOR);
        registry.watch::<Slim<Autoscaler>>().add_handler(move |change| {
            if let Some(hpa) = change
                .new
                .as_deref()
                .filter(|hpa| MinReplicasRaise::is_recorded_on(&hpa.metadata))
            {
                queue.add(Key::of(hpa));
            }
        });
    }
}

fn add(
    registry: &mut Registry,
    cluster: &Arc<WorkloadCaches>,
    interceptor: &'static WorkloadInterceptor,
) -> Arc<WorkQueue<Key>> {
    let known = Arc::clone(cluster);
    let queue = registry.queue(interceptor.queue, move |key| {
        known.pods(key).is_empty() && known.autoscalers.get(key).is_none()
    });
    let reconciler = Arc::new(Reconciler::new(
        interceptor,
        Arc::clone(cluster),
        Arc::clone(&queue),
    ));
    let notified = Arc::clone(&reconciler);
    registry.informers.pods.add_handler(move |change| {
        if let Some(pod) = change.latest() {
            notified.pod_changed(pod);
        }
    });
    registry.workers(
        WORKERS,
        Arc::clone(&queue),
        Arc::clone(&reconciler),
        |reconciler, key| async move { reconciler.reconcile(key).await },
    );
    if cluster.mode == SurgeMode::Off {
        return queue;
    }

    let source = Arc::new(WorkloadInterceptorSource::new(interceptor, Arc::clone(cluster)));
    registry.shared::<InterceptorOrderer>().add(source.clone());
    let host = registry.unfenced.host.clone();
    registry.in_background(|cancel| until_done(cancel, move || Arc::clone(&source).review(host.clone())));

    let turns = Turns::watch(&mut registry.informers.requests, interceptor.declaration.name);
    let context = Arc::clone(&registry.context);
    registry.while_leading(|cancel| async move {
        let intercept = move |turn| {
            let reconciler = Arc::clone(&reconciler);
            async move { Ok(reconciler.intercept(turn).await) }
        };
        cancel.run_until_cancelled(turns.run(&context, intercept)).await;
    });
    queue
}

/// Repeats `attempt` until it returns `true`, and then waits until `cancel` fires, because a registered loop must not end early.
async fn until_done<F: Future<Output = bool>>(cancel: CancellationToken, attempt: impl Fn() -> F) {
    while cancel.run_until_cancelled(attempt()).await == Some(false) {
        cancel.run_until_cancelled(tokio::time::sleep(RETRY)).await;
    }
    cancel.cancelled().await;
}
