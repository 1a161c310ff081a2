//! Watches one kind, and keeps its objects in the web page's cache current.

use std::cell::RefCell;
use std::fmt::Debug;

use drydock_connect::objects::{Api, Backoff};
use futures_util::StreamExt as _;
use kube::runtime::watcher::{self, Config};
use tokio::time::sleep;

use super::cache::{Cache, Cached, Store};
use crate::connection::api::{DRYDOCK, warn_about};
use crate::error::Error;
use crate::terminal::same_cluster::SameCluster;

/// A watch is renewed this often, which limits how long one can hang behind a proxy.
const WATCH_SECONDS: u32 = 60;

/// Runs the watch, and never returns. After a failure it lists again instead of resuming, because a resumed watch gives no sign
/// of having caught up.
pub(crate) async fn watch<K>(
    api: Api<K>,
    same_cluster: &SameCluster,
    cache: &RefCell<Cache>,
    store: fn(&mut Cache) -> &mut Store<K>,
) where
    K: Cached + Clone + Debug + Send + 'static,
{
    let api = api.reporting_to(warn_about);
    let mut backoff = Backoff::default();
    loop {
        let mut pause = Backoff::LONGEST;
        let mut events = api
            .clone()
            .watcher_without_pauses(Config::default().timeout(WATCH_SECONDS))
            .boxed();
        while let Some(event) = events.next().await {
            let cache = &mut *cache.borrow_mut();
            match event {
                Ok(event) => cache.revision += u64::from(store(cache).apply(event)),
                Err(error) => {
                    pause = backoff.after(&error, Backoff::LONGEST);
                    store(cache).fail(
                        &cause(error, api.resource_url().starts_with(DRYDOCK)),
                        same_cluster,
                    );
                    cache.revision += 1;
                    break;
                }
            }
        }
        sleep(pause).await;
    }
}

fn cause(error: watcher::Error, is_ours: bool) -> Error {
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => Error::of_call(&error, is_ours),
        watcher::Error::WatchError(status) => Error::of_call(&kube::Error::Api(status), is_ours),
        watcher::Error::NoResourceVersion => Error::Decode(error.to_string()),
    }
}
