//! Warns if admission would deny a new pod of one of Drydock's own workloads. A policy that was added after the installation does
//! not affect the running pods, but a pod that a drain evicts then never comes back.

use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::phrases;

use super::broken_webhooks::{FAILED_CALL, REPAIR_WEBHOOK, SPEED_UP_WEBHOOKS};
use super::rehearsal::{CHECK, DryRunOutcome, OwnPodAttempt};
use super::{ETCD, Facts, Finding, Fix, INSTALLER, SERVER};

pub(crate) const NODE_AGENT: &str = "drydock-node-agent";

/// The section of the chart's values for the component with this label `app.kubernetes.io/name`. `None` if the label names no
/// component of Drydock.
pub(crate) fn values_section(component: &str) -> Option<&'static str> {
    Some(match component {
        SERVER => "apiserver",
        CONTROLLER => "controller",
        INSTALLER => "installer",
        ETCD => "etcd",
        NODE_AGENT => "nodeAgent",
        _ => return None,
    })
}

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let attempts = facts.rehearsal.iter().flat_map(|rehearsal| &rehearsal.own_pods);
    attempts.filter_map(warning).collect()
}

fn warning(attempt: &OwnPodAttempt) -> Option<Finding> {
    let OwnPodAttempt {
        workload,
        namespace,
        component,
        outcome: DryRunOutcome::Denied(cause),
    } = attempt
    else {
        return None;
    };
    let section = values_section(component)?;
    let (image, priority) = match component.as_str() {
        ETCD => ("etcd.image", "priorityClassName"),
        NODE_AGENT => ("image.registry", "nodeAgent.priorityClassName"),
        _ => ("image.registry", "priorityClassName"),
    };
    let comply = format!(
        "Before you drain, exempt the namespace {namespace} from the rule that the cause names, or make the pod comply. \
         Helm: {section}.resources (for a CPU limit, {section}.resources.limits.cpu), {section}.podLabels, \
         {section}.podAnnotations, {image} and {priority}."
    );
    // A drain leaves the pods of a DaemonSet alone.
    let is_evicted = component != NODE_AGENT;
    let effect = if is_evicted {
        "a pod that a drain evicts does not come back"
    } else {
        "a new node gets no agent"
    };
    let finding = CHECK.warning(
        format!("Drydock's own {workload} cannot create a pod, so {effect}. Cause: {cause}"),
        Fix::advice(if cause.starts_with(FAILED_CALL) {
            REPAIR_WEBHOOK
        } else if phrases::is_slow_admission(cause) {
            SPEED_UP_WEBHOOKS
        } else {
            &comply
        }),
    );
    Some(finding.leaves_unprotected(is_evicted))
}
