//! Whether the controller can run the Job of a rollout. It checks that itself before it drains a node, but not in a dry run.

use drydock_client::noderollout::JobAction;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::batch::v1::CronJob;
use kube::Api;
use kube::api::PostParams;
use serde_json::json;

use crate::api::{DryRun, Session, typed};
use crate::commands::installation;
use crate::controller::CONTROLLER;

const FIX: &str = "the chart value rollouts.jobNamespaces (without Helm: docs/operations/rbac.md#rollouts)";

/// Why no node would start, as far as the user may find out.
pub(super) async fn warnings(session: &Session, job: &JobAction) -> Vec<String> {
    let (namespace, name) = (&job.namespace, &job.from_cron_job);
    let mut warnings = Vec::new();
    match may_create_jobs(session, namespace).await {
        Some(false) => warnings.push(format!(
            "Warning: no node starts while the controller may not create Jobs in the namespace {namespace}. Add it to {FIX}."
        )),
        None if session.dry_run != DryRun::None => warnings.push(format!(
            "Not checked: no node starts unless the namespace {namespace} is in {FIX}."
        )),
        _ => {}
    }
    let awaited = match session.find::<CronJob>(Some(namespace), name).await {
        Ok(None) => Some("exists"),
        Ok(Some(found)) if found.spec.suspend != Some(true) => Some("is suspended"),
        _ => None,
    };
    warnings.extend(
        awaited.map(|what| format!("Warning: no node starts until the CronJob {namespace}/{name} {what}.")),
    );
    warnings
}

/// `None` if it is unknown: `drydock-node-operator` may not ask for the permissions of others.
async fn may_create_jobs(session: &Session, namespace: &str) -> Option<bool> {
    let (installed_in, _) = installation::service(session).await.ok()??;
    let attributes = json!({"namespace": namespace, "verb": "create", "group": "batch", "resource": "jobs"});
    let review = typed(installation::account_review(
        &installed_in,
        CONTROLLER,
        &attributes,
    ))
    .ok()?;
    // Not through the session, which sends no POST in a dry run. A review stores nothing.
    let reviews = Api::<SubjectAccessReview>::all(session.client());
    let reviewed = reviews.create(&PostParams::default(), &review).await.ok()?;
    Some(reviewed.status?.allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;

    #[tokio::test]
    async fn a_dry_run_names_what_would_keep_the_job_from_running() {
        let job = typed(json!({"namespace": "ops", "fromCronJob": "patch"})).unwrap();
        for (allowed, suspend, dry_run, expected) in [
            (Some(true), Some(true), DryRun::Client, None),
            (
                Some(false),
                Some(true),
                DryRun::Client,
                Some("ops. Add it to the chart value"),
            ),
            (
                Some(false),
                Some(true),
                DryRun::None,
                Some("ops. Add it to the chart value"),
            ),
            (None, Some(true), DryRun::Client, Some("Not checked")),
            (None, Some(true), DryRun::None, None),
            (
                Some(true),
                Some(false),
                DryRun::Client,
                Some("ops/patch is suspended"),
            ),
            (Some(true), None, DryRun::Client, Some("ops/patch exists")),
        ] {
            let mut session = mock::session(move |path| match (path.rsplit('/').next(), allowed, suspend) {
                (Some("subjectaccessreviews"), None, _) => (403, json!({"code": 403})),
                (Some("subjectaccessreviews"), ..) => {
                    (201, json!({"spec": {}, "status": {"allowed": allowed}}))
                }
                (Some("patch"), _, None) => (404, json!({"code": 404, "details": {"name": "patch"}})),
                (Some("patch"), ..) => (200, json!({"spec": {"suspend": suspend}})),
                _ => (
                    200,
                    json!({"spec": {"service": {"namespace": "drydock-system", "name": "a"}}}),
                ),
            });
            session.dry_run = dry_run;
            let found = warnings(&session, &job).await;
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(found.concat().contains(expected.unwrap_or_default()), "{found:?}");
        }
    }
}
