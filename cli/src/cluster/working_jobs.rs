//! Warns that a node returns to service while the Job of a NodeRollout, or the command of `rollout start --exec`, still works
//! on it.
//!
//! The controller deletes such a Job only if no pod of it is working. This module reads pods, because the roles for people do not
//! cover Jobs.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{JOB_ANNOTATION, NAME_LABEL, UID_LABEL};
use drydock_drain::pods::pod_fields;
use drydock_drain::rollout::{ExecState, PodProgress};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;

use super::read;
use crate::connection::api::Session;
use crate::connection::concurrent::try_flat;
use crate::error::Error;
use crate::terminal::{note, printable};

/// Warns of the working Jobs and commands on the nodes of these maintenances.
pub(crate) async fn warn_for(session: &Session, maintenances: &[NodeMaintenance]) {
    print(Ok(maintenances.iter().filter_map(running_command).collect()));
    let with_job = maintenances.iter();
    let with_job = with_job.filter(|one| one.annotations().contains_key(JOB_ANNOTATION));
    let found = async {
        let nodes = try_flat(with_job, |one| read::selected_nodes(session, one)).await?;
        warnings(
            session,
            &nodes.into_iter().map(|node| node.name_any()).collect(),
            is_working,
        )
        .await
    };
    print(found.await);
}

/// Warns of the unfinished Jobs on this node. `release` is meant for when the controller is down, so it includes the pods that are
/// not working yet.
pub(crate) async fn warn_on(session: &Session, node: &str) {
    print(warnings(session, &BTreeSet::from([node.to_owned()]), is_unfinished).await);
}

fn running_command(maintenance: &NodeMaintenance) -> Option<String> {
    let rollout = maintenance.labels().get(NAME_LABEL)?;
    (ExecState::of(maintenance) == ExecState::Running).then(|| {
        format!(
            "the command of the rollout {rollout} may still be working on the node of maintenance {}, and may reboot the node \
             or restart its services. Returning the node to service does not stop the command, and does not make the node done.",
            maintenance.name_any()
        )
    })
}

fn is_unfinished(pod: &Pod) -> bool {
    is_working(pod) || !pod_fields::is_terminal(pod)
}

fn is_working(pod: &Pod) -> bool {
    PodProgress::of_pod(pod) == PodProgress::Working
}

/// A failed read is only a warning too, because it must not keep a node from returning to service.
fn print(warnings: Result<Vec<String>, Error>) {
    let unknown = |error| {
        vec![format!(
            "it is unknown whether a rollout's Job still runs: {error}"
        )]
    };
    for warning in warnings.unwrap_or_else(unknown) {
        note(&printable(&format!("Warning: {warning}")));
    }
}

async fn warnings(
    session: &Session,
    nodes: &BTreeSet<String>,
    is_worth_warning: fn(&Pod) -> bool,
) -> Result<Vec<String>, Error> {
    if nodes.is_empty() {
        return Ok(Vec::new());
    }
    let mut pods: Vec<Pod> = session
        .list(None, &ListParams::default().labels(UID_LABEL))
        .await?;
    pods.retain(|pod| nodes.contains(pod_fields::node(pod)) && is_worth_warning(pod));
    let warning = |pod: &Pod| {
        let (state, advice) = if is_working(pod) {
            (
                "is still working",
                "Returning the node to service does not stop the pod.",
            )
        } else {
            (
                "can still start",
                "If Drydock's controller is down, delete the pod's Job.",
            )
        };
        format!(
            "pod {} of the rollout {} {state} on node {}, and may reboot the node or restart its services. {advice}",
            pod_fields::full_name(pod),
            pod_fields::label(pod, NAME_LABEL).unwrap_or_default(),
            pod_fields::node(pod)
        )
    };
    Ok(pods.iter().map(warning).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_command_without_an_exit_code_is_worth_a_warning() {
        use drydock_client::noderollout::{EXEC_ANNOTATION, FAILED_ANNOTATION};

        for (annotations, warns) in [
            (json!({}), false),
            (json!({EXEC_ANNOTATION: "started 1"}), true),
            (json!({EXEC_ANNOTATION: "succeeded"}), false),
            (
                json!({EXEC_ANNOTATION: "started 1", FAILED_ANNOTATION: "exit 1"}),
                false,
            ),
        ] {
            let metadata = json!({"name": "m", "labels": {NAME_LABEL: "r"}, "annotations": annotations});
            let maintenance = crate::connection::api::typed(json!({"metadata": metadata})).unwrap();
            assert_eq!(running_command(&maintenance).is_some(), warns, "{annotations}");
        }
    }

    #[tokio::test]
    async fn only_the_unfinished_pods_of_a_returned_node_are_named() {
        let session = crate::testing::mock::session(|_| {
            let pods = [
                ("working", "a", "Running"),
                ("pulling", "a", "Pending"),
                ("done", "a", "Succeeded"),
                ("other", "b", "Running"),
            ];
            let pods = pods.map(|(name, node, phase)| {
                json!({"metadata": {"name": name, "namespace": "ops"}, "spec": {"nodeName": node, "containers": []}, "status": {"phase": phase}})
            });
            (200, json!({"items": pods}))
        });
        for (filter, expected) in [
            (is_working as fn(&Pod) -> bool, &["ops/working"][..]),
            (is_unfinished, &["ops/working", "ops/pulling"]),
        ] {
            let found = warnings(&session, &BTreeSet::from(["a".to_owned()]), filter)
                .await
                .unwrap();
            let named: Vec<_> = found.iter().filter_map(|one| one.split(' ').nth(1)).collect();
            assert_eq!(named, expected);
        }
    }
}
