//! Checks by dry runs whether kube-apiserver would admit a Job and its pod. The pod needs its own dry run, because many admission
//! policies look only at the pod, which the Job controller creates later.

use drydock_connect::objects::{Api, Unreadable, decode, request_response};
use http::header::WARNING;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::core::Request;
use kube::{Resource, ResourceExt};

use super::{JobTemplateError, pod_security};
use crate::cache::context::Context;
use crate::runtime::api::{self, Error};

const DRY_RUN: PostParams = PostParams {
    dry_run: true,
    field_manager: None,
};

/// Checks by dry runs that the Job and its pod would be accepted.
pub(crate) async fn dry_run(context: &Context, job: &Job) -> Result<(), JobTemplateError> {
    let (host, namespace) = (
        &context.clients.host,
        job.metadata.namespace.as_deref().unwrap_or_default(),
    );
    let jobs: Api<Job> = Api::namespaced(host.clone(), namespace);
    let admitted = Box::pin(api::write(&jobs, dry_run_job(&jobs, job))).await;
    let (pod, warnings) = admitted.map_err(JobTemplateError::Rejected)?;
    let pods: Api<Pod> = Api::namespaced(host.clone(), namespace);
    let Err(error) = Box::pin(api::write(&pods, pods.create(&DRY_RUN, &pod))).await else {
        return Ok(());
    };
    // If the Job's dry run has warned of a Pod Security violation that is enforced, report that warning. The error of the pod's
    // dry run names only the first rejection, or may only say that the controller lacks a permission.
    let namespace = context.stores.namespaces.get("", namespace);
    let rejection = |warning: &String| pod_security::rejection(warning, namespace.as_ref()?.labels());
    match warnings.iter().find_map(rejection) {
        Some(rejection) => Err(JobTemplateError::PodRejected(format!("it {rejection}"))),
        None => Err(classify_pod_error(error)),
    }
}

/// Decides whether a failed dry run of the pod means that the real pod would be rejected.
fn classify_pod_error(error: Error) -> JobTemplateError {
    match error.status() {
        // A 403 from RBAC says nothing about admission: it is the controller that lacks a permission.
        Some(status)
            if matches!(status.code, 400 | 403 | 422)
                && !status.message.contains("cannot create resource") =>
        {
            JobTemplateError::PodRejected(status.message.clone())
        }
        _ => JobTemplateError::Rejected(error),
    }
}

/// Creates the Job in a dry run. Returns the pod that the admitted Job would create, and the response's warnings, which
/// `Api` does not expose.
async fn dry_run_job(jobs: &Api<Job>, job: &Job) -> kube::Result<(Box<Pod>, Vec<String>)> {
    let body = serde_json::to_vec(job).map_err(kube::Error::SerdeError)?;
    let request = Request::new(jobs.resource_url()).create(&DRY_RUN, body);
    let request = request.map_err(kube::Error::BuildRequest)?;
    let (parts, json) = request_response(&jobs.clone().into_client(), request)
        .await?
        .into_parts();
    let admitted = decode(&json).map_err(|error| Unreadable::new("Job", &json, &error))?;
    let warnings = parts.headers.get_all(WARNING).into_iter();
    let warnings = warnings.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    Ok((Box::new(pod_of(&admitted)), warnings.collect()))
}

/// The pod as the Job controller would create it, with an owner reference, because some policies reject a pod without an owner.
/// The pod's name is fixed, so that a message that quotes it does not change with each try.
fn pod_of(job: &Job) -> Pod {
    let template = job.spec.clone().unwrap_or_default().template;
    let metadata = template.metadata.unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            name: job.metadata.name.clone(),
            labels: metadata.labels,
            annotations: metadata.annotations,
            owner_references: job.controller_owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;

    use super::*;
    use crate::fixtures::typed;

    #[test]
    fn only_admission_rejects_the_pod() {
        let conclude = |code: u16, message: &str| {
            classify_pod_error(Error::Status(typed(json!({"code": code, "message": message}))))
        };
        let forbidden = r#"pods is forbidden: User "c" cannot create resource "pods""#;
        assert_matches!(conclude(403, forbidden), JobTemplateError::Rejected(_));
        for (code, message) in [
            (403, "violates PodSecurity"),
            (400, "webhook denied"),
            (422, "policy denied"),
        ] {
            assert_matches!(conclude(code, message), JobTemplateError::PodRejected(cause) if cause == message);
        }
        assert_matches!(
            conclude(500, "failed calling webhook"),
            JobTemplateError::Rejected(_)
        );
    }
}
