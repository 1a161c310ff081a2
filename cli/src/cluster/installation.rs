//! Finds Drydock in the cluster, and reads the state of its controller and of the bridge (our eviction webhook). It uses only
//! built-in Kubernetes APIs, so it works while drydock-apiserver is down.

use drydock_analysis::preflight::ClusterFacts;
use drydock_drain::node_drain::{DEADLINE_ANNOTATION, DeadlineSetting};
use drydock_drain::pods::own_pods::{DNS_LABEL, DNS_NAMESPACE, is_own, needs_dns};
use drydock_drain::pods::pod_fields;
use drydock_drain::self_test::BridgeFailure;
use drydock_drain::stand_in;
use drydock_drain::text::hints::DOCTOR;
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::clock::Clock;
use drydock_machinery::names::API_SERVICE;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::note;
use drydock_analysis::installation::components;
use drydock_analysis::installation::components::{DEFAULT_NAMESPACE, WEBHOOK};
use drydock_analysis::installation::components::{NAMESPACE_LABEL, is_by_name};
pub(crate) use drydock_analysis::installation::liveness::lease_namespace;
use drydock_analysis::installation::liveness::{CONTROLLER, ControllerLiveness};

/// The namespace and name of drydock-apiserver's Service, from the `APIService`.
pub(crate) async fn service(session: &Session) -> Result<Option<(String, String)>, Error> {
    let found: Option<APIService> = session.find(None, API_SERVICE).await?;
    let service = found.and_then(|found| found.spec?.service);
    Ok(service.and_then(|service| {
        Some((
            service.namespace?,
            stand_in::server_service(&service.name?).to_owned(),
        ))
    }))
}

/// Whether Drydock's API, which is known to respond, has no `APIService`. That is standalone mode, without a real cluster.
pub(crate) async fn is_standalone(session: &Session) -> bool {
    matches!(session.find::<APIService>(None, API_SERVICE).await, Ok(None))
}

/// The `SubjectAccessReview` that asks whether a service account has a permission.
pub(crate) fn account_review(namespace: &str, name: &str, attributes: &Value) -> Value {
    let user = format!("system:serviceaccount:{namespace}:{name}");
    let groups = [
        "system:authenticated",
        "system:serviceaccounts",
        &format!("system:serviceaccounts:{namespace}"),
    ];
    json!({"spec": {"resourceAttributes": attributes, "user": user, "groups": groups}})
}

/// Whether Drydock's controller is running, judged by its Lease.
pub(crate) async fn controller(session: &Session, clock: &dyn Clock) -> ControllerLiveness {
    let guesses: &[&str] = match service(session).await {
        Ok(Some((namespace, _))) => return controller_in(session, &namespace, clock).await,
        // There is no `APIService`, as in standalone mode (without a real cluster), where the Lease may be in `default`.
        Ok(None) => &["default", DEFAULT_NAMESPACE],
        Err(_) => &[DEFAULT_NAMESPACE],
    };
    // Judge the controller only by a Lease that exists: one that is missing in a guessed namespace proves nothing.
    for namespace in guesses {
        if let Ok(Some(_)) = lease(session, namespace).await {
            return controller_in(session, namespace, clock).await;
        }
    }
    ControllerLiveness::Unknown("its Lease cannot be read".to_owned())
}

/// Whether the controller that is installed in this namespace is running, judged by its Lease.
pub(crate) async fn controller_in(
    session: &Session,
    namespace: &str,
    clock: &dyn Clock,
) -> ControllerLiveness {
    let judge = async |namespace: &str, pods: &[Pod]| match lease(session, namespace).await {
        Ok(lease) => ControllerLiveness::of(lease.as_ref(), pods, session.cluster_time(clock)),
        Err(error) => ControllerLiveness::Unknown(error.to_string()),
    };
    let liveness = judge(namespace, &[]).await;
    if !matches!(
        liveness,
        ControllerLiveness::Down(_) | ControllerLiveness::NoLease
    ) {
        return liveness;
    }
    // Judge again with the controller's pods, whose flags may move the Lease to another namespace, or turn leader election off.
    let pods = controller_pods(session, namespace).await.unwrap_or_default();
    judge(lease_namespace(&pods, namespace), &pods).await
}

/// The result of [`lease_namespace`] for the cluster's controllers. A user who may not list their pods gets `installed_in`.
pub(crate) async fn find_lease_namespace(session: &Session, installed_in: &str) -> String {
    let pods = controller_pods(session, installed_in).await.unwrap_or_default();
    lease_namespace(&pods, installed_in).to_owned()
}

async fn controller_pods(session: &Session, namespace: &str) -> Result<Vec<Pod>, Error> {
    let selector = format!("{}={CONTROLLER}", components::NAME_LABEL);
    session
        .list(Some(namespace), &ListParams::default().labels(&selector))
        .await
}

/// Whether evictions by other programs, such as `kubectl drain`, reach the bridge.
pub(crate) enum BridgeStatus {
    Off,
    /// kube-apiserver sends evictions to the bridge in the namespaces that this selector matches.
    On(Selector),
    /// The controller's self-test has found that kube-apiserver does not reach the bridge. The selector is that of the webhook, if
    /// the webhook can be read.
    Unreachable(BridgeFailure, Option<Selector>),
    Unknown,
}

impl BridgeStatus {
    /// Takes out a failure that proves nothing, because the webhook is known not to select the self-test's namespace.
    pub(crate) fn without_misplaced_failure(self, facts: &ClusterFacts) -> (Self, Option<BridgeFailure>) {
        let excludes = |selector: &Selector, name: &str| {
            let is_known = facts.namespaces.contains_key(name) || is_by_name(selector);
            is_known && !selector.matches(|key| facts.namespace_label(name, key))
        };
        match self {
            Self::Unreachable(failure, Some(selector)) if excludes(&selector, &failure.namespace) => {
                (Self::On(selector), Some(failure))
            }
            other => (other, None),
        }
    }
}

/// Determines the bridge's state from the flags of the controller's pods, the leader's self-test, and the webhook configuration.
/// Few users have permission to read that configuration. Without that permission, the result is inferred from the pods' flags.
pub(crate) async fn bridge(session: &Session) -> BridgeStatus {
    let installed_in = service(session).await.ok().flatten();
    let installed_in = installed_in.map_or_else(|| DEFAULT_NAMESPACE.to_owned(), |(namespace, _)| namespace);
    let pods = controller_pods(session, &installed_in).await.unwrap_or_default();
    let is_served = pods
        .iter()
        .any(|pod| pod_fields::is_ready(pod) && components::flag(pod, "--eviction-bridge") == Some("true"));
    if !pods.is_empty() && !is_served {
        return BridgeStatus::Off;
    }
    let (lease, webhook) = tokio::join!(
        Box::pin(lease(session, lease_namespace(&pods, &installed_in))),
        Box::pin(session.find::<ValidatingWebhookConfiguration>(None, WEBHOOK)),
    );
    let webhook = webhook.map(|found| found?.webhooks?.into_iter().next());
    if let Some(failure) = lease.ok().flatten().as_ref().and_then(BridgeFailure::of) {
        let namespaces = webhook
            .ok()
            .flatten()
            .map(|one| one.namespace_selector.unwrap_or_default());
        let selector = namespaces.and_then(|namespaces| Selector::try_from(&namespaces).ok());
        return BridgeStatus::Unreachable(failure, selector);
    }
    let namespaces = match webhook {
        Ok(Some(one))
            if AdmissionWebhook::EVICTIONS
                .secret_path(&one.client_config)
                .is_some() =>
        {
            one.namespace_selector.unwrap_or_default()
        }
        // The controller rejects the calls of a webhook without a secret.
        Ok(_) => return BridgeStatus::Off,
        // The webhook configuration cannot be read, so assume the chart's default selector.
        Err(_) if is_served => LabelSelector {
            match_expressions: Some(vec![LabelSelectorRequirement {
                key: NAMESPACE_LABEL.to_owned(),
                operator: "NotIn".to_owned(),
                values: Some(vec![installed_in]),
            }]),
            match_labels: None,
        },
        Err(_) => return BridgeStatus::Unknown,
    };
    Selector::try_from(&namespaces).map_or(BridgeStatus::Unknown, BridgeStatus::On)
}

/// The chart value `bridge.deadline`: how long a drainer other than a node autoscaler waits for a node. The leading controller
/// publishes the value on its Lease. `None` if the value is not published, or the Lease cannot be read.
pub(crate) async fn bridge_deadline(session: &Session) -> Option<DeadlineSetting> {
    let own = service(session).await.ok().flatten();
    let namespace = own.as_ref().map_or(DEFAULT_NAMESPACE, |(namespace, _)| namespace);
    let annotations = controller_lease(session, namespace).await?.metadata.annotations?;
    annotations.get(DEADLINE_ANNOTATION)?.parse().ok()
}

/// The controller's Lease, from the namespace that [`lease_namespace`] returns. `None` if the Lease is missing or cannot be read.
pub(crate) async fn controller_lease(session: &Session, installed_in: &str) -> Option<Lease> {
    // Few installations move the Lease, so read it from the usual namespace while the pods are being listed.
    let (pods, usual) = tokio::join!(
        Box::pin(controller_pods(session, installed_in)),
        Box::pin(lease(session, installed_in))
    );
    let pods = pods.unwrap_or_default();
    let namespace = lease_namespace(&pods, installed_in);
    if namespace == installed_in {
        return usual.ok()?;
    }
    Box::pin(lease(session, namespace)).await.ok()?
}

pub(crate) async fn lease(session: &Session, namespace: &str) -> Result<Option<Lease>, Error> {
    session.find(Some(namespace), CONTROLLER).await
}

/// Drydock's own pods. If drydock-apiserver stores in etcd, which it finds by DNS, the pods of the cluster's DNS count too.
/// Finished pods are left out.
pub(crate) async fn own_pods(session: &Session) -> Result<Vec<Pod>, Error> {
    let Some((namespace, name)) = service(session).await? else {
        return Ok(Vec::new());
    };
    let found: Option<Service> = session.find(Some(&namespace), &name).await?;
    let selector = found.and_then(|found| found.spec?.selector).unwrap_or_default();
    let keep = |pod: Pod| {
        pod.metadata
            .labels
            .iter()
            .any(|labels| is_own(labels, &selector))
            .then_some(pod)
    };
    let mut own = session
        .list_trimmed(Some(&namespace), &ListParams::default(), keep)
        .await?;
    if own.iter().any(needs_dns) {
        let dns = format!("{}={}", DNS_LABEL.0, DNS_LABEL.1);
        own.extend(
            session
                .list(Some(DNS_NAMESPACE), &ListParams::default().labels(&dns))
                .await?,
        );
    }
    own.retain(|pod| !pod_fields::is_terminal(pod));
    Ok(own)
}

pub(crate) fn warn_if_stale(session: &Session, controller: &ControllerLiveness) {
    if let ControllerLiveness::Down(why) = controller {
        let doctor = session.for_same_cluster(DOCTOR);
        note(&format!("Warning: {why} The status is stale. See: {doctor}"));
    }
}

#[cfg(test)]
mod tests {
    use drydock_drain::surge::{MODE_ANNOTATION, SurgeMode};

    use super::*;
    use crate::cluster::tolerant_reader::TolerantReader;
    use crate::testing::mock;

    #[tokio::test]
    async fn a_webhook_without_a_secret_is_no_bridge() {
        let known = AdmissionWebhook::EVICTIONS;
        for (path, is_on) in [
            (Some(known.path(1)), true),
            (Some(known.route.to_owned()), false),
            (None, false),
        ] {
            let session = mock::session(move |asked| {
                if asked.ends_with(WEBHOOK) {
                    (
                        200,
                        json!({"webhooks": [{"clientConfig": {"service": {"path": path}}}]}),
                    )
                } else {
                    (404, json!({"code": 404, "message": "not found"}))
                }
            });
            let status = Box::pin(bridge(&session)).await;
            assert_eq!(matches!(status, BridgeStatus::On(_)), is_on);
        }
    }

    #[tokio::test]
    async fn settings_come_from_a_moved_lease_and_not_from_the_one_left_behind() {
        let session = mock::session(|path| {
            let published = |mode: &str, deadline: &str| {
                let annotations = json!({MODE_ANNOTATION: mode, DEADLINE_ANNOTATION: deadline});
                (200, json!({"metadata": {"annotations": annotations}}))
            };
            if path.ends_with("/pods") {
                let container = json!({"name": "c", "args": ["--leader-elect-resource-namespace=moved"]});
                (200, json!({"items": [{"spec": {"containers": [container]}}]}))
            } else if path.contains("/moved/leases/") {
                published("off", "auto")
            } else if path.contains("/leases/") {
                published("all", "1m")
            } else {
                (404, json!({"code": 404, "message": "not found"}))
            }
        });
        assert_eq!(
            Box::pin(bridge_deadline(&session)).await,
            Some(DeadlineSetting::Auto)
        );
        let read = TolerantReader::new(&session);
        assert_eq!(Box::pin(read.controller_settings()).await.0, SurgeMode::Off);
    }
}
