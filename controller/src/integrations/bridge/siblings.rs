//! Limits the bridge to one pod of a workload at a time, on nodes that are not being drained.
//!
//! Some callers, such as VPA's updater, limit a disruption by counting the evictions that succeed, and try the next pod after
//! a rejection. The bridge rejects an eviction and carries it out later, so without this limit they would lose every replica.

use std::collections::HashSet;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::nodes::AUTOSCALER_TAINT;
use drydock_drain::surge::controller_of;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client};

use super::PARTY;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::runtime::api::{Error, call};

/// The taints that autoscalers set instead of a cordon. The last is that of Karpenter before 1.0.
const DRAIN_TAINTS: [&str; 3] = [
    AUTOSCALER_TAINT,
    "karpenter.sh/disrupted",
    "karpenter.sh/disruption",
];

/// The name of another pod with the same controller whose eviction through the bridge is in progress, if this one must wait
/// for it.
///
/// # Errors
///
/// [`Error`] of the list of requests.
pub(super) async fn in_progress(
    context: &Context,
    drydock: &Client,
    pod: &Pod,
) -> Result<Option<String>, Error> {
    let stores = &context.stores;
    let node = pod
        .spec
        .node_name
        .as_ref()
        .and_then(|name| stores.nodes.get("", name));
    let owner = |pod: &Pod| controller_of(&pod.metadata).map(|owner| owner.uid.clone());
    let Some(own) = owner(pod).filter(|_| node.is_some_and(|node| !is_being_drained(&node))) else {
        return Ok(None);
    };
    let mut siblings = stores.pods.in_namespace(pod.namespace());
    siblings.retain(|other| other.uid() != pod.uid() && owner(other).as_ref() == Some(&own));
    if siblings.is_empty() {
        return Ok(None);
    }
    let mut cached = siblings
        .iter()
        .filter_map(|other| stores.requests.get(pod.namespace(), other.uid()));
    if let Some(name) = cached.find_map(|request| bridged_pod(&request)) {
        return Ok(Some(name));
    }
    // The caller asked for the last pod milliseconds ago, perhaps through another replica, so the cache may lack its request.
    let mut shared = context.labels.of_pod(pod.labels());
    shared.retain(|key, value| {
        siblings
            .iter()
            .all(|other| other.labels().get(key) == Some(value))
    });
    let selector: Vec<_> = shared
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let requests: Api<EvictionRequest> = Api::namespaced(drydock.clone(), pod.namespace());
    let requests = call(requests.list(&ListParams::default().labels(&selector.join(",")))).await?;
    let uids: HashSet<_> = siblings.iter().map(|other| other.uid()).collect();
    Ok(requests
        .iter()
        .filter(|request| uids.contains(request.metadata.name.as_deref().unwrap_or_default()))
        .find_map(bridged_pod))
}

fn bridged_pod(request: &EvictionRequest) -> Option<String> {
    let pod = request.spec.target.pod.as_ref()?;
    (!request.is_finished() && PARTY.is_requester(request)).then(|| pod.name.clone())
}

/// Whoever drains a node wants all of its pods gone, and counts nothing.
fn is_being_drained(node: &Node) -> bool {
    node.metadata.deletion_timestamp.is_some()
        || node.spec.as_ref().is_some_and(|spec| {
            let mut taints = spec.taints.iter().flatten();
            spec.unschedulable == Some(true) || taints.any(|taint| DRAIN_TAINTS.contains(&taint.key.as_str()))
        })
}
