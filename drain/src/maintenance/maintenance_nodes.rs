//! Which nodes a NodeMaintenance selects.
//!
//! Node names are reused. A selector term that *names* its nodes means the machines that had those names when the maintenance
//! started, so it leaves out a Node that was created later. A term that selects a pool takes new nodes too. The rule compares
//! times and reads no annotation of the node, since whoever may patch a Node can forge those.

use drydock_client::nodemaintenance::{
    NodeMaintenance, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Stage,
};
use drydock_client::noderollout::MEMBER_UID_ANNOTATION;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use crate::maintenance::agent::NODE_UID_ANNOTATION;
use crate::nodes::NodeSelection;

/// The hostname label. Its value is often the node's name, but need not be.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

/// The compiled node selector of a maintenance.
#[derive(Debug, Clone, Default)]
pub struct MaintenanceNodes {
    matching: NodeSelection,
    /// The terms that take a node whenever it was created.
    pools: NodeSelection,
    started: Option<Timestamp>,
}

impl MaintenanceNodes {
    /// Compiles the selector. One that is missing or invalid selects no node.
    pub fn of(maintenance: &NodeMaintenance) -> Self {
        let selector = maintenance.spec.node_selector.as_ref();
        let terms = selector.iter().flat_map(|one| &one.node_selector_terms);
        let pools = NodeSelector {
            node_selector_terms: terms.filter(|term| !names_nodes(term)).cloned().collect(),
        };
        let mut nodes = Self {
            matching: NodeSelection::of(selector),
            pools: NodeSelection::of(Some(&pools)),
            started: None,
        };
        nodes.refresh(maintenance);
        nodes
    }

    /// Takes over a change of the maintenance's status or annotations, without compiling its selector again.
    pub fn refresh(&mut self, maintenance: &NodeMaintenance) {
        // A UID tells two machines apart without any clock.
        self.started = start_time(maintenance).filter(|_| bound_uid(maintenance).is_none());
    }

    /// Whether the selector matches the node's name and labels, whenever the node was created.
    pub fn matches(&self, node: &Node) -> bool {
        self.matching.contains(node)
    }

    /// Whether the selector matches the node only by its name, and the node is newer than the start of the maintenance.
    pub fn leaves_out(&self, node: &Node) -> bool {
        let created = node.metadata.creation_timestamp.as_ref();
        let is_newer = created
            .zip(self.started)
            .is_some_and(|(created, started)| created.0 > started);
        is_newer && self.matches(node) && !self.pools.contains(node)
    }

    /// Whether the maintenance selects the node.
    pub fn contains(&self, node: &Node) -> bool {
        self.matches(node) && !self.leaves_out(node)
    }
}

/// The UID of the one Node that the maintenance is bound to.
pub fn bound_uid(maintenance: &NodeMaintenance) -> Option<&String> {
    let annotations = maintenance.metadata.annotations.as_ref()?;
    let uid = |key| annotations.get(key).filter(|uid| !uid.is_empty());
    uid(NODE_UID_ANNOTATION).or(uid(MEMBER_UID_ANNOTATION))
}

/// When the maintenance left the stage Idle. `None` while it is idle, or until the controller has seen it leave.
pub fn start_time(maintenance: &NodeMaintenance) -> Option<Timestamp> {
    let stored = maintenance.status.as_ref().and_then(|status| {
        // A status that was stored before release 0.12 has only the times of its stages.
        let mut stages = status.stage_statuses.iter();
        let first = stages.find(|stage| stage.name != Stage::Idle);
        status
            .start_time
            .as_ref()
            .or_else(|| first?.start_timestamp.as_ref())
    });
    let was_never_idle = maintenance.metadata.generation == Some(1) && maintenance.spec.stage != Stage::Idle;
    let created = maintenance.metadata.creation_timestamp.as_ref();
    Some(stored.or(created.filter(|_| was_never_idle))?.0)
}

fn names_nodes(term: &NodeSelectorTerm) -> bool {
    let lists =
        |all: &[NodeSelectorRequirement], key| all.iter().any(|one| one.key == key && one.operator == "In");
    lists(&term.match_fields, "metadata.name") || lists(&term.match_expressions, HOSTNAME)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn at(second: i64) -> Value {
        json!(Timestamp::from_second(second).unwrap())
    }

    fn node(created: i64) -> Node {
        let labels = json!({HOSTNAME: "a", "pool": "web"});
        from_value(json!({"metadata": {"name": "a", "labels": labels, "creationTimestamp": at(created)}}))
            .unwrap()
    }

    fn requirement(key: &str, operator: &str, value: &str) -> Value {
        json!([{"key": key, "operator": operator, "values": [value]}])
    }

    fn created_at_100(terms: &Value) -> Value {
        json!({
            "metadata": {"creationTimestamp": at(100), "generation": 1},
            "spec": {"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": terms}},
        })
    }

    #[test]
    fn only_a_term_that_selects_a_pool_takes_a_later_node() {
        let name = requirement("metadata.name", "In", "a");
        let pool = requirement("pool", "In", "web");
        for (terms, is_taken) in [
            (json!([{"matchFields": name}]), false),
            (
                json!([{"matchExpressions": requirement(HOSTNAME, "In", "a")}]),
                false,
            ),
            (json!([{"matchFields": name, "matchExpressions": pool}]), false),
            (
                json!([{"matchFields": name}, {"matchExpressions": requirement("pool", "In", "db")}]),
                false,
            ),
            (json!([{"matchFields": name}, {"matchExpressions": pool}]), true),
            (json!([{"matchExpressions": pool}]), true),
            (
                json!([{"matchExpressions": requirement(HOSTNAME, "NotIn", "b")}]),
                true,
            ),
            (
                json!([{"matchFields": requirement("metadata.name", "NotIn", "b")}]),
                true,
            ),
        ] {
            let nodes = MaintenanceNodes::of(&from_value(created_at_100(&terms)).unwrap());
            assert!(nodes.contains(&node(100)), "{terms}");
            assert_eq!(nodes.contains(&node(101)), is_taken, "{terms}");
            assert_eq!(nodes.leaves_out(&node(101)), !is_taken, "{terms}");
        }
    }

    #[test]
    fn a_maintenance_starts_when_it_leaves_idle() {
        let stages = json!([{"name": "Cordon", "startTimestamp": at(200)}, {"name": "Drain", "startTimestamp": at(300)}]);
        for (stage, generation, status, expected) in [
            ("Idle", 1, json!(null), None),
            ("Drain", 1, json!(null), Some(100)),
            ("Drain", 2, json!(null), None),
            ("Drain", 3, json!({"stageStatuses": stages}), Some(200)),
            (
                "Drain",
                3,
                json!({"stageStatuses": stages, "startTime": at(100)}),
                Some(100),
            ),
        ] {
            let mut object = created_at_100(&json!([]));
            object["spec"]["stage"] = json!(stage);
            object["metadata"]["generation"] = json!(generation);
            object["status"] = status;
            let started = start_time(&from_value(object.clone()).unwrap());
            assert_eq!(started.map(Timestamp::as_second), expected, "{object}");
        }
    }

    #[test]
    fn a_maintenance_that_is_bound_to_a_uid_needs_no_clock() {
        let mut object = created_at_100(&json!([{"matchFields": requirement("metadata.name", "In", "a")}]));
        object["metadata"]["annotations"] = json!({NODE_UID_ANNOTATION: "u"});
        assert!(MaintenanceNodes::of(&from_value(object).unwrap()).contains(&node(101)));
    }
}
