//! Runs a built-in interceptor on the interceptor SDK of `drydock_client`. The controller gives the SDK its watch of
//! EvictionRequests, its clock and its API client. That client writes only while this replica is the leader.
//!
//! A *request* is a pod's EvictionRequest. A *turn* is the time in which one interceptor is active for one request.

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::interceptor::{BoxError, Clock, Feed, Turn};
use drydock_client::reason::Reason;
use drydock_connect::objects::Api;
use drydock_drain::node_drain::deadlines::{self, GAVE_UP_ANNOTATION};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use serde_json::json;

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::runtime::api::{Error, merge_patch};
use crate::runtime::informer::Informer;

const FIRST_MESSAGE_INTERVAL: SignedDuration = SignedDuration::from_millis(500);
const MAX_MESSAGE_INTERVAL: SignedDuration = SignedDuration::from_secs(30);
/// The pauses between the retries of a rejected write in `record_give_up`.
const GIVE_UP_PAUSES: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(3),
];
const OUTAGE_RETRY_PAUSE: Duration = Duration::from_secs(3);

/// Rate-limits the status messages of one turn.
///
/// In a large workload, a message names the pod that is being waited for, and that pod changes all the time. To limit the status
/// writes, the minimum interval doubles after each message, up to `MAX_MESSAGE_INTERVAL`. A message with a different `Reason` is
/// never delayed.
#[derive(Debug, Default)]
pub(crate) struct MessageLimiter {
    reason: Option<Reason>,
    message: String,
    reported_at: Timestamp,
    interval: SignedDuration,
}

impl MessageLimiter {
    /// Reports in the request's status what the turn waits for. With a `reason`, the request gets the condition `Blocked`. If the
    /// rate limit has held the message back, returns when to call again.
    pub(crate) fn report(
        &mut self,
        turn: &Turn,
        reason: Option<Reason>,
        message: String,
    ) -> Option<Timestamp> {
        if reason == self.reason && message == self.message {
            return None;
        }
        let now = turn.now();
        if reason == self.reason && now.duration_since(self.reported_at) < self.interval {
            return self.reported_at.checked_add(self.interval).ok();
        }
        match reason {
            Some(reason) => turn.blocked(reason, &message),
            None => turn.progress(&message),
        }
        self.interval = (self.interval * 2).clamp(FIRST_MESSAGE_INTERVAL, MAX_MESSAGE_INTERVAL);
        (self.reason, self.message, self.reported_at) = (reason, message, now);
        None
    }
}

/// The turns of the interceptors that a `Feed` selects: one by its name, or all whose names have a given suffix.
#[derive(Debug)]
pub(crate) struct Turns(Feed);

impl Turns {
    /// Follows the requests in which the interceptor `name` is active.
    pub(crate) fn watch(requests: &mut Informer<EvictionRequest>, name: &str) -> Self {
        Self::of(requests, Feed::new(name))
    }

    /// Passes every change of a request to `feed`, which selects the interceptors whose turns are followed.
    pub(crate) fn of(requests: &mut Informer<EvictionRequest>, feed: Feed) -> Self {
        let turns = Self(feed.clone());
        requests.add_handler(move |change| match (&change.new, &change.old) {
            (Some(request), _) => feed.observe(request),
            (None, Some(deleted)) => feed.forget(deleted),
            (None, None) => {}
        });
        turns
    }

    /// Calls `intercept` for each turn, until this future is dropped.
    ///
    /// The watch may lag. So before any step that would be wrong for a canceled request, `intercept` must confirm that the turn
    /// has not ended. [`Turn::fence`] does that by a conditional write.
    pub(crate) async fn run<F, Fut>(&self, context: &Context, intercept: F)
    where
        F: Fn(Turn) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<String, BoxError>> + Send + 'static,
    {
        let clock = Arc::clone(&context.clock);
        let clock: Clock = Arc::new(move || clock.now());
        self.0
            .run(context.clients.drydock.clone(), Some(clock), intercept)
            .await;
    }
}

/// The cached pod of a turn. `None` if the pod is gone, or the cache is behind.
pub(crate) fn pod_of(stores: &Stores, turn: &Turn) -> Option<Arc<Pod>> {
    let pod = stores.pods.get(turn.namespace(), turn.pod_name());
    pod.filter(|pod| pod.uid() == turn.pod_uid())
}

/// Adds the interceptor to the request's annotation `gave-up`. Call this before completing a turn that has failed.
///
/// The drain history reads the annotation to report failed hooks and surges. The annotation also matters if the only requester is
/// the bridge (Drydock's eviction webhook), acting for a program that retries its evictions. After a failed turn, the pod is then
/// normally not evicted before that program's next retry.
pub(crate) async fn record_give_up(context: &Context, turn: &Turn) {
    let request = turn.request();
    let names = deadlines::with_give_up(deadlines::gave_up(&request), &turn.interceptor());
    let patch =
        json!({"metadata": {"uid": request.metadata.uid, "annotations": {GAVE_UP_ANNOTATION: names}}});
    let requests = Api::<EvictionRequest>::namespaced(context.clients.drydock.clone(), turn.namespace());
    let name = request.name_any();
    if let Err(error) = retry_write(|| Box::pin(merge_patch(&requests, &name, &patch))).await {
        tracing::warn!(namespace = turn.namespace(), pod = turn.pod_name(), %error, "cannot record that an interceptor gave up");
    }
}

/// Retries a write a few times if the server rejects it. Returns `Ok` if the object no longer exists.
///
/// During an outage or throttling, retries without a limit. Otherwise the turn would complete after the outage, and its failure
/// would not be recorded.
async fn retry_write<T, F: Future<Output = Result<T, Error>>>(write: impl Fn() -> F) -> Result<(), Error> {
    let mut pauses = GIVE_UP_PAUSES.into_iter();
    loop {
        let pause = match write().await {
            Err(error)
                if error
                    .status()
                    .is_none_or(|status| matches!(status.code, 429 | 502..=504)) =>
            {
                OUTAGE_RETRY_PAUSE
            }
            Err(error) if !error.is_not_found() => pauses.next().ok_or(error)?,
            _ => return Ok(()),
        };
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_give_up_is_recorded_after_an_outage_but_not_against_rejections() {
        let start = tokio::time::Instant::now();
        let fails_for_a_minute = |error| ready((start.elapsed().as_secs() >= 60).then_some(()).ok_or(error));
        retry_write(|| fails_for_a_minute(Error::Status(Box::default())))
            .await
            .unwrap_err();
        let unavailable = || Error::Status(crate::fixtures::typed(json!({"code": 503})));
        tokio::try_join!(
            retry_write(|| fails_for_a_minute(Error::Timeout(Duration::ZERO))),
            retry_write(|| fails_for_a_minute(unavailable()))
        )
        .unwrap();
    }
}
