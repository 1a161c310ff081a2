//! What is known about the programs that drain nodes, and about the notices before a machine is shut down.

use jiff::SignedDuration;

/// A program that drains nodes.
#[derive(Debug, PartialEq, Eq)]
pub struct Drainer {
    /// Its name in messages and annotations.
    pub name: &'static str,
    /// The taints, cordons or other signs by which this drainer is recognized on a node. Any one of them is enough.
    pub(super) marks: &'static [Mark],
    /// How long it waits for a node.
    pub(super) patience: Patience,
    /// Whether this drainer's drains are always planned, which rules out that a spot instance is being reclaimed.
    pub(super) is_voluntary: bool,
    /// How it repeats an eviction that was rejected.
    pub retries: Retries,
    /// When it evicts the pods of DaemonSets.
    pub order: Order,
    /// What it does about a node with a pod whose PDB allows no disruption.
    pub closed_budgets: ClosedBudgets,
    /// Whether it keeps listing the node's pods until none is left, so that a pod that returns to the node fails the drain.
    pub awaits_empty_node: bool,
}

/// Whether a drainer starts to drain a node with a pod whose PDB allows no disruption. A surge can satisfy that PDB only if the
/// drainer attempts the eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClosedBudgets {
    /// It evicts, and retries.
    Begins,
    /// It validates PDBs first. It refuses `maxUnavailable: 0`; what else it refuses is not documented.
    MayRefuse,
    /// It leaves the node alone.
    NeverBegins,
}

/// A sign that a node is being drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// A taint with this key, and with this value if one is given.
    Taint(&'static str, Option<&'static str>),
    /// The cordon of a NodeMaintenance.
    Maintenance,
    /// A cordon whose field manager starts with this prefix.
    CordonBy(&'static str),
    /// A cordon on a node that has this label.
    CordonWithLabel(&'static str),
    /// A cordon on a node whose label has one of these values.
    CordonInState(&'static str, &'static [&'static str]),
    Cordon,
    Deletion,
}

/// How long a drainer waits for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// As long as the chart value `bridge.deadline` says. With `auto`, the duration given here applies, if there is one.
    Configured(Option<SignedDuration>),
    /// As long as the node's `NodeClaim` says.
    NodeClaim,
    /// After this time it keeps the node and tries again later, which does no harm.
    Postpones(SignedDuration),
}

/// How a drainer repeats an eviction that was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retries {
    /// Every few seconds, so a pause means that it has stopped.
    Promptly,
    /// After a pause that may last minutes.
    Eventually,
    /// It retries, except for a pod that a surge has annotated with `do-not-disrupt`.
    UnlessMarked,
}

/// The order in which a drainer evicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// It leaves the pods of DaemonSets alone.
    SkipsDaemonSets,
    /// It evicts them together with all others.
    AllAtOnce,
    /// Ordinary pods, DaemonSets, critical pods, critical DaemonSets. Each tier begins when the one before is gone.
    Tiers,
}

impl Drainer {
    /// Whether this is a node autoscaler: Karpenter or Cluster Autoscaler. An autoscaler's drain is recognized by its taint
    /// alone, and `bridge.deadline` does not apply to it.
    #[must_use]
    pub const fn is_autoscaler(&self) -> bool {
        !matches!(self.patience, Patience::Configured(_))
    }
}

/// Karpenter 1.15: see `Terminator.Drain`, and `IsEvictable` in its eviction queue. Releases before 1.0 use the second taint. A
/// repair by reboot drains the node with only the third taint.
pub const KARPENTER: Drainer = Drainer {
    name: "karpenter",
    marks: &[
        Mark::Taint("karpenter.sh/disrupted", None),
        Mark::Taint("karpenter.sh/disruption", None),
        Mark::Taint("karpenter.sh/rebooting", None),
    ],
    patience: Patience::NodeClaim,
    is_voluntary: false,
    retries: Retries::UnlessMarked,
    order: Order::Tiers,
    closed_budgets: ClosedBudgets::NeverBegins,
    awaits_empty_node: false,
};

/// Cluster Autoscaler, with the default of `--max-pod-eviction-time`.
pub const CLUSTER_AUTOSCALER: Drainer = Drainer {
    name: "cluster-autoscaler",
    marks: &[Mark::Taint(crate::nodes::AUTOSCALER_TAINT, None)],
    patience: Patience::Postpones(SignedDuration::from_mins(2)),
    is_voluntary: true,
    retries: Retries::Promptly,
    order: Order::AllAtOnce,
    closed_budgets: ClosedBudgets::NeverBegins,
    awaits_empty_node: false,
};

/// A NodeMaintenance.
pub const DRYDOCK: Drainer = Drainer {
    name: "drydock",
    marks: &[Mark::Maintenance],
    is_voluntary: true,
    ..UNKNOWN
};

/// Any program that cordons or deletes a node.
pub const UNKNOWN: Drainer = Drainer {
    name: "unknown",
    marks: &[Mark::Cordon, Mark::Deletion],
    patience: Patience::Configured(None),
    is_voluntary: false,
    retries: Retries::Eventually,
    order: Order::SkipsDaemonSets,
    closed_budgets: ClosedBudgets::Begins,
    awaits_empty_node: false,
};

const fn upgrade(name: &'static str, marks: &'static [Mark], minutes: i64) -> Drainer {
    Drainer {
        name,
        marks,
        patience: Patience::Configured(Some(SignedDuration::from_mins(minutes))),
        ..UNKNOWN
    }
}

/// aws-node-termination-handler. Its lifecycle hook, as its README sets it up, ends the machine after five minutes. It repeats a
/// drain that has timed out, so a pause does not mean that it has stopped.
pub(super) const TERMINATION_HANDLER: Drainer = upgrade(HANDLER_NAME, &[Mark::CordonBy(HANDLER_NAME)], 5);
/// The field manager of aws-node-termination-handler, which is also part of the name of its service account.
const HANDLER_NAME: &str = "node-termination-handler";

/// An operator that upgrades drivers with NVIDIA's `k8s-operator-libs`, and its default of `timeoutSeconds`.
const fn driver_upgrade(name: &'static str, marks: &'static [Mark]) -> Drainer {
    Drainer {
        is_voluntary: true,
        retries: Retries::Promptly,
        ..upgrade(name, marks, 5)
    }
}

/// The states of such an upgrade in progress. The label stays on the node for good, with other values.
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
    // EKS can taint the old nodes of a group, and cordon each only once it is empty.
    Drainer {
        is_voluntary: true,
        ..upgrade(
            "eks",
            &[Mark::Taint("eks.amazonaws.com/nodegroup", Some("unschedulable"))],
            15,
        )
    },
    DRYDOCK,
    driver_upgrade(
        "nvidia-gpu-operator",
        &[Mark::CordonInState(
            "nvidia.com/gpu-driver-upgrade-state",
            DRIVER_UPGRADE_STATES,
        )],
    ),
    driver_upgrade(
        "nvidia-network-operator",
        &[Mark::CordonInState(
            "nvidia.com/ofed-driver-upgrade-state",
            DRIVER_UPGRADE_STATES,
        )],
    ),
    TERMINATION_HANDLER,
    Drainer {
        name: "kubectl",
        marks: &[Mark::CordonBy("kubectl")],
        is_voluntary: true,
        retries: Retries::Promptly,
        ..UNKNOWN
    },
    Drainer {
        awaits_empty_node: true,
        ..upgrade("eks", &[Mark::CordonWithLabel("eks.amazonaws.com/nodegroup")], 15)
    },
    Drainer {
        closed_budgets: ClosedBudgets::MayRefuse,
        ..upgrade(
            "aks",
            &[
                Mark::CordonWithLabel(AKS_LABEL),
                Mark::CordonWithLabel("kubernetes.azure.com/agentpool"),
            ],
            30,
        )
    },
    upgrade("gke", &[Mark::CordonWithLabel(GKE_LABEL)], 60),
    UNKNOWN,
];

/// The drainer that evicts under this user name. The node does not show this drainer if somebody else cordoned it first.
#[must_use]
pub fn of_user(user: &str) -> Option<&'static Drainer> {
    let account = user.strip_prefix("system:serviceaccount:")?.split_once(':')?.1;
    account.contains(HANDLER_NAME).then_some(&TERMINATION_HANDLER)
}

/// Prefixes of the field managers of other programs that cordon only for a planned drain. After their cordon, Drydock does not
/// guess that a spot instance is being reclaimed.
pub(super) const PLANNING_MANAGERS: [&str; 5] = ["eksctl", "k9s", "kops", "kured", "talosctl"];

const AKS_LABEL: &str = "kubernetes.azure.com/cluster";
const GKE_LABEL: &str = "cloud.google.com/gke-nodepool";

/// The time between the notice for a spot instance and its end.
pub(super) const AWS_NOTICE: SignedDuration = SignedDuration::from_secs(120);
pub(super) const AZURE_NOTICE: SignedDuration = SignedDuration::from_secs(30);

/// The taint of aws-node-termination-handler. By default it only cordons.
pub(super) const AWS_NOTICE_TAINT: &str = "aws-node-termination-handler/spot-itn";
/// The reason of the Event that Karpenter's AWS provider publishes on the node.
pub const SPOT_INTERRUPTED: &str = "SpotInterrupted";
/// The conditions in which AKS reports scheduled events.
pub(super) const AZURE_NOTICE_CONDITIONS: [&str; 2] = ["VMEventScheduled", "PreemptionScheduled"];
/// Azure's scheduled events that do not count as a shutdown notice: they are announced minutes ahead and wait for the drain, or
/// are only advice.
pub(super) const AZURE_OTHER_EVENTS: [&str; 6] = [
    "Freeze",
    "Reboot",
    "Redeploy",
    "Terminate",
    "SpotRebalanceRecommendation",
    "Advisory",
];

/// The labels of a spot instance: by EKS, Karpenter, kOps, and three conventions of self-managed groups.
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
