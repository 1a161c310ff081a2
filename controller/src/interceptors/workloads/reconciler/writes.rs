//! Sends the writes of a plan, and decides what a failed write means for the pods that it was made for. A *turn* is the time in
//! which the interceptor is active for one pod's request.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jiff::SignedDuration;
use tokio::time::timeout;

use super::{Busy, Reconciler, Workload};
use crate::interceptors::workloads::attempts::Failure;
use crate::interceptors::workloads::model::Verdict;
use crate::interceptors::workloads::ticket::Ticket;
use crate::interceptors::workloads::write::{Write, is_permanent, lacks_permission};
use crate::runtime::events::EventContent;

const FENCE_DEADLINE: Duration = Duration::from_secs(30);
/// The pause after an undo was denied.
const UNDO_RETRY: SignedDuration = SignedDuration::from_secs(10);

impl Reconciler {
    pub(super) async fn write(&self, workload: &Workload, busy: &Busy, write: Write) -> Written {
        let (key, now) = (&workload.key, self.cluster.context.clock.now());
        if write.turns.is_empty()
            && busy
                .denied_undos
                .get(&write.object.uid)
                .is_some_and(|retry_at| now < *retry_at)
        {
            return Written::Yes;
        }
        for uid in &write.turns {
            if let Some(ticket) = busy.tickets.get(uid)
                && timeout(FENCE_DEADLINE, ticket.turn.fence()).await != Ok(Ok(()))
            {
                return Written::Outdated;
            }
        }
        let object = &write.object;
        let sent = Box::pin(write.send(&self.cluster.context.clients.host)).await;
        let tickets = || write.turns.iter().filter_map(|uid| busy.tickets.get(uid));
        let (cause, rejection) = match sent {
            Ok(after) if after.resource_version != object.resource_version => {
                if let Some(note) = write.describe_surge(&after) {
                    let content = EventContent::normal("SurgeStarted", "Intercept", note);
                    tickets().for_each(|ticket| self.log(&ticket.turn, &content));
                }
                self.update(key, |busy| {
                    busy.replaced.insert(after.uid, object.resource_version.clone())
                });
                tickets().for_each(|ticket| ticket.resume());
                return Written::Yes;
            }
            Ok(_) => (
                "an admission webhook or policy reverts the change".to_owned(),
                Rejection::Policy,
            ),
            Err(error) if error.is_conflict() || error.is_not_found() => return Written::Outdated,
            Err(error) if lacks_permission(&error) => (error.to_string(), Rejection::Permission),
            Err(error) if is_permanent(&error) => (error.to_string(), Rejection::Policy),
            Err(error) => (error.to_string(), Rejection::Transient),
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
            return Written::Yes;
        }
        let cause = format!("cannot patch {name}: {}", cause.trim_end_matches('.'));
        self.after_rejection(workload, busy, &write, rejection, &cause)
    }

    /// Decides, for each turn that depends on a failed write, whether to retry the write or to end the turn.
    fn after_rejection(
        &self,
        workload: &Workload,
        busy: &Busy,
        write: &Write,
        rejection: Rejection,
        cause: &str,
    ) -> Written {
        let (key, object, now) = (&workload.key, &write.object, self.cluster.context.clock.now());
        let patience =
            SignedDuration::try_from(self.cluster.timer(None).timeout).unwrap_or(SignedDuration::MAX);
        let is_lasting = |ticket: &Ticket| {
            rejection != Rejection::Transient || now.duration_since(ticket.since) >= patience
        };
        let retrying =
            |ticket: &Ticket| self.warn(&ticket.turn, "SurgeFailed", format!("Retrying: {cause}."));
        if write.turns.is_empty() {
            // A failed undo holds up every turn of the workload. If it keeps failing, the verdicts apply without it.
            busy.tickets.values().for_each(|ticket| retrying(ticket));
            if !busy.tickets.values().any(|ticket| is_lasting(ticket)) {
                return Written::Failed;
            }
            let retry_at = now.checked_add(UNDO_RETRY).unwrap_or(now);
            self.update(key, |busy| busy.denied_undos.insert(object.uid.clone(), retry_at));
            return Written::Yes;
        }
        let mut written = Written::Outdated;
        for member in workload
            .members
            .iter()
            .filter(|member| write.turns.contains(&member.uid))
        {
            let Some(ticket) = busy.tickets.get(&member.uid) else {
                continue;
            };
            // A lost permission may be granted again, just as a policy may be lifted. But a permission that the controller never
            // had is withheld on purpose, and waiting for it would only delay every drain.
            let is_withheld = rejection == Rejection::Permission
                && self.cluster.is_patch_withheld.load(Ordering::Relaxed)
                && !ticket.turn.is_resumed();
            let may_succeed = !is_withheld || member.hold.is_some();
            if self.interceptor.yields_to.is_some() && member.detachment.is_none() && may_succeed {
                ticket.set_back(Failure::Denied(cause.to_owned()));
                retrying(ticket);
            } else if is_lasting(ticket) {
                ticket.report(Verdict::failed(cause));
            } else {
                retrying(ticket);
                written = Written::Failed;
            }
        }
        written
    }
}

/// Why a write has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rejection {
    /// Admission or validation.
    Policy,
    Permission,
    Transient,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// The write succeeded, or the plan can proceed without it.
    Yes,
    /// The object or the turn has changed since the plan.
    Outdated,
    Failed,
}
