//! While a story runs: whether the cause of each wait is true, and for how long it has not been.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use drydock_client::evictionrequest::DEPLOYMENT_INTERCEPTOR;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::Rule;
use super::facts::{Drained, Facts};
use super::rules::{SURGE_TIMEOUT, nodes_of};
use crate::fixture::{is_terminating, is_true, name};
use crate::scenes::findings::first_of;
use crate::scenes::fragile::{is_fragile, is_protected};
use crate::scenes::history::{Change, State, uid};
use crate::scenes::moves::is_marked;
use crate::scenes::plot::{Drainer, Notice};
use crate::scenes::rest::{BUDGET_REASONS, reason_of};
use crate::scenes::scene::{Action, App, Budget, Hook, Outcome};
use crate::scenes::trial::{Trial, active_interceptor, has_ended, node_of, serves};
use crate::scenes::twins::twin::is_detached;

const INTERVAL: Duration = Duration::from_secs(3);
/// How long Drydock may take to act when a cause or a fault has ended. That includes an election.
pub(super) const REACTION: Duration = Duration::from_secs(30);
/// A pod that is left to its caller counts as leaving for this long after the last attempt.
const CALLER_IS_GONE: Duration = Duration::from_secs(30);
/// The longest pause before a surge behind a PDB is tried again.
const SURGE_RETRY: Duration = Duration::from_mins(5);
/// How long a pod may stay out of service after its hook has ended.
const RESUMPTION: Duration = Duration::from_mins(1);
/// A PDB that has blocked so shortly before a drainer's limit excuses a miss.
const LAST_TURN: Duration = Duration::from_mins(3);
/// The one wait that may outlast its bound: a pod that has never been ready cannot end a `wait` hook, whose timeout applies instead.
const STILL_STARTING: &str = "still starting";

/// A wait that must end, and how long it may last.
struct Bound(Rule, &'static str, Duration);

const fn idle(what: &'static str) -> Bound {
    Bound(Rule::NoIdleWait, what, REACTION)
}

/// How many of the request's interceptors have completed.
fn completed(request: &Value) -> usize {
    let entries = request["status"]["interceptors"].as_array().into_iter().flatten();
    entries.filter(|one| one["completionTime"].is_string()).count()
}

/// A pod at one moment.
struct Look<'a> {
    trial: &'a Trial<'a>,
    facts: &'a Facts,
    state: &'a State,
    app: &'a App,
    pod: &'a Value,
    request: &'a Value,
    /// Without those that are terminating.
    siblings: Vec<&'a Value>,
    replicas: usize,
}

impl<'a> Look<'a> {
    fn new(
        trial: &'a Trial<'a>,
        facts: &'a Facts,
        state: &'a State,
        (app, pod): (&'a App, &'a Value),
    ) -> Self {
        let mut siblings = state.siblings(app, pod);
        siblings.retain(|other| !is_terminating(other));
        let (request, replicas) = (
            state.request(pod).unwrap_or(&Value::Null),
            facts.replicas(app, Instant::now()),
        );
        Self {
            trial,
            facts,
            state,
            app,
            pod,
            request,
            siblings,
            replicas,
        }
    }

    fn is_asked(&self, pod: &Value) -> bool {
        self.facts
            .is_asked(self.trial, pod, Instant::now(), CALLER_IS_GONE)
    }

    fn budget_blocks(&self) -> bool {
        self.budget_blocks_without(|_| false)
    }

    /// A sibling that hands over has a disruption for itself, and a pod that its hook has made unready is judged as ready.
    fn budget_blocks_without(&self, is_gone: impl Fn(&Value) -> bool) -> bool {
        let is_healthy =
            |other: &&&Value| serves(other) && !is_gone(other) && self.trial.holders(other).is_empty();
        let healthy = self.siblings.iter().filter(is_healthy).count();
        let is_unready = !is_true(self.pod, "ContainersReady") && !self.trial.is_out_of_service(self.pod);
        // Kubernetes lets an unready pod go only while the PDB has a healthy one.
        let is_stuck = is_unready && healthy == 0 && self.app.budget != Budget::None;
        is_stuck || !self.app.budget_allows_of(self.replicas, healthy)
    }

    /// A sibling with a slot of a `wait` hook keeps its disruption from other hooks, although not from evictions.
    fn budget_blocks_hook(&self) -> bool {
        let has_slot = |request| {
            let (hook, reason) = (self.trial.active_hook(request), reason_of(request));
            hook.is_some_and(|hook| hook.action == Action::Wait && hook.group.is_some())
                && reason != "HookSlot"
                && !BUDGET_REASONS.contains(&reason)
        };
        self.budget_blocks_without(|other| self.state.request(other).is_some_and(has_slot))
    }

    /// How many other pods serve, and are not on their way out.
    fn staying(&self) -> usize {
        let is_leaving = |other: &Value| {
            let is_past_surge = |request| active_interceptor(request) != DEPLOYMENT_INTERCEPTOR;
            is_detached(other)
                || !self.trial.holders(other).is_empty()
                || (self.is_asked(other) && self.state.request(other).is_some_and(is_past_surge))
        };
        self.siblings
            .iter()
            .filter(|other| serves(other) && !is_leaving(other))
            .count()
    }

    /// Whether another pod is missing, unready or outdated, or gets on with its own eviction.
    fn has_to_queue(&self) -> bool {
        let place = |request| (active_interceptor(request), reason_of(request) == "HookSlot");
        let is_ahead = |other: &Value| {
            self.state.request(other).is_some_and(|request| {
                let is_in_hook = self.trial.active_hook(request).is_some();
                // After a failed surge, a request stays where it is until its caller's next attempt.
                let is_further = completed(request) > completed(self.request);
                (place(request) != place(self.request) || is_further) && (is_in_hook || self.is_asked(other))
            })
        };
        self.siblings.len() + 1 < self.replicas
            || self.is_updating()
            || self
                .siblings
                .iter()
                .any(|other| !serves(other) || is_detached(other) || is_ahead(other))
    }

    fn is_updating(&self) -> bool {
        let mut members = self.siblings.iter().chain([&self.pod]);
        members.any(|pod| self.facts.is_outdated(self.app, pod))
    }

    /// Whether a replacement would start, and satisfy the PDB.
    fn surge_would_help(&self) -> bool {
        let pods = self.state.all("Pod");
        let has_room = |node: &Value| {
            let cpu = node["status"]["allocatable"]["cpu"]
                .as_str()
                .and_then(|cpu| cpu.parse().ok());
            !is_marked(node) && cpu > Some(pods.iter().filter(|pod| node_of(pod) == Some(name(node))).count())
        };
        self.app.may_surge()
            && self.app.budget_allows_of(self.replicas, self.replicas)
            && serves(self.pod)
            && self.trial.can_pull.get()
            && !self.facts.has_quota()
            && !self.trial.lacks_database(self.app)
            && self.state.all("Node").into_iter().any(has_room)
    }

    fn in_surge(&self) -> Option<Bound> {
        match (is_detached(self.pod), self.budget_blocks()) {
            _ if self.is_updating() => None,
            (true, _) if self.staying() >= self.replicas => Some(idle("it is replaced")),
            (true, true) => None,
            (true, false) => Some(Bound(
                Rule::NoIdleWait,
                "its surge does not time out",
                SURGE_TIMEOUT + REACTION,
            )),
            (false, _) if self.has_to_queue() => None,
            (false, true) => self.surge_would_help().then_some(Bound(
                Rule::NoIdleWait,
                "a surge would satisfy its PDB",
                SURGE_RETRY + REACTION,
            )),
            (false, false) => Some(idle("it is not surged")),
        }
    }

    fn in_hook(&self, hook: &Hook) -> Option<Bound> {
        if reason_of(self.request) == "HookSlot" {
            let mut hooks = self.state.all("EvictionHook").into_iter();
            let has_slot =
                |one: &Value| name(one).starts_with(self.app.name) && one["status"]["slots"][0].is_object();
            let is_taken = self.has_to_queue() && (!self.app.counts_only_slots(hook) || hooks.any(has_slot));
            // The PDB also keeps the pod that has the slot.
            return (!is_taken && !self.budget_blocks()).then_some(idle("a slot is free"));
        }
        // The next attempt waits for the PDB like the first.
        if reason_of(self.request) == "HookFailed" && self.budget_blocks() {
            return None;
        }
        // The named stories check that a stalled update ends this wait.
        let is_outdated = |other: &&Value| serves(other) && self.facts.is_outdated(self.app, other);
        if self.siblings.iter().any(is_outdated)
            && self.request.to_string().contains("when the rolling update")
        {
            return None;
        }
        if !hook.never_succeeds() && self.trial.has_been_ready(self.pod) {
            return Some(Bound(
                Rule::NoIdleWait,
                "its hook would succeed",
                hook.delay + REACTION,
            ));
        }
        (!hook.retries).then(|| {
            Bound(
                Rule::NoIdleWait,
                "its hook does not end",
                hook.timeout() + REACTION,
            )
        })
    }

    /// `None` while the cause of the wait is true, and may last.
    fn wait(&self) -> Option<Bound> {
        // It leaves last. The waits of the others have their own bounds.
        let is_ahead = |other: &Value| {
            node_of(other) == node_of(self.pod)
                && other["metadata"]["labels"]["app"] != self.app.name
                && !is_terminating(other)
                && self.state.request(other).is_some()
        };
        // The selector of the pool pins every app to its last node.
        let is_alone =
            self.state.all("Node").len() == 1 && serves(self.pod) && self.trial.holders(self.pod).is_empty();
        let is_behind = self.state.all("Pod").into_iter().any(is_ahead);
        if is_alone && is_behind {
            return None;
        }
        if self.app.is_pinned() {
            let bound = Bound(
                Rule::NoIdleWait,
                "no other pod is held",
                CALLER_IS_GONE + REACTION,
            );
            return (!is_behind).then_some(bound);
        }
        let is_last =
            self.app.may_surge() && self.staying() == 0 && (is_detached(self.pod) || self.replicas > 1);
        let reason = reason_of(self.request);
        // The request of a pod that is left to its caller names no reason, also where the PDB rejects that caller.
        let awaits_replacement = reason.starts_with("Replacement")
            || (is_detached(self.pod) && serves(self.pod) && !self.budget_blocks());
        match self.trial.active_hook(self.request) {
            _ if active_interceptor(self.request) == DEPLOYMENT_INTERCEPTOR => self.in_surge(),
            Some(hook) if reason == "HookSlot" => self.in_hook(hook),
            Some(_) if BUDGET_REASONS.contains(&reason) && self.budget_blocks_hook() => None,
            _ if BUDGET_REASONS.contains(&reason) => {
                (!self.budget_blocks()).then_some(idle("its PDB allows it"))
            }
            None if self.without_interceptor().is_none() => None,
            _ if is_last && awaits_replacement && self.trial.holders(self.pod).is_empty() => Some(Bound(
                Rule::NoIdleWait,
                "the last replica does not time out",
                SURGE_TIMEOUT + REACTION,
            )),
            Some(hook) => self.in_hook(hook),
            None if self.budget_blocks() => None,
            None => self.without_interceptor(),
        }
    }

    /// Whether no other replica serves, except on nodes whose drain has begun.
    fn is_last_replica(&self) -> bool {
        let nodes = self.state.all("Node");
        let is_drained = |other: &Value| {
            self.facts.drains.iter().any(|drain| drain.has_node_of(other))
                && nodes
                    .iter()
                    .any(|node| node_of(other) == Some(name(node)) && is_marked(node))
        };
        serves(self.pod)
            && self
                .siblings
                .iter()
                .all(|other| !serves(other) || is_drained(other))
    }

    /// A last replica stays for the surges on its node, which have their own bounds. It never stays for a hook.
    fn without_interceptor(&self) -> Option<Bound> {
        let neighbors = self.trial.surged_neighbors(self.state, self.pod);
        if neighbors.is_empty() || !self.is_last_replica() {
            return Some(idle("nothing holds it"));
        }
        let is_in_surge = |other: &Value| {
            let request = self.state.request(other);
            // A skipped surge leaves its pod detached. Two such pods must not wait for each other.
            let is_ahead = is_detached(other) && !is_detached(self.pod);
            request.is_some_and(|it| is_ahead || active_interceptor(it) == DEPLOYMENT_INTERCEPTOR)
        };
        let bound = Bound(
            Rule::NoIdleWait,
            "no other pod is surged",
            CALLER_IS_GONE + REACTION,
        );
        (!neighbors.into_iter().any(is_in_surge)).then_some(bound)
    }

    /// An owner whose hook retries has asked for a pod that stays out of service.
    fn hand_over(&self) -> Option<Bound> {
        let hook = self.trial.active_hook(self.request);
        let awaits_start =
            hook.is_some_and(|hook| hook.action == Action::Wait && !self.trial.has_been_ready(self.pod));
        let is_held = hook.is_some() && self.wait().is_none();
        let hanging = self
            .app
            .hooks
            .iter()
            .filter(|hook| hook.outcome == Outcome::Hangs);
        let limit = hanging.map(Hook::timeout).sum::<Duration>() + RESUMPTION;
        (self.trial.is_out_of_service(self.pod) && !is_held && !self.budget_blocks()).then_some(Bound(
            Rule::HandOverEnds,
            if awaits_start {
                STILL_STARTING
            } else {
                "it is out of service"
            },
            limit,
        ))
    }
}

/// The maintenances and their nodes whose condition `Drained` does not say whether a pod is left.
fn wrong_conditions(state: &State) -> Vec<(String, Bound)> {
    let mut objects = state.all("NodeMaintenance");
    objects.retain(|one| !is_terminating(one));
    let mut nodes = state.all("Node");
    nodes.retain(|node| objects.iter().any(|one| nodes_of(one).contains(&name(node))));
    // A maintenance whose nodes are all gone is not Drained.
    objects.retain(|_| !nodes.is_empty());
    let wrong = objects.into_iter().chain(nodes).filter_map(|object| {
        let is_left = |pod: &Value| {
            !has_ended(pod) && node_of(pod).is_some_and(|node| nodes_of(object).contains(&node))
        };
        let what = match (
            is_true(object, "Drained"),
            state.all("Pod").into_iter().any(is_left),
        ) {
            (true, true) => "it is Drained with a pod",
            (false, false) => "it is empty but not Drained",
            _ => return None,
        };
        Some((
            name(object).to_owned(),
            Bound(Rule::DrainedIsTrue, what, REACTION),
        ))
    });
    wrong.collect()
}

pub(super) struct Watcher<'a> {
    trial: &'a Trial<'a>,
    facts: &'a RefCell<Facts>,
    /// By the UID of the pod, when a PDB last blocked it.
    blocked: RefCell<BTreeMap<String, Instant>>,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(trial: &'a Trial<'a>, facts: &'a RefCell<Facts>) -> Self {
        Self {
            trial,
            facts,
            blocked: RefCell::default(),
        }
    }

    /// The bounded waits of this moment, each with its pod.
    fn bounds(&self) -> Vec<(String, Bound)> {
        let (trial, facts, now) = (self.trial, self.facts.borrow(), Instant::now());
        let (state, mut bounds) = (trial.history.present(), Vec::new());
        if facts.faults.iter().any(|fault| fault.reaches(now, INTERVAL)) {
            return bounds;
        }
        let (hooks, mut protected) = (state.all("EvictionHook"), state.all("Pod"));
        protected.retain(|pod| is_protected(&trial.history, pod, &hooks));
        for pod in state.all("Pod").into_iter().filter(|pod| !is_terminating(pod)) {
            // A maintenance asks for no pod of a node that has a protected one.
            let is_blocked = protected.iter().any(|other| node_of(other) == node_of(pod));
            let mut askers = facts.drains.iter().filter(|drain| {
                drain.period.reaches(now, Duration::ZERO)
                    && drain.wants(trial, pod)
                    && !(drain.by.is_drydock() && is_blocked)
            });
            let is_asked = askers.clone().next().is_some();
            if is_fragile(&trial.history, pod)
                && state.request(pod).is_none()
                && askers.any(|drain| drain.by.is_drydock())
            {
                bounds.push((name(pod).to_owned(), idle("nothing protects it")));
            }
            let Some(app) = trial.app_of(pod).filter(|_| is_asked || !serves(pod)) else {
                continue;
            };
            let look = Look::new(trial, &facts, &state, (app, pod));
            if look.budget_blocks() {
                self.blocked.borrow_mut().insert(uid(pod).to_owned(), now);
            }
            // Each hook has its own time.
            let waiter = match trial.active_hook(look.request) {
                Some(hook) => format!("{} in {}", name(pod), hook.name),
                None => name(pod).to_owned(),
            };
            bounds.extend(
                is_asked
                    .then(|| look.wait())
                    .flatten()
                    .map(|bound| (waiter, bound)),
            );
            bounds.extend(look.hand_over().map(|bound| (name(pod).to_owned(), bound)));
        }
        bounds.extend(wrong_conditions(&state));
        bounds
    }

    /// Returns when there is a violation among the facts.
    pub(super) async fn until_violation(&self) {
        let mut begun = BTreeMap::new();
        while self.facts.borrow().findings.violations.is_empty() {
            sleep(INTERVAL).await;
            let earlier = std::mem::take(&mut begun);
            for (pod, Bound(rule, what, limit)) in self.bounds() {
                let key = (pod, what);
                let since = earlier.get(&key).copied().unwrap_or_else(Instant::now);
                let holds = since.elapsed() <= limit;
                // A wait is counted when it begins, and when it outlasts its bound.
                if !holds || !earlier.contains_key(&key) {
                    let violation = format!("{} has waited for {limit:?}, and {what}", key.0);
                    let excuse = || (what == STILL_STARTING).then_some(what);
                    let findings = &mut self.facts.borrow_mut().findings;
                    findings.expect_unless(rule, holds, excuse, &violation);
                }
                begun.insert(key, if holds { since } else { Instant::now() });
            }
        }
    }

    /// Checks the pods that a drainer leaves behind. Its limit binds no other drain of the same node.
    pub(super) fn drain_ends(&self, drain: &Drained, left: &[Value]) {
        let (mut facts, now) = (self.facts.borrow_mut(), Instant::now());
        let Some(limit) = drain.by.limit() else { return };
        if left.is_empty() {
            let is_late = now > drain.period.since + limit + INTERVAL;
            facts
                .findings
                .tally
                .count(Rule::LimitIsKept, is_late.then_some("begun in an outage"));
        }
        if now < drain.period.since + limit {
            return;
        }
        let has_fault = facts.faults.iter().any(|fault| fault.reaches(now, LAST_TURN));
        // After an uncordon, new pods can keep arriving.
        let history = &self.trial.history;
        let is_early = |change: &Change| {
            node_of(&change.object).is_some() && change.seen <= drain.period.since + INTERVAL
        };
        for pod in left.iter().filter(|pod| history.first(pod, is_early).is_some()) {
            let is_shared = facts.drains.iter().filter(|other| other.has_node_of(pod)).count() > 1;
            let was_blocked = self
                .blocked
                .borrow()
                .get(uid(pod))
                .is_some_and(|at| at.elapsed() < LAST_TURN);
            // A guess does not override what the owner has written.
            let has_hooks = self.trial.app_of(pod).is_none_or(|app| !app.hooks.is_empty());
            let is_kept = has_hooks && drain.by == Drainer::Spot(Notice::AwsLabel);
            let excuse = first_of([
                (was_blocked, "PDB"),
                (is_kept, "hook under a guess"),
                (is_shared, "second drain"),
                (has_fault, "fault"),
            ]);
            let violation = format!("{} outlasts the limit of {:?}", name(pod), drain.by);
            facts
                .findings
                .expect_unless(Rule::LimitIsKept, false, || excuse, &violation);
        }
    }
}
