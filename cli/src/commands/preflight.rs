//! `preflight`: reads the cluster, predicts a drain of the given nodes, and prints what would block the drain or harm workloads.

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::{
    Check, ClusterFacts, Finding, PodPacker, Severity, UnreadKind, advise_surges, predict,
};
use drydock_analysis::trim;
use drydock_client::nodemaintenance::NodeMaintenanceSpec;
use drydock_drain::plan::{DrainRules, Exemption, PodTreatment};
use drydock_drain::pods::{PodProfile, pod_fields};
use drydock_machinery::clock::Clock;
use futures_util::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kube::ResourceExt;

use crate::args::{Format, PreflightFlags};
use crate::cluster::tolerant_reader::TolerantReader;
use crate::cluster::{installation, read};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print_with_verdict;
use crate::terminal::{Terminal, note};
use crate::views::preflight::PreflightResult;
use crate::views::unread::UnreadResource;
use crate::wait::repeat::{WatchState, repeat};
use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_analysis::kubectl_filter::filter;
use drydock_analysis::restored;

/// In a cluster with more nodes than this, the check before a `drain` does not rely on a list of all pods, and so does not know
/// how much capacity the other nodes have left. It does not list EvictionRequests either.
const SMALL_CLUSTER: usize = 200;

pub(super) async fn run(session: &Session, flags: &PreflightFlags, clock: &dyn Clock) -> Result<(), Error> {
    let spec = flags.options.spec()?;
    let check = async || {
        let nodes: Vec<String> = read::nodes(session, &flags.nodes)
            .await?
            .iter()
            .map(ResourceExt::name_any)
            .collect();
        if nodes.is_empty() {
            return Err(Error::NotFound("the selector selects no node".to_owned()));
        }
        let (mut facts, mut checked) = Box::pin(check(session, &nodes, &spec, usize::MAX, clock)).await?;
        advise_surges(&mut facts, session.cluster_time(clock), &mut checked.prediction);
        if flags.options.is_compatible() {
            as_kubectl(
                &facts,
                flags.options.allows_daemon_sets(),
                session.cluster_time(clock),
                &mut checked.prediction.findings,
            );
        }
        Ok(checked)
    };
    let (output, colour) = (flags.nodes.output, Terminal::detect().colour);
    if flags.watch {
        return repeat(session, async || {
            let checked = check().await?;
            let is = if blocks(&checked)? {
                WatchState::Continue
            } else {
                WatchState::Done
            };
            Ok((checked.render(Terminal::size().0, colour), is))
        })
        .await;
    }
    let checked = check().await?;
    let verdict = blocks(&checked).and_then(|blocks| if blocks { Err(Error::Blocked) } else { Ok(()) });
    let result = print_with_verdict(verdict, output, &checked.prediction.findings, || match output {
        Some(Format::Wide) => checked.render_by_node(usize::MAX / 2, colour),
        _ => checked.render(Terminal::size().0, colour),
    });
    // The text formats already say what was not checked.
    if !matches!(output, None | Some(Format::Wide)) && !checked.unread.is_empty() {
        note(&format!("not checked: {}", checked.unread));
    }
    result
}

/// The facts of a drain, and printable warnings about the data and workloads that it will harm, and about what will block it.
pub(super) async fn losses(
    session: &Session,
    nodes: &[String],
    spec: &NodeMaintenanceSpec,
    clock: &dyn Clock,
) -> Result<(ClusterFacts, Vec<String>), Error> {
    let (facts, checked) = Box::pin(check(session, nodes, spec, SMALL_CLUSTER, clock)).await?;
    let findings = &checked.prediction.findings;
    if findings
        .iter()
        .any(|one| matches!(one.check, Check::OwnServer | Check::OwnPod))
    {
        session.omit_own_node_warning();
    }
    Ok((facts, checked.warnings()))
}

/// Adjusts the findings for a `--kubectl-compatible` drain. Like kubectl, such a drain refuses a node with certain pods, such as
/// DaemonSet pods without `--ignore-daemonsets`. It also does not wait for pods that are recreated on the node.
fn as_kubectl(facts: &ClusterFacts, allows_daemon_sets: bool, now: Timestamp, findings: &mut Vec<Finding>) {
    for finding in findings.iter_mut().filter(|one| one.check == Check::ComesBack) {
        finding.severity = Severity::Warns;
    }
    let rules = DrainRules::of(&facts.spec);
    let mut pods: Vec<_> = facts.pods.iter().map(|pod| pod.unpack().pod).collect();
    pods.retain(|pod| rules.treat(&PodProfile::of(pod)) != PodTreatment::Stay(Exemption::NotSelected));
    let mut by_node: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for pod in &pods {
        by_node.entry(pod_fields::node(pod)).or_default().push(pod);
    }
    for (node, pods) in by_node {
        let errors = filter(pods.into_iter(), &facts.spec, allows_daemon_sets, now).errors;
        findings.extend(errors.into_iter().map(|message| Finding {
            node: node.to_owned(),
            ..Severity::Blocks.finding(Check::KubectlRejects, message)
        }));
    }
    findings.sort_by(|a, b| (&a.node, a.severity).cmp(&(&b.node, b.severity)));
}

/// Whether something would block the drain; an error when that is unknown.
fn blocks(checked: &PreflightResult) -> Result<bool, Error> {
    let blocks = checked.count(Severity::Blocks) > 0;
    if !blocks && checked.unread.has(UnreadResource::Budgets) {
        let message =
            "preflight needs permission to list poddisruptionbudgets, which drydock-node-operator grants";
        return Err(Error::Forbidden(message.to_owned()));
    }
    Ok(blocks)
}

/// Reads the facts and predicts the drain. In a cluster of more than `most_nodes` nodes, it needs other nodes' pods only from
/// the namespaces of the pods to drain, and reads no EvictionRequests.
async fn check(
    session: &Session,
    nodes: &[String],
    spec: &NodeMaintenanceSpec,
    most_nodes: usize,
    clock: &dyn Clock,
) -> Result<(ClusterFacts, PreflightResult), Error> {
    let mut facts = ClusterFacts {
        spec: spec.clone(),
        nodes: nodes.to_vec(),
        ..ClusterFacts::default()
    };
    let mut packer = PodPacker::default();
    let read = TolerantReader::new(session);
    (facts.pods, facts.all_nodes) = tokio::try_join!(
        Box::pin(read::pods_on_as(session, nodes, |found| Some(
            packer.pack(&found)
        ))),
        read.all_as("other nodes", |node| Some(trim::node(node))),
    )?;
    let owned = namespaces_of(&facts);
    let namespaces = owned.iter().map(String::as_str).collect();
    let is_small = facts.all_nodes.len() <= most_nodes;
    let other_pods = UnreadResource::Constraint(UnreadKind::OtherPods, "other pods");
    let others = async {
        let resident = |pod| Some(packer.summarize(&pod));
        if is_small {
            return tokio::try_join!(read.all_as(other_pods, resident), read.all("eviction requests"));
        }
        read.unread().explain("free resources", "preflight checks them");
        Ok((
            read.within_as(other_pods, &namespaces, resident).await?,
            Vec::new(),
        ))
    };
    let has_custom_resource_pods = facts.has_custom_resource_pods();
    let (others, all, add_workloads, ()) = tokio::try_join!(
        Box::pin(others),
        read.all::<Namespace>(UnreadResource::NAMESPACES),
        Box::pin(read_workloads(&read, has_custom_resource_pods, &namespaces)),
        Box::pin(read_drydock(session, &read, &mut facts, &namespaces, clock)),
    )?;
    add_workloads(&mut facts);
    (facts.all_pods, facts.requests) = others;
    facts.namespaces = all.into_iter().map(|one| (one.name_any(), one)).collect();
    facts.unread = read.unread().constraints();
    facts.nodes_with_unknown_pods =
        crate::views::unread::unreadable::nodes_with_unknown_pods(&facts, &session.unreadable());
    let mut prediction = predict(&facts, session.cluster_time(clock));
    for command in prediction.findings.iter_mut().flat_map(|one| &mut one.command) {
        *command = session.for_same_cluster(command);
    }
    let mut unread = read.into_unread();
    unread.add_doubts(prediction.findings.iter().filter_map(|one| one.doubt));
    Ok((facts, PreflightResult { prediction, unread }))
}

/// The namespaces of `facts.pods`, including pods that the drain leaves on their nodes.
pub(super) fn namespaces_of(facts: &ClusterFacts) -> BTreeSet<String> {
    let names = facts.pods.iter().map(|pod| pod.summary.namespace());
    names.map(str::to_owned).collect()
}

/// Reads the cluster's admission webhooks, and the workloads, PDBs, quotas, limit ranges, Services and volumes of these
/// namespaces. Returns a function that adds them to the facts, so that a concurrent read can borrow the facts meanwhile.
pub(super) async fn read_workloads(
    read: &TolerantReader<'_>,
    has_custom_resource_pods: bool,
    namespaces: &BTreeSet<&str>,
) -> Result<impl FnOnce(&mut ClusterFacts), Error> {
    let mut found = ClusterFacts::default();
    (
        found.budgets,
        found.quotas,
        found.limit_ranges,
        found.services,
        found.workloads,
        found.webhooks,
        found.claims,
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
        Box::pin(read.webhooks(has_custom_resource_pods).map(Ok)),
        read.within_as(UnreadResource::VOLUMES, namespaces, |one| Some(trim::claim(one))),
    )?;
    if !found.claims.is_empty() {
        let specs = found.claims.iter().flat_map(|claim| &claim.spec);
        let bound: BTreeSet<_> = specs.map(|spec| &spec.volume_name).collect();
        let keep = |one: PersistentVolume| bound.contains(&one.metadata.name).then(|| trim::volume(one));
        found.volumes = read.all_as(UnreadResource::VOLUMES, keep).await?;
    }
    Ok(move |facts: &mut ClusterFacts| {
        facts.budgets = found.budgets;
        facts.quotas = found.quotas;
        facts.limit_ranges = found.limit_ranges;
        facts.services = found.services;
        facts.workloads = found.workloads;
        facts.webhooks = found.webhooks;
        facts.claims = found.claims;
        facts.volumes = found.volumes;
    })
}

/// Reads Drydock's objects, and the state of its controller.
pub(super) async fn read_drydock(
    session: &Session,
    read: &TolerantReader<'_>,
    facts: &mut ClusterFacts,
    namespaces: &BTreeSet<&str>,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let own = async {
        if facts.all_nodes.is_empty() {
            return Ok(Vec::new());
        }
        read.or_default("Drydock's own pods", installation::own_pods(session).await)
    };
    let (settings, controller);
    (
        facts.own_pods,
        settings,
        controller,
        facts.rules,
        facts.hooks,
        facts.maintenances,
    ) = tokio::try_join!(
        Box::pin(own),
        Box::pin(read.controller_settings().map(Ok)),
        Box::pin(installation::controller(session, clock).map(Ok)),
        read.all("interceptors"),
        Box::pin(read.hooks(namespaces)),
        read.all("maintenances"),
    )?;
    for maintenance in &mut facts.maintenances {
        restored::add_restored_blockers(maintenance, &facts.all_nodes);
    }
    (facts.surge, facts.has_gate, facts.surges_rollouts) = settings;
    facts.surge_workloads = read.surge_workloads().unwrap_or_default();
    (facts.is_surge_assumed, facts.surge_timeout) = (read.is_surge_assumed.get(), read.surge_timeout.get());
    match controller {
        ControllerLiveness::Running(_) | ControllerLiveness::Handover => {}
        ControllerLiveness::NoLease => read.unread().explain("the controller", "it has no Lease"),
        ControllerLiveness::Down(why) => facts.controller_down = Some(why),
        ControllerLiveness::Unknown(_) => read
            .unread()
            .explain("the controller", "its Lease cannot be read"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compatible_drain_needs_the_flag_for_daemon_set_pods() {
        let object =
            serde_json::json!({"metadata": {"ownerReferences": [{"kind": "DaemonSet", "controller": true}]}});
        let facts = ClusterFacts {
            pods: vec![PodPacker::default().pack(&serde_json::from_value(object).unwrap())],
            ..ClusterFacts::default()
        };
        for is_allowed in [true, false] {
            let mut findings = Vec::new();
            as_kubectl(&facts, is_allowed, Timestamp::UNIX_EPOCH, &mut findings);
            assert_eq!(findings.is_empty(), is_allowed);
        }
    }

    #[test]
    fn a_missing_pdb_permission_names_the_role_that_grants_it() {
        let mut checked = PreflightResult::default();
        checked.unread.explain(UnreadResource::Budgets, "forbidden");
        let error = blocks(&checked).unwrap_err().to_string();
        assert!(error.contains("drydock-node-operator"), "{error}");
    }
}
