//! Builds and writes the audit events of one HTTP request (its "trail"): at most one event for each stage.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use drydock_machinery::codec::{cbor, protobuf, yaml};
use drydock_proto::protobuf::Message;
use http::header::HeaderMap;
use http::{HeaderValue, Uri};
use jiff::Timestamp;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::auditor::{Auditor, SinkEncodings};
use super::event::{
    Event, ObjectReference, ResponseStatus, TRUNCATED_ANNOTATION, compact_json, micro_time,
    remove_managed_fields, stage_name,
};
use super::policy::{AuditDecision, AuditStage};
use super::sink::NotStored;
use crate::error::{Status, StatusDetails};
use crate::request::audit::{AuditContents, RecordedRequest};
use crate::request::info::user_agent;
use crate::request::{AuditLevel, AuditRecord, RequestInfo, UserInfo};

/// The `User-Agent` in an audit event is truncated to this many bytes.
const USER_AGENT_BYTES: usize = 1024;
const TRUNCATION_SUFFIX: &str = "...TRUNCATED";
/// The most `X-Forwarded-For` addresses that an event lists. A client can send as many as fit into its headers.
const MAX_SOURCE_IPS: usize = 64;
/// The largest response body that an audit event includes, in bytes.
pub const RESPONSE_BYTES: u64 = 10 << 20;
/// A request that takes longer than this gets `LATENCY_ANNOTATION`, unless it is long-running, such as a watch.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_millis(500);
/// The key of the annotation with a slow request's duration.
const LATENCY_ANNOTATION: &str = "apiserver.latency.k8s.io/total";
/// The status code that is recorded if the client disconnects before there is a response. HTTP defines no code for that case, but
/// proxies log 499.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// What the audit log needs to know about an incoming request.
#[derive(Debug)]
pub struct AuditedRequest<'a> {
    /// The request's audit ID.
    pub audit_id: &'a HeaderValue,
    /// What the request asks for: its method and path, and for a resource request also the verb, resource and name.
    pub info: &'a RequestInfo,
    /// The authenticated user; `None` if authentication failed.
    pub user: Option<&'a Arc<UserInfo>>,
    /// The request URI, as the client sent it.
    pub uri: &'a Uri,
    /// The headers, from which the source IPs and the user agent are read.
    pub headers: &'a HeaderMap,
    /// The address of the connection's peer.
    pub remote: SocketAddr,
    /// When the request arrived, on Tokio's clock.
    pub received: Instant,
}

/// What the audit log records about a response.
#[derive(Clone, Default)]
pub struct AuditedResponse {
    /// HTTP code.
    pub code: u16,
    /// The `metav1.Status` in the response, if any.
    pub status: Option<Arc<Status>>,
    /// The body, if it is recorded.
    pub body: Option<ResponseContents>,
    /// Whether the body was too large to be recorded.
    pub is_truncated: bool,
}

/// The body of a response, in its encoding.
#[derive(Clone, Default)]
pub struct ResponseContents {
    /// `Content-Type` without parameters.
    pub media_type: String,
    /// The chunks of the body, in order.
    pub chunks: Vec<Bytes>,
    /// The descriptor for decoding a protobuf body. List responses have none, so a list in protobuf is left out of the event.
    pub message: Option<&'static Message>,
}

/// Writes the audit events of one request.
///
/// If the trail is dropped before the request's final stage, it writes a `ResponseComplete` event that says that the connection
/// closed early. The policy may omit that event like any other.
pub struct AuditTrail {
    auditor: Arc<Auditor>,
    decision: AuditDecision,
    record: AuditRecord,
    info: RequestInfo,
    user: Option<Arc<UserInfo>>,
    impersonated: OnceLock<Arc<UserInfo>>,
    audit_id: String,
    uri: String,
    agent: String,
    addresses: Vec<IpAddr>,
    received: Instant,
    received_at: Timestamp,
    is_complete: AtomicBool,
}

impl AuditTrail {
    pub(super) fn new(auditor: &Arc<Auditor>, decision: AuditDecision, arrival: &AuditedRequest<'_>) -> Self {
        let target = arrival.uri.path_and_query().map_or("/", |target| target.as_str());
        let now = auditor.clock.now();
        Self {
            record: AuditRecord::new(decision.level),
            decision,
            info: arrival.info.clone(),
            user: arrival.user.cloned(),
            impersonated: OnceLock::new(),
            audit_id: String::from_utf8_lossy(arrival.audit_id.as_bytes()).into_owned(),
            uri: target.to_owned(),
            agent: agent(arrival.headers),
            addresses: addresses(arrival.headers, arrival.remote.ip()),
            received: arrival.received,
            received_at: now.checked_sub(arrival.received.elapsed()).unwrap_or(now),
            auditor: Arc::clone(auditor),
            is_complete: AtomicBool::new(false),
        }
    }

    /// The record to which handlers add annotations and the request body.
    pub fn record(&self) -> &AuditRecord {
        &self.record
    }

    /// Whether the user was authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.user.is_some()
    }

    /// Records the user that the request impersonates.
    pub fn set_impersonated(&self, user: &Arc<UserInfo>) {
        // Ignore the result: only a second `set` could fail, and this method is called at most once per request.
        self.impersonated.set(Arc::clone(user)).ok();
    }

    /// Writes the event of a stage, and waits for the destinations that are in a blocking mode. The event is written even if the
    /// caller stops waiting, for example because the client disconnects.
    ///
    /// # Errors
    /// A destination in mode `blocking-strict` has not stored the event, or the task that writes the event panicked.
    pub async fn write(
        self: &Arc<Self>,
        stage: AuditStage,
        outcome: Option<AuditedResponse>,
    ) -> Result<(), StoreFailed> {
        if !self.enter_stage(stage) {
            return Ok(());
        }
        if !self.has_bodies(stage) {
            let Some(encoded) = self.encode_now(stage, outcome.as_ref()) else {
                return Ok(());
            };
            let stored = self.auditor.store(&encoded).await;
            return stored.map_err(|NotStored| StoreFailed);
        }
        let trail = Arc::clone(self);
        let write = async move {
            match trail.encode_on_blocking_thread(stage, outcome).await {
                Some(encoded) => trail.auditor.store(&encoded).await,
                None => Ok(()),
            }
        };
        match self.auditor.background_tasks.spawn(write).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(NotStored)) | Err(_) => Err(StoreFailed),
        }
    }

    /// Writes the event of a stage without waiting for it.
    pub fn write_later(self: &Arc<Self>, stage: AuditStage, outcome: AuditedResponse) {
        if !self.enter_stage(stage) {
            return;
        }
        let trail = Arc::clone(self);
        let write = async move {
            let encoded = if trail.has_bodies(stage) {
                trail.encode_on_blocking_thread(stage, Some(outcome)).await
            } else {
                trail.encode_now(stage, Some(&outcome))
            };
            if let Some(encoded) = encoded {
                trail.auditor.store_without_waiting(&encoded);
            }
        };
        // Skip the event if there is no runtime: a connection can be dropped after the runtime has shut down.
        if let Ok(runtime) = Handle::try_current() {
            self.auditor.background_tasks.spawn_on(write, &runtime);
        }
    }

    /// Marks the trail as complete if this is the request's final stage. Returns false if the policy omits the stage.
    fn enter_stage(&self, stage: AuditStage) -> bool {
        if matches!(stage, AuditStage::ResponseComplete | AuditStage::Panic) || !self.is_authenticated() {
            self.is_complete.store(true, Ordering::Relaxed);
        }
        !self.decision.omit_stages.contains(&stage)
    }

    /// Whether the event of this stage may include the request or response body, and so may be slow to encode.
    fn has_bodies(&self, stage: AuditStage) -> bool {
        stage != AuditStage::RequestReceived && self.record.includes(AuditLevel::Request)
    }

    /// Encodes the event on a blocking thread, so that large bodies do not stall the threads that serve requests.
    async fn encode_on_blocking_thread(
        self: &Arc<Self>,
        stage: AuditStage,
        outcome: Option<AuditedResponse>,
    ) -> Option<SinkEncodings> {
        let trail = Arc::clone(self);
        let encode = move || trail.encode_now(stage, outcome.as_ref());
        let encoded = tokio::task::spawn_blocking(encode).await;
        encoded.unwrap_or_else(|_| {
            self.auditor.count_lost("an event could not be encoded");
            None
        })
    }

    fn encode_now(&self, stage: AuditStage, outcome: Option<&AuditedResponse>) -> Option<SinkEncodings> {
        let contents = self.record.contents();
        let omit = self.decision.omit_managed_fields;
        let request = contents
            .request
            .as_ref()
            .and_then(|request| request_json(request, omit));
        let response = outcome
            .and_then(|outcome| outcome.body.as_ref())
            .and_then(|body| response_json(body, omit));
        let mut event = self.event(stage, outcome, &contents);
        let is_binary_list = outcome.is_some_and(|outcome| {
            let body = outcome.body.as_ref();
            body.is_some_and(|body| body.media_type == protobuf::MEDIA_TYPE && body.message.is_none())
        });
        if is_binary_list {
            event
                .annotations
                .insert(TRUNCATED_ANNOTATION.to_owned(), "true".to_owned());
        }
        event.request_object = request.as_deref();
        event.response_object = response.as_deref();
        self.auditor.encode(&mut event)
    }

    fn event<'a>(
        &'a self,
        stage: AuditStage,
        outcome: Option<&'a AuditedResponse>,
        contents: &'a AuditContents,
    ) -> Event<'a> {
        let stage_time = match stage {
            AuditStage::RequestReceived => self.received_at,
            _ => self.auditor.clock.now(),
        };
        let mut annotations = contents.annotations.clone();
        if outcome.is_some_and(|outcome| outcome.is_truncated) {
            annotations.insert(TRUNCATED_ANNOTATION.to_owned(), "true".to_owned());
        }
        let took = self.received.elapsed();
        if stage == AuditStage::ResponseComplete
            && took > SLOW_REQUEST_THRESHOLD
            && !self.info.is_long_running()
        {
            annotations.insert(LATENCY_ANNOTATION.to_owned(), format!("{}s", took.as_secs_f64()));
        }
        Event {
            level: self.decision.level.as_str(),
            audit_id: &self.audit_id,
            stage: stage_name(stage),
            request_uri: &self.uri,
            verb: self.verb(),
            user: self.user.as_deref().map_or_default(Into::into),
            impersonated_user: self.impersonated.get().map(|user| (&**user).into()),
            source_ips: &self.addresses,
            user_agent: &self.agent,
            object_ref: self.object_reference(contents),
            response_status: outcome
                .map(|outcome| ResponseStatus::new(outcome.code, outcome.status.as_deref())),
            request_object: None,
            response_object: None,
            request_received_timestamp: micro_time(self.received_at),
            stage_timestamp: micro_time(stage_time),
            annotations,
        }
    }

    fn verb(&self) -> &str {
        match (&self.info.resource, self.info.method.as_str()) {
            (Some(resource), _) => resource.verb.as_str(),
            (None, "GET") => "get",
            (None, "HEAD") => "head",
            (None, "POST") => "post",
            (None, "PUT") => "put",
            (None, "PATCH") => "patch",
            (None, "DELETE") => "delete",
            (None, "OPTIONS") => "options",
            (None, _) => "other",
        }
    }

    /// The event's `objectRef`: taken from the request path, with missing fields filled in from the request body. For a list or
    /// watch, the name may come from a field selector on `metadata.name`.
    fn object_reference<'a>(&'a self, contents: &'a AuditContents) -> Option<ObjectReference<'a>> {
        let request = self.info.resource.as_ref()?;
        let or = |first: &'a str, second: &'a str| if first.is_empty() { second } else { first };
        Some(ObjectReference {
            resource: &request.resource,
            namespace: or(&request.namespace, &contents.namespace),
            name: or(request.review_name(), &contents.name),
            uid: &contents.uid,
            api_group: &request.group,
            api_version: &request.version,
            resource_version: &contents.resource_version,
            subresource: &request.subresource,
        })
    }
}

impl Drop for AuditTrail {
    fn drop(&mut self) {
        if *self.is_complete.get_mut() {
            return;
        }
        let status = Status {
            status: "Failure".into(),
            message: "Connection closed early".into(),
            details: None,
            ..Status::success(StatusDetails::default())
        };
        let outcome = AuditedResponse {
            code: CLIENT_CLOSED_REQUEST,
            status: Some(Arc::new(status)),
            ..AuditedResponse::default()
        };
        if !self.decision.omit_stages.contains(&AuditStage::ResponseComplete)
            && let Some(encoded) = self.encode_now(AuditStage::ResponseComplete, Some(&outcome))
        {
            self.auditor.store_without_waiting(&encoded);
        }
    }
}

/// An audit event could not be stored. If it is the `RequestReceived` event, the audit filter rejects the request.
#[derive(Debug, thiserror::Error)]
#[error("failed to store audit event")]
pub struct StoreFailed;

impl Auditor {
    /// Starts the audit trail of a request; `None` if the policy does not record the request.
    pub fn begin(self: &Arc<Self>, arrival: &AuditedRequest<'_>) -> Option<Arc<AuditTrail>> {
        let decision = self.policy.decide(arrival.user.map(|user| &**user), arrival.info);
        self.metrics.count_level(decision.level);
        (decision.level > AuditLevel::None)
            .then(|| Arc::new(AuditTrail::new(self, decision.clone(), arrival)))
    }
}

/// The body of a request as JSON on one line.
fn request_json(request: &RecordedRequest, omit_managed_fields: bool) -> Option<Box<RawValue>> {
    match request {
        RecordedRequest::Patch(patch) => raw(compact_json(patch)),
        RecordedRequest::Object(object) if omit_managed_fields => {
            let mut object = object.clone();
            remove_managed_fields(&mut object);
            raw(serde_json::to_vec(&object).ok()?)
        }
        RecordedRequest::Object(object) => raw(serde_json::to_vec(object).ok()?),
    }
}

/// The body of a response as JSON on one line; `None` if its media type is not JSON, YAML, CBOR or protobuf, or if the body
/// cannot be decoded.
fn response_json(body: &ResponseContents, omit_managed_fields: bool) -> Option<Box<RawValue>> {
    let bytes = body.chunks.concat();
    let decoded: Value = match body.media_type.as_str() {
        "application/json" if !omit_managed_fields => return raw(compact_json(&bytes)),
        "application/json" => drydock_machinery::codec::json::decode(&bytes).ok()?.value,
        "application/yaml" => yaml::decode(&bytes).ok()?.value,
        "application/cbor" => cbor::decode(&bytes).ok()?,
        protobuf::MEDIA_TYPE => protobuf::decode(&bytes, body.message?, None).ok()?,
        _ => return None,
    };
    let mut decoded = decoded;
    if omit_managed_fields {
        remove_managed_fields(&mut decoded);
    }
    raw(serde_json::to_vec(&decoded).ok()?)
}

fn raw(json: Vec<u8>) -> Option<Box<RawValue>> {
    // `RawValue` rejects one key of a map. A client must not keep its object out of the log with that key.
    let json = String::from_utf8(json).ok()?;
    drydock_connect::objects::decode_with(&json, |json| RawValue::from_string(json.to_owned())).ok()
}

fn agent(headers: &HeaderMap) -> String {
    let agent = user_agent(headers);
    match agent.get(..USER_AGENT_BYTES) {
        Some(start) if agent.len() > USER_AGENT_BYTES => format!("{start}{TRUNCATION_SUFFIX}"),
        _ => agent.to_owned(),
    }
}

/// The event's `sourceIPs`, in [kube-apiserver's order][order]: `X-Forwarded-For`, `X-Real-IP`, then the peer's address. Only the
/// last address can be trusted.
///
/// [order]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apimachinery/pkg/util/net/http.go
fn addresses(headers: &HeaderMap, remote: IpAddr) -> Vec<IpAddr> {
    let text = |name: &str| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    let mut found: Vec<IpAddr> = text("x-forwarded-for")
        .split(',')
        .filter_map(|part| part.trim().parse().ok())
        .take(MAX_SOURCE_IPS)
        .collect();
    if let Ok(address) = text("x-real-ip").trim().parse()
        && !found.contains(&address)
    {
        found.push(address);
    }
    let remote = remote.to_canonical();
    if found.last() != Some(&remote) {
        found.push(remote);
    }
    found
}

#[cfg(test)]
mod tests {
    use drydock_machinery::clock::ManualClock;
    use futures_util::FutureExt as _;
    use http::Method;
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::audit::{Mode, memory};
    use crate::fixtures::noon;
    use crate::metrics::Metrics;
    use crate::request::query::Query;

    /// The client disconnects while the request's last audit event, which includes the response body, is being encoded.
    #[tokio::test]
    async fn an_event_is_written_although_nobody_waits_for_it() {
        let metrics = Metrics::register(&mut Registry::default(), []);
        let clock = Arc::new(ManualClock::new(noon()));
        let rules = "rules: [{level: RequestResponse}]";
        let (auditor, memory) = memory::auditor(rules, Mode::Blocking, None, clock, metrics.audit());
        let path = "/apis/g/v/namespaces/ns/rs";
        let info = RequestInfo::parse(&Method::GET, path, &Query::default()).unwrap();
        let trail = auditor.begin(&AuditedRequest {
            audit_id: &HeaderValue::from_static("mine"),
            info: &info,
            user: Some(&Arc::default()),
            uri: &Uri::from_static(path),
            headers: &HeaderMap::new(),
            remote: ([127, 0, 0, 1], 1).into(),
            received: Instant::now(),
        });
        let trail = trail.unwrap();
        let outcome = AuditedResponse {
            code: 200,
            body: Some(ResponseContents {
                media_type: "application/json".to_owned(),
                chunks: vec![Bytes::from_static(b"{}")],
                message: None,
            }),
            ..AuditedResponse::default()
        };
        let write = trail
            .write(AuditStage::ResponseComplete, Some(outcome))
            .now_or_never();
        assert!(write.is_none(), "the event is encoded on another thread");
        drop(trail);
        auditor.close().await;
        let events = memory.take();
        assert_eq!(events.len(), 1, "{events:?}");
        let event = &events[0];
        assert_eq!(
            (
                &event["stage"],
                &event["responseStatus"]["code"],
                &event["responseObject"]
            ),
            (&"ResponseComplete".into(), &200.into(), &serde_json::json!({}))
        );
    }

    #[test]
    fn addresses_are_those_of_the_headers_and_the_peer() {
        for (lines, expected) in [
            (&[][..], &["10.0.0.9"][..]),
            (
                &[("x-forwarded-for", "1.1.1.1, nonsense,2001:db8::1")],
                &["1.1.1.1", "2001:db8::1", "10.0.0.9"],
            ),
            (
                &[("x-forwarded-for", "1.1.1.1,10.0.0.9")],
                &["1.1.1.1", "10.0.0.9"],
            ),
            (
                &[("x-real-ip", "2.2.2.2"), ("x-forwarded-for", "1.1.1.1")],
                &["1.1.1.1", "2.2.2.2", "10.0.0.9"],
            ),
            (
                &[("x-real-ip", "1.1.1.1"), ("x-forwarded-for", "1.1.1.1")],
                &["1.1.1.1", "10.0.0.9"],
            ),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in lines {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            let found: Vec<String> = addresses(&headers, "10.0.0.9".parse().unwrap())
                .iter()
                .map(ToString::to_string)
                .collect();
            assert_eq!(found, expected, "{lines:?}");
        }
        let mut headers = HeaderMap::new();
        let many = vec!["1.1.1.1"; 10_000].join(",");
        headers.insert("x-forwarded-for", many.parse().unwrap());
        assert_eq!(
            addresses(&headers, "10.0.0.9".parse().unwrap()).len(),
            MAX_SOURCE_IPS + 1
        );
    }

    #[test]
    fn a_long_agent_is_cut() {
        let mut headers = HeaderMap::new();
        headers.insert("user-agent", "a".repeat(USER_AGENT_BYTES).parse().unwrap());
        assert_eq!(agent(&headers).len(), USER_AGENT_BYTES);
        headers.insert("user-agent", "a".repeat(USER_AGENT_BYTES + 1).parse().unwrap());
        assert!(agent(&headers).ends_with("aaa...TRUNCATED"));
    }
}
