//! An API and a logind for tests.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use kube::client::Body;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::agent::Agent;
use crate::error::Error;
use crate::inhibitors::Inhibitor;
use crate::logind::Logind;

pub(crate) const BOOT_ID: &str = "this-boot";

pub(crate) fn object<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Advances a paused clock.
pub(crate) async fn settle(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// The record of a node that the maintenance `m` drains.
pub(crate) fn drain(message: &str, targets: &Value) -> Value {
    json!({"maintenances": [{"name": "m", "uid": "m-uid", "stage": "Drain"}], "message": message, "targets": targets})
}

pub(crate) fn node(record: &Value) -> Value {
    json!({
        "metadata": {"name": "n1", "uid": "n1-uid", "annotations": {STATUS_ANNOTATION: record.to_string()}},
        "spec": {"unschedulable": true},
    })
}

/// Responds to every method with the object at `RESOURCE/NAME`, and records the calls.
#[derive(Clone, Default)]
pub(crate) struct FakeApi(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: Map<String, Value>,
    calls: Vec<(String, Value)>,
    is_down: bool,
    /// The status codes of the next creates, the last one first.
    failures: Vec<u16>,
}

impl FakeApi {
    pub(crate) fn with(objects: &Value) -> Self {
        let api = Self::default();
        api.0.lock().unwrap().objects = objects.as_object().unwrap().clone();
        api
    }

    pub(crate) fn put(&self, path: &str, object: Value) {
        self.0.lock().unwrap().objects.insert(path.to_owned(), object);
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.0.lock().unwrap().is_down = is_down;
    }

    pub(crate) fn fail_creates(&self, codes: &[u16]) {
        self.0.lock().unwrap().failures = codes.iter().rev().copied().collect();
    }

    /// The bodies of the calls `METHOD PATH`.
    pub(crate) fn bodies(&self, call: &str) -> Vec<Value> {
        let state = self.0.lock().unwrap();
        let calls = state.calls.iter().filter(|(one, _)| one == call);
        calls.map(|(_, body)| body.clone()).collect()
    }

    /// An agent that has just started on the node `n1`, and has seen its Node.
    pub(crate) fn agent(&self) -> Arc<Agent> {
        let api = self.clone();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let api = api.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                let (code, body) = api.respond(&head, body);
                let response = http::Response::builder().status(code);
                Ok::<_, !>(response.body(Body::from(body.to_string().into_bytes())).unwrap())
            }
        });
        let client = kube::Client::new(service, "default");
        let agent = Agent::new(client.clone(), client, "n1", BOOT_ID);
        let node = self.0.lock().unwrap().objects["nodes/n1"].clone();
        agent.node.send_replace(Some(Arc::new(object(node))));
        Arc::new(agent)
    }

    fn respond(&self, head: &http::request::Parts, body: Value) -> (u16, Value) {
        let mut state = self.0.lock().unwrap();
        if state.is_down {
            return (503, json!({"status": "Failure", "code": 503}));
        }
        let prefixes = [
            "/api/v1/",
            "/apis/coordination.k8s.io/v1alpha3/",
            "namespaces/default/",
        ];
        let path = prefixes
            .iter()
            .fold(head.uri.path(), |path, prefix| path.trim_start_matches(prefix));
        state.calls.push((format!("{} {path}", head.method), body));
        if let Some(code) = state.failures.pop_if(|_| head.method == http::Method::POST) {
            return (code, json!({"status": "Failure", "code": code}));
        }
        match state.objects.get(path.trim_end_matches("/status")) {
            Some(object) => (200, object.clone()),
            None => (
                404,
                json!({"status": "Failure", "code": 404, "details": {"name": path}}),
            ),
        }
    }
}

#[derive(Default)]
pub(crate) struct FakeLogind {
    pub(crate) is_shutting_down: watch::Sender<bool>,
    pub(crate) reboots: Cell<usize>,
    pub(crate) rejects: Cell<bool>,
    /// The inhibitors of other programs.
    pub(crate) others: RefCell<Vec<Inhibitor>>,
    inhibitors: Rc<()>,
}

impl FakeLogind {
    pub(crate) fn is_inhibited(&self) -> bool {
        Rc::strong_count(&self.inhibitors) > 1
    }
}

impl Logind for FakeLogind {
    type Lock = Rc<()>;

    async fn inhibit(&self) -> Result<Rc<()>, Error> {
        Ok(Rc::clone(&self.inhibitors))
    }

    async fn max_delay(&self) -> Result<Duration, Error> {
        Ok(Duration::from_mins(10))
    }

    async fn inhibitors(&self) -> Result<Vec<Inhibitor>, Error> {
        Ok(self.others.borrow().clone())
    }

    async fn systemd_version(&self) -> Result<Option<u32>, Error> {
        Ok(None)
    }

    async fn is_shutting_down(&self) -> Result<bool, Error> {
        Ok(*self.is_shutting_down.borrow())
    }

    async fn until_shutting_down(&self, wanted: bool) -> Result<(), Error> {
        let mut states = self.is_shutting_down.subscribe();
        states.wait_for(|state| *state == wanted).await.unwrap();
        Ok(())
    }

    async fn reboot(&self) -> Result<(), Error> {
        if self.rejects.get() {
            return Err(Error::Logind("Reboot", "access denied".to_owned()));
        }
        self.reboots.set(self.reboots.get() + 1);
        self.is_shutting_down.send_replace(true);
        Ok(())
    }
}
