//! Recognizes the EvictionRequests that originate from Kubernetes' own eviction controller.
//!
//! That controller first runs a pod's *responders*, its name for interceptors, and then calls the eviction API. The *bridge*, our
//! eviction webhook, can turn that call into an EvictionRequest, which must not run the same responders again.

use std::borrow::Cow;

use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, EvictionRequest,
};
use drydock_drain::pods::is_application_interceptor;
use kube::ResourceExt;
use serde_json::Value;

use crate::cache::pod::Pod;

/// Whether this user is the eviction controller of Kubernetes 1.38. kube-controller-manager's own user counts, because none of
/// its other controllers calls the eviction API.
pub(crate) fn is_native_evictor(user: &str) -> bool {
    [
        "system:serviceaccount:kube-system:imperative-eviction-responder-controller",
        "system:kube-controller-manager",
    ]
    .contains(&user)
}

/// The pod without the responders that Kubernetes has already run, if the request originates from Kubernetes. Drydock's built-in
/// interceptors are kept, because they act only on Drydock's requests and so have not run yet.
pub(super) fn without_completed_responders<'a>(pod: &'a Pod, request: &EvictionRequest) -> Cow<'a, Pod> {
    let mut requesters = request.spec.requesters.iter();
    let annotation = request.annotations().get(EVICTION_BRIDGE_ANNOTATION);
    let is_native = requesters.any(|requester| requester.name == EVICTION_BRIDGE_REQUESTER)
        && annotation
            .and_then(|annotation| serde_json::from_str::<Value>(annotation).ok())
            .is_some_and(|annotation| {
                annotation
                    .get("by")
                    .and_then(Value::as_str)
                    .is_some_and(is_native_evictor)
            });
    let mut pod = Cow::Borrowed(pod);
    if is_native {
        let responders = &mut pod.to_mut().spec.eviction_responders;
        responders.retain(|responder| !is_application_interceptor(&responder.name));
    }
    pod
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{pod, typed};

    #[test]
    fn only_the_evictor_of_kubernetes_has_asked_the_responders() {
        let evictor = "system:serviceaccount:kube-system:imperative-eviction-responder-controller";
        let responders = json!([{"name": "a.example.com"}, {"name": "deployment.apps.k8s.io"}]);
        let pod = pod(&json!({"spec": {"evictionResponders": responders}}));
        for (user, requester, skipped) in [
            (evictor, EVICTION_BRIDGE_REQUESTER, 1),
            ("admin", EVICTION_BRIDGE_REQUESTER, 0),
            (evictor, "other.example.com", 0),
        ] {
            let request = typed(json!({
                "metadata": {"annotations": {EVICTION_BRIDGE_ANNOTATION: json!({"by": user}).to_string()}},
                "spec": {"requesters": [{"name": requester}]},
            }));
            let left = without_completed_responders(&pod, &request);
            assert_eq!(
                left.spec.eviction_responders,
                pod.spec.eviction_responders[skipped..],
                "{user} {requester}"
            );
        }
    }
}
