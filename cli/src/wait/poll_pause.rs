//! The pause between two polls of a command that waits for an object. A watch on the object ends the pause early when the awaited
//! state arrives.

use std::fmt::Debug;
use std::time::Duration;

use drydock_connect::objects::Api;
use futures_util::StreamExt as _;
use futures_util::stream::LocalBoxStream;
use kube::api::{WatchEvent, WatchParams};

use crate::connection::api::ApiKind;

/// Sleeps between polls. The watch only saves time: the poll decides whether the wait is over, and suffices for a user who may
/// not watch.
pub(crate) struct PollPause<K> {
    api: Api<K>,
    /// The name of the watched object, and its events.
    watch: Option<(String, LocalBoxStream<'static, kube::Result<WatchEvent<K>>>)>,
    is_forbidden: bool,
    /// Whether a watch has ever opened. If so, a later 403 does not set `is_forbidden`: the user had the permission, so the 403
    /// more likely comes from a kube-apiserver that is starting.
    has_watched: bool,
}

impl<K: ApiKind + Clone + Debug + Send + 'static> PollPause<K> {
    pub(crate) const fn new(api: Api<K>) -> Self {
        Self {
            api,
            watch: None,
            is_forbidden: false,
            has_watched: false,
        }
    }

    /// Returns after `interval`, or as soon as the object is deleted or changes to a state that `is_end` accepts.
    pub(crate) async fn until(&mut self, name: &str, is_end: impl Fn(&K) -> bool, interval: Duration) {
        let end = async {
            if !self.is_forbidden {
                match self.sees_end(name, is_end).await {
                    Ok(true) => return,
                    ended => {
                        self.is_forbidden = !self.has_watched
                            && matches!(ended, Err(kube::Error::Api(status)) if status.code == 403);
                    }
                }
            }
            // Drop the watch and sleep out the interval. Only the next pause opens another, so a watch that keeps failing causes
            // no busy loop.
            self.watch = None;
            std::future::pending::<()>().await;
        };
        tokio::time::timeout(interval, Box::pin(end)).await.ok();
    }

    /// Watches the object until it is deleted or `is_end` accepts it. Returns false if the watch closes first.
    async fn sees_end(&mut self, name: &str, is_end: impl Fn(&K) -> bool) -> kube::Result<bool> {
        let events = match &mut self.watch {
            Some((watched, events)) if watched == name => events,
            other => {
                let params = WatchParams::default().fields(&format!("metadata.name={name}"));
                // A watch from resource version 0 begins with an `Added` event for the object as the server has cached it, so a
                // change since the last poll is seen too.
                let events = self.api.watch(&params, "0").await?.boxed_local();
                self.has_watched = true;
                &mut other.insert((name.to_owned(), events)).1
            }
        };
        while let Some(event) = events.next().await {
            match event? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) if is_end(&object) => {
                    return Ok(true);
                }
                WatchEvent::Deleted(_) => return Ok(true),
                WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
                _ => {}
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;
    use crate::testing::mock;

    /// Each watch either fails, or sends one event and closes. The seconds are those of the paused clock.
    #[tokio::test(start_paused = true)]
    async fn only_an_end_cuts_a_pause_short() {
        let failure = |code: u16| (code, json!({"kind": "Status", "status": "Failure", "code": code}));
        for (response, seconds, watches) in [
            (
                (200, json!({"type": "MODIFIED", "object": {"spec": {}}})),
                [0, 5],
                1,
            ),
            ((200, json!({"type": "DELETED", "object": {}})), [0, 5], 1),
            ((200, json!({"type": "MODIFIED", "object": {}})), [5, 5], 2),
            (failure(503), [5, 5], 2),
            (failure(403), [5, 5], 1),
        ] {
            let calls = Arc::new(AtomicUsize::new(0));
            let (counted, sent) = (Arc::clone(&calls), response.clone());
            let session = mock::session(move |_| {
                counted.fetch_add(1, Ordering::Relaxed);
                sent.clone()
            });
            let mut pause = PollPause::<Node>::new(Api::all(session.client()));
            for expected in seconds {
                let began = Instant::now();
                pause
                    .until("a", |node| node.spec.is_some(), Duration::from_secs(5))
                    .await;
                assert_eq!(began.elapsed().as_secs(), expected, "{response:?}");
            }
            assert_eq!(calls.load(Ordering::Relaxed), watches, "{response:?}");
        }
    }
}
