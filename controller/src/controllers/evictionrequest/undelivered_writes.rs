//! Remembers the EvictionRequests ("requests") that this controller has written, until the watch delivers those writes.
//! Meanwhile, its decisions use the written version instead of the older one in the cache.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use drydock_client::evictionrequest::EvictionRequest;

use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;

/// The written requests that the watch has not delivered yet.
#[derive(Debug, Default)]
pub(crate) struct UndeliveredWrites(Mutex<HashMap<ObjectKey, WrittenRequest>>);

/// A request as this controller last wrote it.
#[derive(Debug)]
struct WrittenRequest {
    /// The resource versions that this controller's writes have replaced.
    superseded: HashSet<String>,
    latest: Arc<EvictionRequest>,
}

impl WrittenRequest {
    fn supersedes(&self, request: &EvictionRequest) -> bool {
        let version = request.metadata.resource_version.as_deref();
        self.superseded.contains(version.unwrap_or_default())
    }
}

impl UndeliveredWrites {
    /// Records a write that turned `before` into `latest`. `stored` is the request that the cache has now.
    pub(crate) fn written(
        &self,
        key: &ObjectKey,
        before: &EvictionRequest,
        latest: &Arc<EvictionRequest>,
        stored: Option<&EvictionRequest>,
    ) {
        if before.metadata.resource_version == latest.metadata.resource_version {
            return;
        }
        let mut writes = lock(&self.0);
        let written = writes.entry(key.clone()).or_insert_with(|| WrittenRequest {
            superseded: HashSet::new(),
            latest: Arc::clone(latest),
        });
        written
            .superseded
            .extend(before.metadata.resource_version.clone());
        written.latest = Arc::clone(latest);
        // Keep the entry only if the cache still has a replaced version. The watch can be faster than the write's response, and
        // may already have delivered a newer version or the request's deletion.
        if !stored.is_some_and(|stored| written.supersedes(stored)) {
            writes.remove(key);
        }
    }

    /// Records that the watch has delivered the request. Returns whether that version is this controller's last write, as far as
    /// is known here: the result is false if the watch delivers a write before `written` has recorded it.
    pub(crate) fn delivered(&self, key: &ObjectKey, request: &EvictionRequest) -> bool {
        let mut writes = lock(&self.0);
        let Some(written) = writes.get(key).filter(|written| !written.supersedes(request)) else {
            return false;
        };
        let is_latest = written.latest.metadata.resource_version == request.metadata.resource_version;
        writes.remove(key);
        is_latest
    }

    /// The request as this controller last wrote it, if its writes were based on the cached version (`stored`). Otherwise returns
    /// `stored`.
    pub(crate) fn latest(&self, key: &ObjectKey, stored: Arc<EvictionRequest>) -> Arc<EvictionRequest> {
        match lock(&self.0).get(key) {
            Some(written) if written.supersedes(&stored) => Arc::clone(&written.latest),
            _ => stored,
        }
    }

    /// Forgets this controller's writes of the request. Call it when the request is gone, or after a write conflict.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        lock(&self.0).remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::typed;
    use serde_json::json;

    fn key() -> ObjectKey {
        ("shop".to_owned(), "uid".to_owned())
    }

    fn version(version: &str) -> Arc<EvictionRequest> {
        Arc::new(typed(json!({
            "metadata": {"namespace": "shop", "name": "uid", "resourceVersion": version},
            "spec": {"target": {}},
        })))
    }

    fn latest(writes: &UndeliveredWrites, stored: &str) -> String {
        let latest = writes.latest(&key(), version(stored));
        latest.metadata.resource_version.clone().unwrap()
    }

    #[test]
    fn written_requests_count_until_the_watch_delivers_them() {
        let writes = UndeliveredWrites::default();
        writes.written(&key(), &version("1"), &version("2"), Some(&version("1")));
        writes.written(&key(), &version("2"), &version("3"), Some(&version("1")));
        assert_eq!(latest(&writes, "1"), "3");
        assert!(!writes.delivered(&key(), &version("2")));
        assert_eq!(latest(&writes, "2"), "3");
        assert!(writes.delivered(&key(), &version("3")));
        assert_eq!(latest(&writes, "3"), "3");
        assert!(lock(&writes.0).is_empty());
    }

    #[test]
    fn writes_of_others_are_not_those_of_this_process() {
        let writes = UndeliveredWrites::default();
        writes.written(&key(), &version("1"), &version("2"), Some(&version("1")));
        assert!(!writes.delivered(&key(), &version("5")));
        assert!(lock(&writes.0).is_empty());
        assert!(!writes.delivered(&key(), &version("6")), "nothing was written");
    }

    #[test]
    fn nothing_is_kept_that_the_watch_has_delivered_already() {
        let writes = UndeliveredWrites::default();
        writes.written(&key(), &version("1"), &version("2"), Some(&version("2")));
        writes.written(&key(), &version("2"), &version("3"), None);
        writes.written(&key(), &version("3"), &version("3"), Some(&version("3")));
        assert!(lock(&writes.0).is_empty());
    }
}
