//! Reads the file of `drain --plan`, which says in which order pods are evicted. An unknown field in an entry is an error,
//! because a silently dropped field could evict pods that the plan protects.

use std::io::ErrorKind;
use std::path::Path;

use drydock_client::nodemaintenance::DrainPlanEntry;
use drydock_connect::file;
use drydock_machinery::codec::yaml;
use drydock_machinery::schema::Structural;
use drydock_proto::kinds::nodemaintenance::v1alpha3::spec_schema;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::error::Error;

/// The largest plan file, in MiB.
const MAX_PLAN_MIB: u64 = 1;

/// Reads the drain plan from a file, which has either a list of entries or an object with `drainPlan` or `spec.drainPlan`.
pub(crate) fn read_plan(path: &Path) -> Result<Vec<DrainPlanEntry>, Error> {
    let what = format!("the plan {}", path.display());
    let read = if path == Path::new("-") {
        file::read_up_to(std::io::stdin(), MAX_PLAN_MIB)
    } else {
        std::fs::File::open(path).and_then(|plan| file::read_up_to(plan, MAX_PLAN_MIB))
    };
    let bytes = read.map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => Error::Usage(format!("{what} is larger than {MAX_PLAN_MIB} MiB")),
        _ => Error::io(&what, error),
    })?;
    let plan = parse_plan(&bytes).map_err(|why| Error::Usage(format!("{what} {why}")))?;
    serde_json::from_value(plan).map_err(|why| Error::Refused(format!("{what} is invalid: {why}")))
}

fn parse_plan(bytes: &[u8]) -> Result<Value, String> {
    let text = file::decode(bytes).map_err(|error| format!("is not YAML: {error}"))?;
    let bytes = text.as_bytes();
    let decoded = yaml::decode(bytes).map_err(|error| format!("is not YAML: {error}"))?;
    if let Some(duplicate) = decoded.duplicates.first() {
        return Err(format!("is invalid: {duplicate}"));
    }
    if !serde_saphyr::from_slice_multiple::<IgnoredAny>(bytes).is_ok_and(|documents| documents.len() <= 1) {
        return Err("must be one YAML document: put all entries into one list".to_owned());
    }
    let at = |pointer: &str| decoded.value.pointer(pointer);
    let mut plans = ["/spec/drainPlan", "/drainPlan", ""]
        .into_iter()
        .filter_map(at)
        .filter(|value| value.is_array());
    let plan = plans
        .next()
        .ok_or("must be a list of entries, or have the field drainPlan")?;
    if plans.next().is_some() {
        return Err("has both drainPlan and spec.drainPlan".to_owned());
    }
    for field in ["podType", "podPriority", "podSelector"] {
        if at(&format!("/{field}")).is_some() || at(&format!("/spec/{field}")).is_some() {
            return Err(format!(
                "has {field} outside its entries: check the indentation, or see --only-pods"
            ));
        }
    }
    for (field, flag) in [
        ("unmanagedPods", "--unmanaged-pods"),
        ("emptyDirPods", "--emptydir-pods"),
        ("disposableVolumes", "--disposable-volumes"),
        ("daemonSetPods", "--daemonset-pods"),
    ] {
        if at(&format!("/{field}")).is_some() || at(&format!("/spec/{field}")).is_some() {
            return Err(format!("has {field}, which is not part of a plan: use {flag}"));
        }
    }
    let schema = Structural::for_kind("NodeMaintenance", "v1alpha3", "", &[("spec", &spec_schema())])
        .map_err(|error| format!("cannot be checked: {error}"))?;
    // Check only for unknown fields here. Wrong types are rejected when the entries are decoded, and wrong values by the server.
    let mut object = json!({"spec": {"drainPlan": plan}});
    let unknown = schema.conform(&mut object).unwrap_or_default();
    match unknown.first() {
        Some(field) => Err(format!("is invalid: {field}")),
        None => Ok(object.pointer("/spec/drainPlan").unwrap_or(plan).clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_lists_or_objects_with_one() {
        let entry = json!([{"podType": "Default", "podPriority": 5}]);
        for text in [
            "- {podType: Default, podPriority: 5}",
            "---\n- {podType: Default, podPriority: 5}\n---\n# end\n",
            "drainPlan: [{podType: Default, podPriority: 5}]",
            r#"{"kind": "NodeMaintenance", "spec": {"drainPlan": [{"podType": "Default", "podPriority": 5}]}}"#,
        ] {
            assert_eq!(parse_plan(text.as_bytes()), Ok(entry.clone()), "{text}");
            let powershell = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let utf16: Vec<_> = powershell.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(parse_plan(&utf16), Ok(entry.clone()), "{text}");
        }
        for text in ["", "kind: Pod", "{"] {
            assert!(parse_plan(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn nothing_in_a_plan_is_silently_dropped() {
        for (text, named) in [
            (
                "- podSelector: {matchExpression: []}",
                "podSelector.matchExpression",
            ),
            (
                "- podSelector: {matchExpressions: [{key: a, operator: In, value: [b]}]}",
                "[0].value",
            ),
            ("- podSelector: {app: web}", "podSelector.app"),
            ("- podselector: {}", "podselector"),
            ("spec: {drainPlan: [], emptyDirPods: Block}", "--emptydir-pods"),
            ("spec: {drainPlan: [{priority: 5}]}", "priority"),
            ("- {podPriority: 5, podPriority: 6}", "already set"),
            ("- podPriority: 5\n---\n- podPriority: 6", "one YAML document"),
            ("- podPriority: 5\n---\n{", "YAML"),
            ("drainPlan:\n- podPriority: 5\npodSelector: {}", "indentation"),
            ("{drainPlan: [], spec: {drainPlan: []}}", "both"),
        ] {
            let error = parse_plan(text.as_bytes()).unwrap_err();
            assert!(error.contains(named), "{text}: {error}");
        }
    }
}
