//! Publishes Kubernetes Events in the background, about objects such as EvictionRequests, NodeMaintenances, pods and nodes.
//!
//! An Event is dropped if this process remembers an equal one from the last hour, so that heartbeats and retries do not flood the
//! API. An Event that could not be written does not count as published.
//!
//! Events of type `Normal` about namespaced objects, such as pods and EvictionRequests, are rate limited, so that a large drain
//! does not flood kube-apiserver with Events. The status of EvictionRequests and NodeMaintenances still shows the drain's
//! progress. Warnings, and Events about cluster-scoped objects such as nodes, are not limited.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_machinery::clock::Clock;
use drydock_machinery::token_bucket::TokenBucket;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::PostParams;
use kube::{Client, Resource};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio_util::sync::CancellationToken;

use crate::runtime::sync::lock;

/// `reportingController` of every Event.
const REPORTER: &str = "drydock-controller";
/// For how long after an Event an equal Event about the same object is dropped.
const DEDUPLICATION_PERIOD: Duration = Duration::from_hours(1);
/// How many Events may wait to be written. More are dropped: Events are best effort.
const QUEUE_CAPACITY: usize = 1024;
/// How many published Events are remembered for deduplication.
const MAX_REMEMBERED: usize = 50_000;
/// How many bytes of an object's name are used at most as the prefix of its Events' names. This leaves room for a suffix, since
/// an Event's name is limited to 253 bytes.
const MAX_NAME_PREFIX: usize = 200;
/// The longest note that [the API accepts][validation], in bytes.
///
/// [validation]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/apis/core/validation/events.go
pub(super) const MAX_NOTE: usize = 1024;
/// The burst of the rate limit for Normal Events about namespaced objects.
const NORMAL_EVENT_BURST: u32 = 100;
/// How many Normal Events about namespaced objects are published per second once the burst is used up.
const NORMAL_EVENT_RATE: f64 = 2.0;
/// How many Events are written concurrently. One at a time would be too slow on a busy runtime, where each write lasts at least
/// until the writer's task is next polled.
const CONCURRENT_WRITES: usize = 8;
/// The deadline of one write.
const WRITE_DEADLINE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum EventType {
    /// Information.
    Normal,
    /// A condition that may need attention.
    Warning,
}

/// The content of an Event, without the object it is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventContent {
    /// `Normal` or `Warning`.
    pub event_type: EventType,
    /// The reason, in `CamelCase`.
    pub reason: &'static str,
    /// The action taken, in `CamelCase`.
    pub action: &'static str,
    /// The text for people.
    pub note: String,
}

impl EventContent {
    /// A Normal Event.
    pub(crate) fn normal(reason: &'static str, action: &'static str, note: impl Into<String>) -> Self {
        Self {
            event_type: EventType::Normal,
            reason,
            action,
            note: note.into(),
        }
    }

    /// A Warning Event.
    pub(crate) fn warning(reason: &'static str, action: &'static str, note: impl Into<String>) -> Self {
        Self {
            event_type: EventType::Warning,
            ..Self::normal(reason, action, note)
        }
    }
}

/// A reference to an object, for [`EventRecorder::publish`].
pub(crate) fn object_reference<K: Resource<DynamicType = ()>>(object: &K) -> ObjectReference {
    let meta = object.meta();
    ObjectReference {
        api_version: Some(K::api_version(&()).into_owned()),
        kind: Some(K::kind(&()).into_owned()),
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        ..ObjectReference::default()
    }
}

/// A reference to a node. Its UID is the node's name, which [`kubectl describe node`][describe] accepts in place of the real UID.
///
/// [describe]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/describe/describe.go
pub(crate) fn node_reference(name: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(name.to_owned()),
        uid: Some(name.to_owned()),
        ..ObjectReference::default()
    }
}

/// The hash of what makes two Events equal: the object's UID and name, the reason, and the note. `publish_per_cause` hashes its
/// `cause` in place of the note. A collision only makes an Event look like a duplicate.
type EventKey = u64;

/// When each Event was last published, for deduplication.
type Published = Arc<Mutex<HashMap<EventKey, Timestamp>>>;

/// An Event that waits to be written.
#[derive(Debug)]
pub(crate) struct QueuedEvent {
    event: Event,
    key: EventKey,
    /// The recorder's deduplication map, from which the Event is removed if its write fails.
    published: Published,
}

impl QueuedEvent {
    /// Removes this unwritten Event from the deduplication map, so that an equal Event can be published again.
    fn forget(self) {
        lock(&self.published).remove(&self.key);
    }
}

/// Accepts Events and queues them for [`write_queued`]. Clones share the queue.
#[derive(Debug, Clone)]
pub(crate) struct EventRecorder {
    clock: Arc<dyn Clock>,
    queue: mpsc::Sender<QueuedEvent>,
    published: Published,
    hasher: RandomState,
    /// Limits Normal Events about namespaced objects.
    normal_limiter: Arc<TokenBucket>,
    instance: Arc<str>,
    serial: Arc<AtomicU64>,
}

impl EventRecorder {
    /// Creates a recorder, and the queue to pass to [`write_queued`]. `instance` becomes the `reportingInstance` of the Events.
    pub(crate) fn new(clock: Arc<dyn Clock>, instance: &str) -> (Self, mpsc::Receiver<QueuedEvent>) {
        let (queue, queued) = mpsc::channel(QUEUE_CAPACITY);
        let recorder = Self {
            normal_limiter: Arc::new(TokenBucket::new(
                NORMAL_EVENT_RATE,
                NORMAL_EVENT_BURST,
                clock.now(),
            )),
            clock,
            queue,
            published: Arc::default(),
            hasher: RandomState::new(),
            instance: instance.into(),
            serial: Arc::default(),
        };
        (recorder, queued)
    }

    /// Queues an Event about an object, and never blocks.
    ///
    /// The Event is dropped if the recorder remembers an equal Event from the last hour, if the rate limit for Normal Events
    /// about namespaced objects is reached, or if the queue is full.
    pub(crate) fn publish(&self, regarding: &ObjectReference, content: EventContent) {
        self.publish_per_cause(regarding, self.hasher.hash_one(&content.note), content);
    }

    /// As [`Self::publish`], for an Event whose note keeps changing: Events with the same cause count as equal.
    pub(crate) fn publish_per_cause(
        &self,
        regarding: &ObjectReference,
        cause: impl Hash,
        content: EventContent,
    ) {
        let now = self.clock.now();
        let key = self.hasher.hash_one((
            regarding.uid.as_deref(),
            regarding.name.as_deref(),
            content.reason,
            cause,
        ));
        let is_rate_limited = content.event_type == EventType::Normal && regarding.namespace.is_some();
        if self.is_published(key, now) || (is_rate_limited && !self.normal_limiter.take(now)) {
            return;
        }
        self.remember(key, now);
        let queued = QueuedEvent {
            event: self.event(regarding, content, now),
            key,
            published: Arc::clone(&self.published),
        };
        if let Err(error) = self.queue.try_send(queued) {
            tracing::debug!("event dropped: the queue is full");
            match error {
                TrySendError::Full(queued) | TrySendError::Closed(queued) => queued.forget(),
            }
        }
    }

    /// Whether an equal Event was published within the last hour.
    fn is_published(&self, key: EventKey, now: Timestamp) -> bool {
        let published = lock(&self.published);
        published
            .get(&key)
            .is_some_and(|at| *at > deduplication_start(now))
    }

    fn remember(&self, key: EventKey, now: Timestamp) {
        let mut published = lock(&self.published);
        if published.len() >= MAX_REMEMBERED {
            published.retain(|_, at| *at > deduplication_start(now));
        }
        if published.len() >= MAX_REMEMBERED {
            published.clear();
        }
        published.insert(key, now);
    }

    fn event(&self, regarding: &ObjectReference, content: EventContent, now: Timestamp) -> Event {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let name = regarding.name.as_deref().unwrap_or(REPORTER);
        let prefix = name
            .get(..MAX_NAME_PREFIX.min(name.len()))
            .unwrap_or(REPORTER)
            .trim_end_matches(['.', '-']);
        let mut note = content.note;
        note.truncate(note.floor_char_boundary(MAX_NOTE));
        Event {
            metadata: ObjectMeta {
                name: Some(format!("{prefix}.{:x}{serial:x}", now.as_microsecond())),
                // The API accepts Events about cluster-scoped objects only in the namespaces `default` and `kube-system`. They can
                // name any tenant's pods, and `default` may belong to a tenant.
                namespace: Some(
                    regarding
                        .namespace
                        .clone()
                        .unwrap_or_else(|| "kube-system".to_owned()),
                ),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(now)),
            action: Some(content.action.to_owned()),
            reason: Some(content.reason.to_owned()),
            note: Some(note),
            type_: Some(match content.event_type {
                EventType::Normal => "Normal".to_owned(),
                EventType::Warning => "Warning".to_owned(),
            }),
            regarding: Some(regarding.clone()),
            reporting_controller: Some(REPORTER.to_owned()),
            reporting_instance: Some(self.instance.to_string()),
            ..Event::default()
        }
    }
}

/// The start of the deduplication period. Earlier Events no longer suppress equal ones.
fn deduplication_start(now: Timestamp) -> Timestamp {
    now.checked_sub(DEDUPLICATION_PERIOD).unwrap_or(Timestamp::MIN)
}

/// Writes queued Events to kube-apiserver. After `cancel` fires, it still writes the Events that are queued, so the caller must
/// limit how long it waits for that.
pub(crate) async fn write_queued(
    client: Client,
    queued: mpsc::Receiver<QueuedEvent>,
    cancel: CancellationToken,
) {
    let events = stream::unfold((queued, cancel), |(mut queued, cancel)| async {
        let next = tokio::select! {
            next = queued.recv() => next,
            () = cancel.cancelled() => queued.try_recv().ok(),
        };
        Some((next?, (queued, cancel)))
    });
    events
        .for_each_concurrent(CONCURRENT_WRITES, |event| write(&client, event))
        .await;
}

async fn write(client: &Client, queued: QueuedEvent) {
    let namespace = queued.event.metadata.namespace.clone().unwrap_or_default();
    let events: Api<Event> = Api::namespaced(client.clone(), &namespace);
    match tokio::time::timeout(
        WRITE_DEADLINE,
        events.create(&PostParams::default(), &queued.event),
    )
    .await
    {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            tracing::debug!(%error, "writing an event failed");
            queued.forget();
        }
        Err(_) => {
            tracing::debug!("writing an event timed out");
            queued.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{api_double, clock_at, failure, silent_api};
    use serde_json::json;
    use tokio::time::Instant;

    fn content(note: &str) -> EventContent {
        EventContent::warning("CordonConflict", "Cordon", note)
    }

    #[test]
    fn equal_events_are_published_once_an_hour_and_notes_are_cut() {
        let clock = clock_at(0);
        let (recorder, mut queued) = EventRecorder::new(Arc::clone(&clock) as Arc<dyn Clock>, "me");
        let node = node_reference("one");
        let publish = || {
            let content = EventContent::warning("CordonConflict", "Cordon", "uncordoned again");
            recorder.publish(&node, content);
        };
        publish();
        publish();
        let event = queued.try_recv().unwrap();
        assert_eq!(event.event.metadata.namespace.as_deref(), Some("kube-system"));
        assert!(queued.try_recv().is_err());
        clock.advance(DEDUPLICATION_PERIOD);
        publish();
        assert!(queued.try_recv().is_ok());
        let long = EventContent::normal("CordonConflict", "Cordon", "x".repeat(3000));
        recorder.publish(&node, long);
        assert_eq!(queued.try_recv().unwrap().event.note.unwrap().len(), MAX_NOTE);
    }

    #[test]
    fn event_that_does_not_fit_into_the_queue_is_published_later() {
        let (recorder, mut queued) = EventRecorder::new(clock_at(0), "me");
        let node = node_reference("one");
        for serial in 0..QUEUE_CAPACITY {
            recorder.publish(&node, content(&serial.to_string()));
        }
        recorder.publish(&node, content("late"));
        while queued.try_recv().is_ok() {}
        recorder.publish(&node, content("late"));
        assert_eq!(queued.try_recv().unwrap().event.note.unwrap(), "late");
    }

    #[test]
    fn usual_course_of_pods_is_published_at_a_limited_rate_and_all_else_at_once() {
        let clock = clock_at(0);
        let (recorder, mut queued) = EventRecorder::new(Arc::clone(&clock) as Arc<dyn Clock>, "me");
        let mut serial = 0;
        let mut publish = |event_type: EventType, namespace: Option<&str>, count: usize| {
            let regarding = ObjectReference {
                namespace: namespace.map(str::to_owned),
                ..node_reference("one")
            };
            for _ in 0..count {
                serial += 1;
                let content = EventContent {
                    event_type,
                    ..content(&serial.to_string())
                };
                recorder.publish(&regarding, content);
            }
            std::iter::from_fn(|| queued.try_recv().ok()).count()
        };
        assert_eq!(publish(EventType::Normal, Some("shop"), 300), 100);
        assert_eq!(publish(EventType::Warning, Some("shop"), 300), 300);
        assert_eq!(publish(EventType::Normal, None, 300), 300);
        clock.advance(Duration::from_secs(10));
        assert_eq!(publish(EventType::Normal, Some("shop"), 300), 20);
        clock.advance(Duration::from_hours(1));
        assert_eq!(publish(EventType::Normal, Some("shop"), 300), 100);
    }

    #[tokio::test]
    async fn event_whose_write_failed_is_published_again() {
        let (recorder, queued) = EventRecorder::new(clock_at(0), "me");
        let (clients, received) = api_double(|_| failure(503, "ServiceUnavailable", "not now", json!({})));
        let cancel = CancellationToken::new();
        let writing = tokio::spawn(write_queued(clients.host, queued, cancel.clone()));
        let node = node_reference("one");
        recorder.publish(&node, content("again"));
        while !lock(&recorder.published).is_empty() {
            tokio::task::yield_now().await;
        }
        recorder.publish(&node, content("again"));
        drop(recorder);
        writing.await.unwrap();
        assert_eq!(received.lock().unwrap().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn write_that_hangs_holds_up_no_other_also_after_cancellation() {
        let (recorder, queued) = EventRecorder::new(clock_at(0), "me");
        let (client, begun) = silent_api();
        let node = node_reference("one");
        for note in ["a", "b", "c"] {
            recorder.publish(&node, content(note));
        }
        let cancel = CancellationToken::new();
        cancel.cancel();
        let started = Instant::now();
        write_queued(client, queued, cancel).await;
        assert_eq!(*lock(&begun), [started; 3]);
        assert_eq!(started.elapsed(), WRITE_DEADLINE);
    }
}
