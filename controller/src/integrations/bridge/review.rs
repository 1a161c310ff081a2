//! Decodes and encodes the `AdmissionReview`s of the bridge, our eviction webhook. Pure functions.
//!
//! The format is `admission.k8s.io/v1`, as kube-apiserver posts it to a validating webhook on `pods/eviction`.

use drydock_drain::phrases::BRIDGE_PROBE_REPLY;
use drydock_drain::text::hints::BRIDGE_PROBE_CAUSE;
use drydock_machinery::excerpt::cut;
use drydock_machinery::names::{dns_label_errors, dns_subdomain_errors};
use serde::Deserialize;
use serde_json::json;

use crate::integrations::admission::{self, InvalidReview};

/// The annotation by which the descheduler identifies its evictions.
const REQUESTED_BY: &str = "requested-by";
/// The value of that annotation.
const DESCHEDULER: &str = "sigs.k8s.io/descheduler";
/// After how many bytes a warning, or the cause of a rejection, is cut.
const MAX_MESSAGE_BYTES: usize = 1024;
/// Ends the message of each 429. Some programs retry an eviction only if the error message mentions a disruption budget.
const RETRY: &str = "retry as for a disruption budget";

/// An eviction that kube-apiserver asks the bridge to admit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct EvictionReview {
    /// The identifier of the review, which the answer repeats.
    pub(super) uid: String,
    /// The user who evicts. Unless the review is forged, kube-apiserver has authenticated and authorized this user.
    pub(super) user: String,
    /// The namespace of the pod.
    pub(super) namespace: String,
    /// The name of the pod.
    pub(super) pod: String,
    /// The UID that the pod must have, if the eviction names one.
    pub(super) precondition: Option<String>,
    /// Whether the eviction is a dry run.
    pub(super) is_dry_run: bool,
    /// Whether the descheduler sent the eviction. It might not retry while a pod's eviction is in progress.
    pub(super) is_by_descheduler: bool,
    /// Whether the review came from the webhook for Drydock's own pods.
    pub(super) is_own_pod: bool,
    /// The grace period that overrides the pod's own.
    pub(super) grace_period_seconds: Option<i64>,
}

impl EvictionReview {
    /// Whether the namespace and the name are valid for a pod. They become part of a URL, and the review may be forged.
    pub(super) fn has_valid_names(&self) -> bool {
        dns_label_errors(&self.namespace).is_empty() && dns_subdomain_errors(&self.pod).is_empty()
    }

    /// Whether the leader made up this review to repeat an eviction on Karpenter's behalf (see `upkeep`). Such a review has no
    /// UID, while kube-apiserver always sets one.
    pub(super) const fn is_by_upkeep(&self) -> bool {
        self.uid.is_empty()
    }

    /// Whether the caller may repeat this eviction without noticing that the pod was recreated.
    pub(super) const fn retries_by_name(&self) -> bool {
        self.precondition.is_none() && !self.is_by_descheduler
    }
}

/// The answer to a review.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// The eviction goes on.
    Allow {
        /// A warning for the client.
        warning: Option<String>,
    },
    /// The eviction is rejected with 429.
    ///
    /// As when a PDB allows no disruption, the response has no `Retry-After` header. With that header, client-go would repeat the
    /// call ten times before its caller sees the message or checks its own timeout.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>
    RetryLater {
        /// Why, for the client.
        message: String,
    },
    /// The eviction is rejected with 404: the pod that the caller means is gone.
    Gone {
        /// Why, for the client.
        message: String,
    },
    /// The probe of `kubectl drydock doctor` is rejected with 404, and with a cause that only the bridge gives.
    /// The answer repeats its message as a warning, which another webhook's denial cannot hide.
    Probed,
}

/// A 429 with this cause. A long cause is cut here, so that the message still ends with `RETRY`.
pub(super) fn retry_later(cause: &str) -> Answer {
    let message = format!("{}; {RETRY}", cut(cause, MAX_MESSAGE_BYTES));
    Answer::RetryLater { message }
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct WireEviction {
    metadata: WireMeta,
    delete_options: Option<WireDeleteOptions>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct WireMeta {
    name: String,
    annotations: Option<std::collections::BTreeMap<String, String>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct WireDeleteOptions {
    dry_run: Option<Vec<String>>,
    grace_period_seconds: Option<i64>,
    preconditions: Option<WirePreconditions>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct WirePreconditions {
    uid: Option<String>,
}

/// Reads a review.
pub(super) fn decode(body: &[u8]) -> Result<EvictionReview, InvalidReview> {
    let request = admission::read::<WireEviction>(body, "CREATE", "eviction")?;
    let eviction = request.object.unwrap_or_default();
    let options = eviction.delete_options.unwrap_or_default();
    let annotations = eviction.metadata.annotations.unwrap_or_default();
    let name = if request.name.is_empty() {
        eviction.metadata.name
    } else {
        request.name
    };
    Ok(EvictionReview {
        uid: request.uid,
        is_own_pod: false,
        user: request.user_info.username,
        namespace: request.namespace,
        pod: name,
        precondition: options.preconditions.and_then(|preconditions| preconditions.uid),
        // Raise the grace period to at least one second. The controller may later evict the pod with this value, and zero would
        // force-delete the pod. A forged review must not be able to cause that.
        grace_period_seconds: options.grace_period_seconds.map(|seconds| seconds.max(1)),
        // Check the eviction's body too, which is where kubectl asks for a dry run.
        is_dry_run: request.dry_run || options.dry_run.is_some_and(|stages| !stages.is_empty()),
        is_by_descheduler: annotations.get(REQUESTED_BY).is_some_and(|by| by == DESCHEDULER),
    })
}

/// Writes the answer to the review with this identifier.
pub(super) fn encode(uid: &str, answer: &Answer) -> String {
    let rejection = |code: u16, reason: &str, message: &str| {
        let status = json!({ "status": "Failure", "code": code, "reason": reason, "message": message });
        json!({ "allowed": false, "status": status })
    };
    let response = match answer {
        Answer::Allow { warning: None } => json!({ "allowed": true }),
        Answer::Allow {
            warning: Some(warning),
        } => {
            json!({ "allowed": true, "warnings": [cut(warning, MAX_MESSAGE_BYTES)] })
        }
        Answer::RetryLater { message } => rejection(429, "TooManyRequests", message),
        Answer::Gone { message } => rejection(404, "NotFound", &cut(message, MAX_MESSAGE_BYTES)),
        Answer::Probed => {
            let status = json!({ "status": "Failure", "code": 404, "reason": "NotFound", "message": BRIDGE_PROBE_REPLY,
                "details": { "causes": [{ "reason": BRIDGE_PROBE_CAUSE }] } });
            json!({ "allowed": false, "status": status, "warnings": [BRIDGE_PROBE_REPLY] })
        }
    };
    admission::write(uid, response)
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::Value;

    use super::*;
    use crate::fixtures::merge;

    /// A review as kube-apiserver 1.37 posts it, changed by a merge patch.
    pub(crate) fn body(patch: &Value) -> Vec<u8> {
        let mut review = json!({
            "kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1",
            "request": {
                "uid": "review-1",
                "kind": {"group": "policy", "version": "v1", "kind": "Eviction"},
                "resource": {"group": "", "version": "v1", "resource": "pods"},
                "subResource": "eviction",
                "requestKind": {"group": "policy", "version": "v1", "kind": "Eviction"},
                "requestResource": {"group": "", "version": "v1", "resource": "pods"},
                "requestSubResource": "eviction",
                "name": "web", "namespace": "shop", "operation": "CREATE",
                "userInfo": {"username": "admin", "groups": ["system:masters"]},
                "object": {
                    "kind": "Eviction", "apiVersion": "policy/v1",
                    "metadata": {"name": "web", "namespace": "shop", "creationTimestamp": null},
                    "deleteOptions": {},
                },
                "oldObject": null, "dryRun": false,
                "options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"},
            },
        });
        merge(&mut review, patch);
        review.to_string().into_bytes()
    }

    fn review() -> EvictionReview {
        EvictionReview {
            uid: "review-1".to_owned(),
            user: "admin".to_owned(),
            namespace: "shop".to_owned(),
            pod: "web".to_owned(),
            ..EvictionReview::default()
        }
    }

    #[test]
    fn reviews_are_read() {
        assert_eq!(decode(&body(&json!({}))).unwrap(), review());
        let dry = EvictionReview {
            is_dry_run: true,
            ..review()
        };
        let of_the_query = json!({"request": {"dryRun": true}});
        let of_the_body = json!({"request": {"object": {"deleteOptions": {"dryRun": ["All"]}}}});
        for patch in [of_the_query, of_the_body] {
            assert_eq!(decode(&body(&patch)).unwrap(), dry);
        }
        let patch = json!({"request": {"name": "", "object": {
            "metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler", "reason": "x"}},
            "deleteOptions": {"preconditions": {"uid": "uid-1"}},
        }}});
        let expected = EvictionReview {
            precondition: Some("uid-1".to_owned()),
            is_by_descheduler: true,
            ..review()
        };
        assert_eq!(decode(&body(&patch)).unwrap(), expected);
    }

    #[test]
    fn other_bodies_are_refused() {
        for (patch, expected) in [
            (json!({"apiVersion": "admission.k8s.io/v1beta1"}), "v1beta1"),
            (
                json!({"request": {"operation": "DELETE"}}),
                "DELETE pods/eviction",
            ),
            (
                json!({"request": {"subResource": "binding"}}),
                "CREATE pods/binding",
            ),
            (
                json!({"request": {"resource": {"group": "x"}}}),
                "CREATE x/pods/eviction",
            ),
            (json!({"request": {"name": 7}}), "not an AdmissionReview"),
        ] {
            let message = decode(&body(&patch)).unwrap_err().to_string();
            assert!(message.contains(expected), "{patch}: {message}");
        }
        for body in ["", "{", "[]", "null"] {
            assert!(decode(body.as_bytes()).is_err(), "{body}");
        }
    }

    #[test]
    fn answers_are_written() {
        let written =
            |answer: &Answer| serde_json::from_str::<Value>(&encode("u", answer)).unwrap()["response"].take();
        let allow = |warning: Option<&str>| Answer::Allow {
            warning: warning.map(str::to_owned),
        };
        assert_eq!(written(&allow(None)), json!({"uid": "u", "allowed": true}));
        assert_eq!(
            written(&allow(Some("careful"))),
            json!({"uid": "u", "allowed": true, "warnings": ["careful"]})
        );
        let later = written(&retry_later(&"ä".repeat(1000)));
        assert_eq!(
            (
                &later["allowed"],
                &later["status"]["code"],
                &later["status"]["reason"]
            ),
            (&json!(false), &json!(429), &json!("TooManyRequests"))
        );
        assert_eq!(later["status"]["details"], Value::Null, "no Retry-After");
        assert_eq!(
            later["status"]["message"],
            json!("ä".repeat(512) + "...; retry as for a disruption budget")
        );
        let probed = written(&Answer::Probed);
        assert_eq!(
            (&probed["status"]["code"], &probed["warnings"]),
            (&json!(404), &json!([BRIDGE_PROBE_REPLY]))
        );
        let gone = written(&Answer::Gone {
            message: "gone".to_owned(),
        });
        assert_eq!(
            gone["status"],
            json!({"status": "Failure", "code": 404, "reason": "NotFound", "message": "gone"})
        );
    }
}
