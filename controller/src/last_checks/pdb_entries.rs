//! Reads whether a pod has an *entry*: its name in `status.disruptedPods` of its PDB.
//!
//! An EvictionHook writes the entry before its HTTP call or Job (the *hand-over*), as [the eviction API does][eviction] before
//! it deletes a pod. Kubernetes [counts the pod as unhealthy][healthy] from then on, so no other eviction gets its disruption.
//! The eviction API does not recognize the entry as the pod's own, and asks a ready pod for a second disruption. So only the
//! controller can be relied on to remove such a pod.
//!
//! [eviction]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/registry/core/pod/storage/eviction.go#L424-L465
//! [healthy]: https://github.com/kubernetes/kubernetes/blob/v1.34.0/pkg/controller/disruption/disruption.go#L914-L930

use drydock_connect::objects::Api;
use drydock_drain::budgets::{lists, selector_of, selects};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;

use super::hand_over::HandOver;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::runtime::api::{Error, call};

/// Whether a cached PDB of the pod lists it.
pub(crate) fn is_listed(stores: &Stores, pod: &Pod) -> bool {
    stores
        .budgets_of(pod)
        .iter()
        .any(|budget| lists(budget, pod.name()))
}

/// Whether the pod's hand-over has begun, and has an entry.
pub(crate) fn has_entry(stores: &Stores, pod: &Pod) -> bool {
    HandOver::of(stores, pod).has_begun() && is_listed(stores, pod)
}

/// Reads the PDBs that select the pod from kube-apiserver.
///
/// # Errors
///
/// [`Error`] of the call.
pub(crate) async fn read_budgets(context: &Context, pod: &Pod) -> Result<Vec<PodDisruptionBudget>, Error> {
    let api: Api<PodDisruptionBudget> = Api::namespaced(context.clients.host.clone(), pod.namespace());
    let mut budgets = call(api.list(&ListParams::default())).await?.items;
    budgets.retain(|budget| selects(budget, pod.namespace(), pod.labels()));
    Ok(budgets)
}

/// How many of the PDB's pods besides `pod` are healthy and have no entry. Reads them from kube-apiserver, since the PDB's
/// status lags.
///
/// # Errors
///
/// [`Error`] of the call.
pub(crate) async fn count_others(
    context: &Context,
    budget: &PodDisruptionBudget,
    pod: &Pod,
) -> Result<i32, Error> {
    let selector = selector_of(budget).map(|selector| selector.to_string());
    let selected = ListParams::default().labels(&selector.unwrap_or_default());
    let api: Api<Pod> = Api::namespaced(context.clients.host.clone(), pod.namespace());
    let pods = call(api.list(&selected)).await?.items;
    let others = pods.iter().filter(|other| {
        other.name() != pod.name()
            && other.is_ready()
            && !other.is_terminating()
            && !lists(budget, other.name())
    });
    Ok(i32::try_from(others.count()).unwrap_or(i32::MAX))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::fixtures::{empty_stores, typed};

    #[test]
    fn the_entry_that_release_0_12_wrote_for_a_hand_over_belongs_to_its_pod() {
        let [objects, marks] = [
            include_str!("../../../tests/fixtures/0.12.0/objects.json"),
            include_str!("../../../tests/fixtures/0.12.0/marks.json"),
        ]
        .map(|text| serde_json::from_str::<Value>(text).unwrap());
        let stores = empty_stores();
        stores.hooks.put(typed(objects["evictionhooks"][0].clone()));
        stores
            .budgets
            .put(typed(marks["poddisruptionbudgets"][0].clone()));
        let pods: Vec<Pod> = typed(marks["pods"].clone());
        let with_entry = pods.iter().filter(|pod| has_entry(&stores, pod));
        assert_eq!(with_entry.map(Pod::name).collect::<Vec<_>>(), ["db-1"]);
    }
}
