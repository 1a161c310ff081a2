//! The names of the rules of stories.

macro_rules! rules {
    ($($(#[$doc:meta])* $rule:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Rule {
            $($(#[$doc])* $rule,)*
            /// What a named story expects.
            AsWritten,
        }

        impl Rule {
            /// Those that a search must have applied.
            #[allow(dead_code, reason = "only the simulator searches")]
            pub(crate) const ALL: &[Self] = &[$(Self::$rule),*];
        }
    };
}

rules! {
    /// A pod that can be surged serves until its replacement does, unless a timeout, a deadline or an abort excuses it.
    SurgeComesFirst,
    /// A pod is evicted only after each hook has succeeded, has ended under `Continue`, or has met a deadline.
    HooksComeFirst,
    /// A last replica with neither surge nor hook is evicted only after the surges on its node.
    LastReplicaStays,
    /// A maintenance evicts no pod that lacks a controller or has a writable emptyDir, unless a declaration allows it.
    NothingIsDestroyed,
    /// `Drained` is true only when no pod is left, and soon after that.
    DrainedIsTrue,
    /// Nothing that Drydock or a drainer does to a pod violates its PDB, except under a spot notice.
    BudgetHolds,
    /// Nor does a hook exceed its group, or take more than one pod if it names none.
    GroupHolds,
    /// Drydock evicts no pod from a node in service that nobody asks for, except after a surge or hand-over that succeeded.
    NodeInServiceKeepsPods,
    /// After a canceled drain, Drydock begins no eviction of a ready pod. Cluster Autoscaler's giving up is no cancellation.
    CancelIsFinal,
    /// A pod that a hook has made unready leaves, or is told to resume.
    HandOverEnds,
    /// A pod that is asked for waits only while the cause that its request names is true.
    NoIdleWait,
    /// A drainer with a known limit has evicted all pods by then, except where a PDB was in its way.
    LimitIsKept,
    /// The report has the outages of the apps that a drain has touched, the tasks that it has interrupted, and nothing untrue.
    ReportIsTrue,
    NothingIsLeft,
    /// Afterwards the controller writes only Leases and the history's heartbeat. Only the simulator sees this and the rules below.
    RestIsQuiet,
    /// Only the holder of the Lease does the leader's work.
    OneLeaderActs,
    /// A Drydock that is gone or broken rejects no eviction for longer than the manual says.
    BrokenBridgeOpens,
}
