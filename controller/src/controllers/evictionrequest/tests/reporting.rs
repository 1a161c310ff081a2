//! Tests what the log, the Events and the metrics say about an EvictionRequest.

use drydock_client::evictionhook::interceptor_name;
use drydock_client::evictionrequest::DEPLOYMENT_INTERCEPTOR;

use super::*;
use crate::controllers::evictionrequest::announcements::Announcer;
use crate::controllers::evictionrequest::metrics::counts;
use crate::fixtures::log::Log;
use crate::last_checks::ResumedWait;
use crate::runtime::events::{EventContent, EventRecorder, QueuedEvent};
use crate::runtime::metrics::Metrics;

/// A context with these pods, and the Events that it publishes.
fn recording(pods: Vec<Pod>) -> (Context, tokio::sync::mpsc::Receiver<QueuedEvent>) {
    let stores = Stores {
        pods: Store::synced_with(pods),
        ..empty_stores()
    };
    let mut context = Arc::into_inner(context(stores, api_double(|_| accepted()).0, &clock_at(0))).unwrap();
    let (events, queued) = EventRecorder::new(clock_at(0), "test");
    context.events = events;
    (context, queued)
}

#[tokio::test]
async fn hours_of_rejected_evictions_are_one_line_and_the_eviction_is_another() {
    let log = Log::capture();
    let scenario = Scenario::with(&json!({}), vec![pod()], vec![budget("db", 0)], |clock| {
        if clock.now().as_second() < 1_020_000 {
            blocked_by_budget()
        } else {
            accepted()
        }
    });
    for _ in 0..4 {
        scenario.reconcile().await;
        scenario.clock.advance(Duration::from_hours(2));
    }
    assert_eq!(evictions(&scenario), 4);
    let lines = log.take();
    let subject = r#"namespace="shop" pod="web" node="one" requester="a.example.com""#;
    assert_eq!(
        lines
            .iter()
            .map(|line| line.split(" note=").next().unwrap())
            .collect::<Vec<_>>(),
        [
            format!(r#"WARN Evict reason="EvictionBlocked" {subject}"#),
            format!(r#"INFO Evict reason="Evicted" {subject}"#)
        ]
    );
}

#[tokio::test]
async fn each_request_has_one_line_while_events_are_rate_limited() {
    let (log, (context, events)) = (Log::capture(), recording(Vec::new()));
    let (mut request, pod) = (cached(&request(&json!({}))), pod());
    for serial in (0..300).chain(0..300) {
        request.metadata.uid = Some(serial.to_string());
        let announcer = Announcer {
            context: &context,
            request: &request,
            pod: Some(&pod),
        };
        announcer.log_and_publish(&EventContent::normal("Evicted", "Evict", "Evicted."));
    }
    assert_eq!((log.take().len(), events.len()), (300, 100));
}

#[tokio::test]
async fn a_block_warns_on_the_request_and_the_pod_unless_a_replacement_is_only_slow() {
    let waiting = |name: &str, reason: &str| {
        let status =
            json!({"phase": "Pending", "containerStatuses": [{"state": {"waiting": {"reason": reason}}}]});
        fixtures::pod(&json!({"metadata": {"name": name, "uid": name}, "status": status}))
    };
    let pods = vec![
        waiting("slow", "ContainerCreating"),
        waiting("crashing", "CrashLoopBackOff"),
        waiting("imageless", "ImagePullBackOff"),
    ];
    let (request, pod) = (cached(&request(&json!({}))), pod());
    for (reason, awaited, warnings) in [
        (Reason::ReplacementNotReady, "slow", 0),
        (Reason::ReplacementNotReady, "crashing", 2),
        (Reason::ReplacementNotReady, "imageless", 2),
        (Reason::ReplacementUnschedulable, "slow", 2),
        (Reason::HookFailed, "slow", 2),
        (Reason::Finalizers, "slow", 2),
    ] {
        let (context, events) = recording(pods.clone());
        let message = format!("Waiting for the replacement {awaited} to become ready.");
        let step = Step::RecordBlocked(BlockedUpdate::Set(Blocked {
            reason,
            message,
            since: context.clock.now(),
        }));
        Announcer {
            context: &context,
            request: &request,
            pod: Some(&pod),
        }
        .step(&step, "");
        assert_eq!(events.len(), warnings, "{reason} {awaited}");
    }
}

#[tokio::test]
async fn a_block_whose_message_keeps_changing_warns_once_for_each_object_and_reason() {
    let (context, events) = recording(Vec::new());
    let (request, pod) = (cached(&request(&json!({}))), pod());
    let announcer = Announcer {
        context: &context,
        request: &request,
        pod: Some(&pod),
    };
    for (reason, total) in [
        (Reason::HookSlot, 2),
        (Reason::HookFailed, 4),
        (Reason::HookSlot, 4),
    ] {
        for ahead in 0..11 {
            announcer.report_blocked(reason, &format!("Waiting for db-{ahead}."));
        }
        assert_eq!(events.len(), total, "{reason}");
    }
}

#[test]
fn a_node_counts_every_unfinished_request_except_in_a_running_wait() {
    let hook = |action: &str| {
        typed(json!({"metadata": {"name": action, "namespace": "shop"}, "spec": {action: {}}}))
    };
    let (wait, job) = (interceptor_name("wait"), interceptor_name("job"));
    let resumed = EvictionBlocker::ResumedWait(ResumedWait {
        hook: "wait".to_owned(),
        state: "Waiting.".to_owned(),
        has_failed: false,
        blocks: false,
    })
    .to_string();
    for (active, message, condition, is_counted) in [
        (wait.as_str(), "", "Other", false),
        (wait.as_str(), "", "Blocked", true),
        // A request in a Job hook is counted even if it is not `Blocked`, because each retry of a failing Job clears that
        // condition.
        (job.as_str(), "", "Other", true),
        (job.as_str(), "", "Blocked", true),
        (DEPLOYMENT_INTERCEPTOR, "", "Other", true),
        (IMPERATIVE_EVICTION, resumed.as_str(), "Other", false),
        (IMPERATIVE_EVICTION, resumed.as_str(), "Blocked", true),
        (IMPERATIVE_EVICTION, "", "Canceled", false),
    ] {
        let status = json!({
            "activeInterceptors": [active], "processedInterceptors": [wait], "interceptors": [{"name": active, "message": message}],
            "conditions": [{"type": condition, "status": "True", "reason": "R", "message": "", "lastTransitionTime": "1970-01-01T00:00:01Z"}],
        });
        let stores = Stores {
            requests: Store::synced_with(vec![cached(&request(&status))]),
            pods: Store::synced_with(vec![pod()]),
            hooks: Store::synced_with(vec![hook("wait"), hook("job")]),
            ..empty_stores()
        };
        let metrics = Metrics::default();
        metrics.add_counts(move || counts(&stores));
        let sample = r#"evictionrequest_controller_unfinished_requests{node="one"} 1"#;
        assert_eq!(metrics.render().contains(sample), is_counted, "{status}");
    }
}
