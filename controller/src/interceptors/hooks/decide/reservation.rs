//! Delays the HTTP call or Job of an EvictionHook by a few seconds, if the pod's PDB also selects ready pods that the hook does
//! not select. Meanwhile the pod's *slot*, its entry in the hook's status, is already stored, and is called *reserved*.
//!
//! Drydock's eviction webhook holds back the evictions of those other pods only once the slot is stored. An eviction that it
//! allowed earlier may not show in the PDB yet: after a conflict, kube-apiserver retries its update of the PDB every half second,
//! without calling the webhook again. The delay lets such an eviction show.
//! See `EvictionsRetry` in <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>
//!
//! A reserved slot does not guarantee that the call or Job starts. Each decision checks the pod again, normally ahead of the pods
//! without a slot, and frees the slot if anything blocks the pod.

use drydock_client::evictionhook::{Phase, Slot};
use jiff::SignedDuration;

use super::{HookRound, after};
use crate::interceptors::hooks::model::{HookEvaluation, HookPod};

const DELAY: SignedDuration = SignedDuration::from_secs(3);
const MESSAGE: &str =
    "The hook starts in a few seconds, if the PodDisruptionBudget then still allows a disruption.";

impl<'a> HookRound<'a> {
    /// As [`Self::start`], for the first attempt of a pod that needs a disruption of its PDB. If that PDB is shared with pods
    /// outside the hook, reserves the slot first, and starts the attempt only once the slot has been stored for `DELAY`.
    pub(super) fn reserve_or_start(&mut self, mut slot: Slot, member: &'a HookPod) -> Option<Slot> {
        let (slot, stored_at) = match self.reserved.remove(&member.uid) {
            Some(reserved) => (reserved, self.view.reserved_at.get(&member.request.uid)),
            None if member.shares_budget && self.evaluation(member)? == HookEvaluation::Applies => {
                self.enter(&mut slot, Phase::Pending, MESSAGE);
                (slot, None)
            }
            None => return self.start(slot, member),
        };
        let due = after(stored_at.copied().unwrap_or(self.view.now), DELAY);
        if !self.is_future(due) {
            return self.start(slot.clone(), member).or(Some(slot));
        }
        self.wake_at(Some(due));
        self.wait(member, None, MESSAGE.to_owned(), None);
        Some(slot)
    }
}
