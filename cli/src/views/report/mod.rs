//! Computes the report on what past drains did to workloads, as a pure function of the history.
//!
//! The history is a size-limited `ConfigMap` that the controller's recorder writes. A disruption (a `Harm`) is a case in which a
//! workload was down, interrupted or short of a replica.

#[cfg(test)]
mod tests;
pub(crate) mod text;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use drydock_drain::history::{
    DrainRecord, DrainerStop, HEARTBEAT, Harm, History, HookResult, Outcome, RecordingGap, StoreLoss,
    WorkloadEffect, WorkloadRef,
};
use drydock_drain::surge::SurgeOptIn;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

/// The recorder writes the history at least once every `HEARTBEAT`. If a write is overdue by this much, the recorder counts as
/// stopped.
const HEARTBEAT_GRACE: SignedDuration = SignedDuration::from_secs(30);

/// The node, maintenance or rollout that a report is limited to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReportSubject {
    Node(String),
    Maintenance(String),
    Rollout(String),
    /// A node, maintenance or rollout of this name.
    Named(String),
}

impl ReportSubject {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Node(name) | Self::Maintenance(name) | Self::Rollout(name) | Self::Named(name) => name,
        }
    }

    fn has(&self, drain: &DrainRecord) -> bool {
        let name = self.name();
        let (is_node, is_maintenance) = (drain.node == name, drain.maintenances.contains(name));
        let is_rollout = drain.rollout.as_deref() == Some(name);
        match self {
            Self::Node(_) => is_node,
            Self::Maintenance(_) => is_maintenance,
            Self::Rollout(_) => is_rollout,
            Self::Named(_) => is_node || is_maintenance || is_rollout,
        }
    }
}

/// What a report covers.
#[derive(Debug, Clone)]
pub(crate) struct ReportScope {
    pub(crate) since: Timestamp,
    pub(crate) subject: Option<ReportSubject>,
    pub(crate) namespace: Option<String>,
}

/// The history, as read from the cluster.
#[derive(Debug)]
pub(crate) struct HistoryReading {
    pub(crate) history: History,
    /// Whether the Lease of the controller's history recorder has expired.
    pub(crate) is_lease_expired: bool,
    /// Whether the history still lagged behind the start of the command when the plugin stopped waiting for the recorder.
    pub(crate) is_behind: bool,
    /// The cluster's time.
    pub(crate) now: Timestamp,
}

/// The output of `report -o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Report {
    since: Timestamp,
    /// The time up to which the recorder has recorded events.
    recorded_until: Timestamp,
    /// Whether the history reaches back to `since`, and nothing suggests that a disruption since then is missing.
    is_complete: bool,
    /// Whether the recorder has stopped. A workload that is listed as still down may then have recovered.
    #[serde(skip)]
    is_stale: bool,
    #[serde(skip)]
    is_behind: bool,
    /// How many workloads have a recorded `WorkloadEffect` because one of their pods left a drained node. A report on one
    /// namespace counts only disrupted workloads.
    #[serde(skip)]
    departed: usize,
    /// The operator-managed workloads that lost a pod without going down. Their leader may have changed. `None` if there are no
    /// such workloads. The list can be empty if the history has dropped their names to save space.
    #[serde(skip)]
    operator_managed: Option<Vec<String>>,
    #[serde(skip)]
    now: Timestamp,
    #[serde(skip)]
    subject: Option<ReportSubject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    /// The drains, which are not filtered by namespace.
    pub(crate) drains: Vec<NodeRow>,
    /// The number of workloads for each effect. A workload counts only under its worst effect. A report on one namespace counts
    /// only disrupted workloads.
    workloads: BTreeMap<WorkloadEffect, usize>,
    /// How many pods were replaced before their eviction, by the source of their opt-in. Empty in a report on one namespace.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    surged_pods: BTreeMap<SurgeOptIn, usize>,
    pub(crate) down: Vec<DisruptionRow>,
    pub(crate) interrupted: Vec<DisruptionRow>,
    pub(crate) degraded: Vec<DisruptionRow>,
    /// Workloads whose outage the recorder has not confirmed yet. They do not count as down, because their owners may have
    /// removed them on purpose, or a hook may be handing their Service over.
    unconfirmed: Vec<UnconfirmedRow>,
    /// Whether the controller could not watch Services for some of the period.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    services_not_observed: bool,
    #[serde(skip)]
    are_services_forbidden: bool,
    not_observed: Vec<RecordingGap>,
    /// When recording began, if that was later than `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    history_begins: Option<Timestamp>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_corrupted: bool,
    cut: SizeLimitLoss,
    #[serde(skip_serializing_if = "Option::is_none")]
    store_loss: Option<StoreLoss>,
}

#[derive(Debug, Serialize)]
struct UnconfirmedRow {
    #[serde(flatten)]
    workload: WorkloadRef,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    services: BTreeSet<String>,
}

/// What the history has lost to its size limit.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct SizeLimitLoss {
    /// How many disruptions are still counted, but have lost their details.
    harms: usize,
    /// Some of the namespaces whose disruptions have lost their details. Unlike `harms`, the list is not limited to the report's
    /// subject.
    namespaces: Vec<String>,
    /// Whether the history has dropped workloads' IDs, so that a workload may be counted once for each drained node.
    has_inexact_counts: bool,
    /// Drains up to this time may be missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    drains_until: Option<Timestamp>,
}

/// The drain of one node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeRow {
    node: String,
    drainer: String,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    maintenances: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rollout: Option<String>,
    started: Timestamp,
    ended: Timestamp,
    pods: usize,
    /// The workload whose pod left last.
    last: String,
    /// Whether the recorder has seen this drain empty the node.
    is_drained: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop: Option<DrainerStop>,
}

/// One disruption of a workload.
#[derive(Debug, Serialize)]
pub(crate) struct DisruptionRow {
    #[serde(flatten)]
    pub(crate) workload: WorkloadRef,
    /// The Services that lost their last ready endpoint, if the workload had a ready pod for some of that time.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    services: BTreeSet<String>,
    pub(crate) pod: String,
    pub(crate) node: String,
    drainer: String,
    pub(crate) since: Timestamp,
    /// When the workload's outage ended. Absent if the workload is still down, or was never down.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Timestamp>,
    /// For how long the workload had no ready pod. Absent unless it was down.
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<u64>,
    outcome: Outcome,
    hook: HookResult,
    cause: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(rename = "optedInBy", skip_serializing_if = "Option::is_none")]
    opted_in_by: Option<SurgeOptIn>,
}

fn seconds(from: Timestamp, until: Timestamp) -> u64 {
    let milliseconds = until.duration_since(from).as_millis();
    u64::try_from((milliseconds + 500) / 1000).unwrap_or_default()
}

impl DisruptionRow {
    fn new(drain: &DrainRecord, harm: &Harm, now: Timestamp) -> Self {
        Self {
            workload: harm.workload.clone(),
            services: harm.services.clone(),
            pod: harm.pod.clone(),
            node: drain.node.clone(),
            drainer: drain.drainer.clone(),
            since: harm.since,
            until: harm.until,
            seconds: (harm.effect == WorkloadEffect::Down)
                .then(|| seconds(harm.since, harm.until.unwrap_or(now))),
            outcome: harm.pod_outcome.outcome,
            hook: harm.pod_outcome.hook,
            cause: harm.cause(),
            message: harm.pod_outcome.message.clone(),
            opted_in_by: harm.pod_outcome.opted_in_by,
        }
    }

    const fn is_still_down(&self) -> bool {
        self.seconds.is_some() && self.until.is_none()
    }
}

impl HistoryReading {
    /// Whether the recorder has stopped.
    pub(crate) fn has_stopped(&self) -> bool {
        self.open_gap().is_some()
    }

    /// The period from the recorder's last observation until now, if the recorder has stopped.
    fn open_gap(&self) -> Option<RecordingGap> {
        let (from, until) = (self.history.observed_until, self.now);
        let has_stopped = self.is_lease_expired || until.duration_since(from) > HEARTBEAT + HEARTBEAT_GRACE;
        (has_stopped && from < until).then_some(RecordingGap { from, until })
    }
}

impl Report {
    pub(crate) fn new(reading: &HistoryReading, scope: &ReportScope) -> Self {
        let (history, now, open_gap) = (&reading.history, reading.now, reading.open_gap());
        let known_until = open_gap.map_or(now, |gap| gap.from);
        let is_meant = |drain: &&DrainRecord| {
            drain.active_until(now) >= scope.since && scope.subject.as_ref().is_none_or(|one| one.has(drain))
        };
        let drains: Vec<&DrainRecord> = history.drains.iter().filter(is_meant).collect();
        let harms = drains
            .iter()
            .flat_map(|drain| drain.harms.iter().map(move |harm| (*drain, harm)));
        let (unconfirmed, harms): (Vec<_>, Vec<_>) = harms
            .filter(|(_, harm)| {
                scope
                    .namespace
                    .as_ref()
                    .is_none_or(|own| *own == harm.workload.namespace)
            })
            .partition(|(_, harm)| harm.is_unconfirmed);
        let rows = |effect| {
            let harms = harms.iter().filter(|(_, harm)| harm.effect == effect);
            let mut rows: Vec<_> = harms
                .map(|(drain, harm)| DisruptionRow::new(drain, harm, known_until))
                .collect();
            rows.sort_by_key(|row| (!row.is_still_down(), Reverse(row.seconds), row.since));
            rows
        };
        let counted = if scope.namespace.is_some() {
            &[][..]
        } else {
            &drains[..]
        };
        let direct = harms.iter().filter(|(_, harm)| !harm.is_indirect());
        let direct: Vec<_> = direct.copied().collect();
        // Any drain may have happened during a gap in the recording, so gaps are not filtered by subject.
        let gaps = history.gaps.iter().copied().chain(open_gap);
        let mut report = Self {
            since: scope.since,
            recorded_until: history.observed_until,
            is_complete: false,
            is_stale: open_gap.is_some(),
            is_behind: reading.is_behind && open_gap.is_none(),
            departed: count(counted, &direct).values().sum(),
            operator_managed: operator_managed_workloads(&drains, scope.namespace.as_deref()),
            now,
            subject: scope.subject.clone(),
            namespace: scope.namespace.clone(),
            workloads: count(counted, &harms),
            surged_pods: surged_pods(counted),
            down: rows(WorkloadEffect::Down),
            interrupted: rows(WorkloadEffect::Interrupted),
            degraded: rows(WorkloadEffect::Degraded),
            unconfirmed: unconfirmed
                .iter()
                .map(|(_, harm)| UnconfirmedRow {
                    workload: harm.workload.clone(),
                    services: harm.services.clone(),
                })
                .collect(),
            services_not_observed: history.lacks_services
                || history.lacked_services_until >= Some(scope.since),
            are_services_forbidden: history.are_services_forbidden,
            not_observed: gaps.filter(|gap| gap.until >= scope.since).collect(),
            history_begins: Some(history.since).filter(|since| *since > scope.since),
            was_corrupted: history.replaces_corrupted && history.since > scope.since,
            cut: SizeLimitLoss::of(history, &drains, scope.since),
            store_loss: history
                .inventory
                .loss
                .clone()
                .filter(|loss| loss.at >= scope.since || !loss.missing.is_empty()),
            drains: drains.into_iter().map(NodeRow::new).collect(),
        };
        report.is_complete = report.history_begins.is_none() && !report.may_miss_disruptions();
        report
    }

    /// Whether a disruption may be missing from the period that the history covers.
    fn may_miss_disruptions(&self) -> bool {
        let is_cut = self.cut.harms > 0 || self.cut.drains_until.is_some();
        let has_gap = self.services_not_observed || !self.not_observed.is_empty();
        is_cut || has_gap || self.is_behind || !self.unconfirmed.is_empty()
    }

    /// Every disruption: down, interrupted and degraded.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &DisruptionRow> {
        self.down.iter().chain(&self.interrupted).chain(&self.degraded)
    }
}

fn surged_pods(drains: &[&DrainRecord]) -> BTreeMap<SurgeOptIn, usize> {
    let mut sums = BTreeMap::new();
    for (source, pods) in drains.iter().flat_map(|drain| &drain.surged_pods) {
        *sums.entry(*source).or_default() += pods;
    }
    sums
}

fn operator_managed_workloads(drains: &[&DrainRecord], namespace: Option<&str>) -> Option<Vec<String>> {
    let is_meant = |name: &&String| namespace.is_none() || name.split('/').next() == namespace;
    let names: BTreeSet<_> = drains
        .iter()
        .flat_map(|drain| &drain.operated)
        .filter(is_meant)
        .collect();
    let is_cut = drains.iter().any(|drain| drain.has_more_operated);
    (is_cut || !names.is_empty()).then(|| names.into_iter().cloned().collect())
}

/// Counts each workload once, under its worst effect. A workload whose ID was dropped for the history's size limit cannot be
/// recognized, and may be counted several times.
fn count(drains: &[&DrainRecord], harms: &[(&DrainRecord, &Harm)]) -> BTreeMap<WorkloadEffect, usize> {
    let tallies = || drains.iter().flat_map(|drain| drain.all_tallies());
    let unnamed = tallies().flat_map(|(effect, tally)| tally.ids.iter().map(move |id| (effect, *id)));
    let named = harms.iter().map(|(_, harm)| (harm.effect, harm.workload.id()));
    let (mut counts, mut seen) = (BTreeMap::new(), HashSet::new());
    for (effect, id) in unnamed.chain(named).collect::<BTreeSet<_>>() {
        *counts.entry(effect).or_default() += usize::from(seen.insert(id));
    }
    for (effect, tally) in tallies() {
        *counts.entry(effect).or_default() += tally.others;
    }
    counts.retain(|_, count| *count > 0);
    counts
}

impl SizeLimitLoss {
    fn of(history: &History, drains: &[&DrainRecord], since: Timestamp) -> Self {
        let tallies = || drains.iter().flat_map(|drain| drain.all_tallies());
        let harms = tallies()
            .filter(|(effect, _)| effect.is_harm())
            .map(|(_, tally)| tally.others)
            .sum();
        let namespaces = history
            .cuts
            .namespaces
            .iter()
            .filter(|(_, at)| harms > 0 && **at >= since);
        Self {
            harms,
            namespaces: namespaces.map(|(name, _)| name.clone()).collect(),
            has_inexact_counts: tallies().any(|(_, tally)| tally.others > 0),
            drains_until: history.cuts.drains_until.filter(|until| *until >= since),
        }
    }
}

impl NodeRow {
    fn new(drain: &DrainRecord) -> Self {
        Self {
            node: drain.node.clone(),
            drainer: drain.drainer.clone(),
            maintenances: drain.maintenances.clone(),
            rollout: drain.rollout.clone(),
            started: drain.started,
            ended: drain.ended,
            pods: drain.pods,
            last: drain.last.clone(),
            is_drained: !drain.is_unfinished,
            stop: drain.stop.clone(),
        }
    }

    fn seconds(&self) -> u64 {
        seconds(self.started, self.ended)
    }
}
