//! Whether a node autoscaler is adding a node for a pod. Autoscalers say so only in Events, which are read when a surge
//! is about to be aborted and are not watched.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::runtime::api::call;

/// The reasons of the Events that Cluster Autoscaler and Karpenter publish on such a pod.
const REASONS: [&str; 2] = ["TriggeredScaleUp", "Nominated"];

/// Those of the pods, by UID, that have such an Event. If Events cannot be read it is all of them: when unsure, a pod
/// waits for its replacement.
pub(super) async fn scaling_up(host: &Client, namespace: &str, pods: HashSet<String>) -> HashSet<String> {
    if pods.is_empty() {
        return pods;
    }
    let events = Api::<Event>::namespaced(host.clone(), namespace);
    let mut found = HashSet::new();
    for reason in REASONS {
        match call(events.list(&ListParams::default().fields(&format!("reason={reason}")))).await {
            Ok(list) => found.extend(list.into_iter().filter_map(|event| event.involved_object.uid)),
            Err(error) => {
                tracing::warn!(namespace, %error, "cannot list events; assuming that a node autoscaler is adding a node");
                return pods;
            }
        }
    }
    &pods & &found
}
