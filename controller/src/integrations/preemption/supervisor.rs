//! Runs in the leader, and follows each preemption that our webhook has recorded on a victim's EvictionRequest ("request").
//!
//! While the preemptor waits, the supervisor renews the victim's `DisruptionTarget` condition. Once no preemptor waits any more,
//! the supervisor withdraws the webhook's requester from the request.

use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use drydock_drain::requests::preemption::Preemption;
use drydock_drain::text::times;
use jiff::SignedDuration;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;

use super::decide::{next_preemptor, nominated_node};
use super::waits::{PreemptorWaits, REQUESTER, record};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod::pod_condition::{DISRUPTION_TARGET, PREEMPTION_REASON};
use crate::integrations::temporary_requests::PodToRequest;
use crate::runtime::api::{self, Error};
use crate::runtime::conditions::whole_seconds;
use crate::runtime::informer::ObjectKey;
use crate::runtime::work_queue::Outcome;

/// How often the cache is checked for whether the preemptor still waits.
const INTERVAL: SignedDuration = SignedDuration::from_secs(1);
/// How often the victim's `DisruptionTarget` condition is renewed. kube-controller-manager resets the condition once it is two
/// minutes old.
const DISRUPTION_TARGET_RENEWAL: SignedDuration = SignedDuration::from_secs(60);

#[derive(Debug)]
pub(super) struct Supervisor {
    pub(super) context: Arc<Context>,
    /// `None` while the webhook is off. The supervisor then renews no condition. It still follows the requests that are left from
    /// when the webhook was on, so that it can withdraw from them.
    pub(super) waits: Option<Arc<PreemptorWaits>>,
}

impl Supervisor {
    pub(super) async fn reconcile(&self, (namespace, name): ObjectKey) -> Outcome {
        let stores = &self.context.stores;
        let request = stores.requests.get(&namespace, &name);
        if let Some(request) = request.filter(|request| !request.is_finished())
            && let Some(preemption) = Preemption::of(&request)
            && let Some(target) = &request.spec.target.pod
            && let Some(victim) = stores.pods.get(&namespace, &target.name)
            && victim.uid() == target.uid
            && !victim.is_terminating()
        {
            let again = self.context.clock.now().checked_add(INTERVAL).ok();
            let again = again.filter(|_| !preemption.is_withdrawn);
            return match Box::pin(self.supervise(&request, &victim, preemption)).await {
                Err(error) if !error.is_conflict() && !error.is_not_found() => {
                    tracing::warn!(namespace, pod = victim.name(), %error, "cannot update a preemption");
                    Outcome::Retry
                }
                _ => Outcome::Wait(again),
            };
        }
        Outcome::Wait(None)
    }

    async fn supervise(
        &self,
        request: &EvictionRequest,
        victim: &Pod,
        mut preemption: Preemption,
    ) -> Result<(), Error> {
        let (drydock, now) = (&self.context.clients.drydock, self.context.clock.now());
        let target = PodToRequest::of(&victim.metadata, &self.context.labels);
        if preemption.is_withdrawn {
            // A withdrawal while the request's cancellation was forbidden has only cleared our deadlines, and has left our entry
            // in `spec.requesters`. Withdraw again only if that entry is still there, and cancellation is allowed by now.
            if !REQUESTER.is_requester(request) || request.is_cancellation_forbidden() {
                return Ok(());
            }
        } else if self.is_waiting(&preemption, victim).await? {
            self.renew_disruption_target(victim, &preemption).await;
            return Ok(());
        } else if let Some(waits) = &self.waits
            && let Some(next) = next_preemptor(&preemption, &waits.nominees(victim), now)
        {
            return record(drydock, &target, &next, Some(request)).await;
        }
        // Keep the preemption in the request's annotation when withdrawing, since the webhook needs it to answer the scheduler's
        // next retry.
        preemption.is_withdrawn = true;
        REQUESTER
            .withdraw_with_annotation(drydock, request, &target, Some(json!(preemption).to_string()))
            .await
    }

    async fn is_waiting(&self, preemption: &Preemption, victim: &Pod) -> Result<bool, Error> {
        let node = victim.spec.node_name.as_deref().unwrap_or_default();
        let is_preemptor = |pod: &Pod| pod.uid() == preemption.uid && nominated_node(pod) == Some(node);
        let cached = self.waits.as_ref().and_then(|waits| waits.preemptor(preemption));
        if cached.is_some_and(|pod| is_preemptor(&pod)) {
            return Ok(true);
        }
        // Confirm with kube-apiserver: the replica that recorded the preemption may have a newer cache than this replica.
        let pods: Api<Pod> = Api::all(self.context.clients.host.clone());
        let nominated = ListParams::default().fields(&format!("status.nominatedNodeName={node}"));
        Ok(api::call(pods.list(&nominated))
            .await?
            .items
            .iter()
            .any(is_preemptor))
    }

    /// Keeps the scheduler's `DisruptionTarget` condition on the victim until its deletion. The scheduler and the pod failure
    /// policies of Jobs read the condition, and the disruption controller resets it after two minutes.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/disruption/disruption.go#L70-L75>
    async fn renew_disruption_target(&self, victim: &Pod, preemption: &Preemption) {
        let now = self.context.clock.now();
        let condition = victim.status.conditions.iter().find(|one| one.is_preempted());
        let since = condition.and_then(|condition| condition.since.as_ref());
        // Only renew an existing condition, and never add one: the request's annotation is no proof of a preemption, because
        // other requesters can write that annotation too.
        if self.waits.is_none()
            || since.is_none_or(|since| times::is_recent(since.0, now, DISRUPTION_TARGET_RENEWAL))
        {
            return;
        }
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": victim.uid()},
            "status": {"conditions": [{
                "type": DISRUPTION_TARGET, "status": "True", "reason": PREEMPTION_REASON, "lastTransitionTime": whole_seconds(now),
            }]},
        }));
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), victim.namespace());
        if let Err(error) = api::write(
            &pods,
            pods.patch_status(victim.name(), &PatchParams::default(), &patch),
        )
        .await
        {
            tracing::warn!(pod = victim.name(), preemptor = preemption.uid, %error, "cannot renew {DISRUPTION_TARGET}");
        }
    }
}

#[cfg(test)]
mod tests {
    use drydock_drain::requests::preemption::PREEMPTION_ANNOTATION;
    use serde_json::Value;

    use super::*;
    use crate::fixtures::{ReceivedRequest, api_double, clock_at, context, empty_stores, pod, typed};
    use crate::runtime::informer::Store;

    /// Reconciles at `second`, and returns the API writes. The victim got its `DisruptionTarget` at second 0. The preemptor is
    /// never in the cache, and is in kube-apiserver only if `is_waiting` is true.
    async fn writes(is_waiting: bool, is_withdrawn: bool, policy: &str, second: i64) -> Vec<ReceivedRequest> {
        let (start, end) = ("1970-01-01T00:00:00Z", "1970-01-01T00:10:00Z");
        let note = json!({"namespace": "shop", "name": "urgent", "uid": "uid-9", "since": start, "deadline": end, "withdrawn": is_withdrawn});
        let condition = json!({"type": DISRUPTION_TARGET, "status": "True", "reason": PREEMPTION_REASON, "lastTransitionTime": start});
        let mut stores = empty_stores();
        stores.pods = Store::synced_with(vec![pod(&json!({"status": {"conditions": [condition]}}))]);
        stores.requests = Store::synced_with(vec![typed(json!({
            "metadata": {"name": "uid-1", "namespace": "shop", "annotations": {PREEMPTION_ANNOTATION: note.to_string()}},
            "spec": {"target": {"pod": {"name": "web", "uid": "uid-1"}}, "requesters": [{"name": REQUESTER.name, "deadline": end}]},
            "status": {"evictionRequestCancellationPolicy": policy},
        }))]);
        let (clients, received) = api_double(move |request| match request.method.as_str() {
            "GET" if is_waiting => {
                let conditions = json!([{"type": "PodScheduled", "status": "False", "message": "no room"}]);
                (
                    200,
                    json!({"metadata": {}, "items": [{"metadata": {"uid": "uid-9"}, "status": {"nominatedNodeName": "one", "conditions": conditions}}]}),
                )
            }
            "GET" => (200, json!({"metadata": {}, "items": []})),
            _ => (200, request.body.clone()),
        });
        let supervisor = Supervisor {
            context: context(stores, clients, &clock_at(second)),
            waits: Some(Arc::new(PreemptorWaits::new(Store::synced_with(Vec::new())))),
        };
        supervisor
            .reconcile(("shop".to_owned(), "uid-1".to_owned()))
            .await;
        let mut received = received.lock().unwrap().clone();
        received.retain(|request| request.method != "GET");
        received
    }

    #[tokio::test]
    async fn disruption_target_is_renewed_while_the_preemptor_waits() {
        assert_eq!(writes(true, false, "Allow", 59).await, []);
        let written = writes(true, false, "Allow", 60).await.remove(0);
        assert_eq!(written.last_segment(), "status");
        assert_eq!(
            written.body["status"]["conditions"][0]["lastTransitionTime"],
            "1970-01-01T00:01:00Z"
        );
    }

    #[tokio::test]
    async fn under_forbid_the_deadlines_are_cleared_first_and_the_requester_leaves_later() {
        for (is_withdrawn, policy, expected) in [
            (false, "Allow", Some(Value::Null)),
            (false, "Forbid", Some(json!([{"name": REQUESTER.name}]))),
            (true, "Forbid", None),
            (true, "Allow", Some(Value::Null)),
        ] {
            let written = writes(false, is_withdrawn, policy, 10)
                .await
                .pop()
                .map(|one| one.body);
            assert_eq!(
                written.as_ref().map(|body| body["spec"]["requesters"].clone()),
                expected
            );
            let recorded = written.and_then(|body| Preemption::of(&typed(body)));
            assert_eq!(recorded.is_some_and(|one| one.is_withdrawn), expected.is_some());
        }
    }
}
