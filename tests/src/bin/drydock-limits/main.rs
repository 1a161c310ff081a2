//! Measures what client-controlled collections cost, on standalone servers of its own.
//!
//! ```text
//! drydock-limits [WORD...]       only the rows whose name contains a word, e.g. `labels`, `v1alpha1` or `full`
//! DRYDOCK_LIMITS_STORE_MIB=64    the storage limit of the `full store` rows
//! DRYDOCK_BIN_DIR=bin            the directory of the programs
//! ```
//!
//! Each collection is written at its usual size, ten times that, and near its limit. A write is timed until a watch with
//! a label selector delivers it. `growth` is the time per item relative to the row above: linear work stays near or below 1.
//! `CPU` is the server's time for all four writes. On a full store a controller is started, which finds every request unfinished.
#![expect(
    clippy::cast_precision_loss,
    reason = "a benchmark prints a report about JSON of its own"
)]

mod older_versions;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result};
use drydock_client::evictionrequest::RESTORED_ANNOTATION;
use drydock_tests::calls::{APPLY_PATCH, Caller, MERGE_PATCH, Response, Watch};
use drydock_tests::clients::{Protocol, eventually, expect_status};
use drydock_tests::environment::number;
use drydock_tests::load::{Usage, forget_peak, peak_bytes, resident_bytes};
use drydock_tests::objects::{
    GROUP_VERSION, ROOT, eviction_request, idle_maintenance, interceptor, is_true, paused_rollout,
    requests_of,
};
use drydock_tests::standalone::Standalone;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

#[derive(Clone, Copy, Debug)]
enum Kind {
    Request,
    Maintenance,
    Interceptor,
    Rollout,
}

/// The kind, the field, its usual and largest size, and its value at a size.
type Collection = (Kind, &'static str, usize, usize, fn(usize) -> Value);

/// The gates and windows of a rollout are left out: validation allows only 16 and 32.
const COLLECTIONS: [Collection; 18] = [
    (Kind::Request, "metadata.labels", 10, 60_000, map),
    (Kind::Request, "metadata.annotations", 10, 40_000, map),
    (Kind::Request, "metadata.finalizers", 2, 40_000, |size| {
        list(size, |n| json!(format!("a.b/{n}")))
    }),
    (Kind::Request, "metadata.ownerReferences", 1, 64, |size| {
        list(
            size,
            |n| json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": n.to_string()}),
        )
    }),
    (Kind::Request, "metadata.managedFields", 3, 9_000, |size| {
        list(size, |n| {
            json!({"manager": n.to_string(), "operation": "Apply", "apiVersion": GROUP_VERSION,
                "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:other": {}}}})
        })
    }),
    (Kind::Request, "spec.requesters", 1, 100, |size| {
        list(size, |n| json!({"name": format!("r{n}.example.com")}))
    }),
    (Kind::Request, "status.conditions", 3, 6_000, |size| {
        list(size, |n| {
            json!({"type": format!("C{n}"), "status": "True", "reason": "R", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z"})
        })
    }),
    (
        Kind::Maintenance,
        "spec.nodeSelector.nodeSelectorTerms",
        3,
        6_666,
        terms,
    ),
    (Kind::Maintenance, "spec.podSelector.matchLabels", 2, 60_000, map),
    (Kind::Maintenance, "spec.drainPlan", 2, 52, |size| {
        list(size, |n| json!({"podType": "Default", "podPriority": n}))
    }),
    (Kind::Maintenance, "status.nodeStatuses", 3, 5_000, |size| {
        list(size, |n| json!({"nodeRef": {"name": n.to_string()}}))
    }),
    (Kind::Interceptor, "spec.podSelector.matchLabels", 2, 60_000, map),
    (Kind::Interceptor, "spec.matchConditions", 1, 64, |size| {
        // Only the last is false, so that all are evaluated and the interceptor holds no pod.
        (0..size)
            .map(|n| json!({"name": format!("c{n}"), "expression": format!("{n} + 1 < {size}")}))
            .collect()
    }),
    (
        Kind::Rollout,
        "spec.nodeSelector.nodeSelectorTerms",
        3,
        6_666,
        terms,
    ),
    (
        Kind::Rollout,
        "spec.template.podSelector.matchLabels",
        2,
        60_000,
        map,
    ),
    (Kind::Rollout, "spec.skippedNodes", 2, 500, |size| {
        list(size, |n| json!(n.to_string()))
    }),
    (Kind::Rollout, "spec.retries", 2, 500, |size| {
        list(
            size,
            |n| json!({"name": n.to_string(), "startTime": "2026-01-01T00:00:00Z"}),
        )
    }),
    (Kind::Rollout, "status.nodes", 3, 500, |size| {
        list(
            size,
            |n| json!({"name": n.to_string(), "uid": n.to_string(), "phase": "Failed"}),
        )
    }),
];

/// How long the controller may take to start or to finish its work.
const PATIENCE: Duration = Duration::from_mins(1);

/// Stands for the number of a request in the text of a [`Shape`].
const NUMBER: usize = 999_999_999_999;

/// What fills a store: a name, and how it changes a request.
type Shape = (&'static str, fn(&mut Value));

const SHAPES: [Shape; 6] = [
    // Close to 1 KiB each, so that the limits on bytes and on objects are both reached.
    ("small", |request| request["metadata"]["labels"] = own_labels(6)),
    // The most labels that are indexed, in an object just large enough for that.
    ("indexed", |request| {
        request["metadata"]["labels"] = own_labels(64);
        request["metadata"]["annotations"] = json!({"padding": "x".repeat(6_200)});
    }),
    ("labels", |request| {
        request["metadata"]["labels"] = own_labels(5_000);
    }),
    ("annotations", |request| {
        request["metadata"]["annotations"] = map(5_000);
    }),
    // Everything of which the controller keeps some, in a small object.
    ("cached", |request| {
        request["metadata"]["labels"] = own_labels(1);
        request["metadata"]["annotations"] = json!({RESTORED_ANNOTATION: ""});
        request["metadata"]["finalizers"] = list(8, |n| json!(format!("a.b/{n}")));
        request["spec"]["requesters"] = list(8, |n| json!({"name": format!("r{n}.a.b")}));
    }),
    // Just above a size class of the allocator, in an annotation that the controller keeps.
    ("text", |request| {
        request["metadata"]["annotations"] = json!({RESTORED_ANNOTATION: "x".repeat((128 << 10) + 1)});
    }),
];

/// Labels that no other request has.
fn own_labels(size: usize) -> Value {
    (0..size)
        .map(|key| (key.to_string(), NUMBER.to_string()))
        .collect()
}

fn map(size: usize) -> Value {
    (0..size).map(|n| (n.to_string(), "")).collect()
}

fn list(size: usize, item: fn(usize) -> Value) -> Value {
    (0..size).map(item).collect()
}

fn terms(size: usize) -> Value {
    list(
        size,
        |n| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [n.to_string()]}]}),
    )
}

fn request(n: usize, labels: Value) -> Value {
    let mut request = eviction_request("default", "absent", &format!("00000000-0000-4000-8000-{n:012}"));
    request["metadata"]["labels"] = labels;
    request
}

fn path_of(collection: &str, object: &Value) -> String {
    format!(
        "{collection}/{}",
        object["metadata"]["name"].as_str().unwrap_or_default()
    )
}

struct Server {
    standalone: Standalone,
    caller: Caller,
    process: u32,
}

impl Server {
    async fn start(flags: &[&str]) -> Result<Self> {
        // The comparison of cache and store that tests run would be measured too.
        let standalone =
            Standalone::start_with(&[flags, &["--debug-cache-check-period", "24h"]].concat()).await?;
        Ok(Self {
            caller: standalone.caller(Protocol::Http2)?,
            process: standalone.process_id().context("the server runs")?,
            standalone,
        })
    }

    /// Resident memory, which becomes the peak.
    fn baseline(&self) -> Result<u64> {
        forget_peak(self.process)?;
        resident_bytes(self.process)
    }

    fn peak_mib_above(&self, baseline: u64) -> Result<u64> {
        Ok(peak_bytes(self.process)?.saturating_sub(baseline) >> 20)
    }
}

/// Milliseconds until a write is delivered.
async fn timed(watch: &mut Watch, write: impl Future<Output = Result<Response>>) -> Result<f64> {
    let start = Instant::now();
    let response = write.await?;
    anyhow::ensure!(response.status < 300, "{}: {}", response.what, response.text());
    watch.event().await?;
    Ok(start.elapsed().as_secs_f64() * 1000.0)
}

/// Where objects of a kind are created, and one without large collections.
fn plain(kind: Kind, number: usize) -> (String, Value) {
    match kind {
        Kind::Request => (requests_of("default"), request(number, Value::Null)),
        Kind::Maintenance => (format!("{ROOT}/nodemaintenances"), idle_maintenance("m", "n")),
        Kind::Interceptor => (
            format!("{ROOT}/evictioninterceptors"),
            interceptor("i.example.com", "a"),
        ),
        Kind::Rollout => (format!("{ROOT}/noderollouts"), paused_rollout("r", "n")),
    }
}

fn set(object: &mut Value, field: &str, value: Value) {
    *field.split('.').fold(object, |parent, name| &mut parent[name]) = value;
}

/// The times of create, patch, apply and delete.
async fn life_cycle(caller: &Caller, (kind, field, .., value): Collection, size: usize) -> Result<[f64; 4]> {
    let (collection, mut object) = plain(kind, size);
    set(&mut object, field, value(size));
    object["metadata"]["labels"]["size"] = size.to_string().into();
    let path = path_of(&collection, &object);
    let watch = &mut caller
        .watch(&format!("{collection}?watch=true&labelSelector=size%3D{size}"))
        .await?;
    let labeled = |key: &str| {
        json!({"apiVersion": GROUP_VERSION, "kind": object["kind"],
            "metadata": {"name": object["metadata"]["name"], "labels": {key: "yes"}}})
    };
    let mut create = timed(watch, caller.post(&collection, &object)).await?;
    if field.starts_with("status.") {
        create = timed(
            watch,
            caller.patch(&format!("{path}/status"), MERGE_PATCH, &object),
        )
        .await?;
    }
    let applied = format!("{path}?fieldManager=limits");
    Ok([
        create,
        timed(watch, caller.patch(&path, MERGE_PATCH, &labeled("patched"))).await?,
        timed(watch, caller.patch(&applied, APPLY_PATCH, &labeled("applied"))).await?,
        timed(watch, caller.delete(&path)).await?,
    ])
}

async fn sweep(collection @ (kind, field, usual, limit, _): Collection) -> Result<()> {
    let server = Server::start(&[]).await?;
    println!("{kind:?} {field}\n   items  create   patch   apply  delete (ms)  growth  CPU ms  peak MiB");
    let mut previous = None;
    // A tenth of the limit too: at the small sizes fixed costs hide the growth.
    let tenth = Some(limit / 10).filter(|tenth| *tenth > 10 * usual);
    for size in [usual, 10 * usual].into_iter().chain(tenth).chain([limit]) {
        let baseline = server.baseline()?;
        let before = Usage::of(&[server.process])?;
        let times @ [create, patch, apply, delete] = life_cycle(&server.caller, collection, size).await?;
        let per_item = times.iter().sum::<f64>() / size as f64;
        let growth = per_item / previous.replace(per_item).unwrap_or(per_item);
        let peak = server.peak_mib_above(baseline)?;
        let cpu = Usage::of(&[server.process])?.since(before).as_millis();
        println!("{size:8}{create:8.0}{patch:8.0}{apply:8.0}{delete:8.0}{growth:13.2}{cpu:8}{peak:+10}");
    }
    Ok(())
}

/// Creates a pod, and returns a request for it.
async fn request_for_new_pod(caller: &Caller, annotations: Value) -> Result<Value> {
    let pod = json!({"metadata": {"generateName": "p-", "labels": {"app": "a"}, "annotations": annotations},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "c", "image": "example.com/c"}]}});
    let pod = caller
        .post("/api/v1/namespaces/default/pods", &pod)
        .await?
        .expect(201)?;
    let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
    Ok(eviction_request("default", text("name"), text("uid")))
}

/// The time from the create of a request until the controller has evicted its pod.
async fn evict(caller: &Caller, request: &Value) -> Result<Duration> {
    let requests = requests_of("default");
    let name = request["metadata"]["name"].as_str().unwrap_or_default();
    let selected = format!("{requests}?watch=true&fieldSelector=metadata.name%3D{name}");
    let mut watch = caller.watch(&selected).await?;
    let start = Instant::now();
    caller.post(&requests, request).await?.expect(201)?;
    while !is_true(&watch.event().await?["object"], "Evicted") {}
    Ok(start.elapsed())
}

/// The time of an eviction whose request has the collection, or which follows the write of an object that has it.
async fn evict_with(caller: &Caller, (kind, field, .., value): Collection, size: usize) -> Result<Duration> {
    let mut request = request_for_new_pod(caller, json!({})).await?;
    let (is_request, is_status) = (matches!(kind, Kind::Request), field.starts_with("status."));
    if is_request && !is_status {
        set(&mut request, field, value(size));
        return evict(caller, &request).await;
    }
    let (collection, mut object) = plain(kind, size);
    if is_request {
        // An interceptor that never responds keeps the request unfinished.
        let silent = json!({"evictionrequest.coordination.k8s.io/interceptors": "silent.example.com"});
        object = request_for_new_pod(caller, silent).await?;
    }
    set(&mut object, field, value(size));
    caller.post(&collection, &object).await?.expect(201)?;
    if is_status {
        let path = format!("{}/status", path_of(&collection, &object));
        let status = json!({"status": object["status"]});
        caller.patch(&path, MERGE_PATCH, &status).await?.expect(200)?;
    }
    evict(caller, &request).await
}

/// The CPU time of a process, once it has been idle for a second.
async fn usage_when_idle(process: u32) -> Result<Usage> {
    eventually("the controller to be idle", PATIENCE, async || {
        let before = Usage::of(&[process])?;
        sleep(Duration::from_secs(1)).await;
        let after = Usage::of(&[process])?;
        Ok((after.since(before) < Duration::from_millis(30)).then_some(after))
    })
    .await
}

/// For each collection, the time of an eviction and the controller's CPU time until it is idle again.
async fn controller() -> Result<()> {
    let server = Server::start(&[]).await?;
    let controller = server.standalone.start_controller_within(PATIENCE).await?;
    let caller = &server.caller;
    // Every selector of nodes matches it.
    let node = json!({"metadata": {"name": "0", "labels": {"kubernetes.io/hostname": "n"}}});
    caller.post("/api/v1/nodes", &node).await?.expect(201)?;
    for row @ (kind, field, usual, limit, _) in COLLECTIONS {
        print!("controller, {kind:?} {field}:");
        for size in [usual, limit / 10, limit] {
            let before = Usage::of(&[controller])?;
            let time = evict_with(caller, row, size).await?.as_millis();
            let cpu = usage_when_idle(controller).await?.since(before).as_millis();
            print!("  {size} in {time} ms (CPU {cpu})");
            if !matches!(kind, Kind::Request) {
                let (collection, object) = plain(kind, size);
                let path = path_of(&collection, &object);
                caller.delete(&path).await?;
                eventually("the deletion", PATIENCE, async || {
                    Ok((caller.get(&path).await?.status == 404).then_some(()))
                })
                .await?;
            }
        }
        println!();
    }
    Ok(())
}

async fn rejected() -> Result<()> {
    let server = Server::start(&[]).await?;
    let invalid = request(0, (0..240_000).map(|n| (format!("-{n}"), "")).collect());
    let baseline = server.baseline()?;
    let response = server.caller.post(&requests_of("default"), &invalid).await?;
    response.expect(422)?;
    let (bytes, peak) = (response.body.len(), server.peak_mib_above(baseline)?);
    println!("rejected 3 MiB of label keys: response of {bytes} bytes, peak +{peak} MiB");
    Ok(())
}

/// Lists in another namespace, while one of many labels changes again and again.
async fn neighbor() -> Result<()> {
    const CHANGES: usize = 5;
    let server = Server::start(&[]).await?;
    let (requests, object) = (requests_of("default"), request(0, map(60_000)));
    server.caller.post(&requests, &object).await?.expect(201)?;
    let is_done = Cell::new(false);
    let change = async {
        for n in 0..CHANGES {
            let patch = json!({"metadata": {"labels": {"0": n.to_string()}}});
            let response = server
                .caller
                .patch(&path_of(&requests, &object), MERGE_PATCH, &patch)
                .await?;
            // Decoding it would delay the lists in this process.
            anyhow::ensure!(response.status == 200, "{}: {}", response.what, response.text());
        }
        is_done.set(true);
        anyhow::Ok(())
    };
    let list = async {
        let mut connection = server.standalone.raw_client(Protocol::Http2)?.connect().await?;
        let selected = format!("{}?labelSelector=app%3Dweb", requests_of("other"));
        let (mut lists, mut slowest) = (0, Duration::ZERO);
        while !is_done.get() {
            let start = Instant::now();
            let response = connection.send(http::Request::get(&selected).body("")?).await?;
            expect_status(&response, 200)?;
            (lists, slowest) = (lists + 1, slowest.max(start.elapsed()));
        }
        anyhow::Ok((lists, slowest.as_millis()))
    };
    let ((), (lists, slowest)) = tokio::try_join!(change, list)?;
    println!("neighbor of {CHANGES} changes among 60000 labels: {lists} lists, the slowest in {slowest} ms");
    Ok(())
}

/// Fills a store with requests of one shape, then starts a controller on it.
async fn full_store((name, shape): Shape) -> Result<()> {
    const WRITERS: usize = 32;
    let limit: u64 = number("DRYDOCK_LIMITS_STORE_MIB", 64)?;
    let server = Server::start(&[&format!("--storage-object-bytes-limit={limit}Mi")]).await?;
    let requests = requests_of("default");
    let mut object = request(NUMBER, Value::Null);
    shape(&mut object);
    let (text, placeholder) = (object.to_string(), NUMBER.to_string());
    let parts: Vec<&str> = text.split(&placeholder).collect();
    let baseline = server.baseline()?;
    let write = async |writer| {
        let mut connection = server.standalone.raw_client(Protocol::Http1)?.connect().await?;
        let mut created = 0;
        loop {
            let n: usize = created * WRITERS + writer;
            let post = http::Request::post(&requests)
                .header(http::header::CONTENT_TYPE, "application/json")
                .body(parts.join(&format!("{n:012}")))?;
            let response = connection.send(post).await?;
            if response.status() != 201 {
                return expect_status(&response, 503).map(|()| created);
            }
            created += 1;
        }
    };
    let objects: usize = try_join_all((0..WRITERS).map(write)).await?.into_iter().sum();
    let (peak, cpu) = (
        server.peak_mib_above(baseline)?,
        Usage::of(&[server.process])?.cpu.as_secs(),
    );
    println!("full store of {limit} MiB, {name}: {objects} objects, server +{peak} MiB in {cpu} CPU s");
    // Room for the controller's Lease, which it takes once its lists are complete.
    for n in 0..objects.min(4 * WRITERS) {
        let path = path_of(&requests, &request(n, Value::Null));
        let released = json!({"metadata": {"finalizers": null}});
        server.caller.patch(&path, MERGE_PATCH, &released).await?;
        server.caller.delete(&path).await?;
    }
    let controller = server
        .standalone
        .start_controller_within(Duration::from_mins(30))
        .await?;
    let (controller, peak) = (peak_bytes(controller)? >> 20, server.peak_mib_above(baseline)?);
    println!("  after the controller's list: server +{peak} MiB, controller {controller} MiB");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let wants = |row: &str| words.is_empty() || words.iter().any(|word| row.contains(word));
    for collection in COLLECTIONS {
        if wants(&format!("{:?} {}", collection.0, collection.1)) {
            sweep(collection).await?;
        }
    }
    if wants("controller") {
        controller().await?;
    }
    if wants("rejected") {
        rejected().await?;
    }
    if wants("neighbor") {
        neighbor().await?;
    }
    for shape in SHAPES {
        if wants(&format!("full store {}", shape.0)) {
            full_store(shape).await?;
        }
    }
    older_versions::measure(wants).await
}
