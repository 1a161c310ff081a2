//! Explains problems of a surge, in which Drydock detaches a pod from its ReplicaSet so that a replacement starts before the
//! eviction: the replacement does not become ready, or the pod stays detached although its eviction is no longer requested.

use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases;
use drydock_drain::pods::pod_fields;
use drydock_drain::surge::{Detachment, SURGE_ANNOTATION, controller_of};
use drydock_drain::text::shell;
use drydock_machinery::excerpt::cut;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Pod};

use super::steps::{Advice, text_only, with_command};
use super::{Blocked, Explanation, Facts, PodEvictionState};

const MAX_QUOTE_BYTES: usize = 1024;

/// The unready pod that `pod` waits for, if `pod` is blocked by its replacement or by a hook's slot. That is the pod that the
/// blocker's message names, or else a replacement of `pod`.
pub fn awaited_pod<'a>(pod: &Pod, blocked: &Blocked, neighbours: &'a [Pod]) -> Option<&'a Pod> {
    if !matches!(
        Reason::parse(&blocked.reason)?,
        Reason::ReplacementNotReady | Reason::ReplacementUnschedulable | Reason::HookSlot
    ) {
        return None;
    }
    let mut unready = neighbours
        .iter()
        .filter(|other| other.metadata.namespace == pod.metadata.namespace && !pod_fields::is_ready(other));
    let is_named =
        |other: &&Pod| phrases::pod_names(&blocked.message).any(|word| word == pod_fields::name(other));
    unready.clone().find(is_named).or_else(|| {
        let detachment = Detachment::of(&pod.metadata)?;
        unready.find(|other| detachment.is_replacement(&other.metadata))
    })
}

/// If the blocked pod waits for an unready pod, appends the unready pod's latest Warning Event to the blocker's message. A pod's
/// status does not show causes such as a failure to get an IP address or to mount a volume.
pub(super) fn with_warning(facts: &Facts<'_>, mut blocked: Blocked) -> Blocked {
    let related = facts.related;
    let Some(awaited) = facts
        .pod
        .and_then(|pod| awaited_pod(pod, &blocked, &related.neighbours))
    else {
        return blocked;
    };
    // Skip `FailedScheduling`: it is obsolete once the unready pod has a node. Until then, a surge's message already quotes the
    // scheduler, although the message about a hook's slot does not.
    let warnings = related.events.iter().filter(|event| {
        event.involved_object.uid == awaited.metadata.uid
            && event.type_.as_deref() == Some("Warning")
            && event.reason.as_deref() != Some("FailedScheduling")
    });
    if let Some(latest) = warnings.max_by_key(|event| last_seen(event)) {
        let [reason, text] = [&latest.reason, &latest.message]
            .map(|part| cut(part.as_deref().unwrap_or_default().trim(), MAX_QUOTE_BYTES));
        let name = pod_fields::name(awaited);
        blocked.message = format!(
            "{} The latest warning for {name} is {reason}: {text}",
            blocked.message
        );
    }
    blocked
}

/// The advice if no replacement is created because a mutating webhook seems to change the pod whenever Drydock patches it.
pub(super) fn for_changed_spec(explanation: &Explanation) -> Option<Advice> {
    phrases::blames_mutating_webhook(&explanation.blocked.as_ref()?.message).then(|| {
        with_command(
            "Find the webhook that changes pods on UPDATE, and limit it to CREATE. Drydock then retries the surge:",
            "kubectl get mutatingwebhookconfigurations -o 'custom-columns=NAME:.metadata.name,RULES:.webhooks[*].rules'",
        )
    })
}

/// When the Event last occurred. The core API and `events.k8s.io` fill different fields.
fn last_seen(event: &Event) -> Option<Timestamp> {
    let repeated = event.series.iter().flat_map(|series| &series.last_observed_time);
    let precise = repeated.chain(&event.event_time).map(|time| time.0);
    let seen = precise
        .chain(event.last_timestamp.iter().map(|time| time.0))
        .max();
    seen.or_else(|| Some(event.metadata.creation_timestamp.as_ref()?.0))
}

/// The advice to make a detached pod's ReplicaSet retry creating the replacement; `None` if an unready replacement exists.
///
/// The ReplicaSet controller watches neither quotas nor policies, and doubles its backoff after each rejection. Any change of the
/// ReplicaSet triggers a retry. See
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/replicaset/replica_set.go>.
pub(super) fn retry_now(facts: &Facts<'_>) -> Option<Advice> {
    let pod = facts.pod?;
    let detachment = Detachment::of(&pod.metadata)?;
    let mut others = facts.related.neighbours.iter();
    if others.any(|other| !pod_fields::is_ready(other) && detachment.is_replacement(&other.metadata)) {
        return None;
    }
    let set = shell::object("replicaset", &detachment.replica_set, pod_fields::namespace(pod));
    Some(with_command(
        "After you change a quota or policy, the ReplicaSet can take minutes to retry creating the pod. Make it try now:",
        format!("kubectl annotate {set} --overwrite retried-at={:.0}", facts.now),
    ))
}

/// Advice for a detached pod: why it has not been reattached, or what to do if it is the last ready replica.
pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Option<Advice> {
    let (pod, neighbours) = (facts.pod?, &facts.related.neighbours);
    let detachment = Detachment::of(&pod.metadata)?;
    if matches!(
        explanation.state,
        PodEvictionState::Canceled | PodEvictionState::NotRequested
    ) {
        return Some(text_only(
            "The pod is still detached from its ReplicaSet after a surge. Drydock does not reattach the pod yet, \
             because the ReplicaSet would then delete an older replica that is not ready. If that is still so when \
             the surge times out, Drydock evicts this pod.",
        ));
    }
    let blocked = explanation
        .blocked
        .as_ref()
        .filter(|one| one.reason == Reason::ReplacementNotReady.as_str())?;
    let stands_in = |other: &Pod| {
        other.metadata.uid != pod.metadata.uid
            && other.metadata.deletion_timestamp.is_none()
            && pod_fields::is_ready(other)
            && controller_of(&other.metadata).is_some_and(|owner| owner.uid == detachment.replica_set_uid)
    };
    let is_last = awaited_pod(pod, blocked, neighbours).is_some() && !neighbours.iter().any(stands_in);
    let stop = if facts.request.is_some_and(deadlines::has_retrying_caller) {
        " So does stopping the other program that evicts the pod, before that timeout."
    } else {
        ""
    };
    is_last.then(|| {
        text_only(format!(
            "This is the last ready replica. If the replacement needs a lock that this pod holds, opt the workload \
             out with the annotation {SURGE_ANNOTATION}=false; the workload is then down during each eviction. If \
             the replacement is broken, as by a bad image, a PDB with minAvailable: 1 keeps this pod running after \
             the surge times out.{stop}"
        ))
    })
}
