//! Watches, with the events and errors of `kube::runtime::watcher`, and the retries of client-go.
//!
//! kube's watcher decodes each event itself, and drops the text of one that fails. It could only be given the text of every event
//! as a raw value, which would parse all ordinary objects twice.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{AsyncBufReadExt as _, AsyncReadExt as _, Stream, StreamExt as _};
use http::HeaderValue;
use http::header::ACCEPT_ENCODING;
use kube::Resource;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::core::Status;
use kube::runtime::watcher::{self, Config, Error, Event, InitialListStrategy};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{Instant, sleep, timeout};

use super::api::{Api, ItemDecoder};
use super::backoff::Backoff;
use super::response::checking_client;
use super::size::{MAX_OBJECT_BYTES, check_size};
use super::tokens::member;
use super::unreadable::{Members, Unreadable, is_placeholder};

/// The `timeoutSeconds` that kube sends by default.
const WATCH_SECONDS: u32 = 290;
/// A watch that is silent for this long beyond its `timeoutSeconds` has a dead connection.
const IDLE_MARGIN: Duration = Duration::from_secs(5);
/// The annotation of the bookmark that ends a streaming list.
const END_OF_LIST: &str = "k8s.io/initial-events-end";
/// More than the largest object needs if it is all escapes. A longer line is not even read to find its object's name.
const MAX_LINE_BYTES: u64 = 8 * MAX_OBJECT_BYTES as u64;
/// A watch that ends sooner, and has not got beyond its resource version, has failed.
const SHORTEST_WATCH: Duration = Duration::from_secs(1);
/// After so many watches from one resource version have ended with an error event, only a list can get beyond it.
const MAX_ERROR_EVENTS: u32 = 3;

type Events<K> = BoxStream<'static, kube::Result<WatchEvent<K>>>;

impl<K: Clone + DeserializeOwned + Send + 'static> Api<K> {
    /// Opens one watch.
    ///
    /// # Errors
    /// The server cannot be reached, or rejects the watch.
    pub async fn watch(&self, params: &WatchParams, version: &str) -> kube::Result<Events<K>> {
        let request = if self.is_metadata {
            self.requests.watch_metadata(params, version)
        } else {
            self.requests.watch(params, version)
        };
        let mut request = request.map_err(kube::Error::BuildRequest)?;
        request
            .headers_mut()
            .insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let body = Box::pin(
            checking_client(self.client.clone())
                .request_stream(request)
                .await?,
        );
        let decoder = self.decoder.clone();
        // Read nothing after a failed read.
        let lines = stream::unfold(Some(body), |body| async move {
            let (mut body, mut line) = (body?, Vec::new());
            match (&mut body)
                .take(MAX_LINE_BYTES)
                .read_until(b'\n', &mut line)
                .await
            {
                Ok(0) => None,
                Ok(length) if length as u64 == MAX_LINE_BYTES => {
                    let cause = format!("an event exceeds the limit of {} MiB", MAX_LINE_BYTES >> 20);
                    Some((Err(io::Error::new(ErrorKind::InvalidData, cause)), None))
                }
                Ok(_) => Some((Ok(line), Some(body))),
                Err(error) => Some((Err(error), None)),
            }
        });
        let events = lines.filter_map(move |line| {
            std::future::ready(match line {
                Ok(line) => event(&decoder, &String::from_utf8_lossy(&line)),
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::UnexpectedEof) => None,
                Err(error) => Some(Err(kube::Error::ReadEvents(error))),
            })
        });
        Ok(events.boxed())
    }

    /// Lists and then watches, for ever. After an error, the next event follows a [`Backoff`]. Replaces `kube::runtime::watcher`.
    pub fn watcher(self, config: Config) -> impl Stream<Item = watcher::Result<Event<K>>> + Send
    where
        K: Resource,
    {
        let start = (
            self.watcher_without_pauses(config).boxed(),
            Backoff::default(),
            None,
        );
        stream::unfold(start, |(mut events, mut backoff, pause)| async move {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            let event = events.next().await?;
            let pause = event
                .as_ref()
                .err()
                .map(|error| backoff.after(error, Backoff::LONGEST));
            Some((event, (events, backoff, pause)))
        })
    }

    /// As [`Self::watcher`], for a caller that waits out a [`Backoff`] itself, so that it can cut the pause short.
    pub fn watcher_without_pauses(
        self,
        config: Config,
    ) -> impl Stream<Item = watcher::Result<Event<K>>> + Send
    where
        K: Resource,
    {
        let watcher = Watcher {
            api: self,
            config,
            opened: (Instant::now(), None),
            error_events: 0,
        };
        stream::unfold((watcher, State::Start), |(mut watcher, mut state)| async move {
            loop {
                let (event, next) = watcher.step(state).await;
                state = next;
                if let Some(event) = event {
                    return Some((event, (watcher, state)));
                }
            }
        })
    }
}

/// Decodes a line of a watch; `None` if the connection has ended within the line.
fn event<K: DeserializeOwned>(decoder: &ItemDecoder, line: &str) -> Option<kube::Result<WatchEvent<K>>> {
    let size = check_size(line).map_err(serde::de::Error::custom);
    let error = match size.and_then(|()| serde_json::from_str(line)) {
        Ok(event) => return Some(Ok(event)),
        Err(error) => error,
    };
    if serde_json::from_str::<IgnoredAny>(line).is_err_and(|error| error.is_eof()) {
        return None;
    }
    let type_: Option<String> = Members(line).get("type");
    Some(match (type_.as_deref(), member(line, "object")) {
        (Some("ADDED"), Some(json)) => decoder.item(json).map(WatchEvent::Added),
        (Some("MODIFIED"), Some(json)) => decoder.item(json).map(WatchEvent::Modified),
        (Some("DELETED"), Some(json)) => decoder.item(json).map(WatchEvent::Deleted),
        _ => Err(match serde_json::from_str::<Status>(line) {
            Ok(status) if status.code != 0 => kube::Error::Api(status.boxed()),
            _ => kube::Error::ReadEvents(io::Error::new(
                ErrorKind::InvalidData,
                Unreadable::new("an event", "", &error),
            )),
        }),
    })
}

enum State<K> {
    Start,
    /// The page of a list with this continue token is next.
    Listing(Option<String>),
    /// The items of a page are being delivered. The other state follows them.
    Delivering(std::vec::IntoIter<K>, Box<Self>),
    /// The last page was delivered, and had this resource version.
    Listed(String),
    /// A watch from this resource version is next.
    Resuming(String),
    /// A watch is open. It has no resource version to resume from while its streaming list is incomplete.
    Watching(Option<String>, Events<K>),
}

type Step<K> = (Option<watcher::Result<Event<K>>>, State<K>);

struct Watcher<K> {
    api: Api<K>,
    config: Config,
    /// When the last watch was opened, and from which resource version.
    opened: (Instant, Option<String>),
    /// How many watches from that version have ended with an error event.
    error_events: u32,
}

impl<K: Resource + Clone + DeserializeOwned + Send + 'static> Watcher<K> {
    async fn step(&mut self, state: State<K>) -> Step<K> {
        match state {
            State::Start if self.config.initial_list_strategy == InitialListStrategy::StreamingList => {
                Box::pin(self.open(None)).await
            }
            State::Start => (Some(Ok(Event::Init)), State::Listing(None)),
            State::Listing(token) => Box::pin(self.list(token)).await,
            State::Delivering(mut items, next) => match items.next() {
                Some(item) => (Some(Ok(Event::InitApply(item))), State::Delivering(items, next)),
                None => (None, *next),
            },
            State::Listed(version) => (Some(Ok(Event::InitDone)), State::Resuming(version)),
            State::Resuming(version) => Box::pin(self.open(Some(version))).await,
            State::Watching(version, mut events) => match timeout(self.idle_timeout(), events.next()).await {
                Ok(Some(event)) => match event {
                    Ok(WatchEvent::Error(status)) => self.failed(Error::WatchError(status), version),
                    Err(error) => self.failed(Error::WatchFailed(error), version),
                    Ok(event) => received(event, version, events),
                },
                Ok(None) if self.opened.0.elapsed() < SHORTEST_WATCH && self.opened.1 == version => {
                    let cause = io::Error::other("the watch has ended at once");
                    self.failed(Error::WatchFailed(kube::Error::ReadEvents(cause)), version)
                }
                Ok(None) | Err(_) => (None, version.map_or(State::Start, State::Resuming)),
            },
        }
    }

    /// Ends a watch. The next one resumes from `version`, unless only a new list can help.
    fn failed(&mut self, error: Error, version: Option<String>) -> Step<K> {
        let (is_error_event, needs_list) = match &error {
            Error::WatchError(status) | Error::WatchFailed(kube::Error::Api(status)) => {
                // A list would only add to the load of a server that responds with 429.
                (status.code != 429, status.code == 410)
            }
            Error::WatchFailed(kube::Error::ReadEvents(cause)) => {
                (cause.kind() == ErrorKind::InvalidData, false)
            }
            // An unreadable object without a placeholder. Going on would lose its change unnoticed.
            Error::WatchFailed(kube::Error::SerdeError(_)) => (false, true),
            _ => (false, false),
        };
        self.error_events += u32::from(is_error_event && self.opened.1 == version);
        if needs_list || self.error_events >= MAX_ERROR_EVENTS {
            self.error_events = 0;
            return (Some(Err(error)), State::Start);
        }
        (Some(Err(error)), version.map_or(State::Start, State::Resuming))
    }

    fn idle_timeout(&self) -> Duration {
        Duration::from_secs(self.config.timeout.unwrap_or(WATCH_SECONDS).into()) + IDLE_MARGIN
    }

    async fn list(&self, continue_token: Option<String>) -> Step<K> {
        let params = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            limit: self.config.page_size,
            continue_token,
            ..ListParams::default()
        };
        let page = match self.api.list(&params).await {
            Ok(page) => page,
            Err(error) => return (Some(Err(Error::InitialListFailed(error))), State::Start),
        };
        let [token, version] = [page.metadata.continue_, page.metadata.resource_version]
            .map(|text| text.filter(|text| !text.is_empty()));
        let next = match (token, version) {
            (Some(token), _) => State::Listing(Some(token)),
            (None, Some(version)) => State::Listed(version),
            (None, None) => return (Some(Err(Error::NoResourceVersion)), State::Start),
        };
        (None, State::Delivering(page.items.into_iter(), Box::new(next)))
    }

    /// Opens a watch from a resource version, or else a streaming list.
    async fn open(&mut self, version: Option<String>) -> Step<K> {
        let params = WatchParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            timeout: self.config.timeout,
            bookmarks: self.config.bookmarks,
            send_initial_events: version.is_none(),
        };
        let watch = self.api.watch(&params, version.as_deref().unwrap_or("0"));
        let error = match timeout(self.idle_timeout(), watch).await {
            Ok(Ok(events)) => {
                if self.opened.1 != version {
                    self.error_events = 0;
                }
                self.opened = (Instant::now(), version.clone());
                return (
                    version.is_none().then_some(Ok(Event::Init)),
                    State::Watching(version, events),
                );
            }
            Ok(Err(kube::Error::Api(status))) if status.code == 410 => {
                return (Some(Err(Error::WatchError(status))), State::Start);
            }
            Ok(Err(error)) => Some(Err(Error::WatchStartFailed(error))),
            Err(_) => None,
        };
        (error, version.map_or(State::Start, State::Resuming))
    }
}

fn received<K: Resource>(event: WatchEvent<K>, mut version: Option<String>, events: Events<K>) -> Step<K> {
    let is_listed = version.is_some();
    if let WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object) = &event
        && is_listed
        && !is_placeholder(object.meta())
    {
        version = object
            .meta()
            .resource_version
            .clone()
            .filter(|version| !version.is_empty());
        if version.is_none() {
            return (Some(Err(Error::NoResourceVersion)), State::Start);
        }
    }
    let event = match event {
        WatchEvent::Added(object) | WatchEvent::Modified(object) if is_listed => {
            Some(Ok(Event::Apply(object)))
        }
        WatchEvent::Added(object) | WatchEvent::Modified(object) => Some(Ok(Event::InitApply(object))),
        WatchEvent::Deleted(object) => is_listed.then_some(Ok(Event::Delete(object))),
        WatchEvent::Bookmark(bookmark) => {
            let ends_list = !is_listed && bookmark.metadata.annotations.contains_key(END_OF_LIST);
            version = (is_listed || ends_list).then_some(bookmark.metadata.resource_version);
            ends_list.then_some(Ok(Event::InitDone))
        }
        WatchEvent::Error(status) => Some(Err(Error::WatchError(status))),
    };
    (event, State::Watching(version, events))
}
