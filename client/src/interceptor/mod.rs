//! Runs an interceptor: one async function that is called when it is the interceptor's turn for a pod.
//!
//! ```no_run
//! use drydock_client::interceptor::{self, BoxError, Turn};
//!
//! async fn back_up(turn: Turn) -> Result<String, BoxError> {
//!     turn.progress(format!("Copying the data of {}.", turn.pod_name()));
//!     // The work, for as long as it takes.
//!     Ok("The backup is done.".to_owned())
//! }
//!
//! # async fn f(client: kube::Client) -> Result<(), drydock_client::Error> {
//! interceptor::run(kube::Api::all(client), "backup.example.com", back_up).await
//! # }
//! ```
//!
//! - Each turn is a task of its own. Heartbeats are sent while it lasts, with the server's time.
//! - `Ok` completes the turn with that message. An error or a panic becomes the message, the pod stays, and the
//!   function is called again after a backoff of 1 to 60 s.
//! - The future is dropped when the turn ends early, such as by cancellation. [`Turn::ended`] tells why.
//! - After a restart the function is called again for each turn that was not completed, so it must be idempotent.
//! - Every running replica takes every turn: run one, or elect a leader.

mod driver;
mod feed;
mod report;
mod server;
mod state;
mod turn;

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::{StreamExt, future};
use kube::Api;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};

pub use self::feed::Feed;
pub use self::server::Clock;
pub use self::state::{End, is_turn_of};
pub use self::turn::Turn;
use crate::error::{Error, tolerate};
use crate::evictionrequest::EvictionRequest;

/// Any error of an interceptor's function. Whoever can read the request can read its text.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Watches `requests`, of one namespace or of all, and calls `intercept` for each turn of the interceptor `name`, after
/// [`Turn::fence`]. Runs until it is dropped, which stops all turns. Failures of the API are logged with `tracing` and
/// retried.
///
/// # Errors
///
/// [`Error`], when the credentials or the permissions do not allow the watch.
pub async fn run<F, Fut>(requests: Api<EvictionRequest>, name: &str, intercept: F) -> Result<(), Error>
where
    F: Fn(Turn) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<String, BoxError>> + Send + 'static,
{
    let feed = Feed::new(name);
    let intercept = Arc::new(intercept);
    let fenced = move |turn: Turn| {
        let intercept = Arc::clone(&intercept);
        async move {
            turn.fence().await?;
            intercept(turn).await
        }
    };
    tokio::select! {
        () = feed.run(requests.clone().into_client(), None, fenced) => Ok(()),
        result = watch(requests, &feed) => result,
    }
}

async fn watch(requests: Api<EvictionRequest>, feed: &Feed) -> Result<(), Error> {
    let mut events = watcher(requests, watcher::Config::default())
        // `Init` precedes each attempt to list, and would reset the backoff.
        .filter(|event| future::ready(!matches!(event, Ok(Event::Init))))
        .default_backoff()
        .boxed();
    let mut listed = HashSet::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => {}
            Ok(Event::InitApply(request)) => {
                listed.insert(feed::key_of(&request));
                feed.observe(&Arc::new(request));
            }
            Ok(Event::InitDone) => feed.forget_all_but(&std::mem::take(&mut listed)),
            Ok(Event::Apply(request)) => feed.observe(&Arc::new(request)),
            Ok(Event::Delete(request)) => feed.forget(&request),
            Err(error) => {
                listed.clear();
                tolerate(error)?;
            }
        }
    }
    Ok(())
}
