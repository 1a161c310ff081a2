//! The phases of a rollout's node.

use crate::string_enum::string_enum;

string_enum! {
    /// Where a member is in a rollout.
    #[derive(Default)]
    Phase {
        /// It has not started.
        #[default]
        Pending = "Pending",
        /// Its pods are evicted.
        Draining = "Draining",
        /// It is drained, and the action runs.
        Acting = "Acting",
        /// The action has ended, and the node or the evicted workloads are not ready yet.
        Verifying = "Verifying",
        /// It is finished.
        Done = "Done",
        /// It missed a timeout, or its action failed.
        Failed = "Failed",
        /// It is in `spec.skippedNodes`.
        Skipped = "Skipped",
        /// Its Node was deleted.
        Gone = "Gone",
    }
}
