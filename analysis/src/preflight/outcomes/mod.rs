//! Runs the drains of a scenario, for both `check` and `preflight`, and gives each finding its outcome for the workload.
//!
//! A drain is simulated several times where something is unknown: whether a doubtful replacement starts, which size the
//! replacement of a resized pod has, and in which order the scheduler places pods. Harm that only some runs find is uncertain.

pub(super) mod outcome;
mod resized;
pub(super) mod trials;

use std::collections::{BTreeSet, HashMap};

use drydock_drain::plan::DrainRules;
use k8s_openapi::api::core::v1::{Node, Pod};

use self::outcome::{FindingOutcome, OtherDrains, OutcomePredictor, UpgradeOutcome};
use super::capacity::pools;
use super::cluster::IndexedCluster;
use super::finding::FindingCollector;
use super::input::parsed_pod::ParsedPod;
use super::input::pod_summary::PackedPod;
use super::input::scope::{SchedulingOrder, SimulatedDrain};
use super::input::serving::key;
use super::simulation::nodes::NodeStates;
use super::simulation::walk::{PlanWalk, walk};
use crate::checks::Check;

const OTHER_ORDER: &str = "other pods may take the room that a replacement needs";

/// The drains to simulate. Each starts from the cluster's present state.
pub(super) struct Scenario<'a> {
    /// The sets of nodes that drain together.
    pub(super) sets: Vec<BTreeSet<&'a str>>,
    /// How many empty copies of each drained node are added.
    pub(super) spare_nodes: usize,
    /// Set if the drains are part of an upgrade.
    pub(super) others: Option<OtherDrains<'a>>,
}

/// One set of nodes, ready to be drained under any rules.
pub(super) struct NodeSet<'a, 's> {
    pub(super) nodes: &'s BTreeSet<&'a str>,
    pub(super) packed: &'s [&'a PackedPod],
    /// The same pods, unpacked.
    pub(super) pods: &'s [&'s ParsedPod],
    spares: &'s [Node],
    cluster: &'a IndexedCluster<'a>,
    predictor: &'s OutcomePredictor<'a>,
    is_upgrade: bool,
}

/// Calls `visit` for each set of nodes, and returns the findings about the nodes themselves, to which `visit` can add.
pub(super) fn run<'a>(
    cluster: &'a IndexedCluster<'a>,
    scenario: &Scenario<'a>,
    mut visit: impl FnMut(&NodeSet<'a, '_>, &mut FindingCollector),
) -> FindingCollector {
    let predictor = &OutcomePredictor::new(cluster, scenario.others);
    let (states, mut report) = (NodeStates::new(cluster.facts), FindingCollector::default());
    for (nodes, packed) in scenario
        .sets
        .iter()
        .zip(pods_of_sets(&cluster.facts.pods, &scenario.sets))
    {
        let mut spares = Vec::new();
        for name in nodes {
            let node = cluster.capacity.nodes.get(name).copied();
            for finding in states.findings(name, node) {
                report.on_node(name, finding);
            }
            spares.extend((1..=scenario.spare_nodes).filter_map(|number| Some(pools::spare(node?, number))));
        }
        let unpacked: Vec<_> = packed.iter().map(|pod| pod.unpack()).collect();
        let set = NodeSet {
            nodes,
            packed: &packed,
            pods: &Vec::from_iter(&unpacked),
            spares: &spares,
            cluster,
            predictor,
            is_upgrade: scenario.others.is_some(),
        };
        visit(&set, &mut report);
    }
    report
}

fn pods_of_sets<'a>(pods: &'a [PackedPod], sets: &[BTreeSet<&str>]) -> Vec<Vec<&'a PackedPod>> {
    let mut positions = HashMap::new();
    for (position, set) in sets.iter().enumerate() {
        positions.extend(set.iter().map(|node| (*node, position)));
    }
    let mut by_set = vec![Vec::new(); sets.len()];
    for pod in pods {
        if let Some(own) = positions
            .get(&*pod.summary.node)
            .and_then(|position| by_set.get_mut(*position))
        {
            own.push(pod);
        }
    }
    by_set
}

/// What makes two findings of different runs the same.
fn identity(one: &FindingOutcome<'_>) -> ((String, String), Check, UpgradeOutcome) {
    (key(one.pod), one.finding.check, one.outcome)
}

impl<'s> NodeSet<'_, 's> {
    /// The drain of these nodes, in which replacements are placed in the order of the evictions.
    pub(super) fn drain(&self, rules: &'s DrainRules, is_plain: bool) -> SimulatedDrain<'s> {
        SimulatedDrain {
            rules,
            nodes: self.nodes.clone(),
            pods: self.pods,
            spares: self.spares,
            is_plain,
            order: SchedulingOrder::InTurn,
            template_sized: None,
            doubts_come_true: false,
        }
    }

    /// The findings of a [drain](Self::drain), each with its outcome. `in_turn` is the simulation of that drain.
    pub(super) fn outcomes(
        &self,
        drain: &SimulatedDrain<'_>,
        in_turn: &PlanWalk<'_>,
    ) -> Vec<FindingOutcome<'s>> {
        let mut all = self.at_either_size(drain, in_turn);
        if in_turn.doubts.is_empty() {
            return all;
        }
        let failing = SimulatedDrain {
            doubts_come_true: true,
            ..drain.clone()
        };
        let failed = walk(self.cluster, &failing);
        let harm = |one: &FindingOutcome<'_>| (key(one.pod), one.outcome.uncertain());
        // An upgrade names one cause of a workload's harm. A single drain lists each, so only certain harm hides a doubt there.
        let hiding = all
            .iter()
            .filter(|one| self.is_upgrade || one.outcome != one.outcome.uncertain());
        let known: BTreeSet<_> = hiding.map(harm).collect();
        let repeated: BTreeSet<_> = all
            .iter()
            .filter(|one| one.finding.cause != OTHER_ORDER)
            .map(identity)
            .collect();
        for one in self.judged(&failing, &failed) {
            if one.outcome != UpgradeOutcome::Unharmed
                && !known.contains(&harm(&one))
                && !repeated.contains(&identity(&one))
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

    /// Like [`Self::outcomes`], if every replacement starts about which there is a doubt.
    fn at_either_size(&self, drain: &SimulatedDrain<'_>, in_turn: &PlanWalk<'_>) -> Vec<FindingOutcome<'s>> {
        let present = self.in_any_order(drain, in_turn);
        let Some(template_sized) = resized::template_sized(self.cluster, self.pods) else {
            return present;
        };
        let other_size = SimulatedDrain {
            template_sized: Some(&template_sized),
            ..drain.clone()
        };
        resized::merge(
            present,
            self.in_any_order(&other_size, &walk(self.cluster, &other_size)),
            !self.is_upgrade,
        )
    }

    /// Like [`Self::outcomes`], for one size of the replacements.
    fn in_any_order(&self, drain: &SimulatedDrain<'_>, in_turn: &PlanWalk<'_>) -> Vec<FindingOutcome<'s>> {
        if in_turn.contended.is_empty() {
            return self.judged(drain, in_turn);
        }
        let in_order = |order| {
            let drain = SimulatedDrain {
                order,
                ..drain.clone()
            };
            self.judged(&drain, &walk(self.cluster, &drain))
        };
        // Workloads compete for capacity, and the scheduler's order is unknown. A finding is merely possible if it occurs only when
        // its workload is placed last. In an upgrade, it is certain for that workload if it occurs even when the workload is placed
        // first. A single drain is blocked whichever workload loses, so it keeps the findings of the order of its evictions.
        let mut all = if self.is_upgrade {
            in_order(SchedulingOrder::First)
        } else {
            self.judged(drain, in_turn)
        };
        let certain: BTreeSet<_> = all.iter().map(identity).collect();
        for mut one in in_order(SchedulingOrder::Last(&in_turn.contended)) {
            let matters = one.outcome != UpgradeOutcome::Unharmed || one.finding.check == Check::NoRoom;
            if matters && !certain.contains(&identity(&one)) {
                one.outcome = one.outcome.uncertain();
                one.finding.message = format!(
                    "If the scheduler places other pods first, this may happen: {}",
                    one.finding.message
                );
                one.finding = one.finding.because(OTHER_ORDER).with_remedy(None);
                all.push(one);
            }
        }
        all
    }

    /// The outcomes of one simulation. They borrow their pods from the set, so that they can outlive the simulation.
    fn judged(&self, drain: &SimulatedDrain<'_>, walk: &PlanWalk<'_>) -> Vec<FindingOutcome<'s>> {
        let pods = self.pods.iter().map(|found| &found.pod);
        let pods: HashMap<_, &'s Pod> = pods.map(|pod| (std::ptr::from_ref(pod), pod)).collect();
        let all = self.predictor.outcomes(walk, drain.is_plain).into_iter();
        all.filter_map(|one| {
            let pod = pods.get(&std::ptr::from_ref(one.pod))?;
            Some(FindingOutcome::new(pod, one.finding, one.outcome))
        })
        .collect()
    }
}
