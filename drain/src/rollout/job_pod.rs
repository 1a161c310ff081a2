//! How far the pod of a NodeRollout's Job has come. That decides whether the Job may still be withdrawn.

use drydock_client::noderollout::{Gate, GateTime, NodeRollout};
use k8s_openapi::api::core::v1::{ContainerState, Pod};

use crate::pods;
use crate::pods::work::is_lost;

/// How far a pod has come with its work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PodProgress {
    /// None of its containers has started.
    #[default]
    Unstarted,
    /// A container runs, or the pod is between two of its containers. Stopping it could leave a package upgrade half done.
    Working,
    /// A container has failed, and the pod waits for the kubelet to start that container again.
    BackingOff,
    /// It has run, and its phase is Succeeded or Failed.
    Ended,
}

impl PodProgress {
    /// Derives the progress from a pod's phase, and from the states of its init containers and its other containers, each in
    /// order.
    pub fn of(phase: Option<&str>, init: &[&ContainerState], main: &[&ContainerState]) -> Self {
        if pods::is_terminal(phase) {
            // A kubelet also reports a pod as Failed that was deleted before its start, but with no time of a container's start.
            let mut ends = init
                .iter()
                .chain(main)
                .filter_map(|state| state.terminated.as_ref());
            let has_run = phase == Some("Succeeded") || ends.any(|end| end.started_at.is_some());
            return if has_run { Self::Ended } else { Self::Unstarted };
        }
        let shown = |state: &&ContainerState| {
            let exit_code = state.terminated.as_ref().map(|end| end.exit_code);
            let reason = state.waiting.as_ref().and_then(|wait| wait.reason.as_deref());
            if state.running.is_some() || exit_code == Some(0) {
                Some(Self::Working)
            } else {
                (exit_code.is_some() || reason == Some("CrashLoopBackOff")).then_some(Self::BackingOff)
            }
        };
        if main.iter().any(|state| state.running.is_some()) {
            return Self::Working;
        }
        if main.iter().filter_map(shown).any(|one| one == Self::BackingOff) {
            return Self::BackingOff;
        }
        // Containers start in order, so the last one that has started counts. An earlier one that still runs is a sidecar.
        let last = init.iter().chain(main).rev().find_map(shown);
        last.unwrap_or(if phase == Some("Running") {
            Self::Working
        } else {
            Self::Unstarted
        })
    }

    /// The progress of a whole pod.
    pub fn of_pod(pod: &Pod) -> Self {
        let Some(status) = &pod.status else {
            return Self::Unstarted;
        };
        let [init, main] = [&status.init_container_statuses, &status.container_statuses].map(|containers| {
            let all = containers.iter().flatten();
            all.filter_map(|one| one.state.as_ref()).collect::<Vec<_>>()
        });
        Self::of(status.phase.as_deref(), &init, &main)
    }
}

/// Whether a signal or a reboot has ended one of these containers, and none has failed by itself. A sidecar is killed after any
/// failure, so one killed container is not enough.
pub fn were_killed<'a>(containers: impl Iterator<Item = &'a ContainerState>) -> bool {
    /// The exit codes for SIGKILL and SIGTERM.
    const SIGNALED: [i32; 2] = [137, 143];
    let failures = containers.filter_map(|state| {
        let end = state.terminated.as_ref().filter(|end| end.exit_code != 0)?;
        let is_signaled = SIGNALED.contains(&end.exit_code) && end.reason.as_deref() != Some("OOMKilled");
        Some(is_signaled || is_lost(state))
    });
    failures.min() == Some(true)
}

/// The gates that can prove the success of a Job whose pod the reboot has killed.
pub fn proving_gates(rollout: &NodeRollout) -> impl Iterator<Item = &Gate> {
    let gates = rollout.spec.gates.iter();
    gates.filter(|gate| gate.when == GateTime::After && gate.is_on_node() && !gate.is_guard())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::PodProgress::{self, BackingOff, Ended, Unstarted, Working};

    #[test]
    fn a_pod_works_from_its_first_container_until_one_fails() {
        let state = |word: &&str| match *word {
            "running" => json!({"state": {"running": {}}}),
            "done" => json!({"state": {"terminated": {"exitCode": 0}}}),
            "failed" => {
                json!({"state": {"terminated": {"exitCode": 1, "startedAt": "2026-01-01T00:00:00Z"}}})
            }
            "deleted" => json!({"state": {"terminated": {"exitCode": 137}}}),
            reason => json!({"state": {"waiting": {"reason": reason}}}),
        };
        for (phase, init, main, expected) in [
            ("Pending", &[][..], &[][..], Unstarted),
            ("Pending", &[], &["ImagePullBackOff"], Unstarted),
            ("Pending", &["ErrImagePull"], &["PodInitializing"], Unstarted),
            ("Pending", &["running"], &["PodInitializing"], Working),
            (
                "Pending",
                &["done", "ImagePullBackOff"],
                &["PodInitializing"],
                Working,
            ),
            ("Pending", &["done"], &["ImagePullBackOff"], Working),
            ("Pending", &[], &["done", "ContainerCreating"], Working),
            (
                "Pending",
                &["running", "CrashLoopBackOff"],
                &["PodInitializing"],
                BackingOff,
            ),
            ("Running", &[], &[], Working),
            ("Running", &[], &["running", "CrashLoopBackOff"], Working),
            ("Running", &["running"], &["CrashLoopBackOff"], BackingOff),
            ("Running", &[], &["failed", "done"], BackingOff),
            ("Failed", &[], &["failed"], Ended),
            ("Failed", &[], &["deleted"], Unstarted),
        ] {
            let [init, main] = [init, main].map(|words| words.iter().map(state).collect::<Vec<_>>());
            let status = json!({"phase": phase, "initContainerStatuses": init, "containerStatuses": main});
            let pod = serde_json::from_value(json!({"status": status})).unwrap();
            assert_eq!(PodProgress::of_pod(&pod), expected, "{status}");
        }
    }
}
