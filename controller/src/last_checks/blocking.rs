//! Finds a pod's [blocking interceptors](drydock_drain::blocking), and the one that still keeps the pod. Reads only the caches.
//!
//! A *request* is a pod's EvictionRequest. A *hook* is an EvictionHook, and a *rule* an EvictionInterceptor.
//!
//! A request keeps the interceptors that it began with, and none of them runs twice. So a request can have *missed* a blocking
//! interceptor: the hook or the rule is newer than the request, was changed to `Block` after it had given up, or was skipped for a
//! reason that no longer holds. Only a new request runs that interceptor.

use drydock_client::evictionhook::{hook_name, interceptor_name};
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::is_placeholder;
use drydock_drain::{blocking, hooks};
use drydock_machinery::interceptors::rule::Rule;
use jiff::Timestamp;

use crate::cache::hooks::{job_of, selects};
use crate::cache::pod::Pod;
use crate::cache::pod::declarations::is_named;
use crate::cache::stores::Stores;

/// The names of the pod's blocking interceptors. `listed` has the interceptors that the pod's request has or would get, and is `None`
/// if those are unknown.
pub(crate) fn interceptors(stores: &Stores, pod: &Pod, listed: Option<&[String]>) -> Vec<String> {
    let mut found = stores.hooks_concerning(&[pod]);
    found.retain(|hook| selects(&stores.selectors, hook, pod));
    let of_hooks = found.iter().map(|hook| interceptor_name(hooks::name(hook)));
    let mut rules = stores.interceptors.all();
    rules.retain(|rule| rule.spec.blocks_on_failure() && applies(stores, rule, pod, listed.is_none()));
    let of_rules = rules.iter().map(|rule| rule.spec.interceptor_name.clone());
    let mut names: Vec<_> = (listed.into_iter().flatten().cloned())
        .chain(of_hooks)
        .chain(of_rules)
        .filter(|name| blocks(stores, pod, name))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Whether the rule is known to apply to the pod without a CEL expression. With `is_in_doubt`, whether it may apply.
fn applies(stores: &Stores, rule: &EvictionInterceptor, pod: &Pod, is_in_doubt: bool) -> bool {
    let namespace = stores.namespaces.get("", pod.namespace());
    let is_selected = Rule::selectors(rule).is_ok_and(|one| one.selects(namespace.as_deref(), pod.labels()));
    if is_in_doubt {
        is_selected || is_named(pod, &rule.spec.interceptor_name)
    } else {
        is_selected && namespace.is_some() && rule.spec.match_conditions.is_empty()
    }
}

/// Whether this interceptor of the pod has `onFailure: Block`, or may have it because its hook or rule could not be read.
fn blocks(stores: &Stores, pod: &Pod, interceptor: &str) -> bool {
    let Some(name) = hook_name(interceptor) else {
        // A rule is named after its interceptor, with `.` for `/`.
        let rule = stores.interceptors.get("", &interceptor.replace('/', "."));
        return rule.is_some_and(|rule| rule.spec.blocks_on_failure() || is_placeholder(&rule.metadata));
    };
    stores
        .hooks
        .get(pod.namespace(), name)
        .map_or(!stores.hooks.is_synced(), |hook| {
            // The pod of the hook's own Job has nothing to save. If it is evicted, the hook starts another Job.
            hook.spec.blocks_on_failure()
                && hook.metadata.deletion_timestamp.is_none()
                && job_of(&hook, pod).is_none()
        })
}

/// The interceptors that the request lists; `None` if it lists none yet.
pub(crate) fn listed(request: &EvictionRequest) -> Option<Vec<String>> {
    let targets = &request.status.as_ref()?.target_interceptors;
    (!targets.is_empty()).then(|| targets.iter().map(|one| one.name.clone()).collect())
}

/// Whether the pod's blocking interceptors no longer keep it, even if they have not succeeded.
pub(crate) fn gives_way(request: &EvictionRequest, pod: &Pod, now: Timestamp) -> bool {
    pod.is_terminating() || request.is_evicted() || blocking::deadline(request).is_some_and(|at| at <= now)
}

/// A blocking interceptor that keeps the pod of this request, because it is still pending or because the request has missed it.
pub(crate) fn awaited(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
) -> Option<String> {
    if gives_way(request, pod, now) {
        return None;
    }
    let is_excused = |name: &str| {
        let hook = hook_name(name).and_then(|name| stores.hooks.get(pod.namespace(), name));
        hook.is_some_and(|hook| {
            !selects(&stores.selectors, &hook, pod)
                || blocking::is_excused(request, name, &hook.spec, pod.status.start)
        })
    };
    let mut all = interceptors(stores, pod, listed(request).as_deref()).into_iter();
    all.find(|name| {
        blocking::is_pending(request, name) || !(blocking::has_succeeded(request, name) || is_excused(name))
    })
}

#[cfg(test)]
mod tests;
