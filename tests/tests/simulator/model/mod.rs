//! The controllers of Kubernetes that a drain depends on. The scenes bring their own kubelet.
//!
//! Each is a pure plan from the objects to writes. It is a client, and acts on a view that is out of date by a seeded time.

mod budgets;
mod deployments;
mod pods;
mod scheduler;

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::calls::{Caller, MERGE_PATCH, STRATEGIC_PATCH};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::fixture::{Build as _, collection_of, name, path, path_of};
use crate::scenes::history::{History, State, uid};

const KINDS: [&str; 6] = [
    "Pod",
    "Node",
    "Deployment",
    "ReplicaSet",
    "StatefulSet",
    "PodDisruptionBudget",
];
const PLANS: [Plan; 5] = [
    deployments::plan,
    pods::of_replica_sets,
    pods::of_stateful_sets,
    budgets::plan,
    scheduler::plan,
];
/// In this time the view shows a controller's own writes, and collects those of others.
const CATCH_UP: Duration = Duration::from_millis(10);
const RESYNC: Duration = Duration::from_secs(30);
/// The pause after a write that admission has denied.
const BACKOFF: Duration = Duration::from_secs(5);

type Plan = fn(&State) -> Vec<Write>;

struct Write {
    method: Method,
    path: String,
    media_type: &'static str,
    body: Value,
    /// The ReplicaSet whose status says whether this was denied.
    reported_by: Option<Value>,
}

impl Write {
    fn new(method: Method, path: String, media_type: &'static str, body: Value) -> Self {
        Self {
            method,
            path,
            media_type,
            body,
            reported_by: None,
        }
    }

    fn create(object: Value) -> Self {
        Self::new(Method::POST, collection_of(&object), "application/json", object)
    }

    fn delete(object: &Value) -> Self {
        Self::new(
            Method::DELETE,
            path_of(object),
            "application/json",
            json!({"preconditions": {"uid": uid(object)}}),
        )
    }

    /// A merge patch of the spec or the status, if it changes anything. It fails if the view is out of date.
    fn update(object: &Value, part: &str, patch: Value) -> Option<Self> {
        let is_change = object[part].clone().with(patch.clone()) != object[part];
        is_change.then(|| {
            let subresource = if part == "status" { "/status" } else { "" };
            let mut body = json!({"metadata": {"resourceVersion": object["metadata"]["resourceVersion"]}});
            body[part] = patch;
            Self::new(Method::PATCH, path_of(object) + subresource, MERGE_PATCH, body)
        })
    }

    fn condition(object: &Value, condition: &Value) -> Self {
        let body = json!({"status": {"conditions": [condition]}});
        Self::new(Method::PATCH, path_of(object) + "/status", STRATEGIC_PATCH, body)
    }

    /// Returns whether admission has denied it.
    async fn send(&self, caller: &Caller) -> Result<bool> {
        let response = caller
            .call(
                self.method.clone(),
                &self.path,
                self.media_type,
                self.body.to_string(),
            )
            .await?;
        let is_denied = [403, 422].contains(&response.status) && self.method == Method::POST;
        let is_expected = is_denied || response.status < 300 || [404, 409].contains(&response.status);
        ensure!(is_expected, "{}: {}", response.what, response.text());
        if let Some(owner) = self.reported_by.as_ref().filter(|_| is_denied) {
            let failure = json!({"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": response.json()?["message"]});
            if owner["status"]["conditions"][0].is_null() {
                Box::pin(Self::condition(owner, &failure).send(caller)).await?;
            }
        }
        Ok(is_denied)
    }
}

fn count(value: &Value) -> usize {
    value
        .as_u64()
        .and_then(|count| count.try_into().ok())
        .unwrap_or_default()
}

/// A number of pods or a percentage of so many, in hundredths of a pod.
fn hundredths(amount: &Value, pods: usize) -> usize {
    let percent = amount
        .as_str()
        .and_then(|text| text.strip_suffix('%')?.parse::<usize>().ok());
    percent.map_or(count(amount) * 100, |percent| percent * pods)
}

fn namespace(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// Those of the objects that this one controls.
fn owned<'a>(objects: &[&'a Value], owner: &Value) -> Vec<&'a Value> {
    let owner = uid(owner);
    objects
        .iter()
        .copied()
        .filter(|object| object["metadata"]["ownerReferences"][0]["uid"] == owner)
        .collect()
}

/// The object with the name of an app, beside this one.
fn named<'a>(objects: &[&'a Value], beside: &Value, app: &Value) -> Option<&'a Value> {
    objects
        .iter()
        .copied()
        .find(|object| app == name(object) && namespace(object) == namespace(beside))
}

async fn act(view: Rc<History>, caller: Caller, plan: Plan) -> Result<!> {
    loop {
        let writes = plan(&view.present());
        if writes.is_empty() {
            view.next_change(RESYNC).await;
        } else {
            let most = if fastrand::u8(..20) == 0 { 700 } else { 40 };
            sleep(Duration::from_millis(fastrand::u64(..most))).await;
        }
        let mut are_all_denied = !writes.is_empty();
        for write in writes {
            are_all_denied &= write.send(&caller).await?;
        }
        if are_all_denied {
            view.next_change(BACKOFF).await;
        }
        sleep(CATCH_UP).await;
    }
}

pub(crate) async fn run(caller: Caller) -> Result<()> {
    let (view, mut tasks) = (Rc::new(History::new()), JoinSet::new());
    for kind in KINDS {
        let (view, caller) = (Rc::clone(&view), caller.clone());
        tasks.spawn_local(async move { view.follow(&caller, path(kind, "", "") + "?labelSelector=").await });
    }
    for plan in PLANS {
        tasks.spawn_local(act(Rc::clone(&view), caller.clone(), plan));
    }
    // A task ends only by failing.
    tasks.join_next().await.map_or(Ok(()), |ended| ended??)
}
