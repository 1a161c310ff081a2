//! Evicts pods one after another in a model of the cluster.

use std::collections::BTreeSet;

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR};
use drydock_client::reason::Reason;
use drydock_machinery::placement::{Placement, is_node_ready};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::availability::{Handover, Move};
use super::disruptions::Disruptions;
use super::facts::{Facts, FoundPod};
use super::report::Finding;
use super::report::Severity::{Blocks, Notes, Warns};
use super::requests::Requests;
use super::room::{NoRoom, Room};
use super::{losses, resources, termination};
use crate::interceptors::Declared;
use crate::pods::{self, ComesBack};
use crate::surge::{self, Method, Mode, PodFacts, Skip};
use crate::{budgets, pod_fields, shell};

/// How the eviction of a pod ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Gone,
    /// The drain goes on without it.
    Stays,
    BlockedByBudget,
    Blocked,
}

pub(super) struct Simulation<'a> {
    facts: &'a Facts,
    placement: &'a Placement<'a>,
    room: Room<'a>,
    disruptions: Disruptions<'a>,
    requests: Requests<'a>,
    /// Namespace and name of the claims that only one node can mount.
    exclusive: BTreeSet<(&'a str, &'a str)>,
    pub(super) moves: Vec<Move<'a>>,
    now: Timestamp,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(facts: &'a Facts, placement: &'a Placement<'a>, now: Timestamp) -> Self {
        let exclusive = facts.claims.iter().filter(|one| surge::is_exclusive(one));
        Self {
            facts,
            placement,
            room: Room::new(placement, &facts.all_pods),
            disruptions: Disruptions::new(facts, now),
            requests: Requests::new(facts, now),
            exclusive: exclusive
                .filter_map(|one| {
                    one.metadata
                        .namespace
                        .as_deref()
                        .zip(one.metadata.name.as_deref())
                })
                .collect(),
            moves: Vec::new(),
            now,
        }
    }

    pub(super) fn evict(&mut self, found: &'a FoundPod, declared: &Declared) -> (End, Vec<Finding>) {
        let (facts, pod) = (self.facts, &found.pod);
        let mut findings = Vec::from_iter(termination::check(
            facts,
            pod,
            self.placement.node_of(pod),
            self.now,
        ));
        let unless_blocked = |findings: &[Finding], end| {
            if findings.iter().any(|one| one.severity == Blocks) {
                End::Blocked
            } else {
                end
            }
        };
        let is_doomed = facts
            .namespace(pod)
            .is_some_and(|one| one.metadata.deletion_timestamp.is_some());
        if is_doomed {
            findings.push(Notes.finding(
                Reason::NamespaceTerminating.as_str(),
                "The pod is deleted with its namespace, whatever protects it.",
            ));
        }
        if is_doomed || pod.metadata.deletion_timestamp.is_some() {
            return (unless_blocked(&findings, End::Gone), findings);
        }
        findings.extend(self.requests.check(pod, declared));
        if pods::is_static(&pod.metadata) {
            findings.push(Notes.finding(
                "StaticPodStopped",
                "The node agent stops these static pods until the maintenance is complete. No PDB protects them.",
            ));
            return (unless_blocked(&findings, End::Gone), findings);
        }
        let handover = self.handover(found, declared);
        let by_budget = self.budget(pod, declared, handover == Handover::Surged);
        let end = match by_budget.as_ref().map(|one| one.severity) {
            Some(Notes) => return (End::Stays, Vec::from_iter(by_budget)),
            Some(Blocks) => End::BlockedByBudget,
            Some(Warns) | None => End::Gone,
        };
        let replacement = self.replace(pod, end == End::Gone);
        // The advice for applications does not fit own pods, which have their finding.
        if !facts.is_own(pod) {
            findings.extend(replacement);
            findings.extend(losses::check(found, self.placement.volumes));
            if let Handover::TimesOut(why) = &handover {
                findings.push(Warns.finding(
                    Reason::ReplacementUnschedulable.as_str(),
                    format!("The eviction waits for the surge timeout: {why}."),
                ));
            }
            let is_ignored = facts
                .escalation()
                .ignore_budgets_after_seconds
                .is_some_and(|after| after == 0 || by_budget.is_some());
            let budget = self.disruptions.of(pod).pop().filter(|_| !is_ignored);
            self.moves.push(Move {
                pod,
                handover,
                budget,
            });
        }
        let end = unless_blocked(&findings, end);
        findings.extend(by_budget);
        (end, findings)
    }

    fn budget(&self, pod: &Pod, declared: &Declared, is_surged: bool) -> Option<Finding> {
        let mut finding = self.disruptions.check(pod, is_surged)?;
        if let Some(seconds) = self.facts.escalation().ignore_budgets_after_seconds {
            return Some(
                Warns
                    .finding(
                        "BudgetIgnored",
                        format!(
                            "A PDB rejects the eviction. The pod is deleted in spite of it {}.",
                            when(seconds)
                        ),
                    )
                    .with_command(finding.command),
            );
        }
        let skip = self.facts.escalation().skip_interceptors_after_seconds;
        if skip != Some(0)
            && let Some(own) = declared
                .interceptors
                .iter()
                .find(|one| pods::is_own_interceptor(&one.name))
        {
            let limit = skip.map(|seconds| format!(", but is skipped {}", when(seconds)));
            finding.message = format!(
                "{} Its interceptor {} may change that{}.",
                finding.message,
                own.name,
                limit.unwrap_or_default()
            );
        }
        Some(finding)
    }

    /// Looks for room for the replacement, and takes it if the pod is evicted.
    fn replace(&mut self, pod: &'a Pod, is_evicted: bool) -> Option<Finding> {
        let workload = pod_fields::workload(pod).filter(|_| !pods::is_daemon_set_pod(&pod.metadata));
        let room = workload.as_ref().map(|_| self.room.find(pod, false));
        let comes_back = pod_fields::comes_back(pod).filter(|_| workload.is_some());
        match &room {
            Some(Ok(node)) if is_evicted => self.room.put(pod, node),
            _ if is_evicted && comes_back.is_none() => self.disruptions.lose(pod),
            _ => {}
        }
        let workload = workload?;
        Some(match (comes_back, room?) {
            (None, Ok(_)) => return None,
            (Some(why @ ComesBack::NamesNode), _) | (Some(why), Err(_)) => Blocks.finding(
                Reason::ComesBack.as_str(),
                format!("{workload} recreates the pod on the cordoned node: {why}."),
            ),
            (Some(why), Ok(_)) => Warns.finding(
                "ToleratesEverything",
                format!("The scheduler may put {workload} back on the cordoned node: {why}."),
            ),
            (None, Err(cause)) => {
                let message = format!("A replacement for {workload} stays Pending: {cause}.");
                match cause {
                    NoRoom::Volume(claim) => Warns.finding("PinnedVolume", message).with_command(format!(
                        "kubectl describe {}",
                        shell::object("pvc", &claim, pod_fields::namespace(pod))
                    )),
                    _ => Warns.finding("NoRoom", message),
                }
            }
        })
    }

    fn handover(&self, found: &FoundPod, declared: &Declared) -> Handover {
        let (facts, pod) = (self.facts, &found.pod);
        let has = |name: &str| declared.interceptors.iter().any(|one| one.name == name);
        let none = |why: &str| Handover::None(why.to_owned());
        if facts.escalation().skip_interceptors_after_seconds == Some(0) {
            return none(match pods::workload(&pod.metadata) {
                Some(("Deployment", _)) => "the drain skips interceptors",
                _ => "only Deployments are",
            });
        }
        let deployment = facts.workloads.of(pod).and_then(|one| one.deployment.as_ref());
        let method = match (
            deployment.zip(facts.consent(found)),
            pods::workload(&pod.metadata),
        ) {
            (None, Some(("StatefulSet", _))) if has(STATEFUL_SET_INTERCEPTOR) && facts.surge != Mode::Off => {
                Ok(Method::Paced)
            }
            (None, Some(("Deployment", _))) => {
                return none("its Deployment could not be read, so this is an assumption");
            }
            (None, _) => return none("only Deployments are"),
            (Some((_, Err(skip))), _) => Err(skip),
            _ if !has(DEPLOYMENT_INTERCEPTOR) => Err(Skip::OtherController),
            (Some((deployment, Ok(consent))), _) => {
                let mut claims = deployment.claims.iter().map(String::as_str);
                let pod = PodFacts {
                    is_ready: pod_fields::is_ready(pod),
                    is_terminating: false,
                    is_node_ready: self.placement.node_of(pod).is_none_or(is_node_ready),
                    has_schedulable_node: self.room.has_schedulable_node(pod, &deployment.constraints),
                    exclusive_claim: claims
                        .find(|claim| self.exclusive.contains(&(pod_fields::namespace(pod), *claim))),
                    closed_budget: self
                        .disruptions
                        .of(pod)
                        .into_iter()
                        .find(|one| surge::never_allows(one))
                        .map(budgets::name),
                };
                surge::method(consent, deployment, &pod)
            }
        };
        match method.map(|method| (method, self.room.find(pod, method == Method::Surge))) {
            Err(skip) => Handover::None(skip.to_string()),
            Ok((_, Err(cause))) => Handover::TimesOut(cause.to_string()),
            Ok((Method::Paced, _)) => Handover::Paced,
            Ok((Method::Surge, _)) => {
                match facts.quotas.iter().find(|quota| resources::exceeds(quota, pod)) {
                    Some(quota) => Handover::TimesOut(format!(
                        "the quota {} allows no extra pod",
                        quota.metadata.name.as_deref().unwrap_or_default()
                    )),
                    None => Handover::Surged,
                }
            }
        }
    }
}

/// When a step of the escalation applies. The drain may be running already.
fn when(seconds: i32) -> String {
    if seconds == 0 {
        return "at once".to_owned();
    }
    format!("{seconds} s after the drain's start (at once if that has passed)")
}
