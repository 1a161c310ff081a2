//! Reads a pod's owners from kube-apiserver while their watches lag. If an owner were missing from the cache, the pod would seem
//! ineligible for a surge, which starts its replacement before its eviction.

use std::sync::Arc;
use std::time::Duration;

use drydock_drain::surge::ReplicaSetOwner;
use drydock_machinery::names::dns_subdomain_errors;
use kube::Client;

use super::index::Key;
use super::pod::Pod;
use super::stores::{LIST_STALL_TIMEOUT, Stores};
use crate::runtime::api::Error;
use crate::runtime::informer::Watch;
use crate::runtime::sync::lock;

/// How many levels of owners are followed: a ReplicaSet, and then its Deployment or Argo Rollout.
const DEPTH: usize = 2;
/// After a watch has made no progress for this long while kube-apiserver was up, missing owners are no longer fetched, and the
/// watch's cache is used as it is.
const LONGEST_STALL: Duration = Duration::from_mins(5);

/// Whether the cached owners of this kind determine which workload interceptors, such as the Deployment interceptor, a pod gets.
fn is_workload(kind: &str) -> bool {
    ["ReplicaSet", "StatefulSet"].contains(&kind) || ReplicaSetOwner::named(kind).is_some()
}

/// Whether the first list of a kind is worth waiting for. One error does not end the wait: kube-apiserver answers 429 until it has
/// filled its own cache of a new custom resource.
fn awaits_first_list(watch: &dyn Watch) -> bool {
    let state = watch.state();
    !watch.is_listed()
        && (state.failure().is_none() || !state.is_overdue(None))
        && state
            .stall()
            .is_none_or(|stall| stall.lasting < LIST_STALL_TIMEOUT)
}

impl Stores {
    /// Whether an owner of the pod is of a kind whose first list is still in progress. After startup, this happens when the CRD
    /// of Argo Rollouts is installed; the process stays ready meanwhile.
    pub fn awaits_list_of_owner(&self, pod: &Pod) -> bool {
        let watches = lock(&self.registered);
        let watch_of = |key: &Key| {
            let mut all = watches.iter();
            all.find(|watch| is_workload(&key.kind) && watch.kind() == key.kind)
        };
        let owners = std::iter::successors(Key::of_controller(pod), |key| {
            let found = watch_of(key)?.metadata(&key.namespace, &key.name)?;
            let owner = drydock_drain::pods::controller(&found)?;
            Some(Key::new(&key.namespace, &owner.kind, &owner.name))
        });
        owners
            .take(DEPTH)
            .any(|key| watch_of(&key).is_some_and(|watch| awaits_first_list(&**watch)))
    }

    /// Whether the watch of an owner kind lags, so that [`Self::fetch_owners`] may find an owner that the cache lacks.
    pub fn may_lack_owners(&self) -> bool {
        lock(&self.registered)
            .iter()
            .any(|watch| self.is_behind(&**watch))
    }

    fn is_behind(&self, watch: &dyn Watch) -> bool {
        is_workload(&watch.kind())
            && !watch.state().is_current()
            && watch.is_listed()
            && self
                .stall_of(watch)
                .is_none_or(|stall| stall.lasting < LONGEST_STALL)
    }

    /// Reads those of the pod's owners that a lagging watch has not delivered. Returns whether it has found such an owner.
    ///
    /// # Errors
    ///
    /// [`Error`] of a read.
    pub async fn fetch_owners(&self, host: &Client, pod: &Pod) -> Result<bool, Error> {
        if !self.may_lack_owners() {
            return Ok(false);
        }
        let watches: Vec<Arc<dyn Watch>> = lock(&self.registered).clone();
        let (mut next, mut has_fetched) = (Key::of_controller(pod), false);
        for _ in 0..DEPTH {
            // Stop at an owner name that is not a valid object name: a tenant chooses it, and it would become part of a URL.
            let Some(key) = next
                .take()
                .filter(|key| dns_subdomain_errors(&key.name).is_empty())
            else {
                break;
            };
            for watch in &watches {
                if watch.kind() != key.kind {
                    continue;
                }
                let mut found = watch.metadata(&key.namespace, &key.name);
                if found.is_none() && self.is_behind(&**watch) {
                    found = watch.fetch(host, &key.namespace, &key.name).await?;
                    has_fetched |= found.is_some();
                }
                if let Some(owner) = found.as_ref().and_then(drydock_drain::pods::controller) {
                    next = Some(Key::new(&key.namespace, &owner.kind, &owner.name));
                }
            }
        }
        Ok(has_fetched)
    }
}
