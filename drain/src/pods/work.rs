//! Whether any container of a pod is doing work. If none is, the pod's do-not-evict annotation or label, such as
//! `karpenter.sh/do-not-disrupt`, has no work to protect.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ContainerState;

use crate::pods::busy::DoNotEvict;

/// How long a starting pod keeps its do-not-evict protection. The time is generous, because an image can take long to pull, and
/// an eviction would lose the work that init containers have done.
const START_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// What the containers of a pod do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ContainerActivity {
    /// A container is running. Also the fallback if the pod's status shows neither `Starting` nor `Stuck`.
    #[default]
    Running,
    /// The pod is Pending, and no container is running or stuck. The kubelet is about to start a container.
    Starting {
        /// When an init container most recently ended; `None` if none has ended.
        since: Option<Timestamp>,
    },
    /// No regular container is running, and a container cannot be started or waits in `CrashLoopBackOff`.
    Stuck,
}

impl ContainerActivity {
    /// Derives the state from a pod's phase, and from the states of its init containers and its other containers, each in order.
    pub fn of(phase: Option<&str>, init: &[&ContainerState], main: &[&ContainerState]) -> Self {
        if main.iter().any(|state| is_running(state)) {
            return Self::Running;
        }
        if main.iter().any(|state| is_stuck(state)) {
            return Self::Stuck;
        }
        // Look at the last init container that is running or stuck. They start in order, so an earlier one that still runs or
        // restarts is a sidecar.
        match init.iter().rfind(|state| is_running(state) || is_stuck(state)) {
            Some(state) if is_stuck(state) => Self::Stuck,
            None if phase == Some("Pending") => {
                let ends = init
                    .iter()
                    .filter_map(|state| state.terminated.as_ref()?.finished_at.as_ref());
                Self::Starting {
                    since: ends.map(|time| time.0).max(),
                }
            }
            _ => Self::Running,
        }
    }

    /// Limits a pod's do-not-evict protection: a starting pod stays protected only until a timeout, and a stuck pod is not
    /// protected. `started` is when the kubelet accepted the pod, or else when the pod was created.
    pub fn limit(self, do_not_evict: DoNotEvict, started: Option<Timestamp>) -> Option<DoNotEvict> {
        match self {
            Self::Running => Some(do_not_evict),
            Self::Starting { since } => {
                let timeout = since
                    .or(started)
                    .and_then(|since| since.checked_add(START_TIMEOUT).ok());
                let until = do_not_evict.until.into_iter().chain(timeout).min();
                Some(DoNotEvict {
                    until,
                    ..do_not_evict
                })
            }
            Self::Stuck => None,
        }
    }
}

const fn is_running(state: &ContainerState) -> bool {
    state.running.is_some()
}

fn is_stuck(state: &ContainerState) -> bool {
    stuck_reason(state).is_some()
}

/// Whether a container has vanished without a recorded exit, as in a reboot. containerd reports that as `Unknown`, and the
/// kubelet as `ContainerStatusUnknown`.
pub fn is_lost(state: &ContainerState) -> bool {
    let reason = state.terminated.as_ref().and_then(|end| end.reason.as_deref());
    matches!(reason, Some("Unknown" | "ContainerStatusUnknown"))
}

/// Why a container cannot start, such as `ImagePullBackOff`.
///
/// The kubelet has three reasons for an ordinary wait, and otherwise reports the error of the container's last start. See
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/kubelet/kubelet_pods.go>.
pub fn stuck_reason(state: &ContainerState) -> Option<&str> {
    let reason = state.waiting.as_ref()?.reason.as_deref()?;
    let is_ordinary = matches!(
        reason,
        "" | "ContainerCreating" | "PodInitializing" | "RestartingAllContainers"
    );
    (!is_ordinary).then_some(reason)
}
