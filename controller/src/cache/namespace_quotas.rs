//! Limits how much of the controller's workers and CPU time the EvictionHooks of one namespace may use.
//!
//! A namespace gets a few workers to reconcile its hooks, and one thread to evaluate their CEL expressions. Both kinds of work
//! add to the namespace's *debt*, which decays in real time. A namespace with too much debt is *throttled*, which delays only its
//! own hooks. So after an initial burst, its evaluations can take at most a tenth of the elapsed time, and its reconciles at most
//! half of the time of the thread that all controllers share.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionhook::EvictionHook;
use drydock_drain::hooks::{HookEvaluation, wait_hooks};
use drydock_machinery::interceptors::hook::{Conditions, InvalidHook};
use kube::ResourceExt as _;
use serde_json::Value;
use tokio::time::Instant;

use crate::cache::selectors::{Expressions, Selectors};
use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::Outcome;

/// How many hooks of a namespace are reconciled at a time.
const WORKERS: usize = 8;
/// The estimated CPU time of an evaluation is multiplied by this factor, and added to the namespace's debt. Debt decays in real
/// time.
const EVALUATION_PRICE: u32 = 10;
/// The time for which a reconcile occupies the controllers' thread is multiplied by this factor, and added to the namespace's
/// debt. That time can grow with the number of the namespace's pods times the size of its hooks' selectors.
const RECONCILE_PRICE: u32 = 2;
/// How much debt a namespace may have before it is throttled.
const MAX_DEBT: Duration = Duration::from_secs(5);

/// The workers in use and the debt of each namespace.
#[derive(Debug, Default)]
pub struct NamespaceQuotas(Mutex<HashMap<String, NamespaceQuota>>);

#[derive(Debug, Default)]
struct NamespaceQuota {
    workers: usize,
    /// The names of the hooks that wait for a worker, each once.
    parked: VecDeque<String>,
    /// Held while an expression is compiled or evaluated.
    thread: Arc<tokio::sync::Mutex<()>>,
    /// When the namespace's debt will have decayed to zero.
    paid_at: Option<Instant>,
}

impl NamespaceQuota {
    fn debt(&self) -> Duration {
        self.paid_at
            .map_or_default(|at| at.saturating_duration_since(Instant::now()))
    }

    fn charge(&mut self, price: Duration) {
        self.paid_at = Some(Instant::now() + self.debt() + price);
    }

    fn is_throttled(&self) -> bool {
        self.debt() > MAX_DEBT
    }

    /// How many more reconciles may start. A throttled namespace gets only one worker, which first sleeps until the debt is zero.
    fn free_workers(&self) -> usize {
        let limit = if self.is_throttled() { 1 } else { WORKERS };
        limit.saturating_sub(self.workers)
    }

    fn is_idle(&self) -> bool {
        let is_evaluating = Arc::strong_count(&self.thread) > 1;
        self.workers == 0 && self.parked.is_empty() && !is_evaluating && self.debt().is_zero()
    }
}

impl NamespaceQuotas {
    /// Runs `reconcile` if the hook's namespace has a free worker. Otherwise remembers the hook's key, which is passed to `queue`
    /// when a worker becomes free.
    pub async fn admit(
        &self,
        key: &ObjectKey,
        reconcile: impl Future<Output = Outcome>,
        queue: impl Fn(ObjectKey),
    ) -> Outcome {
        let (namespace, name) = key;
        let Some(pause) = self.with(namespace, |quota| take_worker(quota, name)) else {
            return Outcome::Wait(None);
        };
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let mut reconcile = pin!(reconcile);
        // Charge only the time in which the reconcile occupies the thread, not its waits for servers.
        let charged = poll_fn(|context| {
            let began = Instant::now();
            let polled = reconcile.as_mut().poll(context);
            self.with(namespace, |quota| quota.charge(began.elapsed() * RECONCILE_PRICE));
            polled
        });
        let outcome = charged.await;
        for name in self.with(namespace, release_worker) {
            queue((namespace.clone(), name));
        }
        outcome
    }

    /// The expressions of a hook, compiled once per generation; `None` if that panicked.
    pub async fn compile(
        self: &Arc<Self>,
        selectors: &Selectors,
        hook: Arc<EvictionHook>,
    ) -> Option<Expressions> {
        let kept = selectors.expressions(&hook);
        if let Some(compiled) = kept.get() {
            return Some(Arc::clone(compiled));
        }
        let namespace = hook.namespace().unwrap_or_default();
        let compile =
            move |_: &Self| Arc::clone(kept.get_or_init(|| Arc::new(Conditions::compile(&hook.spec))));
        self.on_thread(&namespace, compile).await
    }

    /// Evaluates a hook's expressions against the pod's full JSON; `None` if the namespace is throttled. `expressions` is the
    /// result of [`Self::compile`]. A panic there or in the evaluation gives `HookEvaluation::Error`.
    pub async fn evaluate(
        self: &Arc<Self>,
        namespace: &str,
        expressions: Option<Expressions>,
        pod: Value,
    ) -> Option<HookEvaluation> {
        let payer = namespace.to_owned();
        let evaluate = move |quotas: &Self| {
            let expressions = expressions?;
            Some(quotas.charged(&payer, &expressions, || HookEvaluation::of(&expressions, &pod)))
        };
        let evaluated = self.on_thread(namespace, evaluate).await.flatten();
        evaluated.unwrap_or_else(|| Some(HookEvaluation::Error("it panicked".to_owned())))
    }

    /// Whether a hook's `spec.when` is true for the pod's full JSON; an error in the expression counts as false. `None` if the
    /// namespace is throttled, or the evaluation panicked.
    pub async fn is_when_true(
        self: &Arc<Self>,
        namespace: &str,
        expressions: Expressions,
        pod: Arc<Value>,
    ) -> Option<bool> {
        let payer = namespace.to_owned();
        let evaluate = move |quotas: &Self| {
            quotas.charged(&payer, &expressions, || wait_hooks::applies(&expressions, &pod))
        };
        self.on_thread(namespace, evaluate).await.flatten()
    }

    /// Runs `work` on a blocking thread, one at a time for each namespace; `None` if it panicked. Once begun, the work runs to
    /// its end and keeps the namespace's lock, even if the caller stops waiting.
    async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        namespace: &str,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let thread = self.with(namespace, |quota| Arc::clone(&quota.thread));
        let (guard, quotas) = (thread.lock_owned().await, Arc::clone(self));
        let done = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            work(&quotas)
        });
        done.await.ok()
    }

    /// Runs `evaluate` and charges the namespace for it; `None` if the namespace is throttled.
    fn charged<T>(
        &self,
        namespace: &str,
        expressions: &Result<Conditions, InvalidHook>,
        evaluate: impl FnOnce() -> T,
    ) -> Option<T> {
        if self.with(namespace, |quota| quota.is_throttled()) {
            return None;
        }
        let result = evaluate();
        let effort = expressions
            .as_ref()
            .map_or(Duration::ZERO, Conditions::take_effort);
        self.with(namespace, |quota| quota.charge(effort * EVALUATION_PRICE));
        Some(result)
    }

    fn with<T>(&self, namespace: &str, change: impl FnOnce(&mut NamespaceQuota) -> T) -> T {
        let mut all = lock(&self.0);
        if let Some(quota) = all.get_mut(namespace) {
            return change(quota);
        }
        all.retain(|_, quota| !quota.is_idle());
        change(all.entry(namespace.to_owned()).or_default())
    }
}

/// Takes a worker and returns how long that worker must sleep first. Without a free worker, parks the hook and returns `None`.
fn take_worker(quota: &mut NamespaceQuota, hook: &str) -> Option<Duration> {
    if quota.free_workers() == 0 {
        if !quota.parked.iter().any(|parked| parked == hook) {
            quota.parked.push_back(hook.to_owned());
        }
        return None;
    }
    quota.parked.retain(|parked| parked != hook);
    quota.workers += 1;
    Some(if quota.is_throttled() {
        quota.debt()
    } else {
        Duration::ZERO
    })
}

/// Releases a worker, and returns the parked hooks that can get a worker now.
fn release_worker(quota: &mut NamespaceQuota) -> Vec<String> {
    quota.workers = quota.workers.saturating_sub(1);
    let count = quota.free_workers().min(quota.parked.len());
    quota.parked.drain(..count).collect()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;
    use serde_json::json;

    use super::*;
    use crate::fixtures::typed;

    fn key(namespace: &str, number: usize) -> ObjectKey {
        (namespace.to_owned(), number.to_string())
    }

    /// Tries to start a reconcile of the hook, and returns whether it started. Its worker is never released.
    fn starts(quotas: &NamespaceQuotas, key: &ObjectKey) -> bool {
        quotas.admit(key, pending(), drop).now_or_never().is_none()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reconcile_pays_for_the_time_that_it_has_the_thread_and_not_for_its_waits() {
        let quotas = NamespaceQuotas::default();
        for (namespace, computes) in [("waits", false), ("computes", true)] {
            let reconcile = async {
                if computes {
                    // Simulate a long computation, by advancing the clock within one poll.
                    tokio::time::advance(MAX_DEBT).now_or_never();
                } else {
                    tokio::time::sleep(MAX_DEBT).await;
                }
                Outcome::Retry
            };
            quotas.admit(&key(namespace, 0), reconcile, drop).await;
            assert_eq!(quotas.with(namespace, |quota| quota.is_throttled()), computes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_namespace_has_a_few_workers_and_its_other_hooks_follow_in_order() {
        let (quotas, queued) = (NamespaceQuotas::default(), Mutex::new(Vec::new()));
        assert!((1..WORKERS).all(|number| starts(&quotas, &key("greedy", number))));
        let reconcile = async {
            assert!(
                [100, 101, 100]
                    .iter()
                    .all(|number| !starts(&quotas, &key("greedy", *number)))
            );
            assert!(starts(&quotas, &key("other", 0)));
            Outcome::Retry
        };
        let (last, queue) = (key("greedy", 0), |key| lock(&queued).push(key));
        assert_eq!(quotas.admit(&last, reconcile, queue).await, Outcome::Retry);
        assert_eq!(*lock(&queued), [key("greedy", 100)]);
        quotas
            .admit(&key("greedy", 100), ready(Outcome::Retry), queue)
            .await;
        assert_eq!(*lock(&queued), [key("greedy", 100), key("greedy", 101)]);
    }

    #[tokio::test(start_paused = true)]
    async fn costly_expressions_make_their_own_namespace_rest_and_no_other() {
        let (quotas, selectors) = (Arc::new(NamespaceQuotas::default()), Selectors::default());
        let compile =
            |when: &str| quotas.compile(&selectors, Arc::new(typed(json!({"spec": {"when": when}}))));
        let costly = compile("pod.x.matches('[ab]{500}c')").await;
        let pod = json!({"x": "ab".repeat(50_000)});
        let mut count = 0;
        while quotas
            .evaluate("greedy", costly.clone(), pod.clone())
            .await
            .is_some()
        {
            count += 1;
            assert!(count <= 8);
        }
        let cheap = compile("pod.x != ''").await;
        let thread = quotas.with("greedy", |quota| Arc::clone(&quota.thread));
        let held = thread.lock().await;
        let other = quotas.evaluate("other", cheap.clone(), pod.clone()).await;
        assert_eq!(other, Some(HookEvaluation::Applies));
        drop(held);

        let reconcile = async {
            assert_eq!(
                quotas.evaluate("greedy", cheap, pod).await,
                Some(HookEvaluation::Applies)
            );
            Outcome::Retry
        };
        let (first, began) = (key("greedy", 0), Instant::now());
        let mut resting = Box::pin(quotas.admit(&first, reconcile, drop));
        assert!(resting.as_mut().now_or_never().is_none());
        assert!(!starts(&quotas, &key("greedy", 1)));
        assert_eq!(resting.await, Outcome::Retry);
        assert!(began.elapsed() > MAX_DEBT);
    }
}
