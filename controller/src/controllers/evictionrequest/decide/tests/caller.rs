//! Tests the steps that wait for a retry by the *caller*: the program whose eviction call the bridge (our webhook) has rejected.

use std::assert_matches;

use super::super::super::snapshot::CallerDependency;
use super::*;

fn after_failure(request: Request) -> Request {
    let caller = CallerDependency {
        is_awaited: true,
        evicts: true,
        gave_up_annotation: None,
    };
    Request { caller, ..request }
}

#[test]
fn after_a_failure_no_interceptor_starts_and_nothing_is_evicted_until_the_caller_asks() {
    let completed = |index| with(request(Some(index)), index, |one| one.completed_at = Some(ago(1)));
    check(&after_failure(completed(0)), &present(), &Step::Wait, None);
    let last = Step::Activate {
        index: 2,
        reason: Some(ActivationReason::PreviousCompleted),
        evict: false,
    };
    check(&after_failure(completed(1)), &present(), &last, None);
    check(&after_failure(request(Some(2))), &present(), &Step::Wait, None);
}

#[test]
fn a_silent_interceptor_is_recorded_as_failed_before_it_is_skipped() {
    let mut silent = with(request(Some(1)), 1, |one| one.activated_at = Some(ago(9000)));
    silent.caller.gave_up_annotation = Some("b.example.com".to_owned());
    let record = Step::CopyLabels {
        labels: LabelChanges::new(),
        annotations: [(GAVE_UP_ANNOTATION.to_owned(), "b.example.com".to_owned())].into(),
    };
    check(&silent, &present(), &record, None);
    let skipped = decided(&after_failure(silent), &present(), None).step;
    assert_matches!(skipped, Step::Activate { evict: false, .. });
}
