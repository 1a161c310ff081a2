//! The Events that a plan publishes.

use drydock_client::nodemaintenance::Stage;

/// An Event to publish about maintenances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MaintenanceEvent {
    /// A maintenance began to drain a node that an earlier drain has already advanced. The node is past the step that this
    /// maintenance has reached in its drain plan.
    FastForwarded {
        /// The name of the maintenance.
        maintenance: String,
        /// The name of the node.
        node: String,
    },
    /// A node was made schedulable while it is under maintenance.
    CordonConflict {
        /// The name of the node.
        node: String,
        /// The names of the maintenances that keep the node cordoned.
        maintenances: Vec<String>,
    },
    /// Static pods are left on drained nodes.
    StaticPods {
        /// The name of the maintenance.
        maintenance: String,
        /// How many static pods are left.
        count: usize,
    },
    /// DaemonSet pods that tolerate the drain taint are left on drained nodes.
    TolerantDaemonSetPods {
        /// The name of the maintenance.
        maintenance: String,
        /// The pods and their DaemonSets, as text for the Event.
        description: String,
    },
    /// Controllers recreate their pods on nodes that are being drained.
    ComesBack {
        /// The name of the maintenance.
        maintenance: String,
        /// The controllers, as text for the Event.
        description: String,
    },
    /// A drain has stopped waiting, such as for interceptors or volumes, because a timeout or an escalation deadline has passed.
    Escalated {
        /// The name of the maintenance.
        maintenance: String,
        /// The reason of the Event.
        reason: &'static str,
        /// The text of the Event.
        note: String,
    },
    /// A stage has started.
    StageStarted {
        /// The name of the maintenance.
        maintenance: String,
        /// The stage that has started.
        stage: Stage,
    },
    /// The maintenance has a new blocker.
    Blocked {
        /// The name of the maintenance.
        maintenance: String,
        /// The blocker's reason, pod and message, as text for the Event.
        description: String,
    },
    /// Nodes that the maintenance selected were deleted, or no longer match its selector.
    NodesVanished {
        /// The name of the maintenance.
        maintenance: String,
        /// The names of the nodes, as text for the Event.
        names: String,
    },
    /// All nodes of a maintenance are drained.
    Drained {
        /// The name of the maintenance.
        maintenance: String,
    },
    /// A maintenance was completed: it has undone its changes to its nodes, and withdrawn its EvictionRequests.
    Completed {
        /// The name of the maintenance.
        maintenance: String,
    },
}
