//! What `kubectl drydock check` assumes, or cannot see, when it predicts an upgrade. Most assumptions are printed only if a
//! finding depends on them.

use std::collections::BTreeSet;
use std::fmt;

use drydock_drain::text::times;
use drydock_drain::time_limit;
use jiff::SignedDuration;
use serde::{Serialize, Serializer};

use crate::checks::Check;

/// At most this many workloads are named in one assumption.
const MAX_NAMED_WORKLOADS: usize = 3;

/// One assumption of the prediction. Displays and serializes as a line of text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assumption {
    /// The pods were made from manifests, of which these kinds and objects were left out.
    Manifests(Vec<String>),
    /// Some workloads have emptyDir volumes. The drainer is assumed to destroy them.
    EmptyDirs {
        /// How many workloads have one.
        workloads: usize,
        /// How many of them block Drydock's own drain.
        protected: usize,
    },
    /// What almost every pod depends on, so that a doubt about it would say nothing about any one workload.
    Admitted,
    /// Some replacements cannot start, as when they fit on no node, and `--spare-nodes` was not given.
    NoSpareNode,
    /// Some pods have volumes on their nodes, and `--spare-nodes` was not given, so the nodes are assumed to return with their
    /// disks.
    NodesReturn,
    /// Some pods get their replacement before the eviction, which assumes that the replacement can become ready while the old pod
    /// runs.
    ReadyBesideOldPod,
    /// These workloads are predicted to stay up, but have neither a Service nor a readiness probe to show that a started pod
    /// works.
    OnlyStarted(Vec<String>),
    /// A NodeRollout drains several nodes at once, but each drain was simulated alone.
    CapacityForSeveralDrains,
    /// Some pods on Karpenter's nodes have its do-not-evict annotation, which other drainers ignore.
    KarpenterWaits,
    /// Some pods have no controller. Other programs evict them through our eviction webhook, whereas Drydock's own drains stop at
    /// them.
    OtherDrainerDeletes,
    /// Some pods have EvictionHooks, which are assumed to finish within this time limit of the upgrade.
    Deadline(SignedDuration),
    /// An admission webhook of this name intercepts evictions, with unknown effect.
    Webhook(String),
}

impl Assumption {
    /// The assumptions behind the findings of these checks. `has_bridge` says whether other programs drain the nodes, and Drydock
    /// takes part through its eviction webhook.
    pub(crate) fn behind(checks: &BTreeSet<Check>, lacks_spares: bool, has_bridge: bool) -> BTreeSet<Self> {
        let all = [
            (Check::NoRoom, lacks_spares, Self::NoSpareNode),
            (Check::ReplacementUnschedulable, lacks_spares, Self::NoSpareNode),
            (Check::PinnedVolume, lacks_spares, Self::NodesReturn),
            (Check::Surged, true, Self::ReadyBesideOldPod),
            (Check::BusyPod, has_bridge, Self::KarpenterWaits),
            (Check::Unmanaged, has_bridge, Self::OtherDrainerDeletes),
        ];
        let made = all
            .into_iter()
            .filter(|(check, applies, _)| *applies && checks.contains(check));
        made.map(|(.., assumption)| assumption).collect()
    }
}

impl fmt::Display for Assumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manifests(left_out) => {
                f.write_str("Capacity, placement and admission were not judged: check assumes ready replicas on separate nodes that fit them.")?;
                if left_out.is_empty() {
                    return Ok(());
                }
                write!(f, " Left out: {}.", left_out.join(", "))
            }
            Self::EmptyDirs { workloads, protected } => write!(
                f,
                "Workloads with emptyDir volumes: {workloads}. kubectl drain stops at them without --delete-emptydir-data, and \
                 Drydock's own drain at {protected} of them without --emptydir-pods=evict. Other drainers destroy the volumes, \
                 but wait for a hook with onFailure: Block. -o wide names the workloads."
            ),
            Self::Admitted => f.write_str("check assumes that admission webhooks and policies accept new pods, and that their images, ServiceAccounts, PriorityClasses, RuntimeClasses, Secrets and ConfigMaps still exist."),
            Self::NoSpareNode => f.write_str("check assumes that no spare node is added. If your upgrade or an autoscaler adds one, use --spare-nodes 1."),
            Self::NodesReturn => f.write_str("check assumes that each node returns with its disks. If nodes are replaced, use --spare-nodes 1."),
            Self::ReadyBesideOldPod => {
                f.write_str("check cannot tell whether only a leader becomes ready. Such a workload is down while its leader changes.")
            }
            Self::OnlyStarted(workloads) => {
                let named = workloads.get(..MAX_NAMED_WORKLOADS).unwrap_or(workloads).join(", ");
                write!(f, "These workloads have no readiness probe, so their pods count as up once they start: {named}")?;
                match workloads.len().saturating_sub(MAX_NAMED_WORKLOADS) {
                    0 => f.write_str("."),
                    more => write!(f, " and {more} more."),
                }
            }
            Self::CapacityForSeveralDrains => f.write_str("check simulates each drain alone. Nodes that are drained at once may compete for room on the other nodes."),
            Self::KarpenterWaits => f.write_str("check assumes that Karpenter drains its nodes. Other drainers do not wait for karpenter.sh/do-not-disrupt."),
            Self::OtherDrainerDeletes => f.write_str("check assumes that your drainer evicts pods without a controller. Drydock's own drains stop at them."),
            Self::Deadline(limit) => {
                let [wait, limit] = [time_limit::longest_wait(*limit, SignedDuration::ZERO), *limit]
                    .map(|time| times::seconds(time.as_secs().unsigned_abs()));
                write!(f, "The upgrade's deadline is {limit}, so check assumes that a pod's hooks and grace period fit into {wait}.")
            }
            Self::Webhook(name) => write!(f, "check cannot tell what the webhook {name} does with evictions."),
        }
    }
}

impl Serialize for Assumption {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
