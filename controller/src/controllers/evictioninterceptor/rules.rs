//! Compiles EvictionInterceptors once per generation, and finds those that match a pod. A *rule* is one such object: it gives an
//! interceptor to the pods that match its selectors and CEL conditions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use drydock_client::evictioninterceptor::{EvictionInterceptor, InterceptorRole};
use drydock_connect::objects::is_placeholder;
pub(crate) use drydock_machinery::interceptors::rule::{InvalidRule, Rule};
use kube::Client;
use serde_json::Value;

use crate::cache::pod::{Pod, complete_pods};
use crate::cache::stores::Stores;
use crate::runtime::api::{Error, find};
use crate::runtime::sync::lock;

/// An interceptor that a rule registers for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MatchedInterceptor {
    pub name: String,
    /// Its priority, 0 to 100000.
    pub priority: i32,
    /// Whether it has the role `controller`.
    pub is_controller: bool,
}

/// The interceptors that rules register for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RuleMatches {
    /// Every rule could be evaluated, and these interceptors match.
    Known(Vec<MatchedInterceptor>),
    /// A rule cannot be evaluated for the pod. The pod's eviction waits, so that no interceptor is skipped by mistake.
    Unknown(UnusableRule),
}

/// A rule that cannot be evaluated for a pod.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("It is unknown whether EvictionInterceptor {name} matches the pod: {why}")]
pub(crate) struct UnusableRule {
    /// The name of the EvictionInterceptor.
    pub name: String,
    /// Why the rule cannot be evaluated.
    pub why: String,
}

type CompiledRule = Arc<Result<Arc<Rule>, InvalidRule>>;

/// Compiled rules by the UID of their object, with the generation they were compiled from.
#[derive(Debug, Default)]
pub(crate) struct InterceptorRuleCache {
    compiled: Mutex<HashMap<String, (Option<i64>, CompiledRule)>>,
}

impl InterceptorRuleCache {
    /// The object's compiled rule. Compiles the rule unless the cache has it for the object's generation.
    pub(crate) fn get_or_compile(&self, object: &EvictionInterceptor) -> CompiledRule {
        let uid = object.metadata.uid.clone().unwrap_or_default();
        let generation = object.metadata.generation;
        if let Some((known, rule)) = lock(&self.compiled).get(&uid)
            && *known == generation
        {
            return Arc::clone(rule);
        }
        let rule = Arc::new(Rule::compile(object).map(Arc::new));
        lock(&self.compiled).insert(uid, (generation, Arc::clone(&rule)));
        rule
    }

    /// Removes the rule of a deleted object.
    pub(crate) fn remove(&self, uid: &str) {
        lock(&self.compiled).remove(uid);
    }

    /// The interceptors whose rules match the pod. A faulty rule must not let a pod be evicted sooner, so the result is `Unknown`
    /// if a rule that may select the pod is invalid or cannot be evaluated.
    ///
    /// # Errors
    ///
    /// [`Error`] of reading the full pod from kube-apiserver, which only rules with CEL conditions need.
    pub(crate) async fn matching(
        &self,
        stores: &Stores,
        host: &Client,
        pod: &Pod,
    ) -> Result<RuleMatches, Error> {
        let namespace = stores.namespaces.get("", pod.namespace());
        let namespace = namespace.filter(|namespace| !is_placeholder(&namespace.metadata));
        let mut complete_pod: Option<Arc<Value>> = None;
        let mut matching = Vec::new();
        for object in stores.interceptors.all() {
            let unknown = |why: String| {
                let name = object.metadata.name.clone().unwrap_or_default();
                Ok(RuleMatches::Unknown(UnusableRule { name, why }))
            };
            if is_placeholder(&object.metadata) {
                return unknown("it cannot be decoded".to_owned());
            }
            // Do not evaluate a namespace selector without the namespace: the watch of namespaces may be behind that of pods.
            if namespace.is_none() && object.spec.namespace_selector.is_some() {
                return unknown(format!("namespace {} is not known yet", pod.namespace()));
            }
            let rule = match &*self.get_or_compile(&object) {
                Ok(rule) => Arc::clone(rule),
                Err(_)
                    if Rule::selectors(&object)
                        .is_ok_and(|rule| !rule.selects(namespace.as_deref(), pod.labels())) =>
                {
                    continue;
                }
                Err(error) => return unknown(error.to_string()),
            };
            if !rule.selects(namespace.as_deref(), pod.labels()) {
                continue;
            }
            if rule.has_conditions() {
                if complete_pod.is_none() {
                    complete_pod = read_complete_pod(host, pod).await?.map(Arc::new);
                }
                let Some(complete_pod) = &complete_pod else {
                    continue;
                };
                let (complete_pod, namespace) = (Arc::clone(complete_pod), namespace.clone());
                let is_match =
                    blocking(move || rule.conditions_hold(&complete_pod, namespace.as_deref())).await;
                match is_match {
                    Some(Ok(true)) => {}
                    Some(Ok(false)) => continue,
                    Some(Err(error)) => return unknown(error.to_string()),
                    None => return unknown("the evaluation of its conditions failed".to_owned()),
                }
            }
            matching.push(MatchedInterceptor {
                name: object.spec.interceptor_name.clone(),
                priority: object.spec.effective_priority(),
                is_controller: object.spec.role == Some(InterceptorRole::Controller),
            });
        }
        Ok(RuleMatches::Known(matching))
    }
}

/// Runs blocking work, such as the evaluation of conditions, on Tokio's blocking pool. `None` if the work panicked.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::task::spawn_blocking(work).await.ok()
}

/// Reads the pod with all its fields from kube-apiserver, as JSON; `None` if no pod has its name any more.
async fn read_complete_pod(host: &Client, pod: &Pod) -> Result<Option<Value>, Error> {
    let object = find(&complete_pods(host, Some(pod.namespace())), pod.name()).await?;
    Ok(object.and_then(|object| serde_json::to_value(object).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rule_is_compiled_once_per_generation() {
        let rules = InterceptorRuleCache::default();
        let object = |generation| -> EvictionInterceptor {
            serde_json::from_value(json!({"metadata": {"name": "r", "uid": "1", "generation": generation}}))
                .unwrap()
        };
        let first = rules.get_or_compile(&object(1));
        assert!(Arc::ptr_eq(&first, &rules.get_or_compile(&object(1))));
        assert!(!Arc::ptr_eq(&first, &rules.get_or_compile(&object(2))));
    }
}
