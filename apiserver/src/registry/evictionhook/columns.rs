//! The columns of `kubectl get evictionhooks`.

use drydock_client::evictionhook::{ACCEPTED, EvictionHookSpec, EvictionHookStatus};
use drydock_machinery::table::{Cell, Column, ColumnType, UNKNOWN, age_of, name_of};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::registry::view::part;

/// The most pod names that the Slots column shows. A pod holds a *slot* while the hook is working on its eviction.
const PODS_NAMED: usize = 3;

pub(super) const COLUMNS: [Column; 10] = [
    Column::NAME,
    Column::new(
        "Action",
        ColumnType::String,
        "wait, http or job; group for a hook that only orders evictions.",
    ),
    Column::new(
        "Pods",
        ColumnType::Integer,
        "The number of pods that the hook selects.",
    ),
    Column::new(
        "Slots",
        ColumnType::String,
        "The pods that hold a slot of the group.",
    ),
    Column::new("Accepted", ColumnType::String, "Whether the hook can work."),
    Column::AGE,
    Column::new(
        "Priority",
        ColumnType::Integer,
        "The interceptor with the highest priority is activated first.",
    )
    .wide(),
    Column::new("Timeout", ColumnType::String, "How long one attempt may take.").wide(),
    Column::new(
        "On Failure",
        ColumnType::String,
        "What follows a failure or the timeout.",
    )
    .wide(),
    Column::new("Reason", ColumnType::String, "Why the hook is not accepted.").wide(),
];

pub(super) fn cells(object: &Value, now: Timestamp) -> Vec<Cell> {
    let spec: EvictionHookSpec = part(object, "spec").unwrap_or_default();
    let status: EvictionHookStatus = part(object, "status").unwrap_or_default();
    let accepted = status.conditions.iter().find(|one| one.type_ == ACCEPTED);
    let refused = accepted.filter(|accepted| accepted.status != "True");
    vec![
        name_of(object),
        json!(spec.action_name().unwrap_or("group")),
        json!(status.matched_pods),
        json!(holders(&status)),
        json!(accepted.map_or(UNKNOWN, |accepted| &accepted.status)),
        age_of(object, now),
        json!(spec.effective_priority()),
        json!(format!("{}s", spec.timeout_seconds.unwrap_or_default())),
        json!(spec.effective_failure_policy()),
        json!(refused.map_or("", |refused| &refused.reason)),
    ]
}

fn holders(status: &EvictionHookStatus) -> String {
    let named: Vec<&str> = status
        .slots
        .iter()
        .take(PODS_NAMED)
        .map(|slot| slot.pod.as_str())
        .collect();
    match status.slots.len() {
        0 => "<none>".to_owned(),
        1..=PODS_NAMED => named.join(","),
        all => format!("{} + {} more", named.join(","), all - PODS_NAMED),
    }
}
