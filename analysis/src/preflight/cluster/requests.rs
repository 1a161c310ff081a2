//! Findings about a pod's EvictionRequest ("request"): problems with its interceptors, which act on the request before the pod is
//! evicted, and whatever blocks a request that exists already.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use drydock_client::evictionrequest::{BLOCKED, EvictionRequest, INTERCEPTOR_SILENT};
use drydock_client::reason::Reason;
use drydock_drain::interceptors::{DeclaredInterceptors, HeartbeatPolicy, heartbeat_policies};
use drydock_drain::maintenance::agent;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge;
use drydock_drain::text::shell;
use drydock_drain::text::times::ago;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::activity::{InterceptorActivity, interceptor_activity};
use crate::checks::Check;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Notes, Warns};
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::scope::SimulatedDrain;

const RULES: &str = "kubectl get evictioninterceptors";

pub(crate) struct RequestIndex<'a> {
    facts: &'a ClusterFacts,
    /// The unfinished requests, by the UID of their pod.
    open: BTreeMap<&'a str, &'a EvictionRequest>,
    /// The cached finding about whether an interceptor runs, by the interceptor's name.
    activity: RefCell<BTreeMap<String, Option<Finding>>>,
    policies: HashMap<String, HeartbeatPolicy>,
    now: Timestamp,
}

impl<'a> RequestIndex<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts, now: Timestamp) -> Self {
        let open = facts.requests.iter().filter(|one| !one.is_finished());
        let open = open
            .filter_map(|one| Some((one.metadata.name.as_deref()?, one)))
            .collect();
        Self {
            facts,
            open,
            activity: RefCell::default(),
            policies: heartbeat_policies(&facts.rules),
            now,
        }
    }

    /// The finding for a pod that a surge has detached from its ReplicaSet to start a replacement, if nothing seems to continue
    /// that surge: the controller is down, or no unfinished request is known for the pod. None is known if the requests were not
    /// read.
    pub(crate) fn left_detached(&self, pod: &Pod) -> Option<Finding> {
        let is_continued =
            self.facts.controller_down.is_none() && self.open.contains_key(pod_fields::uid(pod));
        let is_detached =
            surge::has_detachment_metadata(&pod.metadata) && pod.metadata.deletion_timestamp.is_none();
        (is_detached && !is_continued).then(|| {
            let message = "A surge has detached the pod from its ReplicaSet, and may have stopped. Until Drydock's controller \
                continues the surge, no update of the Deployment replaces this pod. Release the node only if the \
                controller does not return: that reattaches the pod, and also takes the node out of its maintenance.";
            Warns
                .finding(Check::Detached, message)
                .because("a surge has left a pod detached from its ReplicaSet")
                .with_command(format!("kubectl drydock release {} --force", shell::quoted(pod_fields::node(pod))))
        })
    }

    pub(crate) fn check(
        &self,
        drain: &SimulatedDrain<'_>,
        pod: &Pod,
        declared: &DeclaredInterceptors,
    ) -> Vec<Finding> {
        let skips_after = drain.skips_after(pod, declared);
        let (waits, is_skipped) = (skips_after != Some(0), skips_after.is_some());
        let mut findings = Vec::from_iter(self.blocked(drain, pod, is_skipped));
        for fault in &declared.warnings {
            findings.push(Warns.finding(
                Check::InterceptorSkipped,
                format!("An interceptor declaration is invalid: {fault}"),
            ));
        }
        for fault in declared.unreadable.iter().filter(|_| waits) {
            let message = format!(
                "The eviction waits until you correct an annotation, for at most one heartbeat deadline (20 minutes by default): {fault}"
            );
            findings.push(Warns.finding(Check::InterceptorAnnotation, message));
        }
        let until_skipped = if is_skipped { Warns } else { Blocks };
        if let Some(excess) = &declared.excess {
            findings.push(until_skipped.finding(
                Check::TooManyInterceptors,
                format!("The pod's eviction request will be canceled, since {excess}."),
            ));
        }
        if let Some(why) = &declared.unknown_rule {
            findings.push(
                until_skipped
                    .finding(Check::InterceptorRule, why)
                    .with_command(RULES.to_owned()),
            );
        }
        // Skip the activity check for the node agent's interceptor: a static pod gets here only if its node's agent is ready.
        let is_agent = |name: &str| name == agent::INTERCEPTOR.name && pods::is_static(&pod.metadata);
        for interceptor in declared
            .interceptors
            .iter()
            .filter(|one| waits && !is_agent(&one.name))
        {
            let policy = self.policies.get(&interceptor.name);
            if policy.is_some_and(|policy| policy.blocks) && !is_skipped {
                findings.push(self.fails_closed(pod, &interceptor.name));
                continue;
            }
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

    /// The finding for an interceptor under `onFailure: Block`. It blocks if the pod's request is already waiting for it in vain.
    fn fails_closed(&self, pod: &Pod, name: &str) -> Finding {
        let status = self
            .open
            .get(pod_fields::uid(pod))
            .and_then(|request| request.status.as_ref());
        let is_silent = status.is_some_and(|status| {
            let mut conditions = status.conditions.iter();
            status.active_interceptors.iter().any(|active| active == name)
                && conditions.any(|one| {
                    one.type_ == BLOCKED && one.status == "True" && one.reason == INTERCEPTOR_SILENT
                })
        });
        let (severity, state) = if is_silent {
            (Blocks, "It sends no heartbeat.")
        } else {
            (Warns, "Make sure that it runs.")
        };
        let message = format!(
            "The EvictionInterceptor of {name} has onFailure: Block, so the pod stays for as long as that program is down. {state}"
        );
        severity
            .finding(Check::InterceptorFailsClosed, message)
            .because(format!("the pod stays while the interceptor {name} is down"))
            .outlasting_deadline(true)
            .with_command(RULES.to_owned())
    }

    /// The finding for a pod whose existing request is blocked, for a reason that the simulation may miss, such as a webhook's
    /// rejection. `is_skipped` says whether the drain eventually skips the pod's interceptors.
    fn blocked(&self, drain: &SimulatedDrain<'_>, pod: &Pod, is_skipped: bool) -> Option<Finding> {
        use Reason as R;
        let request = self.open.get(pod_fields::uid(pod))?;
        let status = request.status.as_ref()?;
        let is_held = status
            .active_interceptors
            .iter()
            .any(|name| request.is_blocking(name));
        let condition = status
            .conditions
            .iter()
            .find(|one| one.type_ == BLOCKED && one.status == "True")?;
        let unless = |is_ended: bool| if is_ended { Warns } else { Blocks };
        let ignores_budgets = drain.escalation().ignore_budgets_after_seconds.is_some();
        let (severity, check) = match Reason::parse(&condition.reason)? {
            R::Webhook => (unless(ignores_budgets), Check::Webhook),
            R::HookFailed => (
                unless(is_skipped || (ignores_budgets && !is_held)),
                Check::HookFailed,
            ),
            R::ClockSkew => (Blocks, Check::ClockSkew),
            R::Restored => (Blocks, Check::Restored),
            R::NotDeleting => (Blocks, Check::NotDeleting),
            R::Throttled => (Warns, Check::Throttled),
            R::EvictionFailed => (Warns, Check::EvictionFailed),
            R::HookSlot => (Warns, Check::HookSlot),
            R::HookJobPending => (Warns, Check::HookJobPending),
            R::ReplacementUnschedulable => (Warns, Check::ReplacementUnschedulable),
            R::ReplacementNotReady => (Warns, Check::ReplacementNotReady),
            // The following reasons get no finding here. Either the simulation usually predicts them by itself, or they never
            // appear on an EvictionRequest.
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
            | R::WriteRejected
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
            check,
            format!(
                "The pod's eviction request is blocked already: {}",
                condition.message
            ),
        );
        Some(finding.outlasting_deadline(is_held).with_command(format!(
            "kubectl drydock explain pod/{} -n {}",
            shell::quoted(pod_fields::name(pod)),
            shell::quoted(pod_fields::namespace(pod))
        )))
    }
}

fn activity(name: &str, facts: &ClusterFacts, now: Timestamp) -> Option<Finding> {
    let finding = match interceptor_activity(name, &facts.requests, now) {
        InterceptorActivity::BuiltIn | InterceptorActivity::LastReported(_) => return None,
        InterceptorActivity::Silent(since, requests) => Warns.finding(
            Check::InterceptorSilent,
            format!(
                "The interceptor {name} does not seem to run: in the last {}, it was active for {requests} {} and sent no \
                    heartbeat. Each eviction waits for it until the heartbeat deadline.",
                ago(Some(since), now),
                if requests == 1 { "request" } else { "requests" }
            ),
        ),
        InterceptorActivity::NeverActivated => Notes.finding(
            Check::InterceptorUnknown,
            format!("The interceptor {name} acts first, and has never sent a heartbeat: make sure that its program runs."),
        ),
    };
    Some(finding.with_command(RULES.to_owned()))
}
