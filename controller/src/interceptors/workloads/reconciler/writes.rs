//! Sends the writes of a workload interceptor's plan, and decides what a failed write means for the pods that it was made for.
//!
//! A *turn* is the time in which the interceptor is active for one pod's EvictionRequest. An *undo* is a write that reverts an
//! earlier change, such as giving a pod back to its ReplicaSet.

use std::sync::atomic::Ordering;
use std::time::Duration;

use drydock_drain::phrases;
use jiff::SignedDuration;
use tokio::time::timeout;

use super::{Reconciler, Workload, WorkloadState};
use crate::interceptors::workloads::attempts::SurgeFailure;
use crate::interceptors::workloads::model::WorkloadVerdict;
use crate::interceptors::workloads::pending_decision::PendingDecision;
use crate::interceptors::workloads::write::{WorkloadWrite, is_permanent, lacks_permission};
use crate::runtime::events::EventContent;

const FENCE_DEADLINE: Duration = Duration::from_secs(30);
/// How long to wait before retrying an undo whose failure looks lasting.
const UNDO_RETRY: SignedDuration = SignedDuration::from_secs(10);

impl Reconciler {
    pub(super) async fn write(
        &self,
        workload: &Workload,
        state: &WorkloadState,
        write: WorkloadWrite,
    ) -> PlanWriteResult {
        let (key, now) = (&workload.key, self.cluster.context.clock.now());
        if write.turns.is_empty()
            && state
                .denied_undos
                .get(&write.object.uid)
                .is_some_and(|retry_at| now < *retry_at)
        {
            return PlanWriteResult::Done;
        }
        for uid in &write.turns {
            if let Some(pending) = state.pending_decisions.get(uid)
                && timeout(FENCE_DEADLINE, pending.turn.fence()).await != Ok(Ok(()))
            {
                return PlanWriteResult::Outdated;
            }
        }
        let object = &write.object;
        let sent = Box::pin(write.send(&self.cluster.context.clients.host)).await;
        let pending_decisions = || {
            write
                .turns
                .iter()
                .filter_map(|uid| state.pending_decisions.get(uid))
        };
        let (cause, rejection) = match sent {
            Ok(after) if after.resource_version != object.resource_version => {
                if let Some(note) = write.describe_surge(&after) {
                    let content = EventContent::normal("SurgeStarted", "Intercept", note);
                    pending_decisions().for_each(|pending| self.log(&pending.turn, &content));
                }
                self.update(key, |state| {
                    state
                        .stale_versions
                        .insert(after.uid, object.resource_version.clone())
                });
                pending_decisions().for_each(|pending| pending.clear_failure());
                return PlanWriteResult::Done;
            }
            Ok(_) => (
                "an admission webhook or policy reverts the change".to_owned(),
                WriteFailure::Policy,
            ),
            Err(error) if error.is_conflict() || error.is_not_found() => return PlanWriteResult::Outdated,
            Err(error) if lacks_permission(&error) => (error.to_string(), WriteFailure::Permission),
            Err(error) if is_permanent(&error) => (error.to_string(), WriteFailure::Policy),
            Err(error) => (error.to_string(), WriteFailure::Transient),
        };
        let name = object.name.as_deref().unwrap_or_default();
        tracing::warn!(
            interceptor = self.interceptor.declaration.name,
            namespace = key.namespace,
            name,
            cause,
            "a patch failed"
        );
        if write.is_optional() {
            return PlanWriteResult::Done;
        }
        let cause = phrases::failed_patch(name, cause.trim_end_matches('.'));
        self.after_rejection(workload, state, &write, rejection, &cause)
    }

    /// Decides, for each turn that depends on a failed write, whether to retry the write or to end the turn.
    fn after_rejection(
        &self,
        workload: &Workload,
        state: &WorkloadState,
        write: &WorkloadWrite,
        rejection: WriteFailure,
        cause: &str,
    ) -> PlanWriteResult {
        let (key, object, now) = (&workload.key, &write.object, self.cluster.context.clock.now());
        let retry_timeout =
            SignedDuration::try_from(self.cluster.timer(None).timeout).unwrap_or(SignedDuration::MAX);
        let is_lasting = |pending: &PendingDecision| {
            rejection != WriteFailure::Transient || now.duration_since(pending.since) >= retry_timeout
        };
        let retrying = |pending: &PendingDecision| {
            self.warn(&pending.turn, "SurgeFailed", format!("Retrying: {cause}."));
        };
        if write.turns.is_empty() {
            // This write is an undo. While it fails, no turn of the workload can complete. So once the failure looks lasting,
            // report the write as done, so that the plan's decisions about the pods still take effect. The undo is retried after
            // `UNDO_RETRY`.
            state
                .pending_decisions
                .values()
                .for_each(|pending| retrying(pending));
            if !state
                .pending_decisions
                .values()
                .any(|pending| is_lasting(pending))
            {
                return PlanWriteResult::Failed;
            }
            let retry_at = now.checked_add(UNDO_RETRY).unwrap_or(now);
            self.update(key, |state| {
                state.denied_undos.insert(object.uid.clone(), retry_at)
            });
            return PlanWriteResult::Done;
        }
        let mut written = PlanWriteResult::Outdated;
        for member in workload
            .members
            .iter()
            .filter(|member| write.turns.contains(&member.uid))
        {
            let Some(pending) = state.pending_decisions.get(&member.uid) else {
                continue;
            };
            // Retry the write that begins a surge even if it was denied, since a lost permission may be granted again, and a
            // policy may be lifted.
            //
            // Do not retry after an RBAC denial if this process has never been allowed to patch pods. That permission is then
            // withheld on purpose, and waiting would only delay every drain. Still retry if the turn began before this process
            // took over, or if a PDB blocks the pod anyway.
            let was_never_allowed = rejection == WriteFailure::Permission
                && self.cluster.never_allowed_to_patch.load(Ordering::Relaxed)
                && !pending.turn.is_resumed();
            let may_succeed = !was_never_allowed || member.blocking_pdb.is_some();
            if self.interceptor.later_interceptor_adds_pod.is_some()
                && member.detachment.is_none()
                && may_succeed
            {
                pending.record_failure(SurgeFailure::Denied(cause.to_owned()));
                retrying(pending);
            } else if is_lasting(pending) {
                pending.report(WorkloadVerdict::failed(cause));
            } else {
                retrying(pending);
                written = PlanWriteResult::Failed;
            }
        }
        written
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteFailure {
    /// Admission or validation has rejected or reverted the write.
    Policy,
    Permission,
    Transient,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum PlanWriteResult {
    /// The write succeeded, or the plan can proceed without it.
    Done,
    /// A new plan is needed, for example because the object or the turn has changed. This is also the result after a failure that
    /// was recorded for the next plan to handle.
    Outdated,
    Failed,
}
