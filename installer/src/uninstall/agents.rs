//! Stops the node agents and removes what they have put on their nodes. The nodes must have been released.

use std::collections::BTreeSet;
use std::time::Duration;

use drydock_client::nodeagent::{
    DUTIES_ANNOTATION, POD_ANNOTATION, REBOOT_REQUIRED_LABEL, SHUTDOWN_CONDITION, STATIC_PODS_ANNOTATION,
};
use drydock_connect::objects::Api;
use drydock_drain::nodes::node_conditions::{find, is_ours};
use drydock_drain::nodes::reboots::{BLOCKED_ANNOTATION, BOOT_ANNOTATION};
use drydock_machinery::names::{dns_label_errors, dns_subdomain_errors};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use kube::api::{DeleteParams, PartialObjectMeta};
use serde_json::{Map, Value, json};

use super::steps::{STOP_TIMEOUT, wait};
use crate::Error;
use crate::host::{self, Host};

const DAEMON_SET: &str = "drydock-node-agent";
/// How long agents get to put the manifests of static pods back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);
const ANNOTATIONS: [&str; 5] = [
    DUTIES_ANNOTATION,
    POD_ANNOTATION,
    STATIC_PODS_ANNOTATION,
    BLOCKED_ANNOTATION,
    BOOT_ANNOTATION,
];

/// Pods by namespace and name.
type Pods = BTreeSet<(String, String)>;

/// Deletes the DaemonSet, which would mark the nodes again, once the static pods are back: nobody else starts them.
pub(super) async fn stop(host: &Host) -> Result<(), Error> {
    let agents = named_by(host, POD_ANNOTATION).await?;
    if agents.is_empty() {
        return Ok(());
    }
    let static_pods = named_by(host, STATIC_PODS_ANNOTATION).await?;
    let stopped = async || {
        // They are few, while their namespace may have several pods for each node.
        let mut missing = Vec::new();
        for pod @ (namespace, name) in &static_pods {
            let api = Api::<PartialObjectMeta<Pod>>::namespaced(host.client.clone(), namespace);
            if host::get(&api, name).await?.is_none() {
                missing.push(pod);
            }
        }
        Ok(names(missing.into_iter()))
    };
    if let Some(pods) = wait(RETURN_TIMEOUT, stopped).await {
        tracing::warn!("continuing although static pods have not restarted: {pods}");
    }
    for namespace in namespaces(&agents) {
        let api = Api::<DaemonSet>::namespaced(host.client.clone(), namespace);
        host::delete_with(&api, DAEMON_SET, &DeleteParams::background()).await?;
    }
    let running = async || Ok(names(existing(host, &agents).await?.iter()));
    if let Some(pods) = wait(STOP_TIMEOUT, running).await {
        tracing::warn!("continuing although pods have not terminated: {pods}");
    }
    Ok(())
}

/// The merge patch that removes the agent's annotations and label; `None` if the node has none.
pub(super) fn removal(node: &Node) -> Option<Value> {
    let is_marked = node.labels().contains_key(REBOOT_REQUIRED_LABEL)
        || ANNOTATIONS
            .iter()
            .any(|key| node.annotations().contains_key(*key));
    is_marked.then(|| {
        let annotations = Map::from_iter(ANNOTATIONS.map(|key| (key.to_owned(), Value::Null)));
        json!({ "metadata": { "annotations": annotations, "labels": { REBOOT_REQUIRED_LABEL: null } } })
    })
}

/// The patch of `nodes/status` that removes the condition of a shutdown. Otherwise only the next agent would.
pub(super) fn condition_removal(node: &Node) -> Option<Value> {
    find(node, SHUTDOWN_CONDITION)
        .is_some_and(is_ours)
        .then(|| json!({ "status": { "conditions": [{ "type": SHUTDOWN_CONDITION, "$patch": "delete" }] } }))
}

/// The pods that an annotation of the nodes lists.
async fn named_by(host: &Host, key: &str) -> Result<Pods, Error> {
    let annotation = |node: PartialObjectMeta<Node>| node.metadata.annotations?.remove(key);
    let lists = host::list(&host.all(), annotation).await?;
    let pods = lists.iter().flat_map(|list| list.split(','));
    Ok(pods
        .filter_map(|pod| pod.split_once('/'))
        .filter(|(namespace, name)| {
            dns_label_errors(namespace).is_empty() && dns_subdomain_errors(name).is_empty()
        })
        .map(|(namespace, name)| (namespace.to_owned(), name.to_owned()))
        .collect())
}

fn namespaces(pods: &Pods) -> BTreeSet<&str> {
    pods.iter().map(|(namespace, _)| namespace.as_str()).collect()
}

async fn existing(host: &Host, pods: &Pods) -> Result<Pods, Error> {
    let listed = |pod: PartialObjectMeta<Pod>| {
        Some((pod.metadata.namespace?, pod.metadata.name?)).filter(|pod| pods.contains(pod))
    };
    let mut found = Pods::new();
    for namespace in namespaces(pods) {
        found.extend(host::list(&Api::namespaced(host.client.clone(), namespace), listed).await?);
    }
    Ok(found)
}

fn names<'a>(pods: impl Iterator<Item = &'a (String, String)>) -> String {
    let names: Vec<_> = pods
        .map(|(namespace, name)| format!("{namespace}/{name}"))
        .collect();
    names.join(", ")
}
