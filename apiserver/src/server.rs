//! Assembles the server from its parts, runs it, and shuts it down in order. Start reading here.
//!
//! The *host* is the cluster that the server extends. There are two *modes of serving*: as an aggregated API server of a real
//! cluster ([`serve`]), and standalone mode, which plays the host itself.
//!
//! The parts start in this order: logging, the connection to the host, storage, watch caches, filters, listener. The listener
//! does not wait for the caches to load, so that probes are answered meanwhile. While the caches load, readiness fails, and gets
//! are served directly from the storage. So are lists that have a limit and no selectors. Watches and all other lists get 429.
//!
//! At shutdown, [`ShutdownStages`] lets requests finish and ends the watches. Then the background tasks end, and the storage
//! closes last.

mod error;
mod shutdown_trigger;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::GROUP;
use drydock_machinery::clock::{Clock, SystemClock};
use drydock_machinery::names::AllowedNames;
use drydock_proto::kinds::KINDS;
use drydock_storage::{Health as StoreHealth, Store};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use prometheus_client::registry::Registry;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::error::RunError;
use self::shutdown_trigger::wait_for_shutdown;
use crate::admission::cluster_policy::ClusterPolicy;
use crate::admission::policy::PolicyContext;
use crate::admission::{self, AdmissionSettings, NamespaceRecords, PluginName, StoredInterceptorRules};
use crate::audit::{Auditor, Route};
use crate::authorization::Authorizer;
use crate::backend::{self, Backend, ServerStore};
use crate::backups::{BackupScheduler, Backups};
use crate::cache::{CacheConfig, CacheLimits, CacheMetrics, CatchUp, WatchCache};
use crate::config::{CertificateFiles, ServeConfig, ServerConfig};
use crate::config_warnings::ConfigWarnings;
use crate::encryption::{Encryption, Probe};
use crate::filters::{AnonymousAccess, Authenticator, FilterChain, FilterChainParts};
use crate::handlers::{Api, Extension};
use crate::health::{Health, HealthBuilder, HealthCheckScope, OnceFlag};
use crate::host::Host;
use crate::host::kube::KubeHost;
use crate::host::reviews::Reviews;
use crate::http::listener::Listener;
use crate::http::shutdown::ShutdownStages;
use crate::http::tls::{CertificateSource, Tls};
use crate::member_events;
use crate::metrics::{Exposition, Metrics, ServedResource};
use crate::registry::admission::Admission;
use crate::registry::attributes;
use crate::registry::catalog::Catalog;
use crate::registry::kinds;
use crate::registry::registration::UnusableSchema;
use crate::registry::resource::Resource;
use crate::registry::store::{NamespaceShares, ResourceStore};
use crate::telemetry;
use crate::telemetry::spans::RequestTracer;

/// At shutdown, watches end at random moments within this time, so that their clients do not all reconnect at once.
const WATCH_TERMINATION_WINDOW: Duration = Duration::from_secs(3);
/// How long closing the storage may take.
const CLOSE_GRACE: Duration = Duration::from_secs(10);
/// The environment variable that names the node of this pod.
const NODE_NAME: &str = "NODE_NAME";

/// Serves as an aggregated API server of a cluster, until a signal arrives or a part of the server fails.
pub async fn serve(config: ServeConfig) -> Result<(), RunError> {
    telemetry::init(&config.server.log)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let resources = own_resources(&config.server)?;
    let base = ServerBase::new(clock, &resources);
    let host = KubeHost::start(
        &config.host,
        &config.authentication,
        base.metrics.clone(),
        Arc::clone(&base.clock),
        base.stages.stopped().clone(),
    )
    .await?;
    fail_if_host_serves_our_versions(&*host).await?;
    let CertificateFiles { certificate, key } =
        config.server.certificate.clone().ok_or(RunError::NoCertificate)?;
    let encryption = Encryption::load(config.server.storage.encryption.clone()).await?;
    let store = backend::open(&config.server.storage, &encryption).await?;
    let parts = ServerParts {
        encryption: Arc::new(encryption),
        host: Arc::<KubeHost>::clone(&host),
        resources,
        plugins: config.plugins,
        extend: Box::new(|_, _| ServerAdditions::default()),
    };
    let certificate = CertificateSource::Files { certificate, key };
    base.serve(config.server, store, parts, certificate).await?;
    host.join().await;
    Ok(())
}

/// Fails if kube-apiserver itself serves one of our group-versions, because both servers would then claim the same API.
async fn fail_if_host_serves_our_versions(host: &dyn Host) -> Result<(), RunError> {
    let local = host.served_locally(GROUP).await.map_err(RunError::Lookup)?;
    let mut versions = KINDS
        .iter()
        .flat_map(|kind| kind.versions)
        .map(|version| version.name);
    match versions.find(|version| local.iter().any(|served| served == version)) {
        Some(version) => Err(RunError::VersionServedByHost { version }),
        None => Ok(()),
    }
}

/// The resources of Drydock's kinds, each with its validation rules.
///
/// # Errors
/// A schema that cannot be read.
pub fn own_resources(config: &ServerConfig) -> Result<Vec<Arc<Resource>>, UnusableSchema> {
    kinds::resources(&Arc::new(allowed_names(config)))
}

/// Which names under the reserved Kubernetes domains the requesters and interceptors of an EvictionRequest may use.
fn allowed_names(config: &ServerConfig) -> AllowedNames {
    let mut names = AllowedNames::default();
    names.extend(config.allowed_reserved_names.iter().cloned());
    names
}

/// The parts that are the same in every mode of serving: the clock, the metrics and the shutdown stages.
pub struct ServerBase {
    /// The server's clock.
    pub clock: Arc<dyn Clock>,
    /// The server's metrics.
    pub metrics: Metrics,
    /// The stages of the graceful shutdown.
    pub stages: ShutdownStages,
    registry: Registry,
}

/// The parts that each mode of serving supplies in its own way.
pub struct ServerParts<S: Store> {
    /// The configuration of encryption at rest.
    pub encryption: Arc<Encryption>,
    /// The cluster that this server extends.
    pub host: Arc<dyn Host>,
    /// The resources to serve.
    pub resources: Vec<Arc<Resource>>,
    /// The admission plugins that run, and their configuration.
    pub plugins: AdmissionSettings,
    /// Creates the mode's additional routes and background task. Called once the listener is bound.
    pub extend: Extend<S>,
}

/// A function that creates the [`ServerAdditions`] from the store of each resource and the server's listening address.
pub type Extend<S> = Box<dyn FnOnce(&[Arc<ResourceStore<S>>], SocketAddr) -> ServerAdditions + Send>;

/// What a mode of serving adds to the server.
pub struct ServerAdditions {
    /// Additional routes, besides those of the resources.
    pub extensions: Vec<Box<dyn Extension>>,
    /// A background task that starts once the watch caches are filled. The shutdown waits for it to end.
    pub task: BoxFuture<'static, ()>,
}

impl Default for ServerAdditions {
    fn default() -> Self {
        Self {
            extensions: Vec::new(),
            task: ready(()).boxed(),
        }
    }
}

/// A server that is complete except for its listener. Dropping it ends its background tasks.
pub struct AssembledServer<S: Store> {
    /// The filters and the handlers.
    pub chain: Arc<FilterChain<Api<S>>>,
    tasks: JoinSet<()>,
    feeders: JoinSet<()>,
    audit_and_tracing: AuditAndTracing,
}

/// The audit log and the exporter of tracing spans, if they are configured.
struct AuditAndTracing {
    auditor: Option<Arc<Auditor>>,
    spans: Option<Arc<RequestTracer>>,
}

impl AuditAndTracing {
    /// Flushes the pending audit events and spans.
    async fn close(self) {
        if let Some(auditor) = self.auditor {
            auditor.close().await;
        }
        if let Some(spans) = self.spans {
            spans.close().await;
        }
    }
}

/// The components of authentication, authorization and admission.
struct AccessControl {
    reviews: Arc<Reviews>,
    authorizer: Arc<Authorizer>,
    admission: Arc<admission::AdmissionChain>,
}

impl ServerBase {
    /// Creates the base of a server. Only `resources` can appear in the labels of its request metrics.
    pub fn new(clock: Arc<dyn Clock>, resources: &[Arc<Resource>]) -> Self {
        let mut registry = Registry::default();
        let served: Vec<ServedResource> = resources
            .iter()
            .flat_map(|resource| {
                resource
                    .served_versions
                    .iter()
                    .map(|served_version| ServedResource {
                        group: resource.group,
                        version: served_version.version,
                        resource: served_version.names.plural,
                    })
            })
            .collect();
        let metrics = Metrics::register(&mut registry, served);
        Self {
            clock,
            metrics,
            stages: ShutdownStages::new(),
            registry,
        }
    }

    /// Serves until a signal arrives, or the store, a watch cache or a watch of kube-apiserver fails. Then stops in order.
    ///
    /// The server is generic over its storage backend, but this function is not. That way the server is compiled once, in this
    /// crate, whichever mode of serving calls it.
    #[must_use = "futures do nothing unless awaited"]
    pub fn serve(
        self,
        config: ServerConfig,
        store: ServerStore,
        parts: ServerParts<ServerStore>,
        certificate: CertificateSource,
    ) -> BoxFuture<'static, Result<(), RunError>> {
        self.serve_on(config, store, parts, certificate).boxed()
    }

    async fn serve_on<S: Backend>(
        self,
        config: ServerConfig,
        store: S,
        parts: ServerParts<S>,
        certificate: CertificateSource,
    ) -> Result<(), RunError> {
        let (host, clock) = (Arc::clone(&parts.host), Arc::clone(&self.clock));
        let (metrics, stages) = (self.metrics.clone(), self.stages.clone());
        let listener = Listener::bind(config.address)
            .await
            .map_err(|source| RunError::Bind {
                address: config.address,
                source,
            })?;
        let assembled = self.assemble(&config, store.clone(), parts, listener.address());
        let AssembledServer {
            chain,
            mut tasks,
            mut feeders,
            audit_and_tracing,
        } = assembled.await?;
        let (tls, reloader) = Tls::load(certificate, config.min_tls_version, host.authentication()).await?;
        tasks.spawn(reloader.run(metrics.clone(), clock, stages.stopped().clone()));
        tasks.spawn(listener.run(tls, chain, metrics, stages.clone()));

        let ended = wait_for_shutdown(&store, &*host, &mut feeders).await;
        stages.stop(config.shutdown_delay).await;
        while tasks.join_next().await.is_some() {}
        while feeders.join_next().await.is_some() {}
        audit_and_tracing.close().await;
        store.close(CLOSE_GRACE).await.map_err(RunError::Close)?;
        tracing::info!("stopped");
        ended
    }

    /// Starts everything except the listener. `address` is the address that the listener is bound to.
    pub async fn assemble<S: Backend>(
        mut self,
        config: &ServerConfig,
        store: S,
        parts: ServerParts<S>,
        address: SocketAddr,
    ) -> Result<AssembledServer<S>, RunError> {
        let ServerParts {
            encryption,
            host,
            resources,
            plugins,
            extend,
        } = parts;
        store.register_metrics(&mut self.registry);
        encryption.register_metrics(&mut self.registry);
        let audit_and_tracing = self.start_audit_and_tracing(config).await?;
        let on_reload = self.report_configuration(&resources, &plugins, &audit_and_tracing, &encryption);
        let access = self.access(&host, &plugins, config)?;
        let mut feeders = JoinSet::new();
        let stores = self.resource_stores(&resources, &store, &access.admission, config, &mut feeders);
        let ServerAdditions { mut extensions, task } = extend(&stores, address);
        let backups = Backups::new(store.clone(), &config.storage, Arc::clone(&access.authorizer));
        extensions.push(Box::new(backups));

        let caches: Vec<_> = stores.iter().map(|store| store.cache.clone()).collect();
        let kms_check = encryption.check(config.reload_encryption);
        let mut tasks = JoinSet::new();
        let catch_up = self.spawn_catch_up(&store, &caches, &mut tasks);
        let (health, filled) = self.health(&store, catch_up, &host, &access.admission, kms_check);
        let namespaces = NamespaceRecords::new(store.clone(), Arc::clone(&host), &resources);
        let namespaces = Arc::new(namespaces);
        access.admission.set_namespace_guard(Arc::clone(&namespaces) as _);
        tasks.spawn(namespaces.run(self.stages.stopped().clone()));
        if config.reload_encryption {
            tasks.spawn(encryption.poll_file(self.stages.stopped().clone(), on_reload));
        }
        let stopped = self.stages.stopped().clone();
        tasks.spawn(run_once_filled(caches.clone(), filled, task, stopped));
        tasks.spawn(end_watches(caches, self.stages.ending().clone()));
        if let Some(schedule) = BackupScheduler::new(
            store.clone(),
            Arc::clone(&host),
            &config.storage,
            &mut self.registry,
        ) {
            tasks.spawn(schedule.run(Arc::clone(&self.clock), self.stages.unready().clone()));
        }
        if let Some(notices) = store.member_notices() {
            let stopped = self.stages.stopped().clone();
            tasks.spawn(member_events::run(notices, Arc::clone(&host), stopped));
        }

        let api = Api::new(
            Catalog::new(resources),
            stores,
            extensions,
            Arc::clone(&self.clock),
        );
        let routes_installed = OnceFlag::default();
        routes_installed.set();
        let chain = FilterChain::new(FilterChainParts {
            authenticator: Authenticator::new(access.reviews, Arc::clone(&self.clock), self.metrics.clone()),
            authorizer: access.authorizer,
            spans: audit_and_tracing.spans.clone(),
            auditor: audit_and_tracing.auditor.clone(),
            anonymous: AnonymousAccess::OpenPaths,
            limits: config.limits,
            request_timeout: config.request_timeout,
            routes_installed,
            health,
            exposition: Exposition::new(self.registry),
            metrics: self.metrics.clone(),
            stages: self.stages.clone(),
            handler: api.with_store_id(move || store.identity()),
        });
        Ok(AssembledServer {
            chain: Arc::new(chain),
            tasks,
            feeders,
            audit_and_tracing,
        })
    }

    /// Warns about admission, audit and encryption settings that have no effect. Returns a callback that repeats the encryption
    /// warnings after that configuration is reloaded.
    fn report_configuration(
        &mut self,
        resources: &[Arc<Resource>],
        plugins: &AdmissionSettings,
        audit_and_tracing: &AuditAndTracing,
        encryption: &Encryption,
    ) -> impl Fn(&Encryption) + Send + use<> {
        let warnings = ConfigWarnings::new(&mut self.registry);
        warnings.report("admission", &plugins.warnings);
        if let Some(auditor) = &audit_and_tracing.auditor {
            warnings.report("audit", &auditor.warnings(&routes(resources)));
        }
        let stored: Vec<_> = resources.iter().map(|one| (one.group, one.plural)).collect();
        let report =
            move |encryption: &Encryption| warnings.report("encryption", &encryption.warnings(&stored));
        report(encryption);
        report
    }

    /// Opens the audit log if an audit policy is configured, and sets up the export of spans if tracing is configured.
    async fn start_audit_and_tracing(&self, config: &ServerConfig) -> Result<AuditAndTracing, RunError> {
        let auditor = match &config.audit {
            Some(settings) => {
                let metrics = self.metrics.audit().clone();
                Some(Auditor::start(settings, Arc::clone(&self.clock), metrics).await?)
            }
            None => None,
        };
        let spans = match &config.tracing {
            Some(settings) => Some(RequestTracer::start(settings, &instance())?),
            None => None,
        };
        Ok(AuditAndTracing { auditor, spans })
    }

    fn access(
        &mut self,
        host: &Arc<dyn Host>,
        plugins: &AdmissionSettings,
        config: &ServerConfig,
    ) -> Result<AccessControl, RunError> {
        let reviews = Reviews::new(Arc::clone(host), config.review_ttls)
            .map_err(|_| RunError::OperatingSystem("randomness"))?
            .with_bulk_users(config.bulk_users.clone())
            .reviewing_every_name(config.review_every_name);
        let reviews = Arc::new(reviews);
        let authorizer = Arc::new(Authorizer::new(
            Arc::clone(&reviews),
            config.always_allow_paths.clone(),
            self.metrics.clone(),
        ));
        let policies = PolicyContext::new(Arc::clone(host), Arc::clone(&authorizer), &mut self.registry);
        let own_node = std::env::var(NODE_NAME).ok().filter(|name| !name.is_empty());
        let admission = admission::AdmissionChain::new(Arc::clone(host), Arc::clone(&authorizer), own_node)
            .with_namespace_check(plugins.enabled.is_enabled(PluginName::NamespaceLifecycle))
            .with_hook_limits(plugins.hooks)
            .enforcing_owner_references(
                plugins
                    .enabled
                    .is_enabled(PluginName::OwnerReferencesPermissionEnforcement),
            )
            .with_policy(ClusterPolicy::of_host(
                host,
                Arc::clone(&self.clock),
                self.metrics.admission().clone(),
                plugins,
                &policies,
            ));
        let admission = Arc::new(admission);
        Ok(AccessControl {
            reviews,
            authorizer,
            admission,
        })
    }

    fn resource_stores<S: Backend>(
        &mut self,
        resources: &[Arc<Resource>],
        store: &S,
        admission: &Arc<admission::AdmissionChain>,
        config: &ServerConfig,
        feeders: &mut JoinSet<()>,
    ) -> Vec<Arc<ResourceStore<S>>> {
        let mut limits = CacheLimits {
            window: config.storage.history_window,
            ..CacheLimits::default()
        };
        if let Some(period) = config.debug_cache_check_period {
            limits.check_period = period;
            limits.abort_on_difference = true;
        }
        let cache_metrics = CacheMetrics::new(&mut self.registry);
        let caches: Vec<_> = resources
            .iter()
            .map(|resource| {
                let (group, plural) = resource.key_prefix();
                let config = CacheConfig {
                    group: group.to_owned(),
                    resource: plural.to_owned(),
                    extract: attributes::extract(resource),
                    limits: limits.clone(),
                    metrics: cache_metrics.clone(),
                    seed: fastrand::u64(..),
                };
                let (cache, feeder) = WatchCache::new(store.clone(), config);
                feeders.spawn(feeder.run(self.stages.stopped().clone()));
                cache
            })
            .collect();
        let shares = Arc::new(NamespaceShares {
            limit: config.storage.object_bytes_limit,
            caches: caches.clone(),
        });
        let stores: Vec<_> = resources
            .iter()
            .zip(caches)
            .map(|(resource, cache)| {
                let of_resource = ResourceStore::new(
                    Arc::clone(resource),
                    store.clone(),
                    cache,
                    Arc::clone(admission) as Arc<dyn Admission>,
                    Arc::clone(&self.clock),
                );
                Arc::new(of_resource.with_shares(Arc::clone(&shares)))
            })
            .collect();
        if let Some(rules) = StoredInterceptorRules::of(&stores, allowed_names(config)) {
            admission.set_interceptor_rules(Arc::new(rules));
        }
        stores
    }

    fn spawn_catch_up<S: Backend>(
        &self,
        store: &S,
        caches: &[WatchCache<S>],
        tasks: &mut JoinSet<()>,
    ) -> CatchUp {
        let (catch_up, store) = (CatchUp::default(), store.clone());
        let task = catch_up.clone().run(move || store.health(), caches.to_vec());
        tasks.spawn(
            self.stages
                .stopped()
                .clone()
                .run_until_cancelled_owned(task)
                .map(drop),
        );
        catch_up
    }

    /// The health checks, and the flag to set when the caches are filled.
    fn health<S: Backend>(
        &self,
        store: &S,
        catch_up: CatchUp,
        host: &Arc<dyn Host>,
        admission: &Arc<admission::AdmissionChain>,
        kms_check: Option<(&'static str, Probe)>,
    ) -> (Health, OnceFlag) {
        let mut health = HealthBuilder::new();
        let filled = health.post_start_hook("start-watch-caches");
        if let Some((name, probe)) = kms_check {
            health = health.check(name, HealthCheckScope::All, probe);
        }
        let (ready, store) = (store.clone(), store.clone());
        let (host, admission) = (Arc::clone(host), Arc::clone(admission));
        let unready = self.stages.unready().clone();
        let health = health
            .check("etcd", HealthCheckScope::Live, move || match store.health() {
                StoreHealth::Failed(reason) => Err(reason),
                // Pass the liveness check for a read-only or unreachable store too, because a restart would not help.
                StoreHealth::Ready | StoreHealth::ReadOnly(_) | StoreHealth::Unreachable(_) => Ok(()),
            })
            .check("etcd", HealthCheckScope::Ready, move || {
                catch_up.readiness(ready.health())
            })
            .check("informer-sync", HealthCheckScope::Ready, move || {
                if !host.is_synced() {
                    return Err("the cluster's namespaces or nodes are not loaded yet".to_owned());
                }
                match admission.not_loaded() {
                    missing if missing.is_empty() => Ok(()),
                    missing => Err(format!("not loaded yet: {}", missing.join("; "))),
                }
            })
            .check("shutdown", HealthCheckScope::Ready, move || {
                if unready.is_cancelled() {
                    Err("the server is stopping".to_owned())
                } else {
                    Ok(())
                }
            });
        (health.build(), filled)
    }
}

/// Every served resource and subresource.
fn routes(resources: &[Arc<Resource>]) -> Vec<Route> {
    let mut routes = Vec::new();
    for resource in resources {
        let more = resource.capabilities.more_subresources.iter().map(|one| one.name);
        for subresource in more.chain(resource.has_status.then_some("status")).chain([""]) {
            routes.extend(resource.served_versions.iter().map(|served_version| Route {
                group: resource.group,
                resource: served_version.names.plural,
                subresource,
                is_namespaced: resource.is_namespaced(),
            }));
        }
    }
    routes
}

/// Identifies this replica in traces: the hostname. In a cluster, that is the pod's name, or the node's hostname with
/// `hostNetwork`.
fn instance() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Sets `filled` and runs `task` once every cache is filled.
async fn run_once_filled<S: Store>(
    caches: Vec<WatchCache<S>>,
    filled: OnceFlag,
    task: impl Future<Output = ()>,
    stopped: CancellationToken,
) {
    for cache in &caches {
        tokio::select! {
            () = stopped.cancelled() => return,
            () = cache.ready() => {}
        }
    }
    filled.set();
    tracing::info!("caches filled");
    task.await;
}

/// Ends the watches of every cache once `ending` is cancelled.
async fn end_watches<S: Store>(caches: Vec<WatchCache<S>>, ending: CancellationToken) {
    ending.cancelled().await;
    for cache in &caches {
        cache.end_watches(WATCH_TERMINATION_WINDOW);
    }
}
