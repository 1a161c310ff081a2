//! Builds the parts of the process in order, runs them, and stops them in reverse order.
//!
//! Watches start before leadership is acquired, so that a new leader acts at once. The module `replica` decides when the process
//! ends.
//!
//! Controllers and watches share one thread. They mostly wait for servers, and waking each other across threads would cost extra
//! CPU time. Long computations, such as drain plans and the evaluation of CEL expressions, run on Tokio's blocking pool. The
//! secure (HTTPS) port and the leader election each have their own thread, so that busy controllers do not delay the renewals of
//! the Lease.

use std::sync::Arc;
use std::time::Duration;

use drydock_machinery::clock::Clock;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::app::config::{Config, ElectionConfig, LogConfig, LogFormat};
use crate::app::endpoints::Endpoints;
use crate::app::health::Health;
use crate::app::machine::{BoundPort, Machine, System};
pub use crate::app::replica::ExitReason;
use crate::app::replica::Replica;
use crate::cache::context::Context;
use crate::cache::own_pod::{LAST_REVIEWS, OwnPod};
use crate::cache::stores::Informers;
use crate::cache::watch_metrics::WatchFailures;
use crate::history;
use crate::registry::{Register, Registrations, Registry, SecurePort};
use crate::runtime::access::SecurePortAuthorizer;
use crate::runtime::action_log::ActionLog;
use crate::runtime::api::Clients;
use crate::runtime::connections;
use crate::runtime::events::{self, EventRecorder};
use crate::runtime::leader::Election;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::listener::{ListenerError, SHUTDOWN_TIMEOUT, TlsFiles};
use crate::runtime::metrics::Metrics;
use crate::runtime::server_time::ServerClock;
use crate::runtime::transport::TransportLayer;

/// How long shutdown waits for queued Events to be written.
const EVENT_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the process exits with an error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API clients cannot be created.
    #[error(transparent)]
    Connections(#[from] connections::Error),
    /// The secure port cannot be served.
    #[error("cannot serve the secure port")]
    Listener(#[from] ListenerError),
    /// Signal handlers cannot be installed.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
    /// The replica cannot go on.
    #[error(transparent)]
    Exit(#[from] ExitReason),
    /// The log level cannot be parsed.
    #[error("--log-level is invalid")]
    LogLevel(#[source] tracing_subscriber::filter::ParseError),
}

/// Initializes logging, once per process.
pub fn init_logging(config: &LogConfig) -> Result<(), Error> {
    use tracing_subscriber::{EnvFilter, layer::SubscriberExt, util::SubscriberInitExt};
    let filter = EnvFilter::try_new(&config.level).map_err(Error::LogLevel)?;
    let registry = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(drydock_connect::LogLine::stderr);
    let initialized = match config.format {
        LogFormat::Text => registry.with(lines.with_ansi(false)).try_init(),
        LogFormat::Json => registry.with(lines.json().flatten_event(true)).try_init(),
    };
    if initialized.is_err() {
        tracing::debug!("logging is already initialized");
    }
    Ok(())
}

/// Runs the process until SIGTERM, SIGINT or an error. `secure_port` and `election` are the runtimes for the HTTPS port and for
/// the leader election.
pub async fn run(config: Config, secure_port: &Handle, election: &Handle) -> Result<(), Error> {
    let shutdown = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    let on_signal = shutdown.clone();
    let signals = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("shutdown requested by a signal");
        on_signal.cancel();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        result = run_until(config, &System, secure_port, election, shutdown) => result,
        () = signals => Ok(()),
    }
}

/// Without an election, this replica may write from the start.
fn initial_fence(config: &Config) -> LeaseFence {
    if config.election.is_some() {
        LeaseFence::closed()
    } else {
        LeaseFence::open()
    }
}

/// As [`run`], but on the given `machine`, and stopped by `shutdown` instead of a signal.
pub async fn run_until(
    config: Config,
    machine: &dyn Machine,
    secure_port: &Handle,
    election: &Handle,
    shutdown: CancellationToken,
) -> Result<(), Error> {
    let identity = machine.identity();
    let metrics = Metrics::default();
    let server_clock = Arc::new(ServerClock::new(machine.clock()));
    let fence = Arc::new(initial_fence(&config));
    let transport = TransportLayer {
        fence: Arc::clone(&fence),
        clock: Arc::clone(&server_clock),
        metrics: metrics.clone(),
        store_id: Arc::default(),
    };
    let host = config.kubeconfig.as_deref();
    let direct = config.apiserver_kubeconfig.as_deref();
    let (connections, lease_client) = machine.connect(host, direct, &transport, election).await?;
    let (served, unfenced) = (connections.served, connections.unfenced);
    let clock: Arc<dyn Clock> = server_clock;
    let (events, queued_events) = EventRecorder::new(Arc::clone(&clock), &identity);
    let (informers, stores) = Informers::new();
    metrics.register_collector(WatchFailures(stores.clone()));
    let context = Arc::new(Context {
        stores,
        clients: connections.calls,
        events,
        log: ActionLog::default(),
        metrics,
        labels: config.labels,
        clock,
    });

    let access =
        SecurePortAuthorizer::new(served.host.clone(), config.open_paths, Arc::clone(&context.clock));
    // Trust only the service account's namespace as Drydock's own. The namespace of a kubeconfig or of the Lease may be open to
    // tenants.
    let own_namespace = host.is_none().then(|| unfenced.host.default_namespace());
    let namespace = own_namespace.or(config.election.as_ref().map(|one| &*one.namespace));
    let mut registry = Registry {
        pod: OwnPod::new(&context, namespace.unwrap_or_default(), &identity),
        context: Arc::clone(&context),
        informers,
        allowed_names: config.allowed_names,
        own_namespace: own_namespace.map(str::to_owned),
        unfenced: unfenced.clone(),
        fence: Arc::clone(&fence),
        store_id: Arc::clone(&transport.store_id),
        secure_port: SecurePort::new(served, access),
        registrations: Registrations::default(),
    };
    registry.share(machine.dialer());
    let recorder = config.election.clone();
    let recorder = recorder.map(|one| history::Candidate::new(one.namespace, identity.clone(), one.timing));
    history::register(&mut registry, config.history_namespace, recorder);
    config.controllers.register(&mut registry);
    let tls = TlsFiles {
        serving: config.certificate,
        client_authority: registry.secure_port.client_authority.clone(),
    };
    let bound = secure_port.spawn(machine.bind(config.address, tls));
    let serve = bound.await.map_err(|_| ExitReason::TaskEnded)??;

    registry.in_background(|cancel| events::write_queued(unfenced.host, queued_events, cancel));
    let replica = Replica {
        pod: registry.pod.clone(),
        context,
        fence: Arc::clone(&fence),
        election: election.clone(),
        watch_failure_deadline: config.watch_failure_deadline,
        has_webhook: registry.secure_port.has_webhook(),
        unready: shutdown.child_token(),
        shutdown,
    };
    let candidate = config.election.map(|ElectionConfig { namespace, timing }| {
        let clock = Arc::clone(&replica.context.clock);
        let annotations = registry.registrations.lease_annotations.subscribe();
        Election::new(lease_client, &namespace, identity, timing, clock, fence).with_annotations(annotations)
    });
    let watches = connections.watches;
    let running = run_registered(replica, candidate, registry, &watches, serve, secure_port);
    Ok(Box::pin(running).await?)
}

/// Starts the registered watches, tasks and HTTPS port, runs the replica, and stops them all once the replica has ended.
async fn run_registered(
    replica: Replica,
    candidate: Option<Election>,
    registry: Registry,
    watches: &Clients,
    serve: BoundPort,
    secure_port: &Handle,
) -> Result<(), ExitReason> {
    // Start the tasks that need no leadership, and stop them last: admission reviews need the watches, and queued Events must
    // still be written.
    let (mut tasks, background) = (JoinSet::new(), CancellationToken::new());
    let (port, controllers) = registry.start(watches, &background, &mut tasks);
    let (mut serving, closed) = (JoinSet::new(), CancellationToken::new());
    serving.spawn_on(
        serve(Arc::new(endpoints(&replica, port)), closed.clone()),
        secure_port,
    );
    let ended = tokio::select! {
        ended = replica.run(candidate, controllers, tasks.join_next()) => ended,
        _ = serving.join_next() => Err(ExitReason::TaskEnded),
    };
    // If no signal has caused this exit, give the HTTPS port only a short time to close. A replica with a webhook has already
    // waited to leave its Service, so only the admission reviews in flight remain.
    let limit = if replica.shutdown.is_cancelled() {
        SHUTDOWN_TIMEOUT
    } else {
        LAST_REVIEWS
    };
    replica.shutdown.cancel();
    closed.cancel();
    tokio::time::timeout(limit, serving.join_next()).await.ok();
    background.cancel();
    flush(tasks).await;
    ended
}

/// Gives cancelled background tasks time to end.
async fn flush(mut tasks: JoinSet<()>) {
    let drained = async { while tasks.join_next().await.is_some() {} };
    if tokio::time::timeout(EVENT_FLUSH_TIMEOUT, drained).await.is_err() {
        tracing::debug!("background tasks did not end in time; queued events may be lost");
    }
}

/// What the secure port serves.
fn endpoints(replica: &Replica, port: SecurePort) -> Endpoints {
    let (context, pod) = (&replica.context, replica.pod.clone());
    let health = Health::new(
        context.stores.clone(),
        context.metrics.clone(),
        Arc::clone(&port.access),
        port.ready_grace.clone(),
        replica.unready.clone(),
        Handle::current(),
    );
    Endpoints { health, port, pod }
}
