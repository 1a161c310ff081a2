//! The event handlers and workers that reconcile EvictionHooks (*hooks*).

use std::sync::Arc;

use drydock_client::evictionhook::{EvictionHook, INTERCEPTOR_DOMAIN, hook_name};
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::interceptor::Feed;
use drydock_drain::hooks::{EvictionRanking, slots};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;

use super::job::{is_drained, is_draining};
use super::metrics::{HookMetrics, counts};
use super::observe::owner;
use super::reconciler::Reconciler;
use crate::cache::hooks::{job_of, selects};
use crate::cache::pod::Pod;
use crate::controllers::evictionrequest::interceptors::InterceptorOrderer;
use crate::interceptors::turns::Turns;
use crate::registry::{Register, Registry};
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::sync::lock;

/// How many hooks are reconciled at a time.
const WORKERS: usize = 32;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        context.metrics.of::<HookMetrics>();
        let stores = context.stores.clone();
        context.metrics.add_counts(move || counts(&stores));
        registry
            .shared::<InterceptorOrderer>()
            .list_hooks_with(context.clients.clone());

        let hooks = context.stores.hooks.clone();
        let queue = registry.queue("evictionhooks", move |key: &ObjectKey| {
            hooks.get(&key.0, &key.1).is_none()
        });
        let reconciler = Arc::new(Reconciler::new(
            Arc::clone(&context),
            Arc::clone(&registry.fence),
            Arc::clone(&queue),
            registry.shared(),
            registry.shared(),
            registry.shared(),
        ));
        let informers = &mut registry.informers;
        let turns = Turns::of(
            &mut informers.requests,
            Feed::with_suffix(&format!(".{INTERCEPTOR_DOMAIN}")),
        );
        let this = Arc::clone(&reconciler);
        informers
            .hooks
            .add_handler(move |change| hook_changed(&this, change));
        let this = Arc::clone(&reconciler);
        informers
            .requests
            .add_handler(move |change| request_changed(&this, change));
        let this = Arc::clone(&reconciler);
        informers
            .pods
            .add_handler(move |change| pod_changed(&this, change));
        let this = Arc::clone(&reconciler);
        informers
            .budgets
            .add_handler(move |change| budget_changed(&this, change));
        let this = Arc::clone(&reconciler);
        informers
            .nodes
            .add_handler(move |change| node_changed(&this, change));

        registry.workers(
            WORKERS,
            queue,
            Arc::clone(&reconciler),
            |reconciler, key| async move {
                let queue = |key| reconciler.queue.add(key);
                reconciler
                    .runner
                    .context
                    .stores
                    .quotas
                    .admit(&key, reconciler.reconcile(key.clone()), queue)
                    .await
            },
        );
        registry.while_leading(|cancel| async move {
            let this = Arc::clone(&reconciler);
            let intercept = move |turn| {
                let this = Arc::clone(&this);
                async move { this.intercept(turn).await }
            };
            cancel.run_until_cancelled(turns.run(&context, intercept)).await;
            // This replica no longer leads. Dropping the hooks' state aborts the HTTP calls to pods, which the next leader
            // repeats.
            lock(&reconciler.memories).clear();
        });
    }
}

fn hook_changed(reconciler: &Reconciler, change: &Change<EvictionHook>) {
    let Some(hook) = change.latest() else { return };
    let key = key_of(&**hook);
    let [before, after] =
        [&change.old, &change.new].map(|hook| hook.as_ref().map(|hook| hook.metadata.generation));
    if before != after && change.states().any(|hook| EvictionRanking::includes(hook)) {
        // This hook's `group.last` may have begun or ceased to conflict with that of other hooks, so reconcile those too.
        let all = reconciler.runner.context.stores.ranking_hooks(&key.0);
        for other in &all {
            reconciler.queue.add(key_of(&**other));
        }
    }
    reconciler.queue.add(key);
}

/// Queues the hooks that have Jobs when a node's drain begins or finishes, so that a Job whose pod could still be scheduled to
/// that node is replaced.
fn node_changed(reconciler: &Reconciler, change: &Change<Node>) {
    let progress = |node: &Node| (is_drained(node), is_draining(node));
    let [before, after] = [&change.old, &change.new].map(|node| node.as_deref().map_or_default(progress));
    if after > before {
        for hook in reconciler.runner.context.stores.hooks.all() {
            if slots(&hook).iter().any(|slot| !slot.job.is_empty()) {
                reconciler.queue.add(key_of(&*hook));
            }
        }
    }
}

/// Queues the hooks among the EvictionRequest's interceptors. Also reads the request's old state, because the cache drops the
/// interceptors of a finished request.
fn request_changed(reconciler: &Reconciler, change: &Change<EvictionRequest>) {
    for request in change.states() {
        let order = request
            .status
            .iter()
            .flat_map(|status| &status.target_interceptors);
        for name in order.filter_map(|one| hook_name(&one.name)) {
            reconciler
                .queue
                .add((request.namespace().unwrap_or_default(), name.to_owned()));
        }
    }
}

fn pod_changed(reconciler: &Reconciler, change: &Change<Pod>) {
    let Some(pod) = change.latest() else { return };
    let (stores, owner) = (&reconciler.runner.context.stores, owner(pod));
    for hook in stores.hooks_concerning(&change.states().map(Arc::as_ref).collect::<Vec<_>>()) {
        let mut slots_of_pod = slots(&hook).iter();
        let is_concerned = change.states().any(|pod| selects(&stores.selectors, &hook, pod))
            || job_of(&hook, pod).is_some()
            || slots_of_pod.any(|slot| slot.uid == pod.uid() || owner.as_deref() == Some(&slot.owner_uid));
        if !is_concerned {
            continue;
        }
        // A hook without slots or waiting EvictionRequests has only its status to update, which depends on the pods that it
        // selects. So queue such a hook only if the pod was created, deleted or relabeled, or has finished.
        let changes_count = match (&change.old, &change.new) {
            (Some(old), Some(new)) => old.labels() != new.labels() || old.is_terminal() != new.is_terminal(),
            _ => true,
        };
        let key = key_of(&*hook);
        if changes_count || !slots(&hook).is_empty() || reconciler.pending_decisions.has_any(&key) {
            reconciler.queue.add(key);
        }
    }
}

fn budget_changed(reconciler: &Reconciler, change: &Change<PodDisruptionBudget>) {
    let Some(budget) = change.latest() else { return };
    let (namespace, name) = key_of(&**budget);
    let has_new_spec = change.old.as_ref().map(|old| &old.spec) != change.new.as_ref().map(|new| &new.spec);
    for hook in reconciler.runner.context.stores.hooks.in_namespace(&namespace) {
        let key = key_of(&*hook);
        let is_awaited = || {
            lock(&reconciler.budgets)
                .get(&key)
                .is_some_and(|names| names.contains(&name))
        };
        if has_new_spec || (is_awaited() && reconciler.pending_decisions.has_any(&key)) {
            reconciler.queue.add(key);
        }
    }
}
