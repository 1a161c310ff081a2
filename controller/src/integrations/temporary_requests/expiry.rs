//! Withdraws an `ExpiringRequester` from an EvictionRequest (a *request*) once the expiry time in the requester's annotation has
//! passed, if the request can still be canceled. Runs only in the leader.

use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use jiff::Timestamp;

use super::{ExpiringRequester, target_of};
use crate::cache::context::Context;
use crate::cache::stores::Informers;
use crate::integrations::temporary_requests::metrics::ExpiringRequesterMetrics;
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::work_queue::{Outcome, WorkQueue};

/// Withdraws one requester from its expired requests.
#[derive(Debug)]
pub(crate) struct Controller {
    context: Arc<Context>,
    requester: ExpiringRequester,
    /// How long after a request's creation the requester is withdrawn, if the requester's annotation cannot be parsed.
    lifetime: Duration,
}

impl Controller {
    /// Creates the controller for one requester.
    pub(crate) fn new(context: Arc<Context>, requester: ExpiringRequester, lifetime: Duration) -> Self {
        Self {
            context,
            requester,
            lifetime,
        }
    }

    /// Withdraws the requester from the request with this key, if the requester's expiry time has passed.
    pub(crate) async fn reconcile(&self, key: ObjectKey) -> Outcome {
        let Some(request) = self.context.stores.requests.get(&key.0, &key.1) else {
            return Outcome::Wait(None);
        };
        let Some(until) = expires_at(&request, self.requester, self.lifetime) else {
            return Outcome::Wait(None);
        };
        let now = self.context.clock.now();
        if now < until {
            return Outcome::Wait(Some(until));
        }
        let target = target_of(&self.context, &request);
        match self
            .requester
            .withdraw(&self.context.clients.drydock, &request, &target)
            .await
        {
            Ok(()) => {
                self.context
                    .metrics
                    .of::<ExpiringRequesterMetrics>()
                    .count_withdrawal(self.requester.name);
                tracing::info!(
                    namespace = key.0,
                    pod = target.name,
                    requester = self.requester.name,
                    "withdrawn from an eviction request: its time is over"
                );
                Outcome::Wait(None)
            }
            Err(error) if error.is_not_found() || error.is_conflict() => Outcome::Wait(None),
            Err(error) => {
                let cause = error.cause();
                tracing::warn!(namespace = key.0, name = key.1, %error, cause, "withdrawing a request failed");
                Outcome::Retry
            }
        }
    }
}

/// When to withdraw the requester from the request. `None` if the request does not list the requester, has finished, or cannot be
/// canceled.
///
/// Also `None` without the requester's annotation: other programs may use the same requester name, and only the annotation shows
/// that Drydock added this entry to `spec.requesters`.
fn expires_at(
    request: &EvictionRequest,
    requester: ExpiringRequester,
    lifetime: Duration,
) -> Option<Timestamp> {
    let annotations = request.metadata.annotations.as_ref();
    let is_own = requester.is_requester(request)
        && annotations.is_some_and(|annotations| annotations.contains_key(requester.annotation));
    if !is_own || request.is_finished() || request.is_cancellation_forbidden() {
        return None;
    }
    requester
        .recorded_attempt(request)
        .map(|asked| asked.until)
        .or_else(|| {
            let created = request.metadata.creation_timestamp.as_ref()?;
            created.0.checked_add(lifetime).ok()
        })
}

/// Queues this requester's requests when they change.
pub(crate) fn add_handlers(
    informers: &mut Informers,
    queue: &Arc<WorkQueue<ObjectKey>>,
    requester: ExpiringRequester,
) {
    let queue = Arc::clone(queue);
    informers
        .requests
        .add_handler(move |change: &Change<EvictionRequest>| {
            if let Some(request) = change.latest()
                && change.states().any(|request| requester.is_requester(request))
            {
                queue.add(key_of(&**request));
            }
        });
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{api_double, clock_at, context, empty_stores, merge, typed};
    use crate::runtime::informer::Store;

    const TEST_REQUESTER: ExpiringRequester = ExpiringRequester {
        name: "party.example.com",
        manager: "party",
        annotation: "party.example.com/asked",
    };

    fn asked_until(second: i64) -> Value {
        let until = Timestamp::from_second(second).unwrap().to_string();
        json!({"metadata": {"annotations": {TEST_REQUESTER.annotation: json!({"by": "admin", "until": until}).to_string()}}})
    }

    /// Reconciles a request of `TEST_REQUESTER`, changed by merge patches. Returns the body of the apply, if there was one.
    async fn reconcile(patches: &[&Value], second: i64) -> Option<Value> {
        let mut request = json!({
            "metadata": {
                "name": "uid-1", "namespace": "shop", "uid": "request-1", "creationTimestamp": "1970-01-01T00:00:00Z",
            },
            "spec": {"target": {"pod": {"name": "web", "uid": "uid-1"}}, "requesters": [{"name": TEST_REQUESTER.name}]},
        });
        for patch in patches {
            merge(&mut request, patch);
        }
        let mut stores = empty_stores();
        stores.requests = Store::synced_with(vec![typed(request)]);
        let (clients, received) = api_double(|request| (200, request.body.clone()));
        let context = context(stores, clients, &clock_at(second));
        let controller = Controller::new(context, TEST_REQUESTER, Duration::from_mins(15));
        controller
            .reconcile(("shop".to_owned(), "uid-1".to_owned()))
            .await;
        let received = received.lock().unwrap();
        received.last().map(|request| request.body.clone())
    }

    #[tokio::test]
    async fn parties_are_withdrawn_when_their_time_is_over() {
        let asked = asked_until(800);
        let malformed = json!({"metadata": {"annotations": {TEST_REQUESTER.annotation: "{"}}});
        let others = json!({"spec": {"requesters": [{"name": "other.example.com"}]}});
        let forbidden = json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}});
        let finished = json!({"status": {"conditions": [{
            "type": "Canceled", "status": "True", "reason": "X", "message": "",
            "lastTransitionTime": "1970-01-01T00:00:00Z",
        }]}});
        for (patches, second, expected) in [
            (vec![&asked], 799, false),
            (vec![&asked], 800, true),
            // If the annotation cannot be read, the lifetime counts from the request's creation.
            (vec![&malformed], 899, false),
            (vec![&malformed], 900, true),
            // The request of another program that uses the same requester name.
            (vec![], 1_000_000, false),
            (vec![&asked, &others], 800, false),
            (vec![&asked, &forbidden], 800, false),
            (vec![&asked, &finished], 800, false),
        ] {
            let written = reconcile(&patches, second).await;
            assert_eq!(written.is_some(), expected, "{patches:?} at {second}");
            if let Some(written) = written {
                assert_eq!(written["spec"].get("requesters"), None);
                assert_eq!(written["metadata"]["uid"], "request-1");
                assert_eq!(
                    written["metadata"]["annotations"].get(TEST_REQUESTER.annotation),
                    None
                );
            }
        }
    }
}
