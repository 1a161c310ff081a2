//! The Events that a plan publishes.

use drydock_client::nodemaintenance::Stage;

/// An Event to publish about maintenances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MaintenanceEvent {
    /// A maintenance began to drain a node on which another drain is already past this maintenance's current step of the drain
    /// plan.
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
        /// How many static pods are left.
        count: usize,
    },
    /// DaemonSet pods that tolerate the drain taint are left on drained nodes.
    TolerantDaemonSetPods {
        /// The maintenance.
        maintenance: String,
        /// The pods and their DaemonSets, as text for the Event.
        description: String,
    },
    /// Controllers recreate their pods on nodes that are being drained.
    ComesBack {
        /// The maintenance.
        maintenance: String,
        /// The controllers, as text for the Event.
        description: String,
    },
    /// A timeout or an escalation deadline has ended a wait.
    Escalated {
        /// The maintenance.
        maintenance: String,
        /// The reason of the Event.
        reason: &'static str,
        /// The text of the Event.
        note: String,
    },
    /// A stage has started.
    StageStarted {
        /// The maintenance.
        maintenance: String,
        /// The stage.
        stage: Stage,
    },
    /// The maintenance has a new blocker.
    Blocked {
        /// The maintenance.
        maintenance: String,
        /// The blocker's reason, pod and message, as text for the Event.
        description: String,
    },
    /// Nodes that were selected exist no more, or are no longer selected.
    NodesVanished {
        /// The maintenance.
        maintenance: String,
        /// The names of the nodes, as text for the Event.
        names: String,
    },
    /// All nodes of a maintenance are drained.
    Drained {
        /// The maintenance.
        maintenance: String,
    },
    /// A maintenance was completed: it has undone its changes to its nodes, and withdrawn its EvictionRequests.
    Completed {
        /// The maintenance.
        maintenance: String,
    },
}
