//! Sets up the pod annotations for the descheduler, and the endpoint at which programs nominate pods for eviction.

use std::sync::Arc;

use super::annotations::{self, Annotated};
use super::nominations::{NOMINATIONS, NominationRequester, Options, PATH, REQUESTER};
use super::plan::{NominationLimits, Outcome};
use crate::cache::pod::Pod;
use crate::integrations::bridge;
use crate::integrations::lookup::InterceptorFinder;
use crate::integrations::temporary_requests::register::{check_lifetime, register_expiring_requester};
use crate::interceptors::workloads::opt_ins::PodHandler;
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::registry::{GoDuration, InvalidFlag, Register, Registry};
use crate::runtime::informer::{ObjectKey, key_of};

/// How many pods are annotated at a time.
const WORKERS: usize = 4;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Which pods get the annotations that show the descheduler that an eviction is in progress. With --eviction-bridge,
    /// the default is requested.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULER_ANNOTATIONS",
        value_enum,
        value_name = "PODS"
    )]
    descheduler_annotations: Option<Annotated>,
    /// Serve /descheduling/nominations, where programs nominate pods for eviction within the --descheduling-max limits.
    #[arg(long, env = "DRYDOCK_DESCHEDULING", action = clap::ArgAction::Set, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    descheduling: bool,
    /// Reject a nomination if this many evictions, from any requester, are already in progress on the pod's node.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULING_MAX_PER_NODE",
        default_value_t = 2,
        value_name = "COUNT"
    )]
    descheduling_max_per_node: usize,
    /// Reject a nomination if this many evictions are already in progress in the pod's namespace.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULING_MAX_PER_NAMESPACE",
        default_value_t = 5,
        value_name = "COUNT"
    )]
    descheduling_max_per_namespace: usize,
    /// Reject a nomination if this many evictions are already in progress in the cluster.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULING_MAX_TOTAL",
        default_value_t = 20,
        value_name = "COUNT"
    )]
    descheduling_max_total: usize,
    /// Maximum number of accepted nominations per hour.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULING_MAX_PER_HOUR",
        default_value_t = 200,
        value_name = "COUNT"
    )]
    descheduling_max_per_hour: usize,
    /// TTL of the EvictionRequest that a nomination creates.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULING_REQUEST_LIFETIME",
        default_value = "2h",
        value_name = "DURATION"
    )]
    descheduling_request_lifetime: GoDuration,
    /// Reject nominations of a pod for this long after the pod was created, and after an EvictionRequest for the pod was
    /// canceled, as long as that request exists.
    #[arg(
        long,
        env = "DRYDOCK_DESCHEDULING_PAUSE",
        default_value = "5m",
        value_name = "DURATION"
    )]
    descheduling_pause: GoDuration,
}

impl Register for Flags {
    fn validate(&self) -> Result<(), InvalidFlag> {
        check_lifetime(
            "descheduling-request-lifetime",
            self.descheduling_request_lifetime,
        )
    }

    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        // Start each series at 0, or Prometheus would miss its first increase.
        for outcome in Outcome::ALL {
            context.metrics.counter(&NOMINATIONS, [outcome.name()]);
        }
        let by_default = match registry.secure_port.route(bridge::PATH) {
            Some(_) => Annotated::Requested,
            None => Annotated::None,
        };
        register_annotations(registry, self.descheduler_annotations.unwrap_or(by_default));
        let lifetime = self.descheduling_request_lifetime.0;
        register_expiring_requester(registry, "nominations", REQUESTER, lifetime);
        if !self.descheduling {
            return;
        }
        let limits = NominationLimits {
            per_node: self.descheduling_max_per_node,
            per_namespace: self.descheduling_max_per_namespace,
            total: self.descheduling_max_total,
            per_hour: self.descheduling_max_per_hour,
            pause: self.descheduling_pause.0,
        };
        let lookup = InterceptorFinder::new(registry);
        let (port, fence) = (&mut registry.secure_port, Arc::clone(&registry.fence));
        let requester = NominationRequester::new(
            context,
            Arc::clone(&port.access),
            fence,
            lookup,
            Options { limits, lifetime },
        );
        port.serve(PATH, requester, |requester, request, _| async move {
            requester.respond(request).await
        });
    }
}

/// Starts the workers that annotate pods for the descheduler, or remove the annotations that an earlier process has set.
fn register_annotations(registry: &mut Registry, annotated: Annotated) {
    let context = Arc::clone(&registry.context);
    let pods = context.stores.pods.clone();
    let queue = registry.queue("descheduling", move |key: &ObjectKey| {
        pods.get(&key.0, &key.1).is_none()
    });
    annotations::add_handlers(&mut registry.informers, &context.stores, &queue, annotated);
    if annotated == Annotated::Intercepted {
        let queue = Arc::clone(&queue);
        let add: PodHandler = Arc::new(move |pod: &Pod| queue.add(key_of(pod)));
        registry.shared::<WorkloadLookup>().follow_opt_ins(registry, &add);
    }
    let controller = annotations::Controller::new(context, InterceptorFinder::new(registry), annotated);
    registry.workers(WORKERS, queue, controller, |controller, key| async move {
        controller.reconcile(key).await
    });
}
