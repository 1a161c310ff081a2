//! `doctor`: gathers the facts about an installation, and prints their diagnosis. It changes nothing.
//!
//! The *bridge* is our eviction webhook. In *standalone mode*, drydock-apiserver runs without a real cluster or an `APIService`.

mod bridge_probe;
mod checks;
mod opt_ins;
mod rehearsal;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_analysis::explain::HookFailure;
use drydock_analysis::installation::components::{DEFAULT_NAMESPACE, SERVER, WEBHOOK};
use drydock_analysis::installation::liveness::{CONTROLLER, ControllerLiveness, lease_namespace};
use drydock_analysis::trim;
use drydock_client::evictionhook::EvictionHook;
use drydock_drain::history::History;
use drydock_drain::pods::own_pods::PART_OF;
use drydock_drain::self_test::{BridgeFailure, BridgeUntested};
use drydock_drain::settings::{Settings, Source};
use drydock_drain::surge::{DETACHED_KEY, SurgeMode, WorkloadList};
use drydock_machinery::clock::Clock;
use drydock_machinery::names::API_SERVICE;
use futures_util::future::join_all;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{SelfSubjectAccessReview, SubjectAccessReview};
use k8s_openapi::api::core::v1::{Event, Node, Pod, Secret};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::ListParams;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use self::checks::network::{self, NetworkFacts, Probe};
use self::checks::permissions::{FOR_ARGO, FOR_SURGE, OF_COMPONENTS, OF_USER, for_webhooks, reviews};
use self::checks::rehearsal::Rehearsal;
use self::checks::scheduling::{GATE, OWN_EVICTIONS, PREEMPTION};
use self::checks::{
    API_SERVICES, AUTHENTICATION, AnyWebhookConfig, ETCD_CLIENT, Facts, INSTALLER, Prerequisites, Read,
    Status, WebhookFeature, Workload, cordon_probe, diagnose, keep_causes, rejected_login, text,
};
use crate::args::{DoctorFlags, Format};
use crate::cluster::read::list_nodes;
use crate::cluster::{history, installation};
use crate::connection::api::{ApiKind, Session, optional};
use crate::connection::concurrent::try_flat;
use crate::error::Error;
use crate::output::print_with_verdict;
use crate::terminal::Terminal;

/// The timeout of a network probe. kube-apiserver itself waits much longer for a pod whose packets are dropped.
const PROBE_DEADLINE: Duration = Duration::from_secs(10);

/// Reads the `ConfigMap` with the history of drains from `namespace`. If that is [`DEFAULT_NAMESPACE`], which may be only a
/// guess, looks up the history's namespace first: standalone mode may keep the history in `default`.
async fn history(session: &Session, namespace: &str) -> Result<History, Error> {
    let home = match namespace {
        DEFAULT_NAMESPACE => history::history_namespace(session).await.ok(),
        _ => Some(Box::pin(installation::find_lease_namespace(session, namespace)).await),
    };
    history::history_in(session, home.as_deref().unwrap_or(namespace)).await
}

pub(super) async fn run(
    session: &Session,
    namespace: Option<&str>,
    flags: &DoctorFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let given = namespace.filter(|name| !name.is_empty());
    let (facts, mut report) = match Box::pin(gather(session, given, clock)).await {
        Ok(facts) => {
            let facts = Box::pin(probe(session, facts, flags)).await;
            let report = diagnose(&facts);
            (Some(facts), report)
        }
        Err(error @ Error::Unauthorized(_)) => {
            (None, rejected_login(given.unwrap_or(DEFAULT_NAMESPACE), &error))
        }
        Err(error) => return Err(error),
    };
    let fixes = report.findings.iter_mut().flat_map(|finding| &mut finding.fix);
    for command in fixes.flat_map(|fix| &mut fix.command) {
        *command = session.for_same_cluster(command);
    }
    if let (None, Some(facts)) = (flags.output, &facts) {
        keep_causes(&mut report, facts);
    }
    let verdict = match report.status {
        Status::Failed => Err(Error::Unhealthy),
        Status::NotChecked => Err(Error::NotChecked),
        Status::Skipped | Status::Ok | Status::Warning => Ok(()),
    };
    print_with_verdict(verdict, flags.output, &report, || {
        let columns = if flags.output == Some(Format::Wide) {
            usize::MAX
        } else {
            Terminal::size().0
        };
        text::render(&report, columns, Terminal::detect().colour)
    })
}

/// Reads the first round of facts, to which [`probe`] adds the rest. Fails if the cluster is unreachable, or if the kubeconfig's
/// credential plugin fails. Returns [`Error::Unauthorized`] if the cluster rejects the credential.
#[expect(clippy::too_many_lines, reason = "a line for each fact")]
async fn gather(session: &Session, given: Option<&str>, clock: &dyn Clock) -> Result<Facts, Error> {
    let host_version = host_version(session).await?;
    let found = namespace(session, given).await?;
    let namespace = found.as_deref().unwrap_or(DEFAULT_NAMESPACE);
    let (all, nobody) = (ListParams::default(), json!({}));
    let with_label = all.clone().labels(DETACHED_KEY);
    // The calls in each `join!` run concurrently. The first `join!` has all calls to Drydock's API, so that their timeouts
    // overlap if drydock-apiserver's node is powered off.
    let ((api, hooks, hook_failures), maintenances, rollouts, api_services, workloads, controller, history) = tokio::join!(
        Box::pin(api_and_hooks(session)),
        session.all(None),
        session.all(None),
        join_all(API_SERVICES.map(async |name| (name, session.find(None, name).await))),
        Box::pin(workloads(session, namespace)),
        Box::pin(liveness(session, found.as_deref(), clock)),
        Box::pin(history(session, namespace)),
    );
    let (secrets, has_etcd_client, pods, claims, volumes, webhook, scheduling, controller_endpoints) = tokio::join!(
        secrets(session, namespace, &workloads),
        Box::pin(has_etcd_client(session, namespace)),
        Box::pin(labeled::<Pod, _>(session, namespace)),
        session.all(Some(namespace)),
        session.list_trimmed(None, &all, |one| Some(trim::volume(one))),
        Box::pin(session.find(None, WEBHOOK)),
        Box::pin(scheduling(session)),
        controller_endpoints(session, namespace),
    );
    let (user, denied_to_user, nodes, namespaces, pod_count, detached, server_events, authentication) = tokio::join!(
        session.create::<SelfSubjectReview>(&nobody),
        denied(session, None, reviews(OF_USER, namespace)),
        list_nodes(session, &all),
        session.list_trimmed(None, &all, Some),
        session.count::<Pod>(),
        session.list_trimmed(None, &with_label, |pod| Some(trim::pod(&pod))),
        server_events(session),
        Box::pin(session.find(Some("kube-system"), AUTHENTICATION)),
    );
    Ok(Facts {
        user: match user {
            // The login has expired since the first call, so stop instead of reporting every read as failed.
            Err(error @ Error::Unauthorized(_)) => return Err(error),
            review => review
                .ok()
                .and_then(|review| text_at(&review, "/status/userInfo/username")),
        },
        now: session.cluster_time(clock),
        namespace: namespace.to_owned(),
        // `deploy/release/compile.sh` sets this variable for release builds.
        release_url: option_env!("DRYDOCK_RELEASE_URL").filter(|url| !url.is_empty()),
        host_version,
        api_services,
        api,
        workloads,
        pods,
        claims,
        volumes,
        secrets,
        has_etcd_client,
        controller,
        webhook,
        scheduling,
        controller_endpoints,
        denied_to_user,
        denied: Vec::new(),
        nodes,
        namespaces,
        authentication,
        pod_count: pod_count.ok().flatten(),
        detached: detached.unwrap_or_default(),
        maintenances,
        rollouts,
        hook_failures,
        hooks,
        lacks_opt_in: false,
        surge_workloads: WorkloadList::default(),
        unmatched_entries: Ok(Vec::new()),
        history,
        server_events,
        is_bridge_reached: Ok(None),
        network: Ok(None),
        rehearsal: None,
        self_test: None,
        untested: None,
        cordon_denial: None,
        prerequisites: None,
    })
}

/// Reads the Kubernetes version, as the first call. The outer error means that no further call is worth making.
async fn host_version(session: &Session) -> Result<Read<String>, Error> {
    match session.get_path("/version").await {
        Err(error @ (Error::Unreachable(_) | Error::Unauthorized(_) | Error::LoginFailed(_))) => Err(error),
        // kube-apiserver itself does not respond. Report the cluster as unreachable, since the advice on an outage of Drydock
        // does not apply.
        Err(error @ Error::NoResponse(_)) => Err(Error::Unreachable(error.to_string())),
        read => Ok(read.map(|version| text_at(&version, "/gitVersion").unwrap_or_default())),
    }
}

async fn liveness(session: &Session, namespace: Option<&str>, clock: &dyn Clock) -> ControllerLiveness {
    match namespace {
        Some(namespace) => installation::controller_in(session, namespace, clock).await,
        None => installation::controller(session, clock).await,
    }
}

async fn api_and_hooks(session: &Session) -> (Read<()>, Read<Vec<EvictionHook>>, Read<Vec<HookFailure>>) {
    let api = session.discovery().await;
    let hooks = match &api {
        Ok(_) => session.all(None).await,
        Err(_) => Ok(Vec::new()),
    };
    let failures = hook_failures(session, hooks.as_deref().unwrap_or_default()).await;
    (api.map(drop), hooks, failures)
}

/// Adds the facts that can be read only once [`gather`] has read the others.
async fn probe(session: &Session, mut facts: Facts, flags: &DoctorFlags) -> Facts {
    if facts.is_absent() {
        let (denial, found) = tokio::join!(
            Box::pin(probe_cordon(session, &facts)),
            Box::pin(prerequisites(session, &facts.namespace))
        );
        (facts.cordon_denial, facts.prerequisites) = (denial, Some(found));
        return facts;
    }
    let found = Box::pin(installation::settings(session)).await;
    facts.surge_workloads = found.listed().clone();
    let for_surges = async {
        // Do not demand permissions for Argo Rollouts on a guess.
        let is_known = found.source == Source::Published;
        let settings = &Settings {
            surges_rollouts: found.surges_rollouts && is_known,
            ..found.clone()
        };
        let matters = is_known && facts.hooks.as_ref().is_ok_and(Vec::is_empty);
        tokio::join!(
            Box::pin(review_components(session, &facts, settings)),
            Box::pin(rehearse(session, &facts, flags, settings)),
            Box::pin(async { matters && opt_ins::are_absent(session, &facts, settings).await }),
            Box::pin(opt_ins::unmatched(
                session,
                &facts.surge_workloads,
                found.surges_rollouts
            )),
        )
    };
    let lease_namespace = lease_namespace(facts.pods.as_deref().unwrap_or_default(), &facts.namespace);
    let (
        cordon_denial,
        is_bridge_reached,
        lease,
        network,
        (denied, rehearsal, lacks_opt_in, unmatched_entries),
    ) = tokio::join!(
        Box::pin(probe_cordon(session, &facts)),
        Box::pin(bridge_probe::run(session, &facts)),
        Box::pin(installation::lease(session, lease_namespace)),
        Box::pin(probe_network(session, &facts)),
        Box::pin(for_surges),
    );
    let lease = lease.ok().flatten();
    Facts {
        is_bridge_reached,
        self_test: lease.as_ref().and_then(BridgeFailure::of),
        untested: lease.as_ref().and_then(BridgeUntested::of),
        rehearsal,
        lacks_opt_in,
        unmatched_entries,
        network,
        denied,
        cordon_denial,
        ..facts
    }
}

async fn rehearse(
    session: &Session,
    facts: &Facts,
    flags: &DoctorFlags,
    settings: &Settings,
) -> Option<Rehearsal> {
    if flags.no_rehearsal {
        return Some(Rehearsal::skipped("you passed --no-rehearsal"));
    }
    facts.api.as_ref().ok()?;
    Some(Box::pin(rehearsal::run(session, facts, settings)).await)
}

async fn probe_network(session: &Session, facts: &Facts) -> Read<Option<NetworkFacts>> {
    let policies = match session.all(Some(&facts.namespace)).await {
        Err(error) if error.is_forbidden() || error.is_not_found() => Vec::new(),
        read => read?,
    };
    // If there is no `NetworkPolicy`, the probes only look for a firewall rule that blocks new connections while open ones still
    // work. So skip them if Drydock's API is down, which other findings report, or if there is no pod to probe.
    if policies.is_empty() && (facts.api.is_err() || network::targets(facts).next().is_none()) {
        return Ok(None);
    }
    let probes = network::targets(facts)
        .map(async |(pod, path)| Probe::new(pod, probe_over_new_connection(session, &path).await));
    let (probes, host_endpoints) =
        tokio::join!(join_all(probes), session.find(Some("default"), "kubernetes"));
    Ok(Some(NetworkFacts {
        policies,
        probes,
        host_endpoints,
    }))
}

/// Calls a pod through kube-apiserver's proxy, and forces a new connection, since an open connection can keep working despite a
/// wrong firewall rule. See [`network`].
async fn probe_over_new_connection(session: &Session, path: &str) -> Read<()> {
    let request = http::Request::get(path).header(http::header::CONNECTION, "Upgrade");
    let request = request
        .body(Vec::new())
        .map_err(|error| Error::Usage(error.to_string()))?;
    match tokio::time::timeout(PROBE_DEADLINE, session.http1.request_text(request)).await {
        Ok(response) => response.map(drop).map_err(|error| Error::of_call(&error, false)),
        Err(_) => Err(Error::NoResponse(PROBE_DEADLINE.as_secs())),
    }
}

async fn hook_failures(session: &Session, hooks: &[EvictionHook]) -> Read<Vec<HookFailure>> {
    if hooks.is_empty() {
        return Ok(Vec::new());
    }
    let failure = |request| HookFailure::of(&request, hooks);
    session.list_trimmed(None, &ListParams::default(), failure).await
}

async fn secrets<T: DeserializeOwned>(
    session: &Session,
    namespace: &str,
    workloads: &Read<Vec<Workload>>,
) -> BTreeMap<String, Read<Option<T>>> {
    let names: BTreeSet<&str> = workloads
        .iter()
        .flatten()
        .flat_map(Workload::secrets)
        .map(|(_, name)| name)
        .collect();
    let read = async |name: &str| {
        (
            name.to_owned(),
            optional(session.get_as::<Secret, _>(Some(namespace), name).await),
        )
    };
    join_all(names.into_iter().map(&read)).await.into_iter().collect()
}

async fn has_etcd_client(session: &Session, namespace: &str) -> Read<bool> {
    let secret = session.get_as::<Secret, IgnoredAny>(Some(namespace), ETCD_CLIENT);
    Ok(optional(secret.await)?.is_some())
}

async fn review_components(
    session: &Session,
    facts: &Facts,
    settings: &Settings,
) -> Vec<(&'static str, Read<Vec<String>>)> {
    let namespace = facts.namespace.as_str();
    let present = OF_COMPONENTS
        .into_iter()
        .filter(|(name, _)| *name != INSTALLER || facts.workload(name).is_some());
    let all = present.map(async |(component, rules)| {
        let account = facts
            .workload(component)
            .and_then(Workload::service_account)
            .unwrap_or(component);
        let mut wanted = reviews(rules, namespace);
        if component == CONTROLLER {
            let for_surges = match (settings.surge, settings.surges_rollouts) {
                (SurgeMode::Off, _) => Vec::new(),
                (_, false) => FOR_SURGE.to_vec(),
                (_, true) => [FOR_SURGE, FOR_ARGO].concat(),
            };
            wanted.extend(reviews(&for_surges, namespace));
            wanted.extend(for_webhooks(facts));
        }
        (
            component,
            denied(session, Some((namespace, account)), wanted).await,
        )
    });
    join_all(all).await
}

async fn prerequisites(session: &Session, namespace: &str) -> Prerequisites {
    let everything = json!({"verb": "*", "group": "*", "resource": "*"});
    let (denied, limit_ranges, quotas, classes, drivers, daemon_sets) = tokio::join!(
        denied(session, None, vec![(String::new(), everything)]),
        session.all(Some(namespace)),
        session.all(Some(namespace)),
        session.all(None),
        session.all(None),
        session.all(None),
    );
    Prerequisites {
        is_administrator: denied.map(|denied| denied.is_empty()),
        limit_ranges,
        quotas,
        classes,
        drivers,
        daemon_sets,
    }
}

async fn scheduling(session: &Session) -> Vec<(WebhookFeature, Read<Option<AnyWebhookConfig>>)> {
    let (preemption, gate, own) = tokio::join!(
        session.get_as::<ValidatingWebhookConfiguration, AnyWebhookConfig>(None, PREEMPTION.name),
        session.get_as::<MutatingWebhookConfiguration, AnyWebhookConfig>(None, GATE.name),
        session.get_as::<ValidatingWebhookConfiguration, AnyWebhookConfig>(None, OWN_EVICTIONS.name),
    );
    vec![
        (PREEMPTION, optional(preemption)),
        (GATE, optional(gate)),
        (OWN_EVICTIONS, optional(own)),
    ]
}

async fn controller_endpoints(session: &Session, namespace: &str) -> Read<Vec<EndpointSlice>> {
    let selector = format!("kubernetes.io/service-name={CONTROLLER}");
    session
        .list(Some(namespace), &ListParams::default().labels(&selector))
        .await
}

/// The Events about Drydock's `APIService`. That object is cluster-scoped, so its Events are recorded in `kube-system`.
async fn server_events(session: &Session) -> Read<Vec<Event>> {
    let selector = format!("involvedObject.kind=APIService,involvedObject.name={API_SERVICE}");
    session
        .list(Some("kube-system"), &ListParams::default().fields(&selector))
        .await
}

/// Cordons a node as a dry run, and returns the message of an admission policy that denies the patch. Always `None` for a user who
/// may not patch nodes.
async fn probe_cordon(session: &Session, facts: &Facts) -> Option<String> {
    let (name, patch) = cordon_probe(facts.nodes.as_ref().ok()?)?;
    let attributes = json!({"verb": "patch", "resource": "nodes", "name": name});
    let lacking = denied(session, None, vec![(String::new(), attributes)]).await;
    lacking.ok().filter(Vec::is_empty)?;
    match session.try_patch::<Node>(name, &patch).await {
        Err(Error::Forbidden(message) | Error::Refused(message)) => Some(message),
        _ => None,
    }
}

/// Finds Drydock's namespace. Tries the `APIService`, then `given` (the flag `-n`), then drydock-apiserver's
/// `ClusterRoleBinding`. The `APIService` and the binding are cluster-scoped, so a tenant cannot forge them.
async fn namespace(session: &Session, given: Option<&str>) -> Read<Option<String>> {
    match (installation::service(session).await, given) {
        (Ok(Some((namespace, _))), _) => Ok(Some(namespace)),
        (Err(error @ Error::Unauthorized(_)), _) => Err(error),
        (_, Some(given)) => Ok(Some(given.to_owned())),
        (_, None) => {
            let binding = session.get_as::<ClusterRoleBinding, _>(None, SERVER).await.ok();
            Ok(binding.and_then(|binding| text_at(&binding, "/subjects/0/namespace")))
        }
    }
}

async fn workloads(session: &Session, namespace: &str) -> Read<Vec<Workload>> {
    let (deployments, sets) = tokio::join!(
        labeled::<Deployment, Workload>(session, namespace),
        labeled::<StatefulSet, Workload>(session, namespace),
    );
    let mut all = Vec::new();
    for (found, kind) in [(deployments?, "deployment"), (sets?, "statefulset")] {
        for mut workload in found {
            kind.clone_into(&mut workload.kind);
            all.push(workload);
        }
    }
    Ok(all)
}

async fn labeled<K: ApiKind, T: DeserializeOwned>(session: &Session, namespace: &str) -> Read<Vec<T>> {
    let selector = format!("{}={}", PART_OF.0, PART_OF.1);
    match session
        .list_as::<K, T>(Some(namespace), &ListParams::default().labels(&selector))
        .await
    {
        // A 404 for a list means that the kind is not served, so there are no such objects.
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        read => read,
    }
}

/// The permissions among `reviews` that the service account lacks or, if `account` is `None`, that the user lacks.
async fn denied(
    session: &Session,
    account: Option<(&str, &str)>,
    reviews: Vec<(String, Value)>,
) -> Read<Vec<String>> {
    try_flat(
        reviews,
        async |(words, attributes): (String, Value)| -> Read<Option<String>> {
            let review = match account {
                None => {
                    let review = json!({"spec": {"resourceAttributes": attributes}});
                    session.create::<SelfSubjectAccessReview>(&review).await?
                }
                Some((namespace, name)) => {
                    let review = installation::account_review(namespace, name, &attributes);
                    session.create::<SubjectAccessReview>(&review).await?
                }
            };
            Ok((review.pointer("/status/allowed") != Some(&Value::Bool(true))).then_some(words))
        },
    )
    .await
}

fn text_at(object: &Value, pointer: &str) -> Option<String> {
    object.pointer(pointer)?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use drydock_analysis::installation::components::NAME_LABEL;
    use drydock_machinery::clock::SystemClock;

    use super::*;
    use crate::connection::api::typed;
    use crate::testing::mock;

    /// An installation whose API works, with the bridge's webhook and two ready controllers.
    async fn with_two_controllers() -> Facts {
        let controller = |name: &str| {
            json!({
                "metadata": {"name": name, "labels": {NAME_LABEL: CONTROLLER}},
                "spec": {"containers": [{"name": "main", "ports": [{"name": "https", "containerPort": 10258}]}]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            })
        };
        let session = mock::session(|_| (403, json!({"code": 403})));
        let mut facts = Box::pin(gather(&session, None, &SystemClock)).await.unwrap();
        facts.api = Ok(());
        facts.webhook = Ok(Some(ValidatingWebhookConfiguration::default()));
        facts.pods = typed(["a", "b"].map(controller));
        facts
    }

    #[tokio::test(start_paused = true)]
    async fn each_controller_is_probed_also_without_a_network_policy() {
        let facts = Box::pin(with_two_controllers()).await;
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        let session = mock::session(move |path| {
            if path.ends_with(":10258/proxy/livez") {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            (200, json!({"metadata": {}, "items": []}))
        });
        let network = Box::pin(probe_network(&session, &facts)).await.unwrap();
        assert_eq!(network.map(|network| network.probes.len()), Some(2));
        assert_eq!(connections.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_rejected_login_ends_the_checks_at_the_first_401() {
        for is_version_public in [false, true] {
            let rejections = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&rejections);
            let session = mock::session(move |path| {
                if is_version_public && path == "/version" {
                    return (200, json!({}));
                }
                counted.fetch_add(1, Ordering::Relaxed);
                (401, json!({"code": 401, "message": "Unauthorized"}))
            });
            let result = Box::pin(gather(&session, None, &SystemClock)).await;
            assert!(matches!(result, Err(Error::Unauthorized(_))));
            assert_eq!(rejections.load(Ordering::Relaxed), 1);
        }
    }
}
