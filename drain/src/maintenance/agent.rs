//! Which static pods the node agent stops in a drain, read from the annotations of its Node. The node agent is Drydock's per-node
//! daemon, which stops a static pod by moving its manifest.

use std::collections::BTreeSet;

use drydock_client::evictioninterceptor::CONTROLLER_PRIORITY;
use drydock_client::evictionrequest::{EvictionRequest, IMPERATIVE_EVICTION};
pub use drydock_client::nodeagent::NODE_UID_ANNOTATION;
use drydock_client::nodeagent::{POD_ANNOTATION, STATIC_POD_INTERCEPTOR, STATIC_PODS_ANNOTATION};
use drydock_machinery::interceptors::RuleSource;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::pods::{self, pod_fields};

/// The interceptor through which the node agent takes part in the EvictionRequests of the static pods that it stops.
pub const INTERCEPTOR: RuleSource<'static> = RuleSource {
    name: STATIC_POD_INTERCEPTOR,
    priority: CONTROLLER_PRIORITY,
    is_controller: true,
};

/// A running node agent. An agent announces itself in annotations on its Node, so posing as one takes write access to that Node
/// or its `status` subresource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Agent {
    /// The agent's pod. This and the entries of `static_pods` have the form `NAMESPACE/NAME`.
    pod: String,
    static_pods: BTreeSet<String>,
}

impl Agent {
    /// The node's agent, if `is_ready(namespace, name)` is true for the agent's pod. Readiness is checked because the annotations
    /// can stay on the Node after the agent is gone.
    pub fn of(node: &Node, is_ready: impl FnOnce(&str, &str) -> bool) -> Option<Self> {
        let annotations = node.metadata.annotations.as_ref()?;
        let pod = annotations.get(POD_ANNOTATION)?;
        let (namespace, name) = pod.split_once('/')?;
        let listed = annotations.get(STATIC_PODS_ANNOTATION).into_iter();
        is_ready(namespace, name).then(|| Self {
            pod: pod.clone(),
            static_pods: listed
                .flat_map(|list| list.split(','))
                .map(str::to_owned)
                .collect(),
        })
    }

    /// Whether this is the agent's own pod.
    pub fn is(&self, namespace: &str, name: &str) -> bool {
        self.pod.split_once('/') == Some((namespace, name))
    }

    /// Whether the agent stops the static pod behind this mirror pod.
    pub fn stops(&self, namespace: &str, name: &str) -> bool {
        self.static_pods.contains(&format!("{namespace}/{name}"))
    }
}

/// The namespace and name of the pod that has announced itself as the node's agent.
pub fn announced_pod(node: &Node) -> Option<(&str, &str)> {
    node.metadata
        .annotations
        .as_ref()?
        .get(POD_ANNOTATION)?
        .split_once('/')
}

/// Whether the agent will never become the active interceptor of this EvictionRequest: the request began without the agent's
/// interceptor, or has already moved on to the eviction.
pub fn has_missed_request(request: &EvictionRequest) -> bool {
    let status = request.status.as_ref();
    status
        .filter(|status| !status.interceptors.is_empty())
        .is_some_and(|status| {
            !status
                .interceptors
                .iter()
                .any(|one| one.name == STATIC_POD_INTERCEPTOR)
                || status
                    .active_interceptors
                    .iter()
                    .any(|name| name == IMPERATIVE_EVICTION)
        })
}

/// Whether this is a static pod that the agent of its node stops. False unless `others` contains the agent's own pod, and that
/// pod is ready.
pub fn stops<'a>(pod: &Pod, node: Option<&Node>, others: impl IntoIterator<Item = &'a Pod>) -> bool {
    let is_ready = |namespace: &str, name: &str| {
        let is_named = |one: &Pod| pod_fields::namespace(one) == namespace && pod_fields::name(one) == name;
        others
            .into_iter()
            .any(|one| is_named(one) && pod_fields::is_ready(one))
    };
    stops_if(pod, node, is_ready)
}

/// Like `stops`, but `is_ready(namespace, name)` says whether a pod on the node is ready.
pub fn stops_if(pod: &Pod, node: Option<&Node>, is_ready: impl FnOnce(&str, &str) -> bool) -> bool {
    node.filter(|_| pods::is_static(&pod.metadata))
        .and_then(|node| Agent::of(node, is_ready))
        .is_some_and(|agent| agent.stops(pod_fields::namespace(pod), pod_fields::name(pod)))
}
