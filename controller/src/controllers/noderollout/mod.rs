//! The NodeRollout controller. Start at [`Controller::reconcile`]; the rules are in [`plan`].
//!
//! One reconcile, called a *round*, plans all rollouts together, since they share nodes. It lists the rollouts, runs the planner,
//! makes the live (uncached) reads that the planner asks for, and plans again until no more reads are needed. Then it writes.
//!
//! *Gates* are the checks that must pass before a rollout starts or finishes its work on a node. A *trigger* says whether a node
//! needs the rollout's action, such as a reboot.

mod act;
mod changes;
pub(crate) mod children;
pub(crate) mod evaluator;
mod gates;
mod handlers;
pub(crate) mod job_pods;
pub(crate) mod metrics;
pub(crate) mod model;
mod node_watch;
pub(crate) mod plan;
mod read;
pub(crate) mod register;
pub(crate) mod surges;
mod template;
pub(crate) mod workloads;

use std::collections::HashMap;
use std::mem::take;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::noderollout::NodeRollout;
use drydock_connect::objects::Api;
use drydock_drain::rollout::is_complete;
use drydock_machinery::rollout::Gates;
use jiff::Timestamp;

use self::changes::Changes;
use self::children::uid_of;
use self::evaluator::TriggerEvaluator;
use self::gates::ClusterGates;
use self::job_pods::JobPods;
use self::model::{Cluster, CompiledGates, LiveReads, NodeDetails};
use self::node_watch::DoneWrites;
use self::plan::Planner;
use self::read::Reader;
use self::surges::SurgePredictor;
use self::workloads::WorkloadPodCounts;
use crate::cache::context::Context;
use crate::controllers::nodemaintenance::ClusterIndex;
use crate::controllers::nodemaintenance::lookups::InterceptorLookups;
use crate::controllers::nodemaintenance::own_pods::inventory::OwnPodLookup;
use crate::runtime::informer::Store;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::Outcome;

/// The shortest pause between rounds. It collects a burst of changes into one round, and lets the caches see the last round's
/// writes.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The pause between rounds grows by this much per node, because a round visits every node. `DEBOUNCE` is the minimum.
const DEBOUNCE_PER_NODE: Duration = Duration::from_micros(200);
/// The timer that a round sets if it had a write conflict, or left reads or writes undone.
const CONFLICT_RETRY: Duration = Duration::from_millis(250);
/// The timer that a round sets to retry a failed call. A change or another timer can start the next round sooner.
const RETRY: Duration = Duration::from_secs(3);
/// How many batches of reads a round makes at most. Further reads wait for the next round, so that checking the gates of many
/// waiting nodes does not delay the nodes that are already in progress.
const MAX_PASSES: usize = 12;

/// The noderollout controller.
#[derive(Debug)]
pub(crate) struct Controller {
    context: Arc<Context>,
    rollouts: Store<NodeRollout>,
    pods: Arc<ClusterIndex>,
    workloads: Arc<WorkloadPodCounts>,
    job_pods: Arc<JobPods>,
    surges: Arc<SurgePredictor>,
    own_pods: OwnPodLookup,
    cluster_gates: ClusterGates,
    lookups: InterceptorLookups,
    changes: Arc<Mutex<Changes>>,
    memory: Mutex<Memory>,
}

/// State that is carried over to the next round, mostly to save API calls. A new leader starts without it.
#[derive(Debug, Default)]
struct Memory {
    gates: Arc<CompiledGates>,
    evaluator: Arc<TriggerEvaluator>,
    details: HashMap<String, NodeDetails>,
    last: act::WriteResults,
    /// How many nodes the last round visited.
    nodes: usize,
    done_writes: DoneWrites,
    /// When the next round is due; `None` if the last round could not list the rollouts, or set no timer.
    next: Option<Timestamp>,
}

impl Controller {
    /// Reconciles all rollouts.
    pub(crate) async fn reconcile(&self) -> Outcome {
        let Outcome::Wait(next) = Box::pin(self.round()).await else {
            return Outcome::Retry;
        };
        let size = u32::try_from(lock(&self.memory).nodes).unwrap_or(u32::MAX);
        Outcome::Batch(next, DEBOUNCE.max(DEBOUNCE_PER_NODE.saturating_mul(size)))
    }

    async fn round(&self) -> Outcome {
        if let Some(next) = Box::pin(self.last_plan_valid_until()).await {
            return Outcome::Wait(Some(next));
        }
        let Context { stores, clock, .. } = &*self.context;
        let rollouts = match self.list().await {
            Ok(rollouts) => rollouts,
            Err(outcome) => return outcome,
        };
        let is_running = !rollouts.iter().all(is_complete);
        let own = if is_running || !self.job_pods.scopes().is_empty() {
            self.own_pods.read().await
        } else {
            Arc::default()
        };
        let mut memory = take(&mut *lock(&self.memory));
        memory.compile_gates(&rollouts).await;
        memory.compile_triggers(&rollouts).await;
        let now = clock.now();
        self.cluster_gates.observe(&rollouts, now);
        // Check that the cache is current before copying its nodes, so that the copy is at least as new.
        let version = |name: &str| stores.nodes.get("", name)?.metadata.resource_version.clone();
        let is_node_cache_current = memory.done_writes.prove_current(now, version);
        let (nodes, maintenances) = (stores.nodes.all(), stores.maintenances.all());
        let cluster = Cluster {
            rollouts: rollouts.iter().collect(),
            nodes: nodes.iter().map(Arc::as_ref).collect(),
            maintenances: maintenances.iter().map(Arc::as_ref).collect(),
            pods: &self.pods,
            pod_store: &stores.pods,
            budgets: &stores.budgets,
            surges: &self.surges,
            selectors: &stores.selectors,
            hooks: &stores.hooks,
            workloads: &self.workloads,
            job_pods: &self.job_pods,
            own: &own,
            watch_failure: stores.nodes.unavailable().or_else(|| stores.pods.unavailable()),
            is_node_cache_current,
            labels: &self.context.labels,
            now,
        };
        let reader = self.reader(&memory, &rollouts, now);
        let mut live = LiveReads {
            details: take(&mut memory.details),
            rejections: take(&mut memory.last.rejections),
            ..LiveReads::default()
        };
        let planner = Planner::new(&cluster);
        let mut passes = 0;
        let mut plan = loop {
            let plan = planner.plan(&live);
            if plan.reads.is_empty() {
                break plan;
            }
            let reads = plan.reads;
            passes += 1;
            if passes > MAX_PASSES {
                live.tried.extend(reads);
            } else {
                reader.read(reads, &mut live).await;
            }
        };
        let (next, done) = (plan.next, take(&mut plan.done));
        let last = act::execute(&self.context, plan, &memory.last.patched).await;
        let retry = if last.is_unfinished || passes > MAX_PASSES {
            Some(CONFLICT_RETRY)
        } else {
            (last.has_failed || live.failure.is_some()).then_some(RETRY)
        };
        memory.nodes = nodes.len();
        memory.record_writes(last, done, now);
        memory.details = live.details;
        memory
            .details
            .retain(|name, _| is_running && stores.nodes.get("", name).is_some());
        let retry = retry.and_then(|delay| clock.now().checked_add(delay).ok());
        let next = next.into_iter().chain(retry).min();
        *lock(&self.memory) = Memory { next, ..memory };
        Outcome::Wait(next)
    }

    /// If this round can be skipped, returns when the next round is due.
    ///
    /// A round can be skipped if the last round's timer has not expired, and only node heartbeats have arrived since that round.
    /// This function reads those nodes again, and checks that their gates and triggers still have the same results.
    async fn last_plan_valid_until(&self) -> Option<Timestamp> {
        let (changes, now) = (take(&mut *lock(&self.changes)), self.context.clock.now());
        let (next, reads, reader) = {
            let mut memory = lock(&self.memory);
            let next = memory.next.take().filter(|next| *next > now)?;
            (
                next,
                changes.reads(&memory.details)?,
                self.reader(&memory, &[], now),
            )
        };
        let (requested, mut live) = (reads.len(), LiveReads::default());
        reader.read(reads, &mut live).await;
        let mut memory = lock(&self.memory);
        memory.next = changes::refresh(&mut memory.details, live.details, requested).then_some(next);
        memory.next
    }

    fn reader<'a>(&'a self, memory: &Memory, rollouts: &'a [NodeRollout], now: Timestamp) -> Reader<'a> {
        Reader {
            context: &self.context,
            cluster_gates: &self.cluster_gates,
            lookups: &self.lookups,
            now,
            rollouts,
            gates: Arc::clone(&memory.gates),
            evaluator: Arc::clone(&memory.evaluator),
        }
    }

    /// Lists the rollouts from drydock-apiserver, not from the cache alone: their status says which nodes count against
    /// `maxUnavailable`, and must not be stale. A successful list also shows that the server is up.
    async fn list(&self) -> Result<Vec<NodeRollout>, Outcome> {
        let api = Api::all(self.context.clients.drydock.clone());
        Box::pin(read::rollouts(&api, &self.rollouts))
            .await
            .map_err(|error| {
                tracing::warn!(%error, cause = error.cause(), "cannot list rollouts");
                if error.is_forbidden() {
                    Outcome::Retry
                } else {
                    Outcome::Wait(self.context.clock.now().checked_add(RETRY).ok())
                }
            })
    }
}

impl Memory {
    /// If any trigger has changed, recompiles the triggers and clears `details`, which has the results of the old triggers.
    async fn compile_triggers(&mut self, rollouts: &[NodeRollout]) {
        let sources = evaluator::sources(rollouts);
        if sources != self.evaluator.sources {
            let compiled = tokio::task::spawn_blocking(move || TriggerEvaluator::compile(sources));
            self.evaluator = Arc::new(compiled.await.unwrap_or_default());
            self.details.clear();
        }
    }

    /// Stores the results of a round's writes for the next round. `done` names the nodes that the round planned to annotate as
    /// done.
    fn record_writes(&mut self, executed: act::WriteResults, done: Vec<String>, sent: Timestamp) {
        for name in done {
            // `patched` also lists the nodes whose patch an earlier round has already sent. Skip those, because `done_writes`
            // needs recent writes.
            let replaced = executed
                .patched
                .get(&name)
                .filter(|new| self.last.patched.get(&name) != Some(*new));
            if let Some(replaced) = replaced.cloned() {
                self.done_writes.add(name, replaced, sent);
            }
        }
        self.last = executed;
    }

    /// If any rollout's gates have changed, recompiles the gates and clears `details`, which has the results of the old gates.
    async fn compile_gates(&mut self, rollouts: &[NodeRollout]) {
        let with_gates = rollouts
            .iter()
            .filter(|one| !one.spec.gates.is_empty() && !is_complete(one));
        let with_gates: Vec<&NodeRollout> = with_gates.collect();
        let source = |one: &NodeRollout| (one.spec.gates.clone(), one.spec.trigger.is_some());
        let is_known = |one: &NodeRollout| {
            let known = self.gates.get(uid_of(one));
            known.is_some_and(|(compiled, _)| *compiled == source(one))
        };
        if with_gates.len() == self.gates.len() && with_gates.iter().copied().all(is_known) {
            return;
        }
        let mut compiled = CompiledGates::new();
        for rollout in with_gates {
            let spec = rollout.spec.clone();
            let gates =
                tokio::task::spawn_blocking(move || Gates::of(&spec).map_err(|errors| errors.to_string()));
            let gates = gates.await.unwrap_or_else(|error| Err(error.to_string()));
            compiled.insert(uid_of(rollout).to_owned(), (source(rollout), gates));
        }
        self.gates = Arc::new(compiled);
        self.details.clear();
    }
}
