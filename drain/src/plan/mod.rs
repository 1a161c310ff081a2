//! What a NodeMaintenance (a *maintenance*) does with a pod, according to its drain plan and options. Start at
//! [`DrainRules::treat`].
//!
//! A *blocker* is an entry in the maintenance's `status.blockers`. A *busy* pod runs to completion, and has a do-not-evict
//! annotation or label. A *hook* is an EvictionHook. The *drain taint* keeps DaemonSet pods off a drained node.

mod entry;
mod protection;

use drydock_client::nodeagent::SHUTDOWN_ANNOTATION;
use drydock_client::nodemaintenance::{
    BUSY_POD_TIMEOUT_SECONDS, DEFAULT_PLAN_PRIORITIES, DaemonSetPods, DrainPlanEntry, ENTRY_TIMEOUT_SECONDS,
    NodeMaintenance, NodeMaintenanceSpec, PodType, VOLUME_DETACH_TIMEOUT_SECONDS,
};
use drydock_client::noderollout;
use drydock_client::reason::Reason;
use drydock_machinery::selector::Selector;
pub use entry::{PlanEntry, PlanPosition, SKIP, TargetedFrom, entries};
use jiff::{SignedDuration, Timestamp};
pub use protection::{OptionsOwner, Protection, undeclared_volumes};

use crate::pods::PodProfile;
pub use crate::pods::busy::DRAIN_LABEL;

/// What a maintenance does with a pod. Numbers are indexes into [`DrainRules::entries`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodTreatment {
    /// The pod is due for eviction once the drain reaches this entry.
    Evict(usize),
    /// The pod is not evicted, and blocks the drain at this entry. No other eviction starts on its node.
    Block(usize, Protection),
    /// The pod is not evicted, and does not keep the node from being `Drained`.
    Stay(Exemption),
}

/// Why a drain lets a pod finish before it requests its eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompletionWait {
    /// The pod is busy.
    Busy {
        /// The key of the pod's do-not-evict annotation or label.
        key: &'static str,
        /// When the wait ends.
        until: Timestamp,
    },
    /// The pod belongs to a hook's Job. The hook's own timeout limits how long that Job runs.
    HookJob {
        /// When `spec.escalation` ends the wait, by skipping interceptors or by ignoring PDBs.
        until: Option<Timestamp>,
    },
}

impl CompletionWait {
    /// When the drain stops waiting.
    pub const fn until(self) -> Option<Timestamp> {
        match self {
            Self::Busy { until, .. } => Some(until),
            Self::HookJob { until } => until,
        }
    }

    /// The reason in the blocker for this wait.
    pub const fn reason(self) -> Reason {
        match self {
            Self::Busy { .. } => Reason::BusyPod,
            Self::HookJob { .. } => Reason::HookJob,
        }
    }

    /// The message in the blocker for this wait. The time comes first, since narrow screens cut off the end.
    pub fn describe(self) -> String {
        match self {
            Self::Busy {
                key: do_not_evict,
                until,
            } => {
                format!(
                    "The drain waits until {until:.0} for the pod to finish: it is marked with {do_not_evict}."
                )
            }
            Self::HookJob { until } => {
                let until = until.map_or_default(|until| format!(" until {until:.0}"));
                format!("The drain waits{until} for the pod to finish: it is labeled as the Job of a hook.")
            }
        }
    }
}

/// Why a drain leaves a pod alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// The pod's phase is Succeeded or Failed.
    Finished,
    /// The pod does not match `spec.podSelector`.
    NotSelected,
    /// The pod is a DaemonSet pod or a static pod, and `spec.daemonSetPods` is `Ignore` or an unknown value.
    Ignored,
    /// The pod is a DaemonSet pod that tolerates the drain taint, and Drydock's scheduling gate does not apply to it.
    Tolerant,
    /// The pod is a DaemonSet pod with an emptyDir volume that `spec.emptyDirPods` protects. `kubectl drain` leaves it running too.
    EmptyDir,
    /// The plan leaves the pod out because of Cluster API's [`DRAIN_LABEL`].
    Skipped,
    /// No plan entry matches the pod. That can happen only if the plan lacks the default entries.
    NoEntry,
}

/// The spec of a maintenance, compiled. The meaning of an unset field is decided here, and not stored, so that every way to start a
/// drain gets the same defaults, and a tool such as Argo CD sees no drift.
///
/// If `daemonSetPods`, `unmanagedPods` or `emptyDirPods` has a value that this version does not know, it counts as the value that
/// does not evict.
#[derive(Debug, Clone)]
pub struct DrainRules {
    /// The entries of the drain plan, in the order in which they are drained.
    pub entries: Vec<PlanEntry>,
    /// The spec. Its node selector may be left out.
    pub spec: NodeMaintenanceSpec,
    /// Whether the controller keeps evicted DaemonSet pods off the node with a [scheduling gate](crate::pods::scheduling_gate).
    pub has_gate: bool,
    /// Whether the maintenance [is a shutdown's](is_shutdown).
    pub is_shutdown: bool,
    /// The NodeRollout that has created the maintenance.
    rollout: Option<String>,
    /// `None` when the selector is invalid. It then matches no pod.
    selector: Option<Selector>,
}

impl Default for DrainRules {
    fn default() -> Self {
        Self::of_stored(NodeMaintenanceSpec::default())
    }
}

impl DrainRules {
    /// The rules of a spec that may not have been stored yet. Adds the missing default plan entries, as drydock-apiserver would.
    pub fn of(spec: &NodeMaintenanceSpec) -> Self {
        // Leave out the node selector, which no rule reads, and which may name thousands of nodes.
        let mut spec = NodeMaintenanceSpec {
            node_selector: None,
            stage: spec.stage.clone(),
            drain_plan: spec.drain_plan.clone(),
            reason: spec.reason.clone(),
            pod_selector: spec.pod_selector.clone(),
            daemon_set_pods: spec.daemon_set_pods.clone(),
            unmanaged_pods: spec.unmanaged_pods.clone(),
            empty_dir_pods: spec.empty_dir_pods.clone(),
            disposable_volumes: spec.disposable_volumes.clone(),
            escalation: spec.escalation.clone(),
            load_balancers: spec.load_balancers.clone(),
            ..*spec
        };
        for pod_type in PodType::KNOWN {
            for pod_priority in DEFAULT_PLAN_PRIORITIES {
                let entry = DrainPlanEntry {
                    pod_type: PodType::from(*pod_type),
                    pod_priority,
                    pod_selector: None,
                };
                if !spec.drain_plan.contains(&entry) {
                    spec.drain_plan.push(entry);
                }
            }
        }
        Self::of_stored(spec)
    }

    /// The rules of a maintenance. Unlike its spec alone, they know whether it is a shutdown's or a rollout's.
    pub fn of_maintenance(maintenance: &NodeMaintenance) -> Self {
        let labels = maintenance.metadata.labels.as_ref();
        Self {
            is_shutdown: is_shutdown(maintenance),
            rollout: labels.and_then(|all| all.get(noderollout::NAME_LABEL)).cloned(),
            ..Self::of(&maintenance.spec)
        }
    }

    /// The rules of a stored spec, to whose plan drydock-apiserver has already added the default entries.
    pub fn of_stored(spec: NodeMaintenanceSpec) -> Self {
        let mut rules = Self {
            entries: entries(&spec.drain_plan),
            has_gate: false,
            is_shutdown: false,
            rollout: None,
            selector: match &spec.pod_selector {
                None => Some(Selector::everything()),
                Some(selector) => Selector::try_from(selector).ok(),
            },
            spec,
        };
        if !rules.drains_daemon_sets() {
            rules
                .entries
                .retain(|entry| entry.wire.pod_type == PodType::Default);
        }
        rules
    }

    /// The same rules, with `has_gate` set.
    #[must_use]
    pub fn with_gate(self, has_gate: bool) -> Self {
        Self { has_gate, ..self }
    }

    /// Whether the drain has a DaemonSet step and a Static step.
    pub fn drains_daemon_sets(&self) -> bool {
        matches!(self.spec.daemon_set_pods, None | Some(DaemonSetPods::Drain))
    }

    /// Where the options of the maintenance of this name are changed.
    pub fn options_owner<'a>(&'a self, maintenance: &'a str) -> OptionsOwner<'a> {
        let rollout = self.rollout.as_deref();
        rollout.map_or(OptionsOwner::Maintenance(maintenance), OptionsOwner::Rollout)
    }

    /// How long PDBs may block an entry before the next one starts; `None` if the order is strict.
    ///
    /// Without a timeout, a storage pod whose PDB waits for its clients would block for ever if a client is in a later entry. But
    /// whoever writes entries of their own has asked for an order.
    pub fn entry_timeout_seconds(&self) -> Option<i32> {
        let is_default_plan = self.spec.drain_plan.iter().all(is_default_entry);
        let default = is_default_plan.then_some(ENTRY_TIMEOUT_SECONDS);
        self.spec.entry_timeout_seconds.or(default)
    }

    /// Whether `spec.podSelector` can leave pods out.
    pub fn is_selective(&self) -> bool {
        !self.selector.as_ref().is_some_and(Selector::is_everything)
    }

    /// What the maintenance does with the pod.
    pub fn treat(&self, pod: &PodProfile<'_>) -> PodTreatment {
        if let Some(exemption) = self.exemption(pod) {
            return PodTreatment::Stay(exemption);
        }
        match (
            self.entries.iter().position(|entry| is_match(entry, pod)),
            self.protections(pod).next(),
        ) {
            (Some(entry), None) => PodTreatment::Evict(entry),
            (Some(entry), Some(protection)) => PodTreatment::Block(entry, protection),
            (None, _) if self.skips(pod) => PodTreatment::Stay(Exemption::Skipped),
            (None, _) => PodTreatment::Stay(Exemption::NoEntry),
        }
    }

    /// Whether the pod keeps its node from being `Drained`, judged by the spec alone. The controller exempts some more pods, such
    /// as Drydock's own pods that have to stay.
    ///
    /// Always false for a static pod. The controller does wait for a static pod if a node agent stops it, or under
    /// `--static-pods=required`, but this function knows neither.
    pub fn has_to_leave(&self, pod: &PodProfile<'_>, now: Timestamp) -> bool {
        self.must_remove(pod)
            && !pod.is(&PodType::Static)
            && self.waits_until(pod).is_none_or(|until| now < until)
    }

    /// Whether the drain has to remove the pod: it either evicts the pod or is blocked by it.
    pub fn must_remove(&self, pod: &PodProfile<'_>) -> bool {
        !matches!(self.treat(pod), PodTreatment::Stay(_))
    }

    /// When the drain stops waiting for a terminating pod; `None` if the pod is not terminating, or the wait has no limit.
    pub fn waits_until(&self, pod: &PodProfile<'_>) -> Option<Timestamp> {
        after(
            pod.deleted?,
            self.spec.escalation.as_ref()?.ignore_terminating_after_seconds,
        )
    }

    /// How this drain waits for a busy pod or a hook's Job to finish. The wait may already be over. `start` is when the drain
    /// began.
    ///
    /// The wait ends at the latest when `spec.escalation` skips interceptors or ignores PDBs. So a pod that only poses as a
    /// hook's Job blocks no longer than a PDB could.
    fn wait(&self, pod: &PodProfile<'_>, start: Timestamp) -> Option<CompletionWait> {
        if pod.deleted.is_some() || !pod.is(&PodType::Default) {
            return None;
        }
        if pod.is_hook_job() {
            return Some(CompletionWait::HookJob {
                until: escalation(&self.spec, start),
            });
        }
        let busy = pod.busy?;
        Some(CompletionWait::Busy {
            key: busy.key,
            until: self.busy_until(busy, start)?,
        })
    }

    /// Whether the drain lets busy pods finish.
    pub fn waits_for_busy_pods(&self) -> bool {
        self.busy_pod_timeout() > 0
    }

    fn busy_pod_timeout(&self) -> i32 {
        let default = if self.is_shutdown {
            0
        } else {
            BUSY_POD_TIMEOUT_SECONDS
        };
        self.spec.busy_pod_timeout_seconds.unwrap_or(default)
    }

    /// Until when a drain that began at `start` waits for this busy pod; `None` if the drain does not wait for busy pods.
    pub fn busy_until(
        &self,
        do_not_evict: crate::pods::busy::DoNotEvict,
        start: Timestamp,
    ) -> Option<Timestamp> {
        let seconds = self.waits_for_busy_pods().then(|| self.busy_pod_timeout());
        let others = escalation(&self.spec, start)
            .into_iter()
            .chain(do_not_evict.until);
        Some(others.fold(after(start, seconds)?, Timestamp::min))
    }

    /// Why the pod is exempt from the drain regardless of the plan's entries.
    fn exemption(&self, pod: &PodProfile<'_>) -> Option<Exemption> {
        let label = |key: &str| pod.labels.get(key).map(String::as_str);
        if pod.is_terminal {
            Some(Exemption::Finished)
        } else if !self
            .selector
            .as_ref()
            .is_some_and(|selector| selector.matches(label))
        {
            Some(Exemption::NotSelected)
        } else if !self.drains_daemon_sets() && !pod.is(&PodType::Default) {
            Some(Exemption::Ignored)
        } else if pod.is_tolerant_daemon_set_pod && !(self.has_gate && pod.has_opted_in) {
            Some(Exemption::Tolerant)
        } else {
            (pod.is(&PodType::DaemonSet) && self.protections(pod).next().is_some())
                .then_some(Exemption::EmptyDir)
        }
    }

    fn skips(&self, pod: &PodProfile<'_>) -> bool {
        self.entries
            .iter()
            .any(|entry| entry.skips(pod.pod_type, pod.priority, pod.labels))
    }

    /// Each option that forbids the pod's eviction, if the drain selects the pod.
    pub fn protections(&self, pod: &PodProfile<'_>) -> impl Iterator<Item = Protection> {
        let is_unprotected = self.is_shutdown
            || pod.is_protection_lifted
            || pod.deleted.is_some()
            || pod.is(&PodType::Static)
            || pod.is_job_of_drydock();
        let covers = |one: Protection| (!is_unprotected && one.covers(&self.spec, pod)).then_some(one);
        [Protection::Unmanaged, Protection::EmptyDir]
            .map(covers)
            .into_iter()
            .flatten()
    }
}

/// Whether a node agent has created the maintenance because its machine is shutting down. The machine goes down with or without
/// its pods, so no option protects a pod on that node. An older agent sets only the annotation, and no option.
pub fn is_shutdown(maintenance: &NodeMaintenance) -> bool {
    let mut annotations = maintenance.metadata.annotations.iter();
    annotations.any(|all| all.contains_key(SHUTDOWN_ANNOTATION))
}

/// Whether this is one of the entries that drydock-apiserver adds to every plan.
pub fn is_default_entry(entry: &DrainPlanEntry) -> bool {
    entry.pod_selector.is_none() && DEFAULT_PLAN_PRIORITIES.contains(&entry.pod_priority)
}

/// How long the drains of a node wait for its volumes to detach; `None` if they do not.
///
/// The longest wait counts, unless the node is shutting down: its remaining pods then need the time that is left.
pub fn volume_detach_timeout_seconds<'a>(
    drains: impl Iterator<Item = &'a DrainRules> + Clone,
) -> Option<i32> {
    let is_shutdown = drains.clone().any(|rules| rules.is_shutdown);
    let each = drains.map(|rules| {
        let seconds = rules.spec.volume_detach_timeout_seconds;
        seconds.unwrap_or(VOLUME_DETACH_TIMEOUT_SECONDS)
    });
    each.max().filter(|seconds| *seconds > 0 && !is_shutdown)
}

/// The drains of a node that forbid the pod's eviction, each with its first reason. `drains` has each drain's rules, and a value
/// by which the caller knows it.
///
/// One such drain is enough to keep the pod, unless the node is shutting down.
pub fn protectors<'a, T>(
    pod: &PodProfile<'_>,
    drains: impl Iterator<Item = (&'a DrainRules, T)> + Clone,
) -> impl Iterator<Item = (T, Protection)> {
    let is_shutdown = drains.clone().any(|(rules, _)| rules.is_shutdown);
    drains
        .filter(move |_| !is_shutdown)
        .filter_map(move |(rules, drain)| match rules.treat(pod) {
            PodTreatment::Block(_, protection) => Some((drain, protection)),
            PodTreatment::Stay(Exemption::EmptyDir) => Some((drain, Protection::EmptyDir)),
            PodTreatment::Evict(_) | PodTreatment::Stay(_) => None,
        })
}

/// Whether one of the node's drains would protect the pod without its hook or interceptor. The drains then skip none of the pod's
/// interceptors, since that would destroy what the interceptor is to save.
pub fn depends_on_interceptor<'a>(
    pod: &PodProfile<'_>,
    drains: impl Iterator<Item = &'a DrainRules> + Clone,
) -> bool {
    pod.is_protection_lifted && {
        let unsaved = PodProfile {
            is_protection_lifted: false,
            ..pod.clone()
        };
        protectors(&unsaved, drains.map(|rules| (rules, ())))
            .next()
            .is_some()
    }
}

/// How the drains of a node wait for a busy pod or a hook's Job to finish. `drains` has each drain's rules and start time. The
/// wait may already be over.
///
/// Of the drains that must remove the pod, the one with the shortest wait decides, since it may be preparing for a shutdown. If
/// one of them does not wait at all, the result is `None`.
pub fn wait<'a>(
    pod: &PodProfile<'_>,
    drains: impl Iterator<Item = (&'a DrainRules, Timestamp)>,
) -> Option<CompletionWait> {
    if pod.busy.is_none() && !pod.is_hook_job() {
        return None;
    }
    let waits = drains
        .filter(|(rules, _)| rules.must_remove(pod))
        .map(|(rules, start)| rules.wait(pod, start));
    let waits: Vec<CompletionWait> = waits.collect::<Option<_>>()?;
    waits
        .into_iter()
        .min_by_key(|wait| (wait.until().is_none(), wait.until()))
}

/// When the escalation skips interceptors or ignores PDBs, whichever comes first.
fn escalation(spec: &NodeMaintenanceSpec, start: Timestamp) -> Option<Timestamp> {
    let steps = spec.escalation.as_ref()?;
    let steps = [
        steps.skip_interceptors_after_seconds,
        steps.ignore_budgets_after_seconds,
    ];
    after(start, steps.into_iter().flatten().min())
}

/// When an option in seconds that counts from `since` takes effect; `None` if it is not set.
pub fn after(since: Timestamp, seconds: Option<i32>) -> Option<Timestamp> {
    since.checked_add(SignedDuration::from_secs(seconds?.into())).ok()
}

/// From which step of its node's drain the pod is to be evicted; `None` if never. `recorded` holds the plan entries that the
/// node's annotation records as reached, and `plans` the rules of the maintenances that drain the node.
///
/// If one of the `plans` skips the pod because of Cluster API's drain label, `recorded` is ignored. It cannot be trusted to show
/// that exclusion: the annotation may omit entries that are not reached yet, and may record an entry with another priority.
pub fn targeted_from<'a>(
    pod: &PodProfile<'_>,
    recorded: &[PlanEntry],
    plans: impl Iterator<Item = &'a DrainRules> + Clone,
) -> Option<TargetedFrom> {
    let plans = plans.filter(|rules| rules.exemption(pod).is_none());
    plans.clone().next()?;
    if recorded.iter().any(|entry| is_match(entry, pod)) && !plans.clone().any(|rules| rules.skips(pod)) {
        return Some(TargetedFrom::Always);
    }
    plans
        .filter_map(|rules| rules.entries.iter().find(|entry| is_match(entry, pod)))
        .map(|entry| TargetedFrom::Level(entry.position.clone()))
        .min()
}

fn is_match(entry: &PlanEntry, pod: &PodProfile<'_>) -> bool {
    entry.matches(pod.pod_type, pod.priority, pod.labels)
}

/// The entries of the drain plan in the server's order, without the default entries that the server adds.
pub fn custom_entries(spec: &NodeMaintenanceSpec) -> Vec<&DrainPlanEntry> {
    let mut entries: Vec<_> = spec.drain_plan.iter().collect();
    entries.retain(|one| !is_default_entry(one));
    entries.sort_by_key(|one| (one.pod_type.rank(), one.pod_priority, one.pod_selector.is_none()));
    entries
}

#[cfg(test)]
mod tests;
