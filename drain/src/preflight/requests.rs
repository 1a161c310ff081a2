//! What happens to a pod's request before its eviction: interceptors, and what blocks an existing request.

use std::cell::RefCell;
use std::collections::BTreeMap;

use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_client::reason::Reason;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::activity::{Heard, heard};
use super::facts::Facts;
use super::report::Finding;
use super::report::Severity::{Blocks, Notes, Warns};
use super::scope::Drain;
use crate::interceptors::Declared;
use crate::times::ago;
use crate::{agent, pod_fields, pods};

const RULES: &str = "kubectl get evictioninterceptors";

pub(super) struct Requests<'a> {
    facts: &'a Facts,
    /// The unfinished ones, by the UID of their pod.
    open: BTreeMap<&'a str, &'a EvictionRequest>,
    /// By the name of the interceptor.
    activity: RefCell<BTreeMap<String, Option<Finding>>>,
    now: Timestamp,
}

impl<'a> Requests<'a> {
    pub(super) fn new(facts: &'a Facts, now: Timestamp) -> Self {
        let open = facts.requests.iter().filter(|one| !one.is_finished());
        let open = open
            .filter_map(|one| Some((one.metadata.name.as_deref()?, one)))
            .collect();
        Self {
            facts,
            open,
            activity: RefCell::default(),
            now,
        }
    }

    pub(super) fn check(&self, drain: &Drain<'_>, pod: &Pod, declared: &Declared) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.blocked(drain, pod));
        for fault in &declared.warnings {
            findings.push(Warns.finding(
                "InterceptorSkipped",
                format!("An interceptor declaration is invalid: {fault}"),
            ));
        }
        let waits = drain.escalation().skip_interceptors_after_seconds != Some(0);
        for fault in declared.unreadable.iter().filter(|_| waits) {
            let message = format!(
                "The eviction waits for a correction, for one heartbeat deadline (20 minutes by default) at most: {fault}"
            );
            findings.push(Warns.finding(Reason::InterceptorAnnotation.as_str(), message));
        }
        let is_skipped = drain.escalation().skip_interceptors_after_seconds.is_some();
        let until_skipped = if is_skipped { Warns } else { Blocks };
        if let Some(excess) = &declared.excess {
            findings.push(until_skipped.finding(
                "TooManyInterceptors",
                format!("The pod's request will be canceled, since {excess}."),
            ));
        }
        if let Some(why) = &declared.unknown_rule {
            findings.push(
                until_skipped
                    .finding(Reason::InterceptorRule.as_str(), why)
                    .with_command(RULES.to_owned()),
            );
        }
        // A static pod is checked only if its node agent is ready.
        let is_agent = |name: &str| name == agent::INTERCEPTOR.name && pods::is_static(&pod.metadata);
        for interceptor in declared
            .interceptors
            .iter()
            .filter(|one| waits && !is_agent(&one.name))
        {
            let mut all = self.activity.borrow_mut();
            let known = all.entry(interceptor.name.clone());
            findings.extend(
                known
                    .or_insert_with_key(|name| activity(name, self.facts, self.now))
                    .clone(),
            );
        }
        findings
    }

    /// What only an attempt shows.
    fn blocked(&self, drain: &Drain<'_>, pod: &Pod) -> Option<Finding> {
        use Reason as R;
        let status = self.open.get(pod_fields::uid(pod))?.status.as_ref()?;
        let condition = status
            .conditions
            .iter()
            .find(|one| one.type_ == BLOCKED && one.status == "True")?;
        let reason = Reason::parse(&condition.reason)?;
        let severity = match reason {
            R::Webhook if drain.escalation().ignore_budgets_after_seconds.is_some() => Warns,
            R::HookFailed if drain.escalates() => Warns,
            R::Webhook | R::HookFailed | R::ClockSkew | R::Restored | R::NotDeleting => Blocks,
            R::Throttled
            | R::EvictionFailed
            | R::HookSlot
            | R::HookJobPending
            | R::ReplacementUnschedulable
            | R::ReplacementNotReady => Warns,
            // These follow from the objects and the options, or are no reasons of a request.
            R::Budget
            | R::MultipleBudgets
            | R::BudgetNotObserved
            | R::BudgetNotComputable
            | R::NamespaceTerminating
            | R::Finalizers
            | R::NodeUnreachable
            | R::StuckTerminating
            | R::InterceptorSilent
            | R::InterceptorRule
            | R::InterceptorAnnotation
            | R::StaticPod
            | R::DaemonSetPod
            | R::RequestRefused
            | R::RequestObstructed
            | R::ComesBack
            | R::NoNodeSelected
            | R::OwnPod
            | R::OwnPodWaiting
            | R::Released
            | R::VolumeAttached
            | R::UnmanagedPod
            | R::EmptyDirPod
            | R::PodGroup
            | R::LoadBalancer
            | R::HookJob
            | R::BusyPod
            | R::CancellationForbidden => return None,
        };
        let finding = severity.finding(
            reason.as_str(),
            format!("The pod's request is blocked already: {}", condition.message),
        );
        Some(finding.with_command(format!(
            "kubectl drydock explain pod/{} -n {}",
            pod_fields::name(pod),
            pod_fields::namespace(pod)
        )))
    }
}

fn activity(name: &str, facts: &Facts, now: Timestamp) -> Option<Finding> {
    let finding = match heard(name, &facts.requests, now) {
        Heard::BuiltIn | Heard::Last(_) => return None,
        Heard::Silent(since, requests) => Warns.finding(
            Reason::InterceptorSilent.as_str(),
            format!(
                "{name} does not seem to run: since {} ago it was active for {requests} {} and sent no \
                 heartbeat. Each request waits until the heartbeat deadline.",
                ago(Some(since), now),
                if requests == 1 { "request" } else { "requests" }
            ),
        ),
        Heard::NeverAsked => Notes.finding(
            "InterceptorUnknown",
            format!("{name} comes first, and has never sent a heartbeat: make sure that its program runs."),
        ),
    };
    Some(finding.with_command(RULES.to_owned()))
}
