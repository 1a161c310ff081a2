//! How an EvictionHook ("hook") with the action `wait` overrides a pod's do-not-evict annotation or label.
//!
//! A pod is *busy* if it runs to completion, as a Job's pod does, and has such an annotation or label, for example
//! `karpenter.sh/do-not-disrupt`. If a `wait` hook applies to a busy pod, the hook alone decides how long the pod stays, since
//! the hook can tell better when the work is done. A hook runs only once the eviction is requested, so the annotation must not
//! delay that request.

use drydock_client::evictionhook::EvictionHook;
use drydock_machinery::interceptors::hook::{Conditions, InvalidHook, Selection};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::hooks::{self, ExpressionBudget};
use crate::pods::{NO_LABELS, PodProfile};

/// Whether the hook has the action `wait`, and its condition `Accepted` is not False.
pub fn waits(hook: &EvictionHook) -> bool {
    hook.spec.wait.is_some() && hooks::fault(hook).is_none()
}

/// Whether the hook's `spec.when` is true for a pod, given as its full JSON. An error counts as false, so the pod's do-not-evict
/// annotation or label stays in force. This call may block the thread for milliseconds.
pub fn applies(conditions: &Result<Conditions, InvalidHook>, pod: &Value) -> bool {
    conditions
        .as_ref()
        .is_ok_and(|conditions| conditions.when(pod) == Ok(true))
}

/// The facts that a drain needs about a pod. The pod does not count as busy if a `wait` hook among `hooks` applies to it.
pub fn profile<'a>(
    pod: &'a Pod,
    hooks: &[EvictionHook],
    expression_budget: &ExpressionBudget,
) -> PodProfile<'a> {
    profile_with(pod, || json!(pod), hooks, expression_budget)
}

/// Like `profile`, for a pod whose fields were trimmed. `object` returns the full pod.
pub fn profile_with<'a, 'h>(
    pod: &'a Pod,
    object: impl Fn() -> Value,
    hooks: impl IntoIterator<Item = &'h EvictionHook>,
    expression_budget: &ExpressionBudget,
) -> PodProfile<'a> {
    let mut profile = PodProfile::of(pod);
    if profile.busy.is_some() && any_applies(pod, object, hooks, expression_budget) {
        profile.busy = None;
    }
    profile
}

/// Whether a `wait` hook among `hooks` applies to the pod. `object` returns the full pod.
pub fn any_applies<'h>(
    pod: &Pod,
    object: impl Fn() -> Value,
    hooks: impl IntoIterator<Item = &'h EvictionHook>,
    expression_budget: &ExpressionBudget,
) -> bool {
    let labels = pod.metadata.labels.as_ref().unwrap_or(&NO_LABELS);
    hooks.into_iter().any(|hook| {
        hook.metadata.namespace == pod.metadata.namespace
            && waits(hook)
            && Selection::of_pod(hook, labels).is_some()
            && (hook.spec.when.is_empty()
                || expression_budget.spend(hook, |conditions| applies(conditions, &object())) == Some(true))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn only_a_wait_that_applies_to_the_pod_overrides_its_mark() {
        let pod = from_value(json!({
            "metadata": {"namespace": "ci", "labels": {"app": "a"}, "annotations": {"karpenter.sh/do-not-disrupt": "true"}},
            "spec": {"restartPolicy": "Never"},
        }))
        .unwrap();
        for (namespace, changes, is_busy) in [
            ("ci", json!({}), false),
            ("ci", json!({"wait": {"until": "false"}}), false),
            ("ci", json!({"when": "pod.metadata.labels.app == 'a'"}), false),
            ("ci", json!({"when": "pod.metadata.labels.app == 'b'"}), true),
            ("ci", json!({"when": "pod.metadata.labels.typo == 'a'"}), true),
            ("ci", json!({"podSelector": {"matchLabels": {"app": "b"}}}), true),
            ("ci", json!({"wait": null, "http": {"port": "admin"}}), true),
            ("other", json!({}), true),
        ] {
            let mut spec = json!({"podSelector": {}, "wait": {}});
            spec.as_object_mut()
                .unwrap()
                .extend(changes.as_object().unwrap().clone());
            let hook = from_value(json!({"metadata": {"namespace": namespace}, "spec": spec})).unwrap();
            assert_eq!(
                profile(&pod, &[hook], &ExpressionBudget::default())
                    .busy
                    .is_some(),
                is_busy,
                "{namespace} {changes}"
            );
        }
    }
}
