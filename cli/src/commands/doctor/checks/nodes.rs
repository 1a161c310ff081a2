//! Reports the nodes that a NodeMaintenance keeps out of service, and checks that Drydock can cordon nodes and return them.
//!
//! The bridge is Drydock's admission webhook on evictions.

use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_analysis::missing_nodes::MissingNodes;
use drydock_analysis::restored::is_restored;
use drydock_client::nodemaintenance::{
    DRAIN_TAINT, DRAIN_TAINT_EFFECT, HELD_LABEL, NodeMaintenance, RESTORED, Stage,
};
use drydock_client::noderollout::NodeRollout;
use drydock_drain::maintenance::node_record::is_under_maintenance;
use drydock_drain::maintenance::node_release::{Mark, release};
use drydock_drain::pods::pod_fields;
use drydock_drain::rollout::is_complete;
use drydock_drain::surge;
use drydock_drain::text::hints::hint;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

use super::{Check, Facts, Finding, Fix};

const CHECK: Check = Check("Nodes");

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let mut findings = nodes_under_maintenance(facts);
    match &facts.maintenances {
        Ok(maintenances) => {
            findings.extend(maintenances.iter().filter_map(restored));
            let nodes = facts.nodes.as_deref().unwrap_or_default();
            let missing = maintenances
                .iter()
                .filter_map(|one| MissingNodes::among(one, nodes));
            findings.extend(missing.map(|one| CHECK.warning(one.message, Fix::new(one.advice, one.command))));
        }
        Err(error) if findings.is_empty() => {
            findings.push(
                CHECK
                    .unread(
                        "No node is marked as under maintenance, but maintenances cannot be listed",
                        error,
                    )
                    .follows_outage(!error.is_forbidden()),
            );
        }
        Err(error) => findings.push(
            CHECK
                .unread("Maintenances", error)
                .follows_outage(!error.is_forbidden()),
        ),
    }
    match &facts.rollouts {
        Ok(rollouts) => findings.extend(rollouts.iter().filter_map(restored_rollout)),
        // A failure to list the NodeMaintenances too is reported above.
        Err(_) if facts.maintenances.is_err() => {}
        Err(error) => findings.push(CHECK.unread("Rollouts", error)),
    }
    if findings.is_empty() {
        findings.push(CHECK.ok("No node is under maintenance."));
    }
    findings.extend(denied_cordon(facts));
    findings
}

/// Chooses a node for the dry run of a cordon: the first that is not under maintenance. Returns its name, and a merge patch that
/// labels, taints and cordons the node as a NodeMaintenance would.
pub(crate) fn cordon_probe(nodes: &[Node]) -> Option<(&str, Value)> {
    let node = nodes.iter().find(|node| !is_under_maintenance(node))?;
    let others = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let taints: Value = others
        .filter(|taint| taint.key != DRAIN_TAINT)
        .map(|taint| json!(taint))
        .chain([json!({"key": DRAIN_TAINT, "effect": DRAIN_TAINT_EFFECT})])
        .collect();
    let patch = json!({"metadata": {"labels": {HELD_LABEL: "true"}}, "spec": {"unschedulable": true, "taints": taints}});
    Some((node.metadata.name.as_deref()?, patch))
}

/// Reports that the dry run of a cordon was denied. This is only a warning: the bridge works without maintenances, and the
/// admission policy may exempt the controller but not this user.
pub(super) fn denied_cordon(facts: &Facts) -> Option<Finding> {
    let denial = facts.cordon_denial.as_ref()?;
    Some(CHECK.warning(
        format!("A maintenance may be unable to cordon nodes. An admission policy rejected its label and taint in a \
            dry run with your credentials: {denial}"),
        Fix::advice(
            "Exempt the service account drydock-controller from that policy. Otherwise only the bridge works, as on \
             AKS Automatic: see docs/install/helm.md#managed-clusters.",
        ),
    ))
}

pub(super) fn nodes_under_maintenance(facts: &Facts) -> Vec<Finding> {
    let nodes = match &facts.nodes {
        Ok(nodes) => nodes,
        Err(error) => return vec![CHECK.unread("Nodes under maintenance", error)],
    };
    let is_down = facts.api.as_ref().is_err_and(|error| !error.is_forbidden())
        || matches!(facts.controller, ControllerLiveness::Down(_));
    let mut findings: Vec<_> = facts
        .detached
        .iter()
        .filter(|_| is_down)
        .filter_map(left_detached)
        .collect();
    for node in nodes {
        let Some(record) = release(node, Mark::Keep) else {
            continue;
        };
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let headline = format!(
            "{name} is under a maintenance ({})",
            record.maintenances.join(", ")
        );
        let is_recorded = |one: &NodeMaintenance| {
            one.metadata
                .name
                .iter()
                .any(|name| record.maintenances.contains(name))
        };
        let command = format!("kubectl drydock release {name}");
        findings.push(match &facts.maintenances {
            _ if is_down => CHECK.warning(
                format!("{headline}, and Drydock cannot return the node to service now."),
                Fix::new(
                    "If you or Drydock's pods need the node, and nobody works on it, release the node (undo: kubectl \
                     cordon):",
                    format!("{command} --force"),
                ),
            ),
            Err(error) => CHECK.unread(&headline, error),
            Ok(all) if all.iter().any(is_recorded) => CHECK.ok(format!("{headline}.")),
            Ok(_) => CHECK.warning(
                format!("{headline} that no longer exists."),
                Fix::new(
                    "Unless you will restore that maintenance from a backup, or somebody works on the node, return \
                     the node to service (undo: kubectl cordon):",
                    command,
                ),
            ),
        });
    }
    findings
}

fn left_detached(pod: &Pod) -> Option<Finding> {
    (surge::has_detachment_metadata(&pod.metadata) && pod.metadata.deletion_timestamp.is_none()).then(|| {
        CHECK.warning(
            format!(
                "A surge has detached the pod {} from its ReplicaSet. While Drydock is down, no update of the \
                 workload replaces that pod.",
                pod_fields::full_name(pod)
            ),
            Fix::new(
                "If Drydock stays down, reattach the pod to its ReplicaSet. This command also takes the pod's node \
                 out of any maintenance:",
                format!("kubectl drydock release {} --force", pod_fields::node(pod)),
            ),
        )
    })
}

fn restored(maintenance: &NodeMaintenance) -> Option<Finding> {
    let name = maintenance.metadata.name.as_deref()?;
    let (text, command) = hint(RESTORED, name)?;
    (is_restored(&maintenance.metadata) && maintenance.spec.stage != Stage::Complete).then(|| {
        CHECK.warning(
            format!("The restored maintenance {name} is not confirmed."),
            Fix { text, command },
        )
    })
}

fn restored_rollout(rollout: &NodeRollout) -> Option<Finding> {
    let name = rollout.metadata.name.as_deref()?;
    (is_restored(&rollout.metadata) && !is_complete(rollout)).then(|| {
        CHECK.warning(
            format!("The rollout {name} was restored from a backup, and is not confirmed."),
            Fix::new(
                "Confirm or cancel it:",
                format!("kubectl drydock explain nr/{name}"),
            ),
        )
    })
}
