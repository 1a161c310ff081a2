//! The web page's grid of nodes, grouped by zone.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::Stage;
use drydock_drain::maintenance::node_record::{NodeRecord, record};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::placement::is_node_ready;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde::Serialize;

use super::other_drains::OtherDrain;
use super::rollouts::Membership;
use crate::views::progress::{DrainSnapshot, is_routine};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

#[derive(Serialize)]
pub(super) struct Zone<'a> {
    /// Empty for the nodes without a zone.
    name: &'a str,
    nodes: Vec<Tile<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Tile<'a> {
    name: &'a str,
    state: NodeState,
    ready: bool,
    pods_left: usize,
    maintenances: Vec<String>,
    rollouts: Vec<Membership<'a>>,
}

#[derive(Serialize)]
enum NodeState {
    Ready,
    NotReady,
    Cordoned,
    Draining,
    Blocked,
    Drained,
}

pub(super) fn zones<'a>(
    nodes: impl Iterator<Item = &'a Node>,
    snapshots: &[DrainSnapshot],
    others: &[OtherDrain<'_>],
    mut memberships: BTreeMap<&'a str, Vec<Membership<'a>>>,
) -> Vec<Zone<'a>> {
    let draining = || snapshots.iter().filter(|one| one.stage == Stage::Drain);
    let by_others = others.iter().filter(|one| one.is_draining);
    let by_others: BTreeSet<&str> = by_others.map(|one| one.node).collect();
    let blocked: BTreeSet<&str> = draining()
        .flat_map(|one| &one.blockers)
        .filter(|one| !is_routine(&one.reason))
        .map(|one| one.node.as_str())
        .chain(others.iter().filter(|one| one.is_blocked).map(|one| one.node))
        .collect();
    let left: BTreeMap<&str, usize> = draining()
        .flat_map(|one| &one.nodes)
        .map(|one| (one.name.as_str(), one.left))
        .chain(
            others
                .iter()
                .filter(|one| one.pods_left > 0)
                .map(|one| (one.node, one.pods_left)),
        )
        .collect();
    let mut zones: BTreeMap<&str, Vec<Tile<'_>>> = BTreeMap::new();
    for node in nodes {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        // Read the node's maintenances from the annotation that the controller puts on the Node. This avoids matching every
        // maintenance's selector against every node.
        let record = record(node).unwrap_or_default();
        let zone = node.labels().get(ZONE_LABEL).map_or("", String::as_str);
        zones.entry(zone).or_default().push(Tile {
            name,
            state: node_state(node, &record, by_others.contains(name), blocked.contains(name)),
            ready: is_node_ready(node),
            pods_left: left.get(name).copied().unwrap_or_default(),
            maintenances: record.maintenances.into_iter().map(|one| one.name).collect(),
            rollouts: memberships.remove(name).unwrap_or_default(),
        });
    }
    zones
        .into_iter()
        .map(|(name, nodes)| Zone { name, nodes })
        .collect()
}

fn node_state(node: &Node, record: &NodeRecord, is_drained_by_other: bool, is_blocked: bool) -> NodeState {
    let is_cordoned = is_cordoned(node);
    match (record.draining().is_some() || is_drained_by_other, is_cordoned) {
        (true, true) if record.is_drained() && !is_drained_by_other => NodeState::Drained,
        (true, _) if is_blocked => NodeState::Blocked,
        (true, _) => NodeState::Draining,
        (false, true) => NodeState::Cordoned,
        (false, false) if is_node_ready(node) => NodeState::Ready,
        (false, false) => NodeState::NotReady,
    }
}
