//! Finds Drydock in the cluster, and reads its settings, and the state of its controller and of the bridge (our eviction webhook).
//! It uses only built-in Kubernetes APIs, so it works while drydock-apiserver is down.

use drydock_analysis::installation::bridge::BridgeStatus;
use drydock_analysis::installation::components::{self, DEFAULT_NAMESPACE, WEBHOOK};
use drydock_analysis::installation::liveness::{CONTROLLER, ControllerLiveness, lease_namespace};
use drydock_drain::pods::own_pods::{DNS_LABEL, DNS_NAMESPACE, is_own, needs_dns};
use drydock_drain::pods::pod_fields;
use drydock_drain::settings::{Settings, WORKLOADS_ANNOTATION};
use drydock_drain::stand_in;
use drydock_drain::surge::WorkloadList;
use drydock_drain::text::hints::DOCTOR;
use drydock_machinery::clock::Clock;
use drydock_machinery::names::API_SERVICE;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::note;

/// The namespace and name of drydock-apiserver's Service. `None` if there is no `APIService`.
type ServerService = Option<(String, String)>;

/// What a prediction needs to know about the installation.
pub(crate) struct Installation {
    /// Whether there is known to be no `APIService`, as in standalone mode, which has no real cluster.
    pub(crate) is_standalone: bool,
    pub(crate) namespace: String,
    pub(crate) liveness: ControllerLiveness,
    pub(crate) bridge: BridgeStatus,
    pub(crate) settings: Settings,
    /// See [`own_pods`].
    pub(crate) own_pods: Result<Vec<Pod>, Error>,
}

/// Reads the installation, and each of its objects once.
pub(crate) async fn read(session: &Session, clock: &dyn Clock) -> Installation {
    let api_service = session.find(None, API_SERVICE).await;
    let (is_standalone, service) = (matches!(api_service, Ok(None)), api_service.map(service_of));
    let candidates = candidates(&service);
    let (found, webhook, own_pods) = tokio::join!(
        Box::pin(Controller::find(session, &candidates)),
        Box::pin(session.find::<ValidatingWebhookConfiguration>(None, WEBHOOK)),
        Box::pin(async { pods_behind(session, service?).await }),
    );
    let (lease, now) = (found.lease(), session.cluster_time(clock));
    let webhook = webhook.map(|found| found?.webhooks?.into_iter().next());
    Installation {
        is_standalone,
        liveness: match &found.lease {
            Ok(Some(_)) => ControllerLiveness::of(lease, &found.pods, now),
            _ if candidates.are_guesses => unknown_liveness(),
            Ok(None) => ControllerLiveness::of(None, &found.pods, now),
            Err(error) => ControllerLiveness::Unknown(error.to_string()),
        },
        bridge: BridgeStatus::of(&found.namespace, &found.pods, lease, webhook),
        settings: found.settings(),
        namespace: found.namespace,
        own_pods,
    }
}

/// Only the settings of [`read`].
pub(crate) async fn settings(session: &Session) -> Settings {
    let candidates = candidates(&service(session).await);
    Box::pin(Controller::find(session, &candidates)).await.settings()
}

/// Only the liveness of [`read`], in fewer calls, for the commands that poll it.
pub(crate) async fn controller(session: &Session, clock: &dyn Clock) -> ControllerLiveness {
    let candidates = candidates(&service(session).await);
    for namespace in [&candidates.first].into_iter().chain(&candidates.second) {
        if !candidates.are_guesses || matches!(lease(session, namespace).await, Ok(Some(_))) {
            return controller_in(session, namespace, clock).await;
        }
    }
    unknown_liveness()
}

/// A Lease that is missing in a guessed namespace proves nothing.
fn unknown_liveness() -> ControllerLiveness {
    ControllerLiveness::Unknown("its Lease cannot be read".to_owned())
}

/// The namespaces in which Drydock may be installed.
struct Candidates {
    first: String,
    second: Option<String>,
    are_guesses: bool,
}

fn candidates(service: &Result<ServerService, Error>) -> Candidates {
    let known = service.as_ref().ok().and_then(Option::as_ref);
    Candidates {
        first: known
            .map_or(DEFAULT_NAMESPACE, |(namespace, _)| namespace)
            .to_owned(),
        // Only for standalone mode. In a cluster, a tenant could create a Lease there.
        second: matches!(service, Ok(None)).then(|| "default".to_owned()),
        are_guesses: known.is_none(),
    }
}

/// The objects of the controller that is installed in `namespace`.
struct Controller {
    namespace: String,
    /// Empty if they cannot be listed.
    pods: Vec<Pod>,
    lease: Result<Option<Lease>, Error>,
}

impl Controller {
    async fn find(session: &Session, candidates: &Candidates) -> Self {
        let first = Self::read(session, &candidates.first).await;
        let Some(second) = candidates.second.as_ref().filter(|_| first.lease().is_none()) else {
            return first;
        };
        let second = Self::read(session, second).await;
        if second.lease().is_some() { second } else { first }
    }

    async fn read(session: &Session, namespace: &str) -> Self {
        // Few installations move the Lease, so read it from the usual namespace while the pods are being listed.
        let (pods, mut found) = tokio::join!(
            Box::pin(controller_pods(session, namespace)),
            Box::pin(lease(session, namespace))
        );
        let pods = pods.unwrap_or_default();
        let moved = lease_namespace(&pods, namespace);
        if moved != namespace {
            found = Box::pin(lease(session, moved)).await;
        }
        Self {
            namespace: namespace.to_owned(),
            pods,
            lease: found,
        }
    }

    fn lease(&self) -> Option<&Lease> {
        self.lease.as_ref().ok()?.as_ref()
    }

    fn settings(&self) -> Settings {
        let published = self
            .lease()
            .and_then(|lease| Settings::published(&lease.metadata));
        published.unwrap_or_else(Settings::assumed)
    }
}

/// Reads the `APIService`.
pub(crate) async fn service(session: &Session) -> Result<ServerService, Error> {
    session.find(None, API_SERVICE).await.map(service_of)
}

fn service_of(api_service: Option<APIService>) -> ServerService {
    let service = api_service?.spec?.service?;
    Some((
        service.namespace?,
        stand_in::server_service(&service.name?).to_owned(),
    ))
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

pub(crate) async fn lease(session: &Session, namespace: &str) -> Result<Option<Lease>, Error> {
    session.find(Some(namespace), CONTROLLER).await
}

/// The list of a Helm release whose `APIServices` were deleted in an emergency. Empty if there is known to be no such release,
/// and `None` if that is unknown.
pub(crate) async fn leftover_list(session: &Session) -> Option<WorkloadList> {
    let named = ListParams::default().fields(&format!("metadata.name={CONTROLLER}"));
    let (usual, all) = tokio::join!(
        Box::pin(lease(session, DEFAULT_NAMESPACE)),
        Box::pin(session.list_as::<Lease, Value>(None, &named)),
    );
    if let Some(lease) = usual.ok()? {
        return Settings::published(&lease.metadata)
            .map_or(Some(WorkloadList::default()), |left| left.surge_workloads);
    }
    // A Lease in another namespace may be that of a release, or a tenant's. So its entries are neither adopted nor dropped.
    let has_entries = |lease: &Value| {
        let annotations = lease.pointer("/metadata/annotations");
        let list = annotations.and_then(|all| all.get(WORKLOADS_ANNOTATION)?.as_str());
        list.is_some_and(|list| !list.is_empty())
    };
    (!all.ok()?.iter().any(has_entries)).then(WorkloadList::default)
}

/// Drydock's own pods. If drydock-apiserver stores in etcd, which it finds by DNS, the pods of the cluster's DNS count too.
/// Finished pods are left out.
pub(crate) async fn own_pods(session: &Session) -> Result<Vec<Pod>, Error> {
    pods_behind(session, service(session).await?).await
}

async fn pods_behind(session: &Session, service: ServerService) -> Result<Vec<Pod>, Error> {
    let Some((namespace, name)) = service else {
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

pub(crate) fn warn_if_stale(session: &Session, controller: &ControllerLiveness) {
    if let ControllerLiveness::Down(why) = controller {
        let doctor = session.for_same_cluster(DOCTOR);
        note(&format!("Warning: {why} The status is stale. See: {doctor}"));
    }
}

#[cfg(test)]
mod tests {
    use drydock_drain::node_drain::DeadlineSetting;
    use drydock_drain::settings::{DEADLINE_ANNOTATION, MODE_ANNOTATION};
    use drydock_drain::surge::SurgeMode;
    use drydock_drain::webhooks::AdmissionWebhook;
    use drydock_machinery::clock::SystemClock;

    use super::*;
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
            let status = Box::pin(read(&session, &SystemClock)).await.bridge;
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
        let found = Box::pin(settings(&session)).await;
        assert_eq!(
            (found.surge, found.bridge_deadline),
            (SurgeMode::Off, Some(DeadlineSetting::Auto))
        );
    }
}
