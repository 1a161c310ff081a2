//! The flags, watches and workers of the bridge, our admission webhook for evictions.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use drydock_connect::flags::{List, items};
use drydock_drain::node_drain::{DeadlineSetting, is_being_drained};
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::names::dns_label_errors;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use tokio::time::sleep;

use super::leader::{outcomes, self_test, stuck_drains, upkeep};
use super::metrics::BridgeMetrics;
use super::outages::leaderless::LeaderlessTimer;
use super::outages::server::PROBE_INTERVAL;
use super::record::is_recorded;
use super::{Bridge, Mode, Options, READY_GRACE, REQUESTER, record};
use crate::controllers::nodemaintenance::own_pods::exemptions;
use crate::integrations::lookup::InterceptorFinder;
use crate::integrations::temporary_requests::register::{check_lifetime, register_expiring_requester};
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::registry::{GoDuration, InvalidFlag, Register, Registry};

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Serve the validating webhook /admit/evictions, which turns evictions by kubectl drain, the descheduler and autoscalers into EvictionRequests.
    #[arg(long, env = "DRYDOCK_EVICTION_BRIDGE", action = clap::ArgAction::Set, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    eviction_bridge: bool,
    /// Which evictions the bridge handles.
    #[arg(
        long,
        env = "DRYDOCK_EVICTION_BRIDGE_MODE",
        value_enum,
        default_value = "all",
        value_name = "MODE"
    )]
    eviction_bridge_mode: Mode,
    /// How long the drainer, such as a managed upgrade, waits for a node. The bridge lets evictions through in time for
    /// that limit. The value auto uses the known limits of EKS, AKS, GKE, NVIDIA's operators and
    /// aws-node-termination-handler. The limit never applies to autoscalers.
    #[arg(long, env = "DRYDOCK_EVICTION_BRIDGE_DEADLINE", value_name = "DURATION")]
    eviction_bridge_deadline: Option<DeadlineSetting>,
    /// Field managers of drainers that do not retry a rejected eviction, separated by commas. If such a drainer has
    /// cordoned a node, the node's pods are evicted without surges and hooks.
    #[arg(
        long,
        env = "DRYDOCK_EVICTION_BRIDGE_UNPROTECTED_MANAGERS",
        value_name = "NAMES"
    )]
    eviction_bridge_unprotected_managers: Vec<List<String>>,
    /// Require callers of the webhook to present a client certificate from this CA, in addition to the secret in the
    /// webhook's path.
    #[arg(long, env = "DRYDOCK_EVICTION_BRIDGE_CLIENT_CA_FILE", value_name = "FILE")]
    eviction_bridge_client_ca_file: Option<PathBuf>,
    /// The common names that the webhook accepts in client certificates, separated by commas. If empty, any name is
    /// accepted.
    #[arg(long, env = "DRYDOCK_EVICTION_BRIDGE_CLIENT_NAMES", value_name = "NAMES")]
    eviction_bridge_client_names: Vec<List<String>>,
    /// TTL of the bridge's requests, counted from the last eviction attempt.
    #[arg(
        long,
        env = "DRYDOCK_EVICTION_BRIDGE_REQUEST_LIFETIME",
        default_value = "15m",
        value_name = "DURATION"
    )]
    eviction_bridge_request_lifetime: GoDuration,
    /// TTL of the bridge's requests for the descheduler, which might not retry while an eviction is in progress.
    #[arg(
        long,
        env = "DRYDOCK_EVICTION_BRIDGE_DESCHEDULER_LIFETIME",
        default_value = "2h",
        value_name = "DURATION"
    )]
    eviction_bridge_descheduler_lifetime: GoDuration,
    /// A namespace that the bridge's webhook selects. Every five minutes the leader sends a dry run of an eviction there, to test
    /// whether kube-apiserver reaches the bridge. Off when empty, or without --eviction-bridge.
    #[arg(
        long,
        env = "DRYDOCK_EVICTION_BRIDGE_SELF_TEST_NAMESPACE",
        value_name = "NAMESPACE"
    )]
    eviction_bridge_self_test_namespace: Option<String>,
    /// For tests, which cannot wait five minutes for a probe.
    #[arg(
        long,
        env = "DRYDOCK_DEBUG_SELF_TEST_INTERVAL",
        default_value = "5m",
        hide = true
    )]
    debug_self_test_interval: GoDuration,
}

impl Register for Flags {
    fn validate(&self) -> Result<(), InvalidFlag> {
        check_lifetime(
            "eviction-bridge-request-lifetime",
            self.eviction_bridge_request_lifetime,
        )?;
        check_lifetime(
            "eviction-bridge-descheduler-lifetime",
            self.eviction_bridge_descheduler_lifetime,
        )?;
        if self.eviction_bridge_deadline == Some(DeadlineSetting::Fixed(SignedDuration::ZERO)) {
            return Err(InvalidFlag::new(
                "eviction-bridge-deadline",
                "must be positive; leave it out for no deadline",
            ));
        }
        if let Some(namespace) = self.self_test_namespace()
            && !dns_label_errors(namespace).is_empty()
        {
            let message = format!("{namespace:?} is not the name of a namespace");
            return Err(InvalidFlag::new("eviction-bridge-self-test-namespace", message));
        }
        if self.debug_self_test_interval.0 < Duration::from_secs(1) {
            return Err(InvalidFlag::new(
                "debug-self-test-interval",
                "must be at least 1s",
            ));
        }
        let has_authority = self.eviction_bridge_client_ca_file.is_some();
        if !has_authority && !items(&self.eviction_bridge_client_names).is_empty() {
            return Err(InvalidFlag::new(
                "eviction-bridge-client-names",
                "needs --eviction-bridge-client-ca-file",
            ));
        }
        if has_authority && !self.eviction_bridge {
            return Err(InvalidFlag::new(
                "eviction-bridge-client-ca-file",
                "needs --eviction-bridge",
            ));
        }
        Ok(())
    }

    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        context.metrics.of::<BridgeMetrics>();
        let lifetime = self.eviction_bridge_request_lifetime.0;
        register_expiring_requester(registry, "evictionbridge", REQUESTER, lifetime);
        record::register(registry);
        exemptions::register(registry, items(&self.eviction_bridge_unprotected_managers));
        let deadline = self.deadline();
        let namespace = self.self_test_namespace().filter(|_| self.eviction_bridge);
        self_test::register(
            registry,
            namespace.map(str::to_owned),
            self.debug_self_test_interval.0,
        );
        let bridge = self.eviction_bridge.then(|| self.serve(registry));
        super::checks::register(registry);
        stuck_drains::register(registry, bridge.clone(), deadline);
        upkeep::register(registry, bridge);
    }
}

impl Flags {
    /// `None` also if the bridge is off.
    pub(crate) fn deadline(&self) -> Option<DeadlineSetting> {
        self.eviction_bridge_deadline.filter(|_| self.eviction_bridge)
    }

    fn self_test_namespace(&self) -> Option<&str> {
        let namespace = self.eviction_bridge_self_test_namespace.as_deref();
        namespace.filter(|namespace| !namespace.is_empty())
    }

    fn serve(self, registry: &mut Registry) -> Arc<Bridge> {
        let mode = self.eviction_bridge_mode;
        let client_authority = self.eviction_bridge_client_ca_file;
        let options = Options {
            mode,
            deadline: self.eviction_bridge_deadline,
            unprotected_managers: items(&self.eviction_bridge_unprotected_managers),
            client_names: client_authority
                .is_some()
                .then_some(items(&self.eviction_bridge_client_names)),
            lifetime: self.eviction_bridge_request_lifetime.0,
            descheduler_lifetime: self.eviction_bridge_descheduler_lifetime.0,
        };
        let (context, clients) = (
            Arc::clone(&registry.context),
            registry.secure_port.clients.clone(),
        );
        let bridge = Arc::new(Bridge {
            lookup: InterceptorFinder::new(registry),
            leaderless: LeaderlessTimer::new(Arc::clone(&registry.fence)),
            workloads: registry.shared(),
            last_checks: registry.shared(),
            rollouts: Some(registry.watch().store()),
            ..Bridge::new(context, clients, options)
        });
        if mode == Mode::All {
            let sets = &bridge.writer.replica_sets;
            sets.get_or_init(|| registry.watch::<Slim<ReplicaSet>>().store());
        }
        outcomes::register(registry);
        add_handlers(registry, &bridge);
        let (server, grace) = (
            Arc::clone(&bridge.server),
            registry.secure_port.ready_grace.clone(),
        );
        grace.set(READY_GRACE);
        registry.in_background(|cancel| async move {
            cancel.run_until_cancelled(Box::pin(server.monitor(&grace))).await;
        });
        let known = Arc::clone(&bridge);
        registry.in_background(|cancel| async move {
            while cancel.run_until_cancelled(sleep(PROBE_INTERVAL)).await.is_some() {
                cancel.run_until_cancelled(known.release_annotated_pods()).await;
            }
        });
        registry.secure_port.client_authority = client_authority;
        for webhook in [AdmissionWebhook::EVICTIONS, AdmissionWebhook::OWN_EVICTIONS] {
            registry.serve_webhook(webhook, Arc::clone(&bridge), |bridge, request, peer| async move {
                Box::pin(bridge.respond(request, &peer)).await
            });
        }
        bridge
    }
}

/// Adds two watch handlers. The first learns from EvictionRequests which users are expected to retry an eviction. The second
/// drops the bridge's state about a node when the node's drain ends.
fn add_handlers(registry: &mut Registry, bridge: &Arc<Bridge>) {
    let known = Arc::clone(bridge);
    let informers = &mut registry.informers;
    informers
        .requests
        .add_handler(move |change| known.retries.observe(change));
    let known = Arc::clone(bridge);
    informers.nodes.add_handler(move |change| {
        let Some(old) = &change.old else { return };
        let goes_on = |new: &Node| is_being_drained(new) && (is_recorded(new) || !is_recorded(old));
        if !change.new.as_deref().is_some_and(goes_on) {
            known.attempt_records.forget(&old.name_any());
            known.node_claims.forget(&old.name_any());
        }
    });
}
