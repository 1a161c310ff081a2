//! The caches, API clients, Event recorder, log and metrics that all controllers share.

use std::hash::Hash;
use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_machinery::clock::Clock;
use kube::Resource;

use crate::cache::pod::Pod;
use crate::cache::request::requester_names;
use crate::cache::stores::Stores;
use crate::runtime::action_log::{ActionLog, LogSubject};
use crate::runtime::api::{Clients, Error};
use crate::runtime::events::{EventContent, EventRecorder, object_reference};
use crate::runtime::metrics::Metrics;

/// The parts of the process that controllers use.
#[derive(Debug)]
pub(crate) struct Context {
    /// The last known state of the watched kinds.
    pub stores: Stores,
    /// The clients of kube-apiserver and drydock-apiserver.
    pub clients: Clients,
    pub events: EventRecorder,
    /// The log of what happens to pods.
    pub log: ActionLog,
    pub metrics: Metrics,
    /// Which labels eviction requests copy from their pods.
    pub labels: RequestLabels,
    /// The clock. It follows drydock-apiserver's time, because that server rejects timestamps that are too far from its own
    /// clock.
    pub clock: Arc<dyn Clock>,
}

impl Context {
    /// Logs a step in the life of an EvictionRequest, once for each `content.reason` and `key`. Pass the same `key` when a step
    /// is retried, so that the retry is not logged.
    pub(crate) fn log_step(
        &self,
        request: &EvictionRequest,
        pod: &Pod,
        key: impl Hash,
        content: &EventContent,
    ) {
        self.log_step_on(
            request,
            pod.spec.node_name.as_deref().unwrap_or_default(),
            key,
            content,
        );
    }

    /// As [`Self::log_step`], with an explicit node, for a pod that may be gone.
    pub(crate) fn log_step_on(
        &self,
        request: &EvictionRequest,
        node: &str,
        key: impl Hash,
        content: &EventContent,
    ) {
        let subject = LogSubject {
            namespace: request.metadata.namespace.as_deref().unwrap_or_default(),
            pod: request.spec.target.pod.as_ref().map_or("", |pod| &pod.name),
            node,
            requester: &requester_names(request).collect::<Vec<_>>().join(","),
        };
        self.log
            .write_once((&request.metadata.uid, key), subject, content);
    }

    /// Publishes a Warning Event if the server rejected a write of the object's status as invalid, too large or forbidden. A
    /// retry is unlikely to help, and the status itself cannot report the failure.
    pub(crate) fn report_status_write<K: Resource<DynamicType = ()>, T>(
        &self,
        object: &K,
        written: &Result<T, Error>,
    ) {
        let Err(error) = written else { return };
        match error.status().map(|status| status.code) {
            Some(413 | 422) => self.metrics.count_invalid_status_write(&K::plural(&())),
            Some(400 | 403) => {}
            _ => return,
        }
        let note = format!("The status is out of date, since it cannot be written: {error}");
        let warning = EventContent::warning("StatusWriteFailed", "WriteStatus", note);
        self.events.publish(&object_reference(object), warning);
    }
}

#[cfg(test)]
mod tests {
    use drydock_client::noderollout::NodeRollout;
    use drydock_connect::objects::Api;
    use drydock_machinery::clock::SystemClock;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{api_double, empty_stores, failure, typed};
    use crate::runtime::api::call;

    #[tokio::test]
    async fn a_rejected_status_gets_an_event_and_a_conflict_or_an_outage_does_not() {
        for (code, events) in [(413, 1), (422, 1), (403, 1), (409, 0), (503, 0)] {
            let (clients, _) = api_double(move |_| failure(code, "Failed", "too large", json!({})));
            let clock: Arc<dyn Clock> = Arc::new(SystemClock);
            let (recorder, queued) = EventRecorder::new(Arc::clone(&clock), "test");
            let written = call(Api::<NodeRollout>::all(clients.drydock.clone()).get("pool")).await;
            let context = Context {
                stores: empty_stores(),
                clients,
                events: recorder,
                log: ActionLog::default(),
                metrics: Metrics::default(),
                labels: RequestLabels::default(),
                clock,
            };
            let rollout: NodeRollout = typed(json!({"metadata": {"name": "pool"}}));
            context.report_status_write(&rollout, &written);
            assert_eq!(queued.len(), events, "{code}");
        }
    }
}
