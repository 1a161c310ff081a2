//! What the webhooks on pods share: reading an `AdmissionReview` within limits, and writing the response.
//!
//! Only a caller that knows the webhook's secret path gets here, but whoever may read webhook configurations knows it. So a webhook
//! must not take a review's content as the evidence for a write. The eviction webhook has its own endpoint.

use std::time::Duration;

use bytes::Bytes;
use drydock_connect::objects::{self, Unreadable};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Body;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cache::pod::Pod;
use crate::integrations::fair_semaphore::FairSemaphore;
use crate::runtime::listener::Peer;

const API_VERSION: &str = "admission.k8s.io/v1";
/// The timeout for answering a review: a little less than the two seconds that kube-apiserver waits.
const DEADLINE: Duration = Duration::from_millis(1800);
/// The size limit of a review, which contains a whole pod. The webhook responds to a larger review with an error, and the
/// webhook's failure policy then admits the operation.
const MAX_BODY_BYTES: usize = 1024 * 1024;
/// How many bodies are received at a time.
const MAX_BODIES: usize = 32;
/// How many reviews are answered at a time.
const MAX_REVIEWS: usize = 1024;

/// A creation or deletion of a pod that kube-apiserver asks about.
#[derive(Debug, Default)]
pub(super) struct PodReview {
    /// The pod to create, or the stored pod to delete.
    pub(super) pod: Pod,
    pub(super) is_dry_run: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Wire<T: Default> {
    api_version: String,
    request: AdmissionRequest<T>,
}

/// The request of an `AdmissionReview` whose object is a `T`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct AdmissionRequest<T> {
    pub(super) uid: String,
    resource: WireResource,
    sub_resource: String,
    operation: String,
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) user_info: UserInfo,
    pub(super) dry_run: bool,
    pub(super) object: Option<T>,
    old_object: Option<T>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WireResource {
    group: String,
    resource: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct UserInfo {
    pub(super) username: String,
}

/// Why a body is not the review that a webhook expects.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidReview {
    #[error("the body could not be read, or has more than {MAX_BODY_BYTES} bytes")]
    Body,
    #[error("the body is not an AdmissionReview: {0}")]
    Json(#[from] Unreadable),
    #[error("the AdmissionReview has apiVersion {0:.64} and not {API_VERSION}")]
    Version(String),
    /// The webhook's configuration matches operations or resources that the webhook does not serve.
    #[error("the AdmissionReview is about {found:.128} and not about {expected}")]
    Subject { found: String, expected: String },
    #[error("the AdmissionReview has no pod")]
    NoPod,
}

/// Parses a review, and checks that it is for this operation and subresource of pods. An empty `subresource` means the pod
/// itself.
pub(super) fn read<T: Default + DeserializeOwned>(
    body: &[u8],
    operation: &str,
    subresource: &str,
) -> Result<AdmissionRequest<T>, InvalidReview> {
    let json = String::from_utf8_lossy(body);
    let Wire::<T> { api_version, request } =
        objects::decode(&json).map_err(|error| Unreadable::new("it", "", &error))?;
    if api_version != API_VERSION {
        return Err(InvalidReview::Version(api_version));
    }
    let WireResource { group, resource } = &request.resource;
    let found = [&request.operation, group, resource, &request.sub_resource].map(String::as_str);
    let expected = [operation, "", "pods", subresource];
    if found != expected {
        let describe =
            |[operation, path @ ..]: [&str; 4]| format!("{operation} {}", path.join("/").trim_matches('/'));
        return Err(InvalidReview::Subject {
            found: describe(found),
            expected: describe(expected),
        });
    }
    Ok(request)
}

/// The `AdmissionReview` that carries this `AdmissionResponse`.
pub(super) fn write(uid: &str, mut answer: Value) -> String {
    if let Some(fields) = answer.as_object_mut() {
        fields.insert("uid".to_owned(), json!(uid));
    }
    json!({"apiVersion": API_VERSION, "kind": "AdmissionReview", "response": answer}).to_string()
}

/// An HTTP response with this body. The content type is JSON if the status is 200, and plain text otherwise.
pub(crate) fn response(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let content_type = if status == StatusCode::OK {
        "application/json"
    } else {
        "text/plain; charset=utf-8"
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let content_type = header::HeaderValue::from_static(content_type);
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    response
}

/// The HTTP side of a webhook for one operation on pods.
#[derive(Debug)]
pub(super) struct WebhookEndpoint {
    operation: &'static str,
    body_permits: FairSemaphore,
    review_permits: FairSemaphore,
}

impl WebhookEndpoint {
    pub(super) fn new(operation: &'static str) -> Self {
        Self {
            operation,
            body_permits: FairSemaphore::new(MAX_BODIES),
            review_permits: FairSemaphore::new(MAX_REVIEWS),
        }
    }

    /// Responds with the `AdmissionResponse` that `answer` returns.
    ///
    /// After an HTTP error, the chart's `failurePolicy: Ignore` admits the operation.
    /// <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/webhook/validating/dispatcher.go>
    pub(super) async fn respond<B, A>(
        &self,
        request: Request<B>,
        peer: &Peer,
        answer: impl FnOnce(PodReview) -> A,
    ) -> Response<Full<Bytes>>
    where
        B: Body<Data: Send, Error: std::error::Error + Send + Sync + 'static> + Send,
        A: Future<Output = Value>,
    {
        if request.method() != Method::POST {
            return response(StatusCode::METHOD_NOT_ALLOWED, "only POST\n".to_owned());
        }
        let answered = async {
            let (uid, review) = {
                let _permit = self.body_permits.take(peer.address).await;
                let body = Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await;
                decode(&body.map_err(|_| InvalidReview::Body)?.to_bytes(), self.operation)?
            };
            let _permit = self.review_permits.take(peer.address).await;
            Ok::<_, InvalidReview>(write(&uid, answer(review).await))
        };
        match timeout(DEADLINE, Box::pin(answered)).await {
            Ok(Ok(review)) => response(StatusCode::OK, review),
            Ok(Err(invalid)) => response(StatusCode::BAD_REQUEST, format!("{invalid}\n")),
            Err(_) => response(StatusCode::GATEWAY_TIMEOUT, "timed out\n".to_owned()),
        }
    }
}

/// The response that lets the operation go on unchanged.
pub(super) fn allowed() -> Value {
    json!({"allowed": true})
}

/// Parses a review of this operation on a pod. Returns the review's UID and its content.
fn decode(body: &[u8], operation: &str) -> Result<(String, PodReview), InvalidReview> {
    let request = read(body, operation, "")?;
    let review = PodReview {
        pod: request
            .object
            .or(request.old_object)
            .ok_or(InvalidReview::NoPod)?,
        is_dry_run: request.dry_run,
    };
    Ok((request.uid, review))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::merge;

    #[test]
    fn only_reviews_of_the_operation_on_a_pod_are_read() {
        let decoded = |patch: Value| {
            let mut review = json!({"apiVersion": API_VERSION, "request": {
                "uid": "review-1", "resource": {"group": "", "resource": "pods"}, "operation": "DELETE",
                "object": null, "oldObject": {"metadata": {"name": "web"}}, "dryRun": true,
            }});
            merge(&mut review, &patch);
            decode(review.to_string().as_bytes(), "DELETE")
        };
        let (uid, review) = decoded(json!({})).unwrap();
        assert_eq!(
            (&*uid, review.pod.name(), review.is_dry_run),
            ("review-1", "web", true)
        );
        for patch in [
            json!({"apiVersion": "admission.k8s.io/v1beta1"}),
            json!({"request": {"operation": "CREATE"}}),
            json!({"request": {"subResource": "status"}}),
            json!({"request": {"resource": {"resource": "nodes"}}}),
            json!({"request": {"oldObject": null}}),
            json!({"request": {"oldObject": 7}}),
        ] {
            assert!(decoded(patch.clone()).is_err(), "{patch}");
        }
    }
}
