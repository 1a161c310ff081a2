//! Whether a pod loses requests when it stops.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, Service};

/// Whether the pod may stop listening as soon as it is evicted: no container has a preStop hook, or one with ports has none.
/// The hook of a sidecar does not keep the application listening.
#[must_use]
pub fn lacks_pre_stop(pod: &Pod) -> bool {
    is_uncovered(pod, |one| {
        one.lifecycle.iter().any(|hooks| hooks.pre_stop.is_some())
    })
}

/// Whether the pod counts as ready as soon as its containers start. The probe of a sidecar does not cover the application.
#[must_use]
pub fn lacks_readiness_probe(pod: &Pod) -> bool {
    let has_gate = pod
        .spec
        .iter()
        .any(|spec| spec.readiness_gates.iter().flatten().next().is_some());
    !has_gate
        && is_uncovered(pod, |one| {
            one.readiness_probe.is_some() || one.startup_probe.is_some()
        })
}

/// Whether no container has something, or one with ports lacks it.
fn is_uncovered(pod: &Pod, has: fn(&Container) -> bool) -> bool {
    let containers = || pod.spec.iter().flat_map(|spec| &spec.containers);
    let has_ports = |one: &Container| one.ports.as_ref().is_some_and(|ports| !ports.is_empty());
    !containers().any(has) || containers().any(|one| has_ports(one) && !has(one))
}

/// Whether the Service selects a pod of its namespace with these labels.
#[must_use]
pub fn is_backend(service: &Service, labels: &BTreeMap<String, String>) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_hook_of_a_sidecar_does_not_cover_the_application() {
        let plain = json!({"name": "a"});
        let listens = json!({"name": "b", "ports": [{"containerPort": 80}]});
        let hooked = json!({"name": "c", "lifecycle": {"preStop": {"sleep": {"seconds": 1}}}});
        for (containers, expected) in [
            (json!([plain]), true),
            (json!([hooked]), false),
            (json!([hooked, plain]), false),
            (json!([hooked, listens]), true),
        ] {
            let pod = serde_json::from_value(json!({"spec": {"containers": containers}})).unwrap();
            assert_eq!(lacks_pre_stop(&pod), expected, "{containers}");
        }
    }
}
