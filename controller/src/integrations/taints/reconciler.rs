//! Creates or joins the EvictionRequest (the *request*) of one pod on a node with a `NoExecute` taint, and withdraws from the
//! request when the taint no longer limits the pod's time on the node.
//!
//! Only the leader writes, but every replica of the controller records when it first sees a taint.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::decide::{REQUESTER, SeenTaint, Step, decide, notice, observe_taints};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::returned_pods::is_alive;
use crate::integrations::lookup::InterceptorFinder;
use crate::integrations::temporary_requests::PodToRequest;
use crate::runtime::api::Error;
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::informer::{Change, ObjectKey};
use crate::runtime::metrics::LabeledCounter;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::Outcome;

const WRITES: LabeledCounter<1> = LabeledCounter::new(
    "drydock_controller_taint_requests",
    "Writes of eviction requests for NoExecute taints, by result: requested, withdrawn or failed",
    ["result"],
);

/// How soon a pod without an interceptor of its application is checked again. This needs polling, because a new EvictionHook or
/// EvictionInterceptor does not queue the pod.
const RECHECK: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Reconciler {
    context: Arc<Context>,
    lookup: InterceptorFinder,
    /// The taint keys of `--notice-taints`.
    keys: Vec<String>,
    /// The taints with those keys, by the name of the node. Nodes without such a taint are left out.
    tainted: Mutex<HashMap<String, Vec<SeenTaint>>>,
}

impl Reconciler {
    pub(super) fn new(context: Arc<Context>, lookup: InterceptorFinder, keys: Vec<String>) -> Self {
        Self {
            context,
            lookup,
            keys,
            tainted: Mutex::default(),
        }
    }

    /// Records the node's taints that have one of `keys`. Returns the node's name if those taints have changed.
    pub(super) fn node_changed(&self, change: &Change<Node>) -> Option<String> {
        let (name, now) = (change.latest()?.name_any(), self.context.clock.now());
        let mut tainted = lock(&self.tainted);
        let before = tainted.remove(&name).unwrap_or_default();
        let known = change.old.is_some().then_some(before.as_slice());
        let after = change
            .new
            .as_ref()
            .map(|node| observe_taints(&self.keys, known, node, now));
        let after = after.unwrap_or_default();
        let has_changed = after != before;
        if !after.is_empty() {
            tainted.insert(name.clone(), after);
        }
        has_changed.then_some(name)
    }

    /// The taints of the pod's node that have one of `keys`.
    pub(super) fn taints(&self, pod: &Pod) -> Vec<SeenTaint> {
        let node = pod.spec.node_name.as_deref().unwrap_or_default();
        lock(&self.tainted).get(node).cloned().unwrap_or_default()
    }

    pub(super) async fn reconcile(&self, key: ObjectKey) -> Outcome {
        let stores = &self.context.stores;
        // Leave a terminating or finished pod alone, so that its request ends as `Evicted` instead of being canceled. Skip a
        // mirror pod, since deleting it does not stop its static pod.
        let pod = stores.pods.get(&key.0, &key.1);
        let Some(pod) = pod.filter(|pod| !(pod.is_terminating() || pod.is_terminal() || pod.is_mirror()))
        else {
            return Outcome::Wait(None);
        };
        let request = stores.request_of(&pod);
        let notice = notice(&pod, &self.taints(&pod));
        let step = decide(notice.as_ref(), request.as_deref(), self.context.clock.now());
        match self.act(step, &pod, request.as_deref()).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_conflict() || error.is_not_found() => Outcome::Retry,
            Err(error) => {
                let cause = error.cause();
                tracing::warn!(namespace = key.0, name = key.1, %error, cause, "writing the request for a taint failed");
                self.context.metrics.counter(&WRITES, ["failed"]).inc();
                Outcome::Retry
            }
        }
    }

    async fn act(&self, step: Step, pod: &Pod, request: Option<&EvictionRequest>) -> Result<Outcome, Error> {
        let Context {
            stores,
            clients,
            clock,
            metrics,
            ..
        } = &*self.context;
        let target = PodToRequest::of(&pod.metadata, &self.context.labels);
        match (step, request) {
            (Step::Wait(until), _) => return Ok(Outcome::Wait(until)),
            (Step::Join(attempt), _) => {
                match self
                    .lookup
                    .has_application_interceptors(stores, &clients.host, pod)
                    .await?
                {
                    Some(true) => {}
                    Some(false) => return Ok(Outcome::Wait(clock.now().checked_add(RECHECK).ok())),
                    // The pod's interceptors are unknown, so try again later. If the pod turned out to have no interceptor, a
                    // request would evict the pod at once and waste the rest of its toleration time.
                    None => return Ok(Outcome::Retry),
                }
                if request.is_some_and(EvictionRequest::is_evicted) && !is_alive(&clients.host, pod).await? {
                    return Ok(Outcome::Wait(None));
                }
                REQUESTER
                    .request(&clients.drydock, &target, &attempt, request)
                    .await?;
                metrics.counter(&WRITES, ["requested"]).inc();
                let note = format!(
                    "Eviction requested: the pod tolerates its node's taint {} only until {}.",
                    attempt.user, attempt.until
                );
                let content = EventContent::normal("TaintNoticed", "Request", note);
                self.context.events.publish(&object_reference(pod), content);
            }
            (Step::Update(attempt), _) => {
                REQUESTER
                    .request(&clients.drydock, &target, &attempt, request)
                    .await?;
            }
            (Step::Withdraw, Some(request)) => {
                REQUESTER.withdraw(&clients.drydock, request, &target).await?;
                metrics.counter(&WRITES, ["withdrawn"]).inc();
            }
            (Step::Withdraw, None) => {}
        }
        Ok(Outcome::Wait(None))
    }
}
