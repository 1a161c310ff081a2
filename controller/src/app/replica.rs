//! The life cycle of a controller replica: it waits for the Lease, leads, and pauses while it cannot renew the Lease.
//!
//! Our webhooks fail open, so an eviction would pass unchecked if their Service routed it to a replica that has exited.
//!
//! So a replica that decides to exit by itself (see [`ExitReason`]) does that in steps. It stops its work, awaits evictions in
//! flight, releases the Lease and turns unready. If it has a webhook, it then keeps serving until its pod has left the Service.
//! The next leader continues the work from the stored objects.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::context::Context;
use crate::cache::own_pod::OwnPod;
use crate::cache::stores::Stores;
use crate::registry::Task;
use crate::runtime::informer::watch_health::{READY_GRACE, WatchFailure};
use crate::runtime::leader::{Election, LeadershipEnd};
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::work_queue;

/// How long a former leader with a webhook delays its exit while kube-apiserver does not answer. The delay is limited because the
/// fault may be in this process, and only a restart would then cure it.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);

/// Why a replica decides to exit without a signal.
#[derive(Debug, thiserror::Error)]
pub enum ExitReason {
    /// The leadership has ended for one of two reasons:
    ///
    /// - Another replica may have led meanwhile, so this replica's in-memory state may be stale.
    /// - kube-apiserver stored several renewals of the Lease in a row, but its responses did not arrive in time.
    #[error("leadership was lost")]
    LeadershipLost,
    /// The watch of an essential kind, such as pods, failed for `--watch-failure-deadline`, so the replica gave up the Lease.
    #[error("the watch of {kind} has failed for {} s, so the lease was given up: {cause}", lasting.as_secs())]
    WatchFailed {
        /// The watched resource, such as `pods`.
        kind: String,
        /// For how long the watch had been failing.
        lasting: Duration,
        /// The last error, or a note that the watch's list makes no progress.
        cause: String,
    },
    /// A background task ended before shutdown.
    #[error("a background task ended unexpectedly")]
    TaskEnded,
}

/// One process of the controller.
pub(super) struct Replica {
    pub(super) context: Arc<Context>,
    pub(super) fence: Arc<LeaseFence>,
    /// The runtime on which the Lease is acquired and renewed.
    pub(super) election: Handle,
    pub(super) watch_failure_deadline: Duration,
    pub(super) pod: OwnPod,
    pub(super) has_webhook: bool,
    /// Cancelling this token fails the readiness probe.
    pub(super) unready: CancellationToken,
    /// Cancelled by a signal, or after [`Self::run`] has returned.
    pub(super) shutdown: CancellationToken,
}

impl Replica {
    /// Runs the replica, and returns when the secure port may close. `candidate` is `None` if leader election is off.
    pub(super) async fn run(
        &self,
        candidate: Option<Election>,
        controllers: Vec<Task>,
        task_ended: impl Future,
    ) -> Result<(), ExitReason> {
        let stop = self.shutdown.child_token();
        let mut leading = Box::pin(self.lead(candidate, controllers, &stop));
        let ended = tokio::select! {
            ended = &mut leading => ended,
            _ = task_ended => {
                stop.cancel();
                leading.await.and(Err(ExitReason::TaskEnded))
            }
        };
        self.unready.cancel();
        if let Err(cause) = &ended
            && self.has_webhook
        {
            tracing::warn!(%cause, "leaving the Service before the exit");
            self.shutdown
                .run_until_cancelled(self.pod.until_out_of_service())
                .await;
        }
        ended
    }

    /// Acquires the Lease, runs the controllers until this replica stops leading, and releases the Lease.
    async fn lead(
        &self,
        candidate: Option<Election>,
        controllers: Vec<Task>,
        stop: &CancellationToken,
    ) -> Result<(), ExitReason> {
        let (stores, work) = (&self.context.stores, stop.child_token());
        let Some(mut election) = candidate else {
            self.context.metrics.set_leader(true);
            reconcile(stores, controllers, work).await;
            return Ok(());
        };
        // A replica whose caches have not synced, or whose essential watches fail, must not take the Lease: it would only keep
        // others from leading.
        if stop
            .run_until_cancelled(stores.wait_until_synced())
            .await
            .is_none()
        {
            return Ok(());
        }
        // A kubelet can start a replica just after the Lease was deleted, while the old leader still acts. So a replica in a pod
        // waits before it acts on a Lease that it has created. A process that is run by hand starts without that delay.
        if self.pod.exists() {
            election.mistrust_missing_lease();
        }
        let (watched, cancel) = (stores.clone(), stop.clone());
        let acquiring = AbortOnDropHandle::new(self.election.spawn(async move {
            let is_leader = election.acquire(|| watched.not_ready(READY_GRACE), &cancel).await;
            is_leader.then_some(election)
        }));
        let Some(mut election) = acquiring.await.map_err(|_| ExitReason::TaskEnded)? else {
            return Ok(());
        };
        tracing::info!("became the leader");
        let (watched, cancel, stop_work) = (stores.clone(), stop.clone(), work.clone().drop_guard());
        let deadline = self.watch_failure_deadline;
        let renewing = AbortOnDropHandle::new(self.election.spawn(async move {
            let ended = tokio::select! {
                end = election.keep_leading(|| watched.is_current(), &cancel) => match end {
                    LeadershipEnd::Cancelled => Ok(()),
                    LeadershipEnd::Lost => Err(ExitReason::LeadershipLost),
                },
                (kind, WatchFailure { lasting, cause }) = watched.watch_failed_for(deadline) => {
                    Err(ExitReason::WatchFailed { kind, lasting, cause })
                }
            };
            drop(stop_work);
            (election, ended)
        }));
        tokio::select! {
            () = reconcile(stores, controllers, work) => {}
            never = self.report_pauses() => match never {},
        }
        self.context.metrics.set_leader(false);
        let (mut election, ended) = renewing.await.map_err(|_| ExitReason::TaskEnded)?;
        // Delay the exit until kube-apiserver answers. While kube-apiserver is down, the kubelet cannot report this pod unready,
        // so the pod would stay in the webhooks' Service. A restarted process could not fill its caches either.
        if self.has_webhook && !self.shutdown.is_cancelled() {
            tracing::warn!("work has stopped; exiting once kube-apiserver answers");
            let answered = timeout(NO_RESPONSE_TIMEOUT, election.until_answered());
            self.shutdown.run_until_cancelled(answered).await;
        }
        election.release().await;
        ended
    }

    /// Logs each time that the leader pauses because it cannot renew the Lease. Clears the leader metric during the pause, so
    /// that the alert for a missing leader covers pauses too.
    async fn report_pauses(&self) -> ! {
        loop {
            self.context.metrics.set_leader(true);
            self.fence.until_closed().await;
            self.context.metrics.set_leader(false);
            tracing::warn!("work is paused: the lease was not renewed");
            self.fence.until_open().await;
            tracing::info!("work resumes: no other replica has led meanwhile");
        }
    }
}

/// Waits until the caches have synced, and then runs the controllers until cancelled.
async fn reconcile(stores: &Stores, controllers: Vec<Task>, cancel: CancellationToken) {
    tokio::select! {
        () = cancel.cancelled() => return,
        () = stores.wait_until_synced() => {}
    }
    tracing::info!("initial lists complete, controllers started");
    let tasks = controllers.into_iter().map(|run| run(cancel.clone()));
    work_queue::join_all(tasks.collect(), &cancel).await;
}

#[cfg(test)]
mod tests;
