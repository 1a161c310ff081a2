//! Executes the planner's output for NodeMaintenances: first the writes to nodes, then those to EvictionRequests ("requests"),
//! then those to maintenances. Every write has a precondition or is idempotent.
//!
//! A large plan takes long to execute, and the cluster changes meanwhile. So before it first cordons a node, or requests an
//! eviction, the executor checks the caches again ([`freshness`]). It begins no write to a node or request after [`MAX_ROUND`].
//! Removing a maintenance's finalizer cannot be undone, so that is decided from a consistent read of the nodes ([`completion`]),
//! unless the maintenance is still in the stage Idle.
//!
//! A node's *record* is the annotation that stores the state of its maintenances. To *release* a node is to remove that record
//! and the taint that keeps DaemonSet pods off the node, and to restore the node's original schedulability.

mod announcements;
mod completion;
mod freshness;
mod log;
mod node_write;
mod rejections;
mod requests;
mod restored;

use std::collections::{BTreeSet, HashSet};
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, NodeMaintenance, NodeMaintenanceStatus, Stage};
use drydock_connect::objects::Api;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, ObjectReference};
use kube::api::Preconditions;
use serde_json::{Value, json};

use super::model::{
    MaintenanceAction, MaintenanceEvent, Plan, PodFacts, RejectedWrites, RequestAction, RequesterDeadlines,
};
use super::observe::ObservedCluster;
use super::write_backoff::{WriteBackoff, WriteTarget};
use crate::cache::context::Context;
use crate::cache::node_state::{self, NodeAction, NodeRecord};
use crate::controllers::nodemaintenance::metrics::MaintenanceMetrics;
use crate::runtime::api::{Error, delete, merge_patch, merge_patch_status, status_patch};
use crate::runtime::events::{EventContent, node_reference, object_reference};
use crate::runtime::sync::lock;

use announcements::{content_of, cordon_conflict_event};
pub(crate) use requests::DeletedRequests;
use requests::{MaintenanceRequestWriter, RequestWriteResult};

/// How many calls are in flight at a time.
const CONCURRENT_CALLS: usize = 32;
/// How many requests one plan writes at most. The rest wait for the next plan.
const MAX_REQUESTS_PER_PLAN: usize = 2000;
/// How long one plan keeps starting writes to nodes and requests. The rest wait for the next plan.
const MAX_ROUND: Duration = Duration::from_secs(5);
/// How many times Drydock restores a node's cordon, taint or annotation before it warns that another client keeps removing them.
const REPAIRS_UNTIL_WARNING: u32 = 3;
/// The delay before planning again, if a plan has left writes for the next one.
const PARTIAL_PLAN_DELAY: Duration = Duration::from_millis(500);

/// The time limit for starting one plan's writes to nodes and requests.
#[derive(Debug)]
struct RoundDeadline {
    until: Timestamp,
    /// Whether the time limit has deferred a write to the next plan.
    has_deferred: AtomicBool,
}

impl RoundDeadline {
    fn is_over(&self, now: Timestamp) -> bool {
        let is_over = now >= self.until;
        self.has_deferred.fetch_or(is_over, Ordering::Relaxed);
        is_over
    }
}

/// Executes plans.
#[derive(Debug)]
pub(crate) struct PlanExecutor {
    context: Arc<Context>,
    request_writer: MaintenanceRequestWriter,
    deleted: Arc<DeletedRequests>,
    backoff: Mutex<WriteBackoff>,
    rejected: Mutex<RejectedWrites>,
}

impl PlanExecutor {
    /// Creates an executor. `deleted` has the names of the maintenances' requests that were deleted before they finished; an
    /// informer handler fills it.
    pub(crate) fn new(context: Arc<Context>, deleted: Arc<DeletedRequests>) -> Self {
        Self {
            request_writer: MaintenanceRequestWriter::new(Arc::clone(&context)),
            context,
            deleted,
            backoff: Mutex::default(),
            rejected: Mutex::default(),
        }
    }

    /// The writes of earlier plans that were rejected.
    pub(crate) fn rejected_writes(&self) -> RejectedWrites {
        lock(&self.rejected).clone()
    }

    /// Executes the plan. A failed write is retried later, and the other writes go on. No eviction is requested for a node whose
    /// write failed. If writes are left, returns the time at which to plan again.
    pub(crate) async fn execute(&self, observed: &ObservedCluster, plan: &Plan) -> Option<Timestamp> {
        let begun = self.context.clock.now();
        let round = RoundDeadline {
            until: begun.checked_add(MAX_ROUND).unwrap_or(begun),
            has_deferred: AtomicBool::new(false),
        };
        lock(&self.backoff).begin(begun);
        self.publish_events(observed, plan);
        let nodes = plan.nodes.iter().map(|(index, action)| {
            let round = &round;
            async move {
                (
                    *index,
                    self.cordon_or_release(observed, *index, action, round).await,
                )
            }
        });
        let failed_nodes: BTreeSet<usize> = Box::pin(run_concurrently(nodes))
            .await
            .into_iter()
            .filter_map(|(index, done)| done.is_none().then_some(index))
            .collect();
        // Request no eviction for a node whose write failed or was skipped: the node may still be schedulable, or lack its taint.
        let mut is_partial = false;
        let mut due = Vec::new();
        for (index, action) in &plan.requests {
            let Some(pod) = observed.state.pods.get(*index) else {
                continue;
            };
            let item = WriteTarget::Request(pod.uid.clone());
            let cause = plan.causing_nodes.get(index).copied().unwrap_or(pod.node);
            let has_failed_node = failed_nodes.contains(&cause) && !matches!(action, RequestAction::Withdraw);
            if has_failed_node || !lock(&self.backoff).is_due(&item, begun) {
                continue;
            }
            if due.len() >= MAX_REQUESTS_PER_PLAN {
                is_partial = true;
                break;
            }
            is_partial |= matches!(action, RequestAction::Replace { .. });
            let deadlines = plan.deadlines.get(index).copied().unwrap_or_default();
            due.push((item, pod, cause, *action, deadlines));
        }
        let requests = due.into_iter().map(|(item, pod, cause, action, deadlines)| {
            let change = self.change_request(observed, pod, cause, action, deadlines);
            self.with_backoff(item, Some(&round), change)
        });
        Box::pin(run_concurrently(requests)).await;
        // Maintenances are written even after the time limit: they are few, and users wait for a maintenance's status to change.
        let maintenances = plan.maintenances.iter().map(|(index, action)| {
            let item = rejections::target_of(maintenance_name(observed, *index), action);
            self.with_backoff(item, None, self.change_maintenance(observed, *index, action))
        });
        Box::pin(run_concurrently(maintenances)).await;
        let known: HashSet<&str> = observed.state.pods.iter().map(|pod| pod.uid.as_str()).collect();
        self.request_writer.forget(|uid| known.contains(uid));
        lock(&self.rejected).retain_planned(observed, plan);

        let now = self.context.clock.now();
        let next = lock(&self.backoff).next(now);
        let is_partial = is_partial || round.has_deferred.load(Ordering::Relaxed);
        let again = is_partial
            .then(|| now.checked_add(PARTIAL_PLAN_DELAY).ok())
            .flatten();
        next.into_iter().chain(again).min()
    }

    /// Runs the write, unless its target is in backoff or the time limit `round` has passed. `None` if the write was skipped or
    /// failed.
    async fn with_backoff<T>(
        &self,
        item: WriteTarget,
        round: Option<&RoundDeadline>,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Option<T> {
        let now = self.context.clock.now();
        if !lock(&self.backoff).is_due(&item, now) || round.is_some_and(|round| round.is_over(now)) {
            return None;
        }
        let result = write.await;
        let now = self.context.clock.now();
        lock(&self.rejected).note(&item, result.as_ref().err(), now);
        match result {
            Ok(written) => {
                if !matches!(item, WriteTarget::Repair(_)) {
                    lock(&self.backoff).succeeded(&item);
                }
                Some(written)
            }
            Err(error) => {
                let is_conflict = error.is_outdated();
                if !is_conflict {
                    let cause = error.cause();
                    tracing::warn!(?item, %error, cause, "a write for node maintenances failed");
                }
                lock(&self.backoff).failed(item, is_conflict, now, fastrand::f64());
                None
            }
        }
    }

    /// Applies the action to a node. If another client keeps undoing Drydock's change, Drydock repeats the change with a growing
    /// backoff. `None` if the write was skipped or failed.
    async fn cordon_or_release(
        &self,
        observed: &ObservedCluster,
        index: usize,
        action: &NodeAction,
        round: &RoundDeadline,
    ) -> Option<()> {
        let name = node_name(observed, index);
        let change = self.change_node(observed, index, action);
        let before = observed.nodes.get(index);
        let Some(record) = before.and_then(|node| node_state::repaired_record(node, action)) else {
            let changed = self
                .with_backoff(WriteTarget::Node(name.to_owned()), Some(round), change)
                .await;
            return changed.map(drop);
        };
        let item = WriteTarget::Repair(name.to_owned());
        let node = self.with_backoff(item.clone(), Some(round), change).await?;
        let repairs = lock(&self.backoff).repaired(item, self.context.clock.now(), fastrand::f64());
        if repairs >= REPAIRS_UNTIL_WARNING {
            let content = cordon_conflict_event(&node, &record.names());
            self.publish_about(observed, name, record, &content);
        }
        Some(())
    }

    /// Publishes an Event on the node, and on each maintenance that the node's record names.
    fn publish_about(
        &self,
        observed: &ObservedCluster,
        node: &str,
        record: &NodeRecord,
        content: &EventContent,
    ) {
        let events = &self.context.events;
        events.publish(&node_reference(node), content.clone());
        let named = record.maintenances.iter();
        for maintenance in named.filter_map(|one| find_maintenance(observed, &one.name)) {
            events.publish(&object_reference(&**maintenance), content.clone());
        }
    }

    async fn change_node(
        &self,
        observed: &ObservedCluster,
        index: usize,
        action: &NodeAction,
    ) -> Result<Node, Error> {
        let Some(node) = observed.nodes.get(index) else {
            return Ok(Node::default());
        };
        if let NodeAction::Cordon { record, .. } = action
            && node_state::record(node).is_none()
            && !freshness::is_cordon_still_wanted(&self.context.stores, record)
        {
            return Ok((**node).clone());
        }
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let patch = node_state::patch(node, action);
        let written = Box::pin(node_write::write(&self.context.clients.host, node, &patch)).await?;
        log::node_change(node, action);
        let content = match action {
            NodeAction::Cordon {
                record,
                is_restored: true,
                ..
            } => {
                self.context
                    .metrics
                    .of::<MaintenanceMetrics>()
                    .count_repair("record");
                let text = format!(
                    "The node had lost the annotation that records maintenance {}. Drydock has restored the annotation.",
                    record.names()
                );
                EventContent::warning("RecordRestored", "Cordon", text)
            }
            NodeAction::WriteRecord { record } => {
                let text = record.message.clone();
                EventContent::warning("MaintenanceVanished", "Cordon", text)
            }
            NodeAction::Cordon { record, .. } if node_state::record(node).is_none() => {
                let first = record.maintenances.first();
                let reason = first
                    .and_then(|first| find_maintenance(observed, &first.name))
                    .map(|one| one.spec.reason.as_str())
                    .filter(|reason| !reason.is_empty())
                    .map_or_default(|reason| format!(" ({reason})"));
                let text = format!("Cordoned for maintenance {}{reason}.", record.names());
                EventContent::normal("MaintenanceStarted", "Cordon", text)
            }
            NodeAction::Cordon { .. } | NodeAction::FixMetadata(_) => return Ok(written),
            NodeAction::Release { was_unschedulable } => {
                let text = if *was_unschedulable {
                    "Maintenance ended; the node stays unschedulable, because it was cordoned before the \
                     maintenance began."
                } else {
                    "Maintenance ended; the node is schedulable again."
                };
                EventContent::normal("MaintenanceEnded", "Uncordon", text)
            }
        };
        self.context.events.publish(&node_reference(name), content);
        Ok(written)
    }

    /// Writes the pod's request. `cause` is the index of the node whose drain evicts the pod; for a member of a pod group, that
    /// may be another node than the pod's.
    async fn change_request(
        &self,
        observed: &ObservedCluster,
        pod: &PodFacts,
        cause: usize,
        action: RequestAction,
        deadlines: RequesterDeadlines,
    ) -> Result<(), Error> {
        let requests_eviction = matches!(action, RequestAction::Create { .. } | RequestAction::Join { .. })
            || (action == RequestAction::Amend && deadlines != RequesterDeadlines::default());
        if requests_eviction
            && !freshness::is_eviction_still_wanted(&self.context.stores, observed, pod, cause)
        {
            return Ok(());
        }
        let node = node_name(observed, pod.node);
        let request = observed.state.requests.get(&pod.uid).map(|request| &**request);
        let written = self
            .request_writer
            .write(node, pod, request, action, deadlines)
            .await?;
        if written == RequestWriteResult::Requested {
            self.context.metrics.of::<MaintenanceMetrics>().count_request();
            if let RequestAction::Create { .. } = action
                && self.deleted.take(&pod.uid)
            {
                self.publish_recreation(observed, pod);
            }
        }
        Ok(())
    }

    /// Publishes Events that say that the pod's request was deleted and has been created again.
    fn publish_recreation(&self, observed: &ObservedCluster, pod: &PodFacts) {
        let note = format!(
            "The eviction request of pod {}/{} was deleted before it was finished. Drydock requests the \
             eviction again, because the pod's node is still being drained.",
            pod.namespace, pod.name
        );
        let content = EventContent::warning("RequestRenewed", "Drain", note);
        let regarding = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(pod.namespace.clone()),
            name: Some(pod.name.clone()),
            uid: Some(pod.uid.clone()),
            ..ObjectReference::default()
        };
        self.context.events.publish(&regarding, content.clone());
        let maintenances = observed.state.maintenances.iter().zip(&observed.maintenances);
        for (_, object) in maintenances.filter(|(one, _)| one.is_draining() && one.selects(pod.node)) {
            self.context
                .events
                .publish(&object_reference(&**object), content.clone());
        }
    }

    async fn change_maintenance(
        &self,
        observed: &ObservedCluster,
        index: usize,
        action: &MaintenanceAction,
    ) -> Result<(), Error> {
        let Some(maintenance) = observed.maintenances.get(index) else {
            return Ok(());
        };
        let name = maintenance.metadata.name.as_deref().unwrap_or_default();
        let maintenances: Api<NodeMaintenance> = Api::all(self.context.clients.drydock.clone());
        let resource_version = maintenance.metadata.resource_version.as_deref();
        let finalizers = maintenance
            .metadata
            .finalizers
            .iter()
            .flatten()
            .map(String::as_str);
        let with_finalizers = |finalizers: Vec<&str>| -> Value {
            json!({"metadata": {"resourceVersion": resource_version, "finalizers": finalizers}})
        };
        let patch = match action {
            MaintenanceAction::WriteStatus(status) => {
                let now = self.context.clock.now();
                let is_urgent = is_urgent(maintenance.status.as_ref(), status);
                if !is_urgent && !lock(&self.backoff).may_write_status(name, now) {
                    return Ok(());
                }
                if let Some(patch) = status_patch(resource_version, maintenance.status.as_ref(), &**status) {
                    let written = merge_patch_status(&maintenances, name, &patch).await;
                    self.context.report_status_write(&**maintenance, &written);
                    written?;
                    log::blockers(&self.context.log, maintenance, status);
                    lock(&self.backoff).wrote_status(name, now);
                }
                return Ok(());
            }
            MaintenanceAction::AddFinalizer { .. } => {
                with_finalizers(finalizers.chain([COMPLETION_FINALIZER]).collect())
            }
            MaintenanceAction::RemoveFinalizer => {
                if !self.may_complete(maintenance).await? {
                    return Ok(());
                }
                with_finalizers(finalizers.filter(|one| *one != COMPLETION_FINALIZER).collect())
            }
            MaintenanceAction::MarkRestored => {
                return Box::pin(restored::mark(&self.context, observed, index)).await;
            }
            MaintenanceAction::Delete => {
                let preconditions = Preconditions {
                    uid: maintenance.metadata.uid.clone(),
                    resource_version: maintenance.metadata.resource_version.clone(),
                };
                return delete(&maintenances, name, preconditions).await;
            }
            MaintenanceAction::SetStageComplete | MaintenanceAction::CompleteWithoutNode => json!({
                "metadata": {"resourceVersion": resource_version},
                "spec": {"stage": Stage::Complete},
            }),
        };
        merge_patch(&maintenances, name, &patch).await?;
        self.publish_change(maintenance, action);
        Ok(())
    }

    fn publish_change(&self, maintenance: &NodeMaintenance, action: &MaintenanceAction) {
        if *action == MaintenanceAction::RemoveFinalizer && maintenance.spec.stage == Stage::Complete {
            let completed = MaintenanceEvent::Completed {
                maintenance: maintenance.metadata.name.clone().unwrap_or_default(),
            };
            let (_, content) = content_of(&completed);
            let regarding = object_reference(maintenance);
            self.context.events.publish(&regarding, content);
        }
        if *action == MaintenanceAction::SetStageComplete && maintenance.metadata.deletion_timestamp.is_none()
        {
            let note = "The node was uncordoned, which completes the maintenance.";
            let content = EventContent::normal("Uncordoned", "Complete", note);
            self.context
                .events
                .publish(&object_reference(maintenance), content);
        }
        if *action == MaintenanceAction::CompleteWithoutNode {
            let note =
                "The node that the maintenance is bound to was deleted, which completes the maintenance.";
            let content = EventContent::normal("NodeDeleted", "Complete", note);
            self.context
                .events
                .publish(&object_reference(maintenance), content);
        }
        if *action == (MaintenanceAction::AddFinalizer { is_restored: true }) {
            self.context
                .metrics
                .of::<MaintenanceMetrics>()
                .count_repair("finalizer");
            let note = "The maintenance's finalizer was removed. Drydock has restored it, because it must release \
             the nodes before the maintenance is deleted.";
            let content = EventContent::warning("FinalizerRestored", "Cordon", note);
            let regarding = object_reference(maintenance);
            self.context.events.publish(&regarding, content);
        }
    }

    /// Whether the maintenance's finalizer may be removed, because a consistent read shows that each of its nodes has been
    /// released or left to other maintenances.
    async fn may_complete(&self, maintenance: &NodeMaintenance) -> Result<bool, Error> {
        // Skip the read for a maintenance in the stage Idle, which has changed no node.
        if maintenance.spec.stage == Stage::Idle {
            return Ok(true);
        }
        let name = maintenance.metadata.name.clone().unwrap_or_default();
        let item = WriteTarget::Completion(name);
        if !lock(&self.backoff).is_due(&item, self.context.clock.now()) {
            return Ok(false);
        }
        let unreleased = completion::unreleased_nodes(&self.context.clients.host, maintenance).await?;
        if unreleased.is_empty() {
            lock(&self.backoff).succeeded(&item);
            return Ok(true);
        }
        let now = self.context.clock.now();
        lock(&self.backoff).failed(item, false, now, fastrand::f64());
        let note = format!(
            "The maintenance is not complete yet, because Drydock has not released these nodes: {}.",
            unreleased.join(", ")
        );
        let content = EventContent::warning("CompletionDelayed", "Complete", note);
        self.context
            .events
            .publish(&object_reference(maintenance), content);
        Ok(false)
    }

    fn publish_events(&self, observed: &ObservedCluster, plan: &Plan) {
        // Skip the Event `Completed` here. `publish_change` publishes it later, once the finalizer has been removed.
        let is_published_now =
            |event: &&MaintenanceEvent| !matches!(event, MaintenanceEvent::Completed { .. });
        for event in plan.events.iter().filter(is_published_now) {
            let (maintenances, content) = content_of(event);
            if let MaintenanceEvent::CordonConflict { node, .. } = event {
                self.context
                    .events
                    .publish(&node_reference(node), content.clone());
            }
            for maintenance in maintenances {
                if let Some(maintenance) = find_maintenance(observed, maintenance) {
                    let regarding = object_reference(&**maintenance);
                    self.context.events.publish(&regarding, content.clone());
                }
            }
        }
    }
}

/// Whether the new status is written at once, bypassing the rate limit on status writes. True for the first status, and for a
/// change of `stageStatuses`, of `cordonedBefore`, or of a condition's status or reason.
///
/// Also true if a node is released or no longer selected. If that node came back while the status still listed it, that would look
/// like the result of a restore.
fn is_urgent(before: Option<&NodeMaintenanceStatus>, after: &NodeMaintenanceStatus) -> bool {
    let Some(before) = before else { return true };
    let conditions = |status: &NodeMaintenanceStatus| -> Vec<(String, String, String)> {
        let conditions = status.conditions.iter();
        conditions
            .map(|one| (one.type_.clone(), one.status.clone(), one.reason.clone()))
            .collect()
    };
    let released = |status: &NodeMaintenanceStatus| {
        let blockers = status.blockers.iter();
        blockers
            .filter(|one| one.reason == drydock_client::nodemaintenance::RELEASED)
            .count()
    };
    before.stage_statuses != after.stage_statuses
        || released(after) > released(before)
        || before.cordoned_before != after.cordoned_before
        || after.selected_nodes < before.selected_nodes
        || conditions(before) != conditions(after)
}

fn node_name(observed: &ObservedCluster, index: usize) -> &str {
    let node = observed.nodes.get(index);
    node.and_then(|node| node.metadata.name.as_deref())
        .unwrap_or_default()
}

fn maintenance_name(observed: &ObservedCluster, index: usize) -> &str {
    let maintenance = observed.maintenances.get(index);
    maintenance
        .and_then(|maintenance| maintenance.metadata.name.as_deref())
        .unwrap_or_default()
}

fn find_maintenance<'a>(observed: &'a ObservedCluster, name: &str) -> Option<&'a Arc<NodeMaintenance>> {
    observed
        .maintenances
        .iter()
        .find(|one| one.metadata.name.as_deref() == Some(name))
}

/// Awaits the calls, [`CONCURRENT_CALLS`] at a time.
async fn run_concurrently<F: Future>(calls: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut ended = Vec::new();
    let mut running = FuturesUnordered::new();
    for call in calls {
        if running.len() >= CONCURRENT_CALLS {
            ended.extend(running.next().await);
        }
        running.push(call);
    }
    ended.extend(running.collect::<Vec<_>>().await);
    ended
}

#[cfg(test)]
mod tests;
