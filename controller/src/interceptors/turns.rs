//! Runs a built-in interceptor on the SDK, with the controller's watch of requests, its fenced client and its clock.

use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::interceptor::{BoxError, Clock, Feed, Turn};

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::runtime::informer::Informer;

/// The turns of one interceptor.
#[derive(Debug)]
pub struct Turns(Feed);

impl Turns {
    /// Follows the requests in which the interceptor is active.
    pub fn watch(requests: &mut Informer<EvictionRequest>, name: &str) -> Self {
        let feed = Feed::new(name);
        let turns = Self(feed.clone());
        requests.add_handler(move |change| match (&change.new, &change.old) {
            (Some(request), _) => feed.observe(request),
            (None, Some(deleted)) => feed.forget(deleted),
            (None, None) => {}
        });
        turns
    }

    /// Calls `intercept` for each turn, until this future is dropped. It calls [`Turn::fence`] before it changes anything.
    pub async fn run<F, Fut>(&self, context: &Context, intercept: F)
    where
        F: Fn(Turn) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<String, BoxError>> + Send + 'static,
    {
        let clock = Arc::clone(&context.clock);
        let clock: Clock = Arc::new(move || clock.now());
        self.0
            .run(context.clients.drydock.clone(), Some(clock), intercept)
            .await;
    }
}

/// The cached pod of a turn. Without it, the pod is gone or the cache is behind.
#[must_use]
pub fn pod_of(stores: &Stores, turn: &Turn) -> Option<Arc<Pod>> {
    let pod = stores.pods.get(turn.namespace(), turn.pod_name());
    pod.filter(|pod| pod.uid() == turn.pod_uid())
}
