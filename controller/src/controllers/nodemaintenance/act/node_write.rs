//! Patches a node, even if other clients write it so often that the cached resource version is always out of date.

use drydock_client::nodemaintenance::RELEASED_ANNOTATION;
use drydock_connect::objects::{self, Api};
use drydock_drain::autoscalers::scale_down::ScaleDownProtector;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use serde_json::{Value, json};

use crate::runtime::api::{self, Error, merge_patch};

/// Sends the merge patch. After a conflict, sends the same change as a JSON patch, which tests only the relevant fields instead
/// of the resource version.
pub(super) async fn write(host: &Client, node: &Node, patch: &Value) -> Result<Node, Error> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let nodes: Api<Node> = Api::all(host.clone());
    let conflict = match merge_patch(&nodes, name, patch).await {
        Err(error) if error.is_conflict() && error.is_outdated() => error,
        written => return written,
    };
    let request = http::Request::patch(format!("{}/{name}", nodes.resource_url()))
        .header(http::header::CONTENT_TYPE, "application/json-patch+json")
        .body(json_patch(node, patch).to_string().into_bytes());
    let written = api::write(&nodes, async {
        objects::request(host, request.map_err(kube::Error::HttpError)?).await
    })
    .await;
    // Return the original conflict if a `test` operation has failed. kube-apiserver reports that with a 422 that, unlike the one for
    // an invalid node, names no object.
    // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go>
    written.map_err(|error| {
        let details = error.status().and_then(|status| status.details.as_ref());
        let names_node = details.is_some_and(|details| !details.name.is_empty());
        if error.is_invalid() && !names_node && !error.is_webhook_denial() {
            conflict
        } else {
            error
        }
    })
}

/// Converts the merge patch to a JSON patch. Before it writes a field, the JSON patch tests that the field still has its cached
/// value. An absent field is tested against `null`, which kube-apiserver accepts as a match.
fn json_patch(node: &Node, merge: &Value) -> Value {
    let node = json!(node);
    let path = |parent: &str, key: &str| format!("{parent}/{}", key.replace('/', "~1"));
    let test = |path: &str| json!({"op": "test", "path": path, "value": node.pointer(path)});
    let mut operations = vec![test("/metadata/uid")];
    if node.pointer("/metadata/annotations").is_some() {
        operations.push(test(&path("/metadata/annotations", RELEASED_ANNOTATION)));
        // Maintenances and NodeRollouts set the same annotations to keep autoscalers from removing a node. Each of the two saves
        // the former values under its own `record_key`. So if the patch writes the maintenances' key, also test that the value of
        // the rollouts' key is unchanged.
        let written = |key: &str| merge.pointer(&path("/metadata/annotations", key)).is_some();
        if written(ScaleDownProtector::Maintenance.record_key()) {
            operations.push(test(&path(
                "/metadata/annotations",
                ScaleDownProtector::Rollout.record_key(),
            )));
        }
    }
    for parent in ["/metadata/annotations", "/metadata/labels", "/spec"] {
        let Some(fields) = merge.pointer(parent).and_then(Value::as_object) else {
            continue;
        };
        if node.pointer(parent).is_none() {
            operations.extend([test(parent), json!({"op": "add", "path": parent, "value": {}})]);
        }
        for (key, value) in fields {
            let path = path(parent, key);
            operations.push(test(&path));
            if !value.is_null() {
                operations.push(json!({"op": "add", "path": path, "value": value}));
            } else if node.pointer(&path).is_some() {
                operations.push(json!({"op": "remove", "path": path}));
            }
        }
    }
    Value::Array(operations)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{api_double, failure, typed};

    #[tokio::test]
    async fn the_second_attempt_loses_against_a_cordon_or_a_forced_release() {
        let (clients, received) =
            api_double(|request| failure(if request.body.is_array() { 422 } else { 409 }, "", "", json!({})));
        let node = typed(json!({"metadata": {"name": "one", "uid": "u", "annotations": {}}, "spec": {}}));
        let patch = json!({"metadata": {"resourceVersion": "1"}, "spec": {"unschedulable": true}});
        assert!(
            write(&clients.host, &node, &patch)
                .await
                .unwrap_err()
                .is_conflict()
        );
        assert_eq!(
            received.lock().unwrap()[1].body,
            json!([
                {"op": "test", "path": "/metadata/uid", "value": "u"},
                {"op": "test", "path": "/metadata/annotations/nodemaintenance.coordination.k8s.io~1released", "value": null},
                {"op": "test", "path": "/spec/unschedulable", "value": null},
                {"op": "add", "path": "/spec/unschedulable", "value": true},
            ])
        );
    }
}
