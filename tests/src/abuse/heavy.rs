//! Requests of a few kilobytes or megabytes that once cost a server hundreds of megabytes, or seconds of a processor.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::calls::{JSON_PATCH, MERGE_PATCH};
use crate::load::Call;
use crate::objects::{ROOT, eviction_request};

/// A UID that no pod has.
const UID: &str = "00000000-0000-4000-ab05-00000000dead";

fn owner(number: usize) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "name": format!("n{number}"), "uid": format!("{number:08x}"),
        "controller": true,
    })
}

/// A request for a pod, with another member of its metadata.
fn request(namespace: &str, member: &str, value: Value) -> Bytes {
    let mut object = eviction_request(namespace, "missing", UID);
    if let Some(metadata) = object.pointer_mut("/metadata").and_then(Value::as_object_mut) {
        metadata.insert(member.to_owned(), value);
    }
    Bytes::from(object.to_string())
}

fn filled(count: usize, one: impl Fn(usize) -> Value) -> Value {
    Value::Array((0..count).map(one).collect())
}

/// Each call with the status that it must get, for a namespace whose only request is named `existing`.
///
/// None creates an object: the ledger of a soak would not know it.
pub fn calls(namespace: &str, existing: &str) -> Vec<(Call, u16)> {
    let collection = format!("{ROOT}/namespaces/{namespace}/evictionrequests");
    let post = |body| Call::post(collection.clone(), body);
    let maintenances = format!("{ROOT}/nodemaintenances");
    let terms = filled(
        30_000,
        |number| json!({ "matchExpressions": [{ "key": format!("-{number}"), "operator": "In", "values": [] }] }),
    );
    let labels: serde_json::Map<String, Value> = (0..100_000)
        .map(|number| (format!("-bad/{number}/-"), json!("x")))
        .collect();
    let moves = filled(
        40_000,
        |_| json!({ "op": "move", "from": "/metadata/labels/a", "path": "/metadata/labels/a" }),
    );
    let with_owners = |count| request(namespace, "ownerReferences", filled(count, owner));
    let finalizers = filled(60_000, |number| json!(format!("bad finalizer {number}")));
    let maintenance = |terms: Value| {
        json!({
            "apiVersion": "coordination.k8s.io/v1alpha3", "kind": "NodeMaintenance", "metadata": { "name": "abuse" },
            "spec": { "nodeSelector": { "nodeSelectorTerms": terms } },
        })
        .to_string()
    };
    let any_node =
        json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] }]);
    let patch = |path: String, media_type, body: Value| Call {
        content_type: Some(media_type),
        ..Call::merge_patch(path, Bytes::from(body.to_string()))
    };
    let growing = json!({ "status": { "conditions": [{
        "type": "example.com/Grows", "status": "True", "reason": "R", "message": "x".repeat(30_000),
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }] } });
    let other_name = json!("11111111-0000-4000-ab05-00000000dead");
    let foreign = json!(["foreign.example.com/never"]);
    let dry_run = |path: &str, body| Call::post(format!("{path}?dryRun=All"), body);
    vec![
        // Errors that repeat their input.
        (post(with_owners(1_500)), 422),
        (dry_run(&collection, with_owners(1_500)), 422),
        (post(request(namespace, "labels", labels.into())), 422),
        (post(request(namespace, "finalizers", finalizers)), 422),
        (Call::post(maintenances.clone(), maintenance(terms).into()), 422),
        // Checks that are not linear in their input.
        (post(with_owners(10_000)), 422),
        (patch(format!("{collection}/{existing}"), JSON_PATCH, moves), 413),
        // Another pod's name, and a foreign finalizer.
        (post(request(namespace, "name", other_name)), 422),
        (
            dry_run(&collection, request(namespace, "finalizers", foreign)),
            201,
        ),
        // A status that declares what nobody may, and one that grows.
        (
            patch(format!("{collection}/{existing}/status"), MERGE_PATCH, growing),
            200,
        ),
        // What a dry run tells about nodes, and backups that remove those of others.
        (dry_run(&maintenances, maintenance(any_node).into()), 201),
        (Call::post("/storage/backups?keep=-1", Bytes::new()), 400),
        (
            Call::get(format!("{collection}?labelSelector={}", "k%2C".repeat(3_000))),
            400,
        ),
    ]
}
