//! Finds out what a pod's interceptors make its eviction wait for: a surge, a hook, or nothing.
//!
//! A *surge* starts a pod's replacement before the pod is evicted. Here a *hook* is an EvictionHook or any other interceptor of
//! the application. A *request* is a pod's EvictionRequest.

use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::leaves_last::DelayReason;
use drydock_drain::node_drain::deadlines::delays_eviction;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::pods::is_application_interceptor;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::cache::pod::Pod;

/// Predicts what a pod's interceptors will do, even before a request lists them.
pub(crate) trait InterceptorLookup: Send + Sync {
    /// The pod's interceptors that would have work to do; `None` if they are not known.
    fn interceptors<'a>(&'a self, pod: &'a Arc<Pod>) -> BoxFuture<'a, Option<Vec<String>>>;

    /// The pod's built-in interceptors that can wait for a replacement. Makes no API call.
    fn workload_interceptors(&self, pod: &Pod) -> Vec<&'static str>;

    /// Whether this interceptor may delay the pod's eviction until a new pod is ready.
    fn awaits_replacement(&self, interceptor: &str, pod: &Arc<Pod>) -> bool;
}

/// The fallback once the real lookup has been dropped at the controller's shutdown. It reports every pod's interceptors as
/// unknown, so that a last replica that can run on no other node keeps waiting for other pods.
pub(super) struct UnknownInterceptors;

impl InterceptorLookup for UnknownInterceptors {
    fn interceptors<'a>(&'a self, _: &'a Arc<Pod>) -> BoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async { None })
    }

    fn workload_interceptors(&self, _: &Pod) -> Vec<&'static str> {
        Vec::new()
    }

    fn awaits_replacement(&self, interceptor: &str, _: &Arc<Pod>) -> bool {
        delays_eviction(interceptor) && !is_application_interceptor(interceptor)
    }
}

/// Whether the pod has a surge, or will get one. A wait for the replacements of other pods, as in a StatefulSet, counts too. A
/// skipped surge does not. Makes no API call.
pub(super) fn has_surge(
    lookup: &dyn InterceptorLookup,
    pod: &Arc<Pod>,
    request: Option<&EvictionRequest>,
) -> bool {
    let awaits = |name: &str| lookup.awaits_replacement(name, pod);
    match request.filter(|request| lists_interceptors(request)) {
        Some(request) => interceptor_names(request).any(|name| {
            !InterceptorOutcome::of_completed(request, name).is_some_and(|(ending, _)| ending.is_skip())
                && awaits(name)
        }),
        None => lookup.workload_interceptors(pod).into_iter().any(awaits),
    }
}

/// What the pod's eviction would wait for; `None` if the pod has no surge and no hook, and so would be evicted at once.
///
/// Other pods normally do not wait for a pod whose result is `None`. That pod can therefore wait for others without forming a
/// cycle, even if it could run on another node.
pub(super) async fn predicted_delay(
    lookup: &dyn InterceptorLookup,
    pod: &Arc<Pod>,
    request: Option<&EvictionRequest>,
    until: Instant,
) -> Option<DelayReason> {
    let has_hook = match request.filter(|request| lists_interceptors(request)) {
        Some(request) => interceptor_names(request).any(is_application_interceptor),
        None => match timeout_at(until, lookup.interceptors(pod)).await {
            Ok(Some(names)) if names.is_empty() => return None,
            Ok(Some(names)) => names.iter().any(|name| is_application_interceptor(name)),
            Ok(None) | Err(_) => return Some(DelayReason::Unknown),
        },
    };
    if has_hook {
        return Some(DelayReason::HookOrWork);
    }
    has_surge(lookup, pod, request).then_some(DelayReason::Surge)
}

pub(super) fn interceptor_names(request: &EvictionRequest) -> impl Iterator<Item = &str> {
    let order = request
        .status
        .iter()
        .flat_map(|status| &status.target_interceptors);
    order.map(|one| one.name.as_str())
}

pub(super) fn lists_interceptors(request: &EvictionRequest) -> bool {
    !request.is_finished() && interceptor_names(request).next().is_some()
}
