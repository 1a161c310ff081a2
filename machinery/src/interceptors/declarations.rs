//! What declares interceptors for a pod.

use std::collections::BTreeMap;

use drydock_client::evictionrequest::{
    DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, REPLICA_SET_INTERCEPTOR,
    STATEFUL_SET_INTERCEPTOR,
};
use serde_json::Value;

use super::RuleSource;

/// The interceptors that are part of the controller.
const BUILT_IN: [&str; 5] = [
    DAEMON_SET_INTERCEPTOR,
    DEPLOYMENT_INTERCEPTOR,
    HPA_INTERCEPTOR,
    REPLICA_SET_INTERCEPTOR,
    STATEFUL_SET_INTERCEPTOR,
];

/// What declares interceptors for a pod.
#[derive(Debug, Clone, Default)]
pub struct Declarations<'a> {
    /// The names in `spec.evictionInterceptors`.
    pub eviction_interceptors: Vec<&'a str>,
    /// The names and priorities in `spec.evictionResponders`.
    pub eviction_responders: Vec<(&'a str, Option<i32>)>,
    /// The pod's annotations.
    pub annotations: BTreeMap<&'a str, &'a str>,
    /// The EvictionInterceptor and EvictionHook objects that match the pod.
    pub rules: Vec<RuleSource<'a>>,
    /// Built-in interceptors that apply to the pod without being named.
    pub built_in: Vec<RuleSource<'a>>,
    /// Whether a DaemonSet controls the pod, and it is no static pod.
    pub has_daemon_set: bool,
}

impl<'a> Declarations<'a> {
    /// Those of a pod that has only these annotations.
    pub fn of_annotations(annotations: &'a BTreeMap<String, String>) -> Self {
        let pairs = annotations.iter();
        Self {
            annotations: pairs.map(|(key, value)| (key.as_str(), value.as_str())).collect(),
            ..Self::default()
        }
    }

    /// Those of the pod itself. It is JSON because typed clients drop the fields of other Kubernetes versions.
    pub fn of_pod(pod: &'a Value) -> Self {
        let items = |pointer: &str| {
            pod.pointer(pointer)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
        };
        let name = |item: &'a Value| item.get("name")?.as_str();
        let priority = |item: &Value| i32::try_from(item.get("priority")?.as_i64()?).ok();
        let annotations = pod.pointer("/metadata/annotations").and_then(Value::as_object);
        let annotations: BTreeMap<&str, &str> = annotations
            .into_iter()
            .flatten()
            .filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
            .collect();
        let controller = items("/metadata/ownerReferences")
            .find(|owner| owner.get("controller") == Some(&Value::Bool(true)))
            .and_then(|owner| owner.get("kind")?.as_str());
        Self {
            eviction_interceptors: items("/spec/evictionInterceptors").filter_map(name).collect(),
            eviction_responders: items("/spec/evictionResponders")
                .filter_map(|item| Some((name(item)?, priority(item))))
                .collect(),
            has_daemon_set: controller == Some("DaemonSet")
                && !annotations.contains_key("kubernetes.io/config.mirror"),
            annotations,
            ..Self::default()
        }
    }

    /// Keeps only the responders that act on Drydock's requests: built-in interceptors, and those for which
    /// `is_registered` finds an EvictionInterceptor of that name. The others watch Kubernetes' own API, and would never answer.
    pub fn keep_responders(&mut self, is_registered: impl Fn(&str) -> bool) {
        self.eviction_responders
            .retain(|(name, _)| BUILT_IN.contains(name) || is_registered(name));
    }

    /// Whether the pod's spec or annotations name this interceptor.
    pub fn names(&self, name: &str) -> bool {
        let annotations = self.annotations.iter();
        annotations
            .flat_map(|(key, value)| super::annotation::names_in(key, value))
            .chain(self.eviction_interceptors.iter().copied())
            .chain(self.eviction_responders.iter().map(|responder| responder.0))
            .any(|typed| super::annotation::normalized(typed) == name)
    }
}
