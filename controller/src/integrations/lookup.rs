//! Predicts which interceptors another program's eviction of a pod has to wait for, before an EvictionRequest ("request") lists
//! them.

use std::sync::Arc;

use drydock_client::evictionrequest::{EVICTION_BRIDGE_REQUESTER, EvictionRequest};
use drydock_drain::maintenance::agent;
use drydock_drain::node_drain::deadlines::delays_eviction;
use drydock_drain::pods::is_application_interceptor;
use drydock_machinery::interceptors::TooManyInterceptors;
use drydock_machinery::names::AllowedNames;
use kube::Client;

use crate::cache::pod::Pod;
use crate::cache::pod_groups::{PodGroupDisruption, PodGroups};
use crate::cache::stores::Stores;
use crate::controllers::evictioninterceptor::rules::InterceptorRuleCache;
use crate::controllers::evictionrequest::interceptors::{InterceptorOrderer, OrderError};
use crate::registry::Registry;
use crate::runtime::api::Error;

/// What is known about a pod's interceptors before a request lists them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PredictedInterceptors {
    /// The names of the interceptors in order, including the built-in ones.
    Known(Vec<String>),
    /// The pod has too many interceptors.
    TooMany(TooManyInterceptors),
    /// The interceptors are unknown, for example because an EvictionInterceptor cannot be evaluated, or an annotation cannot be
    /// parsed. Callers must not take this as a reason to evict the pod sooner.
    Unknown,
    /// The pod can be evicted only together with its pod group. Its request would be canceled, unless a NodeMaintenance is among
    /// the requesters.
    Grouped,
}

/// Whether another program's eviction may have to wait because of this request: the request lists an interceptor that delays
/// evictions, or the bridge (our eviction webhook) has made it. False for a maintenance's request of a pod without interceptors.
pub(crate) fn may_delay_others(request: &EvictionRequest) -> bool {
    let mut targets = request
        .status
        .iter()
        .flat_map(|status| &status.target_interceptors);
    let mut requesters = request.spec.requesters.iter();
    targets.any(|target| delays_eviction(&target.name))
        || requesters.any(|one| one.name == EVICTION_BRIDGE_REQUESTER)
}

/// Finds a pod's interceptors, from the same sources as the EvictionRequest controller.
#[derive(Debug, Default)]
pub(crate) struct InterceptorFinder {
    rules: Arc<InterceptorRuleCache>,
    orders: Arc<InterceptorOrderer>,
    groups: Arc<PodGroups>,
    allowed: AllowedNames,
}

impl InterceptorFinder {
    /// A finder that shares the caches of this process.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self {
            rules: registry.shared(),
            orders: registry.shared(),
            groups: registry.shared(),
            allowed: registry.allowed_names.clone(),
        }
    }

    /// Whether the pod can be evicted only together with its pod group. Also false while that is unknown; the EvictionRequest
    /// controller then makes the pod's request wait.
    pub(crate) fn is_grouped(&self, pod: &Pod) -> bool {
        matches!(self.groups.disruption(pod), PodGroupDisruption::Together)
    }

    /// The interceptors that a new request of the pod would get, without built-in interceptors that are turned off.
    ///
    /// # Errors
    ///
    /// [`Error`] if an API read fails. The complete pod is read if the CEL conditions of an EvictionInterceptor need it. The
    /// EvictionHooks are listed if their watch has not synced.
    pub(crate) async fn predict(
        &self,
        stores: &Stores,
        host: &Client,
        pod: &Pod,
    ) -> Result<PredictedInterceptors, Error> {
        if self.is_grouped(pod) {
            return Ok(PredictedInterceptors::Grouped);
        }
        Ok(
            match self
                .orders
                .order_of(&self.rules, stores, host, &self.allowed, pod)
                .await?
            {
                Ok(mut order) if order.unreadable.is_empty() => {
                    order.names.retain(|name| !self.orders.is_off(name));
                    PredictedInterceptors::Known(order.names)
                }
                Err(OrderError::TooMany(excess)) => PredictedInterceptors::TooMany(excess),
                Ok(_) | Err(_) => PredictedInterceptors::Unknown,
            },
        )
    }

    /// Whether the pod has an interceptor that comes with its application, such as a hook; `None` if the pod's interceptors are
    /// unknown or too many.
    ///
    /// Drydock's built-in interceptors do not count, nor does that of its node agent. The result is `Some(false)` for a pod that
    /// can be evicted only with its pod group.
    pub(crate) async fn has_application_interceptors(
        &self,
        stores: &Stores,
        host: &Client,
        pod: &Pod,
    ) -> Result<Option<bool>, Error> {
        let is_of_application =
            |name: &String| is_application_interceptor(name) && name != agent::INTERCEPTOR.name;
        Ok(match self.predict(stores, host, pod).await? {
            PredictedInterceptors::Known(names) => Some(names.iter().any(is_of_application)),
            PredictedInterceptors::Grouped => Some(false),
            PredictedInterceptors::TooMany(_) | PredictedInterceptors::Unknown => None,
        })
    }
}
