//! Why a pod or a drain is blocked.

/// Stands in for a reason that an interceptor may not report.
const OTHER_REASON: &str = "InterceptorBlocked";
/// The maximum length of a reason that an interceptor has made up.
const MAX_OWN_REASON_BYTES: usize = 63;

macro_rules! reasons {
    (requests { $($(#[$doc:meta])* $name:ident,)+ } maintenances { $($(#[$own_doc:meta])* $own:ident,)+ }) => {
        /// The reason of a request's condition `Blocked`, or of a maintenance's blocker.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $($(#[$doc])* $name,)+
            $($(#[$own_doc])* $own,)+
        }

        impl Reason {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+ $(Self::$own,)+];
            /// The reasons of the condition `Blocked`. The others occur only in blockers.
            pub const OF_REQUESTS: &'static [Self] = &[$(Self::$name,)+];

            /// The reason as it is written.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                    $(Self::$own => stringify!($own),)+
                }
            }
        }
    };
}

// docs/reference/reasons.md is generated from these comments: one line for the meaning, one for the remedy.
reasons! {
    requests {
        /// A PodDisruptionBudget (PDB) allows no disruption.
        /// Add a replica, repair the unhealthy pods, or change the PDB.
        Budget,
        /// Several PDBs select the pod, which the eviction API does not support.
        /// Keep one of them.
        MultipleBudgets,
        /// The disruption controller has not observed the PDB's last change, or drydock-controller cannot watch PDBs, or may not write the PDB's status for a hook.
        /// If it lasts, check kube-controller-manager, or the permissions of drydock-controller.
        BudgetNotObserved,
        /// The disruption controller cannot compute the PDB.
        /// Use an integer `minAvailable`: `maxUnavailable` and percentages need a controller with a scale subresource.
        BudgetNotComputable,
        /// An admission webhook or policy rejects the eviction, or cannot be called.
        /// Read its message, and ask its owner.
        Webhook,
        /// kube-apiserver is overloaded.
        /// Wait: the eviction is retried.
        Throttled,
        /// The namespace is terminating.
        /// Check the namespace's conditions.
        NamespaceTerminating,
        /// The pod is deleted and still has finalizers.
        /// Check the controllers that own them.
        Finalizers,
        /// The eviction was accepted, and the pod was not deleted within 30 s.
        /// Check the pod's events.
        NotDeleting,
        /// The pod is deleted and its node is not ready.
        /// Repair the node. If the machine is off for good, taint it with `node.kubernetes.io/out-of-service`.
        NodeUnreachable,
        /// The active interceptor has sent no heartbeat since its activation, or has missed its heartbeat deadline under `onFailure: Block`.
        /// Start its program. Without `onFailure: Block`, the eviction goes on at the heartbeat deadline.
        InterceptorSilent,
        /// Only the kubelet can stop a static pod.
        /// Remove its manifest from the node, or let the node agent stop static pods.
        StaticPod,
        /// A DaemonSet's pod is evicted only by a drain of its node. One that tolerates the drain taint must also opt in.
        /// Drain the node.
        DaemonSetPod,
        /// drydock-apiserver rejects the timestamps that drydock-controller writes.
        /// Synchronize the clocks of their nodes.
        ClockSkew,
        /// It is unknown whether an EvictionInterceptor matches the pod.
        /// Correct or delete the EvictionInterceptor.
        InterceptorRule,
        /// The eviction API failed for another reason, or the pod's group cannot be read.
        /// Read the message. If it lasts, check kube-apiserver.
        EvictionFailed,
        /// The request or the maintenance comes from a backup and is not confirmed.
        /// Delete it, or confirm it by removing its `restored` annotation.
        Restored,
        /// An interceptor annotation of the pod is invalid.
        /// Correct it on the pod and in its template.
        InterceptorAnnotation,
        /// The pod still exists 30 s after its grace period, on a ready node.
        /// Check the pod's events and the kubelet's log.
        StuckTerminating,
        /// The pod's replacement cannot be created or scheduled.
        /// Add capacity or quota, or wait for the surge timeout.
        ReplacementUnschedulable,
        /// The pod's replacement is not available yet.
        /// Check the replacement that the message names.
        ReplacementNotReady,
        /// The group of an EvictionHook has no free slot.
        /// Check the pods that the message names.
        HookSlot,
        /// The Job of an EvictionHook has no running pod.
        /// Add capacity or quota, or correct the CronJob's template.
        HookJobPending,
        /// The action of an EvictionHook failed or timed out under `onFailure: Retry` or `Block`, or the expression of a `wait` hook fails before its timeout.
        /// Read the message and the Job's log. The action is retried; deleting the hook lets the eviction go on.
        HookFailed,
    }
    maintenances {
        /// The server rejects the pod's request.
        /// Read the message, and check admission webhooks and policies.
        RequestRefused,
        /// kube-apiserver rejects a change of the node, such as its cordon, or the server rejects a change of the maintenance.
        /// Read the message, and check admission webhooks, policies and the size of the node's annotations. The write is retried.
        WriteRejected,
        /// The pod's request cannot be replaced: it keeps being canceled, names another pod, or has a foreign finalizer.
        /// Delete the request, or remove the finalizer.
        RequestObstructed,
        /// A controller keeps recreating its pod on the node.
        /// Remove the toleration or the `nodeName` from the workload that the message names.
        ComesBack,
        /// The selector matches no node, or only names nodes that are newer than the maintenance.
        /// Label the nodes, or create a maintenance with another selector.
        NoNodeSelected,
        /// A pod that Drydock needs stays. It does not count against `Drained`.
        /// Provide another node, or a volume that can move.
        OwnPod,
        /// A pod that Drydock needs waits for another replica.
        /// Check why that replica is not ready.
        OwnPodWaiting,
        /// The node was released by force.
        /// Complete the maintenance.
        Released,
        /// A volume of an evicted pod is still attached to the node, or the controller cannot read volume attachments.
        /// Check the CSI driver, or lower `spec.volumeDetachTimeoutSeconds`.
        VolumeAttached,
        /// The pod has no controller, and `spec.unmanagedPods` is not `Evict`. No other eviction starts on its node.
        /// Save its data, then evict it or set the field to `Evict`.
        UnmanagedPod,
        /// The pod has an emptyDir volume that `spec.emptyDirPods` protects. No other eviction starts on its node.
        /// List disposable volumes in the pod's annotation `cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes`, or save the data and evict the pod.
        EmptyDirPod,
        /// The pod's group can only be disrupted together and another member must stay, or the group cannot be read.
        /// Read the message.
        PodGroup,
        /// The maintenance is complete, and an interceptor forbids the cancellation of the pod's request.
        /// Wait for the interceptor.
        CancellationForbidden,
        /// The node's pods are gone, and external load balancers get time to stop sending to it.
        /// Wait for `spec.loadBalancers.delaySeconds`.
        LoadBalancer,
        /// The pod can finish, and is marked as not to be disrupted.
        /// Wait for it, remove its mark, or lower `spec.busyPodTimeoutSeconds`.
        BusyPod,
        /// The pod belongs to the Job of an EvictionHook that still runs.
        /// Wait for the Job or the hook's timeout, or escalate the maintenance.
        HookJob,
    }
}

impl Reason {
    /// The reason of a stored text; `None` if this release does not know it.
    #[must_use]
    pub fn parse(stored: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.as_str() == stored)
    }

    /// Whether a stored reason is one of budgets.
    #[must_use]
    pub fn is_by_budget(stored: &str) -> bool {
        [
            Self::Budget,
            Self::MultipleBudgets,
            Self::BudgetNotObserved,
            Self::BudgetNotComputable,
        ]
        .into_iter()
        .any(|reason| reason.as_str() == stored)
    }
}

/// The reason that the condition `Blocked` gets when an interceptor reports this one.
///
/// That is the same reason, if it is one word of up to 63 letters and digits. Any other becomes `InterceptorBlocked`. So does one
/// that only Drydock may report, since `OwnPod`, for example, tells programs that the drain does not wait for the pod.
#[must_use]
pub fn of_interceptor(reported: &str) -> &str {
    let is_word = reported.len() <= MAX_OWN_REASON_BYTES
        && reported.starts_with(|first: char| first.is_ascii_alphabetic())
        && reported.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_reserved = Reason::parse(reported)
        .is_some_and(|known| known == Reason::Restored || !Reason::OF_REQUESTS.contains(&known));
    if is_word && !is_reserved {
        reported
    } else {
        OTHER_REASON
    }
}

impl AsRef<str> for Reason {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}
