//! Predicts one drain of all [`ClusterFacts::nodes`] together, for `preflight` and before a `drain`.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::plan::{DrainRules, Exemption, PodTreatment};
use drydock_drain::pods::{PodProfile, pod_fields};
use jiff::Timestamp;

use super::cluster::IndexedCluster;
use super::finding::{Finding, FindingCollector, Severity};
use super::input::facts::ClusterFacts;
use super::outcomes::outcome::UpgradeOutcome;
use super::outcomes::trials::{Key, TrialFinding, Trials, with_changes};
use super::outcomes::{self, Scenario};
use super::simulation::nodes::control_plane_risk;
use super::simulation::walk::walk;
use crate::checks::Check;
use crate::kubectl_filter::filter;

/// Counts of a node's pods, without those that have finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DrainPodCounts {
    /// The pods that must leave before the node is `Drained`.
    pub leaving: usize,
    /// The pods that stay on the node.
    pub staying: usize,
}

/// What a drain will do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prediction {
    /// The pod counts of each node, by node name.
    pub nodes: BTreeMap<String, DrainPodCounts>,
    /// Sorted by node. Within a node, the findings that block the drain come first.
    pub findings: Vec<Finding>,
}

/// Predicts the drain.
pub fn predict(facts: &ClusterFacts, now: Timestamp) -> Prediction {
    Unmerged::of(facts, now).merge()
}

/// Like [`predict`], with the advice to opt in to surges for the workloads that a second prediction shows to be unharmed afterwards.
pub fn predict_with_advice(facts: &ClusterFacts, now: Timestamp) -> Prediction {
    let (mut present, mut trials) = (Unmerged::of(facts, now), Trials::new(facts));
    let noted = present.of_pods.iter();
    let changes =
        trials.worth_trying(noted.filter_map(|one| Some((one.workload.clone(), one.finding.surge_change?))));
    if !changes.is_empty() {
        let after = Unmerged::of(&with_changes(facts, &changes), now);
        let findings = after.of_pods.iter().map(|one| TrialFinding {
            workload: one.workload.clone(),
            check: one.finding.check,
            is_harm: one.outcome != UpgradeOutcome::Unharmed && one.finding.doubt.is_none(),
            objection: one.finding.objection.as_deref(),
        });
        trials.confirm(changes, findings);
    }
    for PodFinding {
        workload, finding, ..
    } in &mut present.of_pods
    {
        if let Some(noted) = finding.surge_change {
            let advised = trials.advise(
                workload,
                (finding.check, noted),
                (&mut finding.message, &mut finding.cause),
            );
            finding.remedy = advised.or(finding.remedy);
        }
    }
    present.merge()
}

/// A finding about one pod.
struct PodFinding {
    workload: Key,
    node: String,
    /// As `NAMESPACE/NAME`.
    pod: String,
    finding: Finding,
    outcome: UpgradeOutcome,
}

/// A prediction in which each pod still has its own findings.
struct Unmerged {
    counts: BTreeMap<String, DrainPodCounts>,
    of_nodes: FindingCollector,
    of_pods: Vec<PodFinding>,
}

impl Unmerged {
    fn of(facts: &ClusterFacts, now: Timestamp) -> Self {
        let cluster = IndexedCluster::for_one_drain(facts, now);
        let rules = DrainRules::of(&facts.spec).with_gate(facts.settings.has_gate);
        let scenario = Scenario {
            sets: vec![facts.nodes.iter().map(String::as_str).collect()],
            spare_nodes: 0,
            others: None,
        };
        let (mut counts, mut of_pods) = (BTreeMap::<String, DrainPodCounts>::new(), Vec::new());
        let of_nodes = outcomes::run(&cluster, &scenario, |set, report| {
            for name in set.nodes {
                counts.entry((*name).to_owned()).or_default();
                let node = cluster.capacity.nodes.get(name);
                if let Some(risk) = node.and_then(|node| control_plane_risk(facts, node)) {
                    report.on_node(name, risk);
                }
            }
            for pod in set.packed.iter().filter(|pod| !pod.summary.is_terminal) {
                counts.entry(pod.summary.node.to_string()).or_default().staying += 1;
            }
            let drain = set.drain(&rules, false);
            let in_turn = walk(&cluster, &drain);
            for pod in &in_turn.leaving {
                let own = counts.entry(pod_fields::node(pod).to_owned()).or_default();
                (own.leaving, own.staying) = (own.leaving + 1, own.staying - 1);
            }
            of_pods.extend(set.outcomes(&drain, &in_turn).into_iter().map(|one| PodFinding {
                workload: cluster.workload_key(one.pod),
                node: pod_fields::node(one.pod).to_owned(),
                pod: pod_fields::full_name(one.pod),
                finding: one.finding,
                outcome: one.outcome,
            }));
        });
        Self {
            counts,
            of_nodes,
            of_pods,
        }
    }

    fn merge(mut self) -> Prediction {
        let may_block =
            |one: &&PodFinding| one.finding.doubt.is_some() && one.outcome == UpgradeOutcome::MayBlock;
        let kept: BTreeSet<Key> = self
            .of_pods
            .iter()
            .filter(may_block)
            .map(|one| one.workload.clone())
            .collect();
        for mut one in self.of_pods {
            // If the doubt comes true, a pod that a PDB keeps does not go down as well.
            if one.finding.doubt.is_some() && one.outcome.is_outage() && kept.contains(&one.workload) {
                continue;
            }
            if one.outcome != UpgradeOutcome::Blocks {
                one.finding.severity = one.finding.severity.max(Severity::Warns);
            }
            self.of_nodes.on_node(&one.node, one.finding).push(one.pod);
        }
        Prediction {
            nodes: self.counts,
            findings: self.of_nodes.into_findings(),
        }
    }
}

impl Prediction {
    /// Adjusts the findings for a `--kubectl-compatible` drain. Like kubectl, such a drain refuses a node with certain pods, such as
    /// DaemonSet pods without `--ignore-daemonsets`. It also does not wait for pods that are recreated on the node.
    pub fn adapt_to_kubectl(&mut self, facts: &ClusterFacts, allows_daemon_sets: bool, now: Timestamp) {
        let findings = &mut self.findings;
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preflight::PodPacker;

    #[test]
    fn a_compatible_drain_needs_the_flag_for_daemon_set_pods() {
        let object =
            serde_json::json!({"metadata": {"ownerReferences": [{"kind": "DaemonSet", "controller": true}]}});
        let facts = ClusterFacts {
            pods: [PodPacker::default().pack(&serde_json::from_value(object).unwrap())].into(),
            ..ClusterFacts::default()
        };
        for is_allowed in [true, false] {
            let mut prediction = Prediction::default();
            prediction.adapt_to_kubectl(&facts, is_allowed, Timestamp::UNIX_EPOCH);
            assert_eq!(prediction.findings.is_empty(), is_allowed);
        }
    }
}
