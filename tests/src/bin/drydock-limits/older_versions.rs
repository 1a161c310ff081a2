//! Writes of long lists in the older versions, in each encoding. These writes are converted, in part before they are validated, so
//! the lists may be longer than validation allows. Every write is a dry run.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use drydock_machinery::codec::{cbor, protobuf};
use drydock_proto::kinds::evictionrequest::evacuation::INSTIGATOR_PREFIX;
use drydock_proto::protobuf::message_of_kind;
use drydock_tests::calls::{APPLY_PATCH, JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH};
use drydock_tests::load::Usage;
use drydock_tests::objects::requests_of;
use http::Method;
use serde_json::{Value, json};

use super::{Kind, Server, list, path_of, plain, request_for_new_pod, set};

const ROOT: &str = "/apis/coordination.k8s.io/v1alpha1";
const REQUESTS: &str = "namespaces/default/evictionrequests";
const EVACUATIONS: &str = "namespaces/default/evacuations";
const MAINTENANCES: &str = "nodemaintenances";

/// The length of the longer list. The shorter one has a tenth of it.
const ITEMS: usize = 5_000;
/// The same for YAML, whose documents are limited to 20,000 nodes.
const YAML_ITEMS: usize = 1_500;
/// The most CPU time that a list of ten times the length may take, as a factor.
const MAX_GROWTH: f64 = 15.0;
/// A write is repeated until the server has used this much CPU time, which Linux counts in steps of 10 ms.
const LEAST_CPU: Duration = Duration::from_millis(100);

/// The collection, the field, and the item with a number.
type Row = (&'static str, &'static str, fn(usize) -> Value);

const ROWS: [Row; 11] = [
    (REQUESTS, "spec.interceptors", named),
    (REQUESTS, "spec.requesters", named),
    (REQUESTS, "status.conditions", condition),
    (
        EVACUATIONS,
        "spec.evacuators",
        |n| json!({"evacuatorClass": format!("e{n}.example.com"), "priority": n}),
    ),
    (EVACUATIONS, "metadata.finalizers", |n| {
        json!(format!("{INSTIGATOR_PREFIX}r{n}.example.com"))
    }),
    (EVACUATIONS, "status.conditions", condition),
    (
        MAINTENANCES,
        "spec.nodeSelector.nodeSelectorTerms",
        |n| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [n.to_string()]}]}),
    ),
    (MAINTENANCES, "spec.drainPlan", plan_entry),
    (
        MAINTENANCES,
        "status.stageStatuses",
        |n| json!({"name": n.to_string(), "startTimestamp": "2026-01-01T00:00:00Z"}),
    ),
    (MAINTENANCES, "status.drainStatus.reachedDrainTargets", plan_entry),
    (MAINTENANCES, "status.conditions", condition),
];

fn named(n: usize) -> Value {
    json!({"name": format!("n{n}.example.com")})
}

fn condition(n: usize) -> Value {
    json!({"type": format!("C{n}"), "status": "True", "reason": "R", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"})
}

fn plan_entry(n: usize) -> Value {
    json!({"podType": "Default", "podPriority": n})
}

/// Every method with each of its media types.
fn writes() -> impl Iterator<Item = (Method, &'static str)> {
    let objects = [
        "application/json",
        "application/yaml",
        "application/cbor",
        protobuf::MEDIA_TYPE,
    ];
    let patches = [
        JSON_PATCH,
        MERGE_PATCH,
        STRATEGIC_PATCH,
        APPLY_PATCH,
        "application/apply-patch+cbor",
    ];
    let creates = objects.map(|media_type| (Method::POST, media_type));
    let updates = objects.map(|media_type| (Method::PUT, media_type));
    let patches = patches.map(|media_type| (Method::PATCH, media_type));
    creates.into_iter().chain(updates).chain(patches)
}

fn encode(object: &Value, media_type: &str) -> Result<Vec<u8>> {
    Ok(match media_type {
        JSON_PATCH => json!([{"op": "replace", "path": "", "value": object}])
            .to_string()
            .into(),
        protobuf::MEDIA_TYPE => {
            let kind = object["kind"].as_str().unwrap_or_default();
            protobuf::encode(object, message_of_kind("v1alpha1", kind).context("a message")?)?
        }
        _ if media_type.ends_with("cbor") => cbor::encode(object),
        _ if media_type.ends_with("yaml") => serde_saphyr::to_string(object)?.into(),
        _ => object.to_string().into(),
    })
}

/// The status code of a write, and the server's CPU time for it in milliseconds.
async fn cost(
    server: &Server,
    method: &Method,
    path: &str,
    media_type: &str,
    body: Bytes,
) -> Result<(u16, f64)> {
    let (before, mut count) = (Usage::of(&[server.process])?, 0.0);
    loop {
        let response = server
            .caller
            .call(method.clone(), path, media_type, body.clone())
            .await?;
        count += 1.0;
        let cpu = Usage::of(&[server.process])?.since(before);
        if cpu >= LEAST_CPU {
            return Ok((response.status, cpu.as_secs_f64() * 1000.0 / count));
        }
    }
}

/// Prints each write of a row, and returns the largest growth.
async fn sweep((collection, field, item): Row) -> Result<f64> {
    let server = Server::start(&[]).await?;
    let caller = &server.caller;
    // Created in the stored version: a write is converted once more for the managers of another version.
    let request = request_for_new_pod(caller, json!({})).await?;
    caller
        .post(&requests_of("default"), &request)
        .await?
        .expect(201)?;
    let (maintenances, maintenance) = plain(Kind::Maintenance, 0);
    caller.post(&maintenances, &maintenance).await?.expect(201)?;
    let collection = format!("{ROOT}/{collection}");
    let mut stored = caller.get(&collection).await?.expect(200)?["items"][0].take();
    let metadata = stored["metadata"].as_object_mut().context("an object")?;
    metadata.remove("managedFields");
    let is_status = field.starts_with("status.");
    let mut largest: f64 = 0.0;
    for (method, media_type) in writes().filter(|(method, _)| !is_status || *method != Method::POST) {
        let mut object = stored.clone();
        let path = if method == Method::POST {
            object["metadata"]["resourceVersion"] = json!("");
            collection.clone()
        } else {
            path_of(&collection, &object) + if is_status { "/status" } else { "" }
        };
        let is_apply = media_type.contains("apply");
        let force = if is_apply { "&force=true" } else { "" };
        let path = format!("{path}?dryRun=All&fieldManager=limits{force}");
        let items = if media_type.ends_with("yaml") {
            YAML_ITEMS
        } else {
            ITEMS
        };
        let mut cost_of = async |items| {
            set(&mut object, field, list(items, item));
            cost(
                &server,
                &method,
                &path,
                media_type,
                encode(&object, media_type)?.into(),
            )
            .await
        };
        let ((_, short), (status, long)) = (cost_of(items / 10).await?, cost_of(items).await?);
        let growth = long / short;
        println!(
            "  {:6}{media_type:40}{items:6}{status:8}{short:10.1}{long:10.1}{growth:8.1}",
            method.as_str()
        );
        // Any other status means that the write did not get as far as validation, so its time says nothing.
        let is_decoded = [200, 201, 409, 422].contains(&status);
        largest = largest.max(if is_decoded { growth } else { f64::INFINITY });
    }
    Ok(largest)
}

/// Measures the wanted rows, and fails if a write grows faster than [`MAX_GROWTH`].
pub(super) async fn measure(wants: impl Fn(&str) -> bool) -> Result<()> {
    let mut too_slow = Vec::new();
    for row @ (collection, field, _) in ROWS {
        let resource = collection.rsplit('/').next().unwrap_or_default();
        let name = format!("v1alpha1 {resource} {field}");
        if wants(&name) {
            println!("{name}\n{:48} items  status  a tenth:ms   all:ms  factor", "");
            if sweep(row).await? > MAX_GROWTH {
                too_slow.push(name);
            }
        }
    }
    ensure!(
        too_slow.is_empty(),
        "a write failed early, or ten times the items take over {MAX_GROWTH} times the CPU: {too_slow:?}"
    );
    Ok(())
}
