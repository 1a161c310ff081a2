//! Evaluates a NodeRollout's gates on Kubernetes objects for `--dry-run`, with the user's permissions.
//!
//! A gate is a check that must pass ("be open") for the rollout to continue with a node. A gate on objects evaluates a CEL
//! expression for each of the objects that it selects.

use drydock_client::noderollout::{GateObjects, NodeRolloutSpec};
use drydock_drain::rollout::objects;
use drydock_machinery::rollout::Gates;
use serde_json::Value;

use crate::connection::api::Session;
use crate::connection::concurrent::each;
use crate::terminal::printable;

/// A line for each gate on objects, which says whether the gate is open now.
pub(super) async fn states(session: &Session, spec: &NodeRolloutSpec) -> String {
    let compiled = Gates::of(spec).unwrap_or_default();
    let mut text = String::new();
    let gates = spec
        .gates
        .iter()
        .filter_map(|gate| Some((gate, gate.objects.as_ref()?)));
    let lists = each(gates.clone(), |(_, target)| list(session, target)).await;
    for ((gate, target), listed) in gates.zip(lists) {
        let state = match listed {
            Ok(found) => objects::check(&compiled, &gate.name, target, &found).map_or_else(
                || "is open now.".to_owned(),
                |cause| format!("is closed now. {cause}"),
            ),
            Err(error) => format!("was not checked: {error}"),
        };
        text += &printable(&format!("Gate {} {state}", gate.name));
        text.push('\n');
    }
    text
}

async fn list(session: &Session, target: &GateObjects) -> Result<Vec<Value>, String> {
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(objects::query(target)?)
        .finish();
    let list = session
        .get_path(&format!("{}?{query}", objects::path(target)?))
        .await;
    objects::items(list.map_err(|error| error.to_string())?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::connection::api::typed;
    use crate::testing::mock;

    #[tokio::test]
    async fn each_gate_on_objects_is_open_closed_or_not_checked() {
        let session = mock::session(|path| match path.split('/').nth(4).unwrap() {
            "secret" => (403, json!({"code": 403, "message": "no"})),
            "missing" => (200, json!({"items": []})),
            frozen => (
                200,
                json!({"items": [{"metadata": {"name": "freeze"}, "data": {"frozen": frozen}}]}),
            ),
        });
        for (namespace, expected) in [
            ("false", "is open now."),
            ("true", "is closed now. On configmaps freeze"),
            ("missing", "is closed now. Gate \"g\" finds no configmaps"),
            ("secret", "was not checked"),
        ] {
            let objects = json!({"apiVersion": "v1", "resource": "configmaps", "namespace": namespace, "name": "freeze"});
            let gate =
                json!({"name": "g", "objects": objects, "expression": "object.data.frozen == 'false'"});
            let text = states(&session, &typed(json!({"gates": [gate]})).unwrap()).await;
            assert!(text.starts_with(&format!("Gate g {expected}")), "{text}");
        }
    }
}
