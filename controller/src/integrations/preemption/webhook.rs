//! The validating webhook on the scheduler's deletions of preempted pods (*victims*). It rejects a deletion with 429 while the
//! victim's interceptors run, for at most as long as the pod that needs the capacity (the *preemptor*) may wait.
//!
//! A *review* is one call of this webhook, and a *request* is the victim's EvictionRequest. If an API call fails, the webhook
//! allows the deletion. The exception is a write that fails because the request has changed: that write is retried.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::requests::preemption::Preemption;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::decide::{Decision, PreemptionVerdict, VictimDeletion, decide, retry_after};
use super::waits::{PreemptorWaits, REQUESTER, record};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod::pod_condition::PodCondition;
use crate::integrations::admission::{PodReview, WebhookEndpoint, allowed};
use crate::integrations::lookup::InterceptorFinder;
use crate::integrations::temporary_requests::PodToRequest;
use crate::runtime::api::{Clients, call};
use crate::runtime::metrics::LabeledCounter;

const REVIEWS: LabeledCounter<1> = LabeledCounter::new(
    "drydock_controller_preemption_reviews",
    "Reviews of the scheduler's pod deletions by outcome",
    ["outcome"],
);

/// How long a review waits for the preemptor's nomination. A scheduler that preempts synchronously writes the nomination only
/// after the deletion, and so is delayed by this long.
const NOMINATION_TIMEOUT: Duration = Duration::from_secs(1);
/// If other pods are in the scheduler's queue, how long a review waits for the scheduler to try one of them. A scheduler that
/// tries none counts as stalled by this deletion, and the webhook allows the deletion. This is also how long a review retries a
/// write that has conflicted.
const STALL_TIMEOUT: Duration = Duration::from_millis(1400);
const POLL: Duration = Duration::from_millis(20);
/// The time limit of a review, from its arrival. It leaves time to send the response.
const REVIEW_TIMEOUT: Duration = Duration::from_millis(1700);
/// The first minor release of Kubernetes whose scheduler can wait for a victim. In 1.32 all scheduling would stop meanwhile, and
/// in 1.33 and 1.34 the preemptor could be retried and choose further victims.
const FIRST_MINOR: u32 = 35;
const VERSION_INTERVAL: Duration = Duration::from_mins(5);
const VERSION_RETRY: Duration = Duration::from_secs(2);

/// The outcome under which the metrics count the review, and the `AdmissionResponse`.
type Answer = (&'static str, Value);

#[derive(Debug)]
pub(super) struct Webhook {
    pub(super) endpoint: WebhookEndpoint,
    pub(super) context: Arc<Context>,
    /// Clients that also work in a replica that is not the leader.
    pub(super) clients: Clients,
    pub(super) lookup: InterceptorFinder,
    pub(super) waits: Arc<PreemptorWaits>,
    /// Whether this release of Kubernetes lets a preemptor wait. Set by [`check_version`].
    pub(super) can_wait: Arc<AtomicBool>,
}

impl Webhook {
    pub(super) async fn answer(&self, review: PodReview) -> Value {
        let began = Instant::now();
        let answered = timeout_at(began + REVIEW_TIMEOUT, Box::pin(self.review(&review, began))).await;
        let (outcome, response) = answered.unwrap_or_else(|_| {
            tracing::warn!(
                pod = review.pod.name(),
                "a preemption was not reviewed in time, and goes on"
            );
            ("failed", allowed())
        });
        self.context.metrics.counter(&REVIEWS, [outcome]).inc();
        response
    }

    async fn review(&self, review: &PodReview, began: Instant) -> Answer {
        let (stores, sent, arrived) = (&self.context.stores, &review.pod, self.context.clock.now());
        if !self.can_wait.load(Ordering::Relaxed) {
            return ("unsupported", allowed());
        }
        if review.is_dry_run {
            return ("dry_run", allowed());
        }
        if !stores.unsynced().is_empty() {
            return ("failed", allowed());
        }
        // Protect a new pod that has the name of an earlier victim, as in a StatefulSet. The scheduler deletes by name, so its
        // retry would hit that new pod.
        if !has_disruption_target(sent)
            && let Some(preemption) = self.waits.of_predecessor(sent, arrived)
        {
            return ("successor", self.spare_successor(&preemption));
        }
        let mut first_wait = None;
        loop {
            let pod = stores.pods.get(sent.namespace(), sent.name());
            let Some(pod) = pod.filter(|pod| pod.uid() == sent.uid()) else {
                return ("no_interceptors", allowed());
            };
            let request = stores.request_of(&pod);
            if !self.has_pending_interceptors(&pod, request.as_deref()).await {
                return ("no_interceptors", allowed());
            }
            let recorded = request.as_deref().and_then(Preemption::of);
            let deletion = VictimDeletion {
                arrived,
                has_disruption_target: has_disruption_target(&pod),
                recorded: recorded.as_ref(),
                nominees: &self.waits.nominees(&pod),
            };
            let now = self.context.clock.now();
            let Decision { verdict, is_final } = decide(&deletion, now);
            // Measure a stall of the scheduler from the first `Wait` verdict on. By then the cache shows the victim's
            // `DisruptionTarget` condition, and so also everything that the scheduler did before it set that condition.
            let is_stalled = matches!(&verdict, PreemptionVerdict::Wait(one) if self.is_stalled(one, *first_wait.get_or_insert(now)));
            let timeout = match (is_stalled, is_final) {
                (true, _) => STALL_TIMEOUT,
                (false, false) => NOMINATION_TIMEOUT,
                (false, true) => Duration::ZERO,
            };
            if began.elapsed() >= timeout {
                let preemption = match verdict {
                    PreemptionVerdict::Wait(_) if is_stalled => return ("scheduler_stalled", allowed()),
                    PreemptionVerdict::Allow(outcome) => return (outcome, allowed()),
                    PreemptionVerdict::Spare => {
                        return (
                            "spared",
                            not_found("the preemptor no longer needs this pod's node"),
                        );
                    }
                    PreemptionVerdict::Wait(preemption) => preemption,
                };
                if let Some(answer) = self.wait(&pod, request.as_deref(), &preemption).await {
                    return answer;
                }
                // The write to the request has failed, probably because the request has changed. Loop again while there is time.
                // If this were left to the scheduler's next DELETE, the preemptor's nomination could by then be too old to be
                // matched with this victim.
                if began.elapsed() >= STALL_TIMEOUT {
                    return ("waiting", retry("the pod's eviction request has changed", 1));
                }
            }
            sleep(POLL).await;
        }
    }

    /// Rejects a repeated DELETE that would hit a new pod with the victim's name.
    ///
    /// Responds with 409 instead of 404 while the preemptor is still nominated. The scheduler checks by name whether its victim
    /// is gone, and can take the new pod for the victim. It then keeps the preemptor waiting for up to five minutes. An error
    /// other than 404 makes the scheduler retry the preemptor at once.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/preemption/executor.go>
    fn spare_successor(&self, preemption: &Preemption) -> Value {
        let message = "the preempted pod of this name is gone";
        if self.waits.preemptor(preemption).is_some() {
            denied(409, "Conflict", message)
        } else {
            not_found(message)
        }
    }

    fn is_stalled(&self, preemption: &Preemption, since: Timestamp) -> bool {
        let preemptor = self.waits.preemptor(preemption);
        preemptor.is_some_and(|preemptor| self.waits.is_stalled(&preemptor, since))
    }

    async fn has_pending_interceptors(&self, pod: &Pod, request: Option<&EvictionRequest>) -> bool {
        if pod.is_terminating() || pod.is_terminal() || pod.is_mirror() || pod.group_name().is_some() {
            return false;
        }
        let status = request.and_then(|request| request.status.as_ref());
        if let Some(status) = status.filter(|one| !one.is_finished() && !one.target_interceptors.is_empty()) {
            return status.pending_interceptors().any(is_application_interceptor);
        }
        let found = self
            .lookup
            .has_application_interceptors(&self.context.stores, &self.clients.host, pod);
        // If the pod's interceptors are unknown (`None`), assume that it has one. A wrong guess delays the preemptor only until
        // its deadline.
        found.await.is_ok_and(|found| found != Some(false))
    }

    /// Records the preemption on the victim's request, and tells the scheduler to retry.
    ///
    /// Returns `None` if the write fails as a conflict or as invalid, which suggests that the cached request is outdated. After
    /// any other failure of the write, allows the deletion.
    async fn wait(
        &self,
        pod: &Pod,
        request: Option<&EvictionRequest>,
        preemption: &Preemption,
    ) -> Option<Answer> {
        let is_recorded = request.is_some_and(|request| {
            !request.is_finished()
                && (REQUESTER.is_requester(request) || REQUESTER.is_locked_out(request))
                && Preemption::of(request).as_ref() == Some(preemption)
        });
        let message = format!(
            "the pod's interceptors run until {} at the latest; {} waits",
            preemption.deadline,
            preemption.preemptor()
        );
        if !is_recorded {
            let target = PodToRequest::of(&pod.metadata, &self.context.labels);
            match record(&self.clients.drydock, &target, preemption, request).await {
                Ok(()) => {}
                Err(error) if error.is_conflict() || error.is_invalid() => return None,
                Err(error) => {
                    tracing::warn!(pod = pod.name(), %error, "cannot request the eviction of a preempted pod, which is deleted now");
                    return Some(("failed", allowed()));
                }
            }
        }
        let seconds = retry_after(preemption, self.context.clock.now());
        let outcome = if is_recorded { "waiting" } else { "requested" };
        Some((outcome, retry(&message, seconds)))
    }
}

fn has_disruption_target(pod: &Pod) -> bool {
    pod.status.conditions.iter().any(PodCondition::is_preempted)
}

fn retry(message: &str, seconds: i64) -> Value {
    json!({"allowed": false, "status": {
        "status": "Failure", "code": 429, "reason": "TooManyRequests", "message": message,
        "details": {"retryAfterSeconds": seconds},
    }})
}

/// Denies with 404. The scheduler concludes that the victim is gone, and does not retry.
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/scheduler/framework/preemption/preemption.go#L191-L198>
fn not_found(message: &str) -> Value {
    denied(404, "NotFound", message)
}

fn denied(code: u16, reason: &str, message: &str) -> Value {
    json!({"allowed": false, "status": {"status": "Failure", "code": code, "reason": reason, "message": message}})
}

/// Keeps `can_wait` up to date with the release of Kubernetes. It never returns.
pub(super) async fn check_version(clients: Clients, can_wait: Arc<AtomicBool>) {
    let mut known = None;
    loop {
        let Ok(version) = call(clients.host.apiserver_version()).await else {
            sleep(VERSION_RETRY).await;
            continue;
        };
        let is_supported = is_supported(version.emulation_minor.as_ref().unwrap_or(&version.minor));
        can_wait.store(is_supported, Ordering::Relaxed);
        if known.replace(is_supported) != Some(is_supported) && !is_supported {
            tracing::warn!(
                version.git_version,
                "preemptors do not wait for interceptors before Kubernetes 1.{FIRST_MINOR}"
            );
        }
        sleep(VERSION_INTERVAL).await;
    }
}

/// Whether this minor release of Kubernetes lets a preemptor wait. Managed clusters append a plus sign, as in `35+`.
fn is_supported(minor: &str) -> bool {
    minor
        .trim_end_matches('+')
        .parse()
        .is_ok_and(|minor: u32| minor >= FIRST_MINOR)
}

#[cfg(test)]
mod tests {
    use super::is_supported;

    #[test]
    fn only_known_releases_from_1_35_on_wait() {
        assert_eq!(
            ["32", "34+", "35", "37+", ""].map(is_supported),
            [false, false, true, true, false]
        );
    }
}
