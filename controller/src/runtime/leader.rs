//! Leader election by a Lease: of several replicas, only the holder of the Lease acts as the leader. The holder stops acting
//! before another replica may acquire the Lease.
//!
//! ```text
//! follower ──Lease free or expired──▶ leader ──renew deadline missed──▶ paused ──term has changed──▶ lost
//!                                       ▲                                 │
//!                                       └──same term, and current caches──┘
//! ```
//!
//! A term is one unbroken tenure of a leader, identified by the Lease's UID, holder and `leaseTransitions`. While the term is
//! unchanged no other replica has led, so a paused leader's in-memory state is still valid. A leader that finds the term
//! changed has lost its leadership, whether it was paused or not. A process that is unfit to lead, for example because its caches
//! are stale, neither acquires the Lease nor resumes leading.
//!
//! A follower measures the expiry of the Lease from when it observed the last change: clocks of different machines are never
//! compared. All durations are monotonic, so setting a clock changes nothing.
//!
//! Writes that need leadership are sent only while the [`LeaseFence`] is open. A renewal opens the fence for the length of the
//! renew deadline, counted from before the renewal was sent.

use std::sync::Arc;
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::Client;
use kube::api::PostParams;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::runtime::api::{Error, call, find};
use crate::runtime::lease_fence::LeaseFence;

/// The name of the controllers' Lease.
const LEASE: &str = "drydock-controller";
/// How long an attempt to acquire the Lease may go on after shutdown was requested.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// The leader gives up after this many renewals in a row that kube-apiserver stored, but whose responses did not arrive in time.
/// Such renewals keep the followers from acquiring the Lease, although this leader cannot act either.
const MAX_UNCONFIRMED: u8 = 5;

/// The durations of leader election, named as in client-go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionTiming {
    /// How long followers wait without a renewal before they acquire the Lease.
    pub lease_duration: Duration,
    /// How long a leader acts without a renewal. Shorter than the lease duration.
    pub renew_deadline: Duration,
    /// The interval between attempts to acquire or renew. Shorter than the renew deadline.
    pub retry_period: Duration,
}

/// The result of one attempt to acquire or renew the Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// This candidate holds the Lease.
    Leading,
    /// This candidate has created the Lease, but waits because the holder of a deleted Lease may still act.
    Waiting,
    /// Another candidate holds the Lease.
    Following {
        /// The identity of the holder.
        leader: String,
    },
}

/// Why leadership ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeadershipEnd {
    /// Shutdown was requested.
    Cancelled,
    /// The term has changed, so another candidate may have led. Or this candidate has given up, because its renewals did not
    /// succeed in time.
    Lost,
}

/// The annotations that the leader keeps on its Lease. Clones share them.
///
/// A changed annotation is written with the next renewal, because a separate write would make that renewal conflict.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseAnnotations(watch::Sender<Vec<(String, String)>>);

impl LeaseAnnotations {
    /// Sets an annotation. An empty value removes it.
    pub(crate) fn set(&self, key: &str, value: String) {
        self.0.send_modify(|all| {
            all.retain(|(other, _)| other != key);
            all.push((key.to_owned(), value));
        });
    }

    /// A receiver of the current annotations, to pass to [`Election::with_annotations`].
    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<(String, String)>> {
        self.0.subscribe()
    }
}

/// The last known Lease.
struct ObservedLease {
    lease: Lease,
    /// When the Lease expires, so that another candidate may acquire it.
    expires_at: Instant,
    /// Whether `expires_at` was extended after an outage, which happens at most once for each version of the Lease.
    is_extended: bool,
}

/// One candidate of the election.
pub(crate) struct Election {
    leases: Api<Lease>,
    name: &'static str,
    identity: String,
    timing: ElectionTiming,
    /// Supplies the timestamps written into the Lease. Followers do not compare them with a clock, but recognize a renewal by the
    /// change of `renewTime`.
    clock: Arc<dyn Clock>,
    fence: Arc<LeaseFence>,
    observed: Option<ObservedLease>,
    /// Whether the last read or write of the Lease succeeded. A read that finds no Lease counts as a success.
    last_call_succeeded: bool,
    /// How long this candidate waits before it acts, if it finds no Lease and knows of no other holder.
    first_wait: Duration,
    acts_from: Instant,
    annotations: watch::Receiver<Vec<(String, String)>>,
}

impl Election {
    /// A candidate for the Lease in `namespace`. `identity` must be unique among the replicas.
    ///
    /// The election opens `fence` while this candidate may act as the leader. The client `host` must bypass the fence, or the
    /// candidate could not acquire the Lease.
    pub(crate) fn new(
        host: Client,
        namespace: &str,
        identity: String,
        timing: ElectionTiming,
        clock: Arc<dyn Clock>,
        fence: Arc<LeaseFence>,
    ) -> Self {
        Self {
            leases: Api::namespaced(host, namespace),
            name: LEASE,
            identity,
            timing,
            clock,
            fence,
            observed: None,
            last_call_succeeded: false,
            first_wait: Duration::ZERO,
            acts_from: Instant::now(),
            annotations: watch::channel(Vec::new()).1,
        }
    }

    /// Makes this candidate compete for the Lease `name`, instead of the Lease `drydock-controller`.
    #[must_use]
    pub(crate) fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Makes this candidate wait one renew deadline before it acts on a Lease that it had to create.
    ///
    /// A new process cannot tell a new installation from a Lease that was just deleted, whose holder may still be acting. A
    /// candidate that saw another holder before the deletion waits for that holder's Lease to expire instead.
    pub(crate) fn mistrust_missing_lease(&mut self) {
        self.first_wait = self.timing.renew_deadline;
    }

    /// Makes each renewal write the current `annotations` to the Lease. An empty value removes an annotation, even one that an
    /// earlier leader has set.
    #[must_use]
    pub(crate) fn with_annotations(self, annotations: watch::Receiver<Vec<(String, String)>>) -> Self {
        Self { annotations, ..self }
    }

    /// Reads the Lease and acquires or renews it, unless another candidate holds it and it has not expired.
    ///
    /// # Errors
    ///
    /// The read or the write of the Lease failed. A failed write may nevertheless have been executed.
    pub(crate) async fn try_acquire_or_renew(&mut self) -> Result<Leadership, Error> {
        let stored = self.read().await?;
        if let Some(ObservedLease {
            lease, expires_at, ..
        }) = &self.observed
            && self.is_held_by_another(lease)
            && Instant::now() < *expires_at
        {
            self.fence.close();
            return Ok(Leadership::Following {
                leader: holder(lease).to_owned(),
            });
        }
        if stored.is_none()
            && !self
                .last_known_lease()
                .is_some_and(|lease| self.is_held_by_another(lease))
        {
            self.acts_from = Instant::now() + self.first_wait;
        }
        let until = self.write(stored.as_ref()).await?;
        if Instant::now() < self.acts_from {
            return Ok(Leadership::Waiting);
        }
        self.fence.open_until(until);
        Ok(Leadership::Leading)
    }

    fn is_held_by_another(&self, lease: &Lease) -> bool {
        !["", &self.identity].contains(&holder(lease))
    }

    fn last_known_lease(&self) -> Option<&Lease> {
        self.observed.as_ref().map(|observed| &observed.lease)
    }

    /// Limits a call to the renew deadline. A renewal that takes longer could not open the fence anyway.
    async fn within_renew_deadline<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limit = self.timing.renew_deadline;
        timeout(limit, request)
            .await
            .unwrap_or(Err(Error::Timeout(limit)))
    }

    async fn read(&mut self) -> Result<Option<Lease>, Error> {
        let had_succeeded = std::mem::take(&mut self.last_call_succeeded);
        let stored = self.within_renew_deadline(find(&self.leases, self.name)).await?;
        self.last_call_succeeded = true;
        // Treat the deletion of the Lease as a last renewal, because its holder may not have noticed and may still act. Let the
        // deleted Lease expire after the configured duration, not after its own `leaseDurationSeconds`: an uninstall writes a
        // Lease that never expires, and a reinstall deletes that Lease.
        let deleted = || {
            Some(Lease {
                metadata: ObjectMeta::default(),
                spec: Some(LeaseSpec {
                    lease_duration_seconds: None,
                    ..self.last_known_lease()?.spec.clone()?
                }),
            })
        };
        if let Some(lease) = stored.clone().or_else(deleted) {
            self.observe(lease);
        }
        // If the Lease has expired while this candidate's calls were failing, give the leader one more renew deadline. The
        // leader's calls have probably failed too. Letting the leader resume avoids a restart, since a process exits when it
        // loses the controllers' Lease.
        if let Some(observed) = self
            .observed
            .as_mut()
            .filter(|one| !had_succeeded && !one.is_extended)
            && observed.expires_at <= Instant::now()
        {
            (observed.expires_at, observed.is_extended) = (Instant::now() + self.timing.renew_deadline, true);
        }
        Ok(stored)
    }

    /// Writes the Lease with this candidate as its holder, unless the Lease has changed since `stored`. Returns until when this
    /// candidate may act.
    async fn write(&mut self, stored: Option<&Lease>) -> Result<Instant, Error> {
        let (sent, desired, params) = (Instant::now(), self.lease_to_write(stored), PostParams::default());
        self.last_call_succeeded = false;
        let lease = match stored {
            Some(_) => {
                self.within_renew_deadline(call(self.leases.replace(self.name, &params, &desired)))
                    .await?
            }
            None => {
                self.within_renew_deadline(call(self.leases.create(&params, &desired)))
                    .await?
            }
        };
        self.last_call_succeeded = true;
        self.observe(lease);
        Ok(sent + self.timing.renew_deadline)
    }

    fn observe(&mut self, lease: Lease) {
        if self.last_known_lease() == Some(&lease) {
            return;
        }
        if self.is_held_by_another(&lease) {
            self.fence.saw_leader();
        }
        let duration = lease
            .spec
            .as_ref()
            .and_then(|spec| u64::try_from(spec.lease_duration_seconds?).ok())
            .map_or(self.timing.lease_duration, Duration::from_secs);
        self.observed = Some(ObservedLease {
            lease,
            expires_at: Instant::now() + duration,
            is_extended: false,
        });
    }

    /// Builds the Lease that this candidate writes. `before` is the stored Lease, if there is one.
    fn lease_to_write(&self, before: Option<&Lease>) -> Lease {
        let now = MicroTime(self.clock.now());
        let old = before.and_then(|lease| lease.spec.as_ref());
        let is_renewal = old.is_some_and(|spec| spec.holder_identity.as_deref() == Some(&self.identity));
        let transitions = old.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        let mut metadata = before.map_or_else(
            || ObjectMeta {
                name: Some(self.name.to_owned()),
                ..ObjectMeta::default()
            },
            |lease| lease.metadata.clone(),
        );
        for (key, value) in self.annotations.borrow().clone() {
            let annotations = metadata.annotations.get_or_insert_default();
            if value.is_empty() {
                annotations.remove(&key);
            } else {
                annotations.insert(key, value);
            }
        }
        Lease {
            metadata,
            spec: Some(LeaseSpec {
                holder_identity: Some(self.identity.clone()),
                lease_duration_seconds: i32::try_from(self.timing.lease_duration.as_secs()).ok(),
                acquire_time: old
                    .and_then(|spec| spec.acquire_time.clone())
                    .filter(|_| is_renewal)
                    .or(Some(now.clone())),
                renew_time: Some(now),
                lease_transitions: Some(
                    transitions.saturating_add(i32::from(before.is_some() && !is_renewal)),
                ),
                ..old.cloned().unwrap_or_default()
            }),
        }
    }

    /// Clears the holder of the Lease, if it is this candidate, so that others need not wait for its expiry.
    pub(crate) async fn release(self) {
        self.fence.close();
        let Some(lease) = self
            .last_known_lease()
            .filter(|lease| lease.metadata.name.is_some())
        else {
            return;
        };
        match self.clear_holder(lease.clone()).await {
            // A renewal that was cancelled in flight may still have been written, so read the Lease and try again.
            Err(error) if error.is_conflict() => {}
            ended => return log_release(ended),
        }
        log_release(match call(self.leases.get(self.name)).await {
            Ok(lease) => self.clear_holder(lease).await,
            Err(error) => Err(error),
        });
    }

    /// Clears the holder of the Lease if it is this candidate; returns whether it was.
    async fn clear_holder(&self, mut lease: Lease) -> Result<bool, Error> {
        if holder(&lease) != self.identity {
            return Ok(false);
        }
        if let Some(spec) = &mut lease.spec {
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            spec.renew_time = Some(MicroTime(self.clock.now()));
        }
        call(self.leases.replace(self.name, &PostParams::default(), &lease))
            .await
            .map(|_| true)
    }

    /// Tries until this candidate holds the Lease, and returns `false` if `cancel` fires first. While `why_not` returns a reason
    /// why this process could not act as leader, the Lease is only read.
    ///
    /// An attempt in flight gets time to finish after `cancel` fires: if the attempt has written the Lease and nobody releases
    /// it, the other replicas must wait for its expiry.
    pub(crate) async fn acquire(
        &mut self,
        why_not: impl Fn() -> Option<String>,
        cancel: &CancellationToken,
    ) -> bool {
        let mut known_leader = None;
        let mut is_candidate = true;
        loop {
            let reason = why_not();
            let is_able = reason.is_none();
            match (reason, is_candidate) {
                (Some(reason), true) => tracing::warn!(reason, "not a candidate for the lease"),
                (None, false) => tracing::info!("a candidate for the lease again"),
                _ => {}
            }
            is_candidate = is_able;
            if !is_able {
                cancel.run_until_cancelled(self.read()).await;
                tokio::select! {
                    () = cancel.cancelled() => return false,
                    () = tokio::time::sleep(self.timing.retry_period) => continue,
                }
            }
            if cancel.is_cancelled() {
                return false;
            }
            let given_up = async {
                cancel.cancelled().await;
                tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
            };
            let leadership = tokio::select! {
                () = given_up => return false,
                leadership = self.try_acquire_or_renew() => leadership,
            };
            match leadership {
                Ok(Leadership::Leading) => return true,
                Ok(Leadership::Waiting) => {
                    tracing::info!("the lease is new: waiting for any earlier leader to stop");
                }
                Ok(Leadership::Following { leader }) => {
                    if known_leader.as_ref() != Some(&leader) {
                        tracing::info!(leader, "another replica is the leader");
                        known_leader = Some(leader);
                    }
                }
                Err(error) if error.is_conflict() => {}
                Err(error) => tracing::warn!(%error, cause = error.cause(), "acquiring the lease failed"),
            }
            // Jitter keeps candidates that started together from conflicting at every attempt.
            let pause = self.timing.retry_period.mul_f64(1.0 + 0.2 * fastrand::f64());
            tokio::select! {
                () = cancel.cancelled() => return false,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Renews the Lease until its term ends, `MAX_UNCONFIRMED` renewals in a row go unconfirmed, or `cancel` is cancelled.
    ///
    /// A missed renew deadline only closes the fence, which pauses the leader's writes. Renewals then wait for `is_current` to
    /// report that the caches have caught up, and the next renewal reopens the fence.
    pub(crate) async fn keep_leading(
        &mut self,
        is_current: impl Fn() -> bool,
        cancel: &CancellationToken,
    ) -> LeadershipEnd {
        let renewing = async {
            let (mut begun, mut unconfirmed) = (Instant::now(), 0);
            loop {
                sleep_until(begun + self.timing.retry_period).await;
                begun = Instant::now();
                match self.renew(&is_current, &mut unconfirmed).await {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => tracing::warn!(%error, cause = error.cause(), "renewing the lease failed"),
                }
            }
        };
        if cancel.run_until_cancelled(Box::pin(renewing)).await.is_none() {
            return LeadershipEnd::Cancelled;
        }
        self.fence.close();
        tracing::error!(holder = self.last_known_lease().map(holder), "the lease is lost");
        LeadershipEnd::Lost
    }

    /// Renews the Lease once, normally with a single API call. Returns whether this candidate is still the leader, even if
    /// paused.
    async fn renew(&mut self, is_current: impl Fn() -> bool, unconfirmed: &mut u8) -> Result<bool, Error> {
        let Some(mut lease) = self.last_known_lease().cloned() else {
            return Ok(false);
        };
        let fence = Arc::clone(&self.fence);
        let can_act = || fence.is_open() || is_current();
        let mut must_read = !self.last_call_succeeded || !fence.is_open();
        loop {
            if must_read {
                let Some(stored) = self.read().await?.filter(|stored| term(stored) == term(&lease)) else {
                    return Ok(false);
                };
                *unconfirmed += u8::from(stored != lease);
                lease = stored;
            }
            if *unconfirmed >= MAX_UNCONFIRMED || !can_act() {
                return Ok(*unconfirmed < MAX_UNCONFIRMED);
            }
            match self.write(Some(&lease)).await {
                Err(error) if !must_read && (error.is_conflict() || error.is_not_found()) => must_read = true,
                Err(error) => return Err(error),
                // Stop leading if the response shows another term, such as a new UID, because another replica may have led
                // meanwhile. This is a safeguard: kube-apiserver rejects the update of a deleted Lease, since the UID is a
                // precondition.
                Ok(_) if self.last_known_lease().map(term) != Some(term(&lease)) => return Ok(false),
                Ok(until) => {
                    *unconfirmed = 0;
                    if can_act() {
                        fence.open_until(until);
                    }
                    return Ok(true);
                }
            }
        }
    }

    /// Like [`keep_leading`](Self::keep_leading), for work that cannot pause: a missed renew deadline ends the leadership.
    pub(crate) async fn renew_until_lost(&mut self, cancel: &CancellationToken) -> LeadershipEnd {
        let fence = Arc::clone(&self.fence);
        tokio::select! {
            biased;
            end = self.keep_leading(|| false, cancel) => end,
            () = fence.until_closed() => {
                tracing::error!("the lease was not renewed within the renew deadline");
                LeadershipEnd::Lost
            }
        }
    }

    /// Waits until kube-apiserver responds to a read of the Lease. A 4xx error other than 429 counts as a response. A 5xx error
    /// does not, because it may come from a load balancer.
    pub(crate) async fn until_answered(&mut self) {
        while let Err(error) = self.read().await
            && error
                .status()
                .is_none_or(|status| status.code >= 500 || status.code == 429)
        {
            tokio::time::sleep(self.timing.retry_period).await;
        }
    }
}

fn term(lease: &Lease) -> (Option<&str>, &str, i32) {
    let transitions = lease.spec.as_ref().and_then(|spec| spec.lease_transitions);
    (
        lease.metadata.uid.as_deref(),
        holder(lease),
        transitions.unwrap_or(0),
    )
}

fn holder(lease: &Lease) -> &str {
    lease
        .spec
        .as_ref()
        .and_then(|spec| spec.holder_identity.as_deref())
        .unwrap_or_default()
}

fn log_release(released: Result<bool, Error>) {
    match released {
        Ok(true) => tracing::info!("released the lease"),
        Ok(false) => {}
        Err(error) => {
            tracing::warn!(%error, cause = error.cause(), "releasing the lease failed: others wait until it expires");
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
