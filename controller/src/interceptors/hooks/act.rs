//! The side effects of an EvictionHook (a *hook*): API calls for its Jobs and for EvictionRequests, and HTTP calls to pods.
//!
//! A *request* is a pod's EvictionRequest. A *slot* is a pod's entry in the hook's status. A *turn* is the time in which the hook
//! is the active interceptor of a request.

use std::sync::{Arc, Mutex};

use drydock_client::evictionhook::{EvictionHook, HttpAction, Slot, interceptor_name};
use drydock_client::evictionrequest::{EvictionRequest, EvictionRequestStatus};
use drydock_client::interceptor::{Turn, is_turn_of};
use drydock_connect::objects::Api;
use drydock_drain::hooks::target;
use http::Method;
use jiff::SignedDuration;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;
use kube::api::PostParams;
use serde_json::{Value, json};

use super::http::{ASK_AGAIN_AFTER, Answer, CallLimits, send};
use super::job;
use super::model::ActionProgress;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod::complete_pods;
use crate::cache::request::requester_names;
use crate::controllers::evictionrequest::status::{begin_hook_job, end_hook_job};
use crate::controllers::jobs::{self, JobTemplateError};
use crate::runtime::api::{self, Error, find, merge_patch_status, status_patch};
use crate::runtime::dialer::Dialer;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::sync::lock;

/// How long a Job may have no pod before its Events are read to find out why.
const FIRST_POD_AFTER: SignedDuration = SignedDuration::from_secs(3);

/// The advice that ends a message about a missing permission for a hook's CronJob or Jobs.
pub(super) const PERMISSION_HINT: &str = "If the controller lacks permission, bind the ClusterRole drydock-job-runner to its \
                                 ServiceAccount by a RoleBinding in this namespace.";

/// The latest progress of an HTTP call to a pod, which the call's background task shares with the reconciler. For a Job
/// that could not be created, it carries the failure to the next reconcile.
pub(super) type SharedProgress = Arc<Mutex<Option<ActionProgress>>>;

#[derive(Debug)]
pub(super) struct HookRunner {
    pub(super) context: Arc<Context>,
    pub(super) fence: Arc<LeaseFence>,
    pub(super) limits: CallLimits,
    pub(super) dialer: Arc<Dialer>,
}

/// Whether an API call has failed in a way that an immediate retry cannot fix.
pub(super) fn is_permanent(error: &Error) -> bool {
    error
        .status()
        .is_some_and(|status| matches!(status.code, 400 | 403 | 404 | 422))
}

/// The message that explains why the hook's CronJob cannot be used. A transient API error is returned as `Err` instead.
pub(super) fn explain(cause: JobTemplateError, hook: &EvictionHook) -> Result<String, Error> {
    match cause {
        JobTemplateError::Unreadable(error) | JobTemplateError::Rejected(error) if !is_permanent(&error) => {
            Err(error)
        }
        cause => Ok(cause.describe(cron_job(hook), PERMISSION_HINT)),
    }
}

pub(super) fn cron_job(hook: &EvictionHook) -> &str {
    hook.spec.job.as_ref().map_or("", |job| &job.from_cron_job)
}

pub(super) fn namespace(hook: &EvictionHook) -> &str {
    hook.metadata.namespace.as_deref().unwrap_or_default()
}

impl HookRunner {
    /// Reads the complete pod from kube-apiserver, since the cache keeps only some fields. `None` if the pod is gone, even if
    /// another pod now has its name and perhaps its IP address.
    pub(super) async fn pod(&self, namespace: &str, name: &str, uid: &str) -> Result<Option<Value>, Error> {
        let pods = complete_pods(&self.context.clients.host, Some(namespace));
        let pod = Box::pin(find(&pods, name)).await?;
        let pod = pod.filter(|pod| pod.metadata.uid.as_deref() == Some(uid));
        Ok(pod.and_then(|pod| serde_json::to_value(pod).ok()))
    }

    pub(super) fn requests(&self, namespace: &str) -> Api<EvictionRequest> {
        Api::namespaced(self.context.clients.drydock.clone(), namespace)
    }

    /// The address at which the hook calls the pod.
    pub(super) fn target(
        &self,
        pod: &Value,
        port: &str,
    ) -> Result<std::net::SocketAddr, target::TargetError> {
        target::of(pod, port, |ip| self.context.stores.is_node_address(ip))
    }

    /// Reads the slot's Job, and returns its progress. `pods` are the Job's pods.
    pub(super) async fn job_progress(
        &self,
        namespace: &str,
        slot: &Slot,
        pods: &[&Pod],
        nodes: &job::JobNodes,
    ) -> Result<ActionProgress, Error> {
        let host = &self.context.clients.host;
        let api: Api<Job> = Api::namespaced(host.clone(), namespace);
        let found = match Box::pin(find(&api, &slot.job)).await {
            Err(error) if error.is_forbidden() => {
                let what = format!("Job {} cannot be read", slot.job);
                return Ok(ActionProgress::Unreadable(jobs::describe(
                    &error,
                    &what,
                    PERMISSION_HINT,
                )));
            }
            found => found?,
        };
        let now = self.context.clock.now();
        let progress = job::progress(found.as_ref(), pods, nodes, now);
        if let (ActionProgress::Starting, [], Some(found)) = (&progress, pods, &found)
            && found
                .creation_timestamp()
                .is_some_and(|at| now.duration_since(at.0) >= FIRST_POD_AFTER)
            && let Some(cause) = Box::pin(jobs::pod_rejection(
                host,
                namespace,
                &found.uid().unwrap_or_default(),
            ))
            .await
        {
            return Ok(ActionProgress::Stuck(job::quote(&cause)));
        }
        Ok(progress)
    }

    /// Forbids canceling the request and creates the slot's Job, if the hook is still the request's active interceptor. Returns a
    /// message if the Job cannot be created and an immediate retry would not help.
    pub(super) async fn start_job(
        &self,
        hook: &EvictionHook,
        slot: &Slot,
        nodes: &job::JobNodes,
    ) -> Result<Option<String>, Error> {
        let Context {
            clients,
            labels,
            clock,
            ..
        } = &*self.context;
        let namespace = namespace(hook);
        if hook.spec.job.is_none() {
            return Ok(Some(
                "The hook was changed before its Job was created.".to_owned(),
            ));
        }
        let template = match jobs::template(&clients.host, namespace, cron_job(hook)).await {
            Ok(template) => template,
            Err(cause) => return explain(cause, hook).map(Some),
        };
        let Some(pod) = self.pod(namespace, &slot.pod, &slot.uid).await? else {
            return Ok(None);
        };
        let forbid = |status: &mut EvictionRequestStatus| begin_hook_job(status, &slot.job, clock.now());
        if !self
            .update_request(hook, &slot.uid, Some(&slot.request_uid), forbid)
            .await?
        {
            return Ok(None);
        }
        let address = target::address(&pod).unwrap_or_default();
        let job = Box::new(job::of(hook, (slot, address), &template, labels, nodes));
        let api: Api<Job> = Api::namespaced(clients.host.clone(), namespace);
        match Box::pin(api::write(&api, api.create(&PostParams::default(), &job))).await {
            Err(error) if !error.is_conflict() => explain(JobTemplateError::Rejected(error), hook).map(Some),
            _ => Ok(None),
        }
    }

    pub(super) async fn delete_job(&self, namespace: &str, name: &str) -> Result<(), Error> {
        match jobs::delete(&self.context.clients.host, namespace, name).await {
            // Ignore a permanent error, such as a missing permission: the Job's TTL removes the finished Job later.
            Err(error) if !is_permanent(&error) => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) async fn allow_cancellation(&self, hook: &EvictionHook, pod_uid: &str) -> Result<(), Error> {
        self.update_request(hook, pod_uid, None, end_hook_job)
            .await
            .map(drop)
    }

    /// Changes the status of the request `name` by a conditional write. Writes nothing and returns `false` if the hook is not the
    /// request's active interceptor, or if `uid` is given and the request has another UID.
    async fn update_request(
        &self,
        hook: &EvictionHook,
        name: &str,
        uid: Option<&String>,
        change: impl Fn(&mut EvictionRequestStatus),
    ) -> Result<bool, Error> {
        let api = self.requests(namespace(hook));
        let request = Box::pin(find(&api, name)).await?.filter(|request| {
            is_turn_of(request, &interceptor_name(&hook.name_any()))
                && uid.is_none_or(|uid| request.metadata.uid.as_ref() == Some(uid))
        });
        let Some(request) = request.map(Box::new) else {
            return Ok(false);
        };
        let mut status = request.status.clone().unwrap_or_default();
        change(&mut status);
        let version = request.metadata.resource_version.as_deref();
        if let Some(patch) = status_patch(version, request.status.as_ref(), &status) {
            Box::pin(merge_patch_status(&api, name, &patch)).await?;
        }
        Ok(true)
    }

    /// Calls the slot's pod until there is a result, and stores each state of the call in `progress`.
    ///
    /// With a `turn`, the call is a POST. Without a `turn`, it is a DELETE, which tells the pod that its eviction was canceled.
    /// `changed` is called when a response or a failure to call the pod changes `progress`.
    pub(super) async fn call_pod(
        &self,
        (namespace, hook): (&str, &str),
        slot: &Slot,
        turn: Option<Turn>,
        progress: &SharedProgress,
        changed: impl Fn(),
    ) {
        let Some(HttpAction { port, path, .. }) = &slot.http else {
            return;
        };
        let method = if turn.is_some() {
            Method::POST
        } else {
            Method::DELETE
        };
        if let Some(turn) = &turn
            && turn.fence().await.is_err()
        {
            *lock(progress) = None;
            return;
        }
        loop {
            let permits = self.limits.acquire(namespace).await;
            let pod = self.pod(namespace, &slot.pod, &slot.uid).await;
            let answer = match pod
                .as_ref()
                .map(|pod| pod.as_ref().map(|pod| self.target(pod, port)))
            {
                Ok(Some(Ok(target))) if self.fence.is_open() => {
                    lock(progress).take_if(|state| *state == ActionProgress::Absent);
                    let body = body(hook, namespace, slot, turn.as_ref());
                    Some(
                        send(&self.dialer, target, method.clone(), path, body)
                            .await
                            .map_err(|error| error.to_string()),
                    )
                }
                Ok(Some(Err(refusal))) => Some(Err(format!("the pod is not called, since {refusal}"))),
                _ => None,
            };
            drop((permits, pod));
            let failed = |cause: String| ActionProgress::Failed(format!("{method} {path} failed: {cause}."));
            let (state, delay) = match answer {
                None if turn.is_some() && !self.fence.is_open() => {
                    (ActionProgress::Absent, Some(ASK_AGAIN_AFTER))
                }
                None => (
                    ActionProgress::Running("The pod cannot be read.".to_owned()),
                    Some(ASK_AGAIN_AFTER),
                ),
                Some(Ok(Answer::Done)) => (ActionProgress::Succeeded, None),
                Some(Ok(Answer::AskAgain(status, delay))) => (
                    ActionProgress::Running(format!(
                        "The pod's last response had the HTTP status {}.",
                        status.as_u16()
                    )),
                    Some(delay),
                ),
                Some(Ok(Answer::Rejected(status))) => (failed(format!("status {}", status.as_u16())), None),
                // If a DELETE could not be sent or got no response, retry it in this loop. The hook's next attempt can repeat a
                // failed POST, but a DELETE has no next attempt.
                Some(Err(cause)) if turn.is_none() => (ActionProgress::Running(cause), Some(ASK_AGAIN_AFTER)),
                Some(Err(cause)) => (failed(cause), None),
            };
            if lock(progress).replace(state.clone()) != Some(state) {
                changed();
            }
            let Some(delay) = delay else { return };
            tokio::time::sleep(delay).await;
        }
    }
}

/// The JSON body of the HTTP call to the pod. Its `deadline` is when the hook stops waiting: at the hook's timeout, or at a
/// requester's deadline if that is earlier. A DELETE has no `turn`, and so no deadline.
fn body(hook: &str, namespace: &str, slot: &Slot, turn: Option<&Turn>) -> String {
    let request = turn.map(Turn::request);
    let requesters: Vec<_> = request
        .iter()
        .flat_map(|request| requester_names(request))
        .collect();
    let deadline = turn.and_then(|turn| {
        slot.deadline
            .iter()
            .map(|time| time.0)
            .chain(turn.deadline())
            .min()
    });
    let body = json!({
        "uid": slot.request_uid, "hook": hook, "namespace": namespace, "pod": slot.pod, "attempt": slot.attempt,
        "requesters": requesters, "deadline": deadline.map(|at| format!("{at:.0}")),
    });
    body.to_string()
}
