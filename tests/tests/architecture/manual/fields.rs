//! Fields, from the schemas of the kinds.

use drydock_proto::kinds::KINDS;
use serde_json::Value;

use super::{check, header, row};

/// Types whose fields Kubernetes documents, and the fields by which they are recognised.
const STANDARD_TYPES: [(&str, &[&str]); 3] = [
    ("LabelSelector", &["matchLabels", "matchExpressions"]),
    ("NodeSelector", &["nodeSelectorTerms"]),
    ("Condition", &["type", "status", "lastTransitionTime"]),
];

/// Objects whose fields are only named: they repeat another object, or are a controller's bookkeeping.
const FOLDED: [&str; 8] = [
    "spec.template.drainPlan[]",
    "spec.template.escalation",
    "status.breaker.starts[]",
    "status.drainStatus.reachedDrainTargets[]",
    "status.nodeStatuses[].drainTargets[]",
    "status.nodes[].readyAtStart",
    "status.nodes[].workloads[]",
    "status.slots[]",
];

/// The rows of a schema, one for each field, in the order of the schema.
fn rows(schema: &Value, path: &str, table: &mut String) {
    let Some(properties) = schema["properties"].as_object() else {
        return;
    };
    for (name, property) in properties {
        let is_list = property["type"] == "array";
        let path = format!("{path}.{name}{}", if is_list { "[]" } else { "" });
        let inner = if is_list { &property["items"] } else { property };
        let mut description = property["description"].as_str().unwrap_or_default().to_owned();
        // An optional field has a list of types.
        let named = [&inner["format"], &inner["type"], &inner["type"][0]];
        let mut kind = named
            .into_iter()
            .find_map(Value::as_str)
            .unwrap_or(if inner["x-kubernetes-int-or-string"] == true {
                "int32 or string"
            } else {
                "any"
            })
            .to_owned();
        let standard = STANDARD_TYPES.iter().find(|(_, fields)| {
            fields
                .iter()
                .all(|field| inner["properties"].get(field).is_some())
        });
        if let Some((name, _)) = standard {
            kind = format!("Kubernetes' {name}");
        }
        if let Some(values) = inner["enum"].as_array() {
            let values: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
            kind = values.join(", ");
        }
        let default = &property["default"];
        let is_empty = default.as_str() == Some("") || default.is_object() || default.is_array();
        if !default.is_null() && !is_empty {
            kind = format!("{kind}; default {}", default.to_string().trim_matches('"'));
            description = description.replace(&format!(" Defaults to {default}."), "");
        }
        let is_folded = FOLDED.contains(&path.as_str());
        if is_folded {
            let fields = inner["properties"]
                .as_object()
                .expect("a folded object has fields");
            let names: Vec<String> = fields.keys().map(|name| format!("`{name}`")).collect();
            description = format!("{description} Fields: {}.", names.join(", "));
        }
        table.push_str(&row(&[&format!("`{path}`"), &kind, &description]));
        if standard.is_none() && !is_folded {
            rows(inner, &path, table);
        }
    }
}

#[test]
fn pages_list_every_field_of_the_current_version() {
    for kind in KINDS {
        let version = kind.versions.first().expect("a kind has a version");
        let mut table = header(&["field", "type", "meaning"]);
        rows(&(version.spec)(), "spec", &mut table);
        rows(&(version.status)(), "status", &mut table);
        check(&format!("kinds/{}", kind.singular), &table);
    }
}
