//! Reads the facts of a prediction, for `check`, `preflight`, and the warnings before a drain or a rollout.

use std::collections::BTreeSet;

use drydock_analysis::installation::bridge::{self, InstallationState};
use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_analysis::preflight::check::BridgeSettings;
use drydock_analysis::preflight::{
    ClusterFacts, PackedPod, ParsedPod, PodPacker, PodSummary, Undecodable, UnreadKind,
};
use drydock_analysis::{restored, trim};
use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceSpec};
use drydock_connect::objects::is_placeholder;
use drydock_drain::self_test::NAMESPACE_FLAG;
use drydock_drain::settings::Settings;
use drydock_drain::surge::WorkloadList;
use drydock_machinery::clock::Clock;
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Pod};
use kube::ResourceExt;
use kube::api::ListParams;
use serde_json::Value;

use super::installation::{self, Installation};
use super::read::pods_on_as;
use super::tolerant_reader::TolerantReader;
use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::printable;
use crate::views::unread::{UnreadReason, UnreadResource, UnreadResources};

const REQUESTS: &str = "eviction requests";

/// What to read.
#[derive(Default)]
pub(crate) struct Scope<'a> {
    /// The names of the nodes to drain; empty for all nodes.
    pub(crate) nodes: Vec<String>,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) spec: NodeMaintenanceSpec,
    pub(crate) purpose: Purpose,
    /// The chart's values from `--values`, which overlay the installation's settings.
    pub(crate) values: Option<&'a Value>,
}

#[derive(Default)]
pub(crate) enum Purpose {
    /// An upgrade of a cluster, in which Drydock need not be installed.
    #[default]
    Upgrade,
    /// The same for a dump, whose pods are not listed again.
    UpgradeOfDump {
        pods: Vec<PackedPod>,
        /// See [`ClusterFacts::is_saved_gradually`].
        is_saved_gradually: bool,
    },
    /// One drain by Drydock. In a cluster of more than `most_nodes` nodes, other nodes' pods are read only from the namespaces of
    /// the pods to drain, and no EvictionRequests are read.
    Drain { most_nodes: usize },
}

#[derive(Default)]
pub(crate) struct Reading {
    pub(crate) facts: ClusterFacts,
    pub(crate) unread: UnreadResources,
    pub(crate) state: InstallationState,
    /// `None` if other programs' drains do not reach Drydock.
    pub(crate) bridge: Option<BridgeSettings>,
    pub(crate) is_standalone: bool,
    /// Drydock's namespace, if it is installed.
    pub(crate) own_namespace: Option<String>,
    /// `surge.workloads` without [`Scope::values`], if it is known.
    pub(crate) installed_list: Option<WorkloadList>,
}

pub(crate) async fn read(
    session: &Session,
    mut scope: Scope<'_>,
    clock: &dyn Clock,
) -> Result<Reading, Error> {
    let mut reader = TolerantReader::new(session);
    // A check of the whole cluster lists each kind once for all namespaces, to save round trips. A dump needs no round trips.
    reader.covers_cluster =
        matches!(scope.purpose, Purpose::Upgrade) && scope.nodes.is_empty() && scope.namespace.is_none();
    let (is_drain, namespace) = (matches!(scope.purpose, Purpose::Drain { .. }), scope.namespace);
    let discovery = async {
        Ok(if is_drain {
            Ok(())
        } else {
            session.discovery().await.map(drop)
        })
    };
    let (mut facts, all, discovery) = tokio::try_join!(
        Box::pin(read_pods(session, &reader, &mut scope)),
        Box::pin(read_namespaces(session, &reader, namespace)),
        Box::pin(discovery),
    )?;
    facts.namespaces = all.into_iter().map(|one| (one.name_any(), one)).collect();
    if let Some(name) = namespace {
        require_namespace(&facts, name)?;
    }
    let mut owned = facts.pod_namespaces();
    owned.extend(namespace.map(str::to_owned));
    let (namespaces, nodes) = (owned.iter().map(String::as_str).collect(), facts.all_nodes.len());
    let ((), drydock, others) = tokio::try_join!(
        Box::pin(read_workloads(&reader, &namespaces, &mut facts)),
        Box::pin(read_drydock(
            session,
            &reader,
            discovery,
            &namespaces,
            is_drain,
            clock
        )),
        Box::pin(read_others(&reader, &scope.purpose, &namespaces, nodes)),
    )?;
    let mut reading = Reading {
        facts,
        ..Reading::default()
    };
    reading.add_drydock(drydock, &scope, &namespaces, &reader)?;
    let facts = &mut reading.facts;
    if let Some((pods, requests)) = others {
        (facts.all_pods, facts.requests) = (pods.into(), requests);
    } else {
        // These placeholders select every pod of their namespace, and would predict with a certainty that nobody has. An upgrade's
        // prediction names them instead.
        facts.budgets.retain(|one| !is_placeholder(&one.metadata));
        facts.hooks.retain(|one| !is_placeholder(&one.metadata));
        reader.unread().add_undecodable(&session.unreadable(), namespace);
    }
    facts
        .undecodable
        .extend(session.unreadable().iter().map(|one| Undecodable {
            kind: one.kind.clone(),
            namespace: one.namespace.clone(),
            name: one.name.clone(),
            description: one.to_string(),
        }));
    facts.unread = reader.unread().constraints();
    reading.unread = reader.into_unread();
    Ok(reading)
}

async fn read_namespaces(
    session: &Session,
    read: &TolerantReader<'_>,
    own: Option<&str>,
) -> Result<Vec<Namespace>, Error> {
    let all = match (
        session.list_trimmed(None, &ListParams::default(), Some).await,
        own,
    ) {
        (Err(error), Some(name)) if error.is_forbidden() => {
            session.get(None, name).await.map(|own| vec![own])
        }
        (all, _) => all,
    };
    read.or_default(UnreadResource::NAMESPACES, all)
}

/// Fails if the namespace is not known to exist, so that a typo is not reported as safe. For a user who may not read Namespaces,
/// only a pod proves that the namespace exists.
fn require_namespace(facts: &ClusterFacts, name: &str) -> Result<(), Error> {
    if facts.namespaces.contains_key(name) || facts.pod_summaries().any(|pod| pod.namespace() == name) {
        return Ok(());
    }
    let what = if facts.namespaces.is_empty() {
        "you can read no pod in"
    } else {
        "there is no"
    };
    Err(Error::NotFound(format!("{what} namespace {}", printable(name))))
}

/// Reads the nodes and the pods. For an upgrade, pods outside `scope` are kept as summaries because they affect the prediction, for
/// example by the node capacity that they use. For a drain, [`read_others`] reads those.
async fn read_pods(
    session: &Session,
    read: &TolerantReader<'_>,
    scope: &mut Scope<'_>,
) -> Result<ClusterFacts, Error> {
    let list_nodes = |what: UnreadResource| Box::pin(read.all_as(what, |node| Some(trim::node(node))));
    let mut facts = ClusterFacts {
        spec: scope.spec.clone(),
        ..ClusterFacts::default()
    };
    let (all_nodes, mut pods) = match &mut scope.purpose {
        Purpose::Drain { .. } => {
            let mut packer = PodPacker::default();
            let pods = pods_on_as(session, &scope.nodes, |found| Some(packer.pack(&found)));
            let (pods, nodes) = tokio::try_join!(Box::pin(pods), list_nodes("other nodes".into()))?;
            (facts.nodes, facts.pods, facts.all_nodes) = (scope.nodes.clone(), pods.into(), nodes.into());
            return Ok(facts);
        }
        Purpose::UpgradeOfDump {
            pods,
            is_saved_gradually,
        } => {
            facts.is_saved_gradually = *is_saved_gradually;
            (list_nodes(UnreadResource::Nodes).await?, std::mem::take(pods))
        }
        Purpose::Upgrade if scope.namespace.is_none() => tokio::try_join!(
            list_nodes(UnreadResource::Nodes),
            Box::pin(list_pods(session, None))
        )?,
        Purpose::Upgrade => {
            let all_nodes = list_nodes(UnreadResource::Nodes).await?;
            let within = scope.namespace.filter(|_| all_nodes.is_empty());
            let pods = match list_pods(session, within).await {
                Err(Error::Forbidden(_)) if within != scope.namespace => {
                    let room = UnreadResource::Constraint(
                        UnreadKind::OtherPods,
                        "the room that other namespaces use",
                    );
                    read.unread().add(room, UnreadReason::Forbidden);
                    list_pods(session, scope.namespace).await?
                }
                pods => pods?,
            };
            (all_nodes, pods)
        }
    };
    facts.all_nodes = all_nodes.into();
    let chosen: BTreeSet<&str> = scope.nodes.iter().map(String::as_str).collect();
    let is_chosen = |node: &str| !node.is_empty() && (chosen.is_empty() || chosen.contains(node));
    let mut nodes: BTreeSet<String> = facts.all_nodes.iter().map(ResourceExt::name_any).collect();
    nodes.retain(|node| is_chosen(node));
    let is_out_of_scope = |pod: &mut PackedPod| {
        let is_elsewhere = scope
            .namespace
            .is_some_and(|name| name != pod.summary.namespace());
        is_elsewhere || !is_chosen(&pod.summary.node)
    };
    facts.all_pods = pods
        .extract_if(.., is_out_of_scope)
        .map(|pod| pod.summary)
        .collect();
    nodes.extend(pods.iter().map(|pod| pod.summary.node.to_string()));
    facts.pods = pods.into();
    if let Some(name) = chosen.iter().find(|name| !nodes.contains(**name)) {
        let what = if facts.all_nodes.is_empty() {
            "you can read no pod on"
        } else {
            "there is no"
        };
        return Err(Error::NotFound(format!("{what} node {}", printable(name))));
    }
    facts.nodes = Vec::from_iter(nodes);
    Ok(facts)
}

async fn list_pods(session: &Session, namespace: Option<&str>) -> Result<Vec<PackedPod>, Error> {
    let mut packer = PodPacker::default();
    let pack = |json: &str| Ok(Some(packer.pack(&ParsedPod::parse(json)?)));
    session
        .list_with::<Pod, _>(namespace, &ListParams::default(), pack)
        .await
}

/// The other nodes' pods and the EvictionRequests, in a cluster of so many `nodes`. `None` unless the purpose is a drain.
async fn read_others(
    read: &TolerantReader<'_>,
    purpose: &Purpose,
    namespaces: &BTreeSet<&str>,
    nodes: usize,
) -> Result<Option<(Vec<PodSummary>, Vec<EvictionRequest>)>, Error> {
    let Purpose::Drain { most_nodes } = purpose else {
        return Ok(None);
    };
    let (what, mut packer) = (
        UnreadResource::Constraint(UnreadKind::OtherPods, "other pods"),
        PodPacker::default(),
    );
    let summarize = |pod| Some(packer.summarize(&pod));
    if nodes <= *most_nodes {
        return tokio::try_join!(read.all_as(what, summarize), read.all(REQUESTS)).map(Some);
    }
    read.unread().explain("free resources", "preflight checks them");
    Ok(Some((
        read.within_as(what, namespaces, summarize).await?,
        Vec::new(),
    )))
}

/// Reads the cluster's admission webhooks, and the workloads, PDBs, quotas, limit ranges, Services and volumes of these namespaces.
async fn read_workloads(
    read: &TolerantReader<'_>,
    namespaces: &BTreeSet<&str>,
    facts: &mut ClusterFacts,
) -> Result<(), Error> {
    (
        facts.budgets,
        facts.quotas,
        facts.limit_ranges,
        facts.services,
        facts.workloads,
        facts.webhooks,
        facts.claims,
    ) = tokio::try_join!(
        read.within(UnreadResource::Budgets, namespaces),
        read.within(
            UnreadResource::Constraint(UnreadKind::Quotas, "quotas"),
            namespaces
        ),
        read.within(
            UnreadResource::Constraint(UnreadKind::Quotas, "LimitRanges"),
            namespaces
        ),
        read.within_as("Services", namespaces, |one| Some(trim::service(one))),
        Box::pin(read.workloads(namespaces)),
        Box::pin(read.webhooks(facts.has_custom_resource_pods()).map(Ok)),
        read.within_as(UnreadResource::VOLUMES, namespaces, |one| Some(trim::claim(one))),
    )?;
    if !facts.claims.is_empty() {
        let specs = facts.claims.iter().flat_map(|claim| &claim.spec);
        let bound: BTreeSet<_> = specs.map(|spec| &spec.volume_name).collect();
        let keep = |one: PersistentVolume| bound.contains(&one.metadata.name).then(|| trim::volume(one));
        facts.volumes = read.all_as(UnreadResource::VOLUMES, keep).await?;
    }
    Ok(())
}

/// What the cluster has of Drydock.
enum Drydock {
    /// With the result of [`installation::leftover_list`].
    Absent(Option<WorkloadList>),
    ServerDown,
    Present(Box<Installation>, Objects),
}

struct Objects {
    rules: Vec<EvictionInterceptor>,
    hooks: Vec<EvictionHook>,
    maintenances: Vec<NodeMaintenance>,
    requests: Vec<EvictionRequest>,
}

async fn read_drydock(
    session: &Session,
    read: &TolerantReader<'_>,
    discovery: Result<(), Error>,
    namespaces: &BTreeSet<&str>,
    is_drain: bool,
    clock: &dyn Clock,
) -> Result<Drydock, Error> {
    match discovery {
        Err(Error::NotInstalled) => {
            return Ok(Drydock::Absent(
                Box::pin(installation::leftover_list(session)).await,
            ));
        }
        Err(Error::NotAvailable(_)) => return Ok(Drydock::ServerDown),
        Err(error) if !error.is_forbidden() => return Err(error),
        _ => {}
    }
    let requests = async {
        if is_drain {
            Ok(Vec::new())
        } else {
            read.within(REQUESTS, namespaces).await
        }
    };
    let (installation, rules, hooks, maintenances, requests) = tokio::try_join!(
        Box::pin(installation::read(session, clock).map(Ok)),
        read.all("interceptors"),
        Box::pin(read.hooks(namespaces)),
        read.all("maintenances"),
        Box::pin(requests),
    )?;
    Ok(Drydock::Present(
        Box::new(installation),
        Objects {
            rules,
            hooks,
            maintenances,
            requests,
        },
    ))
}

impl Reading {
    /// Without Drydock, assumes the chart's defaults. If its server is down, assumes them too, but no working bridge.
    fn add_drydock(
        &mut self,
        drydock: Drydock,
        scope: &Scope<'_>,
        namespaces: &BTreeSet<&str>,
        read: &TolerantReader<'_>,
    ) -> Result<(), Error> {
        let defaults = |surge_workloads| Settings {
            surge_workloads,
            ..Settings::default()
        };
        let installed = match &drydock {
            Drydock::Absent(leftover) => defaults(leftover.clone()),
            Drydock::ServerDown => defaults(None),
            Drydock::Present(installation, _) => installation.settings.clone(),
        };
        self.installed_list.clone_from(&installed.surge_workloads);
        let settings = installed.with_values(scope.values.unwrap_or(&Value::Null));
        self.facts.settings = settings.map_err(|error| Error::Usage(error.to_string()))?;
        match drydock {
            // An unknown list is not named as unread: without Drydock, only `-o values` depends on it, and then fails.
            Drydock::Absent(_) => {
                self.bridge = Some(bridge::expected(&self.facts));
                return Ok(());
            }
            Drydock::ServerDown => {
                self.state = InstallationState::Installed;
                read.unread().explain(
                    "Drydock",
                    "its server is not available; assuming the chart's defaults",
                );
            }
            Drydock::Present(installation, objects) => {
                self.add_objects(objects);
                self.add_installation(*installation, scope, namespaces, read)?;
            }
        }
        read.unread().add_guesses(&self.facts.settings);
        Ok(())
    }

    fn add_objects(&mut self, mut objects: Objects) {
        let facts = &mut self.facts;
        for maintenance in &mut objects.maintenances {
            restored::add_restored_blockers(maintenance, &*facts.all_nodes);
        }
        (facts.rules, facts.hooks) = (objects.rules, objects.hooks);
        (facts.maintenances, facts.requests) = (objects.maintenances, objects.requests);
    }

    fn add_installation(
        &mut self,
        installation: Installation,
        scope: &Scope<'_>,
        namespaces: &BTreeSet<&str>,
        read: &TolerantReader<'_>,
    ) -> Result<(), Error> {
        let facts = &mut self.facts;
        // Without nodes, it is unknown where those pods could go.
        if !facts.all_nodes.is_empty() {
            facts.own_pods = read.or_default("Drydock's own pods", installation.own_pods)?;
        }
        match installation.liveness {
            ControllerLiveness::Running(_) | ControllerLiveness::Handover => {}
            ControllerLiveness::NoLease => read.unread().explain("the controller", "it has no Lease"),
            ControllerLiveness::Down(why) => facts.controller_down = Some(why),
            ControllerLiveness::Unknown(_) => read
                .unread()
                .explain("the controller", "its Lease cannot be read"),
        }
        let (bridge, misplaced) = installation.bridge.without_misplaced_failure(facts);
        // Drydock's own drain does not depend on the bridge.
        if let Some(failure) = misplaced.filter(|_| !matches!(scope.purpose, Purpose::Drain { .. })) {
            let why = format!(
                "the bridge excludes {}, the namespace of the controller's {NAMESPACE_FLAG}",
                printable(&failure.namespace)
            );
            read.unread()
                .explain("whether kube-apiserver reaches the eviction bridge", why);
        }
        (self.state, self.bridge) = bridge.effect(facts, namespaces);
        (self.is_standalone, self.own_namespace) = (installation.is_standalone, Some(installation.namespace));
        Ok(())
    }
}
