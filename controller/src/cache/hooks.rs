//! Which EvictionHooks apply to a pod.

use std::collections::BTreeMap;

use drydock_client::evictionhook::{EvictionHook, NAME_LABEL};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::cache::pod::Pod;
use crate::cache::selectors::Selectors;

/// Whether the labels satisfy the selector's `matchLabels`. This cheap check rules out most selectors without compiling them.
pub(crate) fn may_match(selector: Option<&LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    let required = selector.and_then(|selector| selector.match_labels.as_ref());
    let mut required = required.into_iter().flatten();
    required.all(|(key, value)| labels.get(key) == Some(value))
}

/// The name of the Job that controls the pod, if the pod's `NAME_LABEL` names this hook. Anybody can set that label and the owner
/// reference, so only the hook's status proves that the Job belongs to the hook.
pub(crate) fn job_of<'a>(hook: &EvictionHook, pod: &'a Pod) -> Option<&'a str> {
    let (kind, name) = pod.controller_owner()?;
    (kind == "Job" && hook.metadata.name.as_ref() == Some(pod.labels().get(NAME_LABEL)?)).then_some(name)
}

/// Whether the hook is an interceptor of the pod: the hook selects the pod, or [`job_of`] says that the pod runs one of the
/// hook's Jobs. False if the hook is being deleted. The caller must compare the namespaces.
pub(crate) fn intercepts(selectors: &Selectors, hook: &EvictionHook, pod: &Pod) -> bool {
    hook.metadata.deletion_timestamp.is_none()
        && (job_of(hook, pod).is_some() || selects(selectors, hook, pod))
}

/// Whether the hook selects the pod. The caller must compare the namespaces.
///
/// If the hook's `podSelector` or `group` is invalid, only the selector's `matchLabels` are checked. The faulty hook is then
/// not skipped: it fails for the pod, and its `onFailure` decides whether the eviction proceeds.
pub(crate) fn selects(selectors: &Selectors, hook: &EvictionHook, pod: &Pod) -> bool {
    may_match(hook.spec.pod_selector.as_ref(), pod.labels())
        && selectors
            .of_hook(hook)
            .map_or(true, |selection| selection.selects(pod.labels()))
}
