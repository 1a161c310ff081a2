//! Executes the rollout planner's result for one round (one reconcile of all rollouts).
//!
//! For each rollout it writes the status first, and then what follows from that status, such as maintenances, Jobs and reboot
//! requests. Finally it patches the metadata of nodes.

use std::collections::HashMap;

use drydock_client::metadata::Lean;
use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED_ANNOTATION, WAS_RESTORED_ANNOTATION};
use drydock_client::noderollout::NodeRollout;
use drydock_connect::objects::Api;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams, PostParams, Preconditions};
use serde_json::{Value, json};

use super::children::name_of;
use super::metrics::RolloutMetrics;
use super::model::{Plan, RolloutPlan, Write};
use crate::cache::context::Context;
use crate::controllers::jobs;
use crate::runtime::api::{self, Error, merge_patch, merge_patch_status, status_patch};
use crate::runtime::events::object_reference;

/// How many writes are sent at a time.
const CONCURRENCY: usize = 16;
/// The most nodes that one round patches, so that tainting the many waiting nodes of a large rollout does not delay the nodes
/// that are already in progress.
const MAX_NODE_PATCHES: usize = 256;

/// The outcome of a round's writes.
#[derive(Debug, Default)]
pub(super) struct WriteResults {
    /// By the name of a maintenance or Job: why the server rejected its creation.
    pub(super) rejections: HashMap<String, String>,
    /// By node name: the resource version that a successful patch replaced. Patching that version again would only conflict.
    pub(super) patched: HashMap<String, Option<String>>,
    /// Whether a write had a conflict, found its object missing, or was left for the next round.
    pub(super) is_unfinished: bool,
    /// Whether a write failed for another reason.
    pub(super) has_failed: bool,
}

impl WriteResults {
    fn record_error(&mut self, error: &Error, what: &str, name: &str) {
        if error.is_conflict() || error.is_not_found() {
            self.is_unfinished = true;
        } else {
            tracing::warn!(%error, cause = error.cause(), name, "cannot write {what}");
            self.has_failed = true;
        }
    }
}

/// Executes the plan. `patched` is the last round's `WriteResults::patched`.
pub(super) async fn execute(
    context: &Context,
    plan: Plan<'_>,
    patched: &HashMap<String, Option<String>>,
) -> WriteResults {
    let mut executed = WriteResults::default();
    for rollout in plan.rollouts {
        execute_rollout(context, rollout, &mut executed).await;
    }
    for (namespace, name) in plan.orphaned_jobs {
        tracing::info!(
            namespace,
            job = name,
            "withdrawing a Job that no rollout supervises"
        );
        if let Err(error) = jobs::delete(&context.clients.host, namespace, name).await {
            executed.record_error(&error, "a Job that no rollout supervises", name);
        }
    }
    let is_patched = |node: &Node| patched.get(name_of(node)) == Some(&node.metadata.resource_version);
    let (done, mut due): (Vec<_>, Vec<_>) = plan.nodes.into_iter().partition(|(node, _)| is_patched(node));
    executed.is_unfinished |= due.len() > MAX_NODE_PATCHES;
    due.truncate(MAX_NODE_PATCHES);
    let nodes: Api<Node> = Api::all(context.clients.host.clone());
    let calls: Vec<_> = due
        .iter()
        .map(|(node, patch)| patch_node(&nodes, node, patch))
        .collect();
    let results: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    let results = results.into_iter().chain(done.iter().map(|_| Ok(())));
    for ((node, _), result) in due.iter().chain(&done).zip(results) {
        let (name, version) = (name_of(*node), &node.metadata.resource_version);
        match result {
            Ok(()) => drop(executed.patched.insert(name.to_owned(), version.clone())),
            Err(error) => {
                executed.record_error(&error, "the labels and annotations of rollouts on a node", name);
            }
        }
    }
    executed
}

async fn patch_node(nodes: &Api<Node>, node: &Node, patch: &Value) -> Result<(), Error> {
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    api::write(nodes, nodes.patch_metadata(name_of(node), &params, &patch))
        .await
        .map(drop)
}

async fn execute_rollout(context: &Context, plan: RolloutPlan<'_>, executed: &mut WriteResults) {
    let rollout = plan.rollout;
    let version = rollout.metadata.resource_version.as_deref();
    let patch = plan
        .status
        .and_then(|status| status_patch(version, rollout.status.as_ref(), &status));
    if let Some(patch) = patch {
        let rollouts: Api<Lean<NodeRollout>> = Api::all(context.clients.drydock.clone());
        let written = merge_patch_status(&rollouts, name_of(rollout), &patch).await;
        context.report_status_write(rollout, &written);
        if let Err(error) = written {
            return executed.record_error(&error, "the status of a rollout", name_of(rollout));
        }
    }
    for event in plan.events {
        tracing::info!(
            rollout = name_of(rollout),
            reason = event.reason,
            "{}",
            event.note
        );
        context.events.publish(&object_reference(rollout), event);
    }
    for result in &plan.results {
        context.metrics.of::<RolloutMetrics>().count_result(result);
    }
    let calls: Vec<_> = plan
        .writes
        .iter()
        .map(|one| Box::pin(write(context, rollout, one)))
        .collect();
    let results: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    for (write, result) in plan.writes.iter().zip(results) {
        let Err(error) = result else { continue };
        let created = match write {
            Write::CreateMaintenance(child) => Some(name_of(&**child)),
            Write::CreateJob(job) => Some(name_of(&**job)),
            _ => None,
        };
        let is_rejected = error.status().is_some_and(|status| status.code != 409);
        if let Some(name) = created.filter(|_| is_rejected) {
            executed.rejections.insert(name.to_owned(), error.to_string());
        }
        executed.record_error(&error, "an object of a rollout", name_of(rollout));
    }
}

async fn write(context: &Context, rollout: &NodeRollout, write: &Write) -> Result<(), Error> {
    let clients = &context.clients;
    let maintenances: Api<NodeMaintenance> = Api::all(clients.drydock.clone());
    match write {
        Write::Finalizers(finalizers) => {
            let rollouts: Api<Lean<NodeRollout>> = Api::all(clients.drydock.clone());
            let version = &rollout.metadata.resource_version;
            let patch = json!({"metadata": {"resourceVersion": version, "finalizers": finalizers}});
            merge_patch(&rollouts, name_of(rollout), &patch).await.map(drop)
        }
        Write::MarkRestored(time) => {
            let rollouts: Api<Lean<NodeRollout>> = Api::all(clients.drydock.clone());
            let (version, time) = (&rollout.metadata.resource_version, time.to_string());
            let annotations = json!({RESTORED_ANNOTATION: time, WAS_RESTORED_ANNOTATION: time});
            let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
            merge_patch(&rollouts, name_of(rollout), &patch).await.map(drop)
        }
        Write::CreateMaintenance(child) => {
            api::write(&maintenances, maintenances.create(&PostParams::default(), child))
                .await
                .map(drop)
        }
        Write::DeleteMaintenance { name, uid } => {
            let same = Preconditions {
                uid: Some(uid.clone()),
                resource_version: None,
            };
            api::delete(&maintenances, name, same).await
        }
        Write::PatchMaintenance { name, patch } => merge_patch(&maintenances, name, patch).await.map(drop),
        Write::CreateJob(job) => {
            let namespace = job.metadata.namespace.as_deref().unwrap_or_default();
            let jobs: Api<Job> = Api::namespaced(clients.host.clone(), namespace);
            api::write(&jobs, jobs.create(&PostParams::default(), job))
                .await
                .map(drop)
        }
        Write::DeleteJob { namespace, name } => jobs::delete(&clients.host, namespace, name).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{api_double, clock_at, context, deletions, empty_stores};

    #[tokio::test]
    async fn a_maintenance_is_deleted_by_its_uid() {
        let (clients, received) = api_double(|_| (200, json!({"kind": "Status", "status": "Success"})));
        let context = context(empty_stores(), clients, &clock_at(0));
        let deletion = Write::DeleteMaintenance {
            name: "m".to_owned(),
            uid: "u".to_owned(),
        };
        Box::pin(write(&context, &NodeRollout::default(), &deletion))
            .await
            .unwrap();
        assert_eq!(deletions(&received), [json!({"preconditions": {"uid": "u"}})]);
    }
}
