//! Finds out for `doctor` whether anything in the cluster has opted in to surges.

use drydock_drain::surge::{self, ArgoRollout, SurgeMode};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use serde::Deserialize;
use serde_json::Value;

use super::checks::{Facts, Read};
use super::rehearsal::SurgeSettings;
use crate::api::{ApiKind, Session, optional};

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

/// Whether surges need an opt-in, and no Namespace, workload or HPA has one. False if that is unknown.
pub(super) async fn are_absent(
    session: &Session,
    facts: &Facts,
    (mode, surges_rollouts): SurgeSettings,
) -> bool {
    let Ok(namespaces) = &facts.namespaces else {
        return false;
    };
    if mode != SurgeMode::Annotated || namespaces.iter().any(|one| has_opted_in(&one.metadata)) {
        return false;
    }
    let found = tokio::try_join!(
        Box::pin(any::<Deployment>(session)),
        Box::pin(any::<StatefulSet>(session)),
        Box::pin(any::<HorizontalPodAutoscaler>(session)),
        Box::pin(async { Ok(surges_rollouts && any::<ArgoRollout>(session).await?) }),
    );
    matches!(found, Ok((false, false, false, false)))
}

async fn any<K: ApiKind>(session: &Session) -> Read<bool> {
    let keep = |json: &str| {
        let one: Workload = serde_json::from_str(json)?;
        Ok((has_opted_in(&one.metadata) || surge::is_named_on(&one.spec.template)).then_some(()))
    };
    let found = session
        .list_with::<K, _>(None, &ListParams::default(), keep)
        .await;
    Ok(optional(found)?.is_some_and(|found| !found.is_empty()))
}

#[cfg(test)]
mod tests {
    use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, SURGE_ANNOTATION};
    use drydock_machinery::interceptors::LIST_ANNOTATION;
    use serde_json::json;

    use super::*;
    use crate::commands::doctor::checks::tests::protected;
    use crate::mock;

    #[tokio::test]
    async fn any_opt_in_or_an_unread_kind_ends_the_claim_that_there_is_none() {
        let annotated = |value: &str| json!({"metadata": {"annotations": {SURGE_ANNOTATION: value}}});
        let named = json!({"spec": {"template": {"metadata": {"annotations": {LIST_ANNOTATION: DEPLOYMENT_INTERCEPTOR}}}}});
        for (mode, resource, code, object, expected) in [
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
                are_absent(&session, &protected(), (mode, true)).await,
                expected,
                "{case}"
            );
        }
    }
}
