//! Runs one workload interceptor: observes a workload, asks the interceptor for a plan, sends the plan's writes, and reports its
//! verdicts.
//!
//! A *turn* is the time in which the interceptor is active for one request. A `Ticket` is a turn's pending decision.

#[cfg(test)]
mod tests;
mod writes;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::HPA_INTERCEPTOR;
use drydock_client::interceptor::Turn;
use drydock_drain::hooks::{EvictionRank, EvictionRanking};
use drydock_drain::interceptor_outcome::InterceptorOutcome;
use drydock_drain::interceptors::RuleSource;
use drydock_drain::leaves_last::TIED;
use drydock_drain::node_drain::deadlines;
use drydock_drain::preemption::Preemption;
use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, NoSurgeReason};
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use kube::api::ObjectMeta;
use tokio::time::sleep;

use self::writes::Written;
use super::attempts::Failure;
use super::cluster::Cluster;
use super::ends::End;
use super::model::{Member, Stage, Verdict, Verdicts};
use super::node_autoscalers::{NodeAutoscalers, ScaleUps};
use super::own_request::OwnRequest;
use super::setbacks::add_holds;
use super::startups::Startups;
use super::ticket::Ticket;
use super::write::Write;
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::interceptors::turns::{give_up, pod_of};
use crate::last_checks::caller::{is_abandoned, is_wanted};
use crate::last_checks::hand_over::{HandOver, half_time, hook_time, moves_until, ranking, surge_end};
use crate::last_checks::prolongs_outage;
use crate::runtime::events::EventContent;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::{Outcome, WorkQueue};

/// A busy workload is reconciled when one of its pods changes, and at this interval for everything else. That reads only caches.
const POLL: Duration = Duration::from_secs(1);
/// The delay between two reconciles of a workload, per pod. It batches the changes of a large one.
const DELAY_PER_POD: Duration = Duration::from_micros(100);
/// How many writes of one workload are in flight at a time.
const CONCURRENT_WRITES: usize = 8;

/// What differs between the workload interceptors.
#[derive(Debug)]
pub(super) struct Interceptor {
    pub(super) declaration: RuleSource<'static>,
    /// The name of its queue in metrics.
    pub(super) queue: &'static str,
    /// Why the interceptor cannot work, as part of a sentence.
    pub(super) unavailable: fn(&Cluster) -> Option<String>,
    /// The workload of a pod. A pod without a workload is decided on its own.
    pub(super) key: fn(&Cluster, &Pod) -> Option<Key>,
    /// Whether the interceptor applies to a pod that does not name it.
    pub(super) applies: fn(&Cluster, &Pod) -> bool,
    /// Publishes an Event for each invalid annotation that the interceptor would read for a pod.
    pub(super) report_annotations: fn(&Cluster, &Pod),
    /// Whether a pod or autoscaler has a change that may have to be undone.
    pub(super) is_marked: fn(&ObjectMeta) -> bool,
    /// Set only for an interceptor that adds pods, and so can make a PDB allow an eviction. Says whether the later built-in
    /// interceptor of the given name could add a pod too.
    pub(super) yields_to: Option<fn(&Cluster, &str, &Pod) -> bool>,
    pub(super) plan: fn(&Cluster, &Workload) -> Plan,
}

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) key: Key,
    /// Its pods that are not terminating, by UID.
    pub(super) pods: HashMap<String, Arc<Pod>>,
    pub(super) members: Vec<Member>,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) writes: Vec<Write>,
    /// The final verdicts apply only if all writes succeed.
    pub(super) verdicts: Verdicts,
    /// The UIDs of the pods that become [`Member::is_deferred`].
    pub(super) deferred: Vec<String>,
    pub(super) requests: Vec<OwnRequest>,
}

impl Plan {
    pub(super) const fn new(writes: Vec<Write>, verdicts: Verdicts) -> Self {
        Self {
            writes,
            verdicts,
            deferred: Vec::new(),
            requests: Vec::new(),
        }
    }
}

/// What the reconciler remembers about a workload while it has turns, or changes that may have to be undone.
#[derive(Debug, Clone, Default)]
struct Busy {
    /// The pending decisions, by the pod's UID.
    tickets: HashMap<String, Arc<Ticket>>,
    /// The resource versions that this reconciler's writes have superseded, by the object's UID. A cached object with such a
    /// version is stale.
    replaced: HashMap<Option<String>, Option<String>>,
    scale_ups: ScaleUps,
    startups: Startups,
    /// When a pod last [paused the queue](Member::pauses_queue).
    paused_at: Timestamp,
    /// The UIDs of the detached pods on which a hook has acted. They are remembered here, because a cancellation frees the hook's
    /// slot that records the action.
    handed_over: HashSet<String>,
    /// The UIDs of the pods that have been seen ready. An unready pod's status does not say whether it is still starting or has
    /// failed since.
    once_ready: HashSet<String>,
    /// When each denied undo is tried again, by the UID of its object.
    denied_undos: HashMap<Option<String>, Timestamp>,
}

#[derive(Debug)]
pub(super) struct Reconciler {
    interceptor: &'static Interceptor,
    cluster: Arc<Cluster>,
    queue: Arc<WorkQueue<Key>>,
    busy: Mutex<HashMap<Key, Busy>>,
    node_autoscalers: NodeAutoscalers,
}

impl Reconciler {
    pub(super) fn new(
        interceptor: &'static Interceptor,
        cluster: Arc<Cluster>,
        queue: Arc<WorkQueue<Key>>,
    ) -> Self {
        Self {
            interceptor,
            cluster,
            queue,
            busy: Mutex::default(),
            node_autoscalers: NodeAutoscalers::default(),
        }
    }

    fn key(&self, pod: &Pod) -> Key {
        (self.interceptor.key)(&self.cluster, pod).unwrap_or_else(|| Key::of(pod))
    }

    pub(super) fn pod_changed(&self, pod: &Pod) {
        let is_marked = (self.interceptor.is_marked)(&pod.metadata);
        if is_marked || !lock(&self.busy).is_empty() {
            let key = self.key(pod);
            if is_marked || lock(&self.busy).contains_key(&key) {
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
            while !self.owes_time_to_hook(&turn) {
                sleep(POLL).await;
            }
        };
        let verdict = tokio::select! {
            biased;
            () = preempted => Verdict::Complete(End::Placement, InterceptorOutcome::Skipped.message("the pod is preempted, so the cluster has no room for a replacement")),
            () = out_of_time => Verdict::Complete(End::TimedOut, InterceptorOutcome::Stopped.message("the pod is terminated at its deadline in any case, and its hook needs the remaining time")),
            verdict = self.verdict(&turn) => verdict,
        };
        let gives_up = verdict.gives_up();
        let (end, warning, message) = match verdict {
            Verdict::Complete(end, message) | Verdict::Unreplaced(end, message) => (end, None, message),
            Verdict::TimedOut(message) => (End::TimedOut, Some("SurgeTimedOut"), message),
            Verdict::Aborted(message) => (End::Aborted, Some("SurgeAborted"), message),
            Verdict::Failed(message) | Verdict::Wait(_, message) => {
                (End::Other, Some("SurgeFailed"), message)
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
            Box::pin(give_up(&self.cluster.context, &turn)).await;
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

    /// Whether the turn must end to leave time for a later hook: the pod is terminated at its deadline whatever Drydock does, as
    /// in a node's shutdown, and half of the time until then has passed.
    fn owes_time_to_hook(&self, turn: &Turn) -> bool {
        let (context, request) = (&self.cluster.context, turn.request());
        let order = request
            .status
            .iter()
            .flat_map(|status| &status.target_interceptors);
        let mut later = order.skip_while(|one| one.name != self.interceptor.declaration.name);
        later.any(|one| hook_name(&one.name).is_some())
            && pod_of(&context.stores, turn)
                .and_then(|pod| half_time(&context.stores, &request, &pod))
                .is_some_and(|at| at <= context.clock.now())
    }

    /// Logs a step of the surge. Repeats are detected by the Event's reason, not its text, because each attempt names another
    /// replacement.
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

    /// Whether starting a surge would only delay the drain: the replacement could run only beside a pod that cannot leave the
    /// node being drained.
    async fn is_in_vain(&self, turn: &Turn, pod: &Pod) -> bool {
        let (checks, request) = (&self.cluster.last_checks, turn.request());
        self.interceptor.yields_to.is_some()
            && !(self.interceptor.is_marked)(&pod.metadata)
            && checks
                .is_tied_to_drained_node(&self.cluster.context, &request, pod)
                .await
    }

    /// Registers the turn with the pod's workload, and waits for the final verdict.
    async fn verdict(&self, turn: &Turn) -> Verdict {
        loop {
            if let Some(pod) = pod_of(&self.cluster.context.stores, turn) {
                (self.interceptor.report_annotations)(&self.cluster, &pod);
                if Box::pin(self.is_in_vain(turn, &pod)).await {
                    return Verdict::Complete(End::Placement, InterceptorOutcome::Skipped.message(TIED));
                }
                let key = self.key(&pod);
                let is_unmarked = pod.do_not_evict().is_none_or(|mark| !mark.lasts(turn.now()));
                let (ticket, verdict) =
                    Ticket::new(turn.clone(), self.interceptor.declaration.name, is_unmarked);
                self.update(&key, |busy| {
                    busy.tickets.insert(pod.uid().to_owned(), Arc::new(ticket))
                });
                self.queue.add(key);
                // The reconciler drops the pending decision if the pod now has another owner. The loop then registers the turn
                // again.
                if let Ok(verdict) = verdict.await {
                    return verdict;
                }
            }
            sleep(POLL).await;
        }
    }

    pub(super) async fn reconcile(&self, key: Key) -> Outcome {
        let context = &self.cluster.context;
        let busy = self.update(&key, |busy| {
            busy.tickets.retain(|_, ticket| ticket.is_valid(&context.stores));
            busy.clone()
        });
        let workload = self.observe(&key, &busy);
        let (host, clock) = (&context.clients.host, &*context.clock);
        if let Some(startups) = busy
            .startups
            .check(host, clock, &key.namespace, &workload.members)
            .await
        {
            self.update(&key, |busy| busy.startups = startups);
            // The observation is outdated after these calls.
            return Outcome::Wait(Some(context.clock.now()));
        }
        let autoscaler = self.cluster.autoscalers.get(&key);
        let pods = workload.pods.values().map(|pod| &pod.metadata);
        let objects: Vec<_> = pods.chain(autoscaler.as_ref().map(|hpa| &hpa.metadata)).collect();
        let is_stale = objects
            .iter()
            .any(|object| busy.replaced.get(&object.uid) == Some(&object.resource_version));
        if !is_stale && !self.act(&workload, &busy).await {
            return Outcome::Retry;
        }
        let size = objects.len();
        let mut all = lock(&self.busy);
        let is_idle = all
            .get(&key)
            .is_none_or(|busy| busy.tickets.is_empty() && busy.replaced.is_empty());
        if is_idle && !objects.into_iter().any(self.interceptor.is_marked) {
            all.remove(&key);
            return Outcome::batch(None, DELAY_PER_POD, size);
        }
        Outcome::batch(context.clock.now().checked_add(POLL).ok(), DELAY_PER_POD, size)
    }

    fn update<T>(&self, key: &Key, change: impl FnOnce(&mut Busy) -> T) -> T {
        change(lock(&self.busy).entry(key.clone()).or_default())
    }

    fn observe(&self, key: &Key, busy: &Busy) -> Workload {
        let mut pods = self.cluster.pods(key);
        // A pod that has found an owner is no longer decided by itself.
        pods.retain(|pod| !pod.is_terminating() && (key.kind != "Pod" || self.key(pod) == *key));
        let context = &self.cluster.context;
        let ranking = ranking(&context.stores, &key.namespace);
        let members = pods.iter().filter(|pod| !pod.is_terminal());
        let mut members: Vec<_> = members.map(|pod| self.member(pod, busy, &ranking)).collect();
        busy.startups.annotate(&mut members);
        self.keep_abandoned(&pods, &mut members);
        let paused_at = if members.iter().any(Member::pauses_queue) {
            let now = context.clock.now();
            self.update(key, |busy| busy.paused_at = now);
            now
        } else {
            busy.paused_at
        };
        for member in &mut members {
            member.paused_at = paused_at;
        }
        let handed_over = members.iter().filter(|member| member.has_handed_over);
        let handed_over = handed_over.map(|member| member.uid.clone()).collect();
        let once_ready = members.iter().filter(|member| member.was_ready);
        let once_ready = once_ready.map(|member| member.uid.clone()).collect();
        self.update(key, |busy| {
            (busy.handed_over, busy.once_ready) = (handed_over, once_ready);
        });
        let pods = pods.into_iter().map(|pod| (pod.uid().to_owned(), pod)).collect();
        if let Some(yields_to) = self.interceptor.yields_to {
            let adds_pod = |name: &str, pod: &Pod| yields_to(&self.cluster, name, pod);
            add_holds(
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

    /// Counts a pod as staying if its eviction waits for a drainer that has stopped retrying, provided that another pod's
    /// eviction is still wanted. If none is, the drainer may merely be slow, and would return to find that all its pods may be
    /// evicted at once.
    ///
    /// A detached pod keeps its replacement, and counts as leaving, until its request is withdrawn. The pods of the other
    /// workload interceptors also keep their state until then.
    fn keep_abandoned(&self, pods: &[Arc<Pod>], members: &mut [Member]) {
        let (stores, now) = (&self.cluster.context.stores, self.cluster.context.clock.now());
        let may_stay = |member: &Member| member.stage.is_past() && member.detachment.is_none();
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
                member.stage = Stage::Unrequested;
            }
        }
    }

    fn member(&self, pod: &Pod, busy: &Busy, ranking: &EvictionRanking) -> Member {
        let context = &self.cluster.context;
        let ticket = busy.tickets.get(pod.uid());
        let mut member = Member::new(pod, Stage::Unrequested, String::new());
        member.is_room_coming |= busy.scale_ups.include(pod.uid(), context.clock.now());
        if let Some(ticket) = ticket {
            ticket.annotate(&mut member);
        }
        member.has_handed_over = busy.handed_over.contains(pod.uid())
            || (member.detachment.is_some() && HandOver::of(&context.stores, pod).has_taken_effect());
        member.was_ready = pod.is_ready() || busy.once_ready.contains(pod.uid());
        member.rank = ranking.rank(pod.labels());
        let Some(request) = context.stores.request_of(pod) else {
            return member;
        };
        member.request_uid = request.uid().unwrap_or_default();
        member.stage = match ticket {
            Some(ticket) if ticket.is_open() => Stage::Active(ticket.since),
            ticket => Stage::of(&request, self.interceptor.declaration.name, ticket.is_some()),
        };
        let mut active = request
            .status
            .iter()
            .flat_map(|status| &status.active_interceptors);
        member.is_at_hook = active.any(|name| hook_name(name).is_some())
            || self.cluster.last_checks.rechecks.is_waiting(&member.request_uid);
        member.is_handed_over = HandOver::of(&context.stores, pod).has_ended_readiness();
        if let Stage::Active(_) = member.stage {
            member.deadline = surge_end(&context.stores, &request, pod);
            member.is_wanted = is_wanted(&context.stores, &request, pod, context.clock.now());
            member.has_impatient_caller = deadlines::caller_may_time_out(&request);
            member.prolongs_outage = prolongs_outage(&context.stores, &request, pod, context.clock.now());
        }
        if member.stage == Stage::Before && !ranking.is_empty() {
            member.moves_until = moves_until(&context.stores, &request, pod);
        }
        // Once `ignoreBudgetsAfter` has passed, the pod no longer waits for the order that hooks set.
        if request
            .spec
            .ignore_budgets_after()
            .is_some_and(|at| at <= context.clock.now())
        {
            member.rank = EvictionRank::FIRST;
        }
        member
    }

    /// Whether a node autoscaler is adding a node for one of the workload's pods, and the plan did not know that. The result is
    /// remembered for the next plan.
    async fn finds_scale_up(&self, workload: &Workload) -> bool {
        let context = &self.cluster.context;
        let found = self.node_autoscalers.scale_ups(context, &workload.pods).await;
        let is_new =
            |member: &Member| !member.is_room_coming && found.include(&member.uid, context.clock.now());
        let has_new = workload.members.iter().any(is_new);
        self.update(&workload.key, |busy| busy.scale_ups = found);
        has_new
    }

    /// Returns `false` if a write is to be retried with backoff.
    async fn act(&self, workload: &Workload, busy: &Busy) -> bool {
        let planned_at = self.cluster.context.clock.now();
        let Plan {
            writes,
            mut verdicts,
            deferred,
            requests,
        } = (self.interceptor.plan)(&self.cluster, workload);
        let aborts = verdicts
            .values()
            .any(|verdict| matches!(verdict, Verdict::Aborted(_)));
        if aborts && Box::pin(self.finds_scale_up(workload)).await {
            return true;
        }
        if let Some(cause) = (self.interceptor.unavailable)(&self.cluster) {
            verdicts = Verdict::failed(cause).for_all(&workload.members);
        }
        for member in &workload.members {
            if let Some((ticket, verdict)) = busy.tickets.get(&member.uid).zip(verdicts.get_mut(&member.uid))
            {
                self.revise(member, ticket, verdict);
                if member.detachment.is_some() && self.interceptor.declaration.name == DEPLOYMENT_INTERCEPTOR
                {
                    *verdict = verdict.clone().once_begun();
                }
                self.note_new_mark(workload, member, ticket);
            }
        }
        let mut completions = Vec::new();
        for (uid, ticket) in busy.tickets.iter().filter(|(_, ticket)| ticket.is_open()) {
            match verdicts.remove(uid) {
                Some(verdict) if verdict.is_final() => completions.push((ticket, verdict)),
                // Report a wait before the writes, so that the status write of `Turn::fence` also carries the message.
                Some(verdict) => ticket.report(verdict),
                None if pod_of(&self.cluster.context.stores, &ticket.turn)
                    .is_some_and(|pod| pod.is_terminating()) =>
                {
                    ticket.report(Verdict::skipped(NoSurgeReason::Terminating));
                }
                None => drop(self.update(&workload.key, |busy| busy.tickets.remove(uid))),
            }
        }
        self.update(&workload.key, |busy| busy.replaced.clear());
        let has_surged = writes.iter().any(|write| !write.turns.is_empty());
        let mut results = Vec::new();
        let (first, rest): (Vec<_>, Vec<_>) = writes.into_iter().partition(Write::goes_first);
        for writes in [first, rest] {
            if results.iter().all(|result| *result == Written::Yes) {
                let sent = stream::iter(writes).map(|write| self.write(workload, busy, write));
                results = sent.buffer_unordered(CONCURRENT_WRITES).collect().await;
            }
        }
        if results.iter().all(|result| *result == Written::Yes) {
            for ticket in deferred.iter().filter_map(|uid| busy.tickets.get(uid)) {
                ticket.defer();
            }
            let members = workload.members.iter();
            members
                .filter(|member| member.is_denial_outdated(planned_at, has_surged))
                .filter_map(|member| busy.tickets.get(&member.uid))
                .for_each(|ticket| ticket.resume());
            for (ticket, verdict) in completions {
                ticket.report(verdict);
            }
        }
        let drydock = &self.cluster.context.clients.drydock;
        for request in requests {
            if !request.send(drydock, self.interceptor.declaration.name).await {
                return false;
            }
        }
        !results.contains(&Written::Failed)
    }

    /// Remembers a do-not-evict annotation that the pod got during its surge. The pre-eviction checks then respect the annotation
    /// even if the pod is no longer detached, as after an abort.
    fn note_new_mark(&self, workload: &Workload, member: &Member, ticket: &Ticket) {
        let stores = &self.cluster.context.stores;
        let was_unmarked = member.was_unmarked || member.detachment.iter().any(|record| record.was_unmarked);
        let mark = workload.pods.get(&member.uid).and_then(|pod| pod.do_not_evict());
        if self.interceptor.yields_to.is_some()
            && was_unmarked
            && mark.is_some_and(|mark| mark.lasts(ticket.turn.now()))
        {
            self.cluster
                .last_checks
                .rechecks
                .note_new_mark(&stores.requests, &ticket.turn.request());
        }
    }

    /// The rules that all workload interceptors share: a timeout does not end a turn whose PDB rejects the eviction, and a wait
    /// leaves time for the hooks that follow.
    fn revise(&self, member: &Member, ticket: &Ticket, verdict: &mut Verdict) {
        let (stores, now) = (&self.cluster.context.stores, self.cluster.context.clock.now());
        match (&*verdict, &member.hold) {
            (Verdict::TimedOut(message), Some(_)) => {
                let mut member = member.clone();
                if member.after_timeout(now).is_none() {
                    self.warn(&ticket.turn, "SurgeTimedOut", message.clone());
                    member.setback = Some(ticket.set_back(Failure::TimedOut(message.clone())));
                }
                if let Some(kept) = member.after_timeout(now) {
                    *verdict = kept;
                }
            }
            // End the wait early if the pod's hooks need the remaining time. That would not help while a PDB rejects the
            // eviction, since no hook would start.
            (Verdict::Wait(..), None) if member.deadline.is_some_and(|end| end <= now) => {
                let request = ticket.turn.request();
                let due = deadlines::surge_deadline(&request)
                    .and_then(|deadline| hook_time(stores, &request, deadline));
                if due.is_some_and(|due| due <= now) {
                    let message = InterceptorOutcome::Stopped
                        .message("the pod's hook needs the time that is left until the deadline");
                    *verdict = Verdict::Complete(End::TimedOut, message);
                }
            }
            _ => {}
        }
    }
}
