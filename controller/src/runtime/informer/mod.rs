//! Informers: each watches one kind, and fills a shared store. Change handlers run after the store contains the change.
//!
//! A new list replaces the store in one step, so readers never see part of a list.

mod fetched;
pub(crate) mod recovery;
mod store;
pub(crate) mod store_index;
pub(crate) mod store_view;
mod watch_backoff;
pub(crate) mod watch_health;

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use drydock_connect::objects::{self, Api, watch_status};
use futures_util::StreamExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;
use kube::runtime::watcher::{self, Event};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::fetched::FetchedObjects;
use self::recovery::{ServerRecovery, WatchImportance};
pub(crate) use self::store::{ObjectKey, Store, Watch, key_of};
use self::store::{Objects, insert};
use self::store_index::LazyIndex;
use self::watch_backoff::{WatchBackoff, throttle};
use self::watch_health::{WatchHealth, observed_client};
use crate::runtime::api::{Error, call};

/// The longest pause between two events of a streamed list, after which the informer lists in pages instead. A server without
/// streaming lists may respond with a plain watch, which never marks the end of the list.
const STREAMED_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the discovery API is asked whether a custom resource is served, while its CRD is missing or its watch fails.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// A type that can be watched.
pub(crate) trait Object:
    Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static
{
}

impl<K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static> Object for K {}

/// The creation, update or deletion of one object. A relist also reports each unchanged object as an update.
#[derive(Debug)]
pub(crate) struct Change<K> {
    /// The object before; `None` when it was created.
    pub old: Option<Arc<K>>,
    /// The object now; `None` when it was deleted.
    pub new: Option<Arc<K>>,
}

impl<K> Change<K> {
    /// The object now, or its last state when it was deleted.
    pub(crate) fn latest(&self) -> Option<&Arc<K>> {
        self.new.as_ref().or(self.old.as_ref())
    }

    /// The old and the new state of the object, leaving out one that does not exist.
    pub(crate) fn states(&self) -> impl Iterator<Item = &Arc<K>> {
        [&self.old, &self.new].into_iter().flatten()
    }
}

type ChangeHandler<K> = Box<dyn Fn(&Change<K>) + Send + Sync>;
type DeletionHandler<K> = Box<dyn Fn(&K) + Send + Sync>;
type ListHandler = Box<dyn Fn(bool) + Send + Sync>;

/// Watches one kind, keeps its [`Store`] up to date, and calls the handlers for each change.
pub(crate) struct Informer<K> {
    objects: Arc<RwLock<Objects<K>>>,
    index: Arc<LazyIndex<K>>,
    fetched: Arc<FetchedObjects<K>>,
    synced: watch::Sender<bool>,
    health: Arc<WatchHealth>,
    server: Arc<ServerRecovery>,
    handlers: Vec<ChangeHandler<K>>,
    deletion_handlers: Vec<DeletionHandler<K>>,
    list_handlers: Vec<ListHandler>,
    /// Drops fields that no controller reads.
    trim: fn(&mut K),
    /// Whether an object in a new list equals the stored one, so that the stored one can be reused instead of a second copy.
    is_same: fn(&K, &K) -> bool,
    /// The list being received, until it is complete.
    list: Objects<K>,
    /// The name of the only object to watch.
    name: Option<&'static str>,
}

impl<K: Debug> Debug for Informer<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Informer")
            .field("synced", &self.synced)
            .finish_non_exhaustive()
    }
}

/// Why a watch ended.
enum WatchEnd {
    Cancelled,
    /// A streaming list failed or stalled. Any error counts, since servers that cannot stream report that in many ways, including
    /// 500.
    StreamingFailed,
}

impl<K> Informer<K>
where
    K: Object,
{
    /// An informer and its store. Objects are trimmed before they are stored.
    #[must_use]
    pub(crate) fn new(trim: fn(&mut K)) -> (Self, Store<K>) {
        let informer = Self {
            objects: Arc::default(),
            index: Arc::default(),
            fetched: Arc::default(),
            synced: watch::Sender::new(false),
            health: Arc::default(),
            server: Arc::default(),
            handlers: Vec::new(),
            deletion_handlers: Vec::new(),
            list_handlers: Vec::new(),
            trim,
            is_same: |_, _| false,
            list: HashMap::new(),
            name: None,
        };
        let store = informer.store();
        (informer, store)
    }

    /// Watches only the object of this name, if there is one, so that RBAC can limit the watch to that object.
    #[must_use]
    pub(crate) const fn named(mut self, name: Option<&'static str>) -> Self {
        self.name = name;
        self
    }

    /// Makes a relist reuse the stored objects that have not changed, so that the relist does not double the store's memory.
    #[must_use]
    pub(crate) fn sharing_unchanged(mut self) -> Self
    where
        K: PartialEq,
    {
        self.is_same = K::eq;
        self
    }

    /// Registers this watch with its server's recovery state, which all watches of that server share.
    #[must_use]
    pub(crate) fn of_server(mut self, server: &Arc<ServerRecovery>, importance: WatchImportance) -> Self {
        server.add_watch(Arc::clone(&self.health), importance);
        self.server = Arc::clone(server);
        self
    }

    /// A handle for reading the store that this informer fills.
    pub(crate) fn store(&self) -> Store<K> {
        Store {
            objects: Arc::clone(&self.objects),
            index: Arc::clone(&self.index),
            fetched: Arc::clone(&self.fetched),
            synced: self.synced.subscribe(),
            health: Arc::clone(&self.health),
        }
    }

    /// Adds a handler that is called for every change. It runs in the watch's task and must not block, so it should only do quick
    /// work, such as queueing keys or updating an index.
    pub(crate) fn add_handler(&mut self, handler: impl Fn(&Change<K>) + Send + Sync + 'static) {
        self.handlers.push(Box::new(handler));
    }

    /// Adds a handler for the deletions that the watch reports. It is not called for objects that are missing from a relist, since
    /// a list may be older than the cache. It runs before the change handlers, and must not block either.
    pub(crate) fn add_deletion_handler(&mut self, handler: impl Fn(&K) + Send + Sync + 'static) {
        self.deletion_handlers.push(Box::new(handler));
    }

    /// Adds a handler that is called with `true` when a list begins, and with `false` after the list's changes were handled. Those
    /// changes are unordered, and omit objects that were both created and deleted since the watch ended.
    pub(crate) fn add_list_handler(&mut self, handler: impl Fn(bool) + Send + Sync + 'static) {
        self.list_handlers.push(Box::new(handler));
    }

    /// Watches until cancelled. The informer asks for streaming lists, and switches to paged lists once a streaming list fails or
    /// stalls.
    ///
    /// Each object is decoded as `W` and then converted. `W` can skip fields that are not needed.
    pub(crate) async fn run_as<W>(mut self, convert: fn(W) -> K, client: Client, cancel: CancellationToken)
    where
        W: Object,
    {
        self.follow(convert, client, &cancel).await;
    }

    /// As [`Self::run_as`], for a custom resource. While its CRD is missing nothing is watched, and the store is empty.
    pub(crate) async fn run_while_served(mut self, client: Client, cancel: CancellationToken) {
        let health = Arc::clone(&self.health);
        loop {
            match cancel.run_until_cancelled(is_served::<K>(&client)).await {
                None => return,
                Some(Ok(true)) => {
                    self.synced.send_replace(false);
                    tokio::select! {
                        () = Box::pin(self.follow::<K>(std::convert::identity, client.clone(), &cancel)) => {}
                        () = until_removed::<K>(&client, &health) => {}
                    }
                    continue;
                }
                Some(Ok(false)) => {
                    self.apply(Event::Init);
                    self.apply(Event::InitDone);
                    health.delivered();
                }
                Some(Err(error)) => health.failed(error.to_string()),
            }
            cancel
                .run_until_cancelled(tokio::time::sleep(DISCOVERY_INTERVAL))
                .await;
        }
    }

    async fn follow<W>(&mut self, convert: fn(W) -> K, client: Client, cancel: &CancellationToken)
    where
        W: Object,
    {
        let server = Arc::clone(&self.server);
        let api = Api::all(observed_client(client, Arc::clone(&self.health), move || {
            server.succeeded();
        }));
        let mut paged = watcher::Config::default();
        if let Some(name) = self.name {
            paged = paged.fields(&format!("metadata.name={name}"));
        }
        let streaming = paged.clone().streaming_lists();
        match self.watch(&api, convert, streaming, cancel, true).await {
            WatchEnd::Cancelled => return,
            WatchEnd::StreamingFailed => {
                tracing::info!(kind = %K::kind(&()), "the streaming list failed; listing in pages");
            }
        }
        self.watch(&api, convert, paged, cancel, false).await;
    }

    async fn watch<W>(
        &mut self,
        api: &Api<W>,
        convert: fn(W) -> K,
        config: watcher::Config,
        cancel: &CancellationToken,
        is_streaming: bool,
    ) -> WatchEnd
    where
        W: Object,
    {
        let mut events = api.clone().watcher_without_pauses(config).boxed();
        let mut backoff = WatchBackoff::default();
        let mut is_listed = !is_streaming;
        // Whether a streaming list has begun and is not complete.
        let mut is_listing = false;
        loop {
            let event = tokio::select! {
                () = cancel.cancelled() => return WatchEnd::Cancelled,
                () = tokio::time::sleep(STREAMED_LIST_TIMEOUT), if is_listing => return WatchEnd::StreamingFailed,
                event = events.next() => event,
            };
            match event {
                Some(Ok(event)) => {
                    is_listed &= !(is_streaming && matches!(event, Event::Init));
                    is_listed |= matches!(event, Event::InitDone);
                    is_listing = !is_listed;
                    match event {
                        Event::Init => self.health.listing(),
                        Event::InitApply(_) => self.health.received(),
                        _ => {}
                    }
                    let is_complete = !matches!(event, Event::Init | Event::InitApply(_));
                    self.apply(converted(event, convert).modify(self.trim));
                    if is_complete {
                        self.health.delivered();
                    }
                }
                Some(Err(error)) => {
                    is_listing = false;
                    if !is_listed {
                        tracing::debug!(kind = %K::kind(&()), error = summary(&error), "streaming list failed");
                        cancel
                            .run_until_cancelled(tokio::time::sleep(throttle(&error)))
                            .await;
                        return WatchEnd::StreamingFailed;
                    }
                    // After 410 the watcher lists again, perhaps at another replica of the server, which may not support
                    // streaming. So reset `is_listed`: if the new streaming list fails, the informer then falls back to pages.
                    // Do the same after 400 or 422, with which such a replica rejects a list that had another cause.
                    let is_expired =
                        matches!(&error, watcher::Error::WatchError(status) if status.code == 410);
                    let (code, had_worked) = (
                        watch_status(&error).map(|status| status.code),
                        self.health.failure().is_none(),
                    );
                    is_listed = !(is_streaming && (is_expired || matches!(code, Some(400 | 422))));
                    tracing::warn!(kind = %K::kind(&()), error = summary(&error), "watch interrupted");
                    self.health.failed_with(code, summary(&error));
                    if is_expired {
                        self.health.listing();
                    }
                    backoff.was_listed = self.health.has_delivered();
                    if code == Some(410) {
                        self.server.expired();
                    }
                    cancel
                        .run_until_cancelled(backoff.pause(&error, had_worked, &self.server))
                        .await;
                }
                None => return WatchEnd::Cancelled,
            }
        }
    }

    /// Applies an event as if the watch had delivered it.
    #[cfg(test)]
    pub(crate) fn deliver(&mut self, event: Event<K>) {
        self.apply(event.modify(self.trim));
    }

    fn apply(&mut self, event: Event<K>) {
        match event {
            Event::Init => {
                self.list = HashMap::new();
                self.notify_list(true);
            }
            Event::InitApply(object) => {
                let (namespace, name) = key_of(&object);
                let stored = self.write(|objects| objects.get(&namespace)?.get(&name).cloned());
                let same = stored.filter(|stored| (self.is_same)(stored, &object));
                insert(&mut self.list, same.unwrap_or_else(|| Arc::new(object)));
            }
            Event::InitDone => self.replace_all(),
            Event::Apply(object) => {
                let new = Arc::new(object);
                let old = self.write(|objects| {
                    let old = insert(objects, Arc::clone(&new));
                    self.index.update(old.as_ref(), Some(&new));
                    old
                });
                self.notify(&Change { old, new: Some(new) });
            }
            Event::Delete(object) => {
                for handler in &self.deletion_handlers {
                    handler(&object);
                }
                let (namespace, name) = key_of(&object);
                let old = self.write(|objects| {
                    let in_namespace = objects.get_mut(&namespace)?;
                    let old = in_namespace.remove(&name);
                    self.index.update(old.as_ref(), None);
                    if in_namespace.is_empty() {
                        objects.remove(&namespace);
                    }
                    old
                });
                self.notify(&Change {
                    old: Some(old.unwrap_or_else(|| Arc::new(object))),
                    new: None,
                });
            }
        }
    }

    /// Replaces the store by the complete list, then calls the handlers for each listed object, changed or not, and for each
    /// object that is gone.
    fn replace_all(&mut self) {
        let list = std::mem::take(&mut self.list);
        let mut before = self.write(|objects| {
            self.index.clear();
            std::mem::replace(objects, list.clone())
        });
        for (namespace, objects) in list {
            let mut before = before.remove(&namespace).unwrap_or_default();
            for (name, new) in objects {
                let old = before.remove(&name);
                self.notify(&Change { old, new: Some(new) });
            }
            self.notify_deleted(before);
        }
        for gone in before.into_values() {
            self.notify_deleted(gone);
        }
        self.notify_list(false);
        // Mark the store as synced last, since the handlers build indexes that other threads read.
        self.synced.send_replace(true);
    }

    fn notify_list(&self, is_listing: bool) {
        for handler in &self.list_handlers {
            handler(is_listing);
        }
    }

    fn notify_deleted(&self, gone: HashMap<String, Arc<K>>) {
        for old in gone.into_values() {
            self.notify(&Change {
                old: Some(old),
                new: None,
            });
        }
    }

    fn notify(&self, change: &Change<K>) {
        for handler in &self.handlers {
            handler(change);
        }
    }

    fn write<T>(&self, write: impl FnOnce(&mut Objects<K>) -> T) -> T {
        write(&mut self.objects.write().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Whether discovery lists this kind. The API group alone does not tell, since it may be served for other kinds.
async fn is_served<K: Object>(client: &Client) -> Result<bool, Error> {
    let request = http::Request::get(format!("/apis/{}", K::api_version(&()))).body(Vec::new());
    let discovery =
        async { objects::request::<APIResourceList>(client, request.map_err(kube::Error::HttpError)?).await };
    match call(discovery).await {
        Ok(list) => Ok(list.resources.iter().any(|one| one.name == K::plural(&()))),
        Err(error) if error.status().is_some_and(|status| status.code == 404) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits until the watch of a kind fails because the kind is no longer served.
async fn until_removed<K: Object>(client: &Client, health: &WatchHealth) {
    while health.failure().is_none() || !matches!(is_served::<K>(client).await, Ok(false)) {
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
}

fn converted<W, K>(event: Event<W>, convert: fn(W) -> K) -> Event<K> {
    match event {
        Event::Init => Event::Init,
        Event::InitApply(object) => Event::InitApply(convert(object)),
        Event::InitDone => Event::InitDone,
        Event::Apply(object) => Event::Apply(convert(object)),
        Event::Delete(object) => Event::Delete(convert(object)),
    }
}

/// The server's message and status code, if the error has them; otherwise the error's own text.
fn summary(error: &watcher::Error) -> String {
    match watch_status(error) {
        Some(status) => format!("{} ({})", status.message, status.code),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::pod::Pod;
    use crate::fixtures::{ReceivedRequest, api_double, failure, pod};
    use serde_json::json;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn lists_replace_the_store_at_once_and_handlers_get_the_differences() {
        let (mut informer, store) = Informer::<Pod>::new(|_| {});
        let changes = Arc::new(Mutex::new(Vec::new()));
        informer.add_handler({
            let changes = Arc::clone(&changes);
            move |change: &Change<Pod>| {
                let name = change.latest().unwrap().name().to_owned();
                changes
                    .lock()
                    .unwrap()
                    .push((name, change.old.is_some(), change.new.is_some()));
            }
        });
        let deleted = Arc::new(Mutex::new(Vec::new()));
        informer.add_deletion_handler({
            let deleted = Arc::clone(&deleted);
            move |pod: &Pod| deleted.lock().unwrap().push(pod.name().to_owned())
        });
        let named = |name: &str| pod(&json!({"metadata": {"name": name}}));
        informer.apply(Event::Init);
        informer.apply(Event::InitApply(named("a")));
        assert!(!store.is_synced() && store.all().is_empty());
        informer.apply(Event::InitDone);
        assert!(store.is_synced() && store.get("shop", "a").is_some());
        informer.apply(Event::Apply(named("b")));
        informer.apply(Event::Apply(named("b")));
        informer.apply(Event::Delete(named("b")));
        informer.apply(Event::Init);
        informer.apply(Event::InitApply(named("c")));
        informer.apply(Event::InitDone);
        let changes = std::mem::take(&mut *changes.lock().unwrap());
        let expected = [
            ("a", false, true),
            ("b", false, true),
            ("b", true, true),
            ("b", true, false),
            ("c", false, true),
            ("a", true, false),
        ];
        assert_eq!(
            changes,
            expected.map(|(name, old, new)| (name.to_owned(), old, new))
        );
        assert_eq!(store.in_namespace("shop").len(), 1);
        // The deletion handler is not called for `a`, which is only missing from the relist: that list may be stale.
        assert_eq!(*deleted.lock().unwrap(), ["b"]);
    }

    #[test]
    fn a_new_list_shares_only_unchanged_objects() {
        let (informer, store) = Informer::<Pod>::new(|_| {});
        let mut informer = informer.sharing_unchanged();
        let mut list = |app: &str| {
            informer.apply(Event::Init);
            informer.apply(Event::InitApply(pod(
                &json!({"metadata": {"labels": {"app": app}}}),
            )));
            informer.apply(Event::InitDone);
            store.all().remove(0)
        };
        let first = list("web");
        assert!(Arc::ptr_eq(&first, &list("web")));
        assert_eq!(list("db").labels()["app"], "db");
    }

    #[tokio::test(start_paused = true)]
    async fn servers_without_streaming_lists_are_listed_in_pages() {
        for code in [422, 429, 500, 503] {
            let (_, status) = failure(code, "Failed", "no streaming lists", json!({}));
            for response in [(200, json!({"type": "ERROR", "object": status})), (code, status)] {
                tokio::time::timeout(Duration::from_secs(1), is_listed_in_pages_after(response))
                    .await
                    .unwrap();
            }
        }
    }

    async fn is_listed_in_pages_after(response: (u16, serde_json::Value)) {
        let (clients, received) = api_double(move |request: &ReceivedRequest| {
            if request.query.contains("sendInitialEvents") {
                return response.clone();
            }
            let page = json!({
                "apiVersion": "v1", "kind": "PodList",
                "metadata": {"resourceVersion": "5"},
                "items": [{"metadata": {"name": "a", "namespace": "shop"}}],
            });
            // End each watch at once. The informer restarts it after a pause.
            (
                200,
                if request.query.contains("watch=true") {
                    json!({})
                } else {
                    page
                },
            )
        });
        let (informer, store) = Informer::<Pod>::new(|_| {});
        let cancel = CancellationToken::new();
        let running = tokio::spawn(informer.run_as(std::convert::identity, clients.host, cancel.clone()));
        store.wait_until_synced().await;
        assert!(store.get("shop", "a").is_some());
        cancel.cancel();
        running.await.unwrap();
        let received = received.lock().unwrap();
        assert!(
            received[0].query.contains("sendInitialEvents"),
            "a streaming list is requested first"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn watch_that_is_refused_for_good_is_told_with_its_cause_until_it_is_allowed_again() {
        let is_refused = Arc::new(AtomicBool::new(true));
        let (clients, _) = api_double({
            let is_refused = Arc::clone(&is_refused);
            move |request: &ReceivedRequest| {
                if is_refused.load(Ordering::SeqCst) {
                    return failure(403, "Forbidden", "pods is forbidden", json!({}));
                }
                if request.query.contains("sendInitialEvents") {
                    return failure(422, "Invalid", "sendInitialEvents: Forbidden", json!({}));
                }
                let page = json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "5"}, "items": []});
                (200, page)
            }
        });
        let (informer, store) = Informer::<Pod>::new(|_| {});
        let cancel = CancellationToken::new();
        let running = tokio::spawn(informer.run_as(std::convert::identity, clients.host, cancel.clone()));
        tokio::time::sleep(Duration::from_mins(5)).await;
        let failure = store.failure().unwrap();
        assert!(failure.lasting > Duration::from_mins(4), "{failure:?}");
        assert!(failure.cause.contains("pods is forbidden"), "{failure:?}");
        is_refused.store(false, Ordering::SeqCst);
        store.wait_until_synced().await;
        // The fake API ends each watch with an error, so the watch may be failing again. But that failure has only just begun.
        let lasting = store.failure().map_or(Duration::ZERO, |failure| failure.lasting);
        assert!(lasting < Duration::from_secs(1), "{lasting:?}");
        cancel.cancel();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_resource_is_watched_only_while_it_is_served() {
        use k8s_openapi::api::apps::v1::Deployment;

        let is_served = Arc::new(AtomicBool::new(false));
        let (clients, received) = api_double({
            let is_served = Arc::clone(&is_served);
            move |request: &ReceivedRequest| {
                let is_served = is_served.load(Ordering::SeqCst);
                if request.path.ends_with("apps/v1") {
                    let name = if is_served { "deployments" } else { "daemonsets" };
                    let resource = json!({"name": name, "kind": "", "singularName": "", "namespaced": true, "verbs": []});
                    (200, json!({"groupVersion": "apps/v1", "resources": [resource]}))
                } else if !is_served || request.query.contains("watch=true") {
                    failure(404, "NotFound", "no", json!({}))
                } else {
                    let items = json!([{"metadata": {"name": "web", "namespace": "shop"}}]);
                    (200, json!({"metadata": {"resourceVersion": "5"}, "items": items}))
                }
            }
        });
        let (informer, store) = Informer::<Deployment>::new(|_| {});
        let cancel = CancellationToken::new();
        let running = tokio::spawn(informer.run_while_served(clients.host, cancel.clone()));
        for expected in [false, true, false] {
            is_served.store(expected, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_mins(1)).await;
            assert_eq!(store.get("shop", "web").is_some(), expected);
            received.lock().unwrap().clear();
            tokio::time::sleep(Duration::from_mins(2)).await;
            let is_watched = received
                .lock()
                .unwrap()
                .iter()
                .any(|one| one.path.ends_with("deployments"));
            assert_eq!(is_watched, expected);
            assert!(store.is_synced() && (expected || store.failure().is_none()));
        }
        cancel.cancel();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_list_in_pages_has_stalled_only_if_it_starts_again() {
        for (fails_at, has_stalled) in [(None, false), (Some(3), true)] {
            let service = tower::service_fn(move |request: http::Request<kube::client::Body>| async move {
                let query = request.uri().query().unwrap_or_default().to_owned();
                let page = query.split('&').find_map(|one| one.strip_prefix("continue="));
                let page: u32 = page.map_or(0, |page| page.parse().unwrap());
                let (code, body) = if query.contains("watch=true") || Some(page) == fails_at {
                    failure(500, "InternalError", "no", json!({}))
                } else {
                    tokio::time::sleep(Duration::from_secs(15)).await;
                    let metadata = json!({"resourceVersion": "5", "continue": (page + 1).to_string()});
                    (
                        200,
                        json!({"metadata": metadata, "items": [{"metadata": {"name": page.to_string()}}]}),
                    )
                };
                http::Response::builder()
                    .status(code)
                    .body(kube::client::Body::from(body.to_string().into_bytes()))
            });
            let (informer, store) = Informer::<Pod>::new(|_| {});
            store.health().failed_with(Some(410), "too old".to_owned());
            let running = Box::pin(informer.run_as(
                std::convert::identity,
                Client::new(service, "default"),
                CancellationToken::new(),
            ));
            tokio::time::timeout(Duration::from_secs(200), running)
                .await
                .unwrap_err();
            assert_eq!(
                store.health().still_fails_after(Duration::from_mins(2)),
                has_stalled
            );
        }
    }

    /// After its storage was emptied, kube-apiserver accepts a watch from a resource version that it has not reached, and
    /// delivers nothing. The informer must notice that, and list again.
    #[tokio::test(start_paused = true)]
    async fn store_that_was_emptied_is_listed_anew() {
        let is_emptied = Arc::new(AtomicBool::new(false));
        let (clients, _) = api_double({
            let is_emptied = Arc::clone(&is_emptied);
            move |request: &ReceivedRequest| {
                if request.query.contains("sendInitialEvents") {
                    return failure(422, "Invalid", "sendInitialEvents: Forbidden", json!({}));
                }
                if request.query.contains("watch=true") {
                    // End the watch without delivering an event.
                    return (200, json!(null));
                }
                let (version, items) = if is_emptied.load(Ordering::SeqCst) {
                    ("3", json!([]))
                } else {
                    ("50", json!([{"metadata": {"name": "a", "namespace": "shop"}}]))
                };
                let metadata = json!({"resourceVersion": version});
                (
                    200,
                    json!({"apiVersion": "v1", "kind": "PodList", "metadata": metadata, "items": items}),
                )
            }
        });
        let (informer, store) = Informer::<Pod>::new(|_| {});
        let cancel = CancellationToken::new();
        let running = tokio::spawn(informer.run_as(std::convert::identity, clients.host, cancel.clone()));
        store.wait_until_synced().await;
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert!(store.get("shop", "a").is_some());
        is_emptied.store(true, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_mins(2)).await;
        assert!(store.all().is_empty());
        cancel.cancel();
        running.await.unwrap();
    }
}
