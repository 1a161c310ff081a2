//! Trims EvictionRequests ("requests") for the cache.
//!
//! A map entry or list item takes many times its stored size in memory. So a request's labels, annotations, finalizers and
//! requesters are cut to what controllers read. The status of an unfinished request is kept whole, because a status write
//! replaces whole lists, and would delete any entry that the cache had dropped.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use drydock_client::evictionrequest::{
    BLOCKING_ANNOTATION, CANCELED, EVICTED, EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER,
    EvictionRequest, EvictionRequestSpec, EvictionRequestStatus, INSTIGATORS_FINALIZER,
    NODE_MAINTENANCE_REQUESTER, PREEMPTION_REQUESTER, RESTORED_ANNOTATION, Requester, TAINT_REQUESTER,
};
use drydock_drain::node_drain::deadlines::GAVE_UP_ANNOTATION;
use drydock_drain::requests::preemption::PREEMPTION_ANNOTATION;
use drydock_drain::requests::request_labels;
use drydock_drain::requests::taints::TAINT_ANNOTATION;
use drydock_machinery::interceptors::EVACUATORS_ANNOTATION;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

/// An annotation on a pod's request, whose JSON value names the pod's node and controller. A drain uses it to notice when that
/// controller recreates pods on the node that is being drained.
pub(crate) const SUCCESSOR_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/successor";
/// The annotation that counts how many times a drain has deleted the pod's finished request and created a new one.
pub(crate) const REPLACED_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/replaced-requests";
/// The annotation that says which user nominated the pod for eviction through `POST /descheduling/nominations`, and until when.
pub(crate) const NOMINATIONS_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/descheduling";
/// The requester name in the requests that Drydock makes for pods that were nominated for eviction.
pub(crate) const NOMINATIONS_REQUESTER: &str = "descheduler.k8s.io";

// Keep summaries of the dropped data in pseudo-annotations of the cached copy. The cached type cannot have extra fields, because
// the SDK for interceptors shares the cached objects. A key with a space is invalid, so no stored request has these keys.
/// The names of the requesters that were dropped, separated by spaces.
const DROPPED_REQUESTERS: &str = "dropped requesters";
/// The [`digest`] of the labels.
const LABEL_DIGEST: &str = "label digest";

/// The annotations that controllers still read after a request has finished.
const LASTING_ANNOTATIONS: [&str; 5] = [
    GAVE_UP_ANNOTATION,
    PREEMPTION_ANNOTATION,
    SUCCESSOR_ANNOTATION,
    REPLACED_ANNOTATION,
    EVICTION_BRIDGE_ANNOTATION,
];
/// Annotations that controllers read only until a request has finished. The annotations for which `request_labels::is_annotation`
/// is true are kept until then too.
const UNTIL_FINISHED_ANNOTATIONS: [&str; 5] = [
    BLOCKING_ANNOTATION,
    RESTORED_ANNOTATION,
    EVACUATORS_ANNOTATION,
    NOMINATIONS_ANNOTATION,
    TAINT_ANNOTATION,
];
const OWN_REQUESTERS: [&str; 5] = [
    PREEMPTION_REQUESTER,
    NODE_MAINTENANCE_REQUESTER,
    EVICTION_BRIDGE_REQUESTER,
    NOMINATIONS_REQUESTER,
    TAINT_REQUESTER,
];
/// How many of the first requesters are always kept. Of the later ones, `trim_requesters` keeps only those that decisions need.
const REQUESTERS_KEPT: usize = 5;
/// How many of the first finalizers are always kept. Other programs' finalizers are needed only to name them in a message.
const FINALIZERS_KEPT: usize = 8;

/// Drops what no controller reads. Trimming twice changes nothing.
pub(crate) fn trim(request: &mut EvictionRequest) {
    let is_finished = request.is_finished();
    trim_metadata(&mut request.metadata, is_finished);
    let dropped = trim_requesters(&mut request.spec);
    if !dropped.is_empty() {
        request
            .annotations_mut()
            .insert(DROPPED_REQUESTERS.to_owned(), dropped.join(" "));
    }
    let Some(status) = &mut request.status else { return };
    if is_finished {
        // Keep only the final condition and the cancellation policy. That saves memory: a cluster keeps many finished requests
        // for their TTL.
        let mut conditions = std::mem::take(&mut status.conditions);
        conditions.retain(|one| one.status == "True" && (one.type_ == EVICTED || one.type_ == CANCELED));
        *status = EvictionRequestStatus {
            conditions,
            eviction_request_cancellation_policy: status.eviction_request_cancellation_policy.take(),
            ..EvictionRequestStatus::default()
        };
    }
    status.conditions.shrink_to_fit();
}

/// Whether a trimmed request is known to list all its requesters, so that a write may replace the list.
pub(crate) const fn has_all_requesters(request: &EvictionRequest) -> bool {
    request.spec.requesters.len() < REQUESTERS_KEPT
}

/// The names of all requesters of a trimmed request.
pub(crate) fn requester_names(request: &EvictionRequest) -> impl Iterator<Item = &str> {
    let kept = request.spec.requesters.iter().map(|one| one.name.as_str());
    let dropped = request
        .annotations()
        .get(DROPPED_REQUESTERS)
        .map_or("", String::as_str);
    kept.chain(dropped.split_whitespace())
}

/// A hash by which sets of labels are compared; `None` for no labels. It is randomly keyed, so that nobody can craft a collision.
pub(crate) fn digest(labels: &BTreeMap<String, String>) -> Option<u64> {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    (!labels.is_empty()).then(|| KEY.hash_one(labels))
}

/// The [`digest`] of the labels of a request, trimmed or not. Trimming a finished request drops the digest.
pub(crate) fn label_digest(metadata: &ObjectMeta) -> Option<u64> {
    match &metadata.labels {
        Some(labels) => digest(labels),
        None => metadata.annotations.as_ref()?.get(LABEL_DIGEST)?.parse().ok(),
    }
}

fn trim_metadata(metadata: &mut ObjectMeta, is_finished: bool) {
    let labels = if is_finished { None } else { label_digest(metadata) };
    metadata.labels = None;
    metadata.managed_fields = None;
    metadata.owner_references = None;
    let annotations = metadata.annotations.take().into_iter().flatten();
    let annotations: BTreeMap<_, _> = annotations
        .filter(|(key, _)| {
            let is_read =
                || UNTIL_FINISHED_ANNOTATIONS.contains(&key.as_str()) || request_labels::is_annotation(key);
            key == DROPPED_REQUESTERS
                || LASTING_ANNOTATIONS.contains(&key.as_str())
                || (!is_finished && is_read())
        })
        .chain(labels.map(|digest| (LABEL_DIGEST.to_owned(), digest.to_string())))
        .collect();
    metadata.annotations = Some(annotations).filter(|annotations| !annotations.is_empty());
    if let Some(finalizers) = &mut metadata.finalizers {
        let mut is_first = true;
        keep_first_and(finalizers, FINALIZERS_KEPT, |name| {
            name == INSTIGATORS_FINALIZER && std::mem::take(&mut is_first)
        });
    }
}

/// Keeps the first few requesters, Drydock's own, and one each with the shortest grace period, the earliest deadline and the
/// earliest `ignoreBudgetsAfter`. Returns the names of the dropped requesters.
fn trim_requesters(spec: &mut EvictionRequestSpec) -> Vec<String> {
    let mut grace_period = spec.grace_period_seconds();
    let (mut deadline, mut ignore_budgets_after) =
        (spec.deadline_without_bridge(), spec.ignore_budgets_after());
    let dropped = keep_first_and(&mut spec.requesters, REQUESTERS_KEPT, |one: &Requester| {
        let is_decisive = [
            OWN_REQUESTERS.contains(&one.name.as_str()),
            grace_period
                .take_if(|least| Some(*least) == one.grace_period_seconds)
                .is_some(),
            deadline
                .take_if(|first| one.deadline.as_ref().is_some_and(|at| at.0 == *first))
                .is_some(),
            ignore_budgets_after
                .take_if(|first| one.ignore_budgets_after.as_ref().is_some_and(|at| at.0 == *first))
                .is_some(),
        ];
        is_decisive.contains(&true)
    });
    dropped.into_iter().map(|one| one.name).collect()
}

/// Keeps as many leading items as `first` says, and any later item that is needed. Removes and returns the others. `is_needed`
/// sees every item, in order.
fn keep_first_and<T>(items: &mut Vec<T>, first: usize, mut is_needed: impl FnMut(&T) -> bool) -> Vec<T> {
    let mut seen = 0;
    let is_dropped = |item: &mut T| {
        seen += 1;
        !is_needed(item) && seen > first
    };
    let dropped = items.extract_if(.., is_dropped).collect();
    items.shrink_to_fit();
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::typed;
    use serde_json::{Value, json};

    fn request(condition: &str) -> Value {
        json!({
            "metadata": {
                "name": "uid-1", "uid": "er-1", "resourceVersion": "7", "labels": {"app": "web"},
                "annotations": {SUCCESSOR_ANNOTATION: "{}", RESTORED_ANNOTATION: "x"},
            },
            "spec": {"target": {"pod": {"name": "web", "uid": "uid-1"}}, "requesters": [{"name": "r.example.com"}]},
            "status": {
                "targetInterceptors": [{"name": "a.example.com"}], "processedInterceptors": ["a.example.com"],
                "interceptors": [{"name": "a.example.com", "message": "done"}],
                "evictionRequestCancellationPolicy": "Forbid", "podEvictionStatus": {"failedAPIEvictionCounter": 3},
                "conditions": [
                    {"type": "example.com/Other", "status": "False", "reason": "r", "message": "",
                        "lastTransitionTime": "1970-01-01T00:00:01Z"},
                    {"type": condition, "status": "True", "reason": "r", "message": "m",
                        "lastTransitionTime": "1970-01-01T00:00:02Z"},
                ],
            },
        })
    }

    fn trimmed(request: &Value) -> EvictionRequest {
        let mut request = typed(request.clone());
        trim(&mut request);
        let mut again = request.clone();
        trim(&mut again);
        assert_eq!(again, request);
        request
    }

    #[test]
    fn finished_requests_keep_only_what_counts_after_their_end() {
        for condition in [EVICTED, CANCELED] {
            let trimmed = trimmed(&request(condition));
            let mut kept = request(condition);
            kept["metadata"]["labels"] = Value::Null;
            kept["metadata"]["annotations"] = json!({SUCCESSOR_ANNOTATION: "{}"});
            kept["status"] = json!({
                "evictionRequestCancellationPolicy": "Forbid",
                "conditions": [request(condition)["status"]["conditions"][1]],
            });
            assert_eq!(trimmed, typed(kept));
            assert_eq!(trimmed.status.unwrap().conditions.capacity(), 1);
        }
    }

    #[test]
    fn unfinished_requests_keep_their_status_and_the_annotations_that_are_read() {
        let mut sent = request("Blocked");
        sent["metadata"]["labels"] = Value::Null;
        let mut read = request_labels::annotations();
        let keys = LASTING_ANNOTATIONS.into_iter().chain(UNTIL_FINISHED_ANNOTATIONS);
        read.extend(keys.map(|key| (key.to_owned(), "x".to_owned())));
        sent["metadata"]["annotations"] = json!(read);
        sent["metadata"]["annotations"]["nodemaintenance.coordination.k8s.io/other"] = json!("x");
        let (kept, whole) = (trimmed(&sent), typed::<EvictionRequest>(sent));
        assert!(has_all_requesters(&kept));
        assert_eq!((kept.spec, kept.status), (whole.spec, whole.status));
        assert_eq!(kept.metadata.annotations, Some(read));
    }

    #[test]
    fn a_digest_stands_for_the_labels() {
        let with = |labels: Value| {
            let sent = json!({"metadata": {"labels": labels}});
            let kept = trimmed(&sent).metadata;
            assert_eq!(kept.labels, None);
            let whole: EvictionRequest = typed(sent);
            assert_eq!(label_digest(&kept), label_digest(&whole.metadata));
            label_digest(&kept)
        };
        assert_eq!(with(json!({})), None);
        assert_ne!(with(json!({"a": "bc"})), with(json!({"ab": "c"})));
    }

    #[test]
    fn the_last_of_many_finalizers_still_continues_an_evacuation() {
        let mut finalizers = vec!["example.com/f"; 1000];
        finalizers.extend([INSTIGATORS_FINALIZER; 1000]);
        let kept = trimmed(
            &json!({"metadata": {"finalizers": finalizers, "deletionTimestamp": "1970-01-01T00:00:01Z"}}),
        );
        assert_eq!(kept.aborted_at(), None);
        assert_eq!(kept.metadata.finalizers.unwrap().len(), FINALIZERS_KEPT + 1);
    }

    #[test]
    fn many_requesters_keep_the_strictest_deadlines_and_our_requesters() {
        let (late, early) = ("1970-01-01T00:00:09Z", "1970-01-01T00:00:01Z");
        let entry =
            |n| json!({"name": format!("r{n}.example.com"), "gracePeriodSeconds": 9, "deadline": late});
        let mut requesters: Vec<Value> = (0..97).map(entry).collect();
        requesters[50]["gracePeriodSeconds"] = json!(1);
        requesters[60]["deadline"] = json!(early);
        for tied in &mut requesters[70..] {
            tied["ignoreBudgetsAfter"] = json!(early);
        }
        requesters.extend(OWN_REQUESTERS.map(|name| json!({"name": name})));
        let kept = trimmed(&json!({"spec": {"requesters": requesters}}));
        let expected = [0, 1, 2, 3, 4, 50, 60, 70]
            .into_iter()
            .chain(97..requesters.len());
        let expected: Vec<Requester> = expected.map(|n| typed(requesters[n].clone())).collect();
        assert_eq!(kept.spec.requesters, expected);
        assert!(!has_all_requesters(&kept));
        let names: std::collections::BTreeSet<_> = requester_names(&kept).collect();
        let sent = requesters.iter().map(|one| one["name"].as_str().unwrap());
        assert_eq!(names, sent.collect());
    }
}
