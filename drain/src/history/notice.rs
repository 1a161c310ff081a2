//! The Events that tell owners of a harm.

use k8s_openapi::api::core::v1::ObjectReference;

use super::outcome::Account;
use super::record::{Drain, Effect, Harm, History};
use super::workload::Workload;

impl History {
    /// Takes up to `limit` Events that are due. Of a workload's harms in one drain, the worst gets one.
    pub fn notices(&mut self, limit: usize) -> Vec<Notice> {
        let mut notices = Vec::new();
        for drain in &mut self.drains {
            let is_due = |harm: &Harm| harm.regarding.is_some() && !harm.is_unconfirmed;
            while notices.len() < limit
                && let Some(harm) = drain.harms.iter_mut().find(|harm| is_due(harm))
                && let Some(regarding) = harm.regarding.take()
            {
                let harm = harm.clone();
                let is_worse = |other: &Harm| other.workload == harm.workload && other.effect < harm.effect;
                if !drain.harms.iter().any(is_worse) {
                    notices.push(Notice::new(*regarding, harm, drain));
                }
            }
        }
        notices
    }
}

/// A Warning Event for the owners of a workload.
#[derive(Debug, Clone, PartialEq)]
pub struct Notice {
    /// The workload.
    pub workload: Workload,
    /// A reference to the workload. It may lack the UID.
    pub regarding: ObjectReference,
    /// The Event's reason.
    pub reason: &'static str,
    /// Its text.
    pub note: String,
}

impl Notice {
    fn new(regarding: ObjectReference, harm: Harm, drain: &Drain) -> Self {
        let (reason, consequence) = match harm.effect {
            Effect::Down => ("DownInDrain", ", and the workload had no ready pod"),
            Effect::Interrupted => ("HookLostInDrain", ""),
            _ => ("SurgeLostInDrain", ""),
        };
        let (Drain { node, drainer, .. }, Account { outcome, message, .. }) = (drain, &harm.account);
        let cause = harm.cause();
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
