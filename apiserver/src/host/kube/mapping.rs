//! Maps a kind to its resources through kube-apiserver's discovery, like a `RESTMapper`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use drydock_connect::objects;
use http::Request;
use kube::Client;
use serde::Deserialize;
use tokio::time::Instant;

use super::error::with_timeout;
use crate::host::{HostError, HostResource};

/// How long the discovery result for a group-version is cached. kube-apiserver resets the `RESTMapper` of its admission plugins
/// at the same interval.
///
/// See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/server/options/admission.go>.
const CACHE_TTL: Duration = Duration::from_secs(30);
/// The most group-versions to cache. The limit is needed because the group-versions come from owner references, which clients
/// write.
const MAX_CACHED: usize = 256;

/// A resource in a discovery document.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DiscoveredResource {
    name: String,
    kind: String,
    namespaced: bool,
}

#[derive(Deserialize)]
struct DiscoveredResourceList {
    resources: Vec<DiscoveredResource>,
}

struct CachedDiscovery {
    at: Instant,
    resources: Arc<[DiscoveredResource]>,
}

/// A cache of discovery results by group-version.
#[derive(Default)]
pub(super) struct DiscoveryCache(Mutex<HashMap<String, CachedDiscovery>>);

impl DiscoveryCache {
    /// The resources of a kind; empty if kube-apiserver does not serve the kind in that group-version.
    pub(super) async fn resources_of(
        &self,
        client: &Client,
        api_version: &str,
        kind: &str,
    ) -> Result<Vec<HostResource>, HostError> {
        let served = match self.cached(api_version) {
            Some(served) => served,
            None => self.remember(api_version, discover(client, api_version).await?),
        };
        let of_kind = served
            .iter()
            .filter(|served| served.kind == kind && !served.name.contains('/'));
        Ok(of_kind
            .map(|served| HostResource {
                plural: served.name.clone(),
                is_namespaced: served.namespaced,
            })
            .collect())
    }

    fn cached(&self, api_version: &str) -> Option<Arc<[DiscoveredResource]>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = known
            .get(api_version)
            .filter(|known| known.at.elapsed() < CACHE_TTL)?;
        Some(Arc::clone(&found.resources))
    }

    fn remember(&self, api_version: &str, resources: Arc<[DiscoveredResource]>) -> Arc<[DiscoveredResource]> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_CACHED {
            known.clear();
        }
        let entry = CachedDiscovery {
            at: Instant::now(),
            resources: Arc::clone(&resources),
        };
        known.insert(api_version.to_owned(), entry);
        resources
    }
}

async fn discover(client: &Client, api_version: &str) -> Result<Arc<[DiscoveredResource]>, HostError> {
    let is_plain = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
    };
    let path = match api_version.split_once('/') {
        Some((group, version)) if is_plain(group) && is_plain(version) => format!("/apis/{group}/{version}"),
        None if is_plain(api_version) => format!("/api/{api_version}"),
        _ => return Ok(Arc::default()),
    };
    let request = Request::get(path)
        .body(Vec::new())
        .map_err(|error| HostError::Unreachable(Arc::new(error)))?;
    match with_timeout(objects::request::<DiscoveredResourceList>(client, request)).await {
        Ok(list) => Ok(list.resources.into()),
        Err(HostError::Status { code: 404, .. }) => Ok(Arc::default()),
        Err(error) => Err(error),
    }
}
