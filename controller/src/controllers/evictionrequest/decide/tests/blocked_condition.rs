//! Tests the condition `Blocked` of an EvictionRequest: before its first interceptor, while one is active, and after the
//! eviction.

use std::assert_matches;

use super::*;

fn blocked_reason(step: &Step) -> Option<Reason> {
    match step {
        Step::RecordBlocked(BlockedUpdate::Set(blocked)) => Some(blocked.reason),
        _ => None,
    }
}

fn stored(reason: &str, seconds_ago: i64) -> StoredCondition {
    StoredCondition {
        reason: reason.to_owned(),
        message: "why".to_owned(),
        since: ago(seconds_ago),
    }
}

fn ordered(request: &Request, order: &Result<InterceptorOrder, OrderError>) -> Decision {
    decide(
        &Snapshot {
            order: Some(order),
            ..snapshot(request, &present())
        },
        DAY,
    )
}

#[test]
fn an_unreadable_annotation_holds_the_pod_for_one_heartbeat_deadline() {
    let faults = vec!["typo".to_owned()];
    let misspelled = Ok(InterceptorOrder {
        unreadable: faults.clone(),
        ..order().unwrap()
    });
    let since = |seconds| Request {
        blocked: Some(stored("InterceptorAnnotation", seconds)),
        ..fresh()
    };
    for (request, left) in [(fresh(), 1200), (since(1199), 1)] {
        let decision = ordered(&request, &misspelled);
        assert_eq!(
            (blocked_reason(&decision.step), decision.next),
            (Some(Reason::InterceptorAnnotation), in_seconds(left))
        );
    }
    let expired = ordered(&since(1200), &misspelled);
    assert_matches!(expired.step, Step::Initialize { .. });
    assert_eq!(expired.warnings, [RequestWarning::FaultyDeclarations(faults)]);
    assert_eq!(ordered(&since(1), &order()).step, expired.step);
    assert!(finishes(
        &decided(&since(1), &absent(), None).step,
        FinishReason::PodDeleted
    ));
}

#[test]
fn a_new_request_waits_for_its_group_to_be_read() {
    let aged = |seconds| Request {
        created_at: ago(seconds),
        ..fresh()
    };
    let grouped = Target::Present(TargetPod {
        disruption: PodGroupDisruption::Unknown("forbidden".to_owned()),
        ..pod()
    });
    check(&aged(29), &grouped, &Step::Wait, in_seconds(1));
    assert_eq!(
        blocked_reason(&decided(&aged(30), &grouped, None).step),
        Some(Reason::EvictionFailed)
    );
}

#[test]
fn an_interceptor_can_report_any_reason_but_those_that_are_reserved() {
    for (reason, expected) in [
        ("ReplacementNotReady", "ReplacementNotReady"),
        ("NoShardTarget", "NoShardTarget"),
        ("Restored", "InterceptorBlocked"),
        ("OwnPod", "InterceptorBlocked"),
        ("No,Target", "InterceptorBlocked"),
    ] {
        let mut request = Request {
            interceptor_blocked: Some(stored(reason, 1)),
            ..request(Some(0))
        };
        let written = match decided(&request, &present(), None).step {
            Step::RecordBlocked(BlockedUpdate::Set(known)) => super::stored(&known),
            Step::RecordBlocked(BlockedUpdate::Copy(own)) => own,
            other => panic!("{other:?}"),
        };
        assert_eq!(written, stored(expected, 1));
        request.blocked = Some(written);
        check(&request, &present(), &Step::Wait, None);
    }
}

#[test]
fn a_pod_that_outlives_its_grace_period_is_stuck() {
    let ended = |seconds| {
        let deletion = PodDeletion {
            ends_at: ago(seconds),
            ..PodDeletion::default()
        };
        Target::Present(TargetPod {
            deletion: Some(deletion),
            ..pod()
        })
    };
    for request in [request(Some(0)), request(Some(2))] {
        check(&request, &ended(29), &Step::Wait, in_seconds(1));
        assert_eq!(
            blocked_reason(&decided(&request, &ended(30), None).step),
            Some(Reason::StuckTerminating)
        );
    }
}
