//! Finds pods that may drop network traffic when they are replaced, because they lack a preStop hook or a readiness probe.
//!
//! Only the pod's `spec.containers` are checked. Sidecars in `initContainers` are ignored.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, Service};

/// Whether the pod may stop listening as soon as it is evicted: no container has a preStop hook, or a container that declares
/// ports lacks one. A sidecar's preStop hook does not keep the application listening.
pub fn lacks_pre_stop(pod: &Pod) -> bool {
    is_uncovered(pod, has_pre_stop)
}

fn has_pre_stop(container: &Container) -> bool {
    container.lifecycle.iter().any(|hooks| hooks.pre_stop.is_some())
}

const fn has_probe(container: &Container) -> bool {
    container.readiness_probe.is_some() || container.startup_probe.is_some()
}

/// Whether the pod may count as ready before it listens: no container has a readiness or startup probe, or a container that
/// declares ports has neither probe. A sidecar's probe does not cover the application.
///
/// Always false for a pod with a readiness gate.
pub fn lacks_readiness_probe(pod: &Pod) -> bool {
    let has_gate = pod
        .spec
        .iter()
        .any(|spec| spec.readiness_gates.iter().flatten().next().is_some());
    !has_gate && is_uncovered(pod, has_probe)
}

/// Describes a pod that [`lacks_pre_stop`], for example `no preStop hook in the container proxy`.
pub fn describe_missing_pre_stop(pod: &Pod) -> String {
    describe_missing(pod, "preStop hook", has_pre_stop)
}

/// Describes a pod that [`lacks_readiness_probe`], for example `no readiness probe`.
pub fn describe_missing_probe(pod: &Pod) -> String {
    describe_missing(pod, "readiness probe", has_probe)
}

/// Says that `what` is missing. If some container has it, also names the containers that declare ports and lack it.
fn describe_missing(pod: &Pod, what: &str, has: fn(&Container) -> bool) -> String {
    if !containers(pod).any(has) {
        return format!("no {what}");
    }
    let names: Vec<_> = listening_without(pod, has).map(|one| one.name.as_str()).collect();
    let plural = if names.len() == 1 { "" } else { "s" };
    format!("no {what} in the container{plural} {}", names.join(", "))
}

/// Whether `has` is false for every container, or for any container that declares ports.
fn is_uncovered(pod: &Pod, has: fn(&Container) -> bool) -> bool {
    !containers(pod).any(has) || listening_without(pod, has).next().is_some()
}

fn listening_without(pod: &Pod, has: fn(&Container) -> bool) -> impl Iterator<Item = &Container> {
    containers(pod).filter(move |one| one.ports.as_ref().is_some_and(|ports| !ports.is_empty()) && !has(one))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| &spec.containers)
}

/// Whether the Service would select a pod that has these labels and is in the Service's namespace.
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

    #[test]
    fn a_container_is_named_if_another_has_what_it_lacks() {
        let app = json!({"name": "app", "ports": [{"containerPort": 80}], "lifecycle": {"preStop": {}}, "readinessProbe": {}});
        let proxy = json!({"name": "proxy", "ports": [{"containerPort": 81}]});
        for (containers, place) in [
            (json!([proxy]), ""),
            (json!([app, proxy, {"name": "logs"}]), " in the container proxy"),
        ] {
            let pod = serde_json::from_value(json!({"spec": {"containers": containers}})).unwrap();
            assert_eq!(describe_missing_pre_stop(&pod), format!("no preStop hook{place}"));
            assert_eq!(describe_missing_probe(&pod), format!("no readiness probe{place}"));
        }
    }
}
