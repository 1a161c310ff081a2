//! What a plan announces.

use drydock_client::nodemaintenance::Stage;

/// An Event to publish about maintenances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MaintenanceEvent {
    /// A maintenance began to drain a node that has reached later drain targets.
    FastForwarded {
        /// The maintenance.
        maintenance: String,
        /// The node.
        node: String,
    },
    /// A node was made schedulable while it is under maintenance.
    CordonConflict {
        /// The node.
        node: String,
        /// The maintenances that select it.
        maintenances: Vec<String>,
    },
    /// Static pods are left on drained nodes.
    StaticPods {
        /// The maintenance.
        maintenance: String,
        /// How many.
        count: usize,
    },
    /// DaemonSet pods that tolerate the drain taint are left on drained nodes.
    TolerantDaemonSetPods {
        /// The maintenance.
        maintenance: String,
        /// Which pods, for people.
        description: String,
    },
    /// Controllers create pods again on nodes that are drained.
    ComesBack {
        /// The maintenance.
        maintenance: String,
        /// Which controllers, for people.
        description: String,
    },
    /// An option has ended a wait.
    Escalated {
        /// The maintenance.
        maintenance: String,
        /// The reason of the Event.
        reason: &'static str,
        /// What happens now, for people.
        note: String,
    },
    /// A stage has started.
    StageStarted {
        /// The maintenance.
        maintenance: String,
        /// The stage.
        stage: Stage,
    },
    /// Something new holds the drain.
    Blocked {
        /// The maintenance.
        maintenance: String,
        /// Reason, names and cause, for people.
        description: String,
    },
    /// Nodes that were selected exist no more, or are no longer selected.
    NodesVanished {
        /// The maintenance.
        maintenance: String,
        /// Their names, for people.
        names: String,
    },
    /// All nodes of a maintenance are drained.
    Drained {
        /// The maintenance.
        maintenance: String,
    },
    /// A maintenance was completed: its nodes are released and its requests withdrawn.
    Completed {
        /// The maintenance.
        maintenance: String,
    },
}
