//! Tests of `doctor` after the deletion of Drydock's namespace.

use super::causes::alarms;
use super::*;

fn emptied(namespaces: Read<Vec<Namespace>>) -> Facts {
    let mut facts = installed(issue(HOST, 2036));
    (facts.workloads, facts.pods) = (Ok(Vec::new()), Ok(Vec::new()));
    facts.api = Err(Error::NotAvailable("service unavailable".to_owned()));
    facts.namespaces = namespaces;
    facts
}

#[test]
fn a_deleted_namespace_is_one_failure_that_links_the_manual() {
    for (metadata, words) in [
        (json!({"name": "default"}), "namespace ops is gone"),
        (
            json!({"name": "ops", "deletionTimestamp": "2026-05-01T00:00:00Z"}),
            "namespace ops is being deleted",
        ),
    ] {
        let mut facts = emptied(Ok(typed(json!([{"metadata": metadata}]))));
        let (checks, text) = alarms(&facts);
        assert_eq!(
            (checks, diagnose(&facts).status),
            (vec!["Namespace"], Failed),
            "{text}"
        );
        assert!(
            text.contains(words) && text.contains("#if-the-namespace-was-deleted"),
            "{text}"
        );
        assert!(!text.contains("manifests"), "{text}");
        put_node_under_maintenance(&mut facts);
        assert_eq!(alarms(&facts).0, ["Namespace", "Nodes"]);
    }
}

#[test]
fn a_namespace_that_exists_or_cannot_be_read_is_not_called_gone() {
    for namespaces in [Ok(typed(json!([{"metadata": {"name": "ops"}}]))), forbidden()] {
        let (checks, text) = alarms(&emptied(namespaces));
        assert!(
            !checks.contains(&"Namespace") && text.contains("the chart"),
            "{text}"
        );
    }
}

#[test]
fn a_namespace_that_no_readable_object_names_is_not_called_gone() {
    let mut facts = emptied(Ok(typed(json!([{"metadata": {"name": "default"}}]))));
    facts.webhook = forbidden();
    for (_, read) in &mut facts.api_services {
        *read = forbidden();
    }
    let (checks, text) = alarms(&facts);
    assert!(!checks.contains(&"Namespace"), "{text}");
}
