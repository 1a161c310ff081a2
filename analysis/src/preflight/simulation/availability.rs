//! Predicts whether each workload keeps serving during a drain: it gets a *surge* (each replacement starts before the eviction),
//! a PDB or an EvictionHook (a *hook*) limits its evictions, or it goes down.

use std::collections::BTreeMap;

use drydock_drain::budgets::{self, PdbVerdict};
use drydock_drain::placement::claims;
use drydock_drain::pods;
use drydock_drain::surge::NoSurgeReason;
use drydock_drain::text::names::truncated;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::losses::WorkOutcome;
use super::surge_outcome::SurgeOutcome;
use crate::checks::Check;
use crate::preflight::cluster::admission::ADMIT;
use crate::preflight::cluster::disruptions::allowed;
use crate::preflight::cluster::{IndexedCluster, webhooks};
use crate::preflight::doubt::Doubt;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Notes, Warns};
use crate::preflight::input::serving::serving_workload;
use crate::surge_advice::SurgeChange;
use crate::workloads;

/// Why an evicted pod may stay without a replacement for the rest of an upgrade, even if its node returns.
#[derive(Debug, Clone)]
pub(crate) enum LastingLoss {
    /// Admission rejects every pod like this one, for this reason.
    Refused(String),
    /// For this reason, which may end by itself, as when other pods free a quota.
    Likely(String),
    Doubted(Doubt),
}

/// A pod that the drain wants to evict.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct SimulatedEviction<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) surge_outcome: SurgeOutcome,
    /// The PDB that limits the pod's eviction.
    pub(crate) budget: Option<&'a PodDisruptionBudget>,
    /// Whether a PDB blocks the drain at this pod.
    pub(crate) is_blocked_by_budget: bool,
    /// Whether a hook limits how many of the pods that it selects, this one included, are evicted at a time.
    pub(crate) has_group: bool,
    /// How many pods each hook lets be unavailable at once, and that hook's name, if the limit holds for the whole drain.
    pub(crate) group_limits: Vec<(usize, &'a str)>,
    /// Whether a hook calls the pod or runs a Job for it before the eviction.
    pub(crate) is_prepared: bool,
    pub(crate) lasting_loss: Option<LastingLoss>,
    /// Whether a hook may block the eviction indefinitely, because the pod is broken or a `wait` hook's CEL expression fails.
    pub(crate) may_stay_for_hook: bool,
    pub(crate) work: WorkOutcome,
    /// Whether the pod's PDB blocks the eviction, but an operator may relax that PDB.
    pub(crate) is_up_to_operator: bool,
    /// Whether the predicted surge, or its absence, depends on a guess between `--surge=annotated` and `--surge=all`, because
    /// the controller's flag could not be read.
    pub(crate) is_assumed: bool,
}

impl<'a> SimulatedEviction<'a> {
    /// The lowest of the `group_limits`.
    pub(crate) fn group_limit(&self) -> Option<(usize, &'a str)> {
        self.group_limits.iter().copied().min()
    }
}

/// For each evicted pod that is a ready replica of a workload, the finding about that workload's availability. Pods that run to
/// completion, and those of DaemonSets, get none.
pub(crate) fn findings<'a>(
    cluster: &IndexedCluster<'a>,
    evictions: &[SimulatedEviction<'a>],
) -> Vec<(&'a Pod, Finding)> {
    let (facts, ready) = (cluster.facts, &cluster.ready);
    let mut workloads: BTreeMap<_, Vec<&SimulatedEviction<'a>>> = BTreeMap::new();
    for one in evictions.iter().filter(|one| one.work == WorkOutcome::None) {
        if let Some(key) = serving_workload(one.pod) {
            workloads.entry(key).or_default().push(one);
        }
    }
    let mut findings = Vec::new();
    for (key, evictions) in workloads {
        let ready = ready.get(&key).copied().unwrap_or_default();
        let is_assumed = evictions.iter().any(|one| one.is_assumed);
        let will = if is_assumed { "may" } else { "will" };
        let mut finding = workload_finding(cluster, &key.1, ready.max(evictions.len()), &evictions, will);
        if matches!(finding.check, Check::SingleReplica | Check::AllReplicas)
            && let Some(webhook) = evictions
                .first()
                .and_then(|one| cluster.webhooks.deciding(one.pod))
        {
            finding = webhooks::finding(&key.1, webhook);
        }
        if matches!(finding.check, Check::SingleReplica | Check::AllReplicas) {
            let last = evictions.iter().rfind(|one| !one.surge_outcome.is_surged());
            finding.remedy =
                last.and_then(|last| remedy(cluster, last, finding.check == Check::SingleReplica));
            if let Some(LastingLoss::Refused(why)) = last.and_then(|last| last.lasting_loss.as_ref()) {
                finding = finding
                    .because(format!("no replacement pod can be created: {why}"))
                    .with_remedy(ADMIT);
            } else {
                finding.surge_change = last.and_then(|last| surge_change(&last.surge_outcome));
            }
        }
        if is_assumed {
            let (message, mode) = (&finding.message, facts.settings.surge);
            finding.message = format!("{message} This assumes that the controller runs with --surge={mode}.");
            finding.cause = format!("{}, assuming --surge={mode}", finding.cause);
        }
        findings.extend(evictions.iter().map(|one| (one.pod, finding.clone())));
    }
    findings
}

const OPEN_PDB: &str = "Give the PDB maxUnavailable: 1, remove any minAvailable, and accept downtime.";
const NO_ROOM: &str = "there is no room for a replacement";
const MAKE_ROOM: &str = "Make room for a replacement pod, on another node and in the namespace's quota. If your upgrade adds a node, \
    run check with --spare-nodes 1.";

const fn surge_change(outcome: &SurgeOutcome) -> Option<SurgeChange> {
    match outcome {
        SurgeOutcome::Skipped(NoSurgeReason::NotAnnotated(_)) => Some(SurgeChange::OnlyOptIn),
        SurgeOutcome::Skipped(NoSurgeReason::NoSurge(_)) | SurgeOutcome::Paced(None) => {
            Some(SurgeChange::MaxSurge)
        }
        SurgeOutcome::Skipped(NoSurgeReason::Recreate) => Some(SurgeChange::RollingUpdate),
        SurgeOutcome::Skipped(NoSurgeReason::SecondWriter(_) | NoSurgeReason::Coordinator(_)) => {
            Some(SurgeChange::LiftGuards)
        }
        SurgeOutcome::Skipped(NoSurgeReason::Off | NoSurgeReason::RolloutsOff) => Some(SurgeChange::TurnOn),
        _ => None,
    }
}

fn no_second_writer(volume: &str) -> String {
    format!("no replacement starts first, since two pods would write to the volume named {volume}")
}

/// Adds a reason, and usually advice, to the finding about a blocking PDB that a surge would satisfy. Does nothing unless the
/// workload has not opted in, the replacement lacks room, or a second instance could do harm.
pub(crate) fn with_surge_advice(
    cluster: &IndexedCluster<'_>,
    pod: &Pod,
    surge_outcome: &SurgeOutcome,
    mut finding: Finding,
) -> Finding {
    if let Some(why) = cluster.limits.refusal(pod) {
        finding.cause = format!(
            "{}, and no replacement pod can be created: {why}",
            finding.summary()
        );
        return finding.with_remedy(ADMIT);
    }
    let (skip, cause, remedy) = match surge_outcome {
        SurgeOutcome::Aborted(_) | SurgeOutcome::TimesOut(..) => {
            finding.cause = format!("{}, and {NO_ROOM}", finding.summary());
            return finding.with_remedy(MAKE_ROOM);
        }
        SurgeOutcome::Skipped(skip @ NoSurgeReason::SecondWriter(volume)) => {
            (skip, no_second_writer(volume), Some(OPEN_PDB))
        }
        SurgeOutcome::Skipped(skip @ NoSurgeReason::Coordinator(_)) => {
            (skip, skip.to_string(), Some(OPEN_PDB))
        }
        SurgeOutcome::Skipped(skip @ NoSurgeReason::NotAnnotated(_)) => (skip, skip.to_string(), None),
        _ => return finding,
    };
    finding.cause = format!("{}, and {cause}", finding.summary());
    finding.message = format!("{} No replacement starts first: {skip}.", finding.message);
    finding.surge_change = surge_change(surge_outcome);
    // A PDB that blocks for another reason may have `maxUnavailable: 1` already.
    if finding.check == Check::BudgetNever
        && workloads::custom_ancestor(&pod.metadata, &cluster.facts.workloads).is_none()
    {
        finding.remedy = remedy.or(finding.remedy);
    }
    finding
}

/// The cause of a finding: `state`, followed by why the pod of `last` gets no surge, if a reason is known.
fn cause(state: &str, last: &SimulatedEviction<'_>) -> String {
    let kind = pods::workload(&last.pod.metadata).map(|(kind, _)| kind);
    let why = match (&last.surge_outcome, kind) {
        (SurgeOutcome::Skipped(NoSurgeReason::Recreate), _) => {
            "the strategy Recreate forbids an extra pod".to_owned()
        }
        (SurgeOutcome::Skipped(NoSurgeReason::NoSurge(_)), _) => {
            "maxSurge: 0 forbids an extra pod".to_owned()
        }
        (SurgeOutcome::Skipped(NoSurgeReason::ExclusiveClaim(_)), _) => {
            "an extra pod cannot share the ReadWriteOnce volume".to_owned()
        }
        (SurgeOutcome::Skipped(NoSurgeReason::SecondWriter(volume)), _) => no_second_writer(volume),
        (SurgeOutcome::Skipped(NoSurgeReason::BudgetNeverAllows(_)), _) => {
            "the PDB never allows a disruption".to_owned()
        }
        (SurgeOutcome::Skipped(NoSurgeReason::NoNode), _) => "no other node can run a replacement".to_owned(),
        (SurgeOutcome::Skipped(skip), _) => skip.to_string(),
        (SurgeOutcome::Aborted(_) | SurgeOutcome::TimesOut(..), _) => NO_ROOM.to_owned(),
        (_, Some("StatefulSet")) => {
            return format!("{state}, and a StatefulSet cannot start a replacement first");
        }
        (SurgeOutcome::None(why), _) => why.clone(),
        _ => return state.to_owned(),
    };
    format!("{state}, and {why}")
}

/// Advice on how to keep a workload up without an opt-in. `last` is the workload's last eviction without a surge, and `is_alone`
/// says whether that pod is the only ready replica.
fn remedy(
    cluster: &IndexedCluster<'_>,
    last: &SimulatedEviction<'_>,
    is_alone: bool,
) -> Option<&'static str> {
    let is_set = pods::workload(&last.pod.metadata).is_some_and(|(kind, _)| kind == "StatefulSet");
    let has_exclusive_claim = claims(last.pod).any(|(namespace, name)| {
        cluster
            .exclusive_claims
            .contains(&(namespace.as_str(), name.as_str()))
    });
    let lets_one_go = |budget: &PodDisruptionBudget| {
        budget
            .spec
            .iter()
            .any(|spec| spec.max_unavailable == Some(IntOrString::Int(1)))
    };
    let has_more_replicas = cluster
        .facts
        .workloads
        .of(last.pod)
        .is_some_and(|one| one.replicas > 1);
    Some(match &last.surge_outcome {
        SurgeOutcome::WithoutDrydock | SurgeOutcome::Skipped(NoSurgeReason::BudgetNeverAllows(_)) => {
            return None;
        }
        SurgeOutcome::Skipped(NoSurgeReason::NoNode)
        | SurgeOutcome::Aborted(_)
        | SurgeOutcome::TimesOut(..) => MAKE_ROOM,
        _ if is_alone && has_more_replicas => {
            "Wait for the other replicas, or repair them, before you drain."
        }
        _ if workloads::custom_ancestor(&last.pod.metadata, &cluster.facts.workloads).is_some() => {
            "If the application supports two replicas, configure its operator to run two, with a PDB."
        }
        SurgeOutcome::Skipped(NoSurgeReason::Coordinator(_) | NoSurgeReason::SecondWriter(_)) => {
            "Accept the downtime."
        }
        SurgeOutcome::Skipped(NoSurgeReason::Recreate | NoSurgeReason::ExclusiveClaim(_))
            if has_exclusive_claim =>
        {
            "Accept the downtime: only one node at a time can mount the volume."
        }
        SurgeOutcome::Skipped(NoSurgeReason::Pinned) => "Let the workload's pods run on other nodes too.",
        // Do not advise a second PDB: the eviction API rejects a pod that has two. See
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>.
        _ if !is_alone && last.budget.is_some_and(lets_one_go) => return None,
        _ if !is_alone && last.budget.is_some() => {
            "Give the PDB maxUnavailable: 1, and remove any minAvailable."
        }
        _ if !is_alone => "Add a PDB with maxUnavailable: 1.",
        _ if is_set => "Run two replicas with a PDB, if the application supports that.",
        _ => return None,
    })
}

/// The limit and the name of the hook that keeps some replicas running. `None` unless all `ready` replicas are evicted without a
/// surge, under the same hook, and that hook's limit is below `ready`.
fn hook_limit<'a>(evictions: &[&SimulatedEviction<'a>], ready: usize) -> Option<(usize, &'a str)> {
    let (limit, hook) = evictions.first()?.group_limit()?;
    let is_paced = |one: &&SimulatedEviction<'a>| {
        !one.surge_outcome.is_surged() && one.group_limit() == Some((limit, hook))
    };
    let are_all_paced = evictions.len() == ready && evictions.iter().all(is_paced);
    (are_all_paced && limit < ready).then_some((limit, hook))
}

/// The sentence, with a leading space, that says why these pods of a workload get no surge. It may be empty.
fn why_not_surged(unsurged: &[&&SimulatedEviction<'_>], are_all: bool) -> String {
    // Say nothing if a pod waits for a replacement that cannot start: that pod has a finding of its own, which gives the reason.
    let waits = unsurged.iter().any(|one| {
        matches!(
            one.surge_outcome,
            SurgeOutcome::Aborted(_) | SurgeOutcome::TimesOut(..)
        )
    });
    let subject = if are_all {
        "No replacement starts first"
    } else {
        "Not every replacement starts first"
    };
    match unsurged.last().filter(|_| !waits).map(|last| &last.surge_outcome) {
        Some(SurgeOutcome::Skipped(why)) => format!(" {subject}: {why}."),
        Some(SurgeOutcome::None(why)) => format!(" {subject}: {why}."),
        Some(SurgeOutcome::Paced(Some(why))) => format!(" {subject}: {why}."),
        _ => String::new(),
    }
}

/// Whether the pod's PDB protects its workload, which has `ready` ready replicas. It does if an operator decides when to relax it,
/// if it keeps at least one of several ready pods running, or if it keeps the last ready replica until another one has started.
///
/// If an operator runs several workloads as one application, all their ready pods count. Having a PDB is not enough: one that also
/// covers other applications, or only the leader, may allow the eviction of every replica.
fn protects(
    cluster: &IndexedCluster<'_>,
    one: &SimulatedEviction<'_>,
    budget: &PodDisruptionBudget,
    ready: usize,
) -> bool {
    let members = ready.max(cluster.applications.ready(one.pod, budget));
    let is_limiting = members > 1 && allowed(budget) < members && !budgets::requires_no_pod(budget);
    let expected = budget.status.as_ref().and_then(|status| status.expected_pods);
    let awaits_sibling = !one.is_blocked_by_budget
        && matches!(
            budgets::verdict(budget),
            PdbVerdict::Exhausted { wanted: 1.., .. }
        )
        && cluster
            .facts
            .workloads
            .of(one.pod)
            .is_some_and(|workload| expected == Some(workload.replicas));
    one.is_up_to_operator || is_limiting || awaits_sibling
}

fn workload_finding<'a>(
    cluster: &IndexedCluster<'_>,
    name: &str,
    ready: usize,
    evictions: &[&SimulatedEviction<'a>],
    will: &str,
) -> Finding {
    let unsurged: Vec<_> = evictions
        .iter()
        .filter(|one| !one.surge_outcome.is_surged())
        .collect();
    let Some(last) = unsurged.last() else {
        let message = if evictions
            .iter()
            .all(|one| one.surge_outcome == SurgeOutcome::Raised)
        {
            format!("{name} is scaled up through its HPA: each pod is evicted once an extra pod is ready.")
        } else {
            format!(
                "{name} gets replacements first (a surge): each pod is evicted once its replacement is available."
            )
        };
        return Notes
            .finding(Check::Surged, message)
            .because("each replacement starts before the old pod is evicted");
    };
    let why = why_not_surged(&unsurged, unsurged.len() == evictions.len());
    let workload = cluster.facts.workloads.of(last.pod);
    let protecting_pdb =
        |one: &&&SimulatedEviction<'a>| one.budget.filter(|budget| protects(cluster, one, budget, ready));
    if let Some(budget) = unsurged.iter().find_map(protecting_pdb) {
        let message = format!(
            "{name} is protected by the PDB {}.{why}",
            truncated(budgets::name(budget))
        );
        Notes
            .finding(Check::Protected, message)
            .because("a PDB keeps some of the pods running")
    } else if ready == 1 {
        let has_more = workload.is_some_and(|workload| workload.replicas > 1);
        let state = if has_more {
            "only one replica is ready"
        } else {
            "the workload has one replica"
        };
        let message = if last.is_blocked_by_budget {
            format!(
                "{name} stays up while its PDB blocks the drain, but would be down if its only ready replica were evicted.{why}"
            )
        } else {
            format!("{name} {will} be down when its only ready replica is evicted.{why}")
        };
        Warns
            .finding(Check::SingleReplica, message)
            .because(cause(state, last))
    } else if matches!(last.surge_outcome, SurgeOutcome::Paced(_))
        && last.surge_outcome.awaits_replacement(workload)
    {
        let message = format!("The pods of {name} are evicted in batches, as maxUnavailable allows.{why}");
        Notes
            .finding(Check::Paced, message)
            .because("the pods are evicted in batches, as maxUnavailable allows")
    } else if let Some((limit, hook)) = hook_limit(evictions, ready) {
        let message =
            format!("EvictionHook {hook} lets the pods of {name} be evicted {limit} at a time.{why}");
        Notes
            .finding(Check::Paced, message)
            .because("an EvictionHook limits how many pods are evicted at a time")
    } else if unsurged.len() == ready && !matches!(last.surge_outcome, SurgeOutcome::Aborted(_)) {
        let message = format!(
            "{name} {will} be down: all {ready} ready replicas are evicted, and no PDB prevents that.{why}"
        );
        Warns
            .finding(Check::AllReplicas, message)
            .because(cause("all replicas are evicted together", last))
    } else {
        // Count at least one replica as kept: after an aborted surge, the last replica waits until another one is available.
        let kept = (ready - unsurged.len()).max(1);
        let message = format!("{name} keeps {kept} of {ready} ready replicas.{why}");
        Notes
            .finding(Check::FewerReplicas, message)
            .because("some of the replicas keep running")
    }
}
