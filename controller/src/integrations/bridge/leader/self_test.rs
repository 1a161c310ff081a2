//! The leader's test of whether kube-apiserver reaches the bridge, our eviction webhook. The webhook fails open, so without this
//! test an unreachable bridge could go unnoticed until a drain had disrupted a workload.
//!
//! The probe is a dry run of the eviction of a pod that does not exist. The result is only reported: no drain and no readiness
//! probe depends on it.

use std::sync::Arc;
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_drain::self_test::{
    self, BridgeFailure, BridgeUntested, FAILURE_ANNOTATION, ProbeResult, UNTESTED_ANNOTATION,
};
use drydock_drain::text::hints::{BRIDGE_PROBE_POD, DOCTOR};
use drydock_machinery::excerpt::cut;
use http::header::WARNING;
use kube::Client;
use kube::api::PostParams;
use kube::client::Body;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cache::context::Context;
use crate::cache::own_pod::OwnPod;
use crate::cache::pod::Pod;
use crate::integrations::bridge::metrics::BridgeMetrics;
use crate::registry::{ReadyGrace, Registry};
use crate::runtime::api::write;
use crate::runtime::events::EventContent;
use crate::runtime::leader::LeaseAnnotations;
use crate::runtime::lease_fence::LeaseFence;

/// After how many failures in a row the bridge counts as unreachable.
const MAX_FAILURES: u8 = 3;
/// After a failure, the leader probes this many times per interval: by default every 30 s.
const RETRIES_PER_INTERVAL: u32 = 10;
/// How many times per interval the leader checks its own readiness: by default every 2 s.
const POLLS_PER_INTERVAL: u32 = 150;
/// After how many intervals without a result the leader notes that on its Lease: by default after an hour.
const MAX_INTERVALS_WITHOUT_RESULT: u32 = 12;
/// At most this many bytes of a response's message go into that note.
const MAX_CAUSE_BYTES: usize = 300;

/// When the leader probes next, and how many probes have failed. The caller passes in the time.
#[derive(Debug)]
struct SelfTestSchedule {
    interval: Duration,
    /// `None` while this replica is not ready.
    next: Option<Instant>,
    /// The failures since the last success. An unknown result neither adds to the count nor resets it.
    failures: u8,
    /// The time since the last result, as the sum of the pauses before the probes. Time in which this replica was not ready does
    /// not count.
    without_result: Duration,
}

impl SelfTestSchedule {
    const fn new(interval: Duration) -> Self {
        Self {
            interval,
            next: None,
            failures: 0,
            without_result: Duration::ZERO,
        }
    }

    /// Whether to probe now. The first probe waits until this replica has been ready for a whole interval.
    ///
    /// After a start or a change of leader, the Service and its certificate may still be settling. kube-apiserver counts each
    /// probe that it cannot deliver as a fail-open, which raises an alert.
    fn is_due(&mut self, is_ready: bool, now: Instant) -> bool {
        self.next = is_ready.then(|| self.next.unwrap_or(now + self.interval));
        self.next.is_some_and(|next| next <= now)
    }

    fn record(&mut self, probed: &ProbeResult, now: Instant) {
        self.without_result = match probed {
            ProbeResult::Unknown(_) => self.without_result + self.pause(),
            ProbeResult::Reached | ProbeResult::Bypassed => Duration::ZERO,
        };
        self.failures = match probed {
            ProbeResult::Reached => 0,
            ProbeResult::Bypassed => self.failures.saturating_add(1),
            ProbeResult::Unknown(_) => self.failures,
        };
        self.next = Some(now + self.pause());
    }

    fn pause(&self) -> Duration {
        if self.failures == 0 {
            self.interval
        } else {
            self.interval / RETRIES_PER_INTERVAL
        }
    }

    /// For how long the probes have had no result, once that is long enough to report.
    fn untested_for(&self) -> Option<Duration> {
        Some(self.without_result).filter(|time| *time / MAX_INTERVALS_WITHOUT_RESULT >= self.interval)
    }

    const fn is_failing(&self) -> bool {
        self.failures >= MAX_FAILURES
    }
}

struct SelfTest {
    context: Arc<Context>,
    /// A namespace that the webhook selects.
    namespace: String,
    pod: OwnPod,
    fence: Arc<LeaseFence>,
    grace: ReadyGrace,
    annotations: LeaseAnnotations,
}

/// Runs the self-test in the leader, if a namespace is configured. In any case, a new leader clears the notes that its
/// predecessor has recorded on the Lease.
pub(crate) fn register(registry: &mut Registry, namespace: Option<String>, interval: Duration) {
    registry.lease_annotation(FAILURE_ANNOTATION, "");
    registry.lease_annotation(UNTESTED_ANNOTATION, "");
    let Some(namespace) = namespace else { return };
    let test = SelfTest {
        context: Arc::clone(&registry.context),
        namespace,
        pod: registry.pod.clone(),
        fence: Arc::clone(&registry.fence),
        grace: registry.secure_port.ready_grace.clone(),
        annotations: registry.registrations.lease_annotations.clone(),
    };
    registry.while_leading(move |cancel| async move {
        cancel.run_until_cancelled(Box::pin(test.run(interval))).await;
        // Reset the gauge, since a former leader may keep serving its metrics for minutes.
        test.context.metrics.of::<BridgeMetrics>().set_unreachable(false);
    });
}

impl SelfTest {
    /// Probes for ever.
    async fn run(&self, interval: Duration) {
        let (mut schedule, mut failure, mut untested) = (SelfTestSchedule::new(interval), None, None);
        loop {
            if schedule.is_due(self.is_ready(), Instant::now()) {
                let probed = probe(&self.context.clients.host, &self.namespace).await;
                if let ProbeResult::Unknown(cause) = &probed {
                    let namespace = self.namespace.as_str();
                    tracing::warn!(
                        namespace,
                        cause,
                        "the self-test of the eviction bridge has no result"
                    );
                }
                schedule.record(&probed, Instant::now());
                self.report(schedule.is_failing(), &mut failure);
                self.report_untested(&probed, schedule.untested_for(), &mut untested);
            }
            sleep(interval / POLLS_PER_INTERVAL).await;
        }
    }

    /// Whether this replica leads, is ready, and is not terminating.
    fn is_ready(&self) -> bool {
        let (stores, grace) = (&self.context.stores, &self.grace);
        self.fence.is_open()
            && self.pod.is_in_service()
            && stores.not_serving(grace.get(), grace.is_server_down()).is_empty()
    }

    fn report_untested(&self, probed: &ProbeResult, time: Option<Duration>, noted: &mut Option<String>) {
        *noted = match (probed, time) {
            (ProbeResult::Unknown(cause), Some(time)) => noted.take().or_else(|| {
                let note = BridgeUntested {
                    leader: self.pod.identity().to_owned(),
                    namespace: self.namespace.clone(),
                    since: self.context.clock.now().checked_sub(time).ok()?,
                    cause: cut(cause, MAX_CAUSE_BYTES).to_string(),
                };
                Some(json!(note).to_string())
            }),
            _ => None,
        };
        self.annotations
            .set(UNTESTED_ANNOTATION, noted.clone().unwrap_or_default());
    }

    fn report(&self, is_failing: bool, noted: &mut Option<BridgeFailure>) {
        if is_failing {
            let is_new = noted.is_none();
            let failure = noted.get_or_insert_with(|| BridgeFailure {
                leader: self.pod.identity().to_owned(),
                namespace: self.namespace.clone(),
                since: self.context.clock.now(),
            });
            let cause = format!(
                "{failure} Drains by other programs get no surge or hooks. Either kube-apiserver cannot call the webhook, or \
                 the webhook's configuration is missing, out of date, or excludes that namespace. Run {DOCTOR}."
            );
            if is_new {
                tracing::error!(cause, "the self-test of the eviction bridge has failed");
            }
            // Publish after every probe. The event recorder repeats the Event only once an hour, which is how long Kubernetes
            // keeps an Event by default.
            let warning = EventContent::warning("BridgeUnreachable", "SelfTest", cause);
            self.context.events.publish(&self.pod.reference(), warning);
        } else if noted.take().is_some() {
            tracing::info!("the self-test of the eviction bridge has passed again");
        }
        let note = noted.as_ref().map(BridgeFailure::to_annotation);
        self.annotations.set(FAILURE_ANNOTATION, note.unwrap_or_default());
        self.context
            .metrics
            .of::<BridgeMetrics>()
            .set_unreachable(is_failing);
    }
}

async fn probe(host: &Client, namespace: &str) -> ProbeResult {
    let pods = Api::<Pod>::namespaced(host.clone(), namespace);
    // Ask for the dry run in the query, not in the body: the webhook's `matchConditions` check `request.dryRun`, which reflects
    // only the query.
    let dry_run = PostParams {
        dry_run: true,
        field_manager: None,
    };
    let sent = write(&pods, async {
        let request = kube::core::Request::new(pods.resource_url())
            .create_subresource(
                "eviction",
                BRIDGE_PROBE_POD,
                &dry_run,
                self_test::probe().to_string().into_bytes(),
            )
            .map_err(kube::Error::BuildRequest)?;
        let (head, body) = host.send(request.map(Body::from)).await?.into_parts();
        let body = body.collect_bytes().await?;
        let warnings = head
            .headers
            .get_all(WARNING)
            .iter()
            .filter_map(|one| one.to_str().ok());
        Ok(ProbeResult::of(head.status.as_u16(), warnings, &body))
    });
    let sent = Box::pin(sent).await;
    sent.unwrap_or_else(|error| ProbeResult::Unknown(error.cause().unwrap_or_else(|| error.to_string())))
}

#[cfg(test)]
mod tests;
