//! The caches of the kinds that the controller always watches, and the health of all its watches.
//!
//! Each row of `watched_kinds!` declares one informer and one store. The process cannot work without an *essential* kind, but
//! continues without an *optional* one. A *hook* is an EvictionHook, and a *surge* starts a pod's replacement before its
//! eviction.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::metadata::Lean;
use drydock_client::nodeagent::{DUTIES_ANNOTATION, POD_ANNOTATION, STATIC_PODS_ANNOTATION};
use drydock_client::nodemaintenance::{NodeMaintenance, RELEASED_ANNOTATION, STATUS_ANNOTATION};
use drydock_client::noderollout::{FINISHED_ANNOTATION_PREFIX, TRIGGER_ANNOTATION_PREFIX};
use drydock_drain::autoscalers::scale_down;
use drydock_drain::maintenance::agent::Agent;
use drydock_drain::node_drain::{cordon_fields, preemption_condition};
use drydock_drain::nodes::reboots::{BLOCKED_ANNOTATION, BOOT_ANNOTATION};
use drydock_drain::nodes::{BRIDGED_DRAIN_ANNOTATION, node_conditions};
pub(crate) use drydock_drain::placement::is_node_ready as is_ready;
use drydock_drain::pods::own_pods::PART_OF;
use k8s_openapi::api::core::v1::{
    Namespace, Node, NodeCondition, NodeSpec, NodeStatus, Service, ServiceSpec,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cache::availability::MinReadySeconds;
pub(crate) use crate::cache::decoding::Cached;
use crate::cache::decoding::Decoded;
use crate::cache::namespace_quotas::NamespaceQuotas;
use crate::cache::outcomes::Outcomes;
use crate::cache::pod::Pod;
use crate::cache::request;
use crate::cache::selectors::Selectors;
use crate::cache::unfit::Unfit;
use crate::runtime::api::Clients;
use crate::runtime::informer::recovery::{ServerRecovery, WatchImportance};
use crate::runtime::informer::watch_health::WatchFailure;
use crate::runtime::informer::{Informer, Object, Store, Watch};
use crate::runtime::sync::lock;

/// How often to check whether the initial lists are complete.
const SYNC_POLL: Duration = Duration::from_millis(50);
/// How often to check whether a watch fails.
const FAILURE_POLL: Duration = Duration::from_secs(1);
/// After a list has made no progress for this long, `Stores::awaits_list_of_owner` ignores it. So does `Stores::is_current`, if the
/// kind is optional.
pub(super) const LIST_STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// How long hooks and the Deployment interceptor use the cached PDBs while kube-apiserver is up but the PDB watch makes no
/// progress. A stale PDB that allows no disruption must not block a hook for ever.
const STALE_BUDGETS_TIMEOUT: Duration = Duration::from_mins(5);
/// Annotations of a node that controllers read. `trim_node` keeps these and a few others.
const NODE_ANNOTATIONS: [&str; 7] = [
    STATUS_ANNOTATION,
    RELEASED_ANNOTATION,
    DUTIES_ANNOTATION,
    POD_ANNOTATION,
    STATIC_PODS_ANNOTATION,
    BLOCKED_ANNOTATION,
    BOOT_ANNOTATION,
];

/// The outage and recovery state of each of the two API servers, as inferred from the watches.
#[derive(Debug, Clone, Default)]
pub struct Servers {
    /// drydock-apiserver.
    pub drydock: Arc<ServerRecovery>,
    /// kube-apiserver.
    pub host: Arc<ServerRecovery>,
}

/// The watches that controllers have registered. Clones share them.
pub(crate) type RegisteredWatches = Arc<Mutex<Vec<Arc<dyn Watch>>>>;

/// Declares [`Stores`] and [`Informers`]. A row is `field: Type, server, importance, trim function`. The server, `drydock` or
/// `host` (kube-apiserver), also names the function that runs the informer.
macro_rules! watched_kinds {
    ($($(#[$doc:meta])* $field:ident: $kind:ty, $run:ident, $importance:ident, $trim:expr;)*) => {
        /// The last known state of the kinds that are always watched, and other state that controllers share.
        #[derive(Debug, Clone)]
        pub struct Stores {
            $($(#[$doc])* pub $field: Store<$kind>,)*
            /// The further, optional watches that individual controllers have registered. Those controllers keep the stores.
            pub registered: RegisteredWatches,
            /// Whether each API server is back after an outage, and the stores have caught up with it.
            pub servers: Servers,
            /// The compiled selectors of hooks and PDBs.
            pub selectors: Arc<Selectors>,
            /// How many workers and how much CPU time the hooks of each namespace use.
            pub quotas: Arc<NamespaceQuotas>,
            /// How each pod's eviction went, as far as this replica knows.
            pub outcomes: Arc<Outcomes>,
            /// The `minReadySeconds` of the pods' owners.
            pub min_ready: Arc<MinReadySeconds>,
        }

        /// The informers that fill the stores. Handlers must be added before the informers run.
        #[derive(Debug)]
        pub(crate) struct Informers {
            $($(#[$doc])* pub $field: Informer<$kind>,)*
        }

        impl Informers {
            /// Informers and the stores that they fill.
            pub(crate) fn new() -> (Self, Stores) {
                $(let $field = Informer::new($trim);)*
                let servers = Servers::default();
                let mut informers = Self { $($field: $field.0.sharing_unchanged().of_server(&servers.$run, WatchImportance::$importance),)* };
                let stores = Stores { $($field: $field.1,)* servers, registered: Arc::default(), selectors: Arc::default(), quotas: Arc::default(), outcomes: Arc::default(), min_ready: Arc::default() };
                stores.selectors.follow(&mut informers.hooks, &mut informers.budgets);
                (informers, stores)
            }

            /// Runs these informers until cancelled, each in a task of its own.
            pub(crate) fn spawn(self, clients: &Clients, cancel: &CancellationToken, tasks: &mut JoinSet<()>) {
                $(tasks.spawn($run(self.$field, clients.clone(), cancel.clone()));)*
            }
        }

        impl Stores {
            /// Calls `read` on every watch, and returns the results that are `Some`.
            fn collect<T>(&self, read: impl Fn(&dyn Watch, WatchImportance) -> Option<T>) -> Vec<T> {
                let registered = lock(&self.registered);
                let registered = registered.iter().map(|watch| read(&**watch, WatchImportance::Optional));
                [$(read(&self.$field, WatchImportance::$importance),)*].into_iter().chain(registered).flatten().collect()
            }
        }
    };
}

watched_kinds! {
    requests: EvictionRequest, drydock, Essential, request::trim;
    maintenances: NodeMaintenance, drydock, Essential, drop_bookkeeping;
    /// Eviction interceptors: the rules that register interceptors.
    interceptors: EvictionInterceptor, drydock, Essential, drop_bookkeeping;
    /// EvictionHooks. They are optional, because during an upgrade the RBAC roles or the server may not know the kind yet.
    hooks: EvictionHook, drydock, Optional, trim_hook;
    pods: Pod, host, Essential, keep;
    nodes: Node, host, Essential, trim_node;
    namespaces: Namespace, host, Essential, trim_namespace;
    /// PDBs. They are optional, because the controller uses them to predict when an eviction may succeed, and the eviction API
    /// enforces them anyway.
    budgets: PodDisruptionBudget, host, Optional, drop_bookkeeping;
    /// Services. They are optional, because drains work without them. The history then says that it is incomplete.
    services: Service, host, Optional, trim_service;
}

async fn drydock<K>(informer: Informer<K>, clients: Clients, cancel: CancellationToken)
where
    K: Object,
    Lean<K>: Object,
{
    informer
        .run_as(|Lean(object)| object, clients.drydock, cancel)
        .await;
}

async fn host<K: Cached>(informer: Informer<K>, clients: Clients, cancel: CancellationToken) {
    informer
        .run_as(|Decoded(object)| object, clients.host, cancel)
        .await;
}

impl Stores {
    /// The node agent (drydock-node-agent) on the node with this name, if the agent's pod is ready.
    pub fn agent(&self, node: &str) -> Option<Agent> {
        Agent::of(&*self.nodes.get("", node)?, |namespace, name| {
            self.pods.get(namespace, name).is_some_and(|pod| pod.is_ready())
        })
    }

    /// Whether the pod has been ready for the `minReadySeconds` of its ReplicaSet or StatefulSet, and is not terminating. For
    /// other pods, and with `--surge=off`, `minReadySeconds` counts as 0.
    pub fn is_available(&self, pod: &Pod, now: jiff::Timestamp) -> bool {
        self.min_ready.is_available(pod, now)
    }

    /// The resource name of every watched kind, such as `pods`.
    pub fn kinds(&self) -> BTreeSet<String> {
        BTreeSet::from_iter(self.collect(|watch, _| Some(watch.resource().into_owned())))
    }

    /// The kinds whose initial list is still awaited. An optional kind is left out once its list is unlikely to succeed.
    pub fn unsynced(&self) -> Vec<String> {
        let outage_end = self
            .pods
            .state()
            .listed_late_at()
            .max(self.requests.state().listed_late_at());
        self.collect(|watch, importance| {
            let is_settled = watch.is_listed()
                || (importance == WatchImportance::Optional && watch.state().is_overdue(outage_end));
            (!is_settled && !watch.state().has_delivered()).then(|| watch.resource().into_owned())
        })
    }

    /// The kinds whose watch fails or whose list makes no progress, each with its failure.
    pub fn failing_watches(&self) -> Vec<(String, WatchFailure)> {
        self.collect(|watch, _| Some((watch.resource().into_owned(), watch.state().stall()?)))
    }

    /// Whether the caches have caught up with their servers. The cache of an optional kind counts as behind only during a list
    /// that has neither failed nor stalled.
    pub fn is_current(&self) -> bool {
        let is_behind = |watch: &dyn Watch, importance| match importance {
            WatchImportance::Essential => !watch.is_listed() || !watch.state().is_current(),
            WatchImportance::Optional => {
                watch.state().is_listing_without_error()
                    && watch
                        .state()
                        .stall()
                        .is_none_or(|stall| stall.lasting < LIST_STALL_TIMEOUT)
            }
        };
        self.collect(|watch, importance| is_behind(watch, importance).then_some(()))
            .is_empty()
    }

    /// Records a call to one of our webhooks or other registered routes. It is taken as a sign that kube-apiserver is up.
    pub fn note_review(&self) {
        self.pods.state().reviewed();
    }

    /// For how long kube-apiserver is known to have been up: since its first response or admission review after an outage. Zero
    /// during an outage. `Duration::MAX` if the watch of pods or the watch of nodes has never seen an outage.
    pub fn host_uptime(&self) -> Duration {
        let (pods, nodes) = (self.pods.state(), self.nodes.state());
        pods.answered_for()
            .max(nodes.answered_for())
            .max(pods.reviewed_for())
            .unwrap_or_default()
    }

    /// For how long a watch has made no progress while kube-apiserver was running.
    pub(crate) fn stall_of(&self, watch: &dyn Watch) -> Option<WatchFailure> {
        let mut stall = watch.state().stall()?;
        stall.lasting = stall.lasting.min(self.host_uptime());
        Some(stall)
    }

    /// Why the process should fail its readiness probe, and so leave its Service: an initial list is still awaited, an
    /// essential watch has failed for `grace`, or a webhook's configuration is forbidden. Empty if the process is ready.
    ///
    /// Time in which kube-apiserver is down does not count towards `grace`. Nobody can evict a pod then. The kubelet could report
    /// this process's pod unready only once kube-apiserver is back, so the pod would leave the Service just when evictions
    /// resume.
    ///
    /// `is_server_down` says that drydock-apiserver is down for all replicas. Failing watches of that server's kinds are then
    /// ignored.
    pub fn not_serving(&self, grace: Duration, is_server_down: bool) -> Vec<Unfit> {
        let drydock_kinds = [
            self.requests.resource(),
            self.maintenances.resource(),
            self.interceptors.resource(),
        ];
        let is_excused = |watch: &dyn Watch| is_server_down && drydock_kinds.contains(&watch.resource());
        let mut reasons = self.why_unfit(grace, |watch| self.stall_of(watch).filter(|_| !is_excused(watch)));
        reasons.extend(self.forbidden_webhook_configurations());
        reasons
    }

    /// A replica that may not read a webhook's configuration does not know the webhook's secret path, and so fails every call. If
    /// that replica turned ready, an upgrade would replace the pods that still work.
    fn forbidden_webhook_configurations(&self) -> Vec<Unfit> {
        self.collect(|watch, _| {
            let (resource, state) = (watch.resource(), watch.state());
            (resource.ends_with("webhookconfigurations") && state.is_first_list_forbidden()).then(|| Unfit {
                what: format!("no permission to list and watch {resource}"),
                cause: state.failure().map(|failure| failure.cause),
            })
        })
    }

    /// Why the caches are not fit to act on, as a message; `None` if they are. `grace` is how long an essential watch may fail.
    pub fn not_ready(&self, grace: Duration) -> Option<String> {
        let reasons = self.why_unfit(grace, |watch| watch.state().failure());
        (!reasons.is_empty()).then(|| {
            reasons
                .iter()
                .map(Unfit::to_string)
                .collect::<Vec<_>>()
                .join("\n")
        })
    }

    fn why_unfit(&self, grace: Duration, failure: impl Fn(&dyn Watch) -> Option<WatchFailure>) -> Vec<Unfit> {
        let failing = self.collect(|watch, importance| {
            let failure = (importance == WatchImportance::Essential).then(|| failure(watch))??;
            Some((watch.resource(), failure))
        });
        let failing: Vec<Unfit> = failing
            .into_iter()
            .filter(|(_, failure)| failure.lasting >= grace)
            .map(|(kind, failure)| Unfit {
                what: format!(
                    "the watch of {kind} has failed for {} s",
                    failure.lasting.as_secs()
                ),
                cause: Some(failure.cause),
            })
            .collect();
        let unsynced = self.unsynced();
        if !failing.is_empty() || unsynced.is_empty() {
            return failing;
        }
        vec![Unfit::new(format!(
            "waiting for the initial list of {}",
            unsynced.join(", ")
        ))]
    }

    /// Waits until nothing is [unsynced](Self::unsynced). The leader starts its controllers only after that.
    pub async fn wait_until_synced(&self) {
        while !self.unsynced().is_empty() {
            tokio::time::sleep(SYNC_POLL).await;
        }
    }

    /// Waits until the watch of an essential kind has been failing or stalled for `bound`, and has still not recovered. Returns
    /// the kind and the failure.
    pub async fn watch_failed_for(&self, bound: Duration) -> (String, WatchFailure) {
        loop {
            let failed = self.collect(|watch, importance| {
                let state = Some(watch.state()).filter(|state| {
                    importance == WatchImportance::Essential && state.still_fails_after(bound)
                })?;
                Some((watch.resource().into_owned(), state.stall()?))
            });
            if let Some(longest) = failed.into_iter().max_by_key(|(_, failure)| failure.lasting) {
                return longest;
            }
            tokio::time::sleep(FAILURE_POLL).await;
        }
    }

    /// Why the cached PDBs may be missing or outdated: their initial list is not complete, or their watch has failed for
    /// `READY_GRACE`.
    pub fn unwatched_budgets(&self) -> Option<String> {
        self.budgets.unavailable()
    }

    /// Why hooks and the Deployment interceptor cannot use the cached PDBs; `None` if they can.
    ///
    /// Once listed, the cached PDBs stay usable until their watch has made no progress for `STALE_BUDGETS_TIMEOUT` while
    /// kube-apiserver was up. Stale PDBs are better than none. Without PDBs, a Deployment's surge cannot proceed, and a hook
    /// takes its pod out of service unchecked: kube-apiserver enforces PDBs only at the eviction.
    pub fn unusable_budgets(&self) -> Option<String> {
        self.unwatched_budgets().filter(|_| {
            let stall = self.stall_of(&self.budgets);
            !self.budgets.is_synced() || stall.is_some_and(|stall| stall.lasting >= STALE_BUDGETS_TIMEOUT)
        })
    }
}

/// Trims nothing, because pods are already trimmed while they are decoded.
fn keep(_pod: &mut Pod) {}

/// Drops `managedFields` and kubectl's last-applied-configuration annotation.
pub(crate) fn drop_bookkeeping<K: ResourceExt>(object: &mut K) {
    let metadata = object.meta_mut();
    metadata.managed_fields = None;
    if let Some(annotations) = &mut metadata.annotations {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
}

fn trim_node(node: &mut Node) {
    let cordon = cordon_fields(node);
    drop_bookkeeping(node);
    node.metadata.managed_fields = cordon;
    if let Some(annotations) = &mut node.metadata.annotations {
        annotations.retain(|key, _| {
            NODE_ANNOTATIONS.contains(&key.as_str())
                || key.starts_with(FINISHED_ANNOTATION_PREFIX)
                || key.starts_with(TRIGGER_ANNOTATION_PREFIX)
                || scale_down::is_read(key)
                || key == BRIDGED_DRAIN_ANNOTATION
        });
    }
    if let Some(spec) = node.spec.take() {
        node.spec = Some(NodeSpec {
            unschedulable: spec.unschedulable,
            taints: spec.taints,
            ..NodeSpec::default()
        });
    }
    // Keep only the conditions that controllers read, and drop their heartbeat times. A kubelet's heartbeat then changes only the
    // cached node's resource version.
    let conditions = ["Ready"]
        .iter()
        .chain(&node_conditions::TYPES)
        .filter_map(|type_| node_conditions::find(node, type_));
    let conditions: Vec<_> = conditions
        .map(|one| NodeCondition {
            type_: one.type_.clone(),
            status: one.status.clone(),
            reason: one.reason.clone(),
            ..NodeCondition::default()
        })
        .chain(preemption_condition(node).map(|notice| NodeCondition {
            last_heartbeat_time: None,
            ..notice.clone()
        }))
        .collect();
    let is_usual = is_ready(node) && conditions.len() <= 1;
    // Keep the node's IP addresses, so that hooks can refuse to call them.
    let mut addresses = node.status.take().and_then(|status| status.addresses);
    if let Some(addresses) = &mut addresses {
        addresses.retain(|one| one.address.parse::<IpAddr>().is_ok());
        addresses.shrink_to_fit();
    }
    node.status = (!is_usual || addresses.is_some()).then(|| NodeStatus {
        conditions: Some(conditions),
        addresses,
        ..NodeStatus::default()
    });
}

/// Drops the parts of a hook's metadata that no controller reads. A tenant can put a megabyte of data there.
fn trim_hook(hook: &mut EvictionHook) {
    let metadata = &mut hook.metadata;
    (metadata.managed_fields, metadata.owner_references) = (None, None);
    (metadata.labels, metadata.annotations) = (None, None);
}

fn trim_service(service: &mut Service) {
    let metadata = std::mem::take(&mut service.metadata);
    let part_of = metadata.labels.and_then(|mut all| all.remove_entry(PART_OF.0));
    service.metadata = ObjectMeta {
        name: metadata.name,
        namespace: metadata.namespace,
        resource_version: metadata.resource_version,
        uid: metadata.uid,
        labels: part_of
            .filter(|(_, value)| value == PART_OF.1)
            .map(|label| [label].into()),
        ..ObjectMeta::default()
    };
    service.status = None;
    service.spec = service.spec.take().map(|spec| ServiceSpec {
        selector: spec.selector,
        type_: spec.type_,
        cluster_ip: spec.cluster_ip,
        publish_not_ready_addresses: spec.publish_not_ready_addresses,
        external_traffic_policy: spec.external_traffic_policy,
        internal_traffic_policy: spec.internal_traffic_policy,
        ..ServiceSpec::default()
    });
}

fn trim_namespace(namespace: &mut Namespace) {
    drop_bookkeeping(namespace);
    namespace.spec = None;
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;
    use crate::fixtures::empty_stores;
    use crate::runtime::informer::watch_health::{READY_GRACE, RETRY_WINDOW};

    #[tokio::test(start_paused = true)]
    async fn a_watch_has_failed_for_its_bound_only_if_it_still_fails_then() {
        // Each row: the seconds at which the watch fails, the second at which the server accepts the watch again, and the second
        // at which `watch_failed_for` returns.
        for (errors, accepted, expected) in [
            (vec![0, 115, 120], None, Some(120)),
            (vec![0, 115, 124], None, Some(124)),
            (vec![0, 119], Some(129), None),
            // The watch's next attempt hangs, so no further error arrives.
            (vec![0], None, Some(120 + RETRY_WINDOW.as_secs())),
        ] {
            let (stores, mut given_up) = (empty_stores(), None);
            for second in 0..200 {
                if errors.contains(&second) {
                    stores.nodes.health().failed("unavailable (503)".to_owned());
                } else if accepted == Some(second) {
                    stores.nodes.health().opened();
                }
                let failed = stores.watch_failed_for(Duration::from_mins(2)).now_or_never();
                given_up = given_up.or(failed.map(|_| second));
                advance(Duration::from_secs(1)).await;
            }
            assert_eq!(given_up, expected, "{errors:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn budgets_that_cannot_be_watched_stop_nothing() {
        let stores = empty_stores();
        stores.budgets.health().failed("forbidden (403)".to_owned());
        assert_eq!(stores.unwatched_budgets(), None, "a server may be restarting");
        advance(READY_GRACE).await;
        assert_eq!(stores.not_ready(READY_GRACE), None);
        assert_eq!(stores.unwatched_budgets().as_deref(), Some("forbidden (403)"));
        assert_eq!(stores.failing_watches().len(), 1);
        let bound = Duration::from_mins(2);
        let given_up = tokio::time::timeout(bound * 3, stores.watch_failed_for(bound)).await;
        assert!(given_up.is_err(), "{given_up:?}");
        stores.budgets.health().delivered();
        assert_eq!(stores.unwatched_budgets(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_initial_list_of_budgets_is_waited_for_only_while_it_may_come() {
        let (_informers, unsynced) = Informers::new();
        let stores = Stores {
            budgets: unsynced.budgets,
            ..empty_stores()
        };
        assert_eq!(stores.unsynced(), ["poddisruptionbudgets"]);
        stores.budgets.health().failed("forbidden (403)".to_owned());
        advance(READY_GRACE).await;
        assert_eq!(stores.unsynced().len(), 1, "its next attempt may be under way");
        stores.budgets.health().failed("forbidden (403)".to_owned());
        assert_eq!(stores.unsynced().len(), 0);
        assert_eq!(stores.unwatched_budgets().as_deref(), Some("forbidden (403)"));
        stores.budgets.health().delivered();
        // The watch works again, but its initial list is not complete.
        assert_eq!(
            stores.unwatched_budgets().as_deref(),
            Some("their list is not complete")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_known_budgets_count_for_five_minutes_of_a_running_host() {
        let stores = empty_stores();
        fail(&stores, None);
        advance(Duration::from_mins(10)).await;
        stores.pods.health().delivered();
        advance(Duration::from_secs(299)).await;
        assert_eq!(stores.unusable_budgets(), None);
        advance(Duration::from_secs(1)).await;
        assert_eq!(stores.unusable_budgets().as_deref(), Some("failed"));
    }

    const GRACE: Duration = Duration::from_mins(2);

    fn fail(stores: &Stores, code: Option<u16>) {
        stores.collect(|watch, _| {
            watch.state().failed_with(code, "failed".to_owned());
            None::<()>
        });
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_counts_failed_watches_from_the_first_answer_or_review() {
        for (silence, answer) in [
            (None, None),
            (None, Some(403)),
            (Some(503), None),
            (Some(429), Some(404)),
        ] {
            let stores = empty_stores();
            stores.note_review();
            // Run two outages, to check that the first does not affect the second.
            for _ in 0..2 {
                fail(&stores, silence);
                advance(Duration::from_mins(5)).await;
                assert!(stores.not_ready(GRACE).is_some() && !stores.is_current());
                assert!(stores.watch_failed_for(GRACE).now_or_never().is_some());
                for _ in 0..120 {
                    assert_eq!(stores.not_serving(GRACE, false), []);
                    fail(&stores, answer.or(silence));
                    if answer.is_none() {
                        stores.note_review();
                    }
                    advance(Duration::from_secs(1)).await;
                }
                assert!(!stores.not_serving(GRACE, false).is_empty());
                stores.collect(|watch, _| {
                    watch.state().opened();
                    None::<()>
                });
                assert!(!stores.is_current(), "a 410 may follow");
                advance(Duration::from_secs(1)).await;
                assert!(stores.is_current());
                advance(Duration::from_secs(4)).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_forbidden_first_list_of_a_webhook_configuration_keeps_a_replica_unready() {
        use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
        let stores = empty_stores();
        let (_, configurations) = Informer::<ValidatingWebhookConfiguration>::new(|_| {});
        lock(&stores.registered).push(Arc::new(configurations.clone()));
        let is_ready_after = |code| {
            configurations.health().failed_with(Some(code), String::new());
            stores.not_serving(GRACE, false).is_empty()
        };
        assert_eq!([404, 403, 503].map(is_ready_after), [true, false, false]);
        assert_eq!(stores.not_ready(GRACE), None, "it may still lead");
        configurations.health().delivered();
        assert!(is_ready_after(403), "it knows the path");
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_serves_and_leads_for_as_long_as_its_list_makes_progress() {
        let stores = empty_stores();
        stores.pods.health().failed_with(Some(410), "too old".to_owned());
        stores.pods.health().listing();
        for (pause, has_failed) in [(15, false); 10].into_iter().chain([(140, true)]) {
            stores.pods.health().received();
            advance(Duration::from_secs(pause)).await;
            assert_eq!(!stores.not_serving(GRACE, false).is_empty(), has_failed);
            assert_eq!(
                stores.watch_failed_for(GRACE).now_or_never().is_some(),
                has_failed
            );
            assert!(!stores.is_current());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_starts_in_an_outage_waits_for_its_optional_lists_afterwards() {
        for code in [None, Some(403), Some(404)] {
            let stores = Stores {
                budgets: Informers::new().1.budgets,
                ..empty_stores()
            };
            for _ in 0..2 {
                fail(&stores, code);
                advance(READY_GRACE).await;
            }
            stores.pods.health().delivered();
            advance(READY_GRACE).await;
            assert_eq!(stores.unsynced(), ["poddisruptionbudgets"]);
            fail(&stores, code);
            assert_eq!(stores.unsynced().len(), 0);
        }
    }
}
