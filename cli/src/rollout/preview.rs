//! What a rollout would do: the order of its nodes, and when it starts.

use drydock_client::nodeagent::{DUTIES_ANNOTATION, Duty};
use drydock_client::noderollout::{GateTime, NodeRollout, Phase};
use drydock_drain::rollout::{Activity, OwnNodes, Pool, is_control_plane};
use drydock_machinery::rollout::{Gates, Windows};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::json;

use super::progress::describe;
use super::text::opening;
use crate::output::abridged;
use crate::table::table;
use crate::terminal::printable;

/// What `--dry-run` prints.
pub(crate) fn render(pool: &Pool<'_>, own: &OwnNodes, now: Timestamp) -> String {
    let spec = &pool.rollout.spec;
    let gates = Gates::compile(&spec.gates).unwrap_or_default();
    let unavailable = pool.unavailable(&Activity::default());
    let has_zones = !spec.topology_key.is_empty();
    let mut rows = Vec::new();
    for (index, member) in pool.order(own).into_iter().enumerate() {
        let node = member.node.filter(|_| gates.has(&GateTime::Before));
        let closed = node.and_then(|node| gates.check(&GateTime::Before, &json!(node)).err());
        let notes = [
            member
                .node
                .is_some_and(is_control_plane)
                .then(|| "control plane".to_owned()),
            own.servers
                .contains(member.name)
                .then(|| "runs Drydock's server".to_owned()),
            unavailable.get(member.name).map(ToString::to_string),
            closed.map(|gate| format!("waits while {gate}")),
        ];
        let mut row = vec![(index + 1).to_string(), member.name.to_owned()];
        row.extend(has_zones.then(|| pool.zone(member).to_owned()));
        row.push(printable(
            &notes.into_iter().flatten().collect::<Vec<_>>().join("; "),
        ));
        rows.push(row);
    }
    let header: &[&str] = if has_zones {
        &["ORDER", "NODE", "TOPOLOGY", "NOTE"]
    } else {
        &["ORDER", "NODE", "NOTE"]
    };
    let window = match Windows::parse(&spec.windows)
        .unwrap_or_default()
        .next_opening(now)
    {
        Some(at) => opening(at, now),
        None if spec.windows.is_empty() => "none is set, so nodes start at any time".to_owned(),
        None => "one is open now".to_owned(),
    };
    format!(
        "{}Action: {}\nUnavailable: at most {} of {}, and {} now\nNext window: {window}\n",
        table(header, &rows),
        printable(&describe(&spec.action)),
        pool.limit(),
        pool.selected.len(),
        unavailable.len(),
    )
}

/// Names the pending nodes that a rollout cannot reboot.
pub(crate) fn without_agent(pool: &Pool<'_>) -> Option<String> {
    pool.rollout.spec.action.reboot.as_ref()?;
    let reboots = |node: &Node| {
        node.annotations()
            .get(DUTIES_ANNOTATION)
            .is_some_and(|all| Duty::Reboot.is_in(all))
    };
    let pending = pool
        .members
        .iter()
        .filter(|member| member.phase == Phase::Pending);
    let names: Vec<String> = pending
        .filter_map(|member| member.node)
        .filter(|node| !reboots(node))
        .map(Node::name_any)
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "Warning: these nodes wait until they have a node agent that reboots (docs/guides/node-agent.md): {}",
            abridged(&names)
        )
    })
}

/// Names the `After` gates that cannot be evaluated on a member. A typo would else show only after the first action.
pub(crate) fn faulty_gates(pool: &Pool<'_>) -> Vec<String> {
    let Some(node) = pool.members.iter().find_map(|member| member.node) else {
        return Vec::new();
    };
    // One by one: before the action a gate is usually false, which ends a check of all.
    let checked = pool.rollout.spec.gates.iter().filter_map(|gate| {
        let gates = Gates::compile(std::slice::from_ref(gate)).ok()?;
        gates.check(&GateTime::After, &json!(node)).err()
    });
    checked
        .filter(|gate| gate.error.is_some())
        .map(|gate| {
            printable(&format!(
                "Warning: on node {}, {gate}. Unless the action changes that, the node fails after it.",
                node.name_any()
            ))
        })
        .collect()
}

/// The pending node whose turn it is.
pub(crate) fn next(rollout: &NodeRollout, nodes: &[&Node], own: &OwnNodes) -> Option<String> {
    let pool = Pool::of(rollout, nodes);
    pool.order(own).first().map(|member| member.name.to_owned())
}
