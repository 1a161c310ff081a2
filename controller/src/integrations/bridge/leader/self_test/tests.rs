use drydock_drain::phrases::BRIDGE_PROBE_REPLY;
use drydock_drain::text::hints::BRIDGE_PROBE_CAUSE;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::fixtures::{Received, api_double, clock_at, context, empty_stores, failure, pod, registry};
use crate::runtime::events::{EventRecorder, QueuedEvent};

const INTERVAL: Duration = Duration::from_mins(5);

fn missing(kind: &str, name: &str) -> (u16, Value) {
    failure(404, "NotFound", "not found", json!({"kind": kind, "name": name}))
}

fn plain_404() -> (u16, Value) {
    missing("pods", BRIDGE_PROBE_POD)
}

fn reply_without_warning() -> (u16, Value) {
    let details = json!({"causes": [{"reason": BRIDGE_PROBE_CAUSE}]});
    failure(404, "NotFound", "denied", details)
}

#[test]
fn only_the_plain_404_is_a_failure() {
    let ours = format!("299 - \"{BRIDGE_PROBE_REPLY}\"");
    let other = "299 - \"a policy warns\"";
    let error = |code| {
        failure(
            code,
            "Failed",
            "no",
            json!({"kind": "pods", "name": BRIDGE_PROBE_POD}),
        )
    };
    let of_other_webhook = failure(
        404,
        "NotFound",
        "admission webhook \"db.example.com\" denied the request: not found",
        json!({"kind": "pods", "name": BRIDGE_PROBE_POD}),
    );
    for ((code, body), warnings, expected) in [
        (of_other_webhook.clone(), vec![], None),
        (of_other_webhook, vec![ours.as_str()], Some(true)),
        (plain_404(), vec![], Some(false)),
        (plain_404(), vec![other], Some(false)),
        (plain_404(), vec![other, ours.as_str()], Some(true)),
        (reply_without_warning(), vec![], Some(true)),
        (missing("namespaces", "default"), vec![], None),
        (missing("namespaces", BRIDGE_PROBE_POD), vec![], None),
        ((404, json!("a proxy's page")), vec![], None),
        (error(403), vec![], None),
        (error(409), vec![], None),
        (error(429), vec![], None),
        (error(500), vec![], None),
        (error(503), vec![], None),
    ] {
        let is_reached = match ProbeResult::of(code, warnings.iter().copied(), body.to_string().as_bytes()) {
            ProbeResult::Reached => Some(true),
            ProbeResult::Bypassed => Some(false),
            ProbeResult::Unknown(_) => None,
        };
        assert_eq!(is_reached, expected, "{body} {warnings:?}");
    }
}

/// The time of each probe in seconds, and whether the self-test counts as failing after it. `results` has a character for each
/// probe: `+` for reached, `-` for bypassed, `?` for unknown.
fn timeline(results: &str, is_ready: impl Fn(u64) -> bool) -> Vec<(u64, bool)> {
    let (start, mut schedule, mut results) =
        (Instant::now(), SelfTestSchedule::new(INTERVAL), results.chars());
    let probes = (0..3600).filter_map(|second| {
        let now = start + Duration::from_secs(second);
        let probed = match schedule.is_due(is_ready(second), now).then(|| results.next())?? {
            '+' => ProbeResult::Reached,
            '-' => ProbeResult::Bypassed,
            _ => ProbeResult::Unknown(String::new()),
        };
        schedule.record(&probed, now);
        Some((second, schedule.is_failing()))
    });
    probes.collect()
}

#[tokio::test(start_paused = true)]
async fn three_failures_in_a_row_count_and_a_success_ends_them() {
    for (results, seconds, failing) in [
        ("+?+", &[300, 600, 900][..], &[][..]),
        ("--+--+", &[300, 330, 360, 660, 690, 720], &[]),
        ("----++", &[300, 330, 360, 390, 420, 720], &[360, 390]),
        ("-?-?-?+", &[300, 330, 360, 390, 420, 450, 480], &[420, 450]),
    ] {
        let expected: Vec<_> = seconds.iter().map(|at| (*at, failing.contains(at))).collect();
        assert_eq!(timeline(results, |_| true), expected, "{results}");
    }
}

#[tokio::test(start_paused = true)]
async fn probes_begin_after_five_minutes_of_unbroken_readiness() {
    assert_eq!(timeline("+", |second| second >= 40), [(340, false)]);
    assert_eq!(timeline("+", |second| second != 299), [(600, false)]);
    assert_eq!(timeline("--", |second| second < 330), [(300, false)]);
}

/// A leader whose pod is `shop/web`.
struct Scene {
    registry: Registry,
    response: watch::Sender<(u16, Value)>,
    received: Received,
    events: mpsc::Receiver<QueuedEvent>,
    cancel: CancellationToken,
}

impl Scene {
    fn start(namespace: Option<&str>) -> Self {
        let (response, latest) = watch::channel(plain_404());
        let (clients, received) = api_double(move |_| latest.borrow().clone());
        let (recorder, events) = EventRecorder::new(clock_at(0), "test");
        let mut registry = registry(&clients);
        registry.context = context(empty_stores(), clients, &clock_at(0));
        Arc::get_mut(&mut registry.context).unwrap().events = recorder;
        registry.pod = OwnPod::new(&registry.context, "shop", "web_1_0a");
        register(&mut registry, namespace.map(str::to_owned), INTERVAL);
        let cancel = CancellationToken::new();
        for task in registry.registrations.leading.drain(..) {
            tokio::spawn(task(cancel.clone()));
        }
        Self {
            registry,
            response,
            received,
            events,
            cancel,
        }
    }

    /// Waits for `seconds`, and returns how many probes have been sent in total.
    async fn probes_after(&self, seconds: u64) -> usize {
        sleep(Duration::from_secs(seconds)).await;
        self.received.lock().unwrap().len()
    }

    /// The value of an annotation of the Lease. An empty value removes the annotation.
    fn note(&self, key: &str) -> String {
        let annotations = self.registry.registrations.lease_annotations.subscribe();
        let all = annotations.borrow().clone();
        all.into_iter().find(|(one, _)| one == key).unwrap().1
    }

    /// The failure in the Lease's annotation, and whether the gauge `eviction_bridge_unreachable` is 1.
    fn reported(&self) -> (Option<BridgeFailure>, bool) {
        let note = self.note(FAILURE_ANNOTATION);
        let metrics = self.registry.context.metrics.render();
        (
            (!note.is_empty()).then(|| serde_json::from_str(&note).unwrap()),
            metrics
                .lines()
                .any(|line| line == "eviction_bridge_unreachable 1"),
        )
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_reported_until_a_success_or_the_end_of_the_term() {
    let scene = Scene::start(Some("default"));
    assert_eq!(scene.probes_after(299).await, 0);
    assert_eq!(
        (scene.probes_after(60).await, scene.reported()),
        (2, (None, false))
    );
    let noted = BridgeFailure {
        leader: "web_1_0a".to_owned(),
        namespace: "default".to_owned(),
        since: jiff::Timestamp::UNIX_EPOCH,
    };
    let failing = (Some(noted), true);
    assert_eq!((scene.probes_after(2).await, &scene.reported()), (3, &failing));
    scene
        .response
        .send_replace(failure(503, "Failed", "no", json!({})));
    assert_eq!((scene.probes_after(30).await, &scene.reported()), (4, &failing));
    assert_eq!(scene.events.len(), 1);
    scene.response.send_replace(reply_without_warning());
    assert_eq!(
        (scene.probes_after(30).await, scene.reported()),
        (5, (None, false))
    );

    scene.response.send_replace(plain_404());
    assert_eq!((scene.probes_after(360).await, scene.reported()), (8, failing));
    scene.cancel.cancel();
    assert_eq!((scene.probes_after(600).await, scene.reported().1), (8, false));
    let sent = scene.received.lock().unwrap()[0].clone();
    assert_eq!(
        sent.path,
        "/api/v1/namespaces/default/pods/drydock-doctor-probe/eviction"
    );
    assert!(sent.query.contains("dryRun=All"), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_unready_terminating_or_paused_does_not_probe() {
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    let terminating = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}, "status": ready});
    for (own, probes) in [(json!({"status": ready}), 1), (json!({}), 0), (terminating, 0)] {
        let scene = Scene::start(Some("default"));
        scene.registry.context.stores.pods.put(pod(&own));
        assert_eq!(scene.probes_after(301).await, probes, "{own}");
    }
    let (paused, blind) = (Scene::start(Some("default")), Scene::start(Some("default")));
    paused.registry.fence.close();
    let nodes = &blind.registry.context.stores.nodes;
    nodes.health().failed("forbidden (403)".to_owned());
    assert_eq!(
        (paused.probes_after(600).await, blind.probes_after(0).await),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_the_test_only_removes_the_note() {
    let scene = Scene::start(None);
    assert_eq!(
        (scene.probes_after(600).await, scene.reported()),
        (0, (None, false))
    );
    assert_eq!(scene.note(UNTESTED_ANNOTATION), "");
}

#[tokio::test(start_paused = true)]
async fn an_hour_without_a_result_is_noted_and_is_no_failure() {
    let scene = Scene::start(Some("default"));
    let denied = failure(422, "Invalid", &"denied ".repeat(1000), json!({}));
    for result in [reply_without_warning(), plain_404()] {
        scene.response.send_replace(denied.clone());
        scene.probes_after(3590).await;
        assert_eq!(scene.note(UNTESTED_ANNOTATION), "");
        scene.probes_after(20).await;
        let note: BridgeUntested = serde_json::from_str(&scene.note(UNTESTED_ANNOTATION)).unwrap();
        assert_eq!(
            (note.namespace.as_str(), note.since.as_second()),
            ("default", -3600)
        );
        assert!(note.cause.starts_with("denied") && note.cause.len() < 400);
        assert_eq!(scene.reported(), (None, false));
        scene.response.send_replace(result);
        scene.probes_after(295).await;
        assert_eq!(scene.note(UNTESTED_ANNOTATION), "");
    }
}

#[test]
fn doctor_knows_the_deadline_of_a_call_to_the_server() {
    assert_eq!(
        drydock_drain::self_test::REQUEST_DEADLINE,
        crate::runtime::api::CALL_DEADLINE
    );
}
