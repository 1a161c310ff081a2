//! The content of a temporary EvictionRequest ("request"). The controller writes one on behalf of another program, such as
//! `kubectl drain`, or because of a taint or a preemption. An annotation, the `EvictionAttempt`, says until when the eviction is
//! wanted. A preemption has its own annotation instead, and wants the eviction for as long as the preemptor waits for the node.
//!
//! `kubectl drydock doctor` sends such a request too, as a dry run.

use std::collections::BTreeMap;
use std::time::Duration;

use drydock_client::evictionrequest::{EvictionRequest, Requester};
use jiff::Timestamp;
use k8s_openapi::Resource as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::node_drain::deadlines::DrainDeadlines;
use crate::requests::request_labels::{self, RequestLabels};

/// The maximum length of a recorded user name, in bytes.
const MAX_USER_BYTES: usize = 253;

/// The pod whose eviction is requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodToRequest {
    pub namespace: String,
    pub name: String,
    /// Its UID, which is the name of the request.
    pub uid: String,
    /// The labels for its request: those that [`RequestLabels`] derives from the pod's labels.
    pub labels: BTreeMap<String, String>,
}

impl PodToRequest {
    /// The pod with this metadata.
    pub fn of(pod: &ObjectMeta, rules: &RequestLabels) -> Self {
        Self {
            labels: rules.of_pod(pod.labels.as_ref().unwrap_or(&BTreeMap::new())),
            namespace: pod.namespace.clone().unwrap_or_default(),
            name: pod.name.clone().unwrap_or_default(),
            uid: pod.uid.clone().unwrap_or_default(),
        }
    }

    /// The manifest for a server-side apply of the pod's request. It has only the fields that one requester owns. `metadata`
    /// supplies further metadata fields, such as a `resourceVersion` as a precondition.
    pub fn manifest(
        &self,
        mut metadata: Map<String, Value>,
        requester: Option<&Requester>,
        annotation: Option<(&str, &str)>,
    ) -> Value {
        metadata.insert("name".to_owned(), json!(self.uid));
        metadata.insert("namespace".to_owned(), json!(self.namespace));
        if let Some((key, value)) = annotation {
            metadata.insert("annotations".to_owned(), json!({ key: value }));
        }
        let target = json!({ "pod": { "name": self.name, "uid": self.uid } });
        let spec = match requester {
            Some(requester) => json!({ "target": target, "requesters": [requester] }),
            None => json!({ "target": target }),
        };
        json!({
            "apiVersion": EvictionRequest::API_VERSION,
            "kind": EvictionRequest::KIND,
            "metadata": metadata,
            "spec": spec,
        })
    }

    /// Completes a [manifest](Self::manifest) with the request's labels, and with the annotations that keep Argo CD from pruning
    /// the request.
    pub fn labeled(&self, mut manifest: Value) -> Value {
        let Some(Value::Object(metadata)) = manifest.get_mut("metadata") else {
            return manifest;
        };
        if let Value::Object(annotations) = metadata.entry("annotations").or_insert_with(|| json!({})) {
            let common = request_labels::annotations().into_iter();
            annotations.extend(common.map(|(key, value)| (key, Value::String(value))));
        }
        if !self.labels.is_empty() {
            metadata.insert("labels".to_owned(), json!(self.labels));
        }
        manifest
    }
}

/// Who has asked for the eviction, and until when it is wanted. Stored as JSON in an annotation of the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictionAttempt {
    /// The user who asked. For a request that a taint has caused, the taint's key.
    #[serde(rename = "by")]
    pub user: String,
    /// Until when the eviction is wanted. For the bridge (our eviction webhook), a retry of the eviction can extend this time.
    pub until: Timestamp,
    /// The users whose retries may evict a new pod of the same name, because their evictions have no UID precondition.
    #[serde(rename = "byName", default, skip_serializing_if = "Vec::is_empty")]
    pub by_name: Vec<String>,
    /// The drain deadlines and retry behavior of the program whose eviction the bridge (our eviction webhook) has rejected.
    #[serde(flatten)]
    pub deadlines: DrainDeadlines,
    /// The grace period of the eviction. It is stored in `spec.requesters`, and not in the annotation.
    #[serde(skip)]
    pub grace_period_seconds: Option<i64>,
    /// The time at which the pod's remaining interceptors are skipped. It is stored in `spec.requesters`.
    #[serde(skip)]
    pub deadline: Option<Timestamp>,
    /// The time from which the pod's PDBs are bypassed. It is stored in `spec.requesters`.
    #[serde(skip)]
    pub ignore_budgets_after: Option<Timestamp>,
}

impl EvictionAttempt {
    /// The record of a user's attempt at `now`, which expires after `lifetime`.
    pub fn now(user: &str, now: Timestamp, lifetime: Duration) -> Self {
        Self::until(user, now.checked_add(lifetime).unwrap_or(Timestamp::MAX))
    }

    /// The record of a user's attempt, which expires at `until`.
    pub fn until(user: &str, until: Timestamp) -> Self {
        Self {
            user: recorded_name(user).to_owned(),
            // Round down to whole seconds, which are precise enough and keep the annotation short.
            until: Timestamp::from_second(until.as_second()).unwrap_or(until),
            by_name: Vec::new(),
            deadlines: DrainDeadlines::default(),
            grace_period_seconds: None,
            deadline: None,
            ignore_budgets_after: None,
        }
    }

    /// The entry for the request's `spec.requesters`, under the name `requester`.
    pub fn entry(&self, requester: &str) -> Requester {
        Requester {
            grace_period_seconds: self.grace_period_seconds,
            deadline: self.deadline.map(Time),
            ignore_budgets_after: self.ignore_budgets_after.map(Time),
            ..Requester::named(requester)
        }
    }

    /// Whether at least two thirds of `lifetime` remain before this record expires. The bridge does not rewrite such a record
    /// merely to extend it, so that frequent retries cause few writes.
    pub fn is_fresh(&self, now: Timestamp, lifetime: Duration) -> bool {
        self.until.duration_since(now).as_secs_f64() * 3.0 >= lifetime.as_secs_f64() * 2.0
    }
}

/// The name of a user, truncated to the length that is recorded.
pub fn recorded_name(user: &str) -> &str {
    user.get(..user.floor_char_boundary(MAX_USER_BYTES))
        .unwrap_or_default()
}
