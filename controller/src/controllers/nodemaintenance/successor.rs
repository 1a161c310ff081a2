//! Tracks pods that their controller recreates on a node under maintenance, for example because they set `nodeName` or tolerate
//! the cordon.
//!
//! A *successor* is a pod that was created after the drain of its node began. The EvictionRequest ("request") of a successor, or
//! of an original pod that may get a successor, has an annotation with the pod's node and controller. Recreations are counted
//! from the requests with this annotation, so the count survives a restart and needs no write of its own. A drain creates such a
//! request with a TTL of [`KEPT_SECONDS`], whatever the default TTL is, because the count drops when a request expires.

use std::time::Duration;

use drydock_client::evictionrequest::{EVICTED, EvictionRequest};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub(crate) use crate::cache::request::SUCCESSOR_ANNOTATION;
use crate::runtime::backoff::backoff;

/// The TTL, in seconds, with which a drain creates the requests that have the successor annotation.
pub(crate) const KEPT_SECONDS: i32 = 86_400;
/// After this many recreations, a controller is reported as a blocker, and its successors are evicted with a backoff.
pub(crate) const RECREATIONS_UNTIL_BACKOFF: u32 = 3;
/// The initial length of the backoff before a successor is evicted.
const FIRST_PAUSE: Duration = Duration::from_mins(1);
/// The upper limit of that backoff.
const LONGEST_PAUSE: Duration = Duration::from_mins(15);
/// How long the drain waits for a successor to appear after an evicted pod has ended, if the pod's controller may create one. The
/// node does not count as drained meanwhile.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(15);

/// The value of the successor annotation: the node and the controller of the request's pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Origin {
    /// The name of the node.
    pub node: String,
    /// The kind of the controller.
    pub kind: String,
    /// The name of the controller.
    pub name: String,
    /// The UID of the controller.
    pub uid: String,
    /// Whether the pod existed before the drain began. Such a pod is not a successor, but may get one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first: bool,
    /// The name of the Deployment, if the controller is a Deployment's ReplicaSet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<String>,
    /// For messages: why the cordon does not keep the controller's pods off the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// The requested eviction of a successor, or of an original pod that may get one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecordedEviction {
    /// The pod's node and controller.
    pub origin: Origin,
    /// The pod's namespace.
    pub namespace: String,
    /// When the pod's eviction was requested.
    pub requested_at: Timestamp,
    /// When the pod ended; `None` while its request is not finished.
    pub ended_at: Option<Timestamp>,
}

impl RecordedEviction {
    /// The eviction that a request records; `None` if the request lacks a valid successor annotation, or was canceled.
    pub(crate) fn of(request: &EvictionRequest) -> Option<Self> {
        let text = request.metadata.annotations.as_ref()?.get(SUCCESSOR_ANNOTATION)?;
        let evicted = request
            .status
            .iter()
            .flat_map(|status| &status.conditions)
            .find(|condition| condition.type_ == EVICTED && condition.status == "True");
        if evicted.is_none() && request.is_finished() {
            return None;
        }
        Some(Self {
            origin: serde_json::from_str(text).ok()?,
            namespace: request.metadata.namespace.clone().unwrap_or_default(),
            requested_at: request.metadata.creation_timestamp.as_ref()?.0,
            ended_at: evicted.map(|evicted| evicted.last_transition_time.0),
        })
    }
}

/// The backoff before the next successor's eviction is requested, after `recreations` recreations.
pub(crate) fn eviction_backoff(recreations: u32) -> Duration {
    if recreations < RECREATIONS_UNTIL_BACKOFF {
        return Duration::ZERO;
    }
    let paused = recreations
        .saturating_sub(RECREATIONS_UNTIL_BACKOFF)
        .saturating_add(1);
    backoff(paused, FIRST_PAUSE, LONGEST_PAUSE, 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::typed;
    use serde_json::json;

    #[test]
    fn pause_grows_from_a_minute_after_three_lives_to_fifteen() {
        let minutes = [0, 0, 0, 1, 2, 4, 8, 15, 15];
        for (recreations, minutes) in (0..).zip(minutes) {
            assert_eq!(
                eviction_backoff(recreations),
                Duration::from_mins(minutes),
                "{recreations}"
            );
        }
        assert_eq!(eviction_backoff(u32::MAX), LONGEST_PAUSE);
    }

    #[test]
    fn requests_with_the_annotation_record_a_life_unless_they_were_canceled() {
        let request = |annotations: serde_json::Value, condition: &str| -> EvictionRequest {
            typed(json!({
                "metadata": {
                    "name": "uid-1", "namespace": "shop", "annotations": annotations,
                    "creationTimestamp": "1970-01-01T00:00:05Z",
                },
                "status": {"conditions": [{
                    "type": condition, "status": "True", "reason": "r", "message": "",
                    "lastTransitionTime": "1970-01-01T00:00:09Z",
                }]},
            }))
        };
        let origin = Origin {
            node: "one".to_owned(),
            kind: "ReplicaSet".to_owned(),
            name: "web".to_owned(),
            uid: "rs-1".to_owned(),
            ..Origin::default()
        };
        let annotation = json!({SUCCESSOR_ANNOTATION: serde_json::to_string(&origin).unwrap()});
        let life = RecordedEviction::of(&request(annotation.clone(), "Evicted")).unwrap();
        assert_eq!((life.origin, life.namespace.as_str()), (origin, "shop"));
        let ended_at = life.ended_at.map(Timestamp::as_second);
        assert_eq!((life.requested_at.as_second(), ended_at), (5, Some(9)));
        let unfinished = RecordedEviction::of(&request(annotation.clone(), "Blocked")).unwrap();
        assert_eq!(unfinished.ended_at, None);
        assert_eq!(RecordedEviction::of(&request(annotation, "Canceled")), None);
        assert_eq!(RecordedEviction::of(&request(json!({}), "Evicted")), None);
        assert_eq!(
            RecordedEviction::of(&request(json!({SUCCESSOR_ANNOTATION: "{"}), "Evicted")),
            None
        );
    }
}
