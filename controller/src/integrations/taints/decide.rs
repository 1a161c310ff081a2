//! Decides when to request the eviction of a pod on a node with a `NoExecute` taint, and with which deadline. Pure functions.
//!
//! A *request* is a pod's EvictionRequest. A *notice* is the time for which the pod tolerates the taint.

use drydock_client::evictionrequest::{EvictionRequest, TAINT_REQUESTER};
use drydock_drain::placement::matches_taint;
use drydock_drain::pods::returned_pods::was_evicted_long_ago;
use drydock_drain::requests::request_labels::TAINTS_MANAGER;
use drydock_drain::requests::taints::{TAINT_ANNOTATION, no_execute};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Taint};

use crate::cache::pod::Pod;
use crate::integrations::temporary_requests::{EvictionAttempt, ExpiringRequester};

pub(super) const REQUESTER: ExpiringRequester = ExpiringRequester {
    name: TAINT_REQUESTER,
    manager: TAINTS_MANAGER,
    annotation: TAINT_ANNOTATION,
};

/// For a pod that was bound after the taint appeared: the longest time between its request and its expected deletion.
///
/// Such a pod gets its request only in the last quarter of its toleration time. Its replacement may land on the same node again,
/// so immediate requests would evict one replacement after the other.
const LONGEST_LATE_NOTICE: SignedDuration = SignedDuration::from_mins(5);

/// A node's taint whose key is listed in `--notice-taints`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SeenTaint {
    taint: Taint,
    /// When this process first saw the taint. Kubernetes also counts a toleration from when it first sees the taint, and ignores
    /// `timeAdded`.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/tainteviction/taint_eviction.go#L480-L481>
    since: Timestamp,
    /// Whether the node already had the taint when this process first saw the node, so that the taint may be older than `since`.
    may_be_older: bool,
}

/// The node's `NoExecute` taints that have one of `keys`. `before` is the previous result for the node, or `None` if this process
/// sees the node for the first time.
pub(super) fn observe_taints(
    keys: &[String],
    before: Option<&[SeenTaint]>,
    node: &Node,
    now: Timestamp,
) -> Vec<SeenTaint> {
    // Round down to whole seconds, the precision in which a request stores its deadline.
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let taints = no_execute(node).filter(|taint| keys.contains(&taint.key));
    let seen = taints.map(|taint| {
        let known = before
            .into_iter()
            .flatten()
            .find(|one| one.taint.key == taint.key);
        SeenTaint {
            taint: taint.clone(),
            since: known.map_or(now, |known| known.since),
            may_be_older: known.map_or(before.is_none(), |known| known.may_be_older),
        }
    });
    seen.collect()
}

/// The time that a pod has left on its node because of a taint.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TaintNotice {
    seen: SeenTaint,
    /// When to request the pod's eviction.
    from: Timestamp,
    /// When Kubernetes is expected to delete the pod.
    deadline: Timestamp,
}

/// The notice that these taints give the pod. `None` if the pod tolerates none of them with a positive `tolerationSeconds`.
pub(super) fn notice(pod: &Pod, taints: &[SeenTaint]) -> Option<TaintNotice> {
    let notices = taints.iter().filter_map(|seen| {
        // As in Kubernetes, the first matching toleration counts.
        let mut tolerations = pod.spec.tolerations.iter();
        let toleration = tolerations.find(|one| matches_taint(one, &seen.taint))?;
        let time = SignedDuration::from_secs(toleration.toleration_seconds.filter(|seconds| *seconds > 0)?);
        let start = pod.bound_at.map_or(seen.since, |bound| bound.max(seen.since));
        let deadline = start.checked_add(time).ok()?;
        let from = if start > seen.since {
            deadline.checked_sub((time / 4).min(LONGEST_LATE_NOTICE)).ok()?
        } else {
            start
        };
        let seen = seen.clone();
        Some((start, TaintNotice { seen, from, deadline }))
    });
    // Use the timer that started first: once Kubernetes has started a pod's timer, a further taint that the pod tolerates does
    // not shorten it.
    // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/tainteviction/taint_eviction.go#L482-L487>
    let first = notices.min_by_key(|(start, notice)| (*start, notice.deadline));
    first.map(|(_, notice)| notice)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Do nothing until the next change, or until this time.
    Wait(Option<Timestamp>),
    /// Create or join the pod's request, if the pod has an interceptor that comes with its application, such as a hook.
    Join(EvictionAttempt),
    /// Change or clear the deadline that this requester has set in the pod's request.
    Update(EvictionAttempt),
    Withdraw,
}

pub(super) fn decide(
    notice: Option<&TaintNotice>,
    request: Option<&EvictionRequest>,
    now: Timestamp,
) -> Step {
    if request.is_some_and(|request| request.metadata.deletion_timestamp.is_some()) {
        return Step::Wait(None);
    }
    let joined = request.filter(|request| !request.is_finished() && REQUESTER.is_requester(request));
    let stored = joined.and_then(|request| REQUESTER.recorded_attempt(request));
    let asked = |notice: &TaintNotice, deadline| EvictionAttempt {
        deadline: Some(deadline),
        ..EvictionAttempt::until(&notice.seen.taint.key, deadline)
    };
    let (wanted, stored) = match (notice, stored) {
        (Some(notice), Some(stored)) => {
            let wanted = asked(notice, notice.deadline);
            // If the taint may be older than this process knows, keep a stored deadline that is earlier. A previous process may
            // have seen the taint appear, and so known its real age.
            let earlier = stored
                .deadline
                .filter(|_| notice.seen.may_be_older && stored.user == wanted.user);
            (
                earlier.map_or(wanted, |at| asked(notice, at.min(notice.deadline))),
                stored,
            )
        }
        // The pod has no notice any more, for example because the taint is gone. But the request's cancellation is forbidden, so
        // this requester cannot withdraw. Clear the requester's deadline instead, so that the interceptors are not cut short.
        (None, Some(stored)) if joined.is_some_and(EvictionRequest::is_cancellation_forbidden) => {
            let wanted = EvictionAttempt {
                deadline: None,
                ..stored.clone()
            };
            (wanted, stored)
        }
        (None, Some(_)) => return Step::Withdraw,
        (Some(notice), None) if now < notice.from => return Step::Wait(Some(notice.from)),
        (Some(notice), None) if now < notice.deadline && request.is_none_or(|one| can_join(one, now)) => {
            return Step::Join(asked(notice, notice.deadline));
        }
        (_, None) => return Step::Wait(None),
    };
    if wanted == stored {
        Step::Wait(None)
    } else {
        Step::Update(wanted)
    }
}

/// Whether [`REQUESTER`] can join this request, or replace it with a new one.
///
/// A request that was canceled while it listed `REQUESTER` is not replaced, because a new request would be canceled too. Any
/// other canceled request is replaced. So is a request that ended as `Evicted` long ago although its pod is still there.
fn can_join(request: &EvictionRequest, now: Timestamp) -> bool {
    let has_failed = request.is_finished() && REQUESTER.is_requester(request);
    was_evicted_long_ago(request, now)
        || !(request.is_evicted() || has_failed || REQUESTER.is_locked_out(request))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{merge, pod, typed};

    const SPOT: &str = "example.com/spot";
    const FAULT: &str = "example.com/fault";

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn seen(before: Option<&[SeenTaint]>, keys: &[&str], second: i64) -> Vec<SeenTaint> {
        let mut taints = vec![json!({"key": FAULT, "effect": "NoSchedule"})];
        taints.extend(
            keys.iter()
                .map(|key| json!({"key": key, "value": "soon", "effect": "NoExecute"})),
        );
        let node = typed(json!({"spec": {"taints": taints}}));
        observe_taints(&[SPOT.to_owned(), FAULT.to_owned()], before, &node, at(second))
    }

    fn tolerating(key: &str, seconds: Option<i64>) -> Value {
        json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds})
    }

    fn notice_of(tolerations: &Value, bound: i64, taints: &[SeenTaint]) -> Option<TaintNotice> {
        let scheduled = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": at(bound)});
        let pod = pod(&json!({"spec": {"tolerations": tolerations}, "status": {"conditions": [scheduled]}}));
        notice(&pod, taints)
    }

    #[test]
    fn the_first_matching_toleration_counts_from_the_taint_or_the_binding() {
        let taints = seen(Some(&[]), &[SPOT, "example.com/other"], 100);
        let limited = |seconds| tolerating(SPOT, Some(seconds));
        let other_value =
            json!({"key": SPOT, "value": "later", "effect": "NoExecute", "tolerationSeconds": 9});
        for (tolerations, bound, expected) in [
            (json!([limited(60)]), 5, Some((100, 160))),
            (json!([tolerating("", Some(60))]), 5, Some((100, 160))),
            (
                json!([other_value, limited(60), limited(30)]),
                5,
                Some((100, 160)),
            ),
            (json!([limited(60)]), 110, Some((155, 170))),
            (json!([limited(3600)]), 110, Some((3410, 3710))),
            (json!([tolerating(SPOT, None), limited(60)]), 5, None),
            (json!([tolerating("example.com/other", Some(60))]), 5, None),
            (json!([tolerating(FAULT, Some(60))]), 5, None),
            (json!([limited(0)]), 5, None),
            (json!([limited(i64::MAX)]), 5, None),
        ] {
            let found = notice_of(&tolerations, bound, &taints);
            let times = found.map(|notice| (notice.from.as_second(), notice.deadline.as_second()));
            assert_eq!(times, expected, "{tolerations} {bound}");
        }
    }

    #[test]
    fn only_the_removal_of_a_taint_restarts_the_time() {
        let tolerations = json!([tolerating(SPOT, Some(60)), tolerating(FAULT, Some(10))]);
        let deadline = |taints: &[SeenTaint]| notice_of(&tolerations, 5, taints).unwrap().deadline;
        let first = seen(Some(&[]), &[SPOT], 100);
        assert_eq!(deadline(&seen(Some(&first), &[FAULT, SPOT], 120)), at(160));
        assert_eq!(deadline(&seen(Some(&[]), &[FAULT, SPOT], 100)), at(110));
        let removed = seen(Some(&first), &[], 110);
        assert_eq!(deadline(&seen(Some(&removed), &[SPOT], 120)), at(180));
    }

    fn asked(deadline: i64) -> EvictionAttempt {
        EvictionAttempt {
            deadline: Some(at(deadline)),
            ..EvictionAttempt::until(SPOT, at(deadline))
        }
    }

    /// A cached request that this requester has made for the taint `SPOT`, with its deadline at second 160. `patches` are merge
    /// patches for it.
    fn request(patches: &[&Value]) -> EvictionRequest {
        let annotation = r#"{"by":"example.com/spot","until":"1970-01-01T00:02:40Z"}"#;
        let mut request = json!({
            "metadata": {"annotations": {"evictionrequest.coordination.k8s.io/taint": annotation}},
            "spec": {"requesters": [{"name": "taint.drydock", "deadline": at(160)}]},
        });
        for patch in patches {
            merge(&mut request, patch);
        }
        let mut request = typed(request);
        crate::cache::request::trim(&mut request);
        request
    }

    #[test]
    fn a_request_is_joined_only_during_the_notice_and_where_that_can_work() {
        let (tolerations, taints) = (json!([tolerating(SPOT, Some(60))]), seen(Some(&[]), &[SPOT], 100));
        let late = notice_of(&tolerations, 110, &taints);
        let steps = [154, 155, 170].map(|now| decide(late.as_ref(), None, at(now)));
        assert_eq!(
            steps,
            [
                Step::Wait(Some(at(155))),
                Step::Join(asked(170)),
                Step::Wait(None)
            ]
        );

        let others = json!({"spec": {"requesters": [{"name": "other.example.com"}]}});
        let forbidden = json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}});
        let [canceled, evicted, returned] = [("Canceled", 0), ("Evicted", 100), ("Evicted", 0)].map(|(type_, since)| {
            let condition = json!({"type": type_, "status": "True", "reason": "X", "message": "", "lastTransitionTime": at(since)});
            json!({"status": {"conditions": [condition]}})
        });
        let notice = notice_of(&tolerations, 5, &taints);
        for (patches, joins) in [
            (vec![&others], true),
            (vec![&others, &canceled], true),
            (vec![&others, &evicted], false),
            (vec![&returned], true),
            (vec![&others, &forbidden], false),
            (vec![&canceled], false),
            (vec![], false),
        ] {
            let expected = if joins {
                Step::Join(asked(160))
            } else {
                Step::Wait(None)
            };
            assert_eq!(
                decide(notice.as_ref(), Some(&request(&patches)), at(101)),
                expected,
                "{patches:?}"
            );
        }
    }

    #[test]
    fn a_restart_keeps_the_stored_deadline_and_a_new_taint_does_not() {
        let tolerations = json!([tolerating(SPOT, Some(60))]);
        let step = |before| {
            let notice = notice_of(&tolerations, 5, &seen(before, &[SPOT], 130));
            decide(notice.as_ref(), Some(&request(&[])), at(130))
        };
        assert_eq!(
            (step(None), step(Some(&[]))),
            (Step::Wait(None), Step::Update(asked(190)))
        );
    }

    #[test]
    fn without_the_taint_it_withdraws_or_at_least_clears_its_deadline() {
        let forbidden = json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}});
        let cleared = json!({"spec": {"requesters": [{"name": TAINT_REQUESTER}]}});
        let namesake = json!({"metadata": {"annotations": null}});
        for (patches, expected) in [
            (vec![], Step::Withdraw),
            (
                vec![&forbidden],
                Step::Update(EvictionAttempt::until(SPOT, at(160))),
            ),
            (vec![&forbidden, &cleared], Step::Wait(None)),
            (vec![&cleared], Step::Withdraw),
            (vec![&namesake], Step::Wait(None)),
        ] {
            assert_eq!(
                decide(None, Some(&request(&patches)), at(130)),
                expected,
                "{patches:?}"
            );
        }
    }
}
