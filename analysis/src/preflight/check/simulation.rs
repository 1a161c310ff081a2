//! Drains each node with Drydock and without, and merges the outcomes by workload.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::{DaemonSetPods, NodeMaintenanceSpec, PodPolicy};
use drydock_drain::plan::DrainRules;
use jiff::Timestamp;

use super::assumptions::Assumption;
use super::effects::EffectCollector;
use super::lost_pods::LostPods;
use super::upgrade::{UpgradePrediction, UpgradeScenario};
use super::upgrader::{self, FindingComparison};
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::scope::SimulatedDrain;
use crate::preflight::outcomes::outcome::{FindingOutcome, OtherDrains, UpgradeOutcome};
use crate::preflight::outcomes::{self, Scenario};
use crate::preflight::simulation::endpoints;
use crate::preflight::simulation::walk::{PlanWalk, walk};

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
    DrainRules::of(&spec).with_gate(facts.settings.has_gate)
}

/// The prediction without any advice to opt in.
pub(crate) fn simulate(
    facts: &ClusterFacts,
    scenario: &UpgradeScenario,
    now: Timestamp,
) -> UpgradePrediction {
    let cluster = IndexedCluster::new(facts, now);
    let nodes: BTreeSet<&str> = facts.nodes.iter().map(String::as_str).collect();
    let drains = Scenario {
        sets: nodes.into_iter().map(|node| BTreeSet::from([node])).collect(),
        spare_nodes: scenario.spare_nodes,
        others: Some(OtherDrains {
            nodes_at_once: scenario.nodes_at_once,
            topology_key: &scenario.topology_key,
        }),
    };
    let (plain, ours) = (rules_without_drydock(), rules_with_drydock(facts, scenario));
    let without_bridge = DrainRules::of(&facts.spec);
    let (mut effects, mut lost) = (EffectCollector::new(&cluster, scenario), LostPods::default());
    let report = outcomes::run(&cluster, &drains, |set, report| {
        // Apply the behavior of other upgrade programs only if the upgrade is not a NodeRollout, which Drydock drains itself.
        for name in set.nodes.iter().filter(|_| !scenario.is_rollout) {
            let node = cluster.capacity.nodes.get(name).copied();
            if let Some(finding) = node.and_then(upgrader::node_never_disrupted) {
                report.on_node(name, finding);
            }
        }
        let (plain, ours) = (set.drain(&plain, true), set.drain(&ours, false));
        let (plain_walk, our_walk) = (walk(&cluster, &plain), walk(&cluster, &ours));
        effects.add_evicted(&plain_walk);
        effects.add_evicted(&our_walk);
        effects.add_empty_dirs(set.pods, &without_bridge);
        effects.add_opt_ins(set.pods);
        lost.count(
            &cluster,
            set.packed,
            set.pods,
            [&plain_walk, &our_walk],
            scenario.spare_nodes > 0,
        );
        let mut columns = FindingComparison {
            without_drydock: set.outcomes(&plain, &plain_walk),
            with_drydock: set.outcomes(&ours, &our_walk),
        };
        add_upgrader(&cluster, scenario, &ours, &our_walk, &mut columns, &mut effects);
        for (pod, warning) in endpoints::lost_with_node(&cluster, set.pods, &our_walk.leaving) {
            let warning = FindingOutcome::new(pod, warning, UpgradeOutcome::Unharmed);
            columns.with_drydock.push(warning);
        }
        effects.add(columns);
    });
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
        nodes: drains.sets.len(),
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
