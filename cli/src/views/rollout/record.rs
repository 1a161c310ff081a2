//! What has become of each node of a NodeRollout: for `rollout status --nodes`, and for the lines with which a wait or a
//! cancellation ends.

use std::collections::{BTreeMap, HashMap, HashSet};

use drydock_client::noderollout::{
    ActionResult, Counts, FinishedNode, NodeRollout, NodeVersions, Phase, RolloutNode, Until,
};
use drydock_drain::nodes::{NodeSelection, is_cordoned};
use drydock_drain::rollout::names::unpack;
use drydock_drain::rollout::until;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde::Serialize;

use super::text::reason_of;
use crate::output::counted;
use crate::terminal::printable;
use crate::views::rollout_counts::counts;
use crate::views::table::table;

/// The outcome of a node that matches the selector, but is no member because it is newer than the rollout.
const JOINED_LATE: &str = "JoinedLate";
/// How many characters of a boot ID the table shows, unless it is wide.
const BOOT_ID_WIDTH: usize = 8;

/// The output of `rollout status NAME --nodes -o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RolloutRecord {
    name: String,
    counts: Counts,
    /// By name.
    nodes: Vec<NodeRow>,
    /// How many nodes in `counts` the status no longer names.
    unlisted: usize,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeRow {
    name: String,
    /// The node's phase, or `JOINED_LATE`.
    outcome: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    replacement: String,
    /// `None` if the Node is deleted, or nodes cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    cordoned: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drain_start_time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drain_end_time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action_start_time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action_end_time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action_result: Option<ActionResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<NodeVersions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<NodeVersions>,
}

impl NodeRow {
    fn plain(name: String, outcome: &str) -> Self {
        Self {
            name,
            outcome: outcome.to_owned(),
            ..Self::default()
        }
    }

    fn started(entry: RolloutNode) -> Self {
        Self {
            reason: reason_of(&entry).to_owned(),
            replacement: entry.replacement,
            drain_start_time: entry.start_time,
            drain_end_time: entry.drain_end_time,
            action_start_time: entry.action_start_time,
            action_end_time: entry.action_end_time,
            action_result: entry.action_result,
            before: entry.before,
            after: entry.after,
            ..Self::plain(entry.name, entry.phase.as_str())
        }
    }

    fn finished(record: FinishedNode) -> Self {
        Self {
            reason: record.reason,
            replacement: record.replacement,
            drain_start_time: record.start_time,
            drain_end_time: record.drain_end_time,
            action_start_time: record.action_start_time,
            action_end_time: record.action_end_time,
            action_result: record.action_result,
            before: record.before,
            after: record.after,
            ..Self::plain(record.name, record.outcome.as_str())
        }
    }

    /// Whether a Node of this name, if there is one, is the one that the row describes.
    fn may_exist(&self) -> bool {
        self.outcome != Phase::Gone.as_str() && self.replacement.is_empty()
    }

    fn cells(&self, is_wide: bool) -> Vec<String> {
        let time = |time: &Option<Time>| match time {
            Some(time) if is_wide => time.0.to_string(),
            Some(time) => time.0.strftime("%m-%d %H:%M:%S").to_string(),
            None => String::new(),
        };
        let change = |field: fn(&NodeVersions) -> &str, width: usize| {
            let [before, after] = [&self.before, &self.after].map(|one| one.as_ref().map_or("", field));
            let short = |text: &str| text.chars().take(width).collect::<String>();
            if after.is_empty() || before == after {
                short(before)
            } else {
                format!(
                    "{} -> {}",
                    if before.is_empty() {
                        "?".to_owned()
                    } else {
                        short(before)
                    },
                    short(after)
                )
            }
        };
        let remarks = [
            self.reason.clone(),
            if self.replacement.is_empty() {
                String::new()
            } else {
                format!("replaced by {}", self.replacement)
            },
            if self.cordoned == Some(true) {
                "cordoned".to_owned()
            } else {
                String::new()
            },
        ];
        let remarks: Vec<_> = remarks.into_iter().filter(|one| !one.is_empty()).collect();
        let cells = [
            self.name.clone(),
            self.outcome.clone(),
            time(&self.drain_start_time),
            time(&self.drain_end_time),
            time(&self.action_start_time),
            time(&self.action_end_time),
            self.action_result
                .as_ref()
                .map_or_default(ActionResult::to_string),
            change(
                |one| &one.boot_id,
                if is_wide { usize::MAX } else { BOOT_ID_WIDTH },
            ),
            change(|one| &one.kubelet_version, usize::MAX),
            change(|one| &one.kernel_version, usize::MAX),
            remarks.join(", "),
        ];
        let shown = |cell: &String| {
            if cell.is_empty() {
                "-".to_owned()
            } else {
                printable(cell)
            }
        };
        cells.iter().map(shown).collect()
    }
}

/// A row for each node that the status names.
fn members(rollout: &NodeRollout) -> Vec<NodeRow> {
    let status = rollout.status.clone().unwrap_or_default();
    let mut present: HashMap<String, NodeRow> = HashMap::new();
    for group in &status.outcomes {
        let row = |name: String| (name.clone(), NodeRow::plain(name, group.outcome.as_str()));
        present.extend(unpack(&group.names).map(row));
    }
    let started: HashSet<&str> = status.nodes.iter().map(|one| one.name.as_str()).collect();
    let mut rows = Vec::new();
    for record in status.finished_nodes.into_iter().map(NodeRow::finished) {
        match present.get_mut(&record.name) {
            Some(row) if row.outcome == record.outcome => *row = record,
            // The node is waiting or has started again, so the record is not its latest.
            Some(_) if record.may_exist() => {}
            None if record.may_exist() && started.contains(record.name.as_str()) => {}
            _ => rows.push(record),
        }
    }
    rows.extend(status.nodes.into_iter().map(NodeRow::started));
    rows.extend(present.into_values());
    rows
}

impl RolloutRecord {
    /// `nodes` are all nodes of the cluster, or none if they cannot be read.
    pub(crate) fn of(rollout: &NodeRollout, nodes: &[Node]) -> Self {
        let counts = rollout.status.as_ref().map_or_default(|status| status.counts);
        let mut rows = members(rollout);
        let unlisted = usize::try_from(counts.total)
            .unwrap_or_default()
            .saturating_sub(rows.len());
        // A continuous rollout takes in new nodes, and one that waits for deletions wants them.
        if rollout.spec.continuous != Some(true) && until(rollout) != Some(Until::Deleted) {
            let selection = NodeSelection::of(rollout.spec.node_selector.as_ref());
            let created = &rollout.metadata.creation_timestamp;
            let late = nodes
                .iter()
                .filter(|node| node.metadata.creation_timestamp > *created && selection.contains(node));
            rows.extend(late.map(|node| NodeRow::plain(node.name_any(), JOINED_LATE)));
        }
        let cordons: HashMap<_, _> = nodes
            .iter()
            .map(|node| (node.name_any(), is_cordoned(node)))
            .collect();
        for row in rows.iter_mut().filter(|row| row.may_exist()) {
            row.cordoned = cordons.get(&row.name).copied();
        }
        rows.sort_by(|one, other| one.name.cmp(&other.name));
        Self {
            name: rollout.name_any(),
            counts,
            nodes: rows,
            unlisted,
        }
    }

    /// The rollout's name and counts.
    pub(crate) fn heading(&self) -> String {
        printable(&format!("{}: {}", self.name, counts(&self.counts)))
    }

    /// The heading, and a table with a row for each node. Times are in UTC.
    pub(crate) fn table(&self, is_wide: bool) -> String {
        let header = [
            "NODE",
            "OUTCOME",
            "DRAIN BEGAN",
            "DRAIN ENDED",
            "ACTION BEGAN",
            "ACTION ENDED",
            "RESULT",
            "BOOT ID",
            "KUBELET",
            "KERNEL",
            "NOTE",
        ];
        let rows: Vec<_> = self.nodes.iter().map(|row| row.cells(is_wide)).collect();
        let unlisted = self.describe_unlisted().map_or_default(|text| text + "\n");
        format!("{}\n{}{unlisted}", self.heading(), table(&header, &rows))
    }

    /// A line for `-o name` of each node that exists.
    pub(crate) fn names(&self) -> String {
        let present = self.nodes.iter().filter(|row| row.cordoned.is_some());
        present
            .map(|row| printable(&format!("node/{}", row.name)) + "\n")
            .collect()
    }

    fn describe_unlisted(&self) -> Option<String> {
        (self.unlisted > 0).then(|| {
            format!(
                "The rollout no longer has the names of {}.",
                counted(self.unlisted, "node")
            )
        })
    }

    /// Lines that name each node that is not done, is still cordoned, or has joined too late.
    pub(crate) fn loose_ends(&self) -> Vec<String> {
        let mut groups: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
        for row in self
            .nodes
            .iter()
            .filter(|row| row.outcome != Phase::Done.as_str())
        {
            groups
                .entry((&row.outcome, &row.reason))
                .or_default()
                .push(&row.name);
        }
        let late = groups.remove(&(JOINED_LATE, ""));
        let mut lines = Vec::new();
        for ((outcome, reason), names) in groups {
            let why = if reason.is_empty() {
                outcome.to_owned()
            } else {
                format!("{outcome}, {reason}")
            };
            lines.push(printable(&format!("Not done ({why}): {}", names.join(", "))));
        }
        lines.extend(self.describe_cordoned());
        lines.extend(
            late.map(|names| printable(&format!("Joined too late for this rollout: {}", names.join(", ")))),
        );
        lines.extend(self.describe_unlisted().filter(|_| self.counts.gone > 0));
        lines
    }

    /// A line that names the members that are cordoned, if there are any.
    pub(crate) fn describe_cordoned(&self) -> Option<String> {
        let cordoned = self
            .nodes
            .iter()
            .filter(|row| row.cordoned == Some(true) && row.outcome != JOINED_LATE);
        let names: Vec<&str> = cordoned.map(|row| row.name.as_str()).collect();
        (!names.is_empty()).then(|| printable(&format!("Still cordoned: {}", names.join(", "))))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::args::selectors;
    use crate::connection::api::typed;
    use crate::testing::golden;

    fn at(minute: u8) -> String {
        format!("2026-01-02T10:{minute:02}:00Z")
    }

    fn node(name: &str, minute: u8, is_cordoned: bool) -> Node {
        let metadata = json!({"name": name, "labels": {"pool": "old"}, "creationTimestamp": at(minute)});
        typed(json!({"metadata": metadata, "spec": {"unschedulable": is_cordoned}})).unwrap()
    }

    fn rollout(is_continuous: bool, status: &Value) -> NodeRollout {
        let selector = selectors::nodes_by_labels("pool=old").unwrap();
        typed(json!({
            "metadata": {"name": "kernel", "creationTimestamp": at(1)},
            "spec": {"nodeSelector": selector, "continuous": is_continuous, "action": {"reboot": {}}},
            "status": status,
        }))
        .unwrap()
    }

    #[test]
    fn every_node_has_a_row_and_the_loose_ends_are_named() {
        let runs = |boot: &str, kernel: &str| json!({"bootID": boot, "kubeletVersion": "v1.34.3", "kernelVersion": kernel});
        let (before, after) = (runs("0aa1b2c3-d4e5", "6.1.0"), runs("9ff8e7d6-c5b4", "6.12.0"));
        let rollout = rollout(
            false,
            &json!({
                "counts": {"total": 9, "done": 2, "active": 1, "failed": 1, "pending": 2, "skipped": 1, "gone": 2},
                "outcomes": [
                    {"outcome": "Skipped", "names": ["n3"]}, {"outcome": "Pending", "names": ["n{7,8}"]},
                    {"outcome": "Done", "names": ["n{1,2}"]},
                ],
                "finishedNodes": [
                    {
                        "name": "n2", "outcome": "Done", "startTime": at(2), "drainEndTime": at(3), "actionStartTime": at(4),
                        "actionEndTime": at(6), "actionResult": "Succeeded", "before": before, "after": after,
                    },
                    {"name": "n3", "outcome": "Skipped", "reason": "DrainTimeout", "startTime": at(7), "before": before},
                    {"name": "n4", "outcome": "Gone", "reason": "NodeDeleted", "startTime": at(8), "replacement": "new"},
                ],
                "nodes": [
                    {
                        "name": "n5", "phase": "Failed", "reason": "ActionTimeout", "startTime": at(10), "drainEndTime": at(11),
                        "actionStartTime": at(11), "actionEndTime": at(41), "actionResult": "TimedOut", "before": before, "after": before,
                    },
                    {"name": "n6", "phase": "Acting", "reason": "Action", "startTime": at(42), "drainEndTime": at(43), "before": before},
                ],
            }),
        );
        let mut nodes =
            Vec::from([1, 2, 3, 5, 6, 7, 8].map(|n| node(&format!("n{n}"), 0, [2, 5, 6].contains(&n))));
        nodes.push(node("new", 9, false));
        let record = RolloutRecord::of(&rollout, &nodes);
        let text = [
            record.table(false),
            record.table(true),
            record.loose_ends().join("\n") + "\n",
            record.names(),
        ];
        golden::check("rollout/nodes.txt", &text.join("\n"));
        golden::check(
            "rollout/nodes.json",
            &(serde_json::to_string_pretty(&record).unwrap() + "\n"),
        );
    }

    #[test]
    fn a_continuous_rollout_shows_the_latest_outcome_of_a_node_and_has_no_late_nodes() {
        let finished = |name: &str, outcome: &str| json!({"name": name, "outcome": outcome});
        let rollout = rollout(
            true,
            &json!({
                "outcomes": [{"outcome": "Pending", "names": ["{a,c}"]}],
                "finishedNodes": [finished("a", "Done"), finished("b", "Done"), finished("c", "Gone")],
                "nodes": [{"name": "b", "phase": "Draining"}],
            }),
        );
        let record = RolloutRecord::of(&rollout, &[node("c", 9, false)]);
        let rows: Vec<_> = record
            .nodes
            .iter()
            .map(|row| format!("{}={}", row.name, row.outcome))
            .collect();
        assert_eq!(rows, ["a=Pending", "b=Draining", "c=Gone", "c=Pending"]);
    }
}
