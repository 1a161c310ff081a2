//! Tracks for the bridge (our eviction webhook) whether drydock-apiserver, the *server*, is unavailable, and since when. An
//! outage shows as a failed call, or as caches that are still being reloaded from the server. A slow call counts as failed only
//! once it has timed out.
//!
//! Once a pod's EvictionRequest ("request") is written, most later reviews of its eviction do not call the server, and would not
//! notice an outage. So the bridge probes the server while evictions wait or a watch fails.
//!
//! If an outage lasts too long, the bridge fails open. The timer for that starts at the first review during the outage, and not
//! at the outage's start. The reason is that kube-apiserver may have been down too, so that no drainer has been waiting for the
//! bridge.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_connect::objects::Api;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::{ListParams, PostParams};

use super::failures::PodFailures;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::server_pods::fail_open_timeout;
use crate::integrations::bridge::{FAIL_OPEN_TIMEOUT, READY_GRACE};
use crate::registry::ReadyGrace;
use crate::runtime::api::{Clients, Error, call};
use crate::runtime::sync::lock;

pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long this replica stays ready with failing watches while drydock-apiserver is recovering.
const RECOVERY_READY_GRACE: Duration = Duration::from_mins(6);

/// A period in which EvictionRequests cannot be written, or the cached requests cannot be trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerOutage {
    /// For how long evictions have waited during this outage.
    pub(crate) lasting: SignedDuration,
    /// Whether the outage is likely to end by itself: the server is starting or only throttling, or a relist is making progress.
    pub(crate) is_recovering: bool,
    /// Whether the server is known to be running. A server that is not running may need a pod of `kube-system` to move before it
    /// can start.
    pub(crate) is_answering: bool,
    pub(crate) cause: String,
}

impl ServerOutage {
    pub(crate) fn is_too_long(&self) -> bool {
        self.lasting >= fail_open_timeout(self.is_recovering)
    }
}

#[derive(Debug)]
pub(crate) struct ServerMonitor {
    context: Arc<Context>,
    clients: Clients,
    /// Since when the probes fail, and why.
    unavailable_since: Mutex<Option<(Timestamp, String)>>,
    /// The time of the first review during this outage, which starts the fail-open timer.
    first_review: Mutex<Option<Timestamp>>,
    /// When a probe last began during an outage.
    last_outage: Mutex<Option<Timestamp>>,
    /// Whether an eviction has had to wait since the last probe, so that the next probe must call the server.
    has_waiting_eviction: AtomicBool,
    /// The pods whose requests could not be written, by UID.
    failures: PodFailures,
    /// The pods whose requests the server refused to write with a 429, by UID.
    throttled: PodFailures,
    /// The user name under which kube-apiserver knows this process.
    own_user: OnceLock<String>,
}

impl ServerMonitor {
    pub(crate) fn new(context: Arc<Context>, clients: Clients) -> Self {
        Self {
            context,
            clients,
            unavailable_since: Mutex::default(),
            has_waiting_eviction: AtomicBool::new(false),
            failures: PodFailures::default(),
            throttled: PodFailures::default(),
            first_review: Mutex::default(),
            last_outage: Mutex::default(),
            own_user: OnceLock::new(),
        }
    }

    /// Whether `user` is this process's own user. False until kube-apiserver has told this process its user name.
    pub(crate) fn is_own_user(&self, user: &str) -> bool {
        self.own_user.get().is_some_and(|own| own == user)
    }

    /// Whether there is an outage, or the watch of requests is failing, which may be the first sign of one.
    fn is_failing(&self) -> bool {
        let stores = &self.context.stores;
        lock(&self.unavailable_since).is_some()
            || stores.requests.failure().is_some()
            || stores.servers.drydock.catching_up().is_some()
    }

    /// Starts the fail-open timer at the first review during an outage of drydock-apiserver.
    pub(crate) fn start_fail_open_timer(&self) {
        if self.is_failing() {
            lock(&self.first_review).get_or_insert_with(|| self.context.clock.now());
        }
    }

    /// The current outage, if any. Its duration counts from the first review during the outage.
    pub(crate) fn outage(&self) -> Option<ServerOutage> {
        let mut outage = self.probe_outage().or_else(|| self.relist_outage())?;
        let waited = lock(&self.first_review).map(|at| self.context.clock.now().duration_since(at));
        outage.lasting = outage.lasting.min(waited.unwrap_or_default());
        Some(outage)
    }

    /// The last time at which an outage was seen; the current time during an outage.
    pub(crate) fn last_outage(&self) -> Option<Timestamp> {
        let current = self.outage().map(|_| self.context.clock.now());
        current.or_else(|| *lock(&self.last_outage))
    }

    /// The outage that the probes have found, for a drainer that waits without sending evictions, as Karpenter does for a pod
    /// annotated `do-not-disrupt`. No review starts the timer then, so the duration is the part of the outage for which
    /// kube-apiserver has been up.
    pub(crate) fn outage_without_reviews(&self) -> Option<ServerOutage> {
        let mut outage = self.probe_outage()?;
        let uptime = self.context.stores.host_uptime().try_into();
        outage.lasting = outage.lasting.min(uptime.unwrap_or(SignedDuration::MAX));
        Some(outage)
    }

    fn probe_outage(&self) -> Option<ServerOutage> {
        let (since, cause) = lock(&self.unavailable_since).clone()?;
        Some(ServerOutage {
            lasting: self.context.clock.now().duration_since(since),
            is_recovering: self.is_starting(),
            is_answering: false,
            cause,
        })
    }

    fn relist_outage(&self) -> Option<ServerOutage> {
        let server = &self.context.stores.servers.drydock;
        let lasting = server.catching_up()?.try_into().ok()?;
        let makes_progress = server
            .list_stall()
            .is_some_and(|stall| stall < FAIL_OPEN_TIMEOUT.unsigned_abs());
        Some(ServerOutage {
            lasting,
            is_recovering: makes_progress || self.is_starting(),
            is_answering: true,
            cause: "Drydock's controller is reloading its cache".to_owned(),
        })
    }

    /// The current outage of the server. Without one, failing writes of this pod's request count as an outage for this pod alone,
    /// unless `needs_no_write`. Also notes that an eviction is waiting, so that the next probe calls the server.
    pub(crate) fn outage_for(&self, pod: &Pod, needs_no_write: bool) -> Option<ServerOutage> {
        self.has_waiting_eviction.store(true, Ordering::Relaxed);
        self.outage().or_else(|| {
            let now = self.context.clock.now();
            let failed = self.failures.get(pod.uid(), now);
            let is_only_throttled = failed.is_none();
            let failing = failed
                .or_else(|| self.throttled.get(pod.uid(), now))
                .filter(|_| !needs_no_write)?;
            Some(ServerOutage {
                lasting: now.duration_since(failing.since),
                is_recovering: is_only_throttled,
                is_answering: is_only_throttled,
                cause: failing.cause,
            })
        })
    }

    /// Records the result of writing a pod's request. `Ok` also stands for a request that needed no write.
    pub(crate) fn record_write(&self, uid: &str, result: Result<(), &Error>) {
        match result {
            Err(error) if error.is_conflict() => {}
            Err(error) => {
                let pods = if is_throttled(error) {
                    &self.throttled
                } else {
                    &self.failures
                };
                pods.record(uid, &error.to_string(), self.context.clock.now());
            }
            Ok(()) => {
                self.failures.clear(uid);
                self.throttled.clear(uid);
            }
        }
    }

    /// The namespace in which to look for the server's pods: that of the controller's service account. In any other namespace, a
    /// tenant could create pods that look like the server's.
    fn namespace(&self) -> Option<&str> {
        let service_account = self.own_user.get()?.strip_prefix("system:serviceaccount:")?;
        Some(service_account.split_once(':')?.0)
    }

    fn is_starting(&self) -> bool {
        let (stores, now) = (&self.context.stores, self.context.clock.now());
        self.namespace()
            .is_some_and(|own| stores.is_server_starting(own, now))
    }

    /// Probes the server for ever. After each probe, updates `grace`, which decides whether failing watches make this replica
    /// unready.
    pub(crate) async fn monitor(&self, grace: &ReadyGrace) {
        loop {
            self.probe().await;
            let is_recovering = self.outage().is_some_and(|outage| outage.is_recovering);
            grace.set(if is_recovering {
                RECOVERY_READY_GRACE
            } else {
                READY_GRACE
            });
            let (stores, now) = (&self.context.stores, self.context.clock.now());
            grace.set_server_down(
                self.namespace()
                    .is_some_and(|own| stores.is_server_down(own, now)),
            );
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Checks whether the server responds. Skips the call unless an eviction is waiting, the watch of requests or pods is
    /// failing, or the last probe failed.
    pub(crate) async fn probe(&self) {
        if self.own_user.get().is_none() {
            Box::pin(self.ask_own_user()).await;
        }
        if self.outage().is_some() {
            *lock(&self.last_outage) = Some(self.context.clock.now());
        }
        let watch = self.context.stores.requests.failure();
        if !self.is_failing() {
            *lock(&self.first_review) = None;
        }
        let is_healthy = watch.is_none()
            && self.context.stores.pods.failure().is_none()
            && lock(&self.unavailable_since).is_none();
        if !self.has_waiting_eviction.swap(false, Ordering::Relaxed) && is_healthy {
            return;
        }
        let began = self.context.clock.now();
        let maintenances: Api<NodeMaintenance> = Api::all(self.clients.drydock.clone());
        let listed = Box::pin(call(maintenances.list_metadata(&ListParams::default().limit(1)))).await;
        let error = listed.err().filter(|error| !is_throttled(error));
        let mut unavailable_since = lock(&self.unavailable_since);
        // Date a new outage back to the watch's failure, but by one probe interval at most. If the watch has been failing for
        // longer, as in a relist, earlier probes have reached the server meanwhile.
        let since = unavailable_since
            .as_ref()
            .map(|(since, _)| *since)
            .or_else(|| began.checked_sub(watch?.lasting.min(PROBE_INTERVAL)).ok());
        let was_unavailable = std::mem::replace(
            &mut *unavailable_since,
            error.map(|error| (since.unwrap_or(began), error.to_string())),
        );
        if was_unavailable.is_some() && unavailable_since.is_none() {
            // The server is back, so forget the pods' failed writes: the outage explains them.
            self.failures.clear_all();
            self.throttled.clear_all();
            *lock(&self.first_review) = None;
        }
    }

    async fn ask_own_user(&self) {
        let reviews: Api<SelfSubjectReview> = Api::all(self.clients.host.clone());
        match call(reviews.create(&PostParams::default(), &SelfSubjectReview::default())).await {
            Ok(review) => {
                let user = review.status.and_then(|status| status.user_info?.username);
                self.own_user.get_or_init(|| user.unwrap_or_default());
            }
            Err(error) => tracing::debug!(%error, "the own user is unknown"),
        }
    }
}

fn is_throttled(error: &Error) -> bool {
    error.status().is_some_and(|status| status.code == 429)
}
