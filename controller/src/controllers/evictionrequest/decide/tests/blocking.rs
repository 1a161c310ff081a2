//! Tests that only the deadline of a requester other than the bridge skips an interceptor with `onFailure: Block`.

use super::*;

pub(super) fn held_by(name: &str) -> Target {
    Target::Present(TargetPod {
        blocking: vec![name.to_owned()],
        ..pod()
    })
}

/// The request with a drainer's deadline that has passed.
fn overdue(request: Request) -> Request {
    Request {
        deadline: Some(ago(5)),
        ..request
    }
}

#[test]
fn a_drainers_deadline_skips_to_the_blocking_interceptor_and_beyond_it_once_it_has_completed() {
    let target = |request: &Request, blocking| match decided(request, &held_by(blocking), None).step {
        Step::Activate { index, .. } => Some(index),
        _ => None,
    };
    let at_work = |index| {
        overdue(with(request(Some(index)), index, |one| {
            one.heartbeat_at = Some(ago(1));
        }))
    };
    assert_eq!(target(&at_work(0), "b.example.com"), Some(1));
    assert_eq!(target(&at_work(1), "b.example.com"), None);
    assert_eq!(target(&at_work(0), "a.example.com"), None);
    let done = with(at_work(0), 0, |one| one.completed_at = Some(ago(0)));
    assert_eq!(target(&done, "a.example.com"), Some(2));
    let overruled = Request {
        blocking_deadline: Some(ago(5)),
        ..at_work(0)
    };
    assert_eq!(target(&overruled, "a.example.com"), Some(2));
}

#[test]
fn a_request_that_starts_after_a_drainers_deadline_has_only_its_blocking_interceptors() {
    let (a, b) = ("a.example.com", "b.example.com");
    for (request, names, expected) in [
        (
            overdue(fresh()),
            vec![a, b, IMPERATIVE_EVICTION],
            vec![b, IMPERATIVE_EVICTION],
        ),
        // The DaemonSet interceptor evicts the pod, so it must not come first.
        (
            fresh(),
            vec![DAEMON_SET_INTERCEPTOR, a, b, IMPERATIVE_EVICTION],
            vec![b, DAEMON_SET_INTERCEPTOR, a, IMPERATIVE_EVICTION],
        ),
    ] {
        let order = Ok(InterceptorOrder {
            names: names.into_iter().map(str::to_owned).collect(),
            ..InterceptorOrder::default()
        });
        let target = held_by(b);
        let step = decide(
            &Snapshot {
                order: Some(&order),
                ..snapshot(&request, &target)
            },
            DAY,
        )
        .step;
        assert_matches!(step, Step::Initialize { names, evict: false } if names == expected);
    }
}

#[test]
fn a_request_that_has_missed_a_blocking_interceptor_is_replaced() {
    let missed = Request {
        missed: Some("a.example.com".to_owned()),
        ..request(Some(2))
    };
    let decision = decided(&missed, &held_by("a.example.com"), None);
    assert_eq!(decision.step, Step::DeleteRequest);
    assert_eq!(
        decision.warnings,
        [RequestWarning::Missed("a.example.com".to_owned())]
    );
}
