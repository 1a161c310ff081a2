//! Executes the steps that `decide` chooses: writes of the EvictionRequest ("request"), and evictions of its pod.
//!
//! Executing a step twice is harmless: status writes and deletions of the request have the observed resource version as a
//! precondition, and evictions have the pod's UID. Before the EvictionRequest controller evicts a pod, [`RequestWriter::write`]
//! records the *intent* to evict, which is the time of the attempt, in the request's status. The DaemonSet interceptor also
//! evicts through `RequestWriter`, but records no intent.
//!
//! A *hook* is an EvictionHook. It can make its pod unready before the eviction, for example by stopping the application.

use std::sync::Arc;

use drydock_client::evictionrequest::{EvictionRequest, EvictionRequestStatus};
use drydock_client::metadata::Lean;
use drydock_client::reason::Reason;
use drydock_connect::objects::Api;
use drydock_drain::budgets::{lists, requires_at_most};
use k8s_openapi::api::policy::v1::Eviction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, ObjectMeta, Preconditions, Time};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Map, json};

use super::announcements::Announcer;
use super::budget::KnownBudgets;
use super::cause::cause;
use super::decide::{FinishReason, RequestWarning, Step};
use super::refusal::Refusal;
use super::status;
use super::unready_deletions::UnreadyPodDeletions;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod::pod_condition::HAND_OVER_REASON;
use crate::cache::request::trim;
use crate::controllers::evictionrequest::metrics::RequestMetrics;
use crate::last_checks::hand_over::HandOver;
use crate::last_checks::pdb_entries::{count_others, is_listed, read_budgets};
use crate::runtime::api::{
    self, Error, StatusPatch, call, find, merge_patch, merge_patch_status, status_patch,
};
use crate::runtime::events::EventContent;

/// The result of an eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EvictionOutcome {
    /// kube-apiserver accepted the eviction, or the pod's direct deletion.
    Accepted,
    /// The pod does not exist any more, or has ended.
    PodGone,
    /// kube-apiserver refused the eviction or deletion, or the call failed. Also used if the controller posts no eviction,
    /// because its own check has found that a PDB cannot spare the pod.
    Refused(Refusal),
}

/// Writes requests and evicts their pods.
#[derive(Debug)]
pub(crate) struct RequestWriter {
    context: Arc<Context>,
    unready_deletions: UnreadyPodDeletions,
}

impl RequestWriter {
    /// A writer.
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            unready_deletions: UnreadyPodDeletions::default(),
        }
    }

    fn requests(&self, request: &EvictionRequest) -> Api<Lean<EvictionRequest>> {
        let namespace = request.metadata.namespace.as_deref().unwrap_or_default();
        Api::namespaced(self.context.clients.drydock.clone(), namespace)
    }

    /// Deletes the request, if it is unchanged.
    ///
    /// # Errors
    ///
    /// [`Error`] of the call. A request that is gone is not an error.
    pub(crate) async fn delete(&self, request: &EvictionRequest) -> Result<(), Error> {
        let preconditions = kube::api::Preconditions {
            uid: request.metadata.uid.clone(),
            resource_version: request.metadata.resource_version.clone(),
        };
        match api::delete(&self.requests(request), name(request), preconditions).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Executes a step that writes the request, and returns the request as written. Returns `None` for any other kind of step, or
    /// if the request's status lacks the interceptor that the step would change.
    ///
    /// # Errors
    ///
    /// [`Error`] of the call. A patch fails with a conflict if the request has changed since it was read. Only the patch of
    /// `Step::CopyLabels` has no such precondition.
    pub(crate) async fn write(
        &self,
        request: &EvictionRequest,
        pod: Option<&Pod>,
        step: &Step,
    ) -> Result<Option<Arc<EvictionRequest>>, Error> {
        if *step == Step::RemoveRequesters {
            let version = &request.metadata.resource_version;
            let patch = json!({"metadata": {"resourceVersion": version}, "spec": {"requesters": null}});
            let patched = merge_patch(&self.requests(request), name(request), &patch).await?;
            return Ok(Some(as_cached(patched)));
        }
        if let Step::CopyLabels { labels, annotations } = step {
            let mut metadata = Map::new();
            if !labels.is_empty() {
                metadata.insert("labels".to_owned(), json!(labels));
            }
            if !annotations.is_empty() {
                metadata.insert("annotations".to_owned(), json!(annotations));
            }
            let patch = json!({ "metadata": metadata });
            let patched = merge_patch(&self.requests(request), name(request), &patch).await?;
            return Ok(Some(as_cached(patched)));
        }
        let Some(mut after) = status::after_step(request, step, self.context.clock.now()) else {
            return Ok(None);
        };
        let cause = pod
            .and_then(|pod| cause(&self.context.stores, request, pod))
            .unwrap_or_default();
        status::add_cause(&mut after, &cause);
        if matches!(
            step,
            Step::Finish {
                reason: FinishReason::PodDeleted,
                ..
            }
        ) {
            let Context { stores, clock, .. } = &*self.context;
            status::add_outcome(
                &mut after,
                &stores.outcomes.of_request(request, None, clock.now()),
            );
        }
        let written = if step.evicts() {
            self.write_intent(request, &after).await?
        } else {
            self.write_status(request, &after).await?
        };
        self.announcer(request, pod).step(step, &cause);
        Ok(Some(written))
    }

    /// Writes the status with the intent to evict. The patch is sent even if it changes nothing, because its precondition stops
    /// the eviction if the request has changed.
    async fn write_intent(
        &self,
        request: &EvictionRequest,
        after: &EvictionRequestStatus,
    ) -> Result<Arc<EvictionRequest>, Error> {
        let resource_version = request.metadata.resource_version.as_deref();
        let patch = status_patch(resource_version, request.status.as_ref(), after).unwrap_or_else(|| {
            StatusPatch::of_member(resource_version, "podEvictionStatus", &after.pod_eviction_status)
        });
        self.patch_status(request, &patch).await
    }

    async fn write_status(
        &self,
        request: &EvictionRequest,
        after: &EvictionRequestStatus,
    ) -> Result<Arc<EvictionRequest>, Error> {
        let resource_version = request.metadata.resource_version.as_deref();
        let Some(patch) = status_patch(resource_version, request.status.as_ref(), after) else {
            return Ok(Arc::new(request.clone()));
        };
        self.patch_status(request, &patch).await
    }

    async fn patch_status(
        &self,
        request: &EvictionRequest,
        patch: &StatusPatch,
    ) -> Result<Arc<EvictionRequest>, Error> {
        let patched = merge_patch_status(&self.requests(request), name(request), patch).await;
        self.context.report_status_write(request, &patched);
        patched.map(as_cached)
    }

    /// Evicts the pod, and publishes an acceptance or a refusal as an Event.
    ///
    /// Once the request's `ignoreBudgetsAfter` has passed, deletes the pod instead, bypassing its PDBs. A pod whose hook has begun
    /// may be deleted too, if its PDB rejects the eviction only because of that hook.
    pub(crate) async fn evict(
        &self,
        request: &EvictionRequest,
        pod: &Pod,
        budgets: KnownBudgets<'_>,
    ) -> EvictionOutcome {
        let now = self.context.clock.now();
        let ignores_budgets = request.spec.ignore_budgets_after().is_some_and(|at| at <= now);
        let grace_period = request.spec.grace_period_seconds();
        if Box::pin(self.has_just_finished(request, pod)).await {
            return EvictionOutcome::PodGone;
        }
        let result = if ignores_budgets {
            self.delete_pod(pod, grace_period).await
        } else {
            self.post_eviction(pod, grace_period, false).await
        };
        let error = match result {
            Ok(()) => {
                self.context
                    .metrics
                    .of::<RequestMetrics>()
                    .count_eviction("accepted");
                let subject = format!("pod {} for eviction request {}", pod.name(), name(request));
                let cause = cause(&self.context.stores, request, pod).unwrap_or_default();
                let content = if ignores_budgets {
                    let note =
                        format!("Deleted {subject}, bypassing PDBs: ignoreBudgetsAfter has passed.{cause}");
                    EventContent::warning("BudgetsIgnored", "Delete", note)
                } else {
                    EventContent::normal("Evicted", "Evict", format!("Evicted {subject}.{cause}"))
                };
                self.announcer(request, Some(pod)).log_and_publish(&content);
                return EvictionOutcome::Accepted;
            }
            Err(error) => error,
        };
        if self.is_pod_gone(pod, &error).await {
            return EvictionOutcome::PodGone;
        }
        let refusal = Refusal::from_error(&error, budgets);
        let stores = &self.context.stores;
        if Reason::is_by_budget(refusal.reason.as_str())
            && (HandOver::of(stores, pod).has_begun() || is_listed(stores, pod))
        {
            match Box::pin(self.delete_after_hand_over(request, pod)).await {
                Ok(true) => return EvictionOutcome::Accepted,
                Ok(false) => {}
                Err(error) => return self.report_refusal(request, pod, Refusal::from_error(&error, budgets)),
            }
        }
        self.report_refusal(request, pod, refusal)
    }

    /// Whether the pod has run to completion since its last eviction was rejected.
    ///
    /// The cache may not show the completion yet when the eviction is retried. The eviction API ignores PDBs for a finished pod,
    /// so the retry would delete the pod, and its logs with it:
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go#L172-L196>
    async fn has_just_finished(&self, request: &EvictionRequest, pod: &Pod) -> bool {
        let mut attempts = request
            .status
            .iter()
            .flat_map(|status| &status.pod_eviction_status);
        if !pod.spec.can_finish || !attempts.any(|attempts| attempts.failed_api_eviction_counter > 0) {
            return false;
        }
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), pod.namespace());
        let current = call(pods.get(pod.name())).await;
        current.is_ok_and(|current| current.uid() == pod.uid() && current.is_terminal())
    }

    /// Deletes a pod that already holds a disruption of its PDB. Also deletes a pod that its hook may have made unready, if
    /// [`UnreadyPodDeletions::admit`] allows that. Returns whether the pod was deleted.
    ///
    /// Admission webhooks and policies have already accepted the pod's eviction, because kube-apiserver checks the PDB last:
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>
    async fn delete_after_hand_over(&self, request: &EvictionRequest, pod: &Pod) -> Result<bool, Error> {
        let (stores, budgets) = (&self.context.stores, read_budgets(&self.context, pod).await?);
        let [budget] = budgets.as_slice() else {
            return Ok(false);
        };
        let holds_disruption = lists(budget, pod.name())
            && requires_at_most(budget, count_others(&self.context, budget, pod).await?);
        let cause = if holds_disruption {
            "only because it already counts the pod as disrupted, as it does during a hook's call or Job"
        } else if HandOver::of(stores, pod).may_keep_unready()
            && self.unready_deletions.admit(stores, budget, pod)
        {
            "but would have allowed it before the pod's hook made the pod unready"
        } else {
            return Ok(false);
        };
        self.set_disruption_target(pod).await;
        self.delete_pod(pod, request.spec.grace_period_seconds()).await?;
        self.context
            .metrics
            .of::<RequestMetrics>()
            .count_eviction("accepted");
        let note = format!(
            "Deleted pod {} for eviction request {}. Its PDB rejected the eviction, {cause}.",
            pod.name(),
            name(request)
        );
        self.announcer(request, Some(pod))
            .log_and_publish(&EventContent::normal("Evicted", "Delete", note));
        Ok(true)
    }

    /// Sets the condition that the eviction API would set, which a Job's `podFailurePolicy` reads. The permission is optional,
    /// so a failure does not stop the deletion.
    async fn set_disruption_target(&self, pod: &Pod) {
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": pod.uid()},
            "status": {"conditions": [{
                "type": "DisruptionTarget", "status": "True", "reason": HAND_OVER_REASON,
                "message": "Drydock evicts the pod after its hook.", "lastTransitionTime": Time(self.context.clock.now()),
            }]},
        }));
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), pod.namespace());
        if let Err(error) = call(pods.patch_status(pod.name(), &PatchParams::default(), &patch)).await {
            tracing::warn!(namespace = pod.namespace(), pod = pod.name(), %error, "cannot set the condition DisruptionTarget");
        }
    }

    /// Posts a dry run of the eviction, and returns why it failed. Returns `None` also if the pod is gone, or is refused by a PDB
    /// of which it holds a disruption: the real eviction handles those cases.
    pub(crate) async fn dry_run_eviction(&self, pod: &Pod, budgets: KnownBudgets<'_>) -> Option<Refusal> {
        let error = self.post_eviction(pod, None, true).await.err()?;
        let refusal = Refusal::from_error(&error, budgets);
        let is_by_own_entry = refusal.reason == Reason::Budget && is_listed(&self.context.stores, pod);
        (!is_by_own_entry && !self.is_pod_gone(pod, &error).await).then_some(refusal)
    }

    /// Counts the rejected eviction in the metrics, and publishes a Warning Event.
    pub(crate) fn report_refusal(
        &self,
        request: &EvictionRequest,
        pod: &Pod,
        refusal: Refusal,
    ) -> EvictionOutcome {
        self.context
            .metrics
            .of::<RequestMetrics>()
            .count_eviction(refusal.result);
        let note = format!("Could not evict pod {}: {}.", pod.name(), refusal.cause);
        self.announcer(request, Some(pod))
            .report_blocked(refusal.reason, &note);
        EvictionOutcome::Refused(refusal)
    }

    /// Whether the eviction failed because the pod was deleted, or replaced by another pod of the same name. A failed UID
    /// precondition is not the only cause of a 409, so this reads the pod from kube-apiserver.
    async fn is_pod_gone(&self, pod: &Pod, error: &Error) -> bool {
        if !error
            .status()
            .is_some_and(|status| matches!(status.code, 404 | 409))
        {
            return false;
        }
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), pod.namespace());
        match find(&pods, pod.name()).await {
            Ok(Some(current)) => current.uid() != pod.uid(),
            Ok(None) => true,
            Err(_) => false,
        }
    }

    async fn delete_pod(&self, pod: &Pod, grace_period: Option<i64>) -> Result<(), Error> {
        let params = DeleteParams {
            grace_period_seconds: grace_period.map(|seconds| u32::try_from(seconds).unwrap_or(u32::MAX)),
            preconditions: Some(kube::api::Preconditions {
                uid: pod.metadata.uid.clone(),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), pod.namespace());
        api::write(&pods, pods.delete(pod.name(), &params))
            .await
            .map(drop)
    }

    async fn post_eviction(
        &self,
        pod: &Pod,
        grace_period_seconds: Option<i64>,
        is_dry_run: bool,
    ) -> Result<(), Error> {
        let eviction = Eviction {
            metadata: ObjectMeta {
                name: pod.metadata.name.clone(),
                namespace: pod.metadata.namespace.clone(),
                ..ObjectMeta::default()
            },
            delete_options: Some(DeleteOptions {
                dry_run: is_dry_run.then(|| vec!["All".to_owned()]),
                grace_period_seconds,
                preconditions: Some(Preconditions {
                    uid: pod.metadata.uid.clone(),
                    resource_version: None,
                }),
                ..DeleteOptions::default()
            }),
        };
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), pod.namespace());
        api::create_subresource(&pods, "eviction", pod.name(), &eviction).await
    }

    /// Publishes the Events of a warning.
    pub(crate) fn publish_warning(
        &self,
        request: &EvictionRequest,
        pod: Option<&Pod>,
        warning: &RequestWarning,
    ) {
        self.announcer(request, pod).warning(warning);
    }

    fn announcer<'a>(&'a self, request: &'a EvictionRequest, pod: Option<&'a Pod>) -> Announcer<'a> {
        Announcer {
            context: &self.context,
            request,
            pod,
        }
    }
}

/// Trims a written request as the cache would, because it is used instead of the cached copy until the watch delivers the write.
fn as_cached(Lean(mut request): Lean<EvictionRequest>) -> Arc<EvictionRequest> {
    trim(&mut request);
    Arc::new(request)
}

fn name(request: &EvictionRequest) -> &str {
    request.metadata.name.as_deref().unwrap_or_default()
}
