//! Encodes the `AdmissionReview` for a webhook, and validates the webhook's response. Does no I/O.
//!
//! The validation follows [kube-apiserver's][validation], and the messages for HTTP errors follow [client-go's][messages].
//!
//! [validation]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/request/admissionreview.go
//! [messages]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apimachinery/pkg/api/errors/errors.go

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use drydock_machinery::codec;
use http::{HeaderMap, StatusCode, header};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::admission::attributes::AdmissionAttributes;
use crate::admission::matching::operation;
use crate::error::{ApiError, StatusDetails};
use crate::registry::endpoint::Endpoint;
use crate::request::UserInfo;

/// An `AdmissionReview` version that this server supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReviewVersion {
    /// `v1`.
    V1,
    /// `v1beta1`.
    V1Beta1,
}

impl ReviewVersion {
    /// The first of a webhook's `admissionReviewVersions` that this server supports.
    pub fn first_known(listed: &[String]) -> Option<Self> {
        listed.iter().find_map(|version| match version.as_str() {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        })
    }

    const fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }

    const fn short(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        }
    }
}

#[derive(Serialize)]
struct KindName<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
}

#[derive(Serialize)]
struct ResourceName<'a> {
    group: &'a str,
    version: &'a str,
    resource: &'a str,
}

#[derive(Serialize)]
struct User<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    username: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    uid: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    groups: &'a [String],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    extra: &'a BTreeMap<String, Vec<String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RequestWire<'a> {
    uid: &'a str,
    kind: KindName<'a>,
    resource: ResourceName<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    sub_resource: &'a str,
    request_kind: KindName<'a>,
    request_resource: ResourceName<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    request_sub_resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: Cow<'a, str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    operation: &'static str,
    user_info: User<'a>,
    object: Option<&'a Value>,
    old_object: Option<&'a Value>,
    dry_run: bool,
    options: Value,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewRequestWire<'a> {
    kind: &'static str,
    api_version: &'static str,
    request: RequestWire<'a>,
}

fn kind(endpoint: &Endpoint) -> KindName<'_> {
    KindName {
        group: endpoint.resource().group,
        version: endpoint.served_version().version,
        kind: endpoint.kind(),
    }
}

fn resource(endpoint: &Endpoint) -> ResourceName<'_> {
    ResourceName {
        group: endpoint.resource().group,
        version: endpoint.served_version().version,
        resource: endpoint.served_version().names.plural,
    }
}

fn user(user: &UserInfo) -> User<'_> {
    User {
        username: &user.name,
        uid: &user.uid,
        groups: &user.groups,
        extra: &user.extra,
    }
}

/// Encodes the `AdmissionReview` of a write, with the objects in the API version of `endpoint`. `uid` identifies the call.
///
/// # Errors
/// 500 if an object cannot be converted to that version, which would be a bug.
pub fn review_request(
    attributes: &AdmissionAttributes<'_>,
    endpoint: &Endpoint,
    version: ReviewVersion,
    uid: &str,
) -> Result<Bytes, ApiError> {
    let write = attributes.write();
    let review = ReviewRequestWire {
        kind: "AdmissionReview",
        api_version: version.api_version(),
        request: RequestWire {
            uid,
            kind: kind(endpoint),
            resource: resource(endpoint),
            sub_resource: attributes.subresource(),
            request_kind: kind(write.endpoint),
            request_resource: resource(write.endpoint),
            request_sub_resource: attributes.subresource(),
            name: attributes.name(endpoint),
            namespace: write.namespace,
            operation: operation(write.operation),
            user_info: user(write.caller.user),
            object: attributes.object(endpoint)?,
            old_object: attributes.old_object(endpoint)?,
            dry_run: write.dry_run,
            options: attributes.options(),
        },
    };
    let encoded = serde_json::to_vec(&review).map_err(ApiError::internal)?;
    Ok(encoded.into())
}

/// Decodes JSON `null` as the type's default value, as Go does.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ReviewResponseWire {
    #[serde(deserialize_with = "or_default")]
    api_version: String,
    #[serde(deserialize_with = "or_default")]
    kind: String,
    response: Option<ResponseWire>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ResponseWire {
    #[serde(deserialize_with = "or_default")]
    uid: String,
    #[serde(deserialize_with = "or_default")]
    allowed: bool,
    status: Option<StatusWire>,
    #[serde(deserialize_with = "or_default")]
    patch: String,
    patch_type: Option<String>,
    #[serde(deserialize_with = "or_default")]
    audit_annotations: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    warnings: Vec<String>,
}

/// `metav1.Status` as a webhook sends it.
#[derive(Debug, Clone, Deserialize, Default, PartialEq, Eq)]
#[serde(default)]
pub struct StatusWire {
    /// The human-readable description.
    #[serde(deserialize_with = "or_default")]
    pub message: String,
    /// The machine-readable reason.
    #[serde(deserialize_with = "or_default")]
    pub reason: String,
    /// Which object the Status is about, and the individual causes.
    pub details: Option<StatusDetails>,
    /// The HTTP code.
    #[serde(deserialize_with = "or_default")]
    pub code: i64,
    #[serde(deserialize_with = "or_default")]
    status: String,
}

/// A webhook's response that has passed validation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WebhookResponse {
    /// Whether the webhook allowed the request.
    pub allowed: bool,
    /// Why the webhook denied the request.
    pub status: Option<StatusWire>,
    /// A JSON patch; empty if there is none.
    pub patch: Vec<u8>,
    /// The response's `patchType`, or empty. For `v1beta1` it is always `JSONPatch`, even without a patch.
    pub patch_type: String,
    /// Annotations for the audit event.
    pub audit_annotations: BTreeMap<String, String>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
}

/// Why a webhook's response cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WebhookResponseError {
    /// The call failed, the webhook returned an HTTP error, or its body is not an `AdmissionReview` of the request's version.
    #[error("failed to call webhook: {0}")]
    Call(String),
    /// The response is an `AdmissionReview`, but fails validation.
    #[error("received invalid webhook response: {0}")]
    Invalid(String),
}

fn media_type(headers: &HeaderMap) -> &str {
    headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Decodes and validates a webhook's HTTP response.
pub fn read(
    code: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    version: ReviewVersion,
    uid: &str,
    is_mutating: bool,
) -> Result<WebhookResponse, WebhookResponseError> {
    let media_type = media_type(headers);
    if !(200..=206).contains(&code.as_u16()) {
        return Err(WebhookResponseError::Call(http_error(code, media_type, body)));
    }
    if body.is_empty() {
        return Err(WebhookResponseError::Call(format!(
            "0-length response with status code: {} and content type: {media_type}",
            code.as_u16()
        )));
    }
    check(body, version, uid, is_mutating)
}

/// The message for an HTTP error response, worded as in client-go.
fn http_error(code: StatusCode, media_type: &str, body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct FailureStatusWire {
        kind: String,
        #[serde(default)]
        message: String,
    }
    if let Ok(failure) = serde_json::from_slice::<FailureStatusWire>(body)
        && failure.kind == "Status"
        && !failure.message.is_empty()
    {
        return failure.message;
    }
    let is_text = media_type.is_empty() || media_type.starts_with("text/");
    let body_text = if is_text {
        let text = String::from_utf8_lossy(body);
        drydock_machinery::excerpt::cut(text.trim(), 2048).into_owned()
    } else {
        "unknown".to_owned()
    };
    match code.as_u16() {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        406 if body_text.is_empty() || body_text == "unknown" => {
            "the server was unable to respond with a content type that the client supports".to_owned()
        }
        403 | 406 | 415 => body_text,
        409 => "the server reported a conflict".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later".to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => "the server was unable to return a response in the time allotted, but may still be processing the \
                request"
            .to_owned(),
        500.. => format!("an error on the server ({body_text:?}) has prevented the request from succeeding"),
        code => format!("the server responded with the status code {code} but did not return more information"),
    }
}

/// Decodes and validates the body of a response. `version` is that of the request, and decides which rules apply.
fn check(
    body: &[u8],
    version: ReviewVersion,
    uid: &str,
    is_mutating: bool,
) -> Result<WebhookResponse, WebhookResponseError> {
    let invalid = |text: String| Err(WebhookResponseError::Invalid(text));
    let decoded = decode(body).map_err(WebhookResponseError::Call)?;
    let is_other_kind = !decoded.kind.is_empty() && decoded.kind != "AdmissionReview";
    let is_other_group =
        !decoded.api_version.is_empty() && !decoded.api_version.starts_with("admission.k8s.io/v1");
    if is_other_kind || is_other_group {
        return Err(WebhookResponseError::Call(format!(
            "no kind \"{}\" is registered for version \"{}\" in scheme \"pkg/runtime/scheme.go:110\"",
            decoded.kind, decoded.api_version
        )));
    }
    let is_other_version = !decoded.api_version.is_empty() && decoded.api_version != version.api_version();
    if is_other_version {
        let found = decoded.api_version.rsplit('/').next().unwrap_or_default();
        let wanted = version.short();
        return Err(WebhookResponseError::Call(format!(
            "converting ({found}.AdmissionReview) to ({wanted}.AdmissionReview): unknown conversion"
        )));
    }
    let Some(response) = decoded.response else {
        return invalid("webhook response was absent".to_owned());
    };
    let patch = STANDARD.decode(response.patch.as_bytes()).map_err(|error| {
        WebhookResponseError::Call(format!("illegal base64 data in response.patch: {error}"))
    })?;
    let mut patch_type = response.patch_type.clone().unwrap_or_default();
    match version {
        ReviewVersion::V1 => {
            if response.uid != uid {
                return invalid(format!("expected response.uid={uid:?}, got {:?}", response.uid));
            }
            if decoded.kind.is_empty() || decoded.api_version.is_empty() {
                let (group, version_found) = decoded.api_version.split_once('/').unwrap_or_default();
                return invalid(format!(
                    "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {group}/{version_found}, \
                     Kind={}",
                    decoded.kind
                ));
            }
            match (is_mutating, patch.is_empty(), &response.patch_type) {
                (true, false, None) => {
                    return invalid("webhook returned response.patch but not response.patchType".to_owned());
                }
                (true, true, Some(_)) => {
                    return invalid("webhook returned response.patchType but not response.patch".to_owned());
                }
                (true, _, Some(type_)) if type_.is_empty() => {
                    return invalid(format!(
                        "webhook returned invalid response.patchType of {type_:?}"
                    ));
                }
                (false, false, _) => {
                    return invalid("validating webhook may not return response.patch".to_owned());
                }
                (false, _, Some(_)) => {
                    return invalid("validating webhook may not return response.patchType".to_owned());
                }
                _ => {}
            }
        }
        ReviewVersion::V1Beta1 => "JSONPatch".clone_into(&mut patch_type),
    }
    Ok(WebhookResponse {
        allowed: response.allowed,
        status: response.status,
        patch: if is_mutating { patch } else { Vec::new() },
        patch_type,
        audit_annotations: response.audit_annotations,
        warnings: response.warnings,
    })
}

/// Decodes a body as JSON or YAML, ignoring its media type. The errors for a body that is not an object imitate client-go's.
fn decode(body: &[u8]) -> Result<ReviewResponseWire, String> {
    let decoded = codec::json::decode(body).or_else(|error| codec::yaml::decode(body).map_err(|_| error));
    let value = match decoded {
        Ok(decoded) => decoded.value,
        Err(error) => return Err(format!("couldn't get version/kind; json parse error: {error}")),
    };
    let found = match &value {
        Value::Object(_) => return serde_json::from_value(value).map_err(|error| error.to_string()),
        Value::Null => return Ok(ReviewResponseWire::default()),
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
    };
    Err(format!(
        "couldn't get version/kind; json parse error: json: cannot unmarshal {found} into Go value of type struct {{ \
         APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}"
    ))
}

/// The error that the client gets when the webhook named `webhook` denies its request. `status` is from the webhook's response.
pub fn denial(webhook: &str, status: Option<StatusWire>) -> ApiError {
    let status = status.unwrap_or_default();
    let denied_by = format!("admission webhook {webhook:?} denied the request");
    let message = match (status.message.as_str(), status.reason.as_str()) {
        ("", "") => format!("{denied_by} without explanation"),
        ("", reason) => format!("{denied_by}: {reason}"),
        (message, _) => format!("{denied_by}: {message}"),
    };
    let code = u16::try_from(status.code).unwrap_or_default().max(400);
    ApiError::rejected(code, &status.reason, message, status.details)
}

/// Fuzz target: parsing any bytes as a webhook's response terminates, and a denial becomes an error that can be sent.
///
/// # Panics
/// If a denial has a code below 400, or is too large.
pub fn fuzz_read(bytes: &[u8]) {
    for is_mutating in [false, true] {
        for version in [ReviewVersion::V1, ReviewVersion::V1Beta1] {
            let answer = read(
                StatusCode::OK,
                &HeaderMap::new(),
                bytes,
                version,
                "u",
                is_mutating,
            );
            if let Ok(answer) = answer {
                let error = denial("w", answer.status);
                assert!(error.code().as_u16() >= 400);
                assert!(error.json(false).len() <= 200 * 1024);
                let document = serde_json::json!({"metadata": {"name": "n"}, "spec": {"list": [1, 2]}});
                drop(drydock_machinery::patch::json::apply(&document, &answer.patch));
            }
        }
    }
    drop(read(
        StatusCode::BAD_GATEWAY,
        &HeaderMap::new(),
        bytes,
        ReviewVersion::V1,
        "u",
        false,
    ));
}

#[cfg(test)]
mod tests;
