//! Tests the handlers from the request to the bytes of the response, without a socket or filters, and mostly over a memory store.
//! [`Served`] is the server, and [`kinds`] lists the kinds that it serves by default.

mod admission;
mod corrupt;
mod drain_options;
mod encodings;
mod full_store;
mod hooks;
mod interceptors;
mod limits;
mod lists;
mod namespaces;
mod objects;
mod odd_objects;
mod reports;
mod sealed;
mod served_versions;
mod spans;
mod versions;
mod warnings;
mod webhooks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drydock_machinery::clock::ManualClock;
use drydock_machinery::names::AllowedNames;
use drydock_proto::kinds::Kind;
use drydock_storage::memory::MemoryStore;
use http::{HeaderName, HeaderValue, Method, Request, Response};
use http_body::Body as _;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::admission::cluster_policy::ClusterPolicy;
use crate::admission::{AdmissionChain, NamespaceRecords, StoredInterceptorRules};
use crate::authorization::Authorizer;
use crate::cache::{CacheConfig, CacheLimits, CacheMetrics, WatchCache};
use crate::fixtures::{FakeHost, noon};
use crate::host::reviews::{ReviewTtls, Reviews};
use crate::host::{AuthenticationConfig, Host, Namespace};
use crate::metrics::{AdmissionMetrics, Metrics, ServedResource};
use crate::registry::attributes;
use crate::registry::kinds::REGISTRATIONS;
use crate::registry::registration::Registration;
use crate::registry::{evictionhook, evictioninterceptor, evictionrequest};
use crate::request::{AuditRecord, Query, RequestInfo, UserInfo, Warnings};

/// A registered kind, the path of its collection, and the functions that build its sample objects.
#[derive(Clone, Copy)]
struct Sample {
    registration: &'static Registration,
    kind: &'static Kind,
    /// The version that requests use.
    version: &'static str,
    /// The path of the collection, in namespace `shop` for namespaced kinds.
    path: &'static str,
    name: fn(usize) -> String,
    spec: fn(usize) -> Value,
    change: fn() -> Value,
}

const REQUESTS: Sample = Sample::new(
    &evictionrequest::REGISTRATION,
    "/apis/coordination.k8s.io/v1alpha3/namespaces/shop/evictionrequests",
);

const INTERCEPTORS: Sample = Sample::new(
    &evictioninterceptor::REGISTRATION,
    "/apis/coordination.k8s.io/v1alpha3/evictioninterceptors",
);

const HOOKS: Sample = Sample::new(
    &evictionhook::REGISTRATION,
    "/apis/coordination.k8s.io/v1alpha3/namespaces/shop/evictionhooks",
);

/// Every registered kind, in its stored version.
fn kinds() -> Vec<Sample> {
    let sample = |registration: &&'static Registration| {
        let kind = registration.kind();
        let namespace = if kind.is_namespaced() {
            "namespaces/shop/"
        } else {
            ""
        };
        let version = kind.versions[0].name;
        let path = format!("/apis/coordination.k8s.io/{version}/{namespace}{}", kind.plural);
        Sample::new(registration, path.leak())
    };
    REGISTRATIONS.iter().map(sample).collect()
}

impl Sample {
    const fn new(registration: &'static Registration, path: &'static str) -> Self {
        let sample = registration.sample();
        Self {
            registration,
            kind: registration.kind(),
            version: registration.kind().versions[0].name,
            path,
            name: sample.name,
            spec: sample.spec,
            change: sample.change,
        }
    }

    /// The sample object number `n`, as the body of a create.
    fn object(&self, n: usize) -> Value {
        json!({"apiVersion": format!("coordination.k8s.io/{}", self.version), "kind": self.kind.kind,
            "metadata": {"name": (self.name)(n), "labels": {"n": n.to_string(), "all": "yes"}}, "spec": (self.spec)(n)})
    }

    fn object_with(&self, n: usize, metadata: &Value) -> Value {
        let mut object = self.object(n);
        let members = object["metadata"].as_object_mut().unwrap();
        members.extend(metadata.as_object().unwrap().clone());
        object
    }

    /// The URL path of the sample object number `n`.
    fn item(&self, n: usize) -> String {
        format!("{}/{}", self.path, (self.name)(n))
    }
}

/// A status that every kind accepts.
fn status(type_: &str) -> Value {
    json!({"conditions": [{"type": format!("example.com/{type_}"), "status": "True", "reason": "R", "message": "",
        "lastTransitionTime": "2026-06-01T12:00:00Z"}]})
}

/// The handlers over a store, with a fake kube-apiserver (`host`) and a clock that is frozen at noon.
struct Served<S: Store = MemoryStore> {
    api: Api<S>,
    store: S,
    host: Arc<FakeHost>,
    records: Arc<NamespaceRecords<S>>,
    _feeders: DropGuard,
}

impl Served {
    async fn new() -> Self {
        let served = Self::over(MemoryStore::new());
        served.ready().await;
        served
    }
}

impl<S: Store> Served<S> {
    /// The handlers over an existing store. Background tasks fill the caches; `ready` waits for them.
    fn over(store: S) -> Self {
        Self::of_kinds(&kinds(), store)
    }

    fn of_kinds(kinds: &[Sample], store: S) -> Self {
        Self::with_policy(kinds, store, |host, clock, metrics| {
            ClusterPolicy::new(host, clock, metrics, Vec::new(), Vec::new())
        })
    }

    fn with_policy(
        kinds: &[Sample],
        store: S,
        policy: impl FnOnce(Arc<dyn Host>, Arc<dyn Clock>, AdmissionMetrics) -> ClusterPolicy,
    ) -> Self {
        let host = FakeHost::new(AuthenticationConfig::default());
        let clock = Arc::new(ManualClock::new(noon()));
        let dyn_host: Arc<dyn Host> = Arc::clone(&host) as _;
        let served: Vec<ServedResource> = kinds
            .iter()
            .map(|sample| ServedResource {
                group: "coordination.k8s.io",
                version: sample.version,
                resource: sample.kind.plural,
            })
            .collect();
        let metrics = Metrics::register(&mut Registry::default(), served);
        let reviews = Arc::new(Reviews::new(Arc::clone(&dyn_host), ReviewTtls::default()).unwrap());
        let authorizer = Arc::new(Authorizer::new(reviews, Vec::new(), metrics.clone()));
        let policy = policy(
            Arc::clone(&dyn_host),
            Arc::clone(&clock) as _,
            metrics.admission().clone(),
        );
        let chain = Arc::new(AdmissionChain::new(dyn_host, authorizer, None).with_policy(policy));
        let shutdown = CancellationToken::new();
        let mut stores = Vec::new();
        for sample in kinds {
            let names = Arc::new(AllowedNames::default());
            let resource = Arc::new(sample.registration.resource(&names).unwrap());
            let (group, plural) = resource.key_prefix();
            let config = CacheConfig {
                group: group.to_owned(),
                resource: plural.to_owned(),
                extract: attributes::extract(&resource),
                limits: CacheLimits::default(),
                metrics: CacheMetrics::default(),
                seed: 1,
            };
            let (cache, feeder) = WatchCache::new(store.clone(), config);
            tokio::spawn(feeder.run(shutdown.clone()));
            let clock = Arc::clone(&clock) as _;
            stores.push(Arc::new(ResourceStore::new(
                resource,
                store.clone(),
                cache,
                Arc::clone(&chain) as _,
                clock,
            )));
        }
        if let Some(rules) = StoredInterceptorRules::of(&stores, AllowedNames::default()) {
            chain.set_interceptor_rules(Arc::new(rules));
        }
        let resources: Vec<_> = stores.iter().map(|store| Arc::clone(&store.resource)).collect();
        let records = Arc::new(NamespaceRecords::new(
            store.clone(),
            Arc::clone(&host) as _,
            &resources,
        ));
        chain.set_namespace_guard(Arc::clone(&records) as _);
        let catalog = Catalog::new(resources);
        let api = Api::new(catalog, stores, Vec::new(), Arc::clone(&clock) as _);
        Self {
            api,
            store,
            host,
            records,
            _feeders: shutdown.drop_guard(),
        }
    }

    /// Waits until all caches are filled.
    async fn ready(&self) {
        for store in &self.api.stores {
            store.cache.ready().await;
        }
    }

    /// Sends `METHOD target` with headers.
    async fn send_with(&self, line: &str, headers: &[(&str, &str)], body: impl Into<Vec<u8>>) -> Answer {
        let (method, target) = line.split_once(' ').unwrap();
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query = Query::parse(query);
        let mut request = Request::new(RequestBody::from_bytes(body.into()));
        *request.method_mut() = method.clone();
        for (name, value) in headers {
            let name: HeaderName = name.parse().unwrap();
            request.headers_mut().append(name, value.parse().unwrap());
        }
        let context = RequestContext {
            info: RequestInfo::parse(&method, path, &query).unwrap(),
            query,
            user: Arc::new(UserInfo {
                name: "jane".to_owned(),
                ..UserInfo::default()
            }),
            impersonator: None,
            audit_id: HeaderValue::from_static("id"),
            audit: AuditRecord::default(),
            received: tokio::time::Instant::now(),
            deadline: None,
            warnings: Warnings::default(),
            user_agent: "kubectl/v1.37.2".to_owned(),
            remote: ([127, 0, 0, 1], 1).into(),
            ending: CancellationToken::new(),
        };
        let warnings = context.warnings.clone();
        let response = self.api.handle(context, request).await;
        Answer {
            warnings: warnings.texts(),
            line: line.to_owned(),
            code: response.status().as_u16(),
            body: response,
            read: Vec::new(),
        }
    }

    /// Sends a request with a JSON body, or with no body if `body` is null. The body of a PATCH is sent as a merge patch.
    async fn send(&self, line: &str, body: &Value) -> Answer {
        let type_ = if line.starts_with("PATCH") {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.send_with(line, &[("content-type", type_)], body).await
    }

    async fn get(&self, path: &str) -> Answer {
        self.send(&format!("GET {path}"), &Value::Null).await
    }

    /// Creates the sample object number `n`, and returns the created object.
    async fn create(&self, sample: &Sample, n: usize) -> Value {
        self.create_with(sample, n, &json!({})).await
    }

    async fn create_with(&self, sample: &Sample, n: usize, metadata: &Value) -> Value {
        let object = sample.object_with(n, metadata);
        self.send(&format!("POST {}", sample.path), &object)
            .await
            .json(201)
            .await
    }

    /// Sends a request, and asserts that it is rejected with the `expected` code, reason and part of the message.
    async fn refused(&self, line: &str, headers: &[(&str, &str)], body: &str, expected: (u16, &str, &str)) {
        let found = self.send_with(line, headers, body).await.json(expected.0).await;
        let about = format!("{line} {headers:?} {body}: {found}");
        assert_eq!(
            found["reason"].as_str().unwrap_or_default(),
            expected.1,
            "{about}"
        );
        assert!(found["message"].as_str().unwrap().contains(expected.2), "{about}");
        assert_eq!(found["code"], expected.0, "{about}");
    }
}

/// A response whose body is read on demand.
struct Answer {
    line: String,
    code: u16,
    warnings: Vec<String>,
    body: Response<ResponseBody>,
    read: Vec<u8>,
}

impl Answer {
    /// Reads more of the body; returns whether there was more. A body without data for a minute fails the test.
    async fn more(&mut self) -> bool {
        let body = self.body.body_mut();
        let next = std::future::poll_fn(|context| std::pin::Pin::new(&mut *body).poll_frame(context));
        let next = tokio::time::timeout(Duration::from_mins(1), next).await;
        let Some(frame) = next.unwrap_or_else(|_| panic!("{}: no data", self.line)) else {
            return false;
        };
        self.read.extend_from_slice(&frame.unwrap().into_data().unwrap());
        true
    }

    /// Reads the whole body, and asserts that the response has this HTTP code.
    async fn bytes(mut self, code: u16) -> Vec<u8> {
        while self.more().await {}
        let text = String::from_utf8_lossy(&self.read);
        assert_eq!(self.code, code, "{}: {text}", self.line);
        self.read
    }

    /// Like `bytes`, but returns the body as text.
    async fn text(self, code: u16) -> String {
        let line = self.line.clone();
        let bytes = self.bytes(code).await;
        String::from_utf8(bytes).unwrap_or_else(|_| panic!("{line}: not UTF-8"))
    }

    async fn json(self, code: u16) -> Value {
        let line = self.line.clone();
        let text = self.text(code).await;
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}"))
    }

    /// The next event of a watch; `None` at its end.
    async fn event(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.read.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.read.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            if !self.more().await {
                assert!(self.read.is_empty(), "{}: a frame without an end", self.line);
                return None;
            }
        }
    }

    /// The next `count` bytes.
    async fn take(&mut self, count: usize) -> Vec<u8> {
        while self.read.len() < count {
            assert!(self.more().await, "{}: {count} bytes are missing", self.line);
        }
        self.read.drain(..count).collect()
    }
}

/// The value at a JSON pointer, or null.
fn at<'a>(object: &'a Value, pointer: &str) -> &'a Value {
    object.pointer(pointer).unwrap_or(&Value::Null)
}

fn revision(object: &Value) -> u64 {
    at(object, "/metadata/resourceVersion")
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

/// The names of a list's items.
fn names(list: &Value) -> Vec<&str> {
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|item| at(item, "/metadata/name").as_str().unwrap())
        .collect()
}
