//! The controller of NodeMaintenances: the handlers that queue a reconciliation, and the reconciliation itself. Start at
//! [`Controller::reconcile`]; the rules are in [`mod@plan`].
//!
//! One reconciliation, a *round*, handles all maintenances that have changed, together with those that they depend on. It
//! observes the caches, computes a plan, confirms the plan's irreversible steps by consistent reads, and executes the plan. A
//! *request* is an EvictionRequest.

pub(crate) mod act;
mod confirm;
pub(crate) mod debounce;
pub(crate) mod index;
pub(crate) mod lookups;
pub(crate) mod metrics;
pub(crate) mod model;
mod node_conditions;
mod nodes;
pub(crate) mod observe;
pub(crate) mod own_pods;
pub(crate) mod plan;
mod reads;
pub(crate) mod register;
pub(crate) mod replacement;
pub(crate) mod request_facts;
pub(crate) mod rollout_jobs;
mod selection;
pub(crate) mod shared;
pub(crate) mod successor;
#[cfg(test)]
mod tests;
mod volumes;
pub(crate) mod write_backoff;

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_connect::objects::Api;
use drydock_drain::nodes::load_balancers::is_excluded;
use drydock_drain::plan::{DrainRules, entries, targeted_from};
use drydock_drain::pods::own_pods::PART_OF;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::api::ListParams;

use crate::cache::context::Context;
use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::stores::{Informers, Stores};
use crate::runtime::api::call;
use crate::runtime::informer::Change;
use crate::runtime::work_queue::{Outcome, WorkQueue};
pub(crate) use act::DeletedRequests;
use act::PlanExecutor;
use confirm::Confirmer;
use debounce::Debounce;
pub(crate) use index::ClusterIndex;
use lookups::InterceptorLookups;
use model::Plan;
use nodes::is_unchanged;
use observe::{Observation, ObservedCluster, Observer};
use own_pods::inventory::{self, OwnPodLookup};
use plan::plan;

/// How soon to try again after a plan was not executed because drydock-apiserver is unavailable. See `may_execute`.
const SERVER_RETRY: Duration = Duration::from_secs(2);

/// The nodemaintenance controller.
#[derive(Debug)]
pub(crate) struct Controller {
    context: Arc<Context>,
    observer: Arc<Observer>,
    confirmer: Confirmer,
    executor: PlanExecutor,
    debounce: Arc<Debounce>,
    own_pods: Arc<OwnPodLookup>,
    lookups: InterceptorLookups,
}

impl Controller {
    /// Reconciles the maintenances that have changed, or whose next plan is due.
    ///
    /// # Panics
    ///
    /// Resumes a panic of the planner.
    pub(crate) async fn reconcile(&self) -> Outcome {
        self.debounce.wait().await;
        let own = self.own_pods.read().await;
        let begun = self.context.clock.now();
        // Schedule another round during a drain, to read Drydock's own pods again. No watch reports a change of their
        // PersistentVolumes, or of the controller's permission to read the pods and volumes.
        let has_own_pods = !own.pods.is_empty() || own.failure.is_some() || own.is_incomplete;
        let is_draining = self
            .context
            .stores
            .maintenances
            .all()
            .iter()
            .any(|one| one.spec.stage == Stage::Drain);
        let lookup = begun
            .checked_add(own.max_age())
            .ok()
            .filter(|_| has_own_pods && is_draining);
        let (source, rejected) = (Arc::clone(&self.observer), self.executor.rejected_writes());
        let Some(mut observation) = compute(move || source.observe(&own, begun)).await else {
            return Outcome::Retry;
        };
        observation.cluster.state.rejected = rejected;
        let expiry = self.lookups.resolve(&mut observation.cluster.state, begun).await;
        let Some((mut plan, observation)) = Box::pin(self.confirmed_plan(observation, begun)).await else {
            return Outcome::Retry;
        };
        plan.next = plan.next.into_iter().chain(expiry).min();
        self.observer.record_plan(&observation, &plan, begun);
        if !self.may_execute(&observation.cluster, &plan).await {
            return Outcome::Wait(self.context.clock.now().checked_add(SERVER_RETRY).ok());
        }
        let again = self.executor.execute(&observation.cluster, &plan).await;
        Outcome::Wait(
            [plan.next, observation.next, again, lookup]
                .into_iter()
                .flatten()
                .min(),
        )
    }

    /// Computes the plan, and leaves out the steps that consistent reads do not confirm. `None` at shutdown.
    async fn confirmed_plan(&self, observation: Observation, now: Timestamp) -> Option<(Plan, Observation)> {
        let planned =
            |observation: Observation| compute(move || (plan(&observation.cluster.state, now), observation));
        let (mut plan, mut observation) = planned(observation).await?;
        let unconfirmed = self.confirmer.check(&observation.cluster, &plan).await;
        // Plan again with the unconfirmed nodes flagged, which keeps them from advancing. No new reads are made for the second
        // plan.
        if unconfirmed.flag_nodes(&mut observation.cluster.state) {
            (plan, observation) = planned(observation).await?;
        }
        unconfirmed.restrict(&observation.cluster.state, &mut plan);
        Some((plan, observation))
    }

    /// Whether the plan may be executed. A plan that reverts another client's change to a node needs drydock-apiserver to be up.
    ///
    /// While that server is down, nobody can end the maintenance, so a user may have uncordoned the node to bring the server
    /// back. This function calls the server instead of trusting a watch, which is slow to notice that the server's node has lost
    /// power.
    async fn may_execute(&self, observed: &ObservedCluster, plan: &Plan) -> bool {
        let reverts = plan.nodes.iter().any(|(index, action)| {
            let node = observed.nodes.get(*index);
            node.is_some_and(|node| node_state::repaired_record(node, action).is_some())
        });
        if !reverts {
            return true;
        }
        let maintenances: Api<NodeMaintenance> = Api::all(self.context.clients.drydock.clone());
        let listed = call(maintenances.list_metadata(&ListParams::default().limit(1))).await;
        listed
            .inspect_err(|error| tracing::warn!(%error, "drydock-apiserver is unavailable; changes of nodes are not reverted"))
            .is_ok()
    }
}

/// Queues a reconciliation when something changes that maintenances depend on. The queue has a single key, because maintenances
/// are planned together.
///
/// The handlers also keep `index` up to date. When a maintenance's unfinished request is deleted, a handler adds the request's
/// name to `deleted`.
pub(crate) fn add_handlers(
    informers: &mut Informers,
    stores: &Stores,
    queue: &Arc<WorkQueue<()>>,
    index: &Arc<ClusterIndex>,
    deleted: &Arc<DeletedRequests>,
    debounce: &Arc<Debounce>,
) {
    // Register the index's handlers first, so that the index is already updated when a later handler queues a round.
    informers.pods.add_handler({
        let index = Arc::clone(index);
        move |change: &Change<Pod>| index.pod_changed(change)
    });
    informers.requests.add_handler({
        let index = Arc::clone(index);
        move |change: &Change<EvictionRequest>| index.request_changed(change)
    });
    informers.namespaces.add_handler({
        let (queue, maintenances) = (Arc::clone(queue), stores.maintenances.clone());
        let index = Arc::clone(index);
        move |change: &Change<Namespace>| {
            let deleted = |namespace: &Option<Arc<Namespace>>| {
                namespace
                    .as_ref()
                    .and_then(|one| one.metadata.deletion_timestamp.clone())
            };
            if deleted(&change.old) == deleted(&change.new) {
                return;
            }
            let name = change.latest().and_then(|one| one.metadata.name.as_deref());
            index.namespace_changed(name.unwrap_or_default());
            if !maintenances.is_empty() {
                queue.add(());
            }
        }
    });
    informers.maintenances.add_handler({
        let (queue, debounce) = (Arc::clone(queue), Arc::clone(debounce));
        move |change: &Change<NodeMaintenance>| {
            debounce.changed(change);
            queue.add(());
        }
    });
    informers.nodes.add_handler({
        let (queue, maintenances) = (Arc::clone(queue), stores.maintenances.clone());
        move |change: &Change<Node>| {
            let matters = |node: &Arc<Node>| {
                node_state::is_under_maintenance(node)
                    || is_excluded(node)
                    || selection::concerns_any(&maintenances, node)
                    || (!maintenances.is_empty() && nodes::may_need_cleanup(node))
            };
            if !is_unchanged(change) && change.states().any(matters) {
                queue.add(());
            }
        }
    });
    informers.pods.add_handler({
        let (queue, stores) = (Arc::clone(queue), stores.clone());
        move |change: &Change<Pod>| {
            if change.latest().is_some_and(|pod| affects_drains(&stores, pod)) {
                queue.add(());
            }
        }
    });
    informers.requests.add_handler({
        let (queue, stores, deleted) = (Arc::clone(queue), stores.clone(), Arc::clone(deleted));
        move |change: &Change<EvictionRequest>| {
            if let Change {
                old: Some(old),
                new: None,
            } = change
                && request_facts::has_maintenance_requester(old)
                && !old.is_finished()
            {
                deleted.add(old.metadata.name.as_deref().unwrap_or_default());
            }
            if change.states().any(|request| {
                request_facts::has_maintenance_requester(request) || concerns_maintenance(&stores, request)
            }) {
                queue.add(());
            }
        }
    });
}

/// Runs the work on the blocking pool, because planning a large cluster would stall the runtime's other tasks. `None` at
/// shutdown.
async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => Some(result),
        Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
    }
}

/// The `spec.reason` of a maintenance that drains the pod's node, or the maintenance's name if the reason is empty.
///
/// `None` until the drain plan has reached the pod, and while one of Drydock's own pods is on the node. Also `None` if nothing
/// would keep a DaemonSet from recreating its pod on the node, because the drain uses neither its taint nor Drydock's scheduling
/// gate.
///
/// The DaemonSet interceptor evicts a pod only if this returns `Some`. So the result must agree with the planner, or a drain
/// would wait for a pod that is never evicted.
pub(crate) fn drain_reason(stores: &Stores, pod: &Pod) -> Option<String> {
    let node = stores.node_of(pod)?;
    drain_reason_on(stores, &node, pod)
}

/// As [`drain_reason`], for a pod that need not be bound to the node yet.
pub(crate) fn drain_reason_on(stores: &Stores, node: &Node, pod: &Pod) -> Option<String> {
    let record = node_state::record(node)
        .filter(|record| !record.has_own_pods && (record.uses_gate || !record.omits_taint))?;
    let plans: Vec<_> = record
        .drainers()
        .filter_map(|one| {
            Some((
                &one.name,
                DrainRules::of(&stores.maintenances.get("", &one.name)?.spec).with_gate(record.uses_gate),
            ))
        })
        .collect();
    let properties = observe::pod_properties(pod);
    let mut profile = properties.profile();
    // Whether the pod is protected was decided before its eviction was requested. A new pod has no data yet.
    profile.is_protection_lifted = true;
    targeted_from(
        &profile,
        &entries(&record.targets),
        plans.iter().map(|(_, rules)| rules),
    )
    .filter(|from| from.is_reached(record.reached.as_ref()))?;
    let (name, rules) = plans
        .iter()
        .min_by_key(|(_, rules)| !rules.must_remove(&profile))?;
    Some(
        Some(&rules.spec.reason)
            .filter(|reason| !reason.is_empty())
            .unwrap_or(name)
            .clone(),
    )
}

/// Whether a change of the pod can affect a drain. True for a pod on a node under maintenance. While any maintenance exists, also
/// true for a member of a pod group, and for a pod that Drydock itself may need.
fn affects_drains(stores: &Stores, pod: &Pod) -> bool {
    let node = stores.node_of(pod);
    let may_be_own = pod
        .labels()
        .get(PART_OF.0)
        .is_some_and(|value| value == PART_OF.1)
        || inventory::is_dns(pod.namespace(), pod.labels());
    node.is_some_and(|node| node_state::is_under_maintenance(&node))
        || ((may_be_own || pod.group_name().is_some()) && !stores.maintenances.is_empty())
}

/// Whether the pod of the request is on a node under maintenance.
fn concerns_maintenance(stores: &Stores, request: &EvictionRequest) -> bool {
    let namespace = request.metadata.namespace.as_deref().unwrap_or_default();
    let reference = request.spec.target.pod.as_ref();
    let pod = reference.and_then(|reference| stores.pods.get(namespace, &reference.name));
    let node = pod.and_then(|pod| stores.node_of(&pod));
    node.is_some_and(|node| node_state::is_under_maintenance(&node))
}
