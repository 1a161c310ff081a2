//! Creates a NodeRollout with the plugin's defaults.

use drydock_client::noderollout::{Action, NodeRollout, NodeRolloutSpec, Until};
use k8s_openapi::api::core::v1::Service;
use kube::api::{ListParams, ObjectMeta};
use serde_json::{Value, json};

use crate::connection::api::{DryRun, Session};
use crate::error::Error;
use crate::terminal::note;

const FLAG: &str = "--exclude-from-load-balancers";

/// Creates the rollout with strict field validation, so that it is never stored without a field that the user asked for.
pub(super) async fn create(session: &Session, name: &str, mut spec: NodeRolloutSpec) -> Result<Value, Error> {
    let is_default = spec.load_balancers.is_none() && reboots(&spec.action);
    spec.load_balancers.take_if(|options| !options.exclude);
    if !is_default || !has_load_balancers(session).await {
        return post(session, name, spec).await;
    }
    spec.load_balancers.get_or_insert_default().exclude = true;
    let created = post(session, name, spec).await?;
    note(&format!(
        "Each node leaves external load balancers before it reboots. {FLAG}=false turns that off."
    ));
    Ok(created)
}

async fn post(session: &Session, name: &str, spec: NodeRolloutSpec) -> Result<Value, Error> {
    let object = json!(NodeRollout {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        },
        spec,
        status: None,
    });
    match session.create_strictly::<NodeRollout>(&object).await {
        // Ignore the conflict in a dry run: the completed rollout that this one replaces was not really deleted.
        Err(Error::Conflict(_)) if session.dry_run != DryRun::None => Ok(object),
        created => created,
    }
}

fn reboots(action: &Action) -> bool {
    action.reboot.is_some()
        || action.job.iter().any(|job| job.expect_reboot == Some(true))
        || action.external.iter().any(|one| one.until == Until::Rebooted)
}

/// Whether a load balancer may send traffic to the nodes. Services of type `NodePort` count too, because the load balancer of an
/// Ingress or a Gateway, or one outside the cluster, reaches the nodes through such Services. False if Services cannot be listed.
async fn has_load_balancers(session: &Session) -> bool {
    for type_ in ["LoadBalancer", "NodePort"] {
        let query = ListParams::default().fields(&format!("spec.type={type_}"));
        match session.list::<Service>(None, &query).await {
            Ok(found) if found.is_empty() => {}
            Ok(_) => return true,
            Err(error) => {
                note(&format!(
                    "Warning: Services cannot be listed. If one has the type LoadBalancer or NodePort, repeat this command with {FLAG}: {error}"
                ));
                break;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::connection::api::{merged, typed};
    use crate::testing::mock;

    /// A server that drops the fields that it does not know, unless it is asked to validate strictly. It has one Service.
    fn server(service_type: &'static str, unknown: &'static [&str]) -> Session {
        mock::session_with_bodies(move |uri, mut object| {
            if uri.path().ends_with("/services") {
                let count = usize::from(uri.query().unwrap().contains(service_type));
                return (200, json!({"metadata": {}, "items": vec![json!({}); count]}));
            }
            for field in unknown {
                let parent = if field.starts_with("busy") {
                    "/spec/template"
                } else {
                    "/spec"
                };
                let parent = object.pointer_mut(parent).and_then(Value::as_object_mut);
                let is_dropped = parent.and_then(|fields| fields.remove(*field)).is_some();
                if is_dropped && uri.query().unwrap().contains("fieldValidation=Strict") {
                    let message = format!("strict decoding error: unknown field \"spec.{field}\"");
                    return (400, json!({"code": 400, "message": message}));
                }
            }
            (201, object)
        })
    }

    fn spec(changes: &Value) -> NodeRolloutSpec {
        typed(merged(&json!({"action": {"reboot": {}}}), changes).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn only_reboots_in_a_cluster_with_load_balancers_exclude_nodes_by_default() {
        let external = |until: &str| json!({"action": {"reboot": null, "external": {"until": until}}});
        for (service_type, changes, is_excluded) in [
            ("LoadBalancer", json!({}), true),
            ("NodePort", json!({}), true),
            ("LoadBalancer", external("Rebooted"), true),
            ("LoadBalancer", external("Completed"), false),
            (
                "LoadBalancer",
                json!({"loadBalancers": {"exclude": false}}),
                false,
            ),
            ("ClusterIP", json!({}), false),
        ] {
            let created = create(&server(service_type, &[]), "r", spec(&changes))
                .await
                .unwrap();
            assert_eq!(
                created["spec"]["loadBalancers"]["exclude"] == true,
                is_excluded,
                "{service_type} {changes}"
            );
        }
    }

    #[tokio::test]
    async fn no_rollout_is_created_without_a_field_that_the_server_does_not_know() {
        let old = server(
            "LoadBalancer",
            &["loadBalancers", "trigger", "busyPodTimeoutSeconds"],
        );
        for changes in [
            json!({}),
            json!({"trigger": {"expression": "node.x"}}),
            json!({"loadBalancers": {"exclude": true}}),
            json!({"template": {"busyPodTimeoutSeconds": 5}}),
        ] {
            let error = create(&old, "r", spec(&changes)).await.unwrap_err();
            assert_matches!(error, Error::Refused(_), "{changes}: {error}");
        }
    }
}
