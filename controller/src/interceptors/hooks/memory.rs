//! What the leader remembers about an EvictionHook (a *hook*) between reconciles.
//!
//! If this state is lost, as in a restart, the next leader makes some API calls again. It may also repeat a POST to a pod.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionhook::{EvictionHook, Phase, Slot};
use drydock_machinery::interceptors::hook::{Conditions, InvalidHook};
use jiff::Timestamp;
use tokio_util::task::AbortOnDropHandle;

use super::act::SharedProgress;
use super::conditions::HookFault;
use super::model::HookEvaluation;
use crate::runtime::backoff::backoff;

const FIRST_CHECK_AFTER_FAULT: Duration = Duration::from_secs(2);
const LONGEST_CHECK_AFTER_FAULT: Duration = Duration::from_mins(1);
const CHECK_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(super) struct HookMemory {
    /// The hook as last read or written, which may be newer than the cached one.
    latest: Option<Arc<EvictionHook>>,
    /// When this process last wrote the hook's status. Until its first write, this is the time at which it first needed one.
    pub(super) written_at: Option<Timestamp>,
    pub(super) of_generation: GenerationState,
    /// The current attempt of each pod, by the pod's UID: an HTTP call in progress, or a Job that this process has just tried to
    /// create.
    pub(super) attempts: HashMap<String, RunningAttempt>,
    /// The entries in PDBs that this process has written for the hook's pods, by the pod's UID.
    pub(super) entries: HashMap<String, WrittenEntry>,
}

/// A pod's entry in `status.disruptedPods` of its PDB.
#[derive(Debug, Clone)]
pub(super) struct WrittenEntry {
    pub(super) pod: String,
    pub(super) written_at: Timestamp,
}

/// The state that is discarded when the hook's spec changes.
#[derive(Debug, Default)]
pub(super) struct GenerationState {
    pub(super) conditions: Option<Arc<Result<Conditions, InvalidHook>>>,
    /// The results of the hook's CEL expressions, by the pod's UID, each with the resource version that the cached pod had when
    /// it was evaluated.
    pub(super) evaluations: HashMap<String, (Option<String>, HookEvaluation)>,
    pub(super) check: Option<FaultCheck>,
}

/// The result of the last check for a misconfiguration of the hook, and when the next check is due.
#[derive(Debug)]
pub(super) struct FaultCheck {
    pub(super) fault: Option<HookFault>,
    pub(super) next: Timestamp,
    /// Whether the hook selected any pod at the time of the check.
    pub(super) had_pods: bool,
    faults: u32,
}

#[derive(Debug)]
pub(super) struct RunningAttempt {
    identity: (String, Option<i32>, Phase),
    pub(super) progress: SharedProgress,
    /// The task that calls the pod. Dropping this handle aborts the call.
    pub(super) task: Option<AbortOnDropHandle<()>>,
}

impl RunningAttempt {
    pub(super) fn of(slot: &Slot) -> Self {
        Self {
            identity: (slot.request_uid.clone(), slot.attempt, slot.phase.clone()),
            progress: SharedProgress::default(),
            task: None,
        }
    }

    pub(super) fn is_of(&self, slot: &Slot) -> bool {
        let (request, attempt, phase) = &self.identity;
        *request == slot.request_uid && *attempt == slot.attempt && *phase == slot.phase
    }
}

impl HookMemory {
    /// Returns the newer of `hook` and the remembered hook, and remembers it. Their resource versions can be compared, because
    /// drydock-apiserver issues them as increasing numbers.
    pub(super) fn newest(&mut self, hook: Arc<EvictionHook>) -> Arc<EvictionHook> {
        let version = |of: &EvictionHook| of.metadata.resource_version.as_ref()?.parse::<u64>().ok();
        match &self.latest {
            Some(known) if known.metadata.uid != hook.metadata.uid => *self = Self::default(),
            Some(known) if version(known) > version(&hook) => return Arc::clone(known),
            Some(known) if known.metadata.generation != hook.metadata.generation => {
                self.of_generation = GenerationState::default();
            }
            _ => {}
        }
        Arc::clone(self.latest.insert(hook))
    }
}

impl GenerationState {
    pub(super) fn record_check(&mut self, fault: Option<HookFault>, had_pods: bool, now: Timestamp) {
        let before = self.check.as_ref().map_or(0, |check| check.faults);
        let (faults, delay) = if fault.is_some() {
            let faults = before.saturating_add(1);
            (
                faults,
                backoff(
                    faults,
                    FIRST_CHECK_AFTER_FAULT,
                    LONGEST_CHECK_AFTER_FAULT,
                    fastrand::f64(),
                ),
            )
        } else {
            (0, backoff(1, CHECK_INTERVAL, CHECK_INTERVAL, fastrand::f64()))
        };
        self.check = Some(FaultCheck {
            fault,
            next: now.checked_add(delay).unwrap_or(now),
            had_pods,
            faults,
        });
    }
}
