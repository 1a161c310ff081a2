//! Runs the interceptor for one kind of workload: observes a workload, asks the interceptor for a plan, sends the plan's writes,
//! and reports its verdicts in the pods' requests.
//!
//! A *request* is a pod's EvictionRequest. A pod's *turn* is the time in which the interceptor is active for the pod's request. A
//! `PendingDecision` keeps one turn in memory until the cache shows that the turn has ended. A *surge* starts a pod's replacement
//! before the pod is evicted. For a Deployment, the surge *detaches* the pod from its ReplicaSet, which then creates the
//! replacement. A *hook* is an EvictionHook. A *drainer* is a program that drains a node, such as `kubectl drain`.

#[cfg(test)]
mod tests;
mod writes;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{EvictionRequest, HPA_INTERCEPTOR};
use drydock_client::interceptor::Turn;
use drydock_client::reason::Reason;
use drydock_drain::hooks::{EvictionRank, EvictionRanking};
use drydock_drain::interceptors::RuleSource;
use drydock_drain::leaves_last::TIED;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::requests::preemption::Preemption;
use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, NoSurgeReason, Peers};
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use kube::api::ObjectMeta;
use tokio::time::sleep;

use self::writes::PlanWriteResult;
use super::attempts::SurgeFailure;
use super::blocked_surges::{add_blocking_pdbs, blocking_pdb};
use super::cluster::WorkloadCaches;
use super::model::{Verdicts, WorkloadPod, WorkloadStage, WorkloadVerdict};
use super::node_autoscalers::{NodeAutoscalers, ScaleUps};
use super::pending_decision::PendingDecision;
use super::startups::Startups;
use super::surge_result::SurgeResult;
use super::write::WorkloadWrite;
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::interceptors::turns::{pod_of, record_give_up};
use crate::last_checks::caller::{awaits_caller, is_abandoned, is_wanted};
use crate::last_checks::hand_over::{
    HandOver, halfway_to_kill, latest_hook_start, progresses_until, ranking, surge_end,
};
use crate::last_checks::prolongs_outage;
use crate::last_checks::worth_waiting::blocked_reason;
use crate::runtime::events::EventContent;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::{Outcome, WorkQueue};

/// How often a workload with turns, or with changes to undo, is reconciled. A change of one of its pods queues it at once, and
/// polling notices other changes, such as those of a PDB. Such a poll normally reads only caches.
const POLL: Duration = Duration::from_secs(1);
/// The minimum delay between two reconciles of a workload, per pod. In a large workload, the longer delay batches more changes.
const DELAY_PER_POD: Duration = Duration::from_micros(100);
/// How many writes of one workload are in flight at a time.
const CONCURRENT_WRITES: usize = 8;

/// What differs between the workload interceptors.
#[derive(Debug)]
pub(super) struct WorkloadInterceptor {
    pub(super) declaration: RuleSource<'static>,
    /// The name of the interceptor's work queue in metrics.
    pub(super) queue: &'static str,
    /// Why the interceptor cannot work, such as a failing watch, as part of a sentence. `None` if it can.
    pub(super) unavailable: fn(&WorkloadCaches) -> Option<String>,
    /// The key of the pod's workload. A pod without a workload is decided on its own.
    pub(super) key: fn(&WorkloadCaches, &Pod) -> Option<Key>,
    /// Whether the interceptor applies to a pod that does not declare it in its spec or annotations.
    pub(super) applies: fn(&WorkloadCaches, &Pod) -> bool,
    /// Publishes an Event for each invalid annotation that the interceptor would read for a pod.
    pub(super) report_annotations: fn(&WorkloadCaches, &Pod),
    /// Whether a pod or HPA shows a change by this interceptor that may have to be undone, such as a detach.
    pub(super) has_change_to_undo: fn(&ObjectMeta) -> bool,
    /// Says whether a later built-in interceptor, given by name, could add an extra pod for a pod.
    ///
    /// The field is `Some` only if this interceptor surges, so the reconciler also uses it to recognize such interceptors.
    pub(super) later_interceptor_adds_pod: Option<fn(&WorkloadCaches, &str, &Pod) -> bool>,
    pub(super) plan: fn(&WorkloadCaches, &Workload) -> WorkloadPlan,
}

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) key: Key,
    /// The workload's pods that are not terminating, by UID.
    pub(super) pods: HashMap<String, Arc<Pod>>,
    pub(super) members: Vec<WorkloadPod>,
}

#[derive(Debug, Default)]
pub(super) struct WorkloadPlan {
    pub(super) writes: Vec<WorkloadWrite>,
    /// The verdict for each waiting pod. A verdict that completes a turn is reported only if each of `writes` succeeds, or the
    /// plan can proceed without that write.
    pub(super) verdicts: Verdicts,
    /// The UIDs of the pods on which to set [`WorkloadPod::is_deferred`]: last available replicas that keep waiting after an
    /// aborted surge.
    pub(super) deferred: Vec<String>,
}

impl WorkloadPlan {
    pub(super) const fn new(writes: Vec<WorkloadWrite>, verdicts: Verdicts) -> Self {
        Self {
            writes,
            verdicts,
            deferred: Vec::new(),
        }
    }
}

/// What the reconciler remembers about a workload while it has turns, or changes that may have to be undone.
#[derive(Debug, Clone, Default)]
struct WorkloadState {
    /// The pending decisions, by the pod's UID.
    pending_decisions: HashMap<String, Arc<PendingDecision>>,
    /// The resource versions that this reconciler's writes have superseded, by the object's UID. A cached object with such a
    /// version is stale.
    stale_versions: HashMap<Option<String>, Option<String>>,
    scale_ups: ScaleUps,
    startups: Startups,
    /// When a pod was last at a step that [the other pods have to wait for](WorkloadPod::pauses_queue).
    paused_at: Timestamp,
    /// The UIDs of the pods on which a hook has acted, and that are or were detached. They are remembered here, because the
    /// hook removes its own record of the action when the request is canceled.
    hook_acted_on: HashSet<String>,
    /// The UIDs of the pods that have been seen ready. They are remembered, because an unready pod's status does not say whether
    /// it is still starting, or was ready and has failed.
    once_ready: HashSet<String>,
    /// When to retry each denied write that undoes a change, such as a reattachment, by the UID of the written object.
    denied_undos: HashMap<Option<String>, Timestamp>,
}

#[derive(Debug)]
pub(super) struct Reconciler {
    interceptor: &'static WorkloadInterceptor,
    cluster: Arc<WorkloadCaches>,
    queue: Arc<WorkQueue<Key>>,
    states: Mutex<HashMap<Key, WorkloadState>>,
    node_autoscalers: NodeAutoscalers,
}

impl Reconciler {
    pub(super) fn new(
        interceptor: &'static WorkloadInterceptor,
        cluster: Arc<WorkloadCaches>,
        queue: Arc<WorkQueue<Key>>,
    ) -> Self {
        Self {
            interceptor,
            cluster,
            queue,
            states: Mutex::default(),
            node_autoscalers: NodeAutoscalers::default(),
        }
    }

    fn key(&self, pod: &Pod) -> Key {
        (self.interceptor.key)(&self.cluster, pod).unwrap_or_else(|| Key::of(pod))
    }

    pub(super) fn pod_changed(&self, pod: &Pod) {
        let has_change_to_undo = (self.interceptor.has_change_to_undo)(&pod.metadata);
        if has_change_to_undo || !lock(&self.states).is_empty() {
            let key = self.key(pod);
            if has_change_to_undo || lock(&self.states).contains_key(&key) {
                self.queue.add(key);
            }
        }
    }

    /// The callback that the interceptor SDK runs for each turn. Waits for the final verdict, and returns its message.
    pub(super) async fn intercept(&self, turn: Turn) -> String {
        let is_preempted = || Preemption::of(&turn.request()).is_some_and(|one| !one.is_withdrawn);
        let preempted = async {
            while !is_preempted() {
                sleep(POLL).await;
            }
        };
        let out_of_time = async {
            while !self.must_leave_time_for_hook(&turn) {
                sleep(POLL).await;
            }
        };
        let verdict = tokio::select! {
            biased;
            () = preempted => WorkloadVerdict::Complete(SurgeResult::Placement, InterceptorOutcome::Skipped.message("the pod is preempted, so the cluster has no room for a replacement")),
            () = out_of_time => WorkloadVerdict::Complete(SurgeResult::TimedOut, InterceptorOutcome::Stopped.message("the pod is terminated at its deadline in any case, and its hook needs the remaining time")),
            verdict = self.verdict(&turn) => verdict,
        };
        let gives_up = verdict.gives_up();
        let (end, warning, message) = match verdict {
            WorkloadVerdict::Complete(end, message) | WorkloadVerdict::Unreplaced(end, message) => {
                (end, None, message)
            }
            WorkloadVerdict::TimedOut(message) => (SurgeResult::TimedOut, Some("SurgeTimedOut"), message),
            WorkloadVerdict::Aborted(message) => (SurgeResult::Aborted, Some("SurgeAborted"), message),
            WorkloadVerdict::Failed(message) | WorkloadVerdict::Wait(_, message) => {
                (SurgeResult::Other, Some("SurgeFailed"), message)
            }
        };
        if let Some(reason) = warning {
            self.warn(&turn, reason, message.clone());
        }
        if matches!(
            self.interceptor.declaration.name,
            DEPLOYMENT_INTERCEPTOR | HPA_INTERCEPTOR
        ) {
            self.log(&turn, &EventContent::normal("SurgeEnded", "Intercept", &message));
        }
        if gives_up {
            Box::pin(record_give_up(&self.cluster.context, &turn)).await;
        }
        if self.interceptor.declaration.name == DEPLOYMENT_INTERCEPTOR
            && let Some(pod) = pod_of(&self.cluster.context.stores, &turn)
        {
            self.cluster
                .context
                .stores
                .outcomes
                .note_surge(pod.uid(), end.into());
        }
        message
    }

    /// Whether the turn must end to leave time for a later hook.
    ///
    /// This applies to a pod that will be terminated whatever Drydock does, as in a node's shutdown. The turn ends once half of
    /// the time until the request's deadline has passed.
    fn must_leave_time_for_hook(&self, turn: &Turn) -> bool {
        let (context, request) = (&self.cluster.context, turn.request());
        let order = request
            .status
            .iter()
            .flat_map(|status| &status.target_interceptors);
        let mut later = order.skip_while(|one| one.name != self.interceptor.declaration.name);
        later.any(|one| hook_name(&one.name).is_some())
            && pod_of(&context.stores, turn)
                .and_then(|pod| halfway_to_kill(&context.stores, &request, &pod))
                .is_some_and(|at| at <= context.clock.now())
    }

    /// Writes a step of the surge to the action log. The log recognizes a repeated step by the Event's reason, not by its text,
    /// because the text can name a different replacement at each attempt.
    fn log(&self, turn: &Turn, event: &EventContent) {
        let context = &self.cluster.context;
        if let Some(pod) = pod_of(&context.stores, turn) {
            context.log_step(&turn.request(), &pod, self.interceptor.declaration.name, event);
        }
    }

    fn warn(&self, turn: &Turn, reason: &'static str, note: String) {
        self.log(turn, &EventContent::warning(reason, "Intercept", &note));
        if let Some(pod) = pod_of(&self.cluster.context.stores, turn) {
            self.cluster.warn(&*pod, reason, note);
        }
    }

    /// Whether pod affinity lets the replacement run only beside a pod that cannot leave the node being drained. Starting a surge
    /// would then only delay the drain.
    async fn is_tied_to_drained_node(&self, turn: &Turn, pod: &Pod) -> bool {
        let (checks, request) = (&self.cluster.last_checks, turn.request());
        self.interceptor.later_interceptor_adds_pod.is_some()
            && !(self.interceptor.has_change_to_undo)(&pod.metadata)
            && checks
                .is_tied_to_drained_node(&self.cluster.context, &request, pod)
                .await
    }

    /// Registers the turn with the pod's workload, and waits for the final verdict.
    async fn verdict(&self, turn: &Turn) -> WorkloadVerdict {
        loop {
            if let Some(pod) = pod_of(&self.cluster.context.stores, turn) {
                (self.interceptor.report_annotations)(&self.cluster, &pod);
                if Box::pin(self.is_tied_to_drained_node(turn, &pod)).await {
                    return WorkloadVerdict::Complete(
                        SurgeResult::Placement,
                        InterceptorOutcome::Skipped.message(TIED),
                    );
                }
                let key = self.key(&pod);
                let has_no_do_not_evict = pod
                    .do_not_evict()
                    .is_none_or(|do_not_evict| !do_not_evict.lasts(turn.now()));
                let (pending, verdict) = PendingDecision::new(
                    turn.clone(),
                    self.interceptor.declaration.name,
                    has_no_do_not_evict,
                );
                self.update(&key, |state| {
                    state
                        .pending_decisions
                        .insert(pod.uid().to_owned(), Arc::new(pending))
                });
                self.queue.add(key);
                // If the pod has got another owner, the reconciler drops the pending decision, and this receive fails. Loop, to
                // register the turn with the new workload.
                if let Ok(verdict) = verdict.await {
                    return verdict;
                }
            }
            sleep(POLL).await;
        }
    }

    pub(super) async fn reconcile(&self, key: Key) -> Outcome {
        let context = &self.cluster.context;
        let state = self.update(&key, |state| {
            state
                .pending_decisions
                .retain(|_, pending| pending.is_valid(&context.stores));
            state.clone()
        });
        let workload = self.observe(&key, &state);
        let (host, clock) = (&context.clients.host, &*context.clock);
        if let Some(startups) = state
            .startups
            .check(host, clock, &key.namespace, &workload.members)
            .await
        {
            self.update(&key, |state| state.startups = startups);
            // Reconcile again at once instead of planning now: the caches may have changed during these API calls.
            return Outcome::Wait(Some(context.clock.now()));
        }
        let autoscaler = self.cluster.autoscalers.get(&key);
        let pods = workload.pods.values().map(|pod| &pod.metadata);
        let objects: Vec<_> = pods.chain(autoscaler.as_ref().map(|hpa| &hpa.metadata)).collect();
        let is_stale = objects
            .iter()
            .any(|object| state.stale_versions.get(&object.uid) == Some(&object.resource_version));
        if !is_stale && !self.act(&workload, &state).await {
            return Outcome::Retry;
        }
        let size = objects.len();
        let mut all = lock(&self.states);
        let is_idle = all
            .get(&key)
            .is_none_or(|state| state.pending_decisions.is_empty() && state.stale_versions.is_empty());
        if is_idle && !objects.into_iter().any(self.interceptor.has_change_to_undo) {
            all.remove(&key);
            return Outcome::batch(None, DELAY_PER_POD, size);
        }
        Outcome::batch(context.clock.now().checked_add(POLL).ok(), DELAY_PER_POD, size)
    }

    fn update<T>(&self, key: &Key, change: impl FnOnce(&mut WorkloadState) -> T) -> T {
        change(lock(&self.states).entry(key.clone()).or_default())
    }

    fn observe(&self, key: &Key, state: &WorkloadState) -> Workload {
        let mut pods = self.cluster.pods(key);
        // A key of the kind Pod stands for a pod without a workload. Drop that pod here once it has a workload, under whose key
        // it is then decided.
        pods.retain(|pod| !pod.is_terminating() && (key.kind != "Pod" || self.key(pod) == *key));
        let context = &self.cluster.context;
        let ranking = ranking(&context.stores, &key.namespace);
        let members = pods.iter().filter(|pod| !pod.is_terminal());
        let mut members: Vec<_> = members.map(|pod| self.member(pod, state, &ranking)).collect();
        state.startups.annotate(&mut members);
        self.count_abandoned_as_staying(&pods, &mut members);
        let paused_at = if members.iter().any(WorkloadPod::pauses_queue) {
            let now = context.clock.now();
            self.update(key, |state| state.paused_at = now);
            now
        } else {
            state.paused_at
        };
        for member in &mut members {
            member.paused_at = paused_at;
        }
        let hook_acted_on = members.iter().filter(|member| member.has_hook_acted);
        let hook_acted_on = hook_acted_on.map(|member| member.uid.clone()).collect();
        let once_ready = members.iter().filter(|member| member.was_ready);
        let once_ready = once_ready.map(|member| member.uid.clone()).collect();
        self.update(key, |state| {
            (state.hook_acted_on, state.once_ready) = (hook_acted_on, once_ready);
        });
        let pods = pods.into_iter().map(|pod| (pod.uid().to_owned(), pod)).collect();
        if let Some(later_interceptor_adds_pod) = self.interceptor.later_interceptor_adds_pod {
            let adds_pod = |name: &str, pod: &Pod| later_interceptor_adds_pod(&self.cluster, name, pod);
            add_blocking_pdbs(
                &self.cluster,
                self.interceptor.declaration.name,
                &mut members,
                &pods,
                adds_pod,
            );
        }
        Workload {
            key: key.clone(),
            members,
            pods,
        }
    }

    /// Counts a pod as staying (`Unrequested`) if its eviction waits for a drainer that has stopped retrying.
    ///
    /// This applies only while somebody still waits for the eviction of another pod of the workload. Otherwise the drainer may
    /// merely be slow. If its pods counted as staying, the interceptor could release further pods for eviction, and the returning
    /// drainer would evict them all at once.
    ///
    /// Only the Deployment interceptor does this, and only for pods that are not detached. A detached pod keeps its replacement,
    /// and counts as leaving, until its request is withdrawn.
    fn count_abandoned_as_staying(&self, pods: &[Arc<Pod>], members: &mut [WorkloadPod]) {
        let (stores, now) = (&self.cluster.context.stores, self.cluster.context.clock.now());
        let may_stay = |member: &WorkloadPod| member.stage.is_past() && member.detachment.is_none();
        if self.interceptor.declaration.name != DEPLOYMENT_INTERCEPTOR
            || !members.iter().any(|one| one.is_wanted)
        {
            return;
        }
        let pods: HashMap<_, _> = pods.iter().map(|pod| (pod.uid(), pod)).collect();
        for member in members.iter_mut().filter(|member| may_stay(member)) {
            if pods
                .get(member.uid.as_str())
                .is_some_and(|pod| is_abandoned(stores, pod, now))
            {
                member.stage = WorkloadStage::Unrequested;
            }
        }
    }

    fn member(&self, pod: &Pod, state: &WorkloadState, ranking: &EvictionRanking) -> WorkloadPod {
        let context = &self.cluster.context;
        let pending = state.pending_decisions.get(pod.uid());
        let mut member = WorkloadPod::new(pod, WorkloadStage::Unrequested, String::new());
        member.is_capacity_coming |= state.scale_ups.include(pod.uid(), context.clock.now());
        if let Some(pending) = pending {
            pending.copy_state_to(&mut member);
        }
        member.has_hook_acted = state.hook_acted_on.contains(pod.uid())
            || (member.detachment.is_some() && HandOver::of(&context.stores, pod).has_taken_effect());
        member.was_ready = pod.is_ready() || state.once_ready.contains(pod.uid());
        member.rank = ranking.rank(pod.labels());
        let Some(request) = context.stores.request_of(pod) else {
            return member;
        };
        member.request_uid = request.uid().unwrap_or_default();
        member.stage = match pending {
            Some(pending) if pending.is_open() => WorkloadStage::Active(pending.since),
            pending => WorkloadStage::of(&request, self.interceptor.declaration.name, pending.is_some()),
        };
        let mut active = request
            .status
            .iter()
            .flat_map(|status| &status.active_interceptors);
        // A later hook waits for the pod's PDB without a limit, so the queued pods must not wait for that hook.
        let awaits_pdb = member.stage == WorkloadStage::Later
            && blocked_reason(&request).is_some_and(Reason::is_by_budget);
        member.is_at_hook = (active.any(|name| hook_name(name).is_some()) && !awaits_pdb)
            || self
                .cluster
                .last_checks
                .rechecks
                .is_delayed_by_hook(&member.request_uid);
        member.is_unready_by_hook = HandOver::of(&context.stores, pod).has_ended_readiness();
        // After a failure the drainer evicts the pod, so the request does not show that a PDB rejects the eviction. The pod
        // would seem about to leave, and the pods that await their turn would never time out.
        if member.stage == WorkloadStage::Evicting
            && awaits_caller(&context.stores, &request, pod)
            && blocking_pdb(&self.cluster, pod, member.is_unready_by_hook, Peers::default()).is_some()
        {
            member.stage = WorkloadStage::Rejected;
        }
        if let WorkloadStage::Active(_) = member.stage {
            member.deadline = surge_end(&context.stores, &request, pod);
            member.is_wanted = is_wanted(&context.stores, &request, pod, context.clock.now());
            member.caller_may_time_out = deadlines::caller_may_time_out(&request);
            member.prolongs_outage = prolongs_outage(&context.stores, &request, pod, context.clock.now());
        }
        if member.stage == WorkloadStage::Before && !ranking.is_empty() {
            member.progresses_until = progresses_until(&context.stores, &request, pod);
        }
        // Once the request's `ignoreBudgetsAfter` has passed, give the pod the first rank, so that it no longer waits for the
        // eviction order that hooks set.
        if request
            .spec
            .ignore_budgets_after()
            .is_some_and(|at| at <= context.clock.now())
        {
            member.rank = EvictionRank::FIRST;
        }
        member
    }

    /// Whether a node autoscaler is adding a node for one of the workload's pods, and the current plan does not take that node
    /// into account. Remembers the scale-ups that it finds, for the next plan.
    async fn finds_scale_up(&self, workload: &Workload) -> bool {
        let context = &self.cluster.context;
        let found = self.node_autoscalers.scale_ups(context, &workload.pods).await;
        let is_new = |member: &WorkloadPod| {
            !member.is_capacity_coming && found.include(&member.uid, context.clock.now())
        };
        let has_new = workload.members.iter().any(is_new);
        self.update(&workload.key, |state| state.scale_ups = found);
        has_new
    }

    /// Makes the interceptor's plan, sends its writes, and reports its verdicts. Returns `false` if a write must be retried with
    /// backoff.
    async fn act(&self, workload: &Workload, state: &WorkloadState) -> bool {
        let planned_at = self.cluster.context.clock.now();
        let WorkloadPlan {
            writes,
            mut verdicts,
            deferred,
        } = (self.interceptor.plan)(&self.cluster, workload);
        let aborts = verdicts
            .values()
            .any(|verdict| matches!(verdict, WorkloadVerdict::Aborted(_)));
        if aborts && Box::pin(self.finds_scale_up(workload)).await {
            return true;
        }
        if let Some(cause) = (self.interceptor.unavailable)(&self.cluster) {
            verdicts = WorkloadVerdict::failed(cause).for_all(&workload.members);
        }
        for member in &workload.members {
            if let Some((pending, verdict)) = state
                .pending_decisions
                .get(&member.uid)
                .zip(verdicts.get_mut(&member.uid))
            {
                self.revise(member, pending, verdict);
                if member.detachment.is_some() && self.interceptor.declaration.name == DEPLOYMENT_INTERCEPTOR
                {
                    *verdict = verdict.clone().once_begun();
                }
                self.note_new_do_not_evict(workload, member, pending);
            }
        }
        let mut completions = Vec::new();
        for (uid, pending) in state
            .pending_decisions
            .iter()
            .filter(|(_, pending)| pending.is_open())
        {
            match verdicts.remove(uid) {
                Some(verdict) if verdict.is_final() => completions.push((pending, verdict)),
                // Report a wait before the plan's writes are sent, to save a status update. Before each write for this turn,
                // `Turn::fence` updates the request's status anyway, and that update then carries the wait's message.
                Some(verdict) => pending.report(verdict),
                None if pod_of(&self.cluster.context.stores, &pending.turn)
                    .is_some_and(|pod| pod.is_terminating()) =>
                {
                    pending.report(WorkloadVerdict::skipped(NoSurgeReason::Terminating));
                }
                None => drop(self.update(&workload.key, |state| state.pending_decisions.remove(uid))),
            }
        }
        self.update(&workload.key, |state| state.stale_versions.clear());
        let begins_surge = writes.iter().any(|write| !write.turns.is_empty());
        let mut results = Vec::new();
        let (first, rest): (Vec<_>, Vec<_>) = writes.into_iter().partition(WorkloadWrite::goes_first);
        for writes in [first, rest] {
            if results.iter().all(|result| *result == PlanWriteResult::Done) {
                let sent = stream::iter(writes).map(|write| self.write(workload, state, write));
                results = sent.buffer_unordered(CONCURRENT_WRITES).collect().await;
            }
        }
        if results.iter().all(|result| *result == PlanWriteResult::Done) {
            for pending in deferred.iter().filter_map(|uid| state.pending_decisions.get(uid)) {
                pending.defer();
            }
            let members = workload.members.iter();
            members
                .filter(|member| member.is_denial_outdated(planned_at, begins_surge))
                .filter_map(|member| state.pending_decisions.get(&member.uid))
                .for_each(|pending| pending.clear_failure());
            for (pending, verdict) in completions {
                pending.report(verdict);
            }
        }
        !results.contains(&PlanWriteResult::Failed)
    }

    /// Remembers that the pod got a do-not-evict annotation or label during its surge. The pre-eviction checks then know that the
    /// annotation or label is new, even if the pod is no longer detached, as after an abort.
    fn note_new_do_not_evict(&self, workload: &Workload, member: &WorkloadPod, pending: &PendingDecision) {
        let stores = &self.cluster.context.stores;
        let had_no_do_not_evict =
            member.had_no_do_not_evict || member.detachment.iter().any(|record| record.was_unmarked);
        let do_not_evict = workload.pods.get(&member.uid).and_then(|pod| pod.do_not_evict());
        if self.interceptor.later_interceptor_adds_pod.is_some()
            && had_no_do_not_evict
            && do_not_evict.is_some_and(|do_not_evict| do_not_evict.lasts(pending.turn.now()))
        {
            self.cluster
                .last_checks
                .rechecks
                .note_new_do_not_evict(&stores.requests, &pending.turn.request());
        }
    }

    /// Applies two rules to `verdict`. If the interceptor surges, a timeout normally does not end the turn while a PDB rejects
    /// the pod's eviction. And a wait can [end early](Self::early_end).
    fn revise(&self, member: &WorkloadPod, pending: &PendingDecision, verdict: &mut WorkloadVerdict) {
        let now = self.cluster.context.clock.now();
        match (&*verdict, &member.blocking_pdb) {
            (WorkloadVerdict::TimedOut(message), Some(_)) => {
                let mut member = member.clone();
                if member.after_timeout(now).is_none() {
                    self.warn(&pending.turn, "SurgeTimedOut", message.clone());
                    member.failed_attempt =
                        Some(pending.record_failure(SurgeFailure::TimedOut(message.clone())));
                }
                if let Some(kept) = member.after_timeout(now) {
                    *verdict = kept;
                }
            }
            // An early end would not help while a PDB rejects the eviction, since the pod's hooks normally wait for the PDB too.
            (WorkloadVerdict::Wait(..), None) if member.deadline.is_some_and(|end| end <= now) => {
                if let Some(why) = self.early_end(member, &pending.turn.request()) {
                    let message = InterceptorOutcome::Stopped.message(why);
                    *verdict = WorkloadVerdict::Complete(SurgeResult::TimedOut, message);
                }
            }
            _ => {}
        }
    }

    /// Why the pod's wait has to end now, before its timeout, as a clause: a later `http` or `job` hook needs the time until the
    /// request's deadline, or the surge has reached a deadline of its own.
    fn early_end(&self, member: &WorkloadPod, request: &EvictionRequest) -> Option<&'static str> {
        let context = &self.cluster.context;
        let has_passed = |time: Option<Timestamp>| time.is_some_and(|time| time <= context.clock.now());
        let hook_start = deadlines::surge_deadline(request)
            .and_then(|deadline| latest_hook_start(&context.stores, request, deadline));
        if has_passed(hook_start) {
            return Some("the pod's hook needs the time that is left until the deadline");
        }
        // Keep a surge that may be the only way past the PDB. Also keep the wait of a StatefulSet's pod, which protects a quorum.
        let may_end = self.interceptor.later_interceptor_adds_pod.is_some() && !member.is_behind_pdb;
        (may_end && has_passed(deadlines::early_surge_deadline(request)))
            .then_some("the drain has no more time for the surge")
    }
}
