//! Reads a cluster and predicts an upgrade or one drain, for `check`, `preflight`, `drain`, `rollout start` and the web page.

use std::collections::BTreeSet;

use drydock_analysis::installation::bridge::InstallationState;
use drydock_analysis::preflight::check::{self, UpgradeScenario};
use drydock_analysis::preflight::{Check, ClusterFacts, Prediction, predict};
use drydock_client::nodemaintenance::NodeMaintenanceSpec;
use drydock_client::noderollout::{MaintenanceTemplate, NodeRolloutSpec};
use drydock_drain::rollout::is_control_plane;
use drydock_drain::surge::WorkloadList;
use drydock_machinery::clock::Clock;
use drydock_machinery::rollout::{child_spec, max_unavailable};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::facts::{self, Purpose, Reading, Scope};
use crate::args::DrainOptions;
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::abridged;
use crate::terminal::{Colour, Terminal, note};
use crate::views::forecast::{ChartValues, Detail, Forecast};
use crate::views::preflight::PreflightResult;
use crate::views::unread::UnreadResources;

/// In a cluster with more nodes than this, the check before a `drain` does not rely on a list of all pods, and so does not know
/// how much capacity the other nodes have left. It does not list EvictionRequests either.
const SMALL_CLUSTER: usize = 200;

/// The NodeMaintenance spec with which a rollout drains each node, with the plugin's defaults.
pub(crate) fn default_drain() -> NodeMaintenanceSpec {
    DrainOptions::default().with_defaults(child_spec(&MaintenanceTemplate::default(), ""))
}

/// Predicts an upgrade of `scope`, with the bridge that the cluster has. Also returns the facts.
pub(crate) async fn upgrade(
    session: &Session,
    scope: Scope<'_>,
    mut scenario: UpgradeScenario,
    clock: &dyn Clock,
) -> Result<(Forecast, ClusterFacts), Error> {
    let has_file = scope.values.is_some();
    let mut reading = Box::pin(facts::read(session, scope, clock)).await?;
    warn_of_dropped_entries(&reading);
    let bridge = reading.bridge.clone().unwrap_or_default();
    scenario.bridge = reading.bridge.filter(|_| !scenario.is_rollout);
    let mut upgrade = check::predict(&reading.facts, &scenario, session.cluster_time(clock));
    reading.unread.add_doubts(upgrade.doubts.iter().copied());
    let of_workloads = upgrade.workloads.iter_mut().flat_map(|workload| {
        let of_effects = workload.findings.iter_mut().flat_map(|one| &mut one.command);
        of_effects.chain(workload.proposal.iter_mut().flat_map(|one| &mut one.command))
    });
    let of_nodes = upgrade.node_findings.iter_mut().flat_map(|one| &mut one.command);
    for command in of_workloads.chain(of_nodes) {
        *command = session.for_same_cluster(command);
    }
    let forecast = Forecast {
        installation: reading.state,
        is_standalone: reading.state == InstallationState::Installed && reading.is_standalone,
        unbridged_namespaces: bridge.excluded_namespaces,
        bridge_failure: bridge.failure,
        upgrade,
        values: ChartValues {
            listed: reading.facts.settings.surge_workloads.clone(),
            namespace: reading.own_namespace,
            has_file,
            command: String::new(),
        },
        not_checked: reading.unread,
        ..Forecast::default()
    };
    Ok((forecast, reading.facts))
}

fn warn_of_dropped_entries(reading: &Reading) {
    let kept: BTreeSet<_> = reading.facts.settings.listed().entries().iter().collect();
    let installed = reading.installed_list.iter().flat_map(WorkloadList::entries);
    let dropped: Vec<_> = installed.filter(|entry| !kept.contains(entry)).cloned().collect();
    if !dropped.is_empty() {
        note(&format!(
            "Warning: an upgrade with these values removes from surge.workloads: {}.",
            abridged(&dropped)
        ));
    }
}

/// The scope of an upgrade of all nodes, with the default options.
pub(crate) fn all_nodes(namespace: Option<&str>) -> Scope<'_> {
    Scope {
        namespace: namespace.filter(|name| !name.is_empty()),
        spec: default_drain(),
        ..Scope::default()
    }
}

/// Prints the prediction for a rollout's nodes on standard error, and returns the facts that the prediction is based on. If the
/// facts cannot be read, prints only a warning, so that the rollout can still start.
pub(crate) async fn before_rollout(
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
    let limit = max_unavailable(rollout.max_unavailable.as_ref(), nodes.len()).unwrap_or(1);
    let scenario = UpgradeScenario {
        is_rollout: true,
        nodes_at_once: Some(limit.min(names.len())).filter(|nodes| *nodes > 1),
        topology_key: rollout.topology_key.clone(),
        ..UpgradeScenario::default()
    };
    let scope = Scope {
        nodes: names,
        spec: child_spec(&rollout.template, ""),
        ..Scope::default()
    };
    match Box::pin(upgrade(session, scope, scenario, clock)).await {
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

/// Reads the facts of one drain of these nodes, and predicts that drain with `predict`. See [`Purpose::Drain`] for `most_nodes`.
pub(crate) async fn drain(
    session: &Session,
    (nodes, spec): (&[Node], &NodeMaintenanceSpec),
    most_nodes: usize,
    predict: impl FnOnce(&ClusterFacts, Timestamp) -> Prediction,
    clock: &dyn Clock,
) -> Result<(ClusterFacts, PreflightResult), Error> {
    let scope = Scope {
        nodes: nodes.iter().map(ResourceExt::name_any).collect(),
        spec: spec.clone(),
        purpose: Purpose::Drain { most_nodes },
        ..Scope::default()
    };
    let Reading {
        facts, mut unread, ..
    } = Box::pin(facts::read(session, scope, clock)).await?;
    let mut prediction = predict(&facts, session.cluster_time(clock));
    for command in prediction.findings.iter_mut().flat_map(|one| &mut one.command) {
        *command = session.for_same_cluster(command);
    }
    unread.add_doubts(prediction.findings.iter().filter_map(|one| one.doubt));
    Ok((facts, PreflightResult { prediction, unread }))
}

/// The facts of a drain, and printable warnings about the data and workloads that it will harm, and about what will block it.
pub(crate) async fn before_drain(
    session: &Session,
    nodes: &[Node],
    spec: &NodeMaintenanceSpec,
    clock: &dyn Clock,
) -> Result<(ClusterFacts, Vec<String>), Error> {
    let (facts, checked) = Box::pin(drain(session, (nodes, spec), SMALL_CLUSTER, predict, clock)).await?;
    let mut findings = checked.prediction.findings.iter();
    if findings.any(|one| matches!(one.check, Check::OwnServer | Check::OwnPod)) {
        session.omit_own_node_warning();
    }
    Ok((facts, checked.warnings()))
}

/// Warns if the control plane could lose its quorum, for a `drain` that prints no other findings. Its success invites a power-off.
pub(crate) async fn warn_of_quorum(
    session: &Session,
    nodes: &[Node],
    spec: &NodeMaintenanceSpec,
    clock: &dyn Clock,
) {
    if !nodes.iter().any(is_control_plane) {
        return;
    }
    match Box::pin(drain(session, (nodes, spec), SMALL_CLUSTER, predict, clock)).await {
        Ok((_, mut checked)) => {
            checked
                .prediction
                .findings
                .retain(|one| one.check == Check::ControlPlane);
            checked.unread = UnreadResources::default();
            checked.warnings().iter().for_each(|line| note(line));
        }
        Err(error) => note(&format!(
            "Warning: the control plane's quorum was not checked: {error}"
        )),
    }
}
