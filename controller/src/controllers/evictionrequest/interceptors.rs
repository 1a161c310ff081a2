//! Finds a pod's interceptors and their order.
//!
//! They come from the pod's spec and annotations, from EvictionInterceptors ("rules"), from EvictionHooks ("hooks"), and from the
//! built-in interceptors. [`drydock_machinery::interceptors`] merges these sources. A *workload interceptor* is a built-in one
//! for the pods of a Deployment, StatefulSet, ReplicaSet or HPA.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, OnceLock};

use drydock_client::evictionhook::{EvictionHook, interceptor_name};
use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, REPLICA_SET_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR,
};
use drydock_connect::objects::{Api, is_placeholder};
use drydock_drain::hooks::calls_or_runs_job;
use drydock_machinery::interceptors::{Declarations, declares_interceptors, is_misspelled_key, resolve};
pub(crate) use drydock_machinery::interceptors::{RuleSource, TooManyInterceptors};
use drydock_machinery::names::AllowedNames;
use kube::api::ListParams;
use kube::{Client, ResourceExt};

use crate::cache::hooks::intercepts;
use crate::cache::pod::Pod;
use crate::cache::pod::declarations::declarations;
use crate::cache::stores::Stores;
use crate::controllers::evictioninterceptor::rules::{InterceptorRuleCache, RuleMatches, UnusableRule};
use crate::runtime::api::{Clients, Error, call};
use crate::runtime::sync::lock;

/// The built-in interceptors that can be turned off.
const WORKLOAD_INTERCEPTORS: [&str; 4] = [
    DEPLOYMENT_INTERCEPTOR,
    STATEFUL_SET_INTERCEPTOR,
    HPA_INTERCEPTOR,
    REPLICA_SET_INTERCEPTOR,
];

/// An interceptor that is built into Drydock's controller or its node agent, and can apply to pods that do not declare it.
pub(crate) trait BuiltInInterceptor: Send + Sync + Debug {
    /// Its name, priority and role.
    fn declaration(&self) -> RuleSource<'static>;

    /// Whether the interceptor applies to a pod that does not name it. The controller waits for its caches to sync before it
    /// calls this, but not for an optional watch that keeps failing.
    fn applies_to(&self, pod: &Pod) -> bool;

    /// Whether the controller lacks the permission to act as this interceptor. The interceptor is then turned off.
    fn is_denied(&self) -> bool {
        false
    }
}

/// A pod's interceptors from all sources, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct InterceptorOrder {
    /// The interceptors in the order of their activation, normally ending with the one that calls the eviction API.
    pub names: Vec<String>,
    /// Faults that are reported but do not delay the request, such as an invalid priority or a missing permission to read hooks.
    pub warnings: Vec<String>,
    /// Declarations that cannot be parsed, so that an interceptor may be missing from `names`.
    pub unreadable: Vec<String>,
    /// The value for `EVACUATORS_ANNOTATION`: all interceptors in `names`, with their priorities and roles. `None` unless the pod
    /// has an annotation `evacuation.coordination.k8s.io/priority_NAME`, which is how the older Evacuation API declares an
    /// interceptor (an *evacuator*).
    pub evacuators: Option<String>,
}

/// Why there is no order of interceptors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OrderError {
    /// The pod has more interceptors than an EvictionRequest can list.
    TooMany(TooManyInterceptors),
    /// An EvictionInterceptor cannot be evaluated, so it is unknown whether its interceptor applies to the pod.
    Unknown(UnusableRule),
    /// The pod, or a hook in its namespace, cannot be decoded. The text names that object.
    Unreadable(String),
    /// No watch has delivered the pod's owner yet, or reading the owner failed. A workload interceptor may apply to the pod, but
    /// would skip it while the owner is missing from the cache.
    UnlistedOwner,
}

struct HookInterceptor {
    name: String,
    priority: i32,
    acts: bool,
    /// The name of the EvictionHook, if it cannot be decoded.
    unreadable: Option<String>,
}

/// Orders the interceptors of pods.
#[derive(Debug, Default)]
pub(crate) struct InterceptorOrderer {
    built_in: Mutex<Vec<Arc<dyn BuiltInInterceptor>>>,
    clients: OnceLock<Clients>,
}

impl InterceptorOrderer {
    /// Adds a built-in interceptor that is turned on.
    pub(crate) fn add(&self, source: Arc<dyn BuiltInInterceptor>) {
        lock(&self.built_in).push(source);
    }

    /// Sets the clients with which hooks are listed directly until their watch has synced.
    pub(crate) fn list_hooks_with(&self, clients: Clients) {
        self.clients.get_or_init(|| clients);
    }

    /// The pod's hooks, and a warning if the controller is forbidden to list hooks.
    async fn hooks(
        &self,
        stores: &Stores,
        pod: &Pod,
    ) -> Result<(Vec<HookInterceptor>, Option<String>), Error> {
        let (hooks, failure) = match self.clients.get().filter(|_| !stores.hooks.is_synced()) {
            // Use the cached hooks even while their watch fails, which can happen when drydock-apiserver restarts.
            None => (stores.hooks_concerning(&[pod]), None),
            // The watch has not synced, perhaps only because of its backoff. List the hooks directly, so that the pod does not
            // bypass them.
            Some(clients) => {
                let api: Api<EvictionHook> = Api::namespaced(clients.drydock.clone(), pod.namespace());
                match Box::pin(call(api.list(&ListParams::default()))).await {
                    // An admin's own role may leave out hooks, and that must not stop all evictions.
                    Err(error) if error.is_forbidden() => (Vec::new(), Some(error.to_string())),
                    listed => (listed?.into_iter().map(Arc::new).collect(), None),
                }
            }
        };
        let pod_hooks = hooks
            .iter()
            .filter(|hook| intercepts(&stores.selectors, hook, pod));
        let pod_hooks = pod_hooks.map(|hook| HookInterceptor {
            name: interceptor_name(&hook.name_any()),
            priority: hook.spec.effective_priority(),
            acts: calls_or_runs_job(&hook.spec),
            unreadable: is_placeholder(&hook.metadata).then(|| hook.name_any()),
        });
        let warning = failure.map(|cause| {
            format!("access to EvictionHooks: the controller cannot read them, so the eviction may skip the pod's hooks: {cause}")
        });
        Ok((pod_hooks.collect(), warning))
    }

    /// Whether this is a built-in interceptor that is turned off.
    pub(crate) fn is_off(&self, name: &str) -> bool {
        WORKLOAD_INTERCEPTORS.contains(&name)
            && !lock(&self.built_in)
                .iter()
                .any(|source| source.declaration().name == name && !source.is_denied())
    }

    /// The order of the pod's interceptors. `allowed` contains the reserved names that may be used.
    ///
    /// # Errors
    ///
    /// [`Error`] if an API read fails. The full pod is read for rules with CEL conditions, and the hooks are listed while their
    /// watch has not synced.
    pub(crate) async fn order_of(
        &self,
        rules: &InterceptorRuleCache,
        stores: &Stores,
        host: &Client,
        allowed: &AllowedNames,
        pod: &Pod,
    ) -> Result<Result<InterceptorOrder, OrderError>, Error> {
        let unreadable = |kind: &str, name: &str| {
            Ok(Err(OrderError::Unreadable(format!(
                "The pod's interceptors are unknown, since {kind} {}/{name} cannot be decoded. The controller's log has the cause.",
                pod.namespace()
            ))))
        };
        if is_placeholder(&pod.metadata) {
            return unreadable("Pod", pod.name());
        }
        Ok(match rules.matching(stores, host, pod).await? {
            RuleMatches::Unknown(rule) => Err(OrderError::Unknown(rule)),
            RuleMatches::Known(matched) => {
                let rules = matched.iter().map(|rule| RuleSource {
                    name: &rule.name,
                    priority: rule.priority,
                    is_controller: rule.is_controller,
                });
                let (hooks, warning) = self.hooks(stores, pod).await?;
                if let Some(name) = hooks.iter().find_map(|hook| hook.unreadable.as_deref()) {
                    return unreadable("EvictionHook", name);
                }
                let acting = hooks.iter().filter(|hook| hook.acts);
                let acting: Vec<_> = acting.map(|hook| hook.name.as_str()).collect();
                let hooks = hooks
                    .iter()
                    .map(|HookInterceptor { name, priority, .. }| RuleSource {
                        name,
                        priority: *priority,
                        is_controller: false,
                    });
                let mut declared = Declarations {
                    rules: rules.chain(hooks).collect(),
                    ..declarations(pod)
                };
                declared.keep_responders(|name| is_registered(stores, name));
                self.merge(pod, declared, &acting, allowed).map(|mut order| {
                    order.warnings.extend(warning);
                    order
                })
            }
        })
    }

    /// As [`Self::order_of`], for the order that is stored in an EvictionRequest and cannot change later.
    ///
    /// While a watch of workloads may be behind, this also reads the pod's owners that the caches lack. The result is
    /// [`OrderError::UnlistedOwner`] if that read fails. The same goes if the read finds an owner, and the order has a workload
    /// interceptor, which needs that owner in the cache, and while the first list of an owner's kind is in progress.
    pub(crate) async fn order_to_store(
        &self,
        rules: &InterceptorRuleCache,
        stores: &Stores,
        host: &Client,
        allowed: &AllowedNames,
        pod: &Pod,
    ) -> Result<Result<InterceptorOrder, OrderError>, Error> {
        if stores.awaits_list_of_owner(pod) {
            return Ok(Err(OrderError::UnlistedOwner));
        }
        let Ok(is_unlisted) = stores.fetch_owners(host, pod).await else {
            return Ok(Err(OrderError::UnlistedOwner));
        };
        let needs_owner = |name: &String| WORKLOAD_INTERCEPTORS.contains(&name.as_str());
        Ok(match self.order_of(rules, stores, host, allowed, pod).await? {
            Ok(order) if is_unlisted && order.names.iter().any(needs_owner) => Err(OrderError::UnlistedOwner),
            order => order,
        })
    }

    fn merge(
        &self,
        pod: &Pod,
        mut declared: Declarations<'_>,
        acting_hooks: &[&str],
        allowed: &AllowedNames,
    ) -> Result<InterceptorOrder, OrderError> {
        let sources = lock(&self.built_in).clone();
        for source in sources {
            if !declared.names(source.declaration().name) && source.applies_to(pod) {
                declared.built_in.push(source.declaration());
            }
        }
        let resolved = resolve(&declared, acting_hooks, allowed);
        let order = InterceptorOrder {
            names: resolved.interceptors.into_iter().map(|one| one.name).collect(),
            warnings: resolved.warnings,
            unreadable: resolved.unreadable,
            evacuators: resolved.evacuators,
        };
        match resolved.excess {
            Some(excess) => Err(OrderError::TooMany(excess)),
            None => Ok(order),
        }
    }
}

/// Whether the pod's spec or annotations name any interceptor, or try to. A responder counts only if it is built in.
pub(crate) fn names_any(pod: &Pod) -> bool {
    let mut declared = declarations(pod);
    declared.keep_responders(|_| false);
    let mut keys = declared.annotations.keys();
    !declared.eviction_interceptors.is_empty()
        || !declared.eviction_responders.is_empty()
        || keys.any(|key| declares_interceptors(key) || is_misspelled_key(key))
}

/// The interceptors that the pod has by its spec and annotations alone.
pub(crate) fn declared_names(stores: &Stores, allowed: &AllowedNames, pod: &Pod) -> Vec<String> {
    let mut declared = declarations(pod);
    declared.keep_responders(|name| is_registered(stores, name));
    let interceptors = resolve(&declared, &[], allowed).interceptors;
    interceptors.into_iter().map(|one| one.name).collect()
}

fn is_registered(stores: &Stores, name: &str) -> bool {
    let all = stores.interceptors.all();
    all.iter().any(|rule| rule.spec.interceptor_name == name)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION};
    use drydock_machinery::interceptors::LIST_ANNOTATION;
    use serde_json::{Value, json};

    use super::*;
    use crate::cache::stores::Informers;
    use crate::fixtures::{api_double, empty_stores, failure, pod, typed};

    #[tokio::test]
    async fn a_request_gets_a_warning_if_the_controller_may_not_read_hooks() {
        for code in [403, 404] {
            let (clients, _) = api_double(move |_| failure(code, "Failed", "not for you", json!({})));
            let stores = Stores {
                hooks: Informers::new().1.hooks,
                ..empty_stores()
            };
            let (orders, rules, allowed) = (
                InterceptorOrderer::default(),
                InterceptorRuleCache::default(),
                AllowedNames::default(),
            );
            orders.list_hooks_with(clients.clone());
            let pod = pod(&json!({}));
            let order = orders
                .order_of(&rules, &stores, &clients.host, &allowed, &pod)
                .await;
            assert_eq!(order.is_ok(), code == 403);
            let Ok(order) = order.map(Result::unwrap) else {
                continue;
            };
            assert_eq!(order.names, [IMPERATIVE_EVICTION]);
            assert_eq!(order.warnings.len(), 1);
            let is_clear = |one: &String| one.contains("EvictionHooks") && one.contains("not for you");
            assert!(order.warnings.iter().all(is_clear), "{order:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cached_hooks_apply_without_a_warning_while_their_watch_fails() {
        let stores = empty_stores();
        let spec = json!({"podSelector": {}, "http": {"port": "admin"}});
        stores.hooks.put(typed(
            json!({"metadata": {"namespace": "shop", "name": "flush"}, "spec": spec}),
        ));
        stores.hooks.health().failed("unavailable (503)".to_owned());
        tokio::time::advance(std::time::Duration::from_mins(1)).await;
        let (hooks, warning) = InterceptorOrderer::default()
            .hooks(&stores, &pod(&json!({})))
            .await
            .unwrap();
        assert_eq!((hooks.len(), warning), (1, None));
    }

    #[tokio::test]
    async fn an_unreadable_pod_or_hook_is_named_and_blocks_only_what_depends_on_it() {
        let error = serde_json::from_str::<u8>("").unwrap_err();
        let placeholder = |kind: &str, namespace: &str| {
            let json = json!({"metadata": {"namespace": namespace, "name": "odd"}}).to_string();
            let unreadable = drydock_connect::objects::Unreadable::new(kind, &json, &error);
            serde_json::from_str::<Value>(&unreadable.placeholder(&json).unwrap()).unwrap()
        };
        let (clients, _) = api_double(|_| failure(500, "Failed", "no", json!({})));
        for (pod, hook_namespace, expected) in [
            (pod(&json!({})), "other", None),
            (
                pod(&json!({})),
                "shop",
                Some("EvictionHook shop/odd cannot be decoded"),
            ),
            (
                typed(placeholder("Pod", "shop")),
                "other",
                Some("Pod shop/odd cannot be decoded"),
            ),
        ] {
            let (stores, orders) = (empty_stores(), InterceptorOrderer::default());
            stores
                .hooks
                .put(typed(placeholder("EvictionHook", hook_namespace)));
            let (rules, allowed) = (InterceptorRuleCache::default(), AllowedNames::default());
            let order = orders
                .order_of(&rules, &stores, &clients.host, &allowed, &pod)
                .await;
            match (order.unwrap(), expected) {
                (Ok(_), None) => {}
                (Err(OrderError::Unreadable(why)), Some(expected)) => {
                    assert!(why.contains(expected), "{why}");
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn every_source_of_a_pod_is_merged() {
        let owner = json!([{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "2", "controller": true}]);
        let mut all = json!({
            "metadata": {"ownerReferences": owner, "annotations": {
                LIST_ANNOTATION: "Listed.example.com,,", "evictionrequest.coordination.k8s.io/interceptor": "a.io",
            }},
            "spec": {
                "evictionInterceptors": [{"name": "interceptor.example.com"}],
                "evictionResponders": [{"name": "responder.example.com"}, {"name": "first.io/x", "priority": 30000}],
            },
        });
        let order = |object: &Value| {
            let rule = RuleSource {
                name: "rule.example.com",
                priority: 20_000,
                is_controller: false,
            };
            let pod = pod(object);
            let mut declared = declarations(&pod);
            declared.rules.push(rule);
            InterceptorOrderer::default().merge(&pod, declared, &[], &AllowedNames::default())
        };
        let found = order(&all).unwrap();
        let expected = [
            "first.io/x",
            "rule.example.com",
            "interceptor.example.com",
            "responder.example.com",
            "listed.example.com",
            DAEMON_SET_INTERCEPTOR,
            IMPERATIVE_EVICTION,
        ];
        assert_eq!(found.names, expected);
        assert_eq!((found.warnings.len(), found.unreadable.len()), (1, 1));

        all["metadata"]["annotations"]["kubernetes.io/config.mirror"] = json!("");
        assert!(
            !order(&all)
                .unwrap()
                .names
                .iter()
                .any(|name| name == DAEMON_SET_INTERCEPTOR)
        );

        let list: Vec<_> = (0..16).map(|index| format!("i{index}.example.com")).collect();
        all["metadata"]["annotations"][LIST_ANNOTATION] = json!(list.join(","));
        assert_matches!(order(&all), Err(OrderError::TooMany(excess)) if excess.count == 20);
    }

    impl BuiltInInterceptor for bool {
        fn declaration(&self) -> RuleSource<'static> {
            RuleSource {
                name: HPA_INTERCEPTOR,
                priority: 9000,
                is_controller: false,
            }
        }

        fn applies_to(&self, _: &Pod) -> bool {
            *self
        }
    }

    #[test]
    fn built_in_interceptors_are_asked_unless_the_pod_names_them() {
        for (applies, count) in [(true, Some(2)), (false, Some(1))] {
            let orders = InterceptorOrderer::default();
            assert!(orders.is_off(HPA_INTERCEPTOR) && !orders.is_off("a.example.com"));
            orders.add(Arc::new(applies));
            assert!(!orders.is_off(HPA_INTERCEPTOR));
            let length = |list: &str| {
                let pod = pod(&json!({"metadata": {"annotations": {LIST_ANNOTATION: list}}}));
                let order = orders.merge(&pod, declarations(&pod), &[], &AllowedNames::default());
                order.ok().map(|order| order.names.len())
            };
            assert_eq!((length(""), length(HPA_INTERCEPTOR)), (count, Some(2)));
        }
    }
}
