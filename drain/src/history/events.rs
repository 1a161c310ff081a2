//! The Warning Events that tell a workload's owners that a drain has harmed it, for example by leaving it without a ready pod.

use k8s_openapi::api::core::v1::ObjectReference;

use super::outcome::PodOutcome;
use super::record::{DrainRecord, Harm, History, WorkloadEffect};
use super::workload::WorkloadRef;

impl History {
    /// Returns up to `limit` Events that have not been published yet, and marks them as published. A `Harm` gets no Event if the
    /// same drain did something worse to the workload.
    pub fn take_due_events(&mut self, limit: usize) -> Vec<HarmEvent> {
        let mut events = Vec::new();
        for drain in &mut self.drains {
            let is_due = |harm: &Harm| harm.regarding.is_some() && !harm.is_unconfirmed;
            while events.len() < limit
                && let Some(harm) = drain.harms.iter_mut().find(|harm| is_due(harm))
                && let Some(regarding) = harm.regarding.take()
            {
                let harm = harm.clone();
                let is_worse = |other: &Harm| other.workload == harm.workload && other.effect < harm.effect;
                if !drain.harms.iter().any(is_worse) {
                    events.push(HarmEvent::new(*regarding, harm, drain));
                }
            }
        }
        events
    }
}

/// A Warning Event for the owners of a workload.
#[derive(Debug, Clone, PartialEq)]
pub struct HarmEvent {
    pub workload: WorkloadRef,
    /// A reference to the workload. It may lack the UID.
    pub regarding: ObjectReference,
    /// The Event's reason.
    pub reason: &'static str,
    /// The Event's message.
    pub note: String,
}

impl HarmEvent {
    fn new(regarding: ObjectReference, harm: Harm, drain: &DrainRecord) -> Self {
        let (reason, consequence) = match harm.effect {
            WorkloadEffect::Down if !harm.services.is_empty() => ("DownInDrain", ""),
            WorkloadEffect::Down => ("DownInDrain", ", and the workload had no ready pod"),
            WorkloadEffect::Interrupted => ("HookLostInDrain", ""),
            _ => ("SurgeLostInDrain", ""),
        };
        let (DrainRecord { node, drainer, .. }, PodOutcome { outcome, .. }) = (drain, &harm.pod_outcome);
        let (cause, message) = (harm.cause(), harm.message_for_owners());
        let event = if harm.is_indirect() {
            format!(
                "Pod {} was lost during or after a drain of {node} by {drainer}",
                harm.pod
            )
        } else {
            format!("Pod {} was removed from {node} in a drain by {drainer}", harm.pod)
        };
        let note = format!("{event}{consequence}: {cause} ({outcome:?}). {message}");
        Self {
            workload: harm.workload,
            regarding,
            reason,
            note: note.trim_end().to_owned(),
        }
    }
}
