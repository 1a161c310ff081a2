//! Shares each PDB's allowed disruptions among the EvictionRequests ("requests") that wait for that PDB. When a PDB allows N
//! disruptions, about N requests may attempt their eviction, the longest waiting first. So one freed disruption does not cause an
//! attempt for every waiting pod.
//!
//! ```text
//! wait ──▶ waiting ──budget opens──▶ granted ──admit──▶ attempt ──settle──▶ waiting again, or gone
//!             └──────the budget stays closed, back-off over──admit──▶ one attempt for all
//! ```
//!
//! A *grant* is a request's permission to attempt its eviction. A PDB ("budget") is *closed* while it allows no disruption, and
//! *opens* when it allows one. While the PDB is closed, its waiting requests share one backoff, since all their attempts would
//! fail for the same reason. They do not stop trying, because the cached PDB may be stale. All closed PDBs together get a
//! limited rate of such attempts: for each eviction, kube-apiserver lists all PDBs of the namespace. A restart loses the queues,
//! which costs at most some futile attempts.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use drydock_machinery::token_bucket::TokenBucket;
use jiff::Timestamp;

use crate::runtime::backoff::backoff;
use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;

/// The first delay between two attempts for a closed budget.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// The longest delay between two attempts for a closed budget.
const LONGEST_DELAY: Duration = Duration::from_mins(15);
/// How many attempts all closed budgets get per second, once `BURST` is used up.
const TURNS_PER_SECOND: f64 = 1.0;
const BURST: u32 = 50;

/// The broker's answer to a request that wants to attempt its eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptPermission {
    /// The request may attempt its eviction now. [`PdbBroker::settle`] must follow.
    Now,
    /// The request must wait until this time, unless the broker wakes it earlier.
    NotBefore(Timestamp),
}

/// How an eviction attempt that the broker has granted ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    /// The attempt has used one allowed disruption: the eviction was accepted, or the pod was set unready in preparation for its
    /// eviction.
    Used,
    /// The PDB has rejected the eviction or would reject it, so the broker treats the PDB as closed until the PDB changes.
    Refused,
    /// The attempt has used no disruption, so another request can. For example, the request has stopped waiting, or a webhook
    /// rejected the eviction.
    Unused,
}

/// The queues of the requests that wait for each PDB.
#[derive(Debug, Default)]
pub(crate) struct PdbBroker {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    budgets: HashMap<ObjectKey, PdbWaiters>,
    /// For each request, the PDB that it waits for or has a grant from, and its sequence number in that PDB's queue.
    requests: HashMap<ObjectKey, (ObjectKey, u64)>,
    /// The sequence number that was assigned last.
    last_sequence: u64,
    /// The rate limit of the attempts against closed PDBs.
    turns: Option<TokenBucket>,
}

/// The requests that wait for one PDB, or have a grant for it.
#[derive(Debug, Default)]
struct PdbWaiters {
    /// The waiting requests, by sequence number.
    waiting: BTreeMap<u64, ObjectKey>,
    /// The requests that may attempt their eviction, or are attempting it.
    granted: HashSet<ObjectKey>,
    /// How many disruptions the PDB allowed when it was last observed.
    allowed_disruptions: u32,
    /// How many of those disruptions have been used since then. After a rejection by the PDB, all of them count as used.
    used: u32,
    /// How many attempts were permitted although no disruption was left. The shared backoff grows with this number.
    failures: u32,
    /// When the next attempt against the closed PDB may be made.
    next_try: Option<Timestamp>,
    /// Whether `next_try` is a reserved turn. With reservations, each PDB is woken once, instead of all competing for each turn.
    has_turn: bool,
}

impl PdbWaiters {
    /// Grants the unused disruptions to the requests that have waited longest, and returns those requests.
    fn grant(&mut self) -> Vec<ObjectKey> {
        let taken = self
            .used
            .saturating_add(u32::try_from(self.granted.len()).unwrap_or(u32::MAX));
        let free = self.allowed_disruptions.saturating_sub(taken);
        let mut granted = Vec::new();
        for _ in 0..free {
            let Some((_, request)) = self.waiting.pop_first() else {
                break;
            };
            self.granted.insert(request.clone());
            granted.push(request);
        }
        granted
    }

    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.granted.is_empty()
    }
}

impl PdbBroker {
    /// Adds the request to the end of the PDB's queue, unless it already waits for this PDB or has a grant from it.
    pub(crate) fn wait(&self, budget: &ObjectKey, request: &ObjectKey) {
        lock(&self.state).enqueue(budget, request);
    }

    /// Decides whether the request may attempt its eviction now, and queues it otherwise. `allowed` is how many disruptions the
    /// PDB allows now. Also returns the other requests that got a grant, which must be reconciled.
    pub(crate) fn admit(
        &self,
        budget: &ObjectKey,
        request: &ObjectKey,
        allowed: u32,
        now: Timestamp,
    ) -> (AttemptPermission, Vec<ObjectKey>) {
        let state = &mut *lock(&self.state);
        state.enqueue(budget, request);
        let mut others = state.observe(budget, allowed);
        others.retain(|other| other != request);
        let Some(waiters) = state.budgets.get_mut(budget) else {
            return (AttemptPermission::Now, others);
        };
        if waiters.granted.contains(request) {
            return (AttemptPermission::Now, others);
        }
        match waiters.next_try {
            Some(at) if at > now => return (AttemptPermission::NotBefore(at), others),
            _ => {}
        }
        if !std::mem::take(&mut waiters.has_turn) {
            let full = || TokenBucket::new(TURNS_PER_SECOND, BURST, now);
            let turn = state.turns.get_or_insert_with(full).reserve(now, LONGEST_DELAY);
            // After the clock has gone back, a turn can be farther away than the longest delay.
            let at = turn.into_iter().chain(now.checked_add(LONGEST_DELAY).ok()).min();
            if let Some(at) = at.filter(|at| *at > now) {
                (waiters.next_try, waiters.has_turn) = (Some(at), turn.is_some());
                return (AttemptPermission::NotBefore(at), others);
            }
        }
        // No disruption is left, and the shared backoff is over. This request makes one attempt on behalf of all waiting
        // requests.
        waiters.failures = waiters.failures.saturating_add(1);
        let delay = backoff(waiters.failures, FIRST_DELAY, LONGEST_DELAY, 0.0);
        waiters.next_try = now.checked_add(delay).ok();
        waiters.granted.insert(request.clone());
        if let Some((_, number)) = state.requests.get(request) {
            waiters.waiting.remove(number);
        }
        (AttemptPermission::Now, others)
    }

    /// Records how a granted attempt ended, and does nothing if the request has no grant. Returns the requests to reconcile.
    pub(crate) fn settle(&self, request: &ObjectKey, result: AttemptResult) -> Vec<ObjectKey> {
        let mut state = lock(&self.state);
        let state = &mut *state;
        let Some((budget, _)) = state.requests.get(request).cloned() else {
            return Vec::new();
        };
        let Some(waiters) = state.budgets.get_mut(&budget) else {
            return Vec::new();
        };
        if !waiters.granted.remove(request) {
            return Vec::new();
        }
        state.requests.remove(request);
        let woken = match result {
            AttemptResult::Used => {
                waiters.used = waiters.used.saturating_add(1);
                Vec::new()
            }
            AttemptResult::Refused => {
                waiters.used = waiters.allowed_disruptions;
                Vec::new()
            }
            AttemptResult::Unused => waiters.grant(),
        };
        if waiters.is_idle() {
            state.budgets.remove(&budget);
        }
        woken
    }

    /// Removes a request that does not wait any more. Returns the requests to reconcile.
    pub(crate) fn forget(&self, request: &ObjectKey) -> Vec<ObjectKey> {
        let woken = self.settle(request, AttemptResult::Unused);
        lock(&self.state).leave(request);
        woken
    }

    /// Records that a PDB has changed, and now allows `allowed` disruptions. Returns the requests to reconcile.
    pub(crate) fn changed(&self, budget: &ObjectKey, allowed: u32) -> Vec<ObjectKey> {
        let mut state = lock(&self.state);
        let Some(waiters) = state.budgets.get_mut(budget) else {
            return Vec::new();
        };
        waiters.allowed_disruptions = allowed;
        waiters.used = 0;
        waiters.grant()
    }
}

impl State {
    /// Adds the request to this PDB's queue, unless it already waits for this PDB or has a grant from it. The request leaves any
    /// other PDB's queue.
    fn enqueue(&mut self, budget: &ObjectKey, request: &ObjectKey) {
        match self.requests.get(request) {
            Some((known, _)) if known == budget => return,
            Some(_) => self.leave(request),
            None => {}
        }
        self.last_sequence = self.last_sequence.saturating_add(1);
        self.requests
            .insert(request.clone(), (budget.clone(), self.last_sequence));
        let waiters = self.budgets.entry(budget.clone()).or_default();
        waiters.waiting.insert(self.last_sequence, request.clone());
    }

    /// Stores how many disruptions a request has seen the PDB allow, and grants the unused ones. The stored number may have been
    /// too low, because the broker does not track a PDB while no request waits for it.
    fn observe(&mut self, budget: &ObjectKey, allowed: u32) -> Vec<ObjectKey> {
        let Some(waiters) = self.budgets.get_mut(budget) else {
            return Vec::new();
        };
        if allowed != waiters.allowed_disruptions {
            waiters.allowed_disruptions = allowed;
            waiters.used = 0;
        }
        waiters.grant()
    }

    fn leave(&mut self, request: &ObjectKey) {
        let Some((budget, number)) = self.requests.remove(request) else {
            return;
        };
        if let Some(waiters) = self.budgets.get_mut(&budget) {
            waiters.waiting.remove(&number);
            waiters.granted.remove(request);
            if waiters.is_idle() {
                self.budgets.remove(&budget);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ObjectKey {
        ("shop".to_owned(), name.to_owned())
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// A broker in which these requests wait for the PDB `db`, which allows no disruption.
    fn closed(waiting: &[&str]) -> PdbBroker {
        let broker = PdbBroker::default();
        for name in waiting {
            broker.wait(&key("db"), &key(name));
        }
        broker
    }

    #[test]
    fn budget_that_opens_by_two_wakes_two() {
        let broker = closed(&["a", "b", "c", "d"]);
        assert_eq!(broker.changed(&key("db"), 2), [key("a"), key("b")]);
        for name in ["a", "b"] {
            let (admission, others) = broker.admit(&key("db"), &key(name), 2, at(0));
            assert_eq!((admission, others), (AttemptPermission::Now, vec![]));
        }
        broker.settle(&key("a"), AttemptResult::Used);
        assert_eq!(broker.changed(&key("db"), 1), [], "b uses the place that is left");
        assert_eq!(
            broker.settle(&key("b"), AttemptResult::Unused),
            [key("c")],
            "a webhook refused b, so that its place is free"
        );
        broker.settle(&key("c"), AttemptResult::Refused);
        assert_eq!(broker.changed(&key("db"), 0), []);
        assert_eq!(broker.changed(&key("db"), 1), [key("d")]);
    }

    #[test]
    fn open_budget_admits_as_many_as_it_has_places() {
        let broker = PdbBroker::default();
        let admitted = (0..10).filter(|number| {
            let request = key(&number.to_string());
            broker.wait(&key("db"), &request);
            broker.admit(&key("db"), &request, 3, at(0)).0 == AttemptPermission::Now
        });
        // Three attempts use the allowed disruptions. The fourth is made for all waiting requests, and starts their backoff.
        assert_eq!(admitted.count(), 4);
    }

    #[test]
    fn request_that_leaves_passes_its_place_on() {
        let broker = closed(&["a", "b"]);
        assert_eq!(broker.changed(&key("db"), 1), [key("a")]);
        assert_eq!(broker.forget(&key("a")), [key("b")]);
        broker.forget(&key("b"));
        let state = lock(&broker.state);
        assert!(state.budgets.is_empty() && state.requests.is_empty());
    }

    #[test]
    fn closed_budget_is_tried_by_one_request_at_a_time_with_a_growing_delay() {
        let broker = closed(&["a", "b", "c"]);
        let mut tries = Vec::new();
        for second in 0..100 {
            for name in ["a", "b", "c"] {
                broker.wait(&key("db"), &key(name));
                if broker.admit(&key("db"), &key(name), 0, at(second)).0 == AttemptPermission::Now {
                    tries.push(second);
                    broker.settle(&key(name), AttemptResult::Refused);
                    broker.wait(&key("db"), &key(name));
                }
            }
        }
        assert_eq!(tries, [0, 1, 3, 7, 15, 31, 63]);
    }

    #[test]
    fn closed_budgets_take_turns_and_an_open_one_waits_for_none() {
        let broker = PdbBroker::default();
        let admit = |number: usize, allowed, now| {
            let name = key(&number.to_string());
            broker.admit(&name, &name, allowed, now).0
        };
        for number in 0..50 {
            assert_eq!(admit(number, 0, at(0)), AttemptPermission::Now);
        }
        let turns = (50..).zip((1..=500).map(|turn| at(0) + Duration::from_secs(turn)));
        for (number, turn) in turns.clone().chain(turns.clone()) {
            assert_eq!(admit(number, 0, at(0)), AttemptPermission::NotBefore(turn));
        }
        assert_eq!(admit(549, 1, at(0)), AttemptPermission::Now);
        for (number, turn) in turns {
            assert_eq!(admit(number, 0, turn), AttemptPermission::Now);
        }
    }

    #[test]
    fn no_turn_is_farther_away_than_the_longest_delay() {
        let broker = PdbBroker::default();
        let admit = |number: usize, now| {
            let name = key(&number.to_string());
            broker.admit(&name, &name, 0, now).0
        };
        assert_eq!(admit(0, at(3600)), AttemptPermission::Now);
        assert_eq!(
            admit(1, at(0)),
            AttemptPermission::NotBefore(at(900)),
            "the clock has gone back"
        );
        for number in 2..5_000 {
            admit(number, at(3600));
        }
        assert_eq!(admit(5_000, at(3600)), AttemptPermission::NotBefore(at(4500)));
    }

    /// Each time a pod has left, the PDB allows one more disruption. Every request calls `admit` each second, as if its own
    /// backoff were always over.
    #[test]
    fn thousand_waiting_requests_cause_few_attempts_per_freed_place() {
        let broker = PdbBroker::default();
        let mut waiting: Vec<ObjectKey> = (0..1_000).map(|number| key(&number.to_string())).collect();
        let mut attempts = waiting.len();
        for request in &waiting {
            broker.wait(&key("db"), request);
        }
        let allowed = waiting.len();
        for second in 0..i64::try_from(allowed).unwrap() {
            let woken = broker.changed(&key("db"), 1);
            assert!(woken.len() <= 1, "{woken:?}");
            let mut is_free = true;
            for request in woken.iter().chain(&waiting.clone()) {
                if !waiting.contains(request)
                    || broker
                        .admit(&key("db"), request, u32::from(is_free), at(second))
                        .0
                        != AttemptPermission::Now
                {
                    continue;
                }
                attempts += 1;
                if std::mem::take(&mut is_free) {
                    broker.settle(request, AttemptResult::Used);
                    waiting.retain(|other| other != request);
                    broker.changed(&key("db"), 0);
                } else {
                    broker.settle(request, AttemptResult::Refused);
                    broker.wait(&key("db"), request);
                }
            }
        }
        assert!(waiting.is_empty(), "{} requests are left", waiting.len());
        assert!(
            attempts <= 3 * allowed,
            "{attempts} attempts for {allowed} places"
        );
    }
}
