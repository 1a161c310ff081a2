//! What is known about *drainers*, the programs that drain nodes, and about the notices that cloud providers give before they
//! shut down a machine. A *surge* is Drydock starting a pod's replacement before the eviction.

use jiff::SignedDuration;

/// A program that drains nodes.
#[derive(Debug, PartialEq, Eq)]
pub struct Drainer {
    /// Its name in messages and annotations.
    pub name: &'static str,
    /// The taints, cordons or other signs by which this drainer is recognized on a node. Any one of them is enough.
    pub(super) signs: &'static [DrainSign],
    /// How long the drainer waits for a node to be drained.
    pub(super) timeout: DrainerTimeout,
    /// Whether this drainer's drains count as planned, so that Drydock does not guess that a spot instance is being reclaimed.
    pub(super) is_voluntary: bool,
    /// How the drainer repeats an eviction that was rejected.
    pub retries: RetryBehavior,
    /// When the drainer evicts the pods of DaemonSets.
    pub order: DaemonSetOrder,
    /// What the drainer does about a node with a pod whose PDB allows no disruption.
    pub on_blocking_pdb: OnBlockingPdb,
    /// Whether the drainer keeps listing the node's pods until none is left. If so, a pod that is recreated on the node makes the
    /// drain fail.
    pub awaits_empty_node: bool,
}

/// Whether a drainer starts to drain a node with a pod whose PDB allows no disruption. A surge can satisfy that PDB only if the
/// drainer attempts the eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnBlockingPdb {
    /// The drainer starts the drain, and retries the rejected evictions.
    Begins,
    /// The drainer validates PDBs first. It refuses to drain with `maxUnavailable: 0`; what else it refuses is not documented.
    MayRefuse,
    /// The drainer does not start to drain the node.
    NeverBegins,
}

/// A sign that a node is being drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainSign {
    /// A taint with this key, and with this value if one is given.
    Taint(&'static str, Option<&'static str>),
    /// A cordon on a node that has the annotation in which Drydock records the node's NodeMaintenances.
    Maintenance,
    /// A cordon whose field manager starts with this prefix.
    CordonBy(&'static str),
    /// A cordon on a node that has this label.
    CordonWithLabel(&'static str),
    /// A cordon on a node that has this label with one of these values.
    CordonInState(&'static str, &'static [&'static str]),
    Cordon,
    Deletion,
}

/// How long a drainer waits for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainerTimeout {
    /// The chart value `bridge.deadline` sets the timeout. If that value is `auto`, the duration given here applies, if there is
    /// one.
    Configured(Option<SignedDuration>),
    /// The node's Karpenter `NodeClaim` sets the timeout.
    NodeClaim,
    /// After this time the drainer gives up on removing the node for now, and tries again later. That does no harm.
    Postpones(SignedDuration),
}

/// How a drainer repeats an eviction that was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryBehavior {
    /// Every few seconds, so a pause means that the drainer has stopped.
    Promptly,
    /// After a pause that may last minutes.
    Eventually,
    /// The drainer retries, but starts no eviction of a pod with Karpenter's `do-not-disrupt` annotation, which Drydock sets
    /// during a surge.
    UnlessDoNotDisrupt,
}

/// When a drainer evicts DaemonSet pods, relative to the other pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DaemonSetOrder {
    /// The drainer does not evict DaemonSet pods.
    SkipsDaemonSets,
    /// The drainer evicts DaemonSet pods together with all other pods.
    AllAtOnce,
    /// In four tiers: ordinary pods, DaemonSet pods, critical pods, critical DaemonSet pods. Each tier begins when the one before
    /// is gone.
    Tiers,
}

impl Drainer {
    /// Whether this is a node autoscaler: Karpenter or Cluster Autoscaler. An autoscaler's drain is recognized by its taint
    /// alone, and `bridge.deadline` does not apply to it.
    pub const fn is_autoscaler(&self) -> bool {
        !matches!(self.timeout, DrainerTimeout::Configured(_))
    }
}

/// Karpenter, as of release 1.15: see `Terminator.Drain` and `IsEvictable` in its source. Releases before 1.0 use the taint
/// `karpenter.sh/disruption`. When Karpenter drains a node to repair it by a reboot, its only taint is `karpenter.sh/rebooting`.
pub const KARPENTER: Drainer = Drainer {
    name: "karpenter",
    signs: &[
        DrainSign::Taint("karpenter.sh/disrupted", None),
        DrainSign::Taint("karpenter.sh/disruption", None),
        DrainSign::Taint("karpenter.sh/rebooting", None),
    ],
    timeout: DrainerTimeout::NodeClaim,
    is_voluntary: false,
    retries: RetryBehavior::UnlessDoNotDisrupt,
    order: DaemonSetOrder::Tiers,
    on_blocking_pdb: OnBlockingPdb::NeverBegins,
    awaits_empty_node: false,
};

/// Cluster Autoscaler. The timeout is the default of its `--max-pod-eviction-time`.
pub const CLUSTER_AUTOSCALER: Drainer = Drainer {
    name: "cluster-autoscaler",
    signs: &[DrainSign::Taint(crate::nodes::AUTOSCALER_TAINT, None)],
    timeout: DrainerTimeout::Postpones(SignedDuration::from_mins(2)),
    is_voluntary: true,
    retries: RetryBehavior::Promptly,
    order: DaemonSetOrder::AllAtOnce,
    on_blocking_pdb: OnBlockingPdb::NeverBegins,
    awaits_empty_node: false,
};

/// Drydock itself, when it drains a node for a NodeMaintenance.
pub const DRYDOCK: Drainer = Drainer {
    name: "drydock",
    signs: &[DrainSign::Maintenance],
    is_voluntary: true,
    ..UNKNOWN
};

/// Any other program that cordons or deletes a node.
pub const UNKNOWN: Drainer = Drainer {
    name: "unknown",
    signs: &[DrainSign::Cordon, DrainSign::Deletion],
    timeout: DrainerTimeout::Configured(None),
    is_voluntary: false,
    retries: RetryBehavior::Eventually,
    order: DaemonSetOrder::SkipsDaemonSets,
    on_blocking_pdb: OnBlockingPdb::Begins,
    awaits_empty_node: false,
};

const fn upgrade(name: &'static str, signs: &'static [DrainSign], minutes: i64) -> Drainer {
    Drainer {
        name,
        signs,
        timeout: DrainerTimeout::Configured(Some(SignedDuration::from_mins(minutes))),
        ..UNKNOWN
    }
}

/// aws-node-termination-handler. With the Auto Scaling lifecycle hook that its README sets up, AWS ends the machine after five
/// minutes. The handler repeats a drain that has timed out, so a pause does not mean that the handler has stopped.
pub(super) const TERMINATION_HANDLER: Drainer =
    upgrade(HANDLER_NAME, &[DrainSign::CordonBy(HANDLER_NAME)], 5);
/// The field manager of aws-node-termination-handler, which is also part of the name of its service account.
const HANDLER_NAME: &str = "node-termination-handler";

/// An operator that upgrades drivers with NVIDIA's `k8s-operator-libs`. The timeout is that library's default `timeoutSeconds`.
const fn driver_upgrade(name: &'static str, signs: &'static [DrainSign]) -> Drainer {
    Drainer {
        is_voluntary: true,
        retries: RetryBehavior::Promptly,
        ..upgrade(name, signs, 5)
    }
}

/// The values of an NVIDIA operator's state label while a driver upgrade is in progress. At other times the label stays on the
/// node, with other values.
const DRIVER_UPGRADE_STATES: &[&str] = &[
    "cordon-required",
    "wait-for-jobs-required",
    "pod-deletion-required",
    "drain-required",
    "pod-restart-required",
    "validation-required",
    "uncordon-required",
];

/// The known drainers, in order of precedence. A node's drainer is the first entry with a matching sign on the node.
pub static DRAINERS: [Drainer; 12] = [
    KARPENTER,
    CLUSTER_AUTOSCALER,
    // Recognize EKS by its taint here, and by its cordon further down. EKS can taint the old nodes of a node group, and cordon
    // each only once that node is empty.
    Drainer {
        is_voluntary: true,
        ..upgrade(
            "eks",
            &[DrainSign::Taint(
                "eks.amazonaws.com/nodegroup",
                Some("unschedulable"),
            )],
            15,
        )
    },
    DRYDOCK,
    driver_upgrade(
        "nvidia-gpu-operator",
        &[DrainSign::CordonInState(
            "nvidia.com/gpu-driver-upgrade-state",
            DRIVER_UPGRADE_STATES,
        )],
    ),
    driver_upgrade(
        "nvidia-network-operator",
        &[DrainSign::CordonInState(
            "nvidia.com/ofed-driver-upgrade-state",
            DRIVER_UPGRADE_STATES,
        )],
    ),
    TERMINATION_HANDLER,
    Drainer {
        name: "kubectl",
        signs: &[DrainSign::CordonBy("kubectl")],
        is_voluntary: true,
        retries: RetryBehavior::Promptly,
        ..UNKNOWN
    },
    Drainer {
        awaits_empty_node: true,
        ..upgrade(
            "eks",
            &[DrainSign::CordonWithLabel("eks.amazonaws.com/nodegroup")],
            15,
        )
    },
    Drainer {
        on_blocking_pdb: OnBlockingPdb::MayRefuse,
        ..upgrade(
            "aks",
            &[
                DrainSign::CordonWithLabel(AKS_LABEL),
                DrainSign::CordonWithLabel("kubernetes.azure.com/agentpool"),
            ],
            30,
        )
    },
    upgrade("gke", &[DrainSign::CordonWithLabel(GKE_LABEL)], 60),
    UNKNOWN,
];

/// The drainer that evicts pods under this user name. Only aws-node-termination-handler is recognized this way: the Node does not
/// reveal the handler if somebody else cordoned the node first.
pub fn of_user(user: &str) -> Option<&'static Drainer> {
    let service_account = user.strip_prefix("system:serviceaccount:")?.split_once(':')?.1;
    service_account
        .contains(HANDLER_NAME)
        .then_some(&TERMINATION_HANDLER)
}

/// Prefixes of the field managers of other programs that cordon only for a planned drain. Their cordon alone does not make
/// Drydock guess that a spot instance is being reclaimed.
pub(super) const PLANNED_DRAIN_MANAGERS: [&str; 5] = ["eksctl", "k9s", "kops", "kured", "talosctl"];

const AKS_LABEL: &str = "kubernetes.azure.com/cluster";
const GKE_LABEL: &str = "cloud.google.com/gke-nodepool";

/// The time between AWS's interruption notice for a spot instance and its shutdown.
pub(super) const AWS_NOTICE: SignedDuration = SignedDuration::from_secs(120);
pub(super) const AZURE_NOTICE: SignedDuration = SignedDuration::from_secs(30);

/// The taint that aws-node-termination-handler adds at a spot interruption notice, if configured to. By default the handler
/// cordons and drains the node without tainting it.
pub(super) const AWS_NOTICE_TAINT: &str = "aws-node-termination-handler/spot-itn";
/// The reason of the Event that Karpenter's AWS provider publishes on a node whose spot instance is being reclaimed.
pub const SPOT_INTERRUPTED: &str = "SpotInterrupted";
/// The conditions in which AKS reports scheduled events.
pub(super) const AZURE_NOTICE_CONDITIONS: [&str; 2] = ["VMEventScheduled", "PreemptionScheduled"];
/// Azure's scheduled events that do not count as a shutdown notice: they are announced minutes ahead, or are only advice.
pub(super) const AZURE_OTHER_EVENTS: [&str; 6] = [
    "Freeze",
    "Reboot",
    "Redeploy",
    "Terminate",
    "SpotRebalanceRecommendation",
    "Advisory",
];

/// The labels that mark a spot instance: those of EKS, Karpenter and kOps, and three conventions of self-managed node groups.
pub(super) const SPOT_LABELS: [(&str, &str); 6] = [
    ("eks.amazonaws.com/capacityType", "SPOT"),
    ("karpenter.sh/capacity-type", "spot"),
    ("node-role.kubernetes.io/spot-worker", "true"),
    ("node.kubernetes.io/lifecycle", "spot"),
    ("node-lifecycle", "spot"),
    ("lifecycle", "Ec2Spot"),
];
/// A node with one of these labels is not on AWS.
pub(super) const OTHER_CLOUDS: [&str; 2] = [AKS_LABEL, GKE_LABEL];
