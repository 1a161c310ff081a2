//! Findings about what keeps an evicted pod in `Terminating`: a node that is not ready, finalizers, or a long grace period.

use drydock_drain::placement::is_node_ready;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::{shell, times};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::checks::Check;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Blocks, Warns};
use crate::preflight::input::scope::SimulatedDrain;
use crate::readiness;

/// A grace period above this many seconds is worth a warning.
const LONG_GRACE: u64 = 600;
/// The Job controller removes this finalizer by itself once it has counted the pod, so the finalizer gets no finding. See
/// `canRemoveFinalizer` in <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/job/job_controller.go>.
const JOB_TRACKING: &str = "batch.kubernetes.io/job-tracking";

/// How long before the newest object of a dump its oldest is taken to have been saved, if the dump has several files.
const SAVING_TIME: SignedDuration = SignedDuration::from_mins(10);

pub(crate) fn check(
    drain: &SimulatedDrain<'_>,
    pod: &Pod,
    node: Option<&Node>,
    now: Timestamp,
    is_saved_gradually: bool,
) -> Option<Finding> {
    let (severity, outlook) = match drain.escalation().ignore_terminating_after_seconds {
        Some(seconds) => (
            Warns,
            format!("The drain stops waiting {seconds} s after the grace period."),
        ),
        None => (Blocks, "The drain waits for the pod to disappear, unless you limit that with --ignore-terminating-after.".to_owned()),
    };
    let grace = drain
        .rules
        .spec
        .grace_period_seconds
        .or(pod.spec.as_ref()?.termination_grace_period_seconds);
    let deleted = times::timestamp(pod.metadata.deletion_timestamp.as_ref());
    // A node that is not ready can delay the pod's removal. The exception is a pod that is not terminating yet and will be
    // deleted with a grace period of 0: kube-apiserver then does not wait for the kubelet.
    if let Some(node) = node.filter(|node| !is_node_ready(node) && (grace != Some(0) || deleted.is_some())) {
        let mut conditions = node
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let finding = if taints.any(|taint| taint.key == "node.kubernetes.io/out-of-service") {
            Warns.finding(
                Check::NodeNotReady,
                "The node is out of service: Kubernetes force-deletes its pods.",
            )
        } else if conditions.any(|one| one.type_ == "Ready" && one.status == "False") {
            Warns.finding(
                Check::NodeNotReady,
                format!("The node is not ready: its kubelet may be unable to stop pods. {outlook}"),
            )
        } else {
            severity.finding(
                Check::NodeUnreachable,
                format!("The node is unreachable: evicted pods stay Terminating. {outlook}"),
            )
        };
        return Some(finding.with_command(format!(
            "kubectl describe node {}",
            shell::quoted(pod_fields::node(pod))
        )));
    }
    let finalizers = pod.metadata.finalizers.iter().flatten().map(String::as_str);
    let finalizers = finalizers
        .filter(|one| *one != JOB_TRACKING)
        .collect::<Vec<_>>()
        .join(", ");
    let is_overdue = readiness::is_stuck_terminating(pod, now)
        && (!is_saved_gradually || deleted.is_some_and(|end| now.duration_since(end) >= SAVING_TIME));
    Some(match (is_overdue, finalizers.is_empty()) {
        (true, true) => severity.finding(
            Check::StuckTerminating,
            format!("The pod is still terminating after its grace period. {outlook}"),
        ),
        (true, false) => severity.finding(
            Check::Finalizers,
            format!("The pod is terminating, and finalizers prevent its removal: {finalizers}. {outlook}"),
        ),
        (false, false) => Warns.finding(
            Check::Finalizers,
            format!("Finalizers can delay the pod's removal after its eviction: {finalizers}."),
        ),
        (false, true) => {
            let grace = u64::try_from(grace?).ok().filter(|grace| *grace > LONG_GRACE)?;
            Warns.finding(
                Check::LongGracePeriod,
                format!("The pod may take {} to terminate.", times::seconds(grace)),
            )
        }
    })
}
