//! Looks up what the planners of NodeMaintenances and NodeRollouts have to know about the interceptors of some pods.
//!
//! Matching an EvictionInterceptor ("rule") or an EvictionHook ("hook") may need the full pod from kube-apiserver, and the
//! planners are pure. So the lookups run between observing and planning in each *round* (one reconciliation), and their answers are
//! cached for a while.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionhook::hook_name;
use drydock_drain::hooks::wait_hooks;
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::{after, protectors};
use drydock_machinery::names::AllowedNames;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use serde_json::json;

use super::model::{ClusterState, Maintenance, PodFacts, RequestState};
use crate::cache::context::Context;
use crate::cache::hooks::intercepts;
use crate::cache::pod::Pod;
use crate::cache::pod::complete_pods;
use crate::cache::pod::declarations::is_named;
use crate::controllers::evictioninterceptor::rules::InterceptorRuleCache;
use crate::controllers::evictionrequest::interceptors::{InterceptorOrder, InterceptorOrderer, OrderError};
use crate::registry::Registry;
use crate::runtime::api::call;
use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;

/// How long an answer for an unchanged pod is reused. It expires because rules, hooks and namespaces can change too.
const MAX_AGE_SECONDS: i32 = 10;
/// How long an answer is kept after its lookup. Beyond `MAX_AGE_SECONDS`, it is the fallback in case the next lookup fails or
/// does not finish in time.
const KEPT_SECONDS: i32 = 300;
/// How many pods are looked up at a time.
const CONCURRENT_LOOKUPS: usize = 16;
/// How long a round waits for lookups. The rest run in the next round, so that a slow CEL expression in one tenant's hook cannot
/// stall all drains.
const TIME_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Question {
    /// Whether one of the pod's interceptors [lifts its protection](ProtectionLift). Asked only if a maintenance's
    /// `unmanagedPods` or `emptyDirPods` would forbid the eviction.
    LiftsProtection,
    /// Whether the pod has more interceptors than an EvictionRequest can list. Asked only if the pod's request was canceled, and
    /// is itself a replacement of an earlier request.
    TooManyInterceptors,
    /// Whether a hook with `spec.wait` applies to the pod. Asked when a maintenance waits for the pod because of its do-not-evict
    /// annotation or label. The hook then decides how long to wait, instead of the maintenance.
    WaitHook,
}

/// A question about one pod. `index` is the pod's position in `ClusterState::pods`.
#[derive(Debug, Clone)]
struct Query {
    question: Question,
    index: usize,
    pod: Arc<Pod>,
}

impl Query {
    fn key(&self) -> (String, Question) {
        (self.pod.uid().to_owned(), self.question)
    }
}

#[derive(Debug)]
struct Answer {
    pod: Arc<Pod>,
    looked_up_at: Timestamp,
    /// `None` if no lookup has succeeded yet.
    reply: Option<Reply>,
}

/// The answer to a [`Question`], in a variant of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Reply {
    LiftsProtection(ProtectionLift),
    TooManyInterceptors(bool),
    WaitHook(bool),
}

/// What the interceptors of a protected pod mean for a drain that has not begun. The default stands for an unknown answer too.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodInterception {
    /// Whether one of them lifts the protection.
    pub lift: ProtectionLift,
    /// Whether a hook with `spec.wait` applies to the pod.
    pub has_wait_hook: bool,
}

/// Runs the lookups, and caches their answers.
#[derive(Debug)]
pub(crate) struct InterceptorLookups {
    context: Arc<Context>,
    orders: Arc<InterceptorOrderer>,
    rules: Arc<InterceptorRuleCache>,
    allowed: AllowedNames,
    /// By the UID of the pod and the question.
    answers: Mutex<HashMap<(String, Question), Answer>>,
}

impl InterceptorLookups {
    /// Lookups that share the caches of this process.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self {
            context: Arc::clone(&registry.context),
            orders: registry.shared(),
            rules: registry.shared(),
            allowed: registry.allowed_names.clone(),
            answers: Mutex::default(),
        }
    }

    /// Lookups that share nothing but the context.
    #[cfg(test)]
    pub(crate) fn of_context(context: Arc<Context>) -> Self {
        Self {
            context,
            orders: Arc::default(),
            rules: Arc::default(),
            allowed: AllowedNames::default(),
            answers: Mutex::default(),
        }
    }

    /// Looks up the answers that are missing or have expired, and forgets old ones.
    async fn refresh(&self, queries: &[Query], now: Timestamp) {
        let mut due = queries.to_vec();
        due.retain(|query| self.expiry(query).is_none_or(|expiry| expiry <= now));
        // Begin with the missing and the oldest answers, so that the time limit does not cut off the same pods in each round.
        due.sort_by_cached_key(|query| self.expiry(query));
        let lookups =
            stream::iter(due).for_each_concurrent(CONCURRENT_LOOKUPS, |query| Box::pin(self.ask(query, now)));
        if tokio::time::timeout(TIME_LIMIT, lookups).await.is_err() {
            tracing::debug!("not all interceptors of pods were looked up in this round");
        }
        lock(&self.answers).retain(|_, answer| after(answer.looked_up_at, Some(KEPT_SECONDS)) > Some(now));
    }

    /// What the interceptors of these protected pods mean for a drain, by the pod's UID.
    pub(crate) async fn of_protected(
        &self,
        pods: &[ObjectKey],
        now: Timestamp,
    ) -> HashMap<String, PodInterception> {
        let cache = &self.context.stores.pods;
        let pods = pods
            .iter()
            .filter_map(|(namespace, name)| cache.get(namespace, name));
        let pods: Vec<Arc<Pod>> = pods.collect();
        let mut queries = Vec::new();
        for (index, pod) in pods.iter().enumerate() {
            queries.extend(
                [Question::LiftsProtection, Question::WaitHook].map(|question| Query {
                    question,
                    index,
                    pod: Arc::clone(pod),
                }),
            );
        }
        self.refresh(&queries, now).await;
        let answers = lock(&self.answers);
        let of_pod = |pod: &Arc<Pod>| {
            let reply = |question| answers.get(&(pod.uid().to_owned(), question))?.reply.clone();
            let interception = PodInterception {
                lift: match reply(Question::LiftsProtection) {
                    Some(Reply::LiftsProtection(lift)) => lift,
                    _ => ProtectionLift::None,
                },
                has_wait_hook: reply(Question::WaitHook) == Some(Reply::WaitHook(true)),
            };
            (pod.uid().to_owned(), interception)
        };
        pods.iter().map(of_pod).collect()
    }

    /// Answers each `Question` that can change what a drain does with a pod, and writes the answers into the pods of `state`.
    /// Returns the time at which the next lookup is due.
    pub(super) async fn resolve(&self, state: &mut ClusterState, now: Timestamp) -> Option<Timestamp> {
        let queries = self.queries(state);
        self.refresh(&queries, now).await;
        let soon = after(now, Some(1));
        let next = queries
            .iter()
            .filter_map(|query| self.expiry(query).max(soon))
            .min();
        let answers = lock(&self.answers);
        for query in queries {
            // Without an answer, as after a restart, leave things as they are. A drain requests such a pod's eviction only after
            // a yes, so an active request stands for that answer. A no would withdraw the request.
            let is_requested = || {
                let request = state.requests.get(query.pod.uid());
                request.is_some_and(|request| request.is_active_for_maintenance())
            };
            let reply = answers.get(&query.key()).and_then(|answer| answer.reply.clone());
            let reply = reply.or_else(|| is_requested().then(|| query.question.yes()));
            let Some(pod) = state.pods.get_mut(query.index) else {
                continue;
            };
            match reply {
                Some(Reply::LiftsProtection(lift)) => pod.lift = lift,
                Some(Reply::TooManyInterceptors(true)) => pod.has_too_many_interceptors = true,
                Some(Reply::WaitHook(true)) => pod.busy = None,
                _ => {}
            }
        }
        next
    }

    fn queries(&self, state: &ClusterState) -> Vec<Query> {
        let draining = || state.maintenances.iter().filter(|one| one.is_draining());
        let mut by_node: HashMap<usize, Vec<_>> = HashMap::new();
        for maintenance in draining() {
            for node in &maintenance.nodes {
                by_node.entry(*node).or_default().push(maintenance);
            }
        }
        let mut queries = Vec::new();
        for (index, pod) in state.pods.iter().enumerate() {
            let of_node = by_node.get(&pod.node).into_iter().flatten().copied();
            // For a member of a `PodGroup`, consider every drain: the drain of another member's node may evict it.
            let drains = of_node.chain(pod.group.iter().flat_map(|_| draining()));
            for question in [
                Question::LiftsProtection,
                Question::TooManyInterceptors,
                Question::WaitHook,
            ] {
                if drains.clone().any(|drain| question.matters(state, drain, pod))
                    && let Some(cached) = self.context.stores.pods.get(&pod.namespace, &pod.name)
                    && cached.uid() == pod.uid
                {
                    queries.push(Query {
                        question,
                        index,
                        pod: cached,
                    });
                }
            }
        }
        queries
    }

    /// When the cached answer expires; `None` if there is no answer for this version of the pod.
    fn expiry(&self, query: &Query) -> Option<Timestamp> {
        let answers = lock(&self.answers);
        let answer = answers
            .get(&query.key())
            .filter(|answer| Arc::ptr_eq(&answer.pod, &query.pod))?;
        after(answer.looked_up_at, Some(MAX_AGE_SECONDS))
    }

    async fn ask(&self, query: Query, now: Timestamp) {
        let pod = &query.pod;
        let found = match query.question {
            Question::LiftsProtection => self.lift(pod).await.map(Reply::LiftsProtection),
            Question::TooManyInterceptors => {
                let order = self.order(pod).await;
                order.map(|order| Reply::TooManyInterceptors(matches!(order, Err(OrderError::TooMany(_)))))
            }
            Question::WaitHook => self.has_wait_hook(pod).await.map(Reply::WaitHook),
        };
        let mut answers = lock(&self.answers);
        // If the lookup failed, keep the last answer, because changing it during an outage could start or cancel an eviction.
        let reply = found.or_else(|| answers.get(&query.key())?.reply.clone());
        let answer = Answer {
            pod: Arc::clone(pod),
            looked_up_at: now,
            reply,
        };
        answers.insert(query.key(), answer);
    }

    /// `None` if the pod's interceptors are unknown.
    async fn lift(&self, pod: &Pod) -> Option<ProtectionLift> {
        let names = match self.order(pod).await? {
            Ok(order) => order.names,
            // The pod's request would be canceled, or would skip the interceptors.
            Err(OrderError::TooMany(_)) => return Some(ProtectionLift::None),
            Err(OrderError::Unknown(_) | OrderError::Unreadable(_) | OrderError::UnlistedOwner) => {
                return None;
            }
        };
        let stores = &self.context.stores;
        if !stores.hooks.is_synced() && names.iter().any(|name| hook_name(name).is_some()) {
            return None;
        }
        // A request keeps the interceptors that it began with, so a newer one saves nothing. The answer no makes the drain withdraw
        // from that request, and the next request has the interceptor.
        let request = stores.open_request_of(pod);
        let fixed = request.as_ref().and_then(|request| request.status.as_ref());
        let fixed = fixed.map_or(&[][..], |status| &status.target_interceptors);
        let names = names.iter().map(String::as_str);
        let acting = names.filter(|name| fixed.is_empty() || fixed.iter().any(|one| one.name == *name));
        Some(stores.protection_lift(pod, acting, |name| is_named(pod, name)))
    }

    /// The order of the pod's interceptors; `None` if a read has failed.
    async fn order(&self, pod: &Pod) -> Option<Result<InterceptorOrder, OrderError>> {
        let (stores, host) = (&self.context.stores, &self.context.clients.host);
        Box::pin(
            self.orders
                .order_of(&self.rules, stores, host, &self.allowed, pod),
        )
        .await
        .ok()
    }

    /// Whether a hook with `spec.wait` applies to the pod. `None` if the hooks have not been listed yet, if a read has failed,
    /// or if the namespace has used up its time quota for the hooks' CEL expressions.
    async fn has_wait_hook(&self, pod: &Pod) -> Option<bool> {
        let (stores, namespace) = (&self.context.stores, pod.namespace());
        let mut hooks = stores.hooks_concerning(&[pod]);
        hooks.retain(|hook| wait_hooks::waits(hook) && intercepts(&stores.selectors, hook, pod));
        if hooks.is_empty() {
            return stores.hooks.is_synced().then_some(false);
        }
        if hooks.iter().any(|hook| hook.spec.when.is_empty()) {
            return Some(true);
        }
        let pods = complete_pods(&self.context.clients.host, Some(namespace));
        let complete = Arc::new(json!(Box::pin(call(pods.get(pod.name()))).await.ok()?));
        for hook in hooks {
            let expressions = stores.quotas.compile(&stores.selectors, hook).await?;
            if stores
                .quotas
                .is_when_true(namespace, expressions, Arc::clone(&complete))
                .await?
            {
                return Some(true);
            }
        }
        Some(false)
    }
}

impl Question {
    const fn yes(self) -> Reply {
        match self {
            Self::LiftsProtection => Reply::LiftsProtection(ProtectionLift::Lifted),
            Self::TooManyInterceptors => Reply::TooManyInterceptors(true),
            Self::WaitHook => Reply::WaitHook(true),
        }
    }

    /// Whether the answer can change what this drain does with the pod.
    fn matters(self, state: &ClusterState, drain: &Maintenance, pod: &PodFacts) -> bool {
        match self {
            Self::LiftsProtection => {
                let profile = pod.profile();
                protectors(&profile, [(&*drain.rules, ())].into_iter()).count() > 0
            }
            Self::TooManyInterceptors => {
                let request = state.requests.get(&pod.uid);
                request.is_some_and(|request| request.state == RequestState::Canceled && request.replaced > 0)
            }
            Self::WaitHook => pod.busy.is_some() && drain.rules.waits_for_busy_pods(),
        }
    }
}
