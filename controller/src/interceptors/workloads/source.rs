//! Adds a workload interceptor to the EvictionRequests of the pods that it applies to, provided that RBAC lets the controller act
//! as that interceptor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use drydock_client::GROUP;
use drydock_connect::objects::Api;
use drydock_drain::interceptors::RuleSource;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::Client;
use kube::api::PostParams;

use super::cluster::WorkloadCaches;
use super::reconciler::WorkloadInterceptor;
use crate::cache::pod::Pod;
use crate::controllers::evictionrequest::interceptors::BuiltInInterceptor;
use crate::runtime::api::call;

#[derive(Debug)]
pub(super) struct WorkloadInterceptorSource {
    interceptor: &'static WorkloadInterceptor,
    cluster: Arc<WorkloadCaches>,
    /// Whether the controller lacks the RBAC verb `intercept` for this interceptor. The interceptor is then turned off. It could
    /// not send heartbeats, so each pod would otherwise wait until the interceptor's heartbeat deadline.
    is_denied: AtomicBool,
}

impl WorkloadInterceptorSource {
    pub(super) fn new(interceptor: &'static WorkloadInterceptor, cluster: Arc<WorkloadCaches>) -> Self {
        Self {
            interceptor,
            cluster,
            is_denied: AtomicBool::new(false),
        }
    }

    /// Asks kube-apiserver whether the controller may act as this interceptor, and records the answer. Returns `false` if it may
    /// not, or if the call fails.
    pub(super) async fn review(self: Arc<Self>, host: Client) -> bool {
        let attributes = ResourceAttributes {
            verb: Some("intercept".to_owned()),
            group: Some(GROUP.to_owned()),
            resource: Some("evictioninterceptors".to_owned()),
            name: Some(self.interceptor.declaration.name.to_owned()),
            ..ResourceAttributes::default()
        };
        let Some(is_allowed) = Box::pin(is_allowed(host, attributes)).await else {
            return false;
        };
        let was_denied = self.is_denied.swap(!is_allowed, Ordering::Relaxed);
        if !was_denied && let Some(denial) = self.denial() {
            tracing::warn!("{denial}");
        }
        is_allowed
    }

    fn denial(&self) -> Option<String> {
        let name = self.interceptor.declaration.name;
        self.is_denied()
            .then(|| format!("the controller lacks the permission to intercept evictioninterceptors/{name}"))
    }
}

/// Asks kube-apiserver whether the controller may patch pods, and records the answer. Returns `false` if it may not, or if the
/// call fails.
pub(super) async fn review_patch(cluster: Arc<WorkloadCaches>, host: Client) -> bool {
    let attributes = ResourceAttributes {
        verb: Some("patch".to_owned()),
        resource: Some("pods".to_owned()),
        ..ResourceAttributes::default()
    };
    let Some(is_allowed) = Box::pin(is_allowed(host, attributes)).await else {
        return false;
    };
    cluster
        .never_allowed_to_patch
        .store(!is_allowed, Ordering::Relaxed);
    is_allowed
}

/// Asks kube-apiserver whether the controller has this permission. `None` if the review fails.
async fn is_allowed(host: Client, attributes: ResourceAttributes) -> Option<bool> {
    let mut review = SelfSubjectAccessReview::default();
    review.spec.resource_attributes = Some(attributes);
    let response = call(Api::all(host).create(&PostParams::default(), &review)).await;
    Some(response.ok()?.status?.allowed)
}

impl BuiltInInterceptor for WorkloadInterceptorSource {
    fn declaration(&self) -> RuleSource<'static> {
        self.interceptor.declaration.clone()
    }

    fn is_denied(&self) -> bool {
        self.is_denied.load(Ordering::Relaxed)
    }

    fn applies_to(&self, pod: &Pod) -> bool {
        (self.interceptor.report_annotations)(&self.cluster, pod);
        if !(self.interceptor.applies)(&self.cluster, pod) {
            return false;
        }
        let Some(cause) = (self.interceptor.unavailable)(&self.cluster).or_else(|| self.denial()) else {
            return true;
        };
        self.cluster
            .warn(pod, "SurgeFailed", format!("Skipped: {cause}."));
        false
    }
}
