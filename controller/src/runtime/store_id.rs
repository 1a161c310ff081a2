//! Learns the identity of drydock-apiserver's store from that server's responses about EvictionHooks. So the identity belongs
//! to the hooks that this process has cached, and costs no call.

use std::sync::Mutex;

use drydock_connect::STORE_ID_HEADER;
use http::{HeaderMap, Uri};

use crate::runtime::sync::lock;

/// The identity of the store that the cached hooks came from.
#[derive(Debug, Default)]
pub struct StoreId(Mutex<Option<String>>);

impl StoreId {
    /// The identity; `None` until a server has published one.
    pub fn get(&self) -> Option<String> {
        lock(&self.0).clone()
    }

    /// Learns from a successful response of drydock-apiserver to a request for `uri`.
    pub(crate) fn learn(&self, uri: &Uri, headers: &HeaderMap) {
        if !uri.path().contains("/evictionhooks") {
            return;
        }
        let has = |parameter| {
            uri.query()
                .unwrap_or_default()
                .split('&')
                .any(|one| one == parameter)
        };
        // A new store accepts a resumed watch, and rejects its resource version only later. Until the list that follows, the
        // cache has the hooks of the old store.
        let is_resumed = has("watch=true") && !has("sendInitialEvents=true");
        let mut known = lock(&self.0);
        if known.is_none() || !is_resumed {
            let published = headers.get(STORE_ID_HEADER).and_then(|id| id.to_str().ok());
            *known = published.map(str::to_owned);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identity_is_that_of_the_store_that_has_filled_the_cache() {
        let store = StoreId::default();
        for (request, published, expected) in [
            ("evictionhooks?limit=500", None, None),
            // The server was upgraded.
            ("evictionhooks?watch=true&resourceVersion=7", Some("a"), Some("a")),
            ("evictionhooks?watch=true&resourceVersion=7", Some("b"), Some("a")),
            ("nodemaintenances?limit=500", Some("b"), Some("a")),
            (
                "evictionhooks?watch=true&sendInitialEvents=true",
                Some("b"),
                Some("b"),
            ),
            ("namespaces/shop/evictionhooks/db/status", Some("c"), Some("c")),
            ("evictionhooks?limit=500", None, None),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(id) = published {
                headers.insert(STORE_ID_HEADER, id.parse().unwrap());
            }
            let uri = format!("/apis/coordination.k8s.io/v1alpha3/{request}");
            store.learn(&uri.parse().unwrap(), &headers);
            assert_eq!(store.get().as_deref(), expected, "{request}");
        }
    }
}
