//! The reasons for which it can be unknown whether a replacement starts. `doubts` says when they apply, and what follows.

/// Why it is unknown whether a replacement can start. Displays as a clause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Doubt {
    #[error("it is unknown whether another node has room")]
    Room,
    #[error("the quotas or LimitRanges cannot be read")]
    Quotas,
    #[error("the Pod Security level of the namespace cannot be read")]
    Namespace,
    #[error("the pod's volume cannot be read")]
    Volume,
    #[error("Pod Security admits the pod only in some versions of Kubernetes")]
    PodSecurityVersion,
    #[error("the pod needs a new node, and Karpenter's NodePool may be at its limit")]
    NodePool,
    #[error("another scheduler places the pod")]
    OtherScheduler,
    #[error("the pod must run beside pods that move too")]
    MovingNeighbor,
    #[error("there may be no free device for the pod's ResourceClaim")]
    Device,
    #[error("the pod is scheduled only together with its group")]
    Gang,
    #[error("the pod needs a feature that a node must declare")]
    NodeFeature,
    #[error("another node may be unable to attach the pod's volume")]
    Attachment,
    #[error("the pod's volume has the label of a zone, but no node affinity for it")]
    VolumeZone,
    #[error("the pod's ephemeral volume has to be provisioned")]
    EphemeralVolume,
    #[error("the pod's claim is being deleted")]
    DeletedClaim,
    #[error("the pod has pod-level resources, to which a LimitRange or a quota may apply other rules")]
    PodLevelResources,
    #[error("the defaults of a LimitRange make new pods larger, and the quota may not suffice for all")]
    LargerDefaults,
    #[error("the quota does not suffice for the extra pods of all workloads on the node")]
    SurgesTogether,
    #[error("another pod of the StatefulSet is stuck or missing")]
    StuckMember,
    #[error("the StatefulSet has a newer template than the pod")]
    NewerTemplate,
    #[error("another program has to remove the pod's scheduling gate")]
    SchedulingGate,
}

impl Doubt {
    /// What was not checked. `None` if that is a kind that could not be read, which its reader reports.
    pub const fn subject(self) -> Option<&'static str> {
        Some(match self {
            Self::Room | Self::Quotas | Self::Namespace | Self::Volume => return None,
            Self::PodSecurityVersion => "the version of Pod Security",
            Self::NodePool => "the limits of NodePools",
            Self::OtherScheduler => "other schedulers",
            Self::MovingNeighbor => "affinity to pods that move",
            Self::Device => "devices",
            Self::Gang => "gang scheduling",
            Self::NodeFeature => "declared features",
            Self::Attachment => "volume attachments",
            Self::VolumeZone => "the zone labels of volumes",
            Self::EphemeralVolume => "ephemeral volumes",
            Self::DeletedClaim => "deleted claims",
            Self::PodLevelResources => "the admission of pod-level resources",
            Self::LargerDefaults => "the growth of quota usage from drain to drain",
            Self::SurgesTogether => "the order of surges",
            Self::StuckMember => "StatefulSets with a stuck pod",
            Self::NewerTemplate => "templates that no pod runs yet",
            Self::SchedulingGate => "scheduling gates",
        })
    }
}
