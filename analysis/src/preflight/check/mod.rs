//! Predicts an upgrade for `kubectl drydock check`: a drain of each node in turn, each starting from the cluster's present state.
//!
//! Each drain is simulated in two ways, with plain evictions and with Drydock. These are the two *columns* of the printed
//! summary. Unless the upgrade is a NodeRollout, the results are adjusted for the behavior of the program that upgrades the node,
//! such as Karpenter. The findings are then merged by workload.

mod accepted;
mod assumptions;
mod effects;
mod late_surges;
mod lost_pods;
pub mod opt_in;
mod outcome;
pub(super) mod resized;
mod upgrade;
mod upgrader;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use drydock_client::nodemaintenance::{DaemonSetPods, NodeMaintenanceSpec, PodPolicy};
use drydock_drain::plan::DrainRules;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

pub use self::accepted::{IGNORE_ANNOTATION, Ignore, InvalidIgnore};
pub use self::assumptions::Assumption;
use self::effects::EffectCollector;
use self::lost_pods::LostPods;
use self::outcome::{FindingOutcome, OutcomePredictor};
pub use self::outcome::{NEVER_BEGUN, UpgradeOutcome};
pub use self::upgrade::{
    DrainerKind, EffectMessage, Outages, Proposal, UpgradeEffect, UpgradePrediction, UpgradeScenario,
    WorkloadPrediction,
};
pub use self::upgrader::BridgeSettings;
use self::upgrader::FindingComparison;
use super::capacity::pools;
use super::cluster::IndexedCluster;
use super::finding::FindingCollector;
use super::input::facts::ClusterFacts;
use super::input::parsed_pod::ParsedPod;
use super::input::pod_summary::PackedPod;
use super::input::scope::{SchedulingOrder, SimulatedDrain};
use super::input::serving::key;
use super::simulation::walk::{PlanWalk, walk};
use super::simulation::{endpoints, nodes};
use crate::checks::Check;

/// The pods of each node to drain. A node without pods has an empty list.
fn by_node(facts: &ClusterFacts) -> BTreeMap<&str, Vec<&PackedPod>> {
    let mut by_node: BTreeMap<_, _> = facts
        .nodes
        .iter()
        .map(|name| (name.as_str(), Vec::new()))
        .collect();
    for pod in &facts.pods {
        if let Some(pods) = by_node.get_mut(&*pod.summary.node) {
            pods.push(pod);
        }
    }
    by_node
}

fn rules_without_drydock() -> DrainRules {
    DrainRules::of(&NodeMaintenanceSpec {
        daemon_set_pods: Some(DaemonSetPods::Ignore),
        ..NodeMaintenanceSpec::default().evicting_every_pod()
    })
}

fn rules_with_drydock(facts: &ClusterFacts, scenario: &UpgradeScenario) -> DrainRules {
    let mut spec = facts.spec.clone();
    if scenario.bridge.is_some() {
        // Another program drains, and the bridge does not keep it from evicting these pods.
        (spec.unmanaged_pods, spec.empty_dir_pods) = (Some(PodPolicy::Evict), Some(PodPolicy::Evict));
    }
    DrainRules::of(&spec).with_gate(facts.has_gate)
}

/// Predicts an upgrade of [`ClusterFacts::nodes`]. [`ClusterFacts::spec`] has the options of Drydock's drains.
pub fn predict(facts: &ClusterFacts, scenario: &UpgradeScenario, now: Timestamp) -> UpgradePrediction {
    let cluster = IndexedCluster::new(facts, now);
    let predictor = OutcomePredictor::new(&cluster, scenario.nodes_at_once, &scenario.topology_key);
    let (ours, without_bridge) = (rules_with_drydock(facts, scenario), DrainRules::of(&facts.spec));
    let (plain, node_states) = (rules_without_drydock(), nodes::NodeStates::new(facts));
    let (by_node, mut lost) = (by_node(facts), LostPods::default());
    let (mut effects, mut report) = (
        EffectCollector::new(&cluster, scenario),
        FindingCollector::default(),
    );
    for (name, packed) in &by_node {
        let unpacked: Vec<_> = packed.iter().map(|pod| pod.unpack()).collect();
        let pods = &Vec::from_iter(&unpacked);
        let node = cluster.capacity.nodes.get(name).copied();
        // Apply the behavior of other upgrade programs only if the upgrade is not a NodeRollout, which Drydock drains itself.
        let upgrader_node = node.filter(|_| !scenario.is_rollout);
        for finding in node_states
            .findings(name, node)
            .into_iter()
            .chain(upgrader_node.and_then(upgrader::node_never_disrupted))
        {
            report.on_node(name, finding);
        }
        let spares = (1..=scenario.spare_nodes).filter_map(|number| Some(pools::spare(node?, number)));
        let spares: Vec<_> = spares.collect();
        let [plain, ours] = [(true, &plain), (false, &ours)].map(|(is_plain, rules)| SimulatedDrain {
            rules,
            nodes: BTreeSet::from([*name]),
            pods,
            spares: &spares,
            is_plain,
            order: SchedulingOrder::InTurn,
            template_sized: None,
            doubts_come_true: false,
        });
        let (plain_walk, our_walk) = (walk(&cluster, &plain), walk(&cluster, &ours));
        effects.add_evicted(&plain_walk);
        effects.add_evicted(&our_walk);
        effects.add_empty_dirs(pods, &without_bridge);
        effects.add_opt_ins(pods);
        lost.count(
            &cluster,
            packed,
            pods,
            [&plain_walk, &our_walk],
            scenario.spare_nodes > 0,
        );
        let mut columns = FindingComparison {
            without_drydock: outcomes(&cluster, &predictor, &plain, &plain_walk),
            with_drydock: outcomes(&cluster, &predictor, &ours, &our_walk),
        };
        add_upgrader(&cluster, scenario, &ours, &our_walk, &mut columns, &mut effects);
        for (pod, warning) in endpoints::lost_with_node(&cluster, pods, &our_walk.leaving) {
            let warning = FindingOutcome::new(pod, warning, UpgradeOutcome::Unharmed);
            columns.with_drydock.push(warning);
        }
        effects.add(columns);
    }
    effects.add_lost(&lost);
    effects.add_idle_budgets();
    let has_autoscaler = effects.has_autoscaler;
    let (workloads, assumptions) = effects.finish();
    let counted = workloads
        .iter()
        .flat_map(|one| &one.findings)
        .filter(|one| !one.is_accepted);
    UpgradePrediction {
        doubts: counted.filter_map(|one| one.doubt).collect(),
        nodes: by_node.len(),
        nodes_at_once: scenario.nodes_at_once,
        spare_nodes: scenario.spare_nodes,
        workloads,
        node_findings: report.into_findings(),
        assumptions,
        has_autoscaler,
    }
}

/// Corrects the findings of one node for the program that drains it. `drain` and `walk` are those with Drydock.
fn add_upgrader<'d>(
    cluster: &IndexedCluster<'_>,
    scenario: &UpgradeScenario,
    drain: &SimulatedDrain<'d>,
    walk: &PlanWalk<'_>,
    columns: &mut FindingComparison<'d>,
    effects: &mut EffectCollector<'_>,
) {
    let node = drain
        .nodes
        .first()
        .and_then(|name| cluster.capacity.nodes.get(name).copied());
    // The pods that keep Karpenter from beginning the drain affect the Drydock column only if that column shows Karpenter's drain
    // through our eviction webhook, and not a drain that Drydock runs itself.
    let upgrader_node = node.filter(|_| !scenario.is_rollout);
    let karpenter_blockers =
        upgrader_node.map_or_default(|node| upgrader::karpenter_blockers(cluster, node, drain.pods));
    columns.without_drydock.extend(karpenter_blockers.iter().cloned());
    if let Some(bridge) = &scenario.bridge {
        columns.with_drydock.extend(karpenter_blockers);
        bridge.apply(cluster, drain, &walk.steps, columns);
        let waits = columns
            .with_drydock
            .iter()
            .any(|judged| judged.finding.check == Check::Hook);
        let deadline = node.filter(|_| waits).and_then(|node| bridge.deadline_on(node));
        effects.assumptions.extend(deadline.map(Assumption::Deadline));
    }
}

/// The findings of a drain, each with its outcome. `in_turn` is a simulation of the drain in which replacements were placed in
/// the order of the evictions.
fn outcomes<'d>(
    cluster: &IndexedCluster<'_>,
    predictor: &OutcomePredictor<'_>,
    drain: &SimulatedDrain<'d>,
    in_turn: &PlanWalk<'_>,
) -> Vec<FindingOutcome<'d>> {
    let mut all = outcomes_at_either_size(cluster, predictor, drain, in_turn);
    if in_turn.doubts.is_empty() {
        return all;
    }
    let failing = SimulatedDrain {
        doubts_come_true: true,
        ..drain.clone()
    };
    let failed = walk(cluster, &failing);
    let harm = |one: &FindingOutcome<'_>| (key(one.pod), one.outcome.uncertain());
    let known: BTreeSet<_> = all.iter().map(harm).collect();
    for one in judged(predictor, drain.pods, &failing, &failed) {
        if one.outcome != UpgradeOutcome::Unharmed
            && !known.contains(&harm(&one))
            && let Some(doubt) = failed.doubts.behind(one.pod)
        {
            all.push(FindingOutcome::new(
                one.pod,
                doubt.weaken(&one.finding),
                one.outcome.uncertain(),
            ));
        }
    }
    all
}

/// Like [`outcomes`], if every replacement starts about which there is a doubt.
fn outcomes_at_either_size<'d>(
    cluster: &IndexedCluster<'_>,
    predictor: &OutcomePredictor<'_>,
    drain: &SimulatedDrain<'d>,
    in_turn: &PlanWalk<'_>,
) -> Vec<FindingOutcome<'d>> {
    let present = outcomes_in_any_order(cluster, predictor, drain.pods, drain, in_turn);
    let Some(template_sized) = resized::template_sized(cluster, drain.pods) else {
        return present;
    };
    let other_size = SimulatedDrain {
        template_sized: Some(&template_sized),
        ..drain.clone()
    };
    let in_turn = walk(cluster, &other_size);
    resized::merge_outcomes(
        present,
        outcomes_in_any_order(cluster, predictor, drain.pods, &other_size, &in_turn),
    )
}

/// The outcomes of one simulation. They borrow their pods from `pods`, so that they can outlive the simulation.
fn judged<'d>(
    predictor: &OutcomePredictor<'_>,
    pods: &[&'d ParsedPod],
    drain: &SimulatedDrain<'_>,
    walk: &PlanWalk<'_>,
) -> Vec<FindingOutcome<'d>> {
    let pods: HashMap<_, &'d Pod> = pods
        .iter()
        .map(|found| (std::ptr::from_ref(&found.pod), &found.pod))
        .collect();
    let all = predictor.outcomes(walk, drain.is_plain).into_iter();
    all.filter_map(|one| {
        Some(FindingOutcome::new(
            pods.get(&std::ptr::from_ref(one.pod))?,
            one.finding,
            one.outcome,
        ))
    })
    .collect()
}

/// Like [`outcomes`], for one size of the replacements. `pods` are those of the drain.
fn outcomes_in_any_order<'d>(
    cluster: &IndexedCluster<'_>,
    predictor: &OutcomePredictor<'_>,
    pods: &[&'d ParsedPod],
    drain: &SimulatedDrain<'_>,
    in_turn: &PlanWalk<'_>,
) -> Vec<FindingOutcome<'d>> {
    if in_turn.contended.is_empty() {
        return judged(predictor, pods, drain, in_turn);
    }
    // Workloads compete for capacity, and the scheduler's order is unknown, so simulate both extremes. A finding is certain if it
    // occurs even when the workload is placed first, and merely possible if it occurs only when the workload is placed last.
    let [mut first, last] =
        [SchedulingOrder::First, SchedulingOrder::Last(&in_turn.contended)].map(|order| {
            let drain = SimulatedDrain {
                order,
                ..drain.clone()
            };
            judged(predictor, pods, &drain, &walk(cluster, &drain))
        });
    let certain: BTreeSet<_> = first
        .iter()
        .map(|one| (key(one.pod), one.finding.check, one.outcome))
        .collect();
    for mut one in last {
        let matters = one.outcome != UpgradeOutcome::Unharmed || one.finding.check == Check::NoRoom;
        if matters && !certain.contains(&(key(one.pod), one.finding.check, one.outcome)) {
            one.outcome = one.outcome.uncertain();
            one.finding.message = format!(
                "If the scheduler places other pods first, this may happen: {}",
                one.finding.message
            );
            one.finding = one
                .finding
                .because("other pods may take the room that a replacement needs")
                .with_remedy(None);
            first.push(one);
        }
    }
    first
}
