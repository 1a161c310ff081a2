//! Whether a Pending pod has ever run. A pod is Pending again while its init containers repeat after a reboot of its node, and
//! still has the data in its emptyDir volumes then.

use k8s_openapi::api::core::v1::{ContainerState, Pod};

use crate::pods::pod_fields;

/// How far a pod has started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PodStart {
    /// The pod is not Pending.
    #[default]
    Started,
    /// The pod is Pending, and none of its containers has ever run, other than init containers.
    Never,
    /// The pod is Pending, but has run before.
    Again,
}

impl PodStart {
    /// `has_run` says whether [`has_run`] is true for a container other than an init container.
    pub const fn new(is_pending: bool, has_run: bool) -> Self {
        match (is_pending, has_run) {
            (false, _) => Self::Started,
            (true, false) => Self::Never,
            (true, true) => Self::Again,
        }
    }

    pub fn of(pod: &Pod) -> Self {
        let lists = pod
            .status
            .iter()
            .flat_map(|status| [&status.container_statuses, &status.ephemeral_container_statuses]);
        let mut containers = lists.flatten().flatten();
        Self::new(
            pod_fields::phase(pod) == "Pending",
            containers.any(|one| has_run([&one.state, &one.last_state], one.restart_count)),
        )
    }
}

/// Whether a container has ever run, by its present state, its last state and its restart count.
pub fn has_run(states: [&Option<ContainerState>; 2], restarts: i32) -> bool {
    let mut states = states.into_iter().flatten();
    restarts > 0 || states.any(|state| state.running.is_some() || state.terminated.is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn any_trace_of_a_container_other_than_an_init_container_is_a_start() {
        let ended = json!({"terminated": {"exitCode": 255}});
        for (list, status, expected) in [
            (
                "containerStatuses",
                json!({"state": {"waiting": {}}, "lastState": {}}),
                PodStart::Never,
            ),
            (
                "initContainerStatuses",
                json!({"state": {"running": {}}, "restartCount": 3}),
                PodStart::Never,
            ),
            (
                "containerStatuses",
                json!({"state": {"waiting": {}}, "lastState": ended}),
                PodStart::Again,
            ),
            ("containerStatuses", json!({"state": ended}), PodStart::Again),
            ("containerStatuses", json!({"restartCount": 1}), PodStart::Again),
            (
                "containerStatuses",
                json!({"state": {"running": {}}}),
                PodStart::Again,
            ),
            (
                "ephemeralContainerStatuses",
                json!({"state": {"running": {}}}),
                PodStart::Again,
            ),
        ] {
            let pod = from_value(json!({"status": {"phase": "Pending", list: [status]}})).unwrap();
            assert_eq!(PodStart::of(&pod), expected, "{list} {status}");
        }
    }
}
