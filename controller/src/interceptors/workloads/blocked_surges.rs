//! Decides what happens when a *surge* (starting a pod's replacement before the pod is evicted) cannot continue.
//!
//! A pod's *turn* is the time in which the interceptor is active for the pod's EvictionRequest. A surge can be temporarily
//! impossible, it can time out, or the API write that begins it can be denied. If a PDB would reject the eviction anyway, the
//! turn then stays open for another attempt. [`BlockingPdb`] decides that, and `add_blocking_pdbs` has the exceptions.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{EvictionRequest, EvictionRequestStatus};
use drydock_client::reason::Reason;
use drydock_drain::budgets::{EvictionHealth, requires_no_pod};
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::surge::{BlockingPdb, Peers};
use jiff::Timestamp;

use super::attempts::{FailedSurgeAttempt, SurgeFailure};
use super::cluster::WorkloadCaches;
use super::model::{SurgeTimer, WaitDescription, WorkloadPod, WorkloadStage, WorkloadVerdict};
use super::surge_result::SurgeResult;
use crate::cache::pod::Pod;

impl WorkloadPod {
    /// The `Wait` verdict that keeps the turn open; `None` if the pod has no [`WorkloadPod::blocking_pdb`]. `why` says why there
    /// is no surge, as part of a sentence.
    pub(super) fn keep_turn(&self, why: impl Display) -> Option<WorkloadVerdict> {
        self.wait_for_pdb(&format!("No surge is possible yet: {why}."))
    }

    fn wait_for_pdb(&self, sentence: &str) -> Option<WorkloadVerdict> {
        let pdb = self.blocking_pdb.as_ref()?;
        Some(WorkloadVerdict::Wait(Some(pdb.reason), pdb.message(sentence)))
    }

    /// Whether the surge may be attempted now: no attempt has failed, or the backoff after the last failure is over.
    pub(super) fn may_try(&self, now: Timestamp) -> bool {
        self.failed_attempt
            .as_ref()
            .is_none_or(|attempt| attempt.retry_at <= now)
    }

    /// The verdict for a pod whose surge timed out while a PDB rejected its eviction. `None` if there was no such timeout.
    ///
    /// If the pod no longer has a `blocking_pdb`, the verdict ends the turn. Otherwise the pod waits, and the result is `None`
    /// once the next attempt is due.
    pub(super) fn after_timeout(&self, now: Timestamp) -> Option<WorkloadVerdict> {
        let Some(FailedSurgeAttempt {
            failure: SurgeFailure::TimedOut(message),
            retry_at,
            ..
        }) = &self.failed_attempt
        else {
            return None;
        };
        match self.wait_for_pdb(&format!("{message} The next attempt is at {retry_at:.0}.")) {
            Some(wait) => (now < *retry_at).then_some(wait),
            None => Some(WorkloadVerdict::Complete(SurgeResult::TimedOut, message.clone())),
        }
    }

    /// Why the write that begins the pod's surge is being denied, and since when.
    pub(super) fn denial(&self) -> Option<(&str, Timestamp)> {
        match self.failed_attempt.as_ref()? {
            FailedSurgeAttempt {
                failure: SurgeFailure::Denied(cause),
                since,
                ..
            } => Some((cause.trim_end_matches('.'), *since)),
            _ => None,
        }
    }

    /// Whether to forget that the write which begins this pod's surge was denied. Call this once all writes that were planned at
    /// `planned_at` have succeeded.
    ///
    /// True if one of those writes was for any pod's surge (`has_surged`). Also true if this pod's retry was due, but was not
    /// planned. A denial that is remembered for too long could abort the surge although the write would be allowed again.
    pub(super) fn is_denial_outdated(&self, planned_at: Timestamp, has_surged: bool) -> bool {
        self.denial().is_some() && (has_surged || self.may_try(planned_at))
    }

    /// The verdict while the write that begins the pod's surge is denied. If a PDB rejects the eviction, the turn stays open.
    /// Otherwise the pod normally waits as if its replacement could not start.
    pub(super) fn while_denied(&self, timer: SurgeTimer) -> Option<WorkloadVerdict> {
        let (cause, since) = self.denial()?;
        Some(self.keep_turn(cause).unwrap_or_else(|| {
            if self.pdb_blocked_at > since {
                // End the turn at once. After the denial, a PDB kept the turn open. That PDB no longer does so, for example
                // because it now allows the eviction.
                return WorkloadVerdict::failed(cause);
            }
            let awaited = WaitDescription(
                Some(Reason::ReplacementUnschedulable),
                format!("a replacement: {cause}"),
            );
            timer.for_pod(self).wait(since, &awaited)
        }))
    }
}

/// The PDB that would reject the pod's eviction, either now or once the PDB's status has caught up with the counts in `peers`.
/// `is_unready_by_hook` says whether an EvictionHook has made the pod unready.
pub(super) fn blocking_pdb(
    cluster: &WorkloadCaches,
    pod: &Pod,
    is_unready_by_hook: bool,
    peers: Peers,
) -> Option<BlockingPdb> {
    let budgets = cluster.budgets(pod);
    let budgets: Vec<_> = budgets.iter().map(Arc::as_ref).collect();
    // If a hook has made the pod unready, and the pod's only PDB requires no healthy pod, that PDB does not block the pod. By
    // default the eviction API rejects that pod once the PDB has no healthy pod left, but the EvictionRequest controller then
    // deletes the pod directly.
    // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go#L246-L253>
    if is_unready_by_hook && matches!(budgets.as_slice(), [budget] if requires_no_pod(budget)) {
        return None;
    }
    let health = EvictionHealth::new(pod.status.phase.as_deref(), pod.is_terminating(), pod.is_ready());
    BlockingPdb::of(health, &budgets, peers)
}

/// Sets [`WorkloadPod::blocking_pdb`] and [`WorkloadPod::is_behind_pdb`] for the pods for which `interceptor` is active.
/// `adds_pod` says whether the built-in interceptor of the given name could add an extra pod.
pub(super) fn add_blocking_pdbs(
    cluster: &WorkloadCaches,
    interceptor: &str,
    members: &mut [WorkloadPod],
    pods: &HashMap<String, Arc<Pod>>,
    adds_pod: impl Fn(&str, &Pod) -> bool,
) {
    let is_leaving = |member: &WorkloadPod| {
        member.ready_since.is_some() && (member.detachment.is_some() || member.stage.is_past())
    };
    let all = Peers {
        all: members.len(),
        ready: members
            .iter()
            .filter(|member| member.ready_since.is_some())
            .count(),
        leaving: members.iter().filter(|member| is_leaving(member)).count(),
    };
    let (stores, now) = (&cluster.context.stores, cluster.context.clock.now());
    let ending_turn_helps = |request: &EvictionRequest, pod: &Pod| {
        // Ending the turn may get the pod past its PDB if a later interceptor can make the PDB allow the eviction. Do not count
        // on an EvictionHook for that, since a hook's HTTP call or Job normally waits for the PDB itself.
        let may_unblock_pdb = |name: &str| {
            (is_application_interceptor(name) && hook_name(name).is_none()) || adds_pod(name, pod)
        };
        let mut pending = request
            .status
            .iter()
            .flat_map(EvictionRequestStatus::pending_interceptors);
        pending.any(|name| name != interceptor && may_unblock_pdb(name))
    };
    for member in members
        .iter_mut()
        .filter(|member| matches!(member.stage, WorkloadStage::Active(_)))
    {
        let Some(pod) = pods.get(&member.uid) else {
            continue;
        };
        let peers = Peers {
            leaving: all.leaving - usize::from(is_leaving(member)),
            ..all
        };
        let blocked = blocking_pdb(cluster, pod, member.is_unready_by_hook, peers)
            .and_then(|pdb| Some((pdb, stores.request_of(pod)?)))
            .filter(|(_, request)| request.spec.ignore_budgets_after().is_none_or(|at| now < at));
        member.is_behind_pdb = blocked.is_some();
        member.blocking_pdb =
            blocked.and_then(|(pdb, request)| (!ending_turn_helps(&request, pod)).then_some(pdb));
    }
}
