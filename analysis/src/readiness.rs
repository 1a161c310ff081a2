//! Estimates whether a pod that is not ready will become ready by itself, and whether a deleted pod is stuck.

use std::fmt;
use std::time::Duration;

use drydock_drain::pods::{STUCK_TERMINATING_AFTER, pod_fields, work};
use drydock_drain::surge::{StartupTimes, is_start_failure};
use drydock_drain::text::names::sanitized;
use drydock_drain::text::shell;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus, Pod};

/// A pod that is unready for longer is not expected to recover by itself, unless its startup probe allows more.
const STARTUP_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// How long an autoscaler may need to add a node for a new pod that cannot be scheduled.
const NEW_NODE_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
const CRASH_LOOP: &str = "CrashLoopBackOff";

/// A container that keeps crashing, or cannot start. Displays as a clause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ContainerFailure<'a> {
    pub(crate) container: &'a str,
    reason: &'a str,
    /// Whether the container has been restarted and is running now, so that it may yet become ready.
    pub(crate) is_running: bool,
}

impl<'a> ContainerFailure<'a> {
    /// The container's failure, if any.
    ///
    /// A crash loop cycles through waiting, running and terminated, and only the waiting state says `CrashLoopBackOff`. In the
    /// other two states, the restart count and the exit code reveal the loop.
    fn of(status: &'a ContainerStatus) -> Option<Self> {
        let has_crashed = |state: &ContainerState| {
            !work::is_lost(state) && state.terminated.iter().any(|end| end.exit_code != 0)
        };
        let state = status.state.as_ref().filter(|_| !status.ready)?;
        let is_running = state.running.is_some();
        let is_looping = if is_running {
            status.restart_count > 1 && status.last_state.iter().any(has_crashed)
        } else {
            status.restart_count > 0 && has_crashed(state)
        };
        let waiting = work::stuck_reason(state).filter(|reason| is_start_failure(reason));
        Some(Self {
            container: &status.name,
            reason: waiting.or(is_looping.then_some(CRASH_LOOP))?,
            is_running,
        })
    }

    /// The command that shows the cause.
    pub(crate) fn command(&self, pod: &Pod) -> String {
        let [name, namespace, container] =
            [pod_fields::name(pod), pod_fields::namespace(pod), self.container].map(shell::quoted);
        if self.reason == CRASH_LOOP {
            format!("kubectl logs {name} -n {namespace} -c {container} --previous")
        } else {
            format!("kubectl describe pod {name} -n {namespace}")
        }
    }
}

impl fmt::Display for ContainerFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let container = sanitized(self.container);
        match self.reason {
            CRASH_LOOP if self.is_running => {
                write!(f, "the container {container} has crashed, and is not ready")
            }
            CRASH_LOOP => write!(f, "the container {container} keeps crashing"),
            reason => write!(
                f,
                "the container {container} cannot start ({})",
                sanitized(reason)
            ),
        }
    }
}

/// The pod's failing containers, init containers first.
pub(crate) fn failures(pod: &Pod) -> impl Iterator<Item = ContainerFailure<'_>> {
    let lists = pod
        .status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    lists.flatten().flatten().filter_map(ContainerFailure::of)
}

/// The time after which the pod is no longer expected to become ready by itself.
pub(crate) fn stuck_after(pod: &Pod) -> Timestamp {
    if pod_fields::unschedulable(pod).is_some() || failures(pod).any(|one| !one.is_running) {
        return Timestamp::MIN;
    }
    let unready = pod_fields::condition(pod, "Ready").filter(|one| one.status != "True");
    let end = unready.and_then(|one| {
        let allowed = StartupTimes::of(pod, None)
            .probe
            .max(STARTUP_TIMEOUT.unsigned_abs());
        let end = one.last_transition_time.as_ref()?.0.checked_add(allowed);
        // A time at the end of the calendar is made up, and must not keep the pod starting for ever.
        Some(end.unwrap_or(Timestamp::MIN))
    });
    end.unwrap_or(Timestamp::MAX)
}

/// Whether the pod is not ready, and can be expected to become so.
pub(crate) fn is_starting(pod: &Pod, now: Timestamp) -> bool {
    if pod_fields::is_ready(pod) || pod_fields::is_terminal(pod) || pod.metadata.deletion_timestamp.is_some()
    {
        return false;
    }
    if pod_fields::condition(pod, "Ready").is_some() {
        return now <= stuck_after(pod);
    }
    // No kubelet has reported on the pod yet, so judge by its age. A pod with a nominated node gets the full startup time,
    // because it is scheduled once the pods that it preempts are gone.
    let mut created = pod.metadata.creation_timestamp.iter();
    let is_nominated = pod
        .status
        .iter()
        .any(|status| status.nominated_node_name.is_some());
    let allowed = if is_nominated || now <= stuck_after(pod) {
        STARTUP_TIMEOUT
    } else if pod_fields::unschedulable(pod).is_some() {
        NEW_NODE_TIMEOUT
    } else {
        return false;
    };
    created.any(|time| now.duration_since(time.0) <= allowed)
}

/// Whether a deleted pod should be gone by now.
pub(crate) fn is_stuck_terminating(pod: &Pod, now: Timestamp) -> bool {
    let end = pod.metadata.deletion_timestamp.as_ref();
    let overdue = end.and_then(|end| Duration::try_from(now.duration_since(end.0)).ok());
    overdue.is_some_and(|overdue| overdue > STUCK_TERMINATING_AFTER)
}
