//! `release`: returns a node to service after its NodeMaintenance has ceased to exist.
//!
//! With `--force`, the maintenance may still exist, and only built-in Kubernetes APIs are needed. The node's "record" is the
//! annotation in which the controller lists the node's maintenances. A detached pod is one that the controller has taken out of
//! its ReplicaSet, so that the replacement starts before the eviction (a surge).

use std::slice::from_ref;

use drydock_analysis::node_state;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_drain::autoscalers::scale_down;
use drydock_drain::maintenance::node_record;
use drydock_drain::maintenance::node_release::{self, Mark, released_from};
use drydock_drain::nodes::node_conditions;
use drydock_drain::pods::{pod_fields, scheduling_gate};
use drydock_drain::rollout::RolloutNodeMetadata;
use drydock_drain::surge::{self, DETACHED_KEY, Detachment};
use drydock_drain::text::hints::BEFORE_RELEASE;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use serde_json::Value;

use crate::args::{ReleaseFlags, node_name};
use crate::cluster::{other_drains, read, working_jobs};
use crate::connection::api::{Session, merged, typed};
use crate::error::Error;
use crate::output::print_step;
use crate::terminal::{note, printable, quoted};

/// How many times a write is tried if it conflicts with other writers.
const MAX_ATTEMPTS: u32 = 10;

pub(super) async fn run(session: &Session, flags: &ReleaseFlags, clock: &dyn Clock) -> Result<(), Error> {
    for name in &flags.nodes {
        let name = node_name(name);
        let released =
            retry_on_conflict(async || Box::pin(release(session, name, flags.force, clock)).await).await;
        if released.is_ok() {
            working_jobs::warn_on(session, name).await;
        }
        // With `--force`, look for detached pods even if the node has no record: a drain by another program leaves no record, but
        // its surges detach pods too.
        let may_have_pods = flags.force && matches!(released, Ok(()) | Err(Error::NotFound(_)));
        match (may_have_pods && reattach_pods(session, name).await?, released) {
            (true, Err(error)) => note(&format!("Warning: {error}")),
            (_, released) => released?,
        }
    }
    Ok(())
}

/// Retries `step` after a conflict, since kubelets and controllers write nodes and pods all the time.
async fn retry_on_conflict<T>(step: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    for _ in 1..MAX_ATTEMPTS {
        match step().await {
            Err(Error::Conflict(_)) => {}
            result => return result,
        }
    }
    step().await
}

/// Reattaches the node's detached pods to their ReplicaSets, and returns whether any was reattached.
///
/// While Drydock is down, a detached pod would survive every update of its Deployment. A running controller reattaches pods
/// itself, so a failure is only a warning.
///
/// Expect a failure under the role `drydock-node-admin`, which may not patch pods: that permission would let its holder change
/// any pod's image, and so act as any service account.
async fn reattach_pods(session: &Session, node: &str) -> Result<bool, Error> {
    let query = ListParams::default()
        .labels(DETACHED_KEY)
        .fields(&format!("spec.nodeName={node}"));
    let warn = |error: Error| {
        note(&printable(&format!(
            "Warning: the node's detached pods cannot be listed: {error}"
        )));
    };
    let mut pods: Vec<Pod> = session.list(None, &query).await.map_err(warn).unwrap_or_default();
    pods.retain(|pod| {
        surge::has_detachment_metadata(&pod.metadata) && pod.metadata.deletion_timestamp.is_none()
    });
    let mut has_reattached = false;
    for pod in &pods {
        let name = printable(&pod_fields::full_name(pod));
        match retry_on_conflict(async || reattach(session, pod).await).await {
            Ok(()) => {
                has_reattached = true;
                print_step(&format!("pod {name} reattached to its ReplicaSet\n"))?;
            }
            Err(Error::NotFound(_)) => {}
            Err(error) => {
                note(&printable(&format!(
                    "Warning: pod {name} stays detached until the controller runs: {error}"
                )));
                if let Ok(patch) = reattachment(session, pod).await {
                    note(&format!(
                        "Anyone who may patch pods in that namespace (for example, with the role edit) can reattach the pod:\n  {}",
                        session
                            .same_cluster()
                            .for_another_user()
                            .command(&patch_command(pod, patch))
                    ));
                }
            }
        }
    }
    Ok(has_reattached)
}

async fn reattach(session: &Session, listed: &Pod) -> Result<(), Error> {
    let namespace = Some(pod_fields::namespace(listed));
    let pod: Pod = session.get(namespace, pod_fields::name(listed)).await?;
    session
        .patch_object(&pod, &reattachment(session, &pod).await?)
        .await
}

async fn reattachment(session: &Session, pod: &Pod) -> Result<Value, Error> {
    let namespace = Some(pod_fields::namespace(pod));
    let former: Option<ReplicaSet> = match Detachment::of(&pod.metadata) {
        Some(detachment) => session.find(namespace, &detachment.replica_set).await?,
        None => None,
    };
    Ok(surge::reattach(
        &pod.metadata,
        former.as_ref().map(|set| &set.metadata),
    ))
}

/// The `kubectl patch` command for this patch. The user runs it later, so the resourceVersion is dropped and only the UID remains
/// as a precondition.
fn patch_command(pod: &Pod, mut patch: Value) -> String {
    if let Some(Value::Object(metadata)) = patch.get_mut("metadata") {
        metadata.remove("resourceVersion");
    }
    format!(
        "kubectl patch pod {} -n {} -p {}",
        quoted(pod_fields::name(pod)),
        quoted(pod_fields::namespace(pod)),
        quoted(&patch.to_string())
    )
}

async fn release(session: &Session, name: &str, is_forced: bool, clock: &dyn Clock) -> Result<(), Error> {
    let node = read::node(session, name).await?;
    let uncordon = session.for_same_cluster(&format!("kubectl uncordon {name}"));
    let Some(release) = node_release::release(&node, if is_forced { Mark::Set } else { Mark::Keep }) else {
        if is_forced && let Some(patch) = rollout_metadata_removal(&node) {
            session.patch::<Node>(name, &patch).await?;
            other_drains::warn(session, from_ref(&node), clock).await;
            return print_step(&format!(
                "node/{name} untainted; an unfinished rollout will still drain it\n"
            ));
        }
        let drain = other_drains::report_under_way(session, from_ref(&node), clock).await;
        if is_forced && released_from(&node).next().is_some() {
            remove_gates(session, name).await;
            if drain.is_none() {
                return print_step(&format!("node/{name} is released already\n"));
            }
        }
        let advice = drain.unwrap_or_else(|| format!("If it was cordoned by hand: {uncordon}"));
        return Err(Error::NotFound(format!(
            "no maintenance is recorded on node {name}, so there is nothing to release. {advice}"
        )));
    };
    let mut patch = with_removal(&node, release.patch, scale_down::removal)?;
    if is_forced {
        patch = with_removal(&node, patch, rollout_metadata_removal)?;
    } else {
        ensure_vanished(session, &node, &release.maintenances).await?;
    }
    session.patch::<Node>(name, &patch).await?;
    other_drains::warn(session, from_ref(&node), clock).await;
    if let Some(removal) = node_conditions::removal(&node)
        && let Err(error) = session.patch_status::<Node>(name, &removal).await
    {
        note(&printable(&format!(
            "Warning: the node keeps its maintenance conditions until the controller removes them: {error}"
        )));
    }
    if node_record::uses_gate(&node) {
        remove_gates(session, name).await;
    }
    let is_cordoned = node_state::is_cordoned(&node);
    let outcome = match (release.uncordons, is_cordoned) {
        (true, _) => " and uncordoned".to_owned(),
        (false, true) => format!("; it stays cordoned. To change that: {uncordon}"),
        (false, false) => String::new(),
    };
    if release.maintenances.is_empty() {
        note(
            "The node had no readable record of its maintenances, so a maintenance that selects the node can cordon and drain it again.",
        );
        return print_step(&format!("node/{name} released{outcome}\n"));
    }
    print_step(&format!(
        "node/{name} released from {}{outcome}\n",
        printable(&release.maintenances.join(", "))
    ))?;
    if is_forced {
        let names: Vec<String> = release.maintenances.iter().map(|name| quoted(name)).collect();
        let complete = printable(&format!("kubectl drydock complete {}", names.join(" ")));
        note(&format!(
            "The maintenance continues for its other nodes. To end it once Drydock is available:\n  {}",
            session.for_same_cluster(&complete)
        ));
    }
    Ok(())
}

/// Deletes the DaemonSet pods that Drydock's scheduling gate keeps off this node, so that their DaemonSets recreate them without
/// the gate.
///
/// The pods are deleted instead of patched, because the role `drydock-node-admin` may not patch pods. A running controller
/// removes the gates itself, so a failure is only a warning.
async fn remove_gates(session: &Session, node: &str) {
    let removed = async {
        let pods: Vec<Pod> = session
            .list(None, &ListParams::default().fields(scheduling_gate::UNBOUND))
            .await?;
        let mut result = Ok(());
        for pod in pods.iter().filter(|pod| scheduling_gate::keeps_off(pod, node)) {
            match session.delete(pod).await {
                Ok(()) | Err(Error::NotFound(_) | Error::Conflict(_)) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    };
    if let Err(error) = removed.await {
        note(&printable(&format!(
            "Warning: DaemonSet pods of the node keep their scheduling gate until the controller removes the gate, or \
             you repeat this command with --force: {error}"
        )));
    }
}

/// The patch that removes what a NodeRollout puts on its nodes: the taint of a pending node, and the protection from autoscalers.
///
/// The patch keeps the annotations that say which rollouts have finished with the node. Without them, a rollout would run its
/// action on the node again.
fn rollout_metadata_removal(node: &Node) -> Option<Value> {
    let rollout_metadata = RolloutNodeMetadata {
        is_pending: false,
        is_protected: false,
        ..RolloutNodeMetadata::of(node)
    };
    rollout_metadata.patch(node)
}

/// Merges the patch that `removal` returns into `patch`. The two must be sent as one, since each requires the node's current
/// resourceVersion, and both may replace the list of taints.
fn with_removal(node: &Node, mut patch: Value, removal: fn(&Node) -> Option<Value>) -> Result<Value, Error> {
    let released: Node = typed(merged(&typed(node)?, &patch)?)?;
    let removal = removal(&released).unwrap_or_default();
    for pointer in ["/spec", "/metadata/annotations"] {
        if let Some(Value::Object(changes)) = removal.pointer(pointer)
            && let Some(Value::Object(all)) = patch.pointer_mut(pointer)
        {
            all.extend(changes.clone());
        }
    }
    Ok(patch)
}

/// Fails if a maintenance still cordons the node, since the controller would write that maintenance into the node's record again.
/// Also fails if one of the `recorded` maintenances is being deleted, since the controller then releases the node from it anyway.
async fn ensure_vanished(session: &Session, node: &Node, recorded: &[String]) -> Result<(), Error> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let force = session.for_same_cluster(&format!("kubectl drydock release {name} --force"));
    let force = format!("If Drydock is down: {force}\n{BEFORE_RELEASE}");
    let active = read::maintenances_of(session, node).await?;
    let still_cordons = |one: &&NodeMaintenance| !node_state::is_released_from(node, one);
    if let Some(maintenance) = active.iter().find(still_cordons) {
        let maintenance_name = maintenance.metadata.name.as_deref().unwrap_or_default();
        let complete = session.for_same_cluster(&format!("kubectl drydock complete {maintenance_name}"));
        return Err(Error::Refused(format!(
            "node {name} is under the maintenance {maintenance_name}. When the work on all its nodes is done, end it: {complete}\n{force}"
        )));
    }
    for maintenance_name in recorded {
        let found: Option<NodeMaintenance> = session.find(None, maintenance_name).await?;
        if found.is_some_and(|found| found.metadata.deletion_timestamp.is_some()) {
            return Err(Error::Refused(format!(
                "the maintenance {maintenance_name} of node {name} is being deleted, and will return the node to service\n{force}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::{DRAIN_TAINT, STATUS_ANNOTATION};
    use drydock_client::noderollout::{FINISHED_ANNOTATION_PREFIX, PENDING_TAINT};
    use serde_json::json;

    use super::*;

    #[test]
    fn the_command_for_somebody_else_applies_to_this_pod_however_it_changes() {
        let metadata = json!({"name": "web", "namespace": "shop", "uid": "u", "resourceVersion": "7"});
        let pod: Pod = typed(json!({"metadata": metadata})).unwrap();
        let command = patch_command(&pod, surge::reattach(&pod.metadata, None));
        assert!(
            command.starts_with("kubectl patch pod web -n shop -p '{")
                && command.contains(r#""uid":"u""#)
                && !command.contains("resourceVersion"),
            "{command}"
        );
    }

    #[test]
    fn a_forced_release_leaves_only_foreign_taints_and_keeps_what_rollouts_have_finished() {
        for (before, after) in [
            (vec![DRAIN_TAINT, PENDING_TAINT, "gpu"], vec!["gpu"]),
            (vec![PENDING_TAINT, DRAIN_TAINT], vec![]),
            (vec![PENDING_TAINT], vec![]),
            (vec!["gpu", DRAIN_TAINT], vec!["gpu"]),
        ] {
            let taints = before
                .iter()
                .map(|key| json!({"key": key, "effect": "NoSchedule"}));
            let finished = format!("{FINISHED_ANNOTATION_PREFIX}u1");
            let object = json!({
                "metadata": {"annotations": {STATUS_ANNOTATION: r#"{"wasUnschedulable":false}"#, finished: "Done"}},
                "spec": {"unschedulable": true, "taints": taints.collect::<Value>()},
            });
            let unprotected: Node = typed(&object).unwrap();
            let protected = RolloutNodeMetadata {
                is_protected: true,
                ..RolloutNodeMetadata::of(&unprotected)
            };
            let object = merged(&object, &protected.patch(&unprotected).unwrap()).unwrap();
            let drained = scale_down::ScaleDownProtector::Maintenance.changes(&typed(&object).unwrap(), true);
            let object = merged(&object, &json!({"metadata": {"annotations": drained}})).unwrap();
            let node: Node = typed(&object).unwrap();
            let release = node_release::release(&node, Mark::Set).unwrap();
            let patch = with_removal(&node, release.patch, scale_down::removal).unwrap();
            let patch = with_removal(&node, patch, rollout_metadata_removal).unwrap();
            let released: Node = typed(merged(&object, &patch).unwrap()).unwrap();
            assert!(!node_state::is_cordoned(&released) && RolloutNodeMetadata::is_done(&released, "u1"));
            let mut keys = released.metadata.annotations.iter().flatten();
            assert!(!keys.any(|(key, _)| scale_down::is_read(key)));
            let taints = released.spec.unwrap().taints.unwrap_or_default();
            assert_eq!(taints.iter().map(|taint| &taint.key).collect::<Vec<_>>(), after);
        }
    }

    #[tokio::test]
    async fn the_commands_of_a_rejected_release_reach_the_same_cluster() {
        let spec =
            json!({"stage": "Drain", "nodeSelector": crate::args::selectors::nodes_by_name(vec!["a"])});
        let session = crate::testing::mock::session(move |path| match path {
            "/api/v1/nodes/a" => (200, json!({"metadata": {"name": "a"}})),
            _ => (200, json!({"items": [{"metadata": {"name": "m"}, "spec": spec}]})),
        })
        .in_context("prod");
        let error = release(&session, "a", false, &drydock_machinery::clock::SystemClock).await;
        let error = error.unwrap_err().to_string();
        assert!(error.ends_with("kubectl --context=prod uncordon a"), "{error}");
        let node = read::node(&session, "a").await.unwrap();
        let error = ensure_vanished(&session, &node, &[])
            .await
            .unwrap_err()
            .to_string();
        for command in ["complete m --context=prod", "release a --force --context=prod"] {
            assert!(error.contains(command), "{error}");
        }
    }
}
