//! The input and the result of `kubectl drydock check`, which predicts a node upgrade. The result is also the main part of the
//! command's JSON output.

use std::collections::BTreeSet;

use drydock_drain::surge::SurgeOptIn;
use serde::Serialize;

use super::accepted::Ignore;
use super::assumptions::Assumption;
use super::upgrader::BridgeSettings;
use crate::checks::Check;
use crate::preflight::doubt::Doubt;
use crate::preflight::finding::Finding;
use crate::preflight::outcomes::outcome::UpgradeOutcome;
use crate::surge_advice::SurgeChange;

/// The upgrade to predict.
#[derive(Debug, Clone, Default)]
pub struct UpgradeScenario {
    /// How many spare nodes (empty copies of the drained node) are added for each drain. If this is not 0, the upgrade is assumed
    /// to delete each drained node.
    pub spare_nodes: usize,
    /// Whether the upgrade is a NodeRollout, so that the rules of other programs that drain nodes do not apply.
    pub is_rollout: bool,
    /// How many nodes a rollout drains at a time, if it is more than one.
    pub nodes_at_once: Option<usize>,
    /// The rollout's `topologyKey`, or empty. Nodes that are drained at the same time have the same value of this label.
    pub topology_key: String,
    /// The settings of the bridge (our eviction webhook), through which other programs' evictions reach Drydock. If it is `None`,
    /// the outcomes with Drydock apply only to drains that Drydock runs itself.
    pub bridge: Option<BridgeSettings>,
    /// The findings that the user accepts with `--ignore`.
    pub ignored: Vec<Ignore>,
}

/// Whether Drydock takes part in a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum DrainerKind {
    /// Plain evictions, as by `kubectl drain --ignore-daemonsets --delete-emptydir-data --force`.
    KubectlDrain,
    /// Drydock drains the node itself, or another program's evictions go through the bridge.
    Drydock,
}

/// One effect of the upgrade on a workload: a finding, its outcome, and the nodes whose drains cause it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct UpgradeEffect {
    /// Whether the effect occurs with plain evictions or with Drydock.
    pub with: DrainerKind,
    /// Whether the workload blocks a drain or goes down because of this effect.
    pub outcome: UpgradeOutcome,
    /// The name of the finding, as `--ignore` takes it.
    pub check: Check,
    /// The cause as a short clause. The summary of `check` groups workloads by it.
    pub cause: String,
    /// What happens.
    pub message: EffectMessage,
    /// Advice on how to remove the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<&'static str>,
    /// The PDBs that the effect is about.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pdbs: Vec<String>,
    /// The nodes whose drains have the effect.
    pub nodes: BTreeSet<String>,
    /// If manifests were checked, the files of the workload and of `pdbs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<String>,
    /// A shell command that shows details or fixes the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether an annotation or `--ignore` accepts this effect, so that it does not count toward the workload's outcome.
    #[serde(rename = "accepted", skip_serializing_if = "std::ops::Not::not")]
    pub is_accepted: bool,
    /// Whether the effect deserves a warning, although it neither blocks a drain nor takes the workload down.
    #[serde(skip)]
    pub is_warning: bool,
    /// Whether this is an outage that does not happen while the drain is blocked, since the blocker keeps the pod running.
    #[serde(skip)]
    pub is_behind_blocker: bool,
    /// See [`Finding::surge_change`].
    #[serde(skip)]
    pub surge_change: Option<SurgeChange>,
    /// Why the surge that the effect is about does harm or fails, as a clause.
    #[serde(skip)]
    pub objection: Option<String>,
    /// Whether the workload's pod is labeled as a part of Drydock. Anybody can set that label, so it must not change an outcome.
    #[serde(skip)]
    pub is_of_drydock: bool,
    /// Set if the effect occurs only if a replacement cannot start, and that is unknown.
    #[serde(skip)]
    pub doubt: Option<Doubt>,
}

/// The description of an effect. In JSON, both parts are one string.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EffectMessage {
    /// Sentences about one workload.
    pub text: String,
    /// A sentence that many effects share, and that a summary prints once.
    pub caveat: Option<&'static str>,
}

impl Serialize for EffectMessage {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.caveat {
            Some(caveat) => serializer.collect_str(&format_args!("{} {caveat}", self.text)),
            None => serializer.serialize_str(&self.text),
        }
    }
}

/// What an upgrade does to a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadPrediction {
    pub namespace: String,
    /// Its name as kubectl writes it, such as `deployment/web`, or `pod/NAME` for a pod without a controller.
    pub name: String,
    /// The worst outcome without Drydock, among the effects that the user has not accepted.
    pub kubectl_drain: UpgradeOutcome,
    /// The worst outcome with Drydock, among the effects that the user has not accepted.
    pub drydock: UpgradeOutcome,
    /// Like `drydock`, once every workload with a `proposal` has opted in.
    pub after_opt_in: UpgradeOutcome,
    /// Whether the workload goes down. Each of the three outcomes above hides that if the workload also blocks a drain, or may.
    #[serde(skip)]
    pub outages: Outages,
    /// How the workload has opted in to surges, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opted_in_by: Option<SurgeOptIn>,
    /// How to opt the workload in, if that leaves it unharmed as long as its replacements start.
    #[serde(flatten)]
    pub proposal: Option<Proposal>,
    /// The effects on the workload: first those with plain evictions, then those with Drydock. Each of the two groups is sorted
    /// by outcome, worst first.
    pub findings: Vec<UpgradeEffect>,
}

/// The ways to opt a workload in to surges. Either is enough.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Proposal {
    /// The entry for the chart's `surge.workloads`.
    #[serde(rename = "optInEntry", skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    /// The shell command that annotates the workload. An operator's workload has none, since the operator may revert it.
    #[serde(rename = "optInCommand", skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether a deployment tool or an operator manages the workload, so that the entry is the better way.
    #[serde(skip)]
    pub is_managed: bool,
}

/// For each outcome of a [`WorkloadPrediction`], the worst outage, or `Unharmed`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outages {
    pub kubectl_drain: UpgradeOutcome,
    pub drydock: UpgradeOutcome,
    pub after_opt_in: UpgradeOutcome,
}

impl WorkloadPrediction {
    /// Sorts the findings, and derives the outcomes from them, as if no opt-in were proposed.
    pub fn conclude(&mut self) {
        self.findings.sort();
        let [plain, ours] = [DrainerKind::KubectlDrain, DrainerKind::Drydock].map(|with| {
            let mut counted = self
                .findings
                .iter()
                .filter(|one| one.with == with && !one.is_accepted);
            let worst = counted.clone().next().map_or_default(|one| one.outcome);
            let outage = counted
                .find(|one| one.outcome.is_outage() && (one.outcome == worst || !one.is_behind_blocker));
            (worst, outage.map_or_default(|one| one.outcome))
        });
        (self.kubectl_drain, self.outages.kubectl_drain) = plain;
        (self.drydock, self.outages.drydock) = ours;
        (self.after_opt_in, self.outages.after_opt_in) = ours;
        self.proposal = None;
    }

    /// Whether the workload has this outcome. It can have two: one about blocking, and one about going down.
    pub fn has(&self, with: DrainerKind, outcome: UpgradeOutcome) -> bool {
        match with {
            DrainerKind::KubectlDrain => [self.kubectl_drain, self.outages.kubectl_drain],
            DrainerKind::Drydock => [self.drydock, self.outages.drydock],
        }
        .contains(&outcome)
    }
}

/// What an upgrade will do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UpgradePrediction {
    /// How many nodes are drained.
    pub nodes: usize,
    /// See [`UpgradeScenario::nodes_at_once`].
    #[serde(skip)]
    pub nodes_at_once: Option<usize>,
    /// How many spare nodes (empty copies of the drained node) are added for each drain.
    pub spare_nodes: usize,
    /// The predictions for the affected workloads, sorted by namespace and name.
    pub workloads: Vec<WorkloadPrediction>,
    /// Findings about the nodes themselves.
    pub node_findings: Vec<Finding>,
    /// What the prediction assumes, or cannot see.
    pub assumptions: BTreeSet<Assumption>,
    /// The doubts on which an outcome depends, before or after the opt-ins.
    #[serde(skip)]
    pub doubts: BTreeSet<Doubt>,
    /// Whether there is a sign of Karpenter or Cluster Autoscaler.
    #[serde(skip)]
    pub has_autoscaler: bool,
}

impl UpgradePrediction {
    /// Whether this value of `--ignore` accepts any finding. A value that accepts none is mistyped, or no longer needed.
    pub fn uses_ignore(&self, ignore: &Ignore) -> bool {
        self.workloads.iter().any(|workload| {
            let mut accepted = workload.findings.iter().filter(|effect| effect.is_accepted);
            accepted.any(|effect| ignore.covers(&workload.namespace, &workload.name, effect.check))
        })
    }
}
