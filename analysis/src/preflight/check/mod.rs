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
mod opt_in;
mod simulation;
mod undecodable;
mod upgrade;
mod upgrader;

use jiff::Timestamp;

pub use self::accepted::{IGNORE_ANNOTATION, Ignore, InvalidIgnore};
pub use self::assumptions::Assumption;
#[cfg(test)]
pub(super) use self::simulation::simulate;
pub use self::upgrade::{
    DrainerKind, EffectMessage, Outages, Proposal, UpgradeEffect, UpgradePrediction, UpgradeScenario,
    WorkloadPrediction,
};
pub use self::upgrader::BridgeSettings;
use super::input::facts::ClusterFacts;
pub use super::outcomes::outcome::{NEVER_BEGUN, UpgradeOutcome};

/// Predicts an upgrade of [`ClusterFacts::nodes`], with the opt-ins that would help. [`ClusterFacts::spec`] has the options of
/// Drydock's drains.
pub fn predict(facts: &ClusterFacts, scenario: &UpgradeScenario, now: Timestamp) -> UpgradePrediction {
    let mut upgrade = simulation::simulate(facts, scenario, now);
    opt_in::propose(facts, scenario, now, &mut upgrade);
    undecodable::weaken(&mut upgrade, facts);
    upgrade
}
