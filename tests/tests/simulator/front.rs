//! What kube-apiserver does and standalone mode does not: the webhook of the bridge, quotas, a policy, and bindings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_tests::calls::{APPLY_PATCH, Caller, MERGE_PATCH, STRATEGIC_PATCH};
use drydock_tests::cluster::NAMESPACE;
use drydock_tests::lock;
use drydock_tests::objects::ROOT;
use futures_util::stream;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Map, Value, json};
use tokio::time::{sleep, timeout};
use tower::BoxError;

use crate::batch::Batch;
use crate::defaults::Interference;
use crate::evictions::Eviction;
use crate::fixture::{Build as _, name, now, path, pod};
use crate::leases::Leases;
use crate::scenes::application::readiness;
use crate::scenes::findings::Findings;
use crate::scenes::moves::UNREVIEWED;
use crate::scenes::story::Rule;
use crate::scenes::twins::change::POLICY;
use crate::server::Server;
use crate::service::{Endpoint, Service, pod_name};

pub(crate) const CONTROLLER: &str = "system:serviceaccount:drydock-system:drydock-controller";
const ADMIN: &str = "admin";
const SLOW_ADMISSION: Duration = Duration::from_millis(1200);

pub(crate) type Reply = Response<UnsyncBoxBody<Bytes, BoxError>>;

/// What a path names. The parts that it lacks are empty.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) name: &'a str,
    pub(crate) subresource: &'a str,
}

impl<'a> Target<'a> {
    pub(crate) fn of(path: &'a str) -> Self {
        let parts: Vec<_> = path
            .split('/')
            .skip(if path.starts_with("/apis/") { 4 } else { 3 })
            .collect();
        let (namespace, rest) = match &parts[..] {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let [resource, name, subresource] =
            [0, 1, 2].map(|index| rest.get(index).copied().unwrap_or_default());
        Self {
            namespace,
            resource,
            name,
            subresource,
        }
    }
}

/// A caller whose requests this function answers.
pub(crate) fn pipe<F>(respond: impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static) -> Caller
where
    F: Future<Output = Reply> + Send + 'static,
{
    Caller::in_memory(move || {
        let ((near, far), respond) = (tokio::io::duplex(1 << 16), respond.clone());
        let service = service_fn(move |request| {
            let response = respond(request);
            async move { Ok::<_, !>(response.await) }
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        tokio::spawn(
            builder
                .auto_date_header(false)
                .serve_connection(TokioIo::new(far), service),
        );
        near
    })
}

fn reply(code: u16, body: &Value) -> Reply {
    let mut reply = Response::new(
        Full::from(body.to_string())
            .map_err(BoxError::from)
            .boxed_unsync(),
    );
    *reply.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    reply
}

fn status(code: u16, reason: &str, message: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": message})
}

pub(crate) fn failure(code: u16, reason: &str, message: &str) -> Reply {
    reply(code, &status(code, reason, message))
}

/// The reply with an object, or with the code and the reason of an error.
fn answer(target: Target<'_>, result: Result<&Value, (u16, &str)>) -> Reply {
    match result {
        Ok(object) => reply(200, object),
        Err((code, reason)) => {
            let details = json!({"details": {"name": target.name, "kind": target.resource}});
            reply(code, &status(code, reason, reason).with(details))
        }
    }
}

#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) service: Service,
    /// Whether evictions fail. The model and the acts of a story go on, so that the controller has something to catch up with.
    pub(crate) is_away: bool,
    /// Of the rules that only the simulator can check.
    pub(crate) findings: Findings,
    pub(crate) interference: Interference,
    /// The namespace in which creating a request is slow.
    pub(crate) slow: Option<String>,
    /// By namespace, how many pods its quota allows.
    quotas: BTreeMap<String, usize>,
    /// The namespaces to which the policy applies.
    policies: BTreeSet<String>,
    /// By the path of a pod, the annotations that were last applied to it.
    applied: BTreeMap<String, Map<String, Value>>,
    pub(crate) leases: Leases,
    /// Only the scenes of rollouts have Jobs.
    pub(crate) batch: Option<Batch>,
    pub(crate) evictions: Vec<Eviction>,
}

pub(crate) struct Front {
    pub(crate) server: Server,
    pub(crate) settings: Mutex<Settings>,
    /// As the chart renders it.
    webhook: Value,
}

impl Front {
    pub(crate) fn new(server: Server, webhook: Value) -> Arc<Self> {
        Arc::new(Self {
            server,
            settings: Mutex::default(),
            webhook,
        })
    }

    pub(crate) fn admin(self: &Arc<Self>) -> Caller {
        let front = Arc::clone(self);
        pipe(move |request| {
            let front = Arc::clone(&front);
            async move {
                let (head, body) = request.into_parts();
                match body.collect().await {
                    Ok(body) => {
                        front
                            .send(ADMIN, Request::from_parts(head, body.to_bytes()))
                            .await
                    }
                    Err(error) => failure(400, "BadRequest", &error.to_string()),
                }
            }
        })
    }

    pub(crate) async fn send(&self, user: &'static str, request: Request<Bytes>) -> Reply {
        let (method, uri, bytes) = (
            request.method().clone(),
            request.uri().clone(),
            request.body().clone(),
        );
        let (target, body) = (Target::of(uri.path()), || {
            serde_json::from_slice::<Value>(&bytes).unwrap_or_default()
        });
        if user == CONTROLLER {
            lock(&self.settings).interference.called(&method, &uri);
        }
        if uri.path().starts_with("/apis/batch/")
            && let Some(batch) = &mut lock(&self.settings).batch
        {
            return answer(
                target,
                batch
                    .call(&method, target, uri.query().unwrap_or_default(), body())
                    .as_ref()
                    .map_err(|error| *error),
            );
        }
        if let Some(reply) = self.intercept(&method, target, body) {
            return reply;
        }
        let is_applied = request
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|it| it == APPLY_PATCH);
        match (method.as_str(), target.resource, target.subresource) {
            ("GET", "validatingwebhookconfigurations", _) => {
                return self.configurations(uri.query().unwrap_or_default());
            }
            ("POST", "bindings", _) => return self.bind(target.namespace, &body()).await,
            ("POST", "pods", "eviction") if user != CONTROLLER => {
                if let Some(rejection) = self.review(target, &request, body()).await {
                    return rejection;
                }
                return self.evict(user, target, request).await;
            }
            ("POST", "pods", "eviction") | ("DELETE", "pods", "") if user == CONTROLLER => {
                return self.evict(user, target, request).await;
            }
            ("POST", "pods", "") => {
                if let Some(rejection) = self.check_quota(target.namespace).await {
                    return rejection;
                }
            }
            ("POST", "evictionrequests", _)
                if lock(&self.settings).slow.as_deref() == Some(target.namespace) =>
            {
                sleep(SLOW_ADMISSION).await;
            }
            // Standalone mode gives every new node the same capacity.
            ("POST", "nodes", _) => {
                let (created, node) = (self.forward(user, request).await, body());
                let status = format!("{}/status", path("Node", "", name(&node)));
                self.write(
                    Method::PATCH,
                    &status,
                    MERGE_PATCH,
                    &json!({"status": node["status"]}),
                )
                .await;
                return created;
            }
            // It cannot apply built-in kinds. The controller applies annotations of pods, and the scenes apply new objects.
            (_, "pods", "") if is_applied => return self.annotate(uri.path(), body()).await,
            _ if is_applied && !uri.path().starts_with(ROOT) => {
                let collection = uri.path().trim_end_matches(target.name).trim_end_matches('/');
                return self
                    .write(Method::POST, collection, "application/json", &body())
                    .await;
            }
            _ => {}
        }
        self.forward(user, request).await
    }

    /// A list or a watch of a webhook configuration by its name. Only the bridge's exists, and it never changes.
    fn configurations(&self, query: &str) -> Reply {
        let object = |metadata: Value| {
            json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": metadata})
                .with(json!({"metadata": {"resourceVersion": "1"}}))
        };
        let name = AdmissionWebhook::EVICTIONS.configuration;
        let found = query
            .contains(name)
            .then(|| object(json!({"name": name})).with(json!({"webhooks": [self.webhook]})));
        if !query.contains("watch=true") {
            return reply(
                200,
                &json!({"metadata": {"resourceVersion": "1"}, "items": Vec::from_iter(found)}),
            );
        }
        let end = object(json!({"annotations": {"k8s.io/initial-events-end": "true"}}));
        let mut events: Vec<_> = found
            .map(|found| ("ADDED", found))
            .into_iter()
            .chain([("BOOKMARK", end)])
            .collect();
        events.retain(|_| query.contains("sendInitialEvents=true"));
        let frames = events.into_iter().map(|(kind, object)| {
            Ok(hyper::body::Frame::data(Bytes::from(format!(
                "{}\n",
                json!({"type": kind, "object": object})
            ))))
        });
        let frames = futures_util::StreamExt::chain(stream::iter(frames), stream::pending());
        Response::new(StreamBody::new(frames).boxed_unsync())
    }

    /// The response, if the server has no part in it.
    fn intercept(&self, method: &Method, target: Target<'_>, body: impl Fn() -> Value) -> Option<Reply> {
        let Target { namespace, name, .. } = target;
        let mut settings = lock(&self.settings);
        match (method.as_str(), target.resource, target.subresource) {
            (_, "leases", _) if namespace == NAMESPACE => {
                Some(answer(target, settings.leases.call(method, name, body())))
            }
            ("POST", "pods", "eviction") if settings.is_away => {
                Some(failure(503, "ServiceUnavailable", "connection refused"))
            }
            // A replica that is about to exit reads its own pod.
            ("GET", "pods", "") if namespace == NAMESPACE && !name.is_empty() => {
                let is_ready = settings
                    .service
                    .endpoints
                    .keys()
                    .any(|replica| pod_name(*replica) == name);
                Some(reply(
                    200,
                    &pod(name)
                        .namespace(NAMESPACE)
                        .with(json!({"status": readiness(is_ready)})),
                ))
            }
            // The scenes watch Jobs, of which there are none.
            ("GET", "jobs", _) => Some(Response::new(StreamBody::new(stream::pending()).boxed_unsync())),
            ("GET", "serviceaccounts", _) => Some(reply(200, &json!({"metadata": {}}))),
            ("PATCH" | "DELETE", "resourcequotas", _) => {
                match body()["spec"]["hard"]["pods"]
                    .as_str()
                    .and_then(|pods| pods.parse().ok())
                {
                    Some(pods) => settings.quotas.insert(namespace.to_owned(), pods),
                    None => settings.quotas.remove(namespace),
                };
                Some(reply(200, &json!({"metadata": {}})))
            }
            ("PATCH", "namespaces", _) => {
                if body()["metadata"]["labels"][POLICY].is_string() {
                    settings.policies.insert(name.to_owned());
                } else {
                    settings.policies.remove(name);
                }
                None
            }
            ("POST" | "PUT" | "PATCH", "pods", "") if settings.policies.contains(namespace) => {
                let message = format!(
                    "pods {name:?} is forbidden: ValidatingAdmissionPolicy '{POLICY}' with binding '{POLICY}' denied request"
                );
                Some(failure(422, "Invalid", &message))
            }
            _ => None,
        }
    }

    /// The rejection of a new pod by a quota. Terminating pods count.
    async fn check_quota(&self, namespace: &str) -> Option<Reply> {
        let most = *lock(&self.settings).quotas.get(namespace)?;
        let is_full = most == 0
            || self.read(&path("Pod", namespace, "")).await["items"]
                .as_array()?
                .len()
                >= most;
        let message =
            format!("pods is forbidden: exceeded quota: full, requested: pods=1, limited: pods={most}");
        is_full.then(|| failure(403, "Forbidden", &message))
    }

    /// Forwards an eviction or a deletion, and records it if it takes effect.
    async fn evict(&self, user: &str, target: Target<'_>, request: Request<Bytes>) -> Reply {
        let caller = request
            .headers()
            .get("impersonate-user")
            .and_then(|name| name.to_str().ok());
        let by = match caller {
            Some(caller) => caller,
            None if request.method() == Method::DELETE => "controller (deletion)",
            None => "controller",
        };
        let pod = path("Pod", target.namespace, target.name);
        let eviction = Eviction::of(&self.read(&pod).await, by);
        let reply = self.forward(user, request).await;
        // A dry run succeeds too, and leaves the pod.
        if reply.status().is_success() && Eviction::of(&self.read(&pod).await, user).is_none() {
            lock(&self.settings).evictions.extend(eviction);
        }
        reply
    }

    async fn read(&self, path: &str) -> Value {
        let found = self.write(Method::GET, path, MERGE_PATCH, &Value::Null).await;
        let found = found.into_body().collect().await.unwrap_or_default().to_bytes();
        serde_json::from_slice(&found).unwrap_or_default()
    }

    async fn forward(&self, user: &str, mut request: Request<Bytes>) -> Reply {
        let token = HeaderValue::try_from(format!("Bearer {user}"));
        request
            .headers_mut()
            .extend(token.map(|token| (AUTHORIZATION, token)));
        let response = self.server.call(request).await;
        response.map(|body| body.map_err(BoxError::from).boxed_unsync())
    }

    async fn write(&self, method: Method, path: &str, media_type: &str, body: &Value) -> Reply {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, media_type);
        match request.body(body.to_string().into()) {
            Ok(request) => self.forward(ADMIN, request).await,
            Err(error) => failure(400, "BadRequest", &error.to_string()),
        }
    }

    async fn annotate(&self, pod: &str, mut patch: Value) -> Reply {
        let annotations = &mut patch["metadata"]["annotations"];
        let applied = annotations.as_object().cloned().unwrap_or_default();
        let earlier = lock(&self.settings)
            .applied
            .insert(pod.to_owned(), applied.clone());
        let removed = earlier.into_iter().flatten().map(|(key, _)| (key, Value::Null));
        *annotations = removed.chain(applied).collect();
        self.write(Method::PATCH, pod, MERGE_PATCH, &patch).await
    }

    /// It resets the managed fields: a manager of `nodeName` would mean that the pod's creator has chosen the node.
    async fn bind(&self, namespace: &str, binding: &Value) -> Reply {
        let pod = path("Pod", namespace, name(binding));
        if self.read(&pod).await["spec"]["nodeName"].is_string() {
            return failure(409, "Conflict", "the pod is already assigned to a node");
        }
        let patch =
            json!({"metadata": {"managedFields": [{}]}, "spec": {"nodeName": binding["target"]["name"]}});
        let bound = self.write(Method::PATCH, &pod, MERGE_PATCH, &patch).await;
        if !bound.status().is_success() {
            return bound;
        }
        let scheduled = json!({
            "type": "PodScheduled", "status": "True", "reason": null, "message": null, "lastTransitionTime": format!("{:.0}", now()),
        });
        let patch = json!({"status": {"conditions": [scheduled]}});
        self.write(Method::PATCH, &format!("{pod}/status"), STRATEGIC_PATCH, &patch)
            .await;
        reply(201, binding)
    }

    /// The rejection of an eviction by the bridge. Without an answer in time, the eviction goes on.
    async fn review(&self, target: Target<'_>, request: &Request<Bytes>, eviction: Value) -> Option<Reply> {
        let header = |name| {
            request
                .headers()
                .get_all(name)
                .into_iter()
                .filter_map(|value| value.to_str().ok())
        };
        let groups: Vec<_> = header("impersonate-group").collect();
        if groups.contains(&UNREVIEWED) {
            return None;
        }
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {
            "uid": "review", "operation": "CREATE", "namespace": target.namespace, "name": target.name, "object": eviction,
            "resource": {"group": "", "version": "v1", "resource": "pods"}, "subResource": "eviction",
            "userInfo": {"username": header("impersonate-user").next().unwrap_or(ADMIN), "groups": groups},
        }});
        let endpoint = fastrand::choice(lock(&self.settings).service.endpoints.values()).cloned();
        let response = match &endpoint {
            Some(Endpoint { port, ended, .. }) => ended
                .run_until_cancelled(self.call_webhook(port, &review))
                .await
                .flatten(),
            None => None,
        };
        let (mut settings, pod) = (
            lock(&self.settings),
            eviction["deleteOptions"]["preconditions"]["uid"].as_str(),
        );
        settings.interference.reviewed(target.name, response.as_ref());
        let rejection = response.as_ref().and_then(rejection);
        if settings.service.reviewed(
            pod.unwrap_or_default(),
            endpoint.map(|one| one.replica),
            rejection.is_some(),
        ) {
            let otherwise = format!("the eviction of {} is still rejected", target.name);
            settings
                .findings
                .expect(Rule::BrokenBridgeOpens, rejection.is_none(), &otherwise);
        }
        rejection
    }

    /// The bridge's response, unless the call fails.
    async fn call_webhook(&self, port: &Caller, review: &Value) -> Option<Value> {
        let path = self.webhook["clientConfig"]["service"]["path"].as_str()?;
        let patience = Duration::from_secs(self.webhook["timeoutSeconds"].as_u64()?);
        let answer = timeout(patience, port.post(path, review))
            .await
            .ok()?
            .ok()?
            .json()
            .ok()?;
        answer.get("response").cloned()
    }
}

fn rejection(response: &Value) -> Option<Reply> {
    let status = (response["allowed"] == false).then_some(&response["status"])?;
    let text = |member: &str| status[member].as_str().unwrap_or_default();
    let code = status["code"].as_u64().and_then(|code| code.try_into().ok());
    Some(failure(code.unwrap_or(400), text("reason"), text("message")))
}
