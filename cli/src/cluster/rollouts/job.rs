//! Checks whether a NodeRollout's action, a Job created from a CronJob's template, can run on the rollout's nodes.
//!
//! Before it drains a node, the controller checks the CronJob, and its own permission to create Jobs. The plugin checks both too,
//! because the controller never sees a dry run.

use std::collections::BTreeMap;

use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_client::noderollout::{JobAction, NodeRollout, Phase, RolloutNode};
use drydock_connect::objects::Api;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{ListParams, PostParams};
use serde_json::json;

use super::job_selector;
use crate::cluster::installation;
use crate::connection::api::{DryRun, Session, typed};

/// How many Jobs are examined at a time.
const CONCURRENT_JOBS: usize = 8;
const FIX: &str = "the chart value rollouts.jobNamespaces (without Helm: docs/operations/rbac.md#rollouts)";

/// Returns warnings if the controller may not create Jobs, if the CronJob is missing or not suspended, or if the Job cannot start
/// on some of the `members` (the rollout's nodes). Checks only what the user may read.
pub(crate) async fn warnings(session: &Session, job: &JobAction, members: &[&Node]) -> Vec<String> {
    let (namespace, name) = (&job.namespace, &job.from_cron_job);
    let mut warnings = Vec::new();
    match may_create_jobs(session, namespace).await {
        Some(false) => warnings.push(format!(
            "Warning: the rollout cannot start any node, since the controller has no permission to create Jobs in the \
             namespace {namespace}. Add the namespace to {FIX}."
        )),
        None if session.dry_run != DryRun::None => warnings.push(format!(
            "Not checked: the rollout cannot start any node unless the namespace {namespace} is in {FIX}."
        )),
        _ => {}
    }
    let cron_job = session.find::<CronJob>(Some(namespace), name).await;
    let awaited = match &cron_job {
        Ok(None) => Some("exists"),
        Ok(Some(found)) if found.spec.suspend != Some(true) => Some("is suspended"),
        _ => None,
    };
    warnings.extend(awaited.map(|what| {
        format!("Warning: the rollout cannot start any node until the CronJob {namespace}/{name} {what}.")
    }));
    if let Ok(Some(found)) = &cron_job
        && let Some(template) = &found.spec.job_template.spec
    {
        warnings.extend(job_selector::warnings(template, members));
    }
    warnings
}

/// The rollout's nodes in the phase `Acting` or `Failed` on which the Job's pod cannot start. Each comes with the node selector
/// or affinity that the node does not match. Omits nodes whose Job or Node the user may not read.
pub(crate) async fn unmatched_nodes(session: &Session, rollout: &NodeRollout) -> BTreeMap<String, String> {
    let Some(action) = &rollout.spec.action.job else {
        return BTreeMap::new();
    };
    let entries = rollout.status.iter().flat_map(|status| &status.nodes);
    let reads: Vec<_> = entries
        .filter(|entry| matches!(entry.phase, Phase::Acting | Phase::Failed))
        .map(|entry| Box::pin(unmatched_node(session, &action.namespace, entry)))
        .collect();
    let found: Vec<_> = stream::iter(reads).buffered(CONCURRENT_JOBS).collect().await;
    found.into_iter().flatten().collect()
}

async fn unmatched_node(session: &Session, namespace: &str, entry: &RolloutNode) -> Option<(String, String)> {
    let job = session.get::<Job>(Some(namespace), &entry.job).await.ok()?.spec?;
    let node = session.get::<Node>(None, &entry.name).await.ok()?;
    let rule = job_selector::unmatched(&job, &node)?;
    let of_job = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={}", entry.job));
    let pods = session
        .list::<Pod>(Some(namespace), &of_job)
        .await
        .unwrap_or_default();
    (!pods.iter().any(job_selector::passed_node_affinity)).then(|| (entry.name.clone(), rule))
}

/// Whether the controller may create Jobs in this namespace. `None` if that is unknown, as for a user with the role
/// `drydock-node-operator`, who may not review the permissions of others.
async fn may_create_jobs(session: &Session, namespace: &str) -> Option<bool> {
    let (installed_in, _) = installation::service(session).await.ok()??;
    let attributes = json!({"namespace": namespace, "verb": "create", "group": "batch", "resource": "jobs"});
    let review = typed(installation::account_review(
        &installed_in,
        CONTROLLER,
        &attributes,
    ))
    .ok()?;
    // Bypass `session.create`, which would skip the POST in a client-side dry run. Sending it is safe, because an access review
    // stores nothing.
    let reviews = Api::<SubjectAccessReview>::all(session.client());
    let reviewed = reviews.create(&PostParams::default(), &review).await.ok()?;
    Some(reviewed.status?.allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::mock;

    #[tokio::test]
    async fn a_dry_run_names_what_would_keep_the_job_from_running() {
        let job = typed(json!({"namespace": "ops", "fromCronJob": "patch"})).unwrap();
        for (allowed, suspend, dry_run, expected) in [
            (Some(true), Some(true), DryRun::Client, None),
            (
                Some(false),
                Some(true),
                DryRun::Client,
                Some("ops. Add the namespace to the chart value"),
            ),
            (
                Some(false),
                Some(true),
                DryRun::None,
                Some("ops. Add the namespace to the chart value"),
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
            let found = warnings(&session, &job, &[]).await;
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(found.concat().contains(expected.unwrap_or_default()), "{found:?}");
        }
    }

    #[tokio::test]
    async fn a_warning_names_the_members_that_the_selector_of_the_job_does_not_match() {
        let job = typed(json!({"namespace": "ops", "fromCronJob": "patch"})).unwrap();
        let session = mock::session(|_| {
            let template = json!({"spec": {"template": {"spec": {"nodeSelector": {"disk": "ssd"}}}}});
            (200, json!({"spec": {"suspend": true, "jobTemplate": template}}))
        });
        let node =
            |disk| typed(json!({"metadata": {"name": format!("node-{disk}"), "labels": {"disk": disk}}}));
        let (matching, other) = (node("ssd").unwrap(), node("hdd").unwrap());
        assert!(warnings(&session, &job, &[&matching]).await.is_empty());
        let found = warnings(&session, &job, &[&matching, &other]).await.concat();
        assert!(
            found.contains("disk=ssd") && found.contains("node-hdd"),
            "{found}"
        );
        assert!(!found.contains("node-ssd"), "{found}");
    }
}
