//! Finds out whether an application's interceptor applied to a pod that has left without an EvictionRequest to say so.

use drydock_drain::pods::is_application_interceptor;
use drydock_machinery::names::AllowedNames;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::controllers::evictioninterceptor::rules::Rule;
use crate::controllers::evictionrequest::interceptors::declared_names;

/// How sure it is that the pod had an interceptor. The surest comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Intercepted {
    No,
    /// An EvictionInterceptor selects the pod, but has CEL conditions. They need the whole pod, which is not cached.
    Perhaps,
    Yes,
}

impl Intercepted {
    pub(super) fn of(stores: &Stores, allowed: &AllowedNames, pod: &Pod) -> Self {
        let declared = declared_names(stores, allowed, pod);
        if declared.iter().any(|name| is_application_interceptor(name)) {
            return Self::Yes;
        }
        let namespace = stores.namespaces.get("", pod.namespace());
        let rules = stores.interceptors.all().into_iter().filter(|rule| {
            is_application_interceptor(&rule.spec.interceptor_name)
                && Rule::selectors(rule).is_ok_and(|rule| rule.selects(namespace.as_deref(), pod.labels()))
        });
        let each = rules.map(|rule| {
            if rule.spec.match_conditions.is_empty() {
                Self::Yes
            } else {
                Self::Perhaps
            }
        });
        each.max().unwrap_or(Self::No)
    }
}
