//! The checks of `doctor`, which diagnoses an installation. They are pure functions over [`Facts`], which `commands::doctor`
//! gathers.
//!
//! The server is drydock-apiserver. The installer is the component that issues the certificates and registers the `APIService`.
//! The bridge is Drydock's admission webhook on evictions. A surge starts a pod's replacement before the eviction, by detaching
//! the pod from its ReplicaSet. A hook is an EvictionHook, and a maintenance is a NodeMaintenance.

mod aggregation;
mod backups;
pub(crate) mod bridge;
mod broken_webhooks;
mod causes;
mod certificates;
mod chart;
mod history;
mod hooks;
mod memory;
mod minikube;
mod namespace;
pub(crate) mod network;
mod nodes;
mod opt_in;
pub(crate) mod own_pods;
pub(crate) mod permissions;
mod pods;
mod prerequisites;
mod registration;
pub(crate) mod rehearsal;
mod resources;
pub(crate) mod scheduling;
mod store;
pub(crate) mod text;
mod versions;
mod volume;
mod workloads;

use std::collections::BTreeMap;
use std::fmt::Display;

use drydock_analysis::explain::HookFailure;
use drydock_analysis::installation::components;
use drydock_analysis::installation::components::{DEFAULT_NAMESPACE, SERVER, WEBHOOK};
use drydock_analysis::installation::liveness::{CONTROLLER, ControllerLiveness};
use drydock_client::evictionhook::EvictionHook;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::NodeRollout;
use drydock_drain::history::History;
use drydock_drain::self_test::{BridgeFailure, BridgeUntested};
use drydock_machinery::names::API_SERVICE;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::{ValidatingWebhook, ValidatingWebhookConfiguration};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    ConfigMap, Event, LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    ResourceQuota,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde::{Deserialize, Serialize};

pub(crate) use self::aggregation::AUTHENTICATION;
pub(crate) use self::causes::keep_causes;
pub(crate) use self::nodes::cordon_probe;
use crate::error::Error;
use crate::terminal::quoted;

pub(crate) const API_SERVICES: [&str; 2] = [API_SERVICE, "v1alpha1.coordination.k8s.io"];
pub(crate) const INSTALLER: &str = "drydock-installer";
const ETCD: &str = "drydock-etcd";
/// The Secret with which servers authenticate to etcd.
pub(crate) const ETCD_CLIENT: &str = "drydock-etcd-client";
const LOGIN: Check = Check("Login");
/// The advice for installer and controller pods that run, but are unready while Drydock's API is down. The outage itself can make
/// them unready, for example a controller that still waits for its first list of Drydock's objects.
const FIX_API_FIRST: &str =
    "Fix the findings above. The API's outage may be the only reason why these pods are not ready.";

/// A fact, or why it could not be read.
pub(crate) type Read<T> = Result<T, Error>;

/// What the checks look at.
pub(crate) struct Facts {
    pub(crate) now: Timestamp,
    pub(crate) namespace: String,
    /// The URL of this plugin's release files, such as the chart. `None` for a plugin that was built from source.
    pub(crate) release_url: Option<&'static str>,
    /// The `gitVersion` of kube-apiserver.
    pub(crate) host_version: Read<String>,
    pub(crate) api_services: Vec<(&'static str, Read<Option<APIService>>)>,
    /// The result of a discovery request to Drydock's API, through kube-apiserver.
    pub(crate) api: Read<()>,
    pub(crate) workloads: Read<Vec<Workload>>,
    pub(crate) pods: Read<Vec<Pod>>,
    pub(crate) claims: Read<Vec<PersistentVolumeClaim>>,
    pub(crate) volumes: Read<Vec<PersistentVolume>>,
    /// The certificate Secrets that the workloads mount, by name.
    pub(crate) secrets: BTreeMap<String, Read<Option<Secret>>>,
    /// Whether the Secret [`ETCD_CLIENT`] exists, even if no workload mounts it.
    pub(crate) has_etcd_client: Read<bool>,
    pub(crate) controller: ControllerLiveness,
    pub(crate) webhook: Read<Option<ValidatingWebhookConfiguration>>,
    /// Whether a dry run of an eviction has reached the bridge; `None` if the webhook is missing or unreadable, or there is no
    /// namespace to send the dry run in. [`Error::Refused`] if admission has denied the dry run in every namespace tried.
    pub(crate) is_bridge_reached: Read<Option<bool>>,
    /// The failure that the leading controller records on its Lease while its own test of the bridge fails.
    pub(crate) self_test: Option<BridgeFailure>,
    /// The note that the leading controller records on its Lease while its own test of the bridge has long had no result.
    pub(crate) untested: Option<BridgeUntested>,
    pub(crate) namespaces: Read<Vec<Namespace>>,
    /// The results of the dry runs of a surge. `None` if they were skipped because Drydock is not installed, or because its API
    /// has failed.
    pub(crate) rehearsal: Option<rehearsal::Rehearsal>,
    /// The `ConfigMap` [`AUTHENTICATION`].
    pub(crate) authentication: Read<Option<ConfigMap>>,
    /// The results of testing whether kube-apiserver can connect to Drydock's pods; `None` if the test was skipped. Without
    /// network policies, it is skipped while the API is down or there is no pod to probe.
    pub(crate) network: Read<Option<network::NetworkFacts>>,
    /// The optional webhooks: for preemptions, for the scheduling gate of DaemonSet pods, and for Drydock's own server.
    pub(crate) scheduling: Vec<(WebhookFeature, Read<Option<AnyWebhookConfig>>)>,
    /// The endpoints of the controller's Service, which the webhooks call.
    pub(crate) controller_endpoints: Read<Vec<EndpointSlice>>,
    /// The name of the user, if the cluster reports it.
    pub(crate) user: Option<String>,
    /// The permissions that the user lacks, among those that `doctor` checks.
    pub(crate) denied_to_user: Read<Vec<String>>,
    /// The permissions that each component lacks, among those that `doctor` checks.
    pub(crate) denied: Vec<(&'static str, Read<Vec<String>>)>,
    pub(crate) nodes: Read<Vec<Node>>,
    /// How many pods the cluster has, if the user may list them and kube-apiserver reports the count.
    pub(crate) pod_count: Option<usize>,
    /// The error message if an admission policy has denied a dry run of a cordon. The dry run patches a node as a maintenance
    /// would.
    pub(crate) cordon_denial: Option<String>,
    /// The pods that a surge has detached, if the user may list pods.
    pub(crate) detached: Vec<Pod>,
    pub(crate) maintenances: Read<Vec<NodeMaintenance>>,
    pub(crate) rollouts: Read<Vec<NodeRollout>>,
    pub(crate) hooks: Read<Vec<EvictionHook>>,
    /// Whether it is known that surges need an opt-in, and that nothing has opted in.
    pub(crate) lacks_opt_in: bool,
    /// The leading controller's `--surge-workloads`; empty if it is unknown.
    pub(crate) surge_workloads: drydock_drain::surge::WorkloadList,
    /// Its entries that match no workload.
    pub(crate) unmatched_entries: Read<Vec<String>>,
    /// The pods that wait for a hook that has failed.
    pub(crate) hook_failures: Read<Vec<HookFailure>>,
    /// The facts that decide whether Drydock can be installed. They are gathered only if Drydock [is absent](Self::is_absent).
    pub(crate) prerequisites: Option<Prerequisites>,
    pub(crate) history: Read<History>,
    /// The Events about Drydock's main `APIService`, in which the server reports failed backups.
    pub(crate) server_events: Read<Vec<Event>>,
}

/// The facts that are gathered only if Drydock is not installed yet.
pub(crate) struct Prerequisites {
    /// Whether the user has every permission. That matters because the installation creates RBAC roles, and Kubernetes lets a
    /// user create a role only if the user has the role's permissions, or the verb `escalate`. See
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/rbac/clusterrole/policybased/storage.go>.
    pub(crate) is_administrator: Read<bool>,
    pub(crate) limit_ranges: Read<Vec<LimitRange>>,
    pub(crate) quotas: Read<Vec<ResourceQuota>>,
    pub(crate) classes: Read<Vec<StorageClass>>,
    pub(crate) drivers: Read<Vec<CSIDriver>>,
    /// The DaemonSets of all namespaces. Their names show which network plugin runs.
    pub(crate) daemon_sets: Read<Vec<DaemonSet>>,
}

/// A feature of the chart that depends on a webhook.
#[derive(Clone, Copy)]
pub(crate) struct WebhookFeature {
    check: Check,
    /// The kind of the webhook's configuration object, as kubectl names it.
    kind: &'static str,
    /// The name of the webhook's configuration object.
    pub(crate) name: &'static str,
    /// The controller's flag that calls for the webhook, if there is one.
    flag: Option<&'static str>,
    /// What happens without the webhook.
    effect: &'static str,
}

/// A webhook configuration of either kind: a mutating webhook has all fields of a validating one.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct AnyWebhookConfig {
    webhooks: Vec<ValidatingWebhook>,
}

/// A Deployment or a `StatefulSet`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Workload {
    pub(crate) kind: String,
    metadata: ObjectMeta,
    spec: WorkloadSpec,
    status: WorkloadStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WorkloadStatus {
    /// The revision of a `StatefulSet`'s current template.
    update_revision: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    replicas: usize,
    template: Pod,
}

/// The public parts of a TLS Secret. There is no field for the key, so it cannot be printed.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Secret {
    data: Certificates,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Certificates {
    #[serde(rename = "tls.crt")]
    chain: ByteString,
    #[serde(rename = "ca.crt")]
    ca: ByteString,
}

impl Workload {
    /// The workload as kubectl names it, such as `deployment/NAME`.
    fn reference(&self) -> String {
        format!(
            "{}/{}",
            self.kind,
            self.metadata.name.as_deref().unwrap_or_default()
        )
    }

    /// The name of each volume with the workload's serving or etcd certificate, and the name of its Secret. Other Secrets, such
    /// as encryption keys, are left out so that `doctor` does not read them.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = (&str, &str)> {
        let volumes = self
            .spec
            .template
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten());
        volumes
            .filter_map(|volume| {
                Some((
                    volume.name.as_str(),
                    volume.secret.as_ref()?.secret_name.as_deref()?,
                ))
            })
            .filter(|(volume, secret)| ["serving", "etcd"].contains(volume) || *secret == ETCD)
    }

    pub(crate) fn service_account(&self) -> Option<&str> {
        self.spec.template.spec.as_ref()?.service_account_name.as_deref()
    }
}

impl Facts {
    pub(crate) fn workload(&self, component: &str) -> Option<&Workload> {
        self.workloads_of(component).next()
    }

    fn workloads_of(&self, component: &str) -> impl Iterator<Item = &Workload> {
        let all = self.workloads.iter().flatten();
        all.filter(move |one| components::component(&one.spec.template) == Some(component))
    }

    /// Whether the API is served without an `APIService`. That is standalone mode, in which the server runs without a cluster.
    pub(crate) fn is_standalone(&self) -> bool {
        self.api.is_ok() && self.api_services.iter().all(|(_, read)| matches!(read, Ok(None)))
    }

    /// Whether Drydock's API, its `APIService` objects, its workloads and its eviction webhook are all known to be missing.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.api, Err(Error::NotInstalled))
            && self.api_services.iter().all(|(_, read)| matches!(read, Ok(None)))
            && self.workloads.as_ref().is_ok_and(Vec::is_empty)
            && matches!(self.webhook, Ok(None))
    }

    pub(crate) fn has_ready_controller(&self) -> bool {
        registration::ready(self, CONTROLLER).next().is_some()
    }

    /// The name of Drydock's Helm release, if Helm installed the workloads.
    fn release(&self) -> Option<&String> {
        let mut workloads = self.workloads.iter().flatten();
        workloads.find_map(|one| {
            one.metadata
                .annotations
                .as_ref()?
                .get("meta.helm.sh/release-name")
        })
    }

    /// Whether the discovery request to Drydock's API has failed. A missing permission, a rejected credential and an unregistered
    /// API do not count.
    fn is_unavailable(&self) -> bool {
        self.api
            .as_ref()
            .is_err_and(|error| !error.is_forbidden() && !matches!(error, Error::NotInstalled))
    }

    /// The fix for a check that fails because no controller is ready.
    fn unready_controller(&self) -> Fix {
        if self.is_unavailable() && workloads::is_running(self, CONTROLLER) {
            Fix::advice(FIX_API_FIRST)
        } else {
            self.logs(CONTROLLER)
        }
    }

    /// A fix that runs kubectl in Drydock's namespace.
    fn kubectl(&self, text: &str, arguments: &str) -> Fix {
        Fix::new(
            text,
            format!("kubectl -n {} {arguments}", quoted(&self.namespace)),
        )
    }

    fn logs(&self, component: &str) -> Fix {
        if let Ok(all) = &self.pods
            && !all
                .iter()
                .any(|pod| components::component(pod) == Some(component))
        {
            return self.kubectl(
                &format!("{component} has no pod. An administrator can see why:"),
                &format!("describe deployment/{component}"),
            );
        }
        self.kubectl(
            &format!("The log of {component} has the cause:"),
            &format!("logs -l {}={component} --tail=20", components::NAME_LABEL),
        )
    }

    /// The fix that restores deleted or edited objects. `file` is their manifest under `deploy`, if one manifest fits every kind of
    /// installation.
    fn reapply(&self, file: Option<&str>) -> Fix {
        match (self.release(), file) {
            (Some(release), _) => Fix::new(
                "Apply the objects of the Helm release again:",
                format!(
                    "helm get manifest {} -n {} | kubectl apply -f -",
                    quoted(release),
                    quoted(&self.namespace)
                ),
            ),
            (None, Some(file)) if self.namespace == DEFAULT_NAMESPACE => Fix::new(
                "In Drydock's source directory, run:",
                format!("kubectl apply -f deploy/{file}"),
            ),
            _ => Fix::advice(
                "Apply the chart, manifests or kustomization that you installed Drydock with again.",
            ),
        }
    }
}

/// The result of a check, from harmless to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) enum Status {
    /// The check does not apply to this installation, or it is optional and could not be made.
    Skipped,
    Ok,
    /// The check has not failed, but something needs attention.
    Warning,
    /// A fact could not be read.
    NotChecked,
    Failed,
}

#[derive(Debug, Serialize)]
pub(crate) struct Fix {
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<String>,
}

impl Fix {
    fn new(text: &str, command: String) -> Self {
        Self {
            text: text.to_owned(),
            command: Some(command),
        }
    }

    fn advice(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            command: None,
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    check: &'static str,
    status: Status,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fix: Option<Fix>,
    #[serde(skip)]
    origin: FindingOrigin,
    /// Whether this warning counts toward the report's verdict "Drydock does not protect every drain", as when pods would be
    /// evicted without their surge or hooks.
    #[serde(skip)]
    is_unprotected: bool,
}

/// How a finding relates to those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FindingOrigin {
    Own,
    /// An outage of the server or its store would explain the finding.
    Outage,
    /// The finding repeats the previous finding, for another pod.
    Repeat,
}

impl Finding {
    fn leaves_unprotected(mut self, is_unprotected: bool) -> Self {
        self.is_unprotected = is_unprotected;
        self
    }

    fn follows_outage(mut self, follows: bool) -> Self {
        if follows {
            self.origin = FindingOrigin::Outage;
        }
        self
    }
}

/// The name of a check, and the constructors of its findings. The constructors for a warning and a failure require a fix.
#[derive(Clone, Copy)]
struct Check(&'static str);

impl Check {
    fn finding(self, status: Status, message: String, fix: Option<Fix>) -> Finding {
        Finding {
            check: self.0,
            status,
            message,
            fix,
            origin: FindingOrigin::Own,
            is_unprotected: false,
        }
    }

    fn ok(self, message: impl Into<String>) -> Finding {
        self.finding(Status::Ok, message.into(), None)
    }

    fn skipped(self, message: impl Into<String>) -> Finding {
        self.finding(Status::Skipped, message.into(), None)
    }

    fn warning(self, message: impl Into<String>, fix: Fix) -> Finding {
        self.finding(Status::Warning, message.into(), Some(fix))
    }

    fn failed(self, message: impl Into<String>, fix: Fix) -> Finding {
        self.finding(Status::Failed, message.into(), Some(fix))
    }

    fn unread(self, what: &str, why: &impl Display) -> Finding {
        self.finding(Status::NotChecked, format!("{what}: {why}"), None)
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    namespace: String,
    /// The worst status of a finding.
    pub(crate) status: Status,
    pub(crate) findings: Vec<Finding>,
    /// The worst status of a prerequisite, if Drydock is not installed.
    #[serde(skip_serializing_if = "Option::is_none")]
    prerequisites: Option<Status>,
    /// If the bridge is off or selects no namespace, a clause that says so in the report's last line.
    #[serde(skip)]
    idle_bridge: Option<&'static str>,
    /// What was not tried, for the report's last line, which then does not call Drydock healthy.
    #[serde(skip)]
    untried: Vec<String>,
    /// If the rehearsal has reached its limit of workloads or namespaces, a sentence that says so in the report's last line.
    #[serde(skip)]
    reached_limit: Option<String>,
}

/// The report for when the cluster rejects the user's credential. Nothing is checked, because each further call would only run
/// the credential plugin again.
pub(crate) fn rejected_login(namespace: &str, error: &Error) -> Report {
    let fix = Fix::advice(
        "Log in to the cluster again, or choose another user with --context. Then repeat this command.",
    );
    let finding = LOGIN.finding(
        Status::NotChecked,
        format!("Nothing was checked: {error}"),
        Some(fix),
    );
    Report {
        namespace: namespace.to_owned(),
        status: Status::NotChecked,
        findings: vec![finding],
        prerequisites: None,
        idle_bridge: None,
        untried: Vec::new(),
        reached_limit: None,
    }
}

/// Runs the checks of an installation, or of its prerequisites if Drydock is absent. Orders the findings so that causes come
/// before their effects.
pub(crate) fn diagnose(facts: &Facts) -> Report {
    let mut findings = Vec::new();
    let mut prerequisites = None;
    if let Some(found) = &facts.prerequisites {
        let (checked, install) = prerequisites::check(facts, found);
        prerequisites = Some(worst(&checked));
        findings.extend(checked);
        findings.extend(nodes::nodes_under_maintenance(facts));
        findings.push(registration::not_installed(install));
    } else if let Some(deleted) = namespace::deleted(facts) {
        findings.push(deleted);
        findings.extend(nodes::nodes_under_maintenance(facts));
    } else {
        findings.extend(versions::check(facts));
        findings.extend(permissions::check(facts));
        findings.extend(aggregation::check(facts));
        findings.extend(store::check(facts));
        findings.extend(minikube::check(facts));
        findings.extend(network::check(facts));
        let has_failed = |all: &[Finding]| all.iter().any(|one| one.status == Status::Failed);
        let certificates = certificates::check(facts);
        let is_server_silent = facts.is_unavailable()
            && !has_failed(&certificates)
            && !registration::fails_even_with_healthy_server(facts);
        let mut installer = workloads::check(facts, Check("Installer"), INSTALLER, is_server_silent);
        let mut api = workloads::check(facts, workloads::ETCD_CHECK, ETCD, false);
        api.extend(workloads::check(
            facts,
            workloads::SERVER_CHECK,
            SERVER,
            is_server_silent && !network::blocks_server(facts),
        ));
        // If the server has failed or cannot be reached, list the installer's findings after the server's, since the installer is
        // ready only while the server is. Keep the installer first if it may be the cause: it does not run, or a certificate
        // check has failed.
        if (has_failed(&api) || network::blocks_server(facts))
            && !has_failed(&certificates)
            && workloads::is_running(facts, INSTALLER)
        {
            api.append(&mut installer);
        }
        findings.extend(installer.into_iter().chain(certificates).chain(api));
        findings.extend(registration::api(facts));
        findings.extend(workloads::check(
            facts,
            Check("Controller"),
            CONTROLLER,
            facts.is_unavailable(),
        ));
        findings.push(workloads::leader(facts));
        findings.extend(memory::check(facts));
        findings.extend(bridge::check(facts));
        findings.extend(own_pods::check(facts));
        findings.extend(rehearsal::check(facts));
        findings.extend(scheduling::check(facts));
        // Report lost data before the nodes: the user should restore a backup before releasing any node.
        findings.extend(history::check(facts));
        findings.extend(backups::check(facts));
        findings.extend(nodes::check(facts));
        findings.extend(hooks::check(facts));
        findings.extend(opt_in::check(facts).or_else(|| opt_in::unmatched_entries(facts)));
    }
    Report {
        namespace: facts.namespace.clone(),
        status: worst(&findings),
        findings,
        prerequisites,
        idle_bridge: bridge::why_idle(facts),
        untried: untried(facts),
        reached_limit: facts.rehearsal.as_ref().and_then(rehearsal::reached_limit),
    }
}

fn untried(facts: &Facts) -> Vec<String> {
    let bridge = bridge::is_untested(facts).then(|| "whether kube-apiserver reaches the bridge".to_owned());
    let dry_runs = facts.rehearsal.iter().flat_map(rehearsal::untried);
    bridge.into_iter().chain(dry_runs.map(|one| one.what)).collect()
}

fn worst(findings: &[Finding]) -> Status {
    findings.iter().map(|one| one.status).fold(Status::Ok, Ord::max)
}

#[cfg(test)]
pub(crate) mod tests;
