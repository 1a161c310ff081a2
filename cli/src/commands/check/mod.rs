//! `check`: reads a cluster, its dump or manifests once, and predicts a drain of each node in turn.
//!
//! The *bridge* is our eviction webhook, through which other programs' drains wait for Drydock. A *rollout* is a NodeRollout.

mod manifests;

use std::collections::BTreeSet;

use drydock_analysis::preflight::check::{BridgeSettings, UpgradeScenario, opt_in, predict};
use drydock_analysis::preflight::{ClusterFacts, PackedPod, ParsedPod, PodPacker, UnreadKind};
use drydock_analysis::trim;
use drydock_client::nodemaintenance::NodeMaintenanceSpec;
use drydock_client::noderollout::{MaintenanceTemplate, NodeRolloutSpec};
use drydock_connect::objects::is_placeholder;
use drydock_drain::node_drain::DeadlineSetting;
use drydock_drain::self_test::NAMESPACE_FLAG;
use drydock_drain::surge::{SurgeMode, WORKLOADS_ANNOTATION, WorkloadList};
use drydock_machinery::clock::Clock;
use drydock_machinery::rollout::{child_spec, max_unavailable};
use futures_util::FutureExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::ResourceExt;
use kube::api::ListParams;
use serde_json::Value;

use super::preflight::{namespaces_of, read_drydock, read_workloads};
use crate::args::connection::ConnectionFlags;
use crate::args::{CheckFlags, DrainOptions, FailOn, Format, node_name};
use crate::cluster::installation;
use crate::cluster::read::list_nodes;
use crate::cluster::tolerant_reader::TolerantReader;
use crate::connection::api::Session;
use crate::error::Error;
use crate::files::dump::Dump;
use crate::files::dump::unapplied::Unapplied;
use crate::files::values;
use crate::output::{print, print_with_verdict};
use crate::terminal::{Colour, Terminal, note, printable};
use crate::views::forecast::{ChartValues, Detail, Forecast, InstallationState};
use crate::views::unread::{UnreadReason, UnreadResource};
use drydock_analysis::installation::components::DEFAULT_NAMESPACE;
use drydock_analysis::installation::liveness::CONTROLLER;

/// The chart's defaults of `surge.mode`, `surge.argoRollouts` and `bridge.deadline`. By default, the bridge handles all drains, and
/// excludes no namespace but Drydock's own.
const CHART_DEFAULTS: (SurgeMode, bool, DeadlineSetting) =
    (SurgeMode::Annotated, true, DeadlineSetting::Auto);

/// What is checked.
struct CheckScope<'a> {
    /// The names of the nodes to check; empty for all nodes.
    nodes: Vec<String>,
    namespace: Option<&'a str>,
    spec: NodeMaintenanceSpec,
    scenario: UpgradeScenario,
    /// The pods from a dump. If this is `None`, they are listed from the cluster.
    pods: Option<Vec<PackedPod>>,
    /// Whether the objects come from several files, which were saved at different times.
    is_saved_gradually: bool,
    /// The list from `--values`, which takes the place of the installed `surge.workloads`.
    surge_workloads: Option<WorkloadList>,
    /// The command that prints the proposed opt-ins of this scope as values.
    values_command: String,
}

pub(super) async fn run(
    session: &Session,
    namespace: Option<&str>,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    report(
        &Box::pin(of_cluster(session, namespace, flags, clock)).await?,
        flags,
    )
}

pub(super) async fn run_on_dump(
    connection: &ConnectionFlags,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    report(&Box::pin(of_dump(connection, flags, clock)).await?, flags)
}

fn report(forecast: &Forecast, flags: &CheckFlags) -> Result<(), Error> {
    if flags.output == Some(Format::Values) {
        return verdict(forecast, &[]).and(print(&values::render(forecast)?));
    }
    let result = print_with_verdict(verdict(forecast, &flags.fail_on), flags.output, forecast, || {
        let (detail, columns) = match flags.output {
            Some(Format::Wide) => (Detail::Wide, usize::MAX / 2),
            _ => (Detail::Brief, Terminal::size().0),
        };
        forecast
            .summary(detail)
            .render(columns, Terminal::detect().colour)
    });
    for ignore in flags
        .ignore
        .iter()
        .filter(|ignore| !forecast.upgrade.uses_ignore(ignore))
    {
        note(&format!(
            "Warning: --ignore {ignore} matches no finding. Name a workload as NAMESPACE/NAME; -o wide lists all findings."
        ));
    }
    result
}

fn verdict(forecast: &Forecast, fail_on: &[FailOn]) -> Result<(), Error> {
    if forecast.fails(|outcome, is_warning| fail_on.iter().any(|level| level.includes(outcome, is_warning))) {
        return Err(Error::Blocked);
    }
    if forecast.not_checked.has(UnreadResource::Budgets) {
        let unknown = |why: &str| format!("it is unknown whether PDBs block a drain: {why}");
        return Err(match &forecast.absent_kinds {
            Some(absent) if !absent.contains(&"PodDisruptionBudget") => {
                Error::IncompleteDump(unknown("the dump lacks their status."))
            }
            Some(_) => Error::IncompleteDump(unknown("kubectl cluster-info dump leaves them out.")),
            None => Error::Forbidden(unknown("check needs permission to list poddisruptionbudgets")),
        });
    }
    if forecast.not_checked.has(UnreadResource::Undecodable) {
        return Err(Error::Undecodable);
    }
    if forecast.not_checked.has(UnreadResource::WithoutKind) {
        return Err(Error::IncompleteDump(
            "the check is incomplete, since objects in the dump lack their kind or apiVersion.".to_owned(),
        ));
    }
    let lacks = |subject| forecast.absent_kinds.is_some() && forecast.not_checked.has(subject);
    if lacks(UnreadResource::Pods) || lacks(UnreadResource::Nodes) {
        let what = if lacks(UnreadResource::Pods) {
            "pods. Were they listed with a filter, or without -A?"
        } else {
            "nodes."
        };
        return Err(Error::IncompleteDump(format!(
            "the check is incomplete, since the dump lacks {what}"
        )));
    }
    Ok(())
}

/// The NodeMaintenance spec with which a rollout drains each node, with the plugin's defaults.
fn default_drain() -> NodeMaintenanceSpec {
    DrainOptions::default().with_defaults(child_spec(&MaintenanceTemplate::default(), ""))
}

pub(super) async fn of_cluster(
    session: &Session,
    namespace: Option<&str>,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    let scope = scope(session, namespace, flags).await?;
    Ok(Box::pin(forecast(session, scope, clock)).await?.0)
}

async fn of_dump(
    connection: &ConnectionFlags,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    let namespace = connection.namespace.as_deref().filter(|name| !name.is_empty());
    let dump = Dump::read(&flags.filename)?;
    if dump.has_only_manifests() {
        return of_manifests(dump.unapplied, namespace, flags, clock);
    }
    let passed_over = dump.passed_over(namespace);
    let dump = dump.open(namespace, connection.same_cluster(), clock.now());
    for warning in passed_over.iter().chain(&dump.warning) {
        note(&format!("Warning: {}", printable(warning)));
    }
    let mut scope = scope(&dump.session, namespace, flags).await?;
    let has_own_list = scope.surge_workloads.is_some();
    (scope.pods, scope.is_saved_gradually) = (Some(dump.pods), dump.has_several_files);
    let (mut forecast, _) = Box::pin(forecast(&dump.session, scope, clock)).await?;
    for (subject, why) in dump.missing_subjects {
        forecast.not_checked.explain(subject, why);
    }
    forecast.absent_kinds = Some(dump.absent_kinds);
    // A dump without APIServices or Leases does not show that Drydock is absent, so the installation may have entries.
    if forecast.installation == InstallationState::NotInstalled
        && !has_own_list
        && (dump.session.all::<APIService>(None).await?.is_empty()
            || dump.session.count::<Lease>().await? == Some(0))
    {
        forecast.values.listed = None;
    }
    Ok(forecast)
}

/// Predicts an upgrade of a cluster that runs these manifests, and Drydock with the [`CHART_DEFAULTS`] and `--values`.
fn of_manifests(
    unapplied: Unapplied,
    namespace: Option<&str>,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    if !flags.nodes.is_empty() || flags.selector.as_ref().is_some_and(|text| !text.is_empty()) {
        return Err(Error::Usage(
            "manifests have no nodes to select. For several files, repeat -f or name their directory"
                .to_owned(),
        ));
    }
    let (mut facts, manifests) = manifests::apply(unapplied, namespace.unwrap_or("default"))?;
    let (mode, surges_rollouts, deadline) = CHART_DEFAULTS;
    let chosen = values::chosen(flags)?;
    facts.surge = chosen.mode.unwrap_or(mode);
    facts.surges_rollouts = chosen.argo_rollouts.unwrap_or(surges_rollouts);
    let mut excluded_namespaces = BTreeSet::from_iter(chosen.unbridged_namespaces);
    excluded_namespaces.insert(DEFAULT_NAMESPACE.to_owned());
    if chosen.is_bridge_off {
        excluded_namespaces.extend(namespaces_of(&facts));
    }
    let listed = chosen.workloads;
    (facts.spec, facts.surge_workloads) = (default_drain(), listed.clone().unwrap_or_default());
    let scenario = UpgradeScenario {
        spare_nodes: flags.spare_nodes.into(),
        ignored: flags.ignore.clone(),
        bridge: Some(BridgeSettings {
            excluded_namespaces,
            deadline: Some(deadline),
            ..BridgeSettings::default()
        }),
        ..UpgradeScenario::default()
    };
    let mut upgrade = predict(&facts, &scenario, clock.now());
    opt_in::propose(&mut facts, &scenario, clock.now(), &mut upgrade);
    Ok(manifests.forecast(upgrade, listed))
}

async fn scope<'a>(
    session: &Session,
    namespace: Option<&'a str>,
    flags: &CheckFlags,
) -> Result<CheckScope<'a>, Error> {
    let mut nodes: Vec<String> = flags
        .nodes
        .iter()
        .map(|word| node_name(word).to_owned())
        .collect();
    if let Some(selector) = flags.selector.as_deref().filter(|selector| !selector.is_empty()) {
        let selected = list_nodes(session, &ListParams::default().labels(selector)).await?;
        if selected.is_empty() {
            return Err(Error::NotFound("the selector selects no node".to_owned()));
        }
        nodes = selected.iter().map(ResourceExt::name_any).collect();
    }
    Ok(CheckScope {
        nodes,
        namespace: namespace.filter(|name| !name.is_empty()),
        spec: default_drain(),
        scenario: UpgradeScenario {
            spare_nodes: flags.spare_nodes.into(),
            ignored: flags.ignore.clone(),
            ..UpgradeScenario::default()
        },
        pods: None,
        is_saved_gradually: false,
        surge_workloads: values::chosen(flags)?.workloads,
        values_command: session.for_same_cluster(&values::command(namespace, flags)),
    })
}

/// The scope of a rollout that drains these nodes with `spec`. An empty list means all nodes.
fn rollout_scope(nodes: Vec<String>, spec: NodeMaintenanceSpec) -> CheckScope<'static> {
    CheckScope {
        nodes,
        namespace: None,
        spec,
        scenario: UpgradeScenario {
            is_rollout: true,
            ..UpgradeScenario::default()
        },
        pods: None,
        is_saved_gradually: false,
        surge_workloads: None,
        values_command: String::new(),
    }
}

/// Reads the facts that are needed to predict a rollout of all nodes with the default options.
pub(crate) async fn facts_of_cluster(session: &Session, clock: &dyn Clock) -> Result<ClusterFacts, Error> {
    let mut scope = rollout_scope(Vec::new(), default_drain());
    Ok(Box::pin(read_facts(
        session,
        &mut TolerantReader::new(session),
        &mut scope,
        clock,
    ))
    .await?
    .0)
}

/// Prints the prediction for a rollout's nodes on standard error, and returns the facts that the prediction is based on. If the
/// facts cannot be read, prints only a warning, so that the rollout can still start.
pub(super) async fn before_rollout(
    session: &Session,
    nodes: &[Node],
    rollout: &NodeRolloutSpec,
    clock: &dyn Clock,
) -> Option<ClusterFacts> {
    let mut names: Vec<String> = nodes.iter().map(ResourceExt::name_any).collect();
    names.retain(|name| !rollout.skipped_nodes.contains(name));
    if names.is_empty() {
        return None;
    }
    let spec = child_spec(&rollout.template, "");
    let limit = max_unavailable(rollout.max_unavailable.as_ref(), nodes.len()).unwrap_or(1);
    let mut scope = rollout_scope(names, spec);
    scope.scenario.nodes_at_once = Some(limit.min(scope.nodes.len())).filter(|nodes| *nodes > 1);
    scope.scenario.topology_key.clone_from(&rollout.topology_key);
    match Box::pin(forecast(session, scope, clock)).await {
        Ok((forecast, facts)) => {
            note(
                &forecast
                    .summary(Detail::Rollout)
                    .render(Terminal::size().0, Colour::Off),
            );
            Some(facts)
        }
        Err(error) => {
            note(&format!(
                "Warning: the effects of the rollout were not checked: {error}"
            ));
            None
        }
    }
}

async fn forecast(
    session: &Session,
    mut scope: CheckScope<'_>,
    clock: &dyn Clock,
) -> Result<(Forecast, ClusterFacts), Error> {
    let mut read = TolerantReader::new(session);
    let (mut facts, installation, bridge) =
        Box::pin(read_facts(session, &mut read, &mut scope, clock)).await?;
    let unbridged_namespaces = bridge
        .iter()
        .flat_map(|bridge| bridge.excluded_namespaces.clone())
        .collect();
    let bridge_failure = bridge.as_ref().and_then(|bridge| bridge.failure.clone());
    scope.scenario.bridge = bridge.filter(|_| !scope.scenario.is_rollout);
    let now = session.cluster_time(clock);
    let mut upgrade = predict(&facts, &scope.scenario, now);
    opt_in::propose(&mut facts, &scope.scenario, now, &mut upgrade);
    crate::views::unread::unreadable::weaken_prediction(&mut upgrade, &facts, &session.unreadable());
    crate::views::unread::unreadable::summarize(&session.unreadable(), scope.namespace, &mut read.unread());
    read.unread().add_doubts(upgrade.doubts.iter().copied());
    let of_workloads = upgrade.workloads.iter_mut().flat_map(|workload| {
        let of_effects = workload.findings.iter_mut().flat_map(|one| &mut one.command);
        of_effects.chain(workload.proposal.iter_mut().flat_map(|one| &mut one.command))
    });
    let of_nodes = upgrade.node_findings.iter_mut().flat_map(|one| &mut one.command);
    for command in of_workloads.chain(of_nodes) {
        *command = session.for_same_cluster(command);
    }
    let forecast = Forecast {
        installation,
        is_standalone: installation == InstallationState::Installed
            && installation::is_standalone(session).await,
        unbridged_namespaces,
        bridge_failure,
        upgrade,
        values: ChartValues {
            listed: read.surge_workloads(),
            namespace: facts.own_pods.first().and_then(ResourceExt::namespace),
            command: scope.values_command,
        },
        not_checked: read.into_unread(),
        absent_kinds: None,
        manifests: None,
    };
    Ok((forecast, facts))
}

async fn read_facts(
    session: &Session,
    read: &mut TolerantReader<'_>,
    scope: &mut CheckScope<'_>,
    clock: &dyn Clock,
) -> Result<(ClusterFacts, InstallationState, Option<BridgeSettings>), Error> {
    // A check of the whole cluster lists each kind once for all namespaces, to save round trips. `scope.pods` is set only for a
    // dump, which needs no round trips.
    read.covers_cluster = scope.nodes.is_empty() && scope.namespace.is_none() && scope.pods.is_none();
    read.surge_workloads.replace(scope.surge_workloads.take());
    let everything = ListParams::default();
    let (mut facts, all, discovery) = tokio::try_join!(
        Box::pin(read_pods(session, read, scope)),
        Box::pin(session.list_trimmed(None, &everything, Some).map(Ok)),
        Box::pin(session.discovery().map(Ok)),
    )?;
    let mut owned = namespaces_of(&facts);
    owned.extend(scope.namespace.map(str::to_owned));
    let namespaces: BTreeSet<&str> = owned.iter().map(String::as_str).collect();
    let all: Vec<Namespace> = match (all, scope.namespace) {
        (Err(error), Some(name)) if error.is_forbidden() => {
            let own = session.get(None, name).await.map(|own| vec![own]);
            read.or_default(UnreadResource::NAMESPACES, own)?
        }
        (all, _) => read.or_default(UnreadResource::NAMESPACES, all)?,
    };
    facts.namespaces = all.into_iter().map(|one| (one.name_any(), one)).collect();
    if let Some(name) = scope.namespace {
        require_namespace(&facts, name)?;
    }
    let has_custom_resource_pods = facts.has_custom_resource_pods();
    let (add_workloads, (installation, bridge)) = tokio::try_join!(
        Box::pin(read_workloads(read, has_custom_resource_pods, &namespaces)),
        Box::pin(read_installation(
            session,
            read,
            discovery.map(drop),
            &mut facts,
            &namespaces,
            clock
        )),
    )?;
    add_workloads(&mut facts);
    if installation != InstallationState::NotInstalled {
        read.set_surge_workloads(None);
    } else if let Some(leftover) = Box::pin(leftover_list(session)).await {
        // An unknown list is not named as unread: without Drydock, only `-o values` depends on it, and then fails.
        read.set_surge_workloads(Some(leftover));
    }
    facts.surge_workloads = read.surge_workloads().unwrap_or_default();
    // These placeholders select every pod of their namespace, and would predict with a certainty that nobody has.
    facts.budgets.retain(|one| !is_placeholder(&one.metadata));
    facts.hooks.retain(|one| !is_placeholder(&one.metadata));
    facts.unread = read.unread().constraints();
    facts.nodes_with_unknown_pods =
        crate::views::unread::unreadable::nodes_with_unknown_pods(&facts, &session.unreadable());
    Ok((facts, installation, bridge))
}

/// The list of a Helm release whose `APIServices` were deleted in an emergency. Empty if there is known to be no such release,
/// and `None` if that is unknown.
async fn leftover_list(session: &Session) -> Option<WorkloadList> {
    let named = ListParams::default().fields(&format!("metadata.name={CONTROLLER}"));
    let (usual, all) = tokio::join!(
        Box::pin(installation::lease(session, DEFAULT_NAMESPACE)),
        Box::pin(session.list_as::<Lease, Value>(None, &named)),
    );
    if let Some(lease) = usual.ok()? {
        return WorkloadList::published(&lease.metadata);
    }
    // A Lease in another namespace may be that of a release, or a tenant's. So its entries are neither adopted nor dropped.
    let has_entries = |lease: &Value| {
        let annotations = lease.pointer("/metadata/annotations");
        let list = annotations.and_then(|all| all.get(WORKLOADS_ANNOTATION)?.as_str());
        list.is_some_and(|list| !list.is_empty())
    };
    (!all.ok()?.iter().any(has_entries)).then(WorkloadList::default)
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

/// Reads Drydock's objects and settings. If Drydock is not installed, assumes the [`CHART_DEFAULTS`]. If its server is
/// down, assumes the default surge settings, but no working bridge.
async fn read_installation(
    session: &Session,
    read: &TolerantReader<'_>,
    discovery: Result<(), Error>,
    facts: &mut ClusterFacts,
    namespaces: &BTreeSet<&str>,
    clock: &dyn Clock,
) -> Result<(InstallationState, Option<BridgeSettings>), Error> {
    let deadline;
    (facts.surge, facts.surges_rollouts, deadline) = CHART_DEFAULTS;
    match discovery {
        Err(Error::NotInstalled) => {
            let bridge = BridgeSettings {
                deadline: Some(deadline),
                ..BridgeSettings::default()
            };
            return Ok((InstallationState::NotInstalled, Some(bridge)));
        }
        Err(Error::NotAvailable(_)) => {
            read.unread().explain(
                "Drydock",
                "its server is not available; assuming the chart's defaults",
            );
            return Ok((InstallationState::Installed, None));
        }
        Err(error) if !error.is_forbidden() => return Err(error),
        _ => {}
    }
    let (requests, (), bridge, published_deadline) = tokio::try_join!(
        read.within("eviction requests", namespaces),
        Box::pin(read_drydock(session, read, facts, namespaces, clock)),
        Box::pin(installation::bridge(session).map(Ok)),
        Box::pin(installation::bridge_deadline(session).map(Ok)),
    )?;
    facts.requests = requests;
    let (bridge, misplaced) = bridge.without_misplaced_failure(facts);
    if let Some(failure) = misplaced {
        let why = format!(
            "the bridge excludes {}, the namespace of the controller's {NAMESPACE_FLAG}",
            printable(&failure.namespace)
        );
        read.unread()
            .explain("whether kube-apiserver reaches the eviction bridge", why);
    }
    Ok(match bridge {
        installation::BridgeStatus::On(selector) if facts.controller_down.is_none() => {
            let names = namespaces.iter().copied();
            let left_out = names.filter(|name| !selector.matches(|key| facts.namespace_label(name, key)));
            let bridge = BridgeSettings {
                excluded_namespaces: left_out.map(str::to_owned).collect(),
                deadline: published_deadline,
                failure: None,
            };
            (InstallationState::Bridged, Some(bridge))
        }
        installation::BridgeStatus::Unreachable(failure, _) => {
            let bridge = BridgeSettings {
                failure: Some(failure),
                ..BridgeSettings::default()
            };
            (InstallationState::Installed, Some(bridge))
        }
        installation::BridgeStatus::On(_) | installation::BridgeStatus::Off => {
            (InstallationState::Installed, None)
        }
        installation::BridgeStatus::Unknown => (InstallationState::Unknown, None),
    })
}

/// Reads the nodes and the pods. Pods outside `scope` are not drained, but are kept as summaries because they affect the
/// prediction, for example by the node capacity that they use.
async fn read_pods(
    session: &Session,
    read: &TolerantReader<'_>,
    scope: &mut CheckScope<'_>,
) -> Result<ClusterFacts, Error> {
    let list_all_nodes = Box::pin(read.all_as(UnreadResource::Nodes, |node| Some(trim::node(node))));
    let list = async |namespace| {
        let mut packer = PodPacker::default();
        let pack = |json: &str| Ok(Some(packer.pack(&ParsedPod::parse(json)?)));
        session
            .list_with::<Pod, _>(namespace, &ListParams::default(), pack)
            .await
    };
    let (all_nodes, mut pods) = match scope.pods.take() {
        Some(pods) => (list_all_nodes.await?, pods),
        None if scope.namespace.is_none() => tokio::try_join!(list_all_nodes, Box::pin(list(None)))?,
        None => {
            let all_nodes = list_all_nodes.await?;
            let within = scope.namespace.filter(|_| all_nodes.is_empty());
            let pods = match list(within).await {
                Err(Error::Forbidden(_)) if within != scope.namespace => {
                    read.unread().add(
                        UnreadResource::Constraint(
                            UnreadKind::OtherPods,
                            "the room that other namespaces use",
                        ),
                        UnreadReason::Forbidden,
                    );
                    list(scope.namespace).await?
                }
                pods => pods?,
            };
            (all_nodes, pods)
        }
    };
    let mut facts = ClusterFacts {
        spec: scope.spec.clone(),
        all_nodes,
        is_saved_gradually: scope.is_saved_gradually,
        ..ClusterFacts::default()
    };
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
    facts.pods = pods;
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

#[cfg(test)]
mod tests;
