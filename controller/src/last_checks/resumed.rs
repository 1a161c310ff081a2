//! The in-memory state of pods that have taken on new work since they passed their interceptors, or have lost their replacement.
//!
//! A *request* is a pod's EvictionRequest. A *hook* is an EvictionHook. A *surge* starts a pod's replacement before the pod is
//! evicted.

use std::collections::HashMap;
use std::sync::Mutex;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::hooks::HookEvaluation;
use jiff::Timestamp;
use kube::ResourceExt;

use crate::runtime::informer::Store;
use crate::runtime::sync::lock;

/// What each pod is waiting for again after it had passed an interceptor, by the UID of its request. No API object stores this
/// state, so a restart of the controller resets the timeouts that are counted here.
#[derive(Debug, Default)]
pub(crate) struct Rechecks(Mutex<HashMap<String, RecheckState>>);

#[derive(Debug, Default)]
struct RecheckState {
    /// The namespace and the name of the request.
    key: (String, String),
    hooks: HashMap<String, WaitEvaluation>,
    /// Whether one of `hooks` delayed the eviction at the last check.
    is_delayed_by_hook: bool,
    /// Whether the pod got a do-not-evict annotation or label during its surge.
    has_new_do_not_evict: bool,
    /// When the pod was first found to have lost its replacement.
    unreplaced_since: Option<Timestamp>,
}

#[derive(Debug, Clone)]
pub(super) struct WaitEvaluation {
    pub(super) since: Timestamp,
    /// The evaluation is valid while the cached pod has this resource version and the hook has this generation. `None` if the
    /// hook could not be evaluated, so that the next recheck tries again.
    pub(super) versions: Option<(Option<String>, Option<i64>)>,
    pub(super) evaluation: HookEvaluation,
}

impl Rechecks {
    /// Whether the request's pod has had to wait again for a `wait` hook that it had passed, and no recheck has found that wait
    /// to be over. A wait that has timed out still counts.
    pub(crate) fn is_waiting(&self, request_uid: &str) -> bool {
        lock(&self.0)
            .get(request_uid)
            .is_some_and(|resumed| !resumed.hooks.is_empty())
    }

    /// As [`Self::is_waiting`], but only while that wait delays the eviction. It no longer does after a timeout with `onFailure:
    /// Continue`, the hook's deletion, or the pod's deadline.
    pub(crate) fn is_delayed_by_hook(&self, request_uid: &str) -> bool {
        lock(&self.0)
            .get(request_uid)
            .is_some_and(|resumed| resumed.is_delayed_by_hook)
    }

    pub(super) fn note_delay_by_hook(&self, request: &EvictionRequest, is_delayed: bool) {
        if let Some(resumed) = lock(&self.0).get_mut(&request.uid().unwrap_or_default()) {
            resumed.is_delayed_by_hook = is_delayed;
        }
    }

    pub(super) fn get(&self, request: &str, hook: &str) -> Option<WaitEvaluation> {
        lock(&self.0).get(request)?.hooks.get(hook).cloned()
    }

    pub(super) fn forget(&self, request: &str, hook: &str) {
        if let Some(resumed) = lock(&self.0).get_mut(request) {
            resumed.hooks.remove(hook);
        }
    }

    pub(super) fn remember(
        &self,
        requests: &Store<EvictionRequest>,
        request: &EvictionRequest,
        hook: &str,
        seen: WaitEvaluation,
    ) {
        self.update(requests, request, |resumed| {
            resumed.hooks.insert(hook.to_owned(), seen)
        });
    }

    /// Records that the request's pod got a do-not-evict annotation or label during its surge.
    pub(crate) fn note_new_do_not_evict(&self, requests: &Store<EvictionRequest>, request: &EvictionRequest) {
        self.update(requests, request, |resumed| resumed.has_new_do_not_evict = true);
    }

    pub(super) fn has_new_do_not_evict(&self, request: &str) -> bool {
        lock(&self.0)
            .get(request)
            .is_some_and(|resumed| resumed.has_new_do_not_evict)
    }

    /// When the pod was first found to have lost its replacement. The first call for a request records `now`.
    pub(super) fn unreplaced_since(
        &self,
        requests: &Store<EvictionRequest>,
        request: &EvictionRequest,
        now: Timestamp,
    ) -> Timestamp {
        self.update(requests, request, |resumed| {
            *resumed.unreplaced_since.get_or_insert(now)
        })
    }

    fn update<T>(
        &self,
        requests: &Store<EvictionRequest>,
        request: &EvictionRequest,
        change: impl FnOnce(&mut RecheckState) -> T,
    ) -> T {
        let (mut all, uid) = (lock(&self.0), request.uid().unwrap_or_default());
        if !all.contains_key(&uid) {
            all.retain(|uid, resumed| {
                let cached = requests.get(&resumed.key.0, &resumed.key.1);
                cached
                    .is_some_and(|cached| cached.metadata.uid.as_ref() == Some(uid) && !cached.is_finished())
            });
        }
        let resumed = all.entry(uid).or_insert_with(|| RecheckState {
            key: (request.namespace().unwrap_or_default(), request.name_any()),
            ..RecheckState::default()
        });
        change(resumed)
    }
}
