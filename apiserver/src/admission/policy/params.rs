//! Looks up the objects that admission policies read as `params` and as `namespaceObject`.
//!
//! This server starts watching a `paramKind` when a policy that refers to it first matches a write. The administrator who creates
//! the policy must grant this server permission to get, list and watch that kind.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use drydock_machinery::selector::label::Selector;
use k8s_openapi::api::admissionregistration::v1::{ParamKind, ParamRef};
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::host::{Host, HostKind, KindCache, KindVersions, ServedKind};
use crate::registry::resource::metadata_text;

/// How long a write waits for the watch cache of a `paramKind` to sync.
const SYNC_WAIT: Duration = Duration::from_secs(1);
/// How long to remember that kube-apiserver does not serve a kind.
const ABSENT_KIND_TTL: Duration = Duration::from_secs(2);
/// The capacity of `ParamCaches::absent`.
const MAX_ABSENT_KINDS: usize = 64;
/// When a new kind is first used, the watches of the kinds that no write has used for this long end. So the number of watches
/// is bounded by the policies that the cluster has recently had.
const IDLE_KIND_TTL: Duration = Duration::from_hours(1);

/// Watch caches of the kinds that policies use as parameters.
pub(super) struct ParamCaches {
    host: Arc<dyn Host>,
    watched: Mutex<HashMap<(String, String), WatchedParamKind>>,
    /// The kinds that kube-apiserver did not serve, each with the time of the lookup.
    absent: Mutex<HashMap<(String, String), Instant>>,
}

#[derive(Clone)]
struct WatchedParamKind {
    served: ServedKind,
    objects: Arc<KindCache>,
    last_used: Instant,
}

/// A policy's `paramKind`, resolved to a resource that kube-apiserver serves.
pub(super) struct ResolvedParamKind<'a> {
    declared: &'a ParamKind,
    kind: WatchedParamKind,
}

impl ParamCaches {
    pub(super) fn new(host: Arc<dyn Host>) -> Self {
        Self {
            host,
            watched: Mutex::default(),
            absent: Mutex::default(),
        }
    }

    /// The `paramKind` of a policy; `None` if the policy has none.
    ///
    /// # Errors
    /// kube-apiserver does not serve the kind, or discovery fails. Either counts as an error of the policy, whatever its bindings
    /// refer to.
    pub(super) async fn resolve<'a>(
        &self,
        declared: Option<&'a ParamKind>,
    ) -> Result<Option<ResolvedParamKind<'a>>, String> {
        let Some(declared) = declared else { return Ok(None) };
        let kind = self.kind(declared).await?;
        Ok(Some(ResolvedParamKind { declared, kind }))
    }

    /// The parameter objects that a binding selects for a request in `namespace`. A single `None` means that the policy runs
    /// once, without parameters.
    ///
    /// # Errors
    /// The binding's `paramRef` is invalid, or its objects cannot be read. Selecting no object is an error too if
    /// `parameterNotFoundAction` is `Deny`.
    pub(super) async fn of(
        &self,
        kind: Option<&ResolvedParamKind<'_>>,
        reference: Option<&ParamRef>,
        namespace: &str,
    ) -> Result<Vec<Option<Arc<Value>>>, String> {
        let (Some(resolved), Some(reference)) = (kind, reference) else {
            return Ok(vec![None]);
        };
        self.select(&resolved.kind, resolved.declared, reference, namespace)
            .await
    }

    /// Resolves a `paramKind` through discovery, and starts watching it on first use.
    async fn kind(&self, kind: &ParamKind) -> Result<WatchedParamKind, String> {
        let api_version = kind.api_version.clone().unwrap_or_default();
        let key = (api_version, kind.kind.clone().unwrap_or_default());
        if let Some(known) = self.cached_kind(&key) {
            return Ok(known);
        }
        let (group, version) = key.0.rsplit_once('/').unwrap_or(("", &key.0));
        let not_found = || {
            format!(
                "failed to find resource referenced by paramKind: '{group}/{version}, Kind={}'",
                key.1
            )
        };
        if self.is_absent(&key) {
            return Err(not_found());
        }
        let served = match self.host.served_kind(group, version, &key.1).await {
            Ok(Some(served)) => served,
            Ok(None) => {
                self.note_absent(key.clone());
                return Err(not_found());
            }
            Err(error) => return Err(format!("{}: {error}", not_found())),
        };
        let watched = HostKind {
            group: Cow::Owned(group.to_owned()),
            resource: Cow::Owned(served.plural.clone()),
            kind: Cow::Owned(key.1.clone()),
            versions: KindVersions::Named(version.to_owned()),
        };
        let mut all = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.get(&key) {
            return Ok(known.clone());
        }
        all.retain(|_, kind| kind.last_used.elapsed() < IDLE_KIND_TTL);
        let objects = self.host.follow(watched).ok_or_else(not_found)?;
        let kind = WatchedParamKind {
            served,
            objects,
            last_used: Instant::now(),
        };
        all.insert(key, kind.clone());
        Ok(kind)
    }

    fn is_absent(&self, key: &(String, String)) -> bool {
        let absent = self.absent.lock().unwrap_or_else(PoisonError::into_inner);
        absent
            .get(key)
            .is_some_and(|since| since.elapsed() < ABSENT_KIND_TTL)
    }

    fn note_absent(&self, key: (String, String)) {
        let mut absent = self.absent.lock().unwrap_or_else(PoisonError::into_inner);
        absent.retain(|_, since| since.elapsed() < ABSENT_KIND_TTL);
        if absent.len() < MAX_ABSENT_KINDS {
            absent.insert(key, Instant::now());
        }
    }

    fn cached_kind(&self, key: &(String, String)) -> Option<WatchedParamKind> {
        let mut all = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        let kind = all.get_mut(key)?;
        kind.last_used = Instant::now();
        Some(kind.clone())
    }

    async fn select(
        &self,
        kind: &WatchedParamKind,
        param_kind: &ParamKind,
        reference: &ParamRef,
        namespace: &str,
    ) -> Result<Vec<Option<Arc<Value>>>, String> {
        let own = reference.namespace.as_deref().unwrap_or_default();
        let namespace = match (kind.served.is_namespaced, own, namespace) {
            (false, "", _) => "",
            (false, _, _) => {
                return Err(
                    "paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned(),
                );
            }
            (true, "", "") => {
                return Err(
                    "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                        .to_owned(),
                );
            }
            (true, "", namespace) => namespace,
            (true, own, _) => own,
        };
        if timeout(SYNC_WAIT, kind.objects.synced()).await.is_err() {
            return Err(format!(
                "paramKind kind `&ParamKind{{APIVersion:{},Kind:{},}}` not yet synced to use for admission",
                param_kind.api_version.as_deref().unwrap_or_default(),
                param_kind.kind.as_deref().unwrap_or_default()
            ));
        }
        let objects = Arc::clone(&kind.objects.objects());
        let in_namespace = |object: &&Arc<Value>| metadata_text(object, "namespace") == namespace;
        let found: Vec<Arc<Value>> = match (&reference.name, &reference.selector) {
            (Some(name), _) => {
                let named =
                    |object: &&Arc<Value>| in_namespace(object) && metadata_text(object, "name") == name;
                match objects.items.iter().find(named) {
                    Some(object) => vec![Arc::clone(object)],
                    // Ask kube-apiserver: an object that was just created may not be in the watch cache yet.
                    None => self.read(kind, namespace, name).await?.into_iter().collect(),
                }
            }
            (None, Some(selector)) => {
                let selector = Selector::try_from(selector).map_err(
                    |errors: drydock_machinery::field_error::ErrorList| {
                        errors
                            .iter()
                            .map(ToString::to_string)
                            .collect::<Vec<_>>()
                            .join(", ")
                    },
                )?;
                let selected = |object: &&Arc<Value>| {
                    let labels = object.pointer("/metadata/labels");
                    in_namespace(object) && selector.matches(|key| labels?.get(key)?.as_str())
                };
                objects.items.iter().filter(selected).map(Arc::clone).collect()
            }
            (None, None) => return Err("one of name or selector must be provided".to_owned()),
        };
        if found.is_empty() && reference.parameter_not_found_action.as_deref() == Some("Deny") {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
        }
        Ok(found.into_iter().map(Some).collect())
    }

    async fn read(
        &self,
        kind: &WatchedParamKind,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>, String> {
        let read = self.host.read(kind.objects.kind(), namespace, name);
        read.await
            .map(|object| object.map(Arc::new))
            .map_err(|error| error.to_string())
    }

    /// A Namespace from the watch cache, or else from kube-apiserver; `None` if it does not exist.
    ///
    /// # Errors
    /// A call to kube-apiserver fails.
    pub(super) async fn namespace(&self, name: &str) -> Result<Option<Arc<Value>>, String> {
        let kind = ParamKind {
            api_version: Some("v1".to_owned()),
            kind: Some("Namespace".to_owned()),
        };
        let kind = self.kind(&kind).await?;
        if timeout(SYNC_WAIT, kind.objects.synced()).await.is_ok() {
            let objects = Arc::clone(&kind.objects.objects());
            let is_named = |object: &&Arc<Value>| metadata_text(object, "name") == name;
            if let Some(object) = objects.items.iter().find(is_named) {
                return Ok(Some(Arc::clone(object)));
            }
        }
        self.read(&kind, "", name).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::FakeHost;
    use crate::host::AuthenticationConfig;

    #[tokio::test(start_paused = true)]
    async fn kinds_are_watched_while_they_are_in_use_however_many_they_are() {
        let host = FakeHost::new(AuthenticationConfig::default());
        host.followed.lock().unwrap().insert("params", Vec::new());
        let caches = ParamCaches::new(host);
        // Returns a token that fires when the kind's watch ends.
        let used = async |number: usize| {
            let kind = ParamKind {
                api_version: Some("params.example.com/v1".to_owned()),
                kind: Some(format!("Kind{number}")),
            };
            caches.kind(&kind).await.unwrap().objects.unused()
        };
        let mut watches = Vec::new();
        for number in 0..200 {
            watches.push(used(number).await);
        }
        let running = || watches.iter().filter(|watch| !watch.is_cancelled()).count();
        assert_eq!(running(), 200);
        tokio::time::advance(Duration::from_hours(1)).await;
        used(7).await;
        assert_eq!(running(), 200);
        used(200).await;
        assert_eq!((running(), watches[7].is_cancelled()), (1, false));
    }
}
