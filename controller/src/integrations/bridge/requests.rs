//! Writes the request for an eviction that has to wait.

use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use jiff::Timestamp;
use tokio::time::{Instant, timeout_at};

use super::drains::Terms;
use super::metrics::BridgeMetrics;
use super::retries::is_recorded;
use super::review::{Answer, Review};
use super::{Bridge, Failure, PARTY, PATIENCE, later, siblings};
use crate::cache::pod::Pod;
use crate::integrations::temporary_requests::metrics::PartyMetrics;
use crate::integrations::temporary_requests::{Asked, Target};
use crate::runtime::api::Error;

/// The most time for the write of a request.
const WRITE_DEADLINE: Duration = Duration::from_secs(1);
/// The time before the deadline of a review in which nothing is written any more, to answer that it was not.
const ANSWER_TIME: Duration = Duration::from_millis(100);

impl Bridge {
    /// Creates, joins or renews the request of the pod where needed. Returns the response if that has to be tried again.
    pub(super) async fn ensure_request(
        &self,
        deadline: Instant,
        review: &Review,
        pod: &Pod,
        request: Option<&EvictionRequest>,
        terms: &Terms,
    ) -> Result<Option<(&'static str, Answer)>, Failure> {
        let now = self.context.clock.now();
        let name = format!("{}/{}", pod.namespace(), pod.name());
        let lifetime = self.options.lifetime_of(review);
        let Some(asked) = to_write(review, request, now, lifetime, terms.deadline) else {
            self.outages.over(pod.uid());
            return Ok(None);
        };
        let deleted = request.and_then(EvictionRequest::aborted_at);
        if let Some(deleted) = deleted {
            // Nobody can create the next one before it is gone, and a finalizer may hold it for ever.
            if now.duration_since(deleted) >= PATIENCE {
                return Err(Failure::Held);
            }
            let message = format!("the eviction request of pod {name} is being deleted");
            return Ok(Some(("refused", later(message))));
        }
        let is_stalled = self.stall.is_on();
        if !is_stalled && !self.writes.take(now) {
            let message = format!("too many evictions begin at a time, among them that of pod {name}");
            return Ok(Some(("throttled", later(message))));
        }
        let ended = request.filter(|request| request.is_finished());
        let target = Target::of(pod, &self.context.labels);
        let mut sibling = None;
        let write = async {
            if request.is_none_or(EvictionRequest::is_finished) && self.options.is_paced(review) {
                let sets = self.replica_sets.as_ref();
                sibling = siblings::in_progress(&self.context, &self.clients.drydock, sets, pod).await?;
            }
            match sibling {
                Some(_) => Ok(()),
                None => {
                    PARTY
                        .request(&self.clients.drydock, &target, &asked, request)
                        .await
                }
            }
        };
        let written = if is_stalled {
            drop(write);
            // The write that began the stall was waited for this long.
            Err(Error::Timeout(WRITE_DEADLINE))
        } else {
            self.write_until(deadline, write).await
        };
        if let Err(error) = self.note(written, pod.uid(), now)? {
            let message = format!("the eviction of pod {name} cannot be requested at the moment: {error}");
            return Ok(Some(("refused", later(message))));
        }
        if let Some(sibling) = sibling {
            let workload = drydock_drain::pods::workload(&pod.metadata);
            let workload = workload.map_or("a workload".to_owned(), |(kind, name)| format!("{kind} {name}"));
            let message = format!(
                "pod {name} must wait for the eviction of {sibling}: unless their node is cordoned, the pods of {workload} go one at a time"
            );
            return Ok(Some(("throttled", later(message))));
        }
        let write = match (request, ended) {
            (None, _) => "created",
            (Some(_), Some(_)) => "replaced",
            (Some(_), None) => "renewed",
        };
        self.context
            .metrics
            .of::<BridgeMetrics>()
            .count_bridge_request(write);
        if write != "renewed" {
            self.context
                .metrics
                .of::<PartyMetrics>()
                .count_evacuation(PARTY.requester);
        }
        Ok(None)
    }

    /// Writes, unless no time is left for it.
    async fn write_until(
        &self,
        deadline: Instant,
        write: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let now = Instant::now();
        let until = deadline.checked_sub(ANSWER_TIME).unwrap_or(now);
        if until <= now {
            return Err(Error::Timeout(Duration::ZERO));
        }
        let until = until.min(now + WRITE_DEADLINE);
        if let Ok(written) = timeout_at(until, write).await {
            self.stall.end();
            return written;
        }
        let waited = until.duration_since(now);
        if waited == WRITE_DEADLINE {
            self.stall.begin();
        }
        Err(Error::Timeout(waited))
    }

    /// Judges a write: done, or refused for now. While writes fail, evictions are refused for a minute, so that a moment
    /// without the server skips no interceptor; after that the webhook fails, so that nothing is held up for ever.
    fn note(
        &self,
        written: Result<(), Error>,
        uid: &str,
        now: Timestamp,
    ) -> Result<Result<(), Error>, Failure> {
        let Err(error) = written else {
            self.outages.over(uid);
            return Ok(Ok(()));
        };
        let is_answer = error.is_conflict() || error.status().is_some_and(|status| status.code == 429);
        if is_answer || self.outages.is_bearable(uid, now) {
            return Ok(Err(error));
        }
        Err(Failure::Write(error))
    }
}

/// What to record on the request if it must be created, replaced, joined, renewed or told about this caller.
pub(super) fn to_write(
    review: &Review,
    request: Option<&EvictionRequest>,
    now: Timestamp,
    lifetime: Duration,
    deadline: Option<Timestamp>,
) -> Option<Asked> {
    let mut asked = Asked::now(&review.user, now, lifetime);
    asked.grace_period_seconds = review.grace_period_seconds;
    asked.deadline = deadline;
    let mut is_current = false;
    if let Some(request) = request.filter(|request| !request.is_finished())
        && let Some(stored) = Asked::of(request, PARTY)
    {
        asked.deadline = deadline.or(stored.deadline);
        let has_entry = PARTY.is_requester(request)
            && (stored.grace_period_seconds, stored.deadline) == (asked.grace_period_seconds, asked.deadline);
        is_current = stored.is_fresh(now, lifetime) && (has_entry || PARTY.is_locked_out(request));
        asked.until = asked.until.max(stored.until);
        asked.by_name = stored.by_name;
    }
    if review.retries_by_name() && !is_recorded(&asked.by_name, &review.user) {
        asked.by_name.push(asked.user.clone());
        is_current = false;
    }
    (!is_current).then_some(asked)
}
