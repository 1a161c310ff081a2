//! The columns of `kubectl get noderollouts`.

use drydock_client::noderollout::{
    Action, BLOCKED, COMPLETE, FAILED, NodeRolloutSpec, NodeRolloutStatus, Phase,
};
use drydock_machinery::table::{Cell, Column, ColumnType, age_of, name_of};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Value, json};

use crate::registry::metadata::is_terminating;
use crate::registry::view::part;

/// The most node names that a row shows.
const MAX_NODES_NAMED: usize = 5;

pub(super) const COLUMNS: [Column; 10] = [
    Column::NAME,
    Column::new("Action", ColumnType::String, "What happens to each drained node."),
    Column::new(
        "State",
        ColumnType::String,
        "Whether the rollout runs, waits or has ended.",
    ),
    Column::new(
        "Done",
        ColumnType::String,
        "The number of members that are done, of all members.",
    ),
    Column::new(
        "Active",
        ColumnType::Integer,
        "The number of nodes that are draining, acting or verifying.",
    ),
    Column::new(
        "Failed",
        ColumnType::Integer,
        "The number of nodes that have failed.",
    ),
    Column::AGE,
    Column::new(
        "Nodes",
        ColumnType::String,
        "The names of active and failed nodes, with their phases.",
    )
    .wide(),
    Column::new("Next Window", ColumnType::String, "When the next window opens.").wide(),
    Column::new(
        "Message",
        ColumnType::String,
        "Why the rollout waits or has stopped.",
    )
    .wide(),
];

pub(super) fn cells(object: &Value, now: Timestamp) -> Vec<Cell> {
    let spec: NodeRolloutSpec = part(object, "spec").unwrap_or_default();
    let status: NodeRolloutStatus = part(object, "status").unwrap_or_default();
    // Show empty cells, not zeros, until the controller has written the status.
    let counts = status.observed_generation.map(|_| status.counts);
    let done = counts.map(|counts| {
        let cured = counts
            .done
            .saturating_sub(counts.still_triggered.unwrap_or_default());
        format!("{cured}/{}", counts.total)
    });
    let condition = [COMPLETE, FAILED, BLOCKED].into_iter().find_map(|type_| {
        let mut conditions = status.conditions.iter();
        conditions.find(|condition| condition.type_ == type_ && condition.status == "True")
    });
    let state = match condition {
        _ if is_terminating(object) => "Terminating".to_owned(),
        Some(condition) if condition.type_ != BLOCKED => condition.type_.clone(),
        _ if spec.paused == Some(true) => "Paused".to_owned(),
        Some(Condition { reason, .. }) => format!("{BLOCKED}({reason})"),
        None if counts.is_some() => "Running".to_owned(),
        None => Phase::Pending.to_string(),
    };
    let next_window = status.next_window.as_ref().map(|time| time.0.to_string());
    vec![
        name_of(object),
        json!(action(&spec.action)),
        json!(state),
        json!(done.unwrap_or_default()),
        json!(counts.map(|counts| counts.active)),
        json!(counts.map(|counts| counts.failed)),
        age_of(object, now),
        json!(nodes(&status)),
        json!(next_window.unwrap_or_default()),
        json!(condition.map_or("", |condition| &condition.message)),
    ]
}

fn action(action: &Action) -> String {
    match &action.external {
        Some(external) => format!("Until{}", external.until),
        None if action.job.is_some() => "Job".to_owned(),
        None if action.reboot.is_some() => "Reboot".to_owned(),
        None => String::new(),
    }
}

fn nodes(status: &NodeRolloutStatus) -> String {
    let first = status.nodes.iter().take(MAX_NODES_NAMED);
    let mut names: Vec<String> = first
        .map(|node| format!("{}({})", node.name, node.phase))
        .collect();
    if status.nodes.len() > names.len() {
        names.push(format!("{} more", status.nodes.len() - names.len()));
    }
    names.join(",")
}
