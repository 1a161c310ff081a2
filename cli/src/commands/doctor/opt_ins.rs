//! Finds out for `doctor` whether anything in the cluster has opted in to surges, and which entries of `surge.workloads` are idle.

use std::collections::BTreeSet;

use drydock_drain::settings::Settings;
use drydock_drain::surge::{self, ArgoRollout, SurgeMode, WorkloadList};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use serde::Deserialize;
use serde_json::Value;

use super::checks::{Facts, Read};
use crate::connection::api::{ApiKind, Session, optional};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Workload {
    metadata: ObjectMeta,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    template: Value,
}

fn has_opted_in(object: &ObjectMeta) -> bool {
    surge::opt_in(object) == Ok(Some(true))
}

/// Whether surges need an opt-in, and no list, Namespace, workload or HPA has one. False if that is unknown.
pub(super) async fn are_absent(session: &Session, facts: &Facts, settings: &Settings) -> bool {
    let Ok(namespaces) = &facts.namespaces else {
        return false;
    };
    if settings.surge != SurgeMode::Annotated
        || !facts.surge_workloads.entries().is_empty()
        || namespaces.iter().any(|one| has_opted_in(&one.metadata))
    {
        return false;
    }
    let found = tokio::try_join!(
        Box::pin(any::<Deployment>(session)),
        Box::pin(any::<StatefulSet>(session)),
        Box::pin(any::<HorizontalPodAutoscaler>(session)),
        Box::pin(async { Ok(settings.surges_rollouts && any::<ArgoRollout>(session).await?) }),
    );
    matches!(found, Ok((false, false, false, false)))
}

async fn any<K: ApiKind>(session: &Session) -> Read<bool> {
    let keep = |json: &str| {
        let one: Workload = serde_json::from_str(json)?;
        let template = &one.spec.template;
        let pod = template
            .get("metadata")
            .and_then(|pod| ObjectMeta::deserialize(pod).ok());
        let is_annotated = surge::joint_opt_in(&pod.unwrap_or_default(), &one.metadata) == Some(true);
        Ok((is_annotated || surge::is_named_on(template)).then_some(()))
    };
    let found = session
        .list_with::<K, _>(None, &ListParams::default(), keep)
        .await;
    Ok(optional(found)?.is_some_and(|found| !found.is_empty()))
}

/// The entries that match no Deployment, nor an Argo Rollout if the controller surges those.
pub(super) async fn unmatched(
    session: &Session,
    list: &WorkloadList,
    surges_rollouts: bool,
) -> Read<Vec<String>> {
    let mut rest: BTreeSet<String> = list.entries().iter().cloned().collect();
    remove_matched::<Deployment>(session, list, &mut rest).await?;
    if surges_rollouts {
        remove_matched::<ArgoRollout>(session, list, &mut rest).await?;
    }
    Ok(Vec::from_iter(rest))
}

async fn remove_matched<K: ApiKind>(
    session: &Session,
    list: &WorkloadList,
    rest: &mut BTreeSet<String>,
) -> Read<()> {
    if rest.is_empty() {
        return Ok(());
    }
    let remove = |json: &str| {
        let one: Workload = serde_json::from_str(json)?;
        for entry in list.matching(&one.metadata) {
            rest.remove(entry);
        }
        Ok(None::<()>)
    };
    optional(
        session
            .list_with::<K, _>(None, &ListParams::default(), remove)
            .await,
    )
    .map(drop)
}

#[cfg(test)]
mod tests {
    use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, SURGE_ANNOTATION};
    use drydock_machinery::interceptors::LIST_ANNOTATION;
    use serde_json::json;

    use super::*;
    use crate::commands::doctor::checks::tests::protected;
    use crate::testing::mock;

    #[tokio::test]
    async fn an_entry_is_unmatched_unless_a_workload_that_can_be_surged_has_its_name() {
        let list: WorkloadList = "shop/deployments,*/deploy*,shop/rollouts,shop/statefulsets"
            .parse()
            .unwrap();
        let session = mock::session(|path| {
            let metadata = json!({"namespace": "shop", "name": path.rsplit('/').next()});
            (200, json!({"items": [{"metadata": metadata}]}))
        });
        assert_eq!(
            unmatched(&session, &list, true).await.unwrap(),
            ["shop/statefulsets"]
        );
        assert_eq!(
            unmatched(&session, &list, false).await.unwrap(),
            ["shop/rollouts", "shop/statefulsets"]
        );
        let forbidden = mock::session(|_| (403, json!({"code": 403})));
        assert!(unmatched(&forbidden, &list, true).await.is_err());
    }

    #[tokio::test]
    async fn any_opt_in_or_an_unread_kind_ends_the_claim_that_there_is_none() {
        let annotated = |value: &str| json!({"metadata": {"annotations": {SURGE_ANNOTATION: value}}});
        let named = json!({"spec": {"template": {"metadata": {"annotations": {LIST_ANNOTATION: DEPLOYMENT_INTERCEPTOR}}}}});
        let on_pod = json!({"spec": {"template": annotated("true")}});
        for (mode, resource, code, object, expected) in [
            (SurgeMode::Annotated, "deployments", 200, on_pod, false),
            (SurgeMode::Annotated, "deployments", 200, annotated("false"), true),
            (SurgeMode::Annotated, "rollouts", 404, json!({}), true),
            (SurgeMode::All, "deployments", 200, json!({}), false),
            (SurgeMode::Annotated, "deployments", 200, annotated("true"), false),
            (SurgeMode::Annotated, "deployments", 200, named, false),
            (SurgeMode::Annotated, "rollouts", 200, annotated("always"), false),
            (
                SurgeMode::Annotated,
                "horizontalpodautoscalers",
                200,
                annotated("true"),
                false,
            ),
            (SurgeMode::Annotated, "statefulsets", 403, json!({}), false),
        ] {
            let case = format!("{mode} {resource} {code} {object}");
            let session = mock::session(move |path| {
                if path.ends_with(resource) {
                    (code, json!({"code": code, "items": [object]}))
                } else {
                    (200, json!({"items": []}))
                }
            });
            assert_eq!(
                are_absent(
                    &session,
                    &protected(),
                    &Settings {
                        surge: mode,
                        ..Settings::default()
                    }
                )
                .await,
                expected,
                "{case}"
            );
        }
    }
}
