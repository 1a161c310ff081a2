//! When the containers of a pod ran.

use k8s_openapi::api::core::v1::ContainerState;

/// When the containers of a pod ran, by the clock of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunTimes {
    /// The first start of a container.
    pub first: jiff::Timestamp,
    /// The last start or end of a container.
    pub last: jiff::Timestamp,
    /// Whether all containers have terminated. The kubelet reports that before the pod's last phase.
    pub have_ended: bool,
}

impl RunTimes {
    pub(crate) fn of<'a>(states: impl Iterator<Item = &'a ContainerState> + Clone) -> Option<Self> {
        let have_ended = states.clone().all(|state| state.terminated.is_some());
        let times = states.flat_map(|state| {
            let end = state.terminated.as_ref().filter(|end| end.started_at.is_some());
            [
                state.running.as_ref().and_then(|run| run.started_at.as_ref()),
                end.and_then(|end| end.started_at.as_ref()),
                end.and_then(|end| end.finished_at.as_ref()),
            ]
        });
        // A container that could not be started has the Unix epoch as its start.
        let times = times
            .flatten()
            .map(|time| time.0)
            .filter(|time| time.as_second() > 0);
        Some(Self {
            first: times.clone().min()?,
            last: times.max()?,
            have_ended,
        })
    }
}
