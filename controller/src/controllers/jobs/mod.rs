//! Builds, checks and deletes the Jobs of NodeRollouts and EvictionHooks. A user supplies the template as a suspended CronJob.

mod admission;
mod pod_security;

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use drydock_connect::objects::Api;
use drydock_drain::requests::request_labels::{self, NO_BACKUP, RequestLabels};
use drydock_machinery::excerpt::cut;
use k8s_openapi::api::batch::v1::{CronJob, Job, JobCondition, JobTemplateSpec};
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::{DeleteParams, ListParams};

pub(crate) use self::admission::dry_run;
use crate::runtime::api::{self, Error, call};

/// The longest name of a Job. This is the limit of a label value, because the name becomes a label on the Job's pods.
const MAX_NAME_LENGTH: usize = 63;
/// How many hex digits of a digest are appended to a Job's name, to tell attempts apart.
const SUFFIX_LENGTH: usize = 10;
/// How many bytes of an API error are quoted in a message.
const MAX_CAUSE_BYTES: usize = 1024;

/// Why no Job can be made from a CronJob.
#[derive(Debug)]
pub(crate) enum JobTemplateError {
    /// The CronJob cannot be read.
    Unreadable(Error),
    /// The CronJob is not suspended, so it would also run on its schedule.
    NotSuspended,
    /// Creating the Job has failed, in a dry run or for real. Also used if the dry run of its pod has failed without a verdict,
    /// as after a timeout, or for lack of a permission.
    Rejected(Error),
    /// Admission would reject the pod, for this cause.
    PodRejected(String),
}

impl JobTemplateError {
    /// Whether a resource quota rejects the pod, so that the pod may be admitted once other pods have ended.
    pub(crate) fn exceeds_quota(&self) -> bool {
        matches!(self, Self::PodRejected(cause) if cause.contains("exceeded quota"))
    }

    /// The error as a message for users. `cron_job` names the CronJob in that message. `remedy` is appended if the `Error`
    /// is a 403, as when the controller lacks a permission.
    pub(crate) fn describe(&self, cron_job: &str, remedy: &str) -> String {
        let name = format!("CronJob {cron_job}");
        match self {
            Self::Unreadable(error) => describe(error, &format!("{name} cannot be read"), remedy),
            Self::NotSuspended => format!("{name} is not suspended. Set its spec.suspend to true."),
            Self::Rejected(error) => describe(error, &format!("A Job cannot be created from {name}"), remedy),
            Self::PodRejected(cause) => {
                let cause = cut(cause, MAX_CAUSE_BYTES);
                format!("The namespace rejects the pod of {name}: {cause}.")
            }
        }
    }
}

/// The message about a failed call. `remedy` is added if the response is 403, as when the controller lacks a permission.
pub(crate) fn describe(error: &Error, what: &str, remedy: &str) -> String {
    let message = format!("{what}: {}.", cut(&error.to_string(), MAX_CAUSE_BYTES));
    if error.is_forbidden() && !remedy.is_empty() {
        return format!("{message} {remedy}");
    }
    message
}

/// The SHA-256 digest of a text, in hex.
pub(crate) fn hex_digest(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}

/// A Job name made from `stem`, which may be shortened, and a hash of `identity`. The same arguments give the same name, so a
/// repeated create call cannot make a second Job.
pub(crate) fn name(stem: &str, identity: &str) -> String {
    let mut suffix = hex_digest(identity);
    suffix.truncate(SUFFIX_LENGTH);
    let mut stem = stem.replace('.', "-");
    stem.truncate(stem.floor_char_boundary(MAX_NAME_LENGTH - SUFFIX_LENGTH - 1));
    format!("{}-{suffix}", stem.trim_end_matches('-'))
}

/// Builds a Job from the template, with `labels` on it and on its pods.
///
/// `rules` filters the template's labels for the Job, because a tool such as Argo CD would prune a Job that has the tool's
/// tracking labels.
pub(crate) fn copy(
    template: &JobTemplateSpec,
    rules: &RequestLabels,
    labels: BTreeMap<String, String>,
    (namespace, name): (&str, &str),
) -> Job {
    let metadata = template.metadata.clone().unwrap_or_default();
    let mut spec = template.spec.clone().unwrap_or_default();
    let pod_metadata = spec.template.metadata.get_or_insert_default();
    let pod_labels = pod_metadata.labels.get_or_insert_default();
    pod_labels.extend(labels.clone());
    // Label the pod so that backups skip it, because a restore would run it again. `of_pod` below adds the same label to the Job.
    pod_labels.insert(NO_BACKUP.0.to_owned(), NO_BACKUP.1.to_owned());
    let mut job_labels = rules.of_pod(&metadata.labels.unwrap_or_default());
    job_labels.extend(labels);
    let mut annotations = metadata.annotations.unwrap_or_default();
    annotations.extend(request_labels::annotations());
    Job {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(namespace.to_owned()),
            labels: Some(job_labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: Some(spec),
        status: None,
    }
}

/// The Job's condition of this type, if it is True.
pub(crate) fn condition<'a>(job: &'a Job, type_: &str) -> Option<&'a JobCondition> {
    let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|one| one.type_ == type_ && one.status == "True")
}

/// Why a Job has the condition `Failed`.
pub(crate) fn cause(failure: &JobCondition) -> &str {
    let cause = failure.message.as_deref().or(failure.reason.as_deref());
    cause.unwrap_or("no reason is given")
}

/// The template of a suspended CronJob.
pub(crate) async fn template(
    host: &Client,
    namespace: &str,
    name: &str,
) -> Result<JobTemplateSpec, JobTemplateError> {
    let cron_jobs: Api<CronJob> = Api::namespaced(host.clone(), namespace);
    let read = Box::pin(call(cron_jobs.get(name))).await;
    let spec = read.map_err(JobTemplateError::Unreadable)?.spec;
    if spec.suspend != Some(true) {
        return Err(JobTemplateError::NotSuspended);
    }
    Ok(spec.job_template)
}

/// Why the Job with this UID cannot create its pod. A Job has no condition for that, only `FailedCreate` Events. The Events are
/// needed only to report the problem, so a failure to list them returns `None`.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/controller_utils.go>
pub(crate) async fn pod_rejection(host: &Client, namespace: &str, uid: &str) -> Option<String> {
    let events: Api<Event> = Api::namespaced(host.clone(), namespace);
    let params = ListParams::default().fields(&format!("involvedObject.uid={uid},reason=FailedCreate"));
    let listed = call(events.list(&params)).await;
    let listed = listed.inspect_err(|error| tracing::debug!(%error, "cannot list the Events of a Job"));
    let last = listed
        .ok()?
        .into_iter()
        .max_by_key(|event| event.last_timestamp.clone())?;
    last.message
}

/// Deletes a Job and its pods, which get their grace period. Without a propagation policy, the pods would be orphaned:
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/batch/job/strategy.go>
pub(crate) async fn delete(host: &Client, namespace: &str, name: &str) -> Result<(), Error> {
    let jobs: Api<Job> = Api::namespaced(host.clone(), namespace);
    let params = DeleteParams::background();
    Box::pin(api::write(&jobs, jobs.delete(name, &params)))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixtures::{api_double, deletions};

    #[tokio::test]
    async fn a_job_is_deleted_with_its_pods_which_keep_their_grace_period() {
        let (clients, received) = api_double(|_| (200, json!({"kind": "Status", "status": "Success"})));
        super::delete(&clients.host, "ops", "patch").await.unwrap();
        assert_eq!(deletions(&received), [json!({"propagationPolicy": "Background"})]);
    }
}
