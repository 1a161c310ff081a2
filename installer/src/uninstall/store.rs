//! Ends what is in progress in Drydock's store, which outlives an uninstall on its volume.

use drydock_client::evictionrequest::{self, EvictionRequest};
use drydock_client::nodemaintenance::{self, COMPLETION_FINALIZER, NodeMaintenance, Stage};
use drydock_client::noderollout::{self, JOB_ANNOTATION, NodeRollout, REBOOT_ANNOTATION};
use drydock_drain::rollout::{entries, is_complete};
use jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{ObjectMeta, Patch};
use serde_json::json;

use super::decide::Activity;
use super::steps::for_each;
use crate::Error;
use crate::host::{self, Host};

async fn active_maintenances(host: &Host) -> Result<Vec<NodeMaintenance>, Error> {
    host::list(&host.all(), |maintenance: NodeMaintenance| {
        let is_active = !matches!(maintenance.spec.stage, Stage::Idle | Stage::Complete)
            || maintenance
                .finalizers()
                .iter()
                .any(|name| name == COMPLETION_FINALIZER);
        is_active.then_some(maintenance)
    })
    .await
}

async fn unfinished_rollouts(host: &Host) -> Result<Vec<NodeRollout>, Error> {
    let unfinished = |rollout: NodeRollout| {
        let is_held = rollout
            .finalizers()
            .iter()
            .any(|name| name == noderollout::FINALIZER);
        (is_held || !is_complete(&rollout)).then_some(rollout)
    };
    host::list(&host.all(), unfinished).await
}

/// Whether a rollout's Job or reboot may be under way on the maintenance's node. A canceled rollout withdraws its reboot request,
/// but keeps the node in the phase Acting while the node may be shutting down.
fn is_acting(maintenance: &NodeMaintenance, rollouts: &[NodeRollout]) -> bool {
    let mut keys = [JOB_ANNOTATION, REBOOT_ANNOTATION].into_iter();
    let rebooting = rollouts.iter().filter(|one| one.spec.action.reboot.is_some());
    let mut entries = rebooting.flat_map(entries);
    keys.any(|key| maintenance.annotations().contains_key(key))
        || entries.any(|entry| {
            entry.phase == noderollout::Phase::Acting && entry.maintenance == maintenance.name_any()
        })
}

pub(super) async fn activity(host: &Host) -> Result<Activity, Error> {
    let uncancelable = |request: EvictionRequest| {
        (!request.is_finished() && request.is_cancellation_forbidden()).then(|| {
            format!(
                "{}/{}",
                request.namespace().unwrap_or_default(),
                request.name_any()
            )
        })
    };
    let rollouts = unfinished_rollouts(host).await?;
    let maintenances = active_maintenances(host).await?;
    Ok(Activity {
        rollouts: rollouts.iter().map(ResourceExt::name_any).collect(),
        maintenances: maintenances.iter().map(ResourceExt::name_any).collect(),
        acting: maintenances
            .iter()
            .filter(|maintenance| is_acting(maintenance, &rollouts))
            .map(ResourceExt::name_any)
            .collect(),
        uncancelable: host::list(&host.all(), uncancelable).await?,
    })
}

/// Asks the controller to end these rollouts.
pub(super) async fn cancel(host: &Host, names: &[String]) -> Result<(), Error> {
    let api = host.all::<NodeRollout>();
    for_each(names, async |name| match host::get(&api, name).await? {
        Some(rollout) if rollout.metadata.deletion_timestamp.is_none() => host::delete(&api, &rollout).await,
        _ => Ok(()),
    })
    .await
}

/// Asks the controller to return the nodes of these maintenances.
pub(super) async fn complete(host: &Host, names: &[String]) -> Result<(), Error> {
    for_each(names, async |name| {
        let patch = Patch::Merge(json!({ "spec": { "stage": Stage::Complete.as_str() } }));
        host::patch(&host.all::<NodeMaintenance>(), name, patch).await
    })
    .await
}

/// Deletes the selected rollouts, maintenances and requests that are in progress. No controller may be leading.
pub(super) async fn purge(
    host: &Host,
    now: Timestamp,
    select: impl Fn(&ObjectMeta) -> bool,
) -> Result<(), Error> {
    let mut rollouts = unfinished_rollouts(host).await?;
    rollouts.retain(|rollout| select(&rollout.metadata));
    for_each(&rollouts, async |rollout| {
        let finalizers = rollout.finalizers().iter();
        let others: Vec<_> = finalizers
            .filter(|name| *name != noderollout::FINALIZER)
            .collect();
        host::update(
            &host.all(),
            rollout,
            json!({ "metadata": { "finalizers": others } }),
        )
        .await?;
        host::delete(&host.all(), rollout).await
    })
    .await?;

    let mut maintenances = active_maintenances(host).await?;
    maintenances.retain(|maintenance| select(&maintenance.metadata));
    for_each(&maintenances, async |maintenance| {
        let others: Vec<_> = maintenance
            .finalizers()
            .iter()
            .filter(|name| *name != COMPLETION_FINALIZER)
            .collect();
        let fields =
            json!({ "metadata": { "finalizers": others }, "spec": { "stage": Stage::Complete.as_str() } });
        host::update(&host.all(), maintenance, fields).await?;
        host::delete(&host.all(), maintenance).await
    })
    .await?;

    let unfinished =
        |request: EvictionRequest| (!request.is_finished() && select(&request.metadata)).then_some(request);
    for_each(&host::list(&host.all(), unfinished).await?, async |request| {
        let api = host.of(request);
        if !request.is_cancellation_forbidden() && request.finalizers().is_empty() {
            return host::delete(&api, request).await;
        }
        // It cannot be deleted, so it waits for confirmation as after a restore.
        let patch = json!({ "metadata": { "annotations": { evictionrequest::RESTORED_ANNOTATION: now.to_string() } } });
        host::patch(&api, &request.name_any(), Patch::Merge(patch)).await
    })
    .await
}

/// Whether an object is from before an uninstall and would act without being confirmed.
pub(super) fn is_left_over(metadata: &ObjectMeta, uninstalled: Timestamp) -> bool {
    let restored = [
        nodemaintenance::RESTORED_ANNOTATION,
        evictionrequest::RESTORED_ANNOTATION,
    ];
    metadata
        .creation_timestamp
        .as_ref()
        .is_none_or(|created| created.0 <= uninstalled)
        && !metadata
            .annotations
            .iter()
            .flatten()
            .any(|(key, _)| restored.contains(&key.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_restored_objects_survive_a_reinstall() {
        let check = |created: &str, annotation: &str| {
            let metadata = json!({ "creationTimestamp": created, "annotations": { annotation: "" } });
            is_left_over(
                &serde_json::from_value(metadata).unwrap(),
                "2030-01-02T00:00:00Z".parse().unwrap(),
            )
        };
        assert!(check("2030-01-01T00:00:00Z", "other"));
        assert!(!check("2030-01-03T00:00:00Z", "other"));
        assert!(!check(
            "2030-01-01T00:00:00Z",
            nodemaintenance::RESTORED_ANNOTATION
        ));
    }

    #[test]
    fn a_node_whose_reboot_request_is_withdrawn_may_still_be_shutting_down() {
        let maintenance = serde_json::from_value(json!({"metadata": {"name": "m"}, "spec": {}})).unwrap();
        for (action, phase, expected) in [
            ("reboot", "Acting", true),
            ("reboot", "Failed", false),
            ("external", "Acting", false),
        ] {
            let entry = json!({"name": "n1", "phase": phase, "maintenance": "m"});
            let rollout = json!({"spec": {"action": {action: {}}}, "status": {"nodes": [entry]}});
            let rollouts = [serde_json::from_value(rollout).unwrap()];
            assert_eq!(is_acting(&maintenance, &rollouts), expected, "{action} {phase}");
        }
    }
}
