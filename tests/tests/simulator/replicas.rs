//! The replicas of the controller, each on a machine whose calls are late and can fail.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_controller::app::config::Config;
use drydock_controller::app::machine::{BoundPort, Machine};
use drydock_controller::app::server::run_until;
use drydock_controller::runtime::api::Clients;
use drydock_controller::runtime::connections::{self, Connections};
use drydock_controller::runtime::dialer::{Dialer, Stream};
use drydock_controller::runtime::listener::{ListenerError, Peer, Respond as _, TlsFiles};
use drydock_controller::runtime::transport::TransportLayer;
use drydock_machinery::clock::Clock;
use drydock_tests::calls::Caller;
use drydock_tests::cluster::NAMESPACE;
use drydock_tests::lock;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use http::header::USER_AGENT;
use http::{HeaderValue, Method, Request};
use http_body_util::BodyExt as _;
use kube::Client;
use kube::client::Body;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tower::util::BoxService;
use tower::{BoxError, Layer as _, Service as _};

use crate::front::{CONTROLLER, Reply, Target, pipe};
use crate::network::{LATENCY, Network, delay};
use crate::runtime::VirtualClock;
use crate::scenes::story::{Fault, Rule};
use crate::service::{Endpoint, pod_name};

/// No token is reviewed here, and a check reads the metrics.
const OPEN_PATHS: &str = "--authorization-always-allow-paths=/readyz,/metrics";
/// How often a kubelet probes a container that is not ready.
const FIRST_PROBES: Duration = Duration::from_millis(500);
/// The chart's readiness probe.
const PROBE_PERIOD: Duration = Duration::from_secs(5);
const FAILURE_THRESHOLD: usize = 3;
/// How long it takes until the Service has lost a container that has exited, and until the next one starts.
const RESTART: Duration = Duration::from_secs(2);

/// One process of a replica.
#[derive(Clone)]
struct Process {
    network: Arc<Network>,
    replica: u64,
    identity: Arc<str>,
    /// Also when it has exited.
    killed: CancellationToken,
    /// How long it stays down after that.
    downtime: Arc<Mutex<Duration>>,
}

impl Process {
    fn kill(&self, seconds: u64) {
        *lock(&self.downtime) = Duration::from_secs(seconds);
        lock(&self.network.front.settings)
            .service
            .killed
            .insert(self.replica);
        self.killed.cancel();
    }

    fn expect(&self, holds: bool, what: &str) {
        let findings = &mut lock(&self.network.front.settings).findings;
        findings.expect(Rule::OneLeaderActs, holds, &format!("{} {what}", self.identity));
    }

    fn may_act(&self) -> bool {
        lock(&self.network.front.settings).leases.may_act(&self.identity)
    }

    fn must_lead(&self, what: &str) {
        let leads = lock(&self.network.front.settings)
            .leases
            .leader()
            .is_none_or(|leader| *leader == *self.identity);
        self.expect(leads, &format!("{what} while another replica leads"));
    }

    /// Workers pause without the Lease, so a story rarely has a write that only the clients' fence stops. This is such a write.
    async fn try_late_writes(self, transport: TransportLayer) {
        let server = tower::service_fn(async |_: Request<Body>| Ok::<_, BoxError>(http::Response::new(())));
        loop {
            sleep(PROBE_PERIOD).await;
            let mut write = Request::new(Body::empty());
            *write.method_mut() = Method::POST;
            if !self.may_act() && transport.layer(server).call(write).await.is_ok() {
                return self.expect(false, "can write without a current Lease");
            }
        }
    }

    /// The kubelet's readiness probe. Its result reaches the Service only through kube-apiserver.
    async fn probe(&self, port: Caller) {
        let mut failures = FAILURE_THRESHOLD;
        loop {
            let passes = port
                .get("/readyz")
                .await
                .is_ok_and(|response| response.status == 200);
            failures = if passes { 0 } else { failures + 1 };
            let is_ready = failures < FAILURE_THRESHOLD;
            self.publish(is_ready.then(|| port.clone()));
            sleep(if is_ready { PROBE_PERIOD } else { FIRST_PROBES }).await;
        }
    }

    fn publish(&self, port: Option<Caller>) {
        let (mut settings, replica) = (lock(&self.network.front.settings), self.replica);
        match port {
            _ if settings.is_away => {}
            Some(port) => {
                settings.service.killed.remove(&replica);
                settings.service.endpoints.insert(
                    replica,
                    Endpoint {
                        replica,
                        port,
                        ended: self.killed.clone(),
                    },
                );
            }
            None => settings.service.remove(replica),
        }
    }

    /// `is_fenced` says that the call is the leader's work.
    async fn call(self, request: Request<Body>, is_fenced: bool) -> Result<Reply, BoxError> {
        let (mut head, body) = request.into_parts();
        head.headers
            .insert(USER_AGENT, HeaderValue::from_static("drydock-controller/0"));
        let (uri, body) = (head.uri.clone(), body.collect_bytes().await?);
        let resource = Target::of(uri.path()).resource;
        if let Some(failure) = self.network.carry(&self.identity, uri.path()).await {
            return failure;
        }
        let is_counted = resource != "leases" && !self.killed.is_cancelled();
        let fault = is_counted
            .then(|| self.network.count(&head.method, uri.path()))
            .flatten();
        if let Some(Fault::Kill { seconds, .. }) = fault {
            self.kill(seconds);
        }
        if self.killed.is_cancelled() {
            return Err("the process is dead".into());
        }
        if uri.path().ends_with("/eviction") {
            self.expect(is_fenced, "evicts with a client that the Lease does not fence");
        }
        if is_fenced && head.method != Method::GET {
            self.must_lead(&format!("writes {uri}"));
        }
        let reply = Box::pin(
            self.network
                .front
                .send(CONTROLLER, Request::from_parts(head, body)),
        )
        .await;
        delay(LATENCY).await;
        match fault {
            Some(_) => Err("the connection was reset".into()),
            None if uri.query().is_some_and(|query| query.contains("watch=true")) => {
                Ok(self.network.deliver(&uri, reply).await)
            }
            None => Ok(reply),
        }
    }

    fn wire(&self, is_fenced: bool) -> BoxService<Request<Body>, Reply, BoxError> {
        let this = self.clone();
        BoxService::new(tower::service_fn(move |request| {
            this.clone().call(request, is_fenced)
        }))
    }
}

impl Machine for Process {
    fn identity(&self) -> String {
        self.identity.to_string()
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(VirtualClock)
    }

    fn dialer(&self) -> Dialer {
        let this = self.clone();
        Dialer(Box::new(move |address| {
            let pod = lock(&this.network.conditions)
                .pods
                .get(usize::from(address.port()) - 1)
                .cloned();
            let pod = pod.filter(|_| !this.killed.is_cancelled());
            if pod.is_some() {
                this.expect(this.may_act(), "calls a hook without a current Lease");
            }
            Box::pin(async move {
                let (near, far) = tokio::io::duplex(1 << 12);
                match pod {
                    Some(pod) if pod.send(far).await.is_ok() => Ok(Box::new(near) as Box<dyn Stream>),
                    _ => Err(std::io::ErrorKind::ConnectionRefused.into()),
                }
            })
        }))
    }

    fn connect<'a>(
        &'a self,
        _: Option<&'a Path>,
        _: Option<&'a Path>,
        transport: &'a TransportLayer,
        _: &'a Handle,
    ) -> LocalBoxFuture<'a, Result<(Connections, Client), connections::Error>> {
        let late_writes = self.clone().try_late_writes(transport.clone());
        tokio::task::spawn_local(self.killed.clone().run_until_cancelled_owned(late_writes));
        let plain = || Client::new(self.wire(false), NAMESPACE);
        let fenced = || Client::new(transport.layer(self.wire(true)), NAMESPACE);
        let [calls, watches, unfenced, served] = [fenced(), fenced(), plain(), plain()].map(|host| Clients {
            drydock: host.clone(),
            host,
        });
        Box::pin(std::future::ready(Ok((
            Connections {
                calls,
                watches,
                unfenced,
                served,
            },
            plain(),
        ))))
    }

    /// The port joins the Service when the process is ready.
    fn bind(&self, _: SocketAddr, _: TlsFiles) -> BoxFuture<'static, Result<BoundPort, ListenerError>> {
        let this = self.clone();
        let port: BoundPort = Box::new(move |endpoints, cancel| {
            let port = pipe(move |request| {
                let endpoints = Arc::clone(&endpoints);
                async move {
                    let peer = Peer {
                        address: Ipv4Addr::LOCALHOST.into(),
                        certificate_name: None,
                    };
                    let response = endpoints.respond(request, &peer).await;
                    response.map(|body| body.map_err(BoxError::from).boxed_unsync())
                }
            });
            Box::pin(async move {
                let probes = this.killed.run_until_cancelled(this.probe(port));
                cancel.run_until_cancelled(Box::pin(probes)).await;
            })
        });
        Box::pin(std::future::ready(Ok(port)))
    }
}

/// Runs a replica, and starts it again after each kill. Only some faults of the control plane justify an exit.
pub(crate) async fn run(network: Arc<Network>, replica: u64, flags: Vec<String>) -> Result<()> {
    loop {
        let process = Process {
            network: Arc::clone(&network),
            replica,
            identity: format!("{}_{:08x}", pod_name(replica), fastrand::u32(..)).into(),
            killed: CancellationToken::new(),
            downtime: Arc::default(),
        };
        let arguments = ["controller", OPEN_PATHS]
            .into_iter()
            .chain(flags.iter().map(String::as_str));
        let config = Config::from_arguments(arguments.map(Into::into).collect(), |_| None)?;
        let (here, shutdown) = (Handle::current(), CancellationToken::new());
        let running = Box::pin(run_until(config, &process, &here, &here, shutdown.clone()));
        let (mut trouble, is_gone) = (network.trouble.subscribe(), |fault: &Option<Fault>| {
            matches!(fault, Some(Fault::Gone { .. }))
        });
        let ended = tokio::select! {
            ended = process.killed.run_until_cancelled(running) => ended,
            _ = trouble.wait_for(is_gone) => { process.kill(0); None }
        };
        if let Some(ended) = ended {
            ensure!(
                lock(&network.conditions).excuses_exit,
                "the controller has exited: {ended:?}"
            );
            process.killed.cancel();
            sleep(RESTART).await;
        }
        // Tasks that it has detached can reach nothing any more.
        shutdown.cancel();
        process.publish(None);
        let downtime = *lock(&process.downtime);
        sleep(downtime).await;
        trouble.wait_for(|fault| !is_gone(fault)).await?;
    }
}
