//! Finds that Drydock's namespace was deleted without an uninstall, which leaves Drydock's cluster-scoped objects behind.

use kube::ResourceExt as _;

use super::{Check, Facts, Finding, Fix};

/// The one finding that replaces those about Drydock's components, if their namespace is gone or going.
pub(super) fn deleted(facts: &Facts) -> Option<Finding> {
    let mut all = facts.namespaces.as_ref().ok()?.iter();
    let has_no_workloads = facts.workloads.as_ref().is_ok_and(Vec::is_empty);
    let is_registered = facts
        .api_services
        .iter()
        .any(|(_, read)| matches!(read, Ok(Some(_))));
    // Without one of these objects the namespace is only a guess, and Drydock may be installed in another one.
    let has_leftovers = is_registered || matches!(facts.webhook, Ok(Some(_)));
    let state = match all.find(|one| one.name_any() == facts.namespace) {
        Some(one) if one.metadata.deletion_timestamp.is_some() && !facts.is_standalone() => {
            "is being deleted"
        }
        None if has_leftovers && has_no_workloads && facts.api.is_err() => "is gone",
        _ => return None,
    };
    let effect = if is_registered {
        " Without a server, its APIServices keep every namespace in the cluster from being deleted."
    } else {
        ""
    };
    Some(Check("Namespace").failed(
        format!(
            "Drydock's namespace {} {state}, but Drydock's cluster-scoped objects remain.{effect}",
            facts.namespace
        ),
        Fix::advice(
            "Delete the remaining objects, and then install Drydock again if you still want it: see \
             docs/install/uninstall.md#if-the-namespace-was-deleted.",
        ),
    ))
}
