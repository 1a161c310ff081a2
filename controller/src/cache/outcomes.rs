//! Remembers in memory how each pod's eviction went, for the details that its EvictionRequest ("request") does not store. All
//! keys are pod UIDs.
//!
//! The *bridge* is our eviction webhook. A *surge* starts a pod's replacement before the eviction. The Deployment interceptor
//! does that by *detaching* the pod from its ReplicaSet.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::history::{Outcome, PodOutcome};
use drydock_drain::surge::has_detachment_metadata;
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use super::pod::Pod;
use crate::runtime::sync::lock;

/// If a pod is deleted within this time after the bridge has allowed its eviction, the deletion is attributed to that eviction.
const ADMITTED_WINDOW: SignedDuration = SignedDuration::from_secs(30);
/// How many allowed evictions are remembered at a time. While that many are within `ADMITTED_WINDOW`, further ones are not
/// recorded.
const MAX_ADMITTED: usize = 4096;

#[derive(Debug, Default)]
struct RequestedPodState {
    surge: Option<Outcome>,
    is_detached: bool,
    pod_outcome: Option<PodOutcome>,
}

/// The outcomes of pods.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// What is known about each pod with a request, until that request is canceled or deleted.
    requested: Mutex<HashMap<String, RequestedPodState>>,
    /// Why and when the bridge allowed each pod's eviction. The bridge normally records nothing while it is a requester of the
    /// pod's unfinished request, because that request then shows the outcome.
    admitted: Mutex<HashMap<String, (Outcome, Timestamp)>>,
    has_bridge: AtomicBool,
}

impl Outcomes {
    /// Records how the pod's surge has ended. The pod's request has no field for that outcome.
    pub fn note_surge(&self, uid: &str, outcome: Outcome) {
        lock(&self.requested).entry(uid.to_owned()).or_default().surge = Some(outcome);
    }

    /// How the pod of this request was evicted.
    ///
    /// The first call's result is cached, because later versions of the request would mislead: once the pod is terminating, its
    /// remaining interceptors complete without having done anything.
    pub fn of_request(&self, request: &EvictionRequest, pod: Option<&Pod>, now: Timestamp) -> PodOutcome {
        let mut requested = lock(&self.requested);
        let state = requested.entry(request.name_any()).or_default();
        state.is_detached |= pod.is_some_and(|pod| has_detachment_metadata(&pod.metadata));
        let pod_outcome = || PodOutcome::of(request, state.surge, state.is_detached, now);
        state.pod_outcome.get_or_insert_with(pod_outcome).clone()
    }

    /// Recomputes the cached outcome from this newer version of the request, if that outcome is `Bypassed` (the pod was removed
    /// before its interceptors were done).
    ///
    /// That outcome may be wrong, because the pod's deletion can be seen before the version of the request that records the
    /// controller's own eviction.
    pub fn revise(&self, request: &EvictionRequest, now: Timestamp) {
        if let Some(state) = lock(&self.requested).get_mut(&request.name_any())
            && state
                .pod_outcome
                .as_ref()
                .is_some_and(|one| one.outcome == Outcome::Bypassed)
        {
            state.pod_outcome = Some(PodOutcome::of(request, state.surge, state.is_detached, now));
        }
    }

    /// Drops what is known about the request of the pod with this UID. Call it when the request is canceled or deleted.
    pub fn forget(&self, uid: &str) {
        lock(&self.requested).remove(uid);
    }

    /// Notes that the bridge is on.
    pub fn note_bridge(&self) {
        self.has_bridge.store(true, Ordering::Relaxed);
    }

    /// Whether the bridge is on.
    pub fn has_bridge(&self) -> bool {
        self.has_bridge.load(Ordering::Relaxed)
    }

    /// Records why the bridge has allowed an eviction. A PDB may still reject the eviction.
    pub fn note_admitted_eviction(&self, uid: &str, outcome: Outcome, now: Timestamp) {
        let mut admitted = lock(&self.admitted);
        if admitted.len() >= MAX_ADMITTED {
            admitted.retain(|_, (_, at)| now.duration_since(*at) < ADMITTED_WINDOW);
        }
        if admitted.len() < MAX_ADMITTED {
            admitted.insert(uid.to_owned(), (outcome, now));
        }
    }

    /// Why the bridge allowed the pod's eviction, if it did so recently enough to explain a deletion at `now`.
    pub fn admitted_eviction(&self, uid: &str, now: Timestamp) -> Option<Outcome> {
        let (outcome, at) = *lock(&self.admitted).get(uid)?;
        (now.duration_since(at) < ADMITTED_WINDOW).then_some(outcome)
    }

    /// As [`Self::admitted_eviction`], and forgets the admitted eviction.
    pub fn take_admitted_eviction(&self, uid: &str, now: Timestamp) -> Option<Outcome> {
        let outcome = self.admitted_eviction(uid, now);
        lock(&self.admitted).remove(uid);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admitted_eviction_counts_once_and_only_for_a_deletion_that_follows_it() {
        let (outcomes, now) = (Outcomes::default(), Timestamp::UNIX_EPOCH);
        for uid in ["early", "early", "late"] {
            outcomes.note_admitted_eviction(uid, Outcome::BridgeFailed, now);
        }
        let taken = [(); 2].map(|()| outcomes.take_admitted_eviction("early", now));
        assert_eq!(taken, [Some(Outcome::BridgeFailed), None]);
        assert_eq!(
            outcomes.take_admitted_eviction("late", now + ADMITTED_WINDOW),
            None
        );
    }
}
