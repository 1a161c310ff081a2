//! An API that stores requests and checks versions and times. Its clock is tokio's, and decades behind the system's.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub(crate) const NAME: &str = "backup.example.com";

#[derive(Default)]
pub(crate) struct State {
    pub(crate) requests: BTreeMap<String, Value>,
    /// The result of each accepted write.
    pub(crate) writes: Vec<Arc<EvictionRequest>>,
    pub(crate) invalid_writes: usize,
    /// The status code of every response.
    pub(crate) outage: Option<u16>,
    pub(crate) most_in_flight: usize,
    in_flight: usize,
    version: u64,
}

impl State {
    fn store(&mut self, name: &str, patch: &Value) -> Arc<EvictionRequest> {
        let request = self.requests.entry(name.to_owned()).or_default();
        for (part, fields) in patch.as_object().unwrap() {
            for (field, value) in fields.as_object().unwrap() {
                request[part][field] = value.clone();
            }
        }
        self.version += 1;
        request["metadata"]["resourceVersion"] = json!(self.version.to_string());
        Arc::new(serde_json::from_value(request.clone()).unwrap())
    }

    fn respond(&mut self, name: Option<&str>, patch: Option<Value>, now: i64) -> (u16, Value) {
        let failure = |code, name| {
            (
                code,
                json!({"code": code, "message": "no", "details": {"name": name}}),
            )
        };
        if let Some(code) = self.outage {
            return failure(code, "");
        }
        let Some(name) = name else {
            let items: Vec<_> = self.requests.values().collect();
            return (200, json!({"metadata": {"resourceVersion": "1"}, "items": items}));
        };
        let Some(stored) = self.requests.get(name) else {
            return failure(404, name);
        };
        let Some(patch) = patch else {
            return (200, stored.clone());
        };
        let precondition = &patch["metadata"]["resourceVersion"];
        if !precondition.is_null() && *precondition != stored["metadata"]["resourceVersion"] {
            return failure(409, name);
        }
        for field in [
            "startTime",
            "heartbeatTime",
            "completionTime",
            "expectedFinishTime",
        ] {
            let second = |of: &Value| {
                let time = of["status"]["interceptors"][0][field].as_str()?;
                Some(time.parse::<Timestamp>().unwrap().as_second())
            };
            let is_valid = match (field, second(stored), second(&patch)) {
                (_, old, new) if old == new => true,
                ("expectedFinishTime", _, new) => new.is_none_or(|new| new >= now),
                (_, None, Some(new)) => (new - now).abs() <= 10,
                ("heartbeatTime", Some(old), Some(new)) => new - old >= 60 && new - now <= 10,
                _ => false,
            };
            if !is_valid {
                self.invalid_writes += 1;
                return failure(422, name);
            }
        }
        let written = self.store(name, &patch);
        self.writes.push(written);
        (200, self.requests[name].clone())
    }
}

#[derive(Clone)]
pub(crate) struct Server {
    state: Arc<Mutex<State>>,
    started: Instant,
}

impl Server {
    pub(crate) fn new() -> Self {
        Self {
            state: Arc::default(),
            started: Instant::now(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH + self.started.elapsed()
    }

    /// Stores a request in which it is the turn of [`NAME`].
    pub(crate) fn create(&self, name: &str) -> Arc<EvictionRequest> {
        self.change(name, &json!({
            "metadata": {"name": name, "namespace": "shop", "uid": "first"},
            "spec": {"target": {"pod": {"name": "web", "uid": name}}, "requesters": [{"name": "a.example.com"}]},
            "status": {"activeInterceptors": [NAME], "interceptors": [{"name": NAME}]},
        }))
    }

    /// Replaces fields of the metadata, the spec and the status.
    pub(crate) fn change(&self, name: &str, patch: &Value) -> Arc<EvictionRequest> {
        self.state().store(name, patch)
    }

    pub(crate) fn status(&self, name: &str) -> Value {
        self.state().requests[name]["status"].clone()
    }

    pub(crate) fn entry(&self, name: &str) -> Value {
        self.status(name)["interceptors"][0].clone()
    }

    pub(crate) fn client(&self) -> Client {
        let server = self.clone();
        Client::new(
            tower::service_fn(move |request| server.clone().serve(request)),
            "default",
        )
    }

    async fn serve(self, request: http::Request<Body>) -> http::Result<http::Response<Body>> {
        let (head, body) = request.into_parts();
        let (code, body) = if head.uri.to_string().contains("watch=true") {
            // A watch delivers nothing, and expires.
            sleep(Duration::from_secs(10)).await;
            (200, json!({"type": "ERROR", "object": {"code": 410}}))
        } else {
            let patch = serde_json::from_slice(&body.collect_bytes().await.unwrap()).ok();
            self.state().in_flight += 1;
            sleep(Duration::from_millis(10)).await;
            let mut state = self.state();
            state.most_in_flight = state.most_in_flight.max(state.in_flight);
            state.in_flight -= 1;
            state.respond(head.uri.path().split('/').nth(7), patch, self.now().as_second())
        };
        let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&self.now());
        http::Response::builder()
            .status(code)
            .header("date", date.unwrap())
            .body(Body::from(format!("{body}\n").into_bytes()))
    }
}
