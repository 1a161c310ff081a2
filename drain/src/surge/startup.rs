//! Estimates how long a replacement needs to start, from the old pod's probes and status.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, Probe};

use crate::pods::pod_fields;
use crate::text::times::timestamp;

/// The longest startup that a surge allows a replacement, unless the user sets a longer timeout. It is less than the default
/// drain timeout of a NodeRollout.
pub(super) const MAX_STARTUP: Duration = Duration::from_mins(45);
/// The default `periodSeconds` of a probe.
const DEFAULT_PROBE_PERIOD: i32 = 10;
/// The default `failureThreshold` of a probe.
const DEFAULT_FAILURE_THRESHOLD: i32 = 3;

/// What a pod's spec and status show about its startup time. An unknown time is zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StartupTimes {
    /// How long a start may take according to the pod's startup probes.
    pub probe: Duration,
    /// How long the pod took to become ready on its node, including its init containers and, usually, its image pulls.
    ///
    /// After a container restart or a wait for a Lease, the pulls cannot be told apart from the idle time, and are left out.
    pub took: Duration,
    /// The part of `took` in which the pod's containers were already running.
    pub warm_up: Duration,
}

impl StartupTimes {
    /// Measures the pod's startup. `lease` is a Lease that the pod may [need](super::lease::needed_for_readiness) to be ready. The
    /// time that the pod spent waiting for that Lease does not count.
    pub fn of(pod: &Pod, lease: Option<&LeaseSpec>) -> Self {
        let (took, warm_up) = measured(pod, lease).unwrap_or_default();
        let allowance = |container: &Container| {
            let probe = container.startup_probe.as_ref()?;
            Some(after_runs(
                probe,
                probe.failure_threshold.unwrap_or(DEFAULT_FAILURE_THRESHOLD),
            ))
        };
        // Sidecars start one after another, and the other containers together. See `computeInitContainerActions` in
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/kubelet/kuberuntime/kuberuntime_container.go>.
        let sidecars = pod
            .spec
            .iter()
            .flat_map(|spec| spec.init_containers.iter().flatten());
        let slowest = containers(pod).filter_map(allowance).max().unwrap_or_default();
        Self {
            probe: sidecars
                .filter_map(allowance)
                .fold(slowest, Duration::saturating_add),
            took,
            warm_up,
        }
    }
}

/// How long a pod took to start, from `since` until it became `ready`.
///
/// `None` if that is more than 45 minutes. Kubernetes records only the last change of readiness, so such a pod has most likely
/// become ready earlier, and has later recovered from a failure.
pub fn start_time(since: Timestamp, ready: Timestamp) -> Option<Duration> {
    Some(between(since, ready)).filter(|time| *time <= MAX_STARTUP)
}

/// Measures [`StartupTimes::took`] and [`StartupTimes::warm_up`] from the pod's status.
fn measured(pod: &Pod, lease: Option<&LeaseSpec>) -> Option<(Duration, Duration)> {
    let ready = ready_since(pod)?;
    let accepted = accepted(pod)?;
    let running = statuses(pod).filter_map(started).max().unwrap_or(accepted);
    // Find when the pod took the Lease over from another holder, so that the wait for the Lease is not counted. The Lease's first
    // holder did not wait. Compare whole seconds, since the Ready condition's timestamp is no more precise.
    let taken_over = lease
        .filter(|lease| lease.lease_transitions != Some(0))
        .and_then(|lease| Some(lease.acquire_time.as_ref()?.0))
        .filter(|acquired| acquired.as_second() <= ready.as_second());
    let warm_up = start_time(running.max(taken_over.unwrap_or(running)), ready)?;
    let has_idled = taken_over.is_some() || has_restarted(pod);
    let took = if has_idled {
        initialization(pod).saturating_add(warm_up)
    } else {
        start_time(accepted.min(running), ready).unwrap_or(warm_up)
    };
    Some((took, warm_up))
}

/// How long the init containers ran.
fn initialization(pod: &Pod) -> Duration {
    let all = pod
        .status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().flatten());
    let runs = all.filter_map(|status| {
        let run = status.state.as_ref()?.terminated.as_ref()?;
        Some(between(run.started_at.as_ref()?.0, run.finished_at.as_ref()?.0))
    });
    runs.fold(Duration::ZERO, Duration::saturating_add)
}

fn between(from: Timestamp, to: Timestamp) -> Duration {
    Duration::from_secs(to.duration_since(from).as_secs().try_into().unwrap_or_default())
}

/// The time from the start of a container until the probe has run this often.
pub(super) fn after_runs(probe: &Probe, runs: i32) -> Duration {
    let [delay, period, runs] = [
        probe.initial_delay_seconds.unwrap_or(0),
        probe.period_seconds.unwrap_or(DEFAULT_PROBE_PERIOD),
        runs,
    ]
    .map(|value| u64::try_from(value).unwrap_or_default());
    Duration::from_secs(delay + period * runs)
}

/// When the kubelet accepted the pod, or else when the pod was created.
pub(super) fn accepted(pod: &Pod) -> Option<Timestamp> {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    timestamp(started.or(pod.metadata.creation_timestamp.as_ref()))
}

pub(super) fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = pod_fields::condition(pod, "Ready").filter(|one| one.status == "True")?;
    timestamp(ready.last_transition_time.as_ref())
}

/// Since when the container has run.
pub(super) fn started(status: &ContainerStatus) -> Option<Timestamp> {
    timestamp(status.state.as_ref()?.running.as_ref()?.started_at.as_ref())
}

pub(super) fn has_restarted(pod: &Pod) -> bool {
    statuses(pod).any(|status| status.restart_count > 0)
}

pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| &spec.containers)
}

pub(super) fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn startup_probes_of_sidecars_add_up_and_those_of_other_containers_overlap() {
        let probed = |probe| json!({"name": "c", "startupProbe": probe});
        let slow = probed(json!({"initialDelaySeconds": 60, "periodSeconds": 20, "failureThreshold": 45}));
        let usual = probed(json!({}));
        for (spec, expected) in [
            (json!({"containers": [{"name": "c"}]}), 0),
            (json!({"containers": [usual]}), 30),
            (json!({"containers": [usual, slow]}), 960),
            (
                json!({"containers": [slow], "initContainers": [usual, usual]}),
                1020,
            ),
        ] {
            let pod = from_value(json!({"spec": spec})).unwrap();
            assert_eq!(StartupTimes::of(&pod, None).probe.as_secs(), expected, "{spec}");
        }
    }

    #[test]
    fn a_start_includes_pulls_and_init_containers_but_no_wait_for_a_node_a_lease_or_a_crash() {
        let init = json!({"terminated": {"exitCode": 0, "startedAt": at(1100), "finishedAt": at(1400)}});
        for (case, running, restarts, ready, acquired, expected) in [
            ("a slow start", 1400, 0, 1900, None, (900, 500)),
            ("a restart", 9000, 1, 9020, None, (320, 20)),
            (
                "a standby that took over",
                1400,
                0,
                9002,
                Some((9000, 3)),
                (302, 2),
            ),
            ("the first holder", 1400, 0, 1900, Some((1899, 0)), (900, 500)),
            (
                "ready before the Lease",
                1400,
                0,
                1900,
                Some((1902, 3)),
                (900, 500),
            ),
            (
                "readiness that changed days later",
                1400,
                0,
                170_000,
                None,
                (0, 0),
            ),
            ("the same for a leader", 1400, 0, 170_000, Some((1402, 3)), (0, 0)),
            ("a clock that was set back", 1400, 0, 500, None, (0, 0)),
        ] {
            let state = json!({"running": {"startedAt": at(running)}});
            let pod = from_value(json!({
                "metadata": {"creationTimestamp": at(0)},
                "status": {
                    "startTime": at(1000),
                    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": at(ready)}],
                    "initContainerStatuses": [{"name": "download", "state": init}],
                    "containerStatuses": [{"name": "main", "restartCount": restarts, "state": state}],
                },
            }))
            .unwrap();
            let lease: Option<LeaseSpec> = acquired.map(|(time, transitions)| {
                let time = format!("{:.6}", at(time));
                from_value(json!({"acquireTime": time, "leaseTransitions": transitions})).unwrap()
            });
            let StartupTimes { took, warm_up, .. } = StartupTimes::of(&pod, lease.as_ref());
            assert_eq!((took.as_secs(), warm_up.as_secs()), expected, "{case}");
        }
    }
}
