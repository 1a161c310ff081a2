//! Checks that all of Drydock's servers use the same store (the embedded RocksDB or etcd). Also warns if the server seems to have
//! gone back to the embedded store after a migration to etcd.

use drydock_analysis::installation::components;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{Check, ETCD, ETCD_CLIENT, Facts, Finding, Fix, SERVER};

pub(super) const STORE: Check = Check("Store");
const CHOOSE: &str = "Choose one store: see docs/operations/etcd.md#if-the-wrong-store-serves.";

pub(super) fn check(facts: &Facts) -> Option<Finding> {
    let scaled_up = facts.workloads_of(SERVER).filter(|one| one.spec.replicas > 0);
    let templates: Vec<&Pod> = scaled_up.map(|one| &one.spec.template).collect();
    let pods: Vec<&Pod> = (facts.pods.iter().flatten())
        .filter(|pod| components::component(pod) == Some(SERVER))
        .filter(|pod| pod_fields::is_ready(pod) && pod.metadata.deletion_timestamp.is_none())
        .collect();
    // Compare the workloads' pod templates only with each other, and likewise the pods. At the start of a migration, a template
    // already names etcd while its pod still uses the embedded store, which is no fault.
    if has_both_stores(&templates) || has_both_stores(&pods) {
        return Some(STORE.failed(
            "Two stores answer behind one Service: the embedded store and etcd. Each API request sees the hooks and \
             drains of only one of the stores.",
            Fix::advice(CHOOSE),
        ));
    }
    match templates.as_slice() {
        [only] if is_embedded(only) => warn_of_abandoned_etcd(facts),
        [] | [_] => None,
        _ => Some(STORE.warning(
            "More than one workload runs Drydock's server.",
            Fix::advice(
                "Repeat step 3 of docs/operations/etcd.md#migrate-to-etcd, or prune the StatefulSet.",
            ),
        )),
    }
}

fn is_on_etcd(pod: &Pod) -> bool {
    components::flag(pod, "--storage-backend") == Some("etcd")
}

fn is_embedded(pod: &Pod) -> bool {
    !is_on_etcd(pod) && components::flag(pod, "--data-dir").is_some()
}

fn has_both_stores(pods: &[&Pod]) -> bool {
    pods.iter().copied().any(is_on_etcd) && pods.iter().copied().any(is_embedded)
}

/// Warns if the server uses the embedded store although etcd seems to have been used before. The evidence is a PVC of etcd, or
/// the Secret with the client certificate for etcd. Helm does not manage those objects, so they survive a rollback to old values.
fn warn_of_abandoned_etcd(facts: &Facts) -> Option<Finding> {
    let mut claims = facts.claims.iter().flatten();
    let claim = claims.find(|claim| {
        claim
            .labels()
            .get(components::NAME_LABEL)
            .is_some_and(|name| name == ETCD)
    });
    let trace = match (claim, &facts.has_etcd_client, &facts.claims) {
        (Some(claim), ..) => format!("etcd's claim {}", claim.name_any()),
        (_, Ok(true), _) => format!("the Secret {ETCD_CLIENT}"),
        (_, Err(error), _) | (_, _, Err(error)) if error.is_forbidden() => {
            return Some(STORE.skipped(format!(
                "You may not read the claims or the Secret {ETCD_CLIENT}."
            )));
        }
        (_, Err(error), _) | (_, _, Err(error)) => return Some(STORE.unread("Whether etcd was used", error)),
        _ => return None,
    };
    Some(STORE.warning(
        format!(
            "The server uses the embedded store, but {trace} exists. If Drydock used etcd before, the hooks and \
             drains that it stored there are missing now."
        ),
        Fix::advice(CHOOSE),
    ))
}
