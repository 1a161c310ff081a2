//! The kinds of findings that `kubectl drydock check` and `preflight` report. Their names are a stable API: they appear in JSON,
//! flags and annotations.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

macro_rules! checks {
    ($($name:ident,)*) => {
        /// What a finding is about. Match on this enum without a wildcard, so that a new variant is never treated as harmless by
        /// default.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        pub enum Check { $($name,)* }

        impl Check {
            /// All checks.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The check's name.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }
        }
    };
}

// `preflight` sorts findings of the same severity in this order.
checks! {
    AllReplicas, Annotated, BudgetExhausted, BudgetIgnored, BudgetNever, BudgetNotComputable,
    BudgetNotObserved, BudgetSelectsNothing, BudgetUsedUp, BusyPod, ClockSkew, ComesBack, ControlPlane, ControllerDown,
    Cordoned, DaemonSetPod, DataStore, Deadline, Detached, DoNotDisrupt, EmptyDir, EmptyDirPod, EvictionFailed,
    EvictionWebhook, FewerReplicas, Finalizers, Finished, Hook, HookFailed, HookGroupExhausted, HookGroupUsedUp, HookJob,
    HookJobPending, HookNotAccepted, HookOrderConflict, HookSlot, HookWithoutBudget, HookWouldFail,
    HostPathData, InterceptorAnnotation, InterceptorFailsClosed, InterceptorRule, InterceptorSilent, InterceptorSkipped,
    InterceptorUnknown, InvalidAnnotation, Job, KubectlRejects, LastEndpoint, LongGracePeriod, MultipleBudgets,
    NamespaceTerminating, NewNode, NoPreStop, NoReadinessProbe, NoRoom, NodeDeleting, NodeNotReady,
    NodeReplaced, NodeUnreachable, NotDeleting, NotReached, NotSelected, OtherScheduler, OwnPod,
    OwnServer, Paced, PinnedVolume, PodGroup, Protected, Released, ReplacementNotReady,
    ReplacementUnknown, ReplacementUnschedulable, Restored, RunningWork, SchedulingGate,
    ScratchVolume, SharedVolume, SingleReplica,
    SpreadAtRisk, StaticPod, StaticPodStopped, StuckTerminating, SurgeSkipped, Surged, Throttled, ToleratesEverything,
    TooManyInterceptors, UnderMaintenance, Unmanaged, UnmanagedPod, Unprotected, Webhook,
}

impl Check {
    /// Whether the finding says that a workload loses its last ready replica, or a Service its last ready endpoint.
    pub const fn is_outage(self) -> bool {
        matches!(self, Self::SingleReplica | Self::AllReplicas | Self::LastEndpoint)
    }

    /// Whether the finding says that the pod's replacement can land on the cordoned node.
    pub const fn is_about_cordon(self) -> bool {
        matches!(self, Self::ComesBack | Self::ToleratesEverything)
    }

    /// Whether the pod is evicted although the finding blocks the drain.
    pub const fn blocks_after_eviction(self) -> bool {
        self.is_about_cordon()
            || matches!(
                self,
                Self::Finalizers | Self::NodeNotReady | Self::NodeUnreachable
            )
    }

    /// Whether the finding is about the PDBs of a pod.
    pub const fn is_about_budgets(self) -> bool {
        matches!(
            self,
            Self::BudgetExhausted
                | Self::BudgetIgnored
                | Self::BudgetNever
                | Self::BudgetNotComputable
                | Self::BudgetNotObserved
                | Self::BudgetUsedUp
                | Self::MultipleBudgets
        )
    }

    /// Whether the finding is about a broken EvictionHook or EvictionInterceptor, or predicts that a hook's concurrency limit
    /// (its `group`) blocks the eviction. If that makes the pod wait, a requester's deadline ends the wait.
    pub const fn is_about_interceptors(self) -> bool {
        matches!(
            self,
            Self::HookFailed
                | Self::HookGroupExhausted
                | Self::HookGroupUsedUp
                | Self::HookNotAccepted
                | Self::HookWouldFail
                | Self::InterceptorFailsClosed
                | Self::InterceptorRule
        )
    }

    /// Whether the finding is about a PDB that allows no disruption, usually even before the drain has evicted any pod.
    pub const fn is_blocking_budget(self) -> bool {
        matches!(self, Self::BudgetNever | Self::BudgetExhausted)
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error for a name that no [`Check`] has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no check named {0:?}; check -o wide shows the name of each finding's check")]
pub struct UnknownCheck(String);

impl FromStr for Check {
    type Err = UnknownCheck;

    fn from_str(name: &str) -> Result<Self, UnknownCheck> {
        let found = Self::ALL
            .iter()
            .find(|check| check.as_str().eq_ignore_ascii_case(name));
        found
            .copied()
            .ok_or_else(|| UnknownCheck(drydock_drain::text::names::truncated(name).into_owned()))
    }
}
