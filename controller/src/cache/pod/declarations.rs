//! The interceptors that a pod names itself.

use drydock_machinery::interceptors::Declarations;

use super::Pod;

pub(crate) fn declarations(pod: &Pod) -> Declarations<'_> {
    let (interceptors, responders) = (&pod.spec.eviction_interceptors, &pod.spec.eviction_responders);
    Declarations {
        eviction_interceptors: interceptors.iter().map(|one| one.name.as_str()).collect(),
        eviction_responders: responders
            .iter()
            .map(|one| (one.name.as_str(), one.priority))
            .collect(),
        has_daemon_set: pod.is_daemon_set_pod() && !pod.is_mirror(),
        ..Declarations::of_annotations(pod.annotations())
    }
}

/// Whether the pod's spec or annotations name this interceptor.
pub(crate) fn is_named(pod: &Pod, name: &str) -> bool {
    declarations(pod).names(name)
}
