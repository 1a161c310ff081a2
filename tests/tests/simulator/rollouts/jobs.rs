//! The Job controller, the garbage collector, and the kubelets of the Jobs' pods.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use drydock_tests::lock;
use drydock_tests::objects::is_true;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::machines::{Power, timestamp};
use super::objects::{rollout_of, word};
use super::rules::{REACTION, Rule};
use super::scene::Action;
use super::{NAMESPACE, World, is_due};
use crate::fixture::{Build as _, is_terminating, name, object};
use crate::scenes::history::uid;

/// How long the Job controller waits before it replaces a pod that has failed.
const BACKOFF: Duration = Duration::from_secs(10);

/// The exit code of a container that the runtime misses after a boot, and of one that a shutdown has stopped.
const LOST: i32 = 255;
const STOPPED: i32 = 143;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Pulling,
    /// The init container has ended, and the main container has not started.
    BetweenContainers,
    Running,
    BackingOff,
    Exited(i32),
    /// It was deleted before any container started.
    Withdrawn,
}

impl Step {
    fn is_working(self) -> bool {
        matches!(self, Self::BetweenContainers | Self::Running)
    }

    fn has_ended(self) -> bool {
        matches!(self, Self::Exited(_) | Self::Withdrawn)
    }
}

/// What becomes of one pod.
struct Run {
    pod: String,
    /// The Job's UID.
    job: String,
    rollout: String,
    node: String,
    step: Step,
    until: Instant,
    /// What the kubelet has last reported.
    reported: Option<Step>,
    /// When its first container started.
    started_at: Option<String>,
    /// When its last container ended, as far as the runtime knows.
    ended_at: Option<String>,
    has_restarted: bool,
    /// Whether the Job controller has counted it as a success, and when.
    counted: Option<(bool, Instant)>,
}

impl Run {
    fn status(&self) -> Value {
        let waiting = |reason| json!({"waiting": {"reason": reason}});
        let exited = |code, at: &Option<String>| {
            let reason = match code {
                0 => "Completed",
                LOST => "Unknown",
                _ if self.started_at.is_none() => "ContainerStatusUnknown",
                _ => "Error",
            };
            json!({"terminated": {"exitCode": code, "reason": reason, "startedAt": self.started_at, "finishedAt": at}})
        };
        let (prepared, exited) = (exited(0, &self.started_at), |code| exited(code, &self.ended_at));
        let (phase, init, main) = match self.step {
            Step::Pulling => ("Pending", waiting("ImagePullBackOff"), waiting("PodInitializing")),
            Step::BetweenContainers => ("Pending", prepared, waiting("ImagePullBackOff")),
            Step::Running => (
                "Running",
                prepared,
                json!({"running": {"startedAt": self.started_at}}),
            ),
            Step::BackingOff => ("Running", prepared, waiting("CrashLoopBackOff")),
            Step::Exited(0) => ("Succeeded", prepared, exited(0)),
            Step::Exited(code) => ("Failed", prepared, exited(code)),
            Step::Withdrawn => ("Failed", exited(137), exited(137)),
        };
        let container = |name, state| json!([{"name": name, "image": "main", "imageID": "", "ready": false, "restartCount": 0, "state": state}]);
        json!({"phase": phase, "initContainerStatuses": container("init", init), "containerStatuses": container("main", main)})
    }
}

#[derive(Default)]
pub(super) struct Jobs {
    runs: Vec<Run>,
    /// By the UID of a Job, when a container of it last ran.
    worked: BTreeMap<String, Duration>,
    /// The UIDs of the Jobs with a pod that was deleted at its work.
    interrupted: BTreeSet<String>,
}

impl Jobs {
    /// The rollout whose pod works on the node.
    pub(super) fn working_on(&self, node: &str) -> Option<&str> {
        let mut runs = self.runs.iter();
        runs.find(|run| run.node == node && run.step.is_working())
            .map(|run| run.rollout.as_str())
    }
}

impl World<'_> {
    pub(super) fn with_jobs<T>(&self, use_them: impl FnOnce(&mut BTreeMap<String, Value>) -> T) -> T {
        use_them(
            &mut lock(&self.stage.network.front.settings)
                .batch
                .get_or_insert_default()
                .jobs,
        )
    }

    /// The end of a step that is unusually slow.
    fn after_delay(&mut self, seconds: Range<u64>) -> Instant {
        let end = self.after(seconds);
        self.judge.delayed_until = self.judge.delayed_until.max(Some(end));
        end
    }

    /// How a container ends whose machine goes down.
    fn killed(&self, node: &str) -> Step {
        Step::Exited(if self.machines[node].reports() {
            STOPPED
        } else {
            LOST
        })
    }

    pub(super) fn kill_job_pods(&mut self, node: &str) {
        let (killed, runs) = (self.killed(node), self.jobs.runs.iter_mut());
        for run in runs.filter(|run| run.node == node && run.step.is_working()) {
            run.step = killed;
        }
    }

    pub(super) async fn run_jobs(&mut self) -> Result<()> {
        let (state, jobs) = (self.state.clone(), self.with_jobs(|jobs| jobs.clone()));
        for index in 0..self.jobs.runs.len() {
            let run = &self.jobs.runs[index];
            let Some(pod) = state.named("Pod", &run.pod) else {
                continue;
            };
            if !is_terminating(pod) && jobs.values().all(|job| uid(job) != run.job) {
                self.delete(pod, None).await?;
            }
            self.run_job_pod(index, pod).await?;
        }
        for job in jobs.values() {
            self.control(job).await?;
        }
        Ok(())
    }

    /// One step of the Job controller.
    async fn control(&mut self, job: &Value) -> Result<()> {
        let (spec, mut counts, mut is_settled) = (&job["spec"], [0_u64; 3], true);
        let mut may_replace = spec["suspend"] != true;
        for run in self.jobs.runs.iter_mut().filter(|run| run.job == uid(job)) {
            let pod = self.state.named("Pod", &run.pod);
            let has_ended = pod.is_none() || run.reported.is_some_and(Step::has_ended);
            let is_replaced = pod.is_some_and(is_terminating) && spec["podReplacementPolicy"] != "Failed";
            if has_ended || is_replaced {
                run.counted
                    .get_or_insert((run.reported == Some(Step::Exited(0)), Instant::now()));
            }
            counts[run
                .counted
                .map_or(0, |(is_success, _)| 2 - usize::from(is_success))] += 1;
            may_replace &= run.counted.is_some_and(|(_, at)| is_due(at + BACKOFF));
            is_settled &= has_ended;
        }
        let [active, succeeded, failed] = counts;
        let mut status = json!({"active": active, "succeeded": succeeded, "failed": failed});
        let end = match (succeeded > 0, is_settled) {
            (true, true) => Some("Complete"),
            (true, false) => Some("SuccessCriteriaMet"),
            _ if failed <= spec["backoffLimit"].as_u64().unwrap_or(6) => None,
            (false, true) => Some("Failed"),
            (false, false) => Some("FailureTarget"),
        };
        if let Some(end) = end.filter(|end| !is_true(job, end)) {
            self.log(&format!("Job {}: {end}", name(job)));
            status["conditions"] =
                json!([{"type": end, "status": "True", "lastTransitionTime": timestamp()}]);
        }
        self.with_jobs(|jobs| {
            if let Some(stored) = jobs.get_mut(name(job)).filter(|stored| uid(stored) == uid(job)) {
                stored["status"] = stored["status"].take().with(status);
            }
        });
        if end.is_some() || !may_replace {
            return Ok(());
        }
        let pod = object("Pod", &format!("{}-{}", name(job), self.jobs.runs.len()));
        let pod = pod
            .with(spec["template"].clone())
            .namespace(NAMESPACE)
            .owned_by(job);
        self.create(&pod).await?;
        let until = match self.rng.u32(..3) {
            0 if self.is_chaos => self.after_delay(6..20),
            1 if self.is_chaos => self.after(1..6),
            _ => self.after(0..1),
        };
        self.jobs.runs.push(Run {
            pod: name(&pod).to_owned(),
            job: uid(job).to_owned(),
            rollout: rollout_of(job).unwrap_or_default().to_owned(),
            node: word(&pod["spec"]["nodeName"]).to_owned(),
            step: Step::Pulling,
            until,
            reported: None,
            started_at: None,
            ended_at: None,
            has_restarted: false,
            counted: None,
        });
        Ok(())
    }

    /// One step of the kubelet. A container that runs goes on without a network, and uses its grace period.
    async fn run_job_pod(&mut self, index: usize, pod: &Value) -> Result<()> {
        let run = &self.jobs.runs[index];
        let (node, step, machine) = (run.node.clone(), run.step, &self.machines[&run.node]);
        if step.is_working() {
            self.jobs.worked.insert(run.job.clone(), self.judge.attention);
        }
        if step.is_working() && run.reported.is_some_and(Step::is_working) && is_terminating(pod) {
            self.jobs.interrupted.insert(run.job.clone());
        }
        let is_stopped = machine.obeys() && is_terminating(pod);
        let next = match step {
            _ if step.has_ended() && run.reported == Some(step) && is_stopped => {
                return self.delete(pod, Some(0)).await.map(drop);
            }
            Step::Pulling if is_stopped => Step::Withdrawn,
            Step::BetweenContainers | Step::BackingOff if is_stopped => Step::Exited(137),
            _ if !is_due(run.until) => step,
            Step::Pulling | Step::BackingOff if machine.obeys() => self.start_container(index),
            Step::BetweenContainers => {
                self.jobs.runs[index].until = self.after(0..3);
                Step::Running
            }
            Step::Running if machine.power == Power::On => self.end_container(index, pod),
            _ => step,
        };
        self.excuse_late_withdrawal(index);
        let run = &mut self.jobs.runs[index];
        run.step = next;
        let reports = self.machines[&node].reports();
        if matches!(next, Step::Exited(code) if code != LOST || reports) {
            run.ended_at.get_or_insert_with(timestamp);
        }
        if run.reported != Some(next) && reports {
            run.reported = Some(next);
            let status = run.status();
            self.set_status(pod, status).await?;
        }
        Ok(())
    }

    /// Trouble elsewhere, as with a quorum, makes the controller withdraw a Job whose start the kubelet has not reported yet.
    fn excuse_late_withdrawal(&mut self, index: usize) {
        let run = &self.jobs.runs[index];
        if run.started_at.is_none() || run.reported.is_some_and(|step| step != Step::Pulling) {
            return;
        }
        let is_withdrawn = self.with_jobs(|jobs| jobs.values().all(|one| uid(one) != run.job))
            || self.is_dispensable(&run.node) == Some(false)
            || !self.is_drained(&run.node);
        if self.judge.is_disturbed && is_withdrawn {
            self.judge.disturb(&run.node);
        }
    }

    fn reboots(&self, index: usize) -> bool {
        let rollout = self.scene.rollout(&self.jobs.runs[index].rollout);
        rollout.is_some_and(|one| one.action == Action::Job { reboots: true })
    }

    fn start_container(&mut self, index: usize) -> Step {
        let is_slow = self.is_chaos && self.one_in(5);
        let until = if is_slow {
            self.after_delay(10..15)
        } else {
            self.after(0..3)
        };
        let run = &mut self.jobs.runs[index];
        run.until = until;
        run.started_at.get_or_insert_with(timestamp);
        let (rollout, node, is_first) = (run.rollout.clone(), run.node.clone(), run.step == Step::Pulling);
        let worked = self.jobs.worked.insert(run.job.clone(), self.judge.attention);
        let is_repeat = self.jobs.interrupted.contains(&run.job);
        self.judge_action(&rollout, &node, worked);
        if let Some(last) = worked.filter(|_| is_repeat) {
            self.check(
                Rule::OncePerAttempt,
                self.judge.attention <= last + REACTION,
                || format!("{rollout} repeats the work of a deleted pod on {node}"),
            );
        }
        if self.reboots(index) {
            self.machine(&node).awaits_boot.insert(rollout.clone());
            // The first command reboots the machine, so the kubelet may never report that the pod runs.
            if self.one_in(3) && self.shut_down(&node, Some(&rollout)) {
                return self.killed(&node);
            }
        }
        if is_first && self.one_in(4) {
            Step::BetweenContainers
        } else {
            Step::Running
        }
    }

    fn end_container(&mut self, index: usize, pod: &Value) -> Step {
        let run = &self.jobs.runs[index];
        let (rollout, node) = (run.rollout.clone(), run.node.clone());
        let restarts = pod["spec"]["restartPolicy"] == "OnFailure";
        if !run.has_restarted && self.action_fails(&node) {
            let until = self.after(5..11);
            let run = &mut self.jobs.runs[index];
            (run.has_restarted, run.until) = (true, until);
            return if restarts {
                Step::BackingOff
            } else {
                Step::Exited(1)
            };
        }
        if self.reboots(index) {
            self.shut_down(&node, Some(&rollout));
            // The command may return before the shutdown kills it.
            return if self.rng.bool() {
                Step::Exited(0)
            } else {
                self.killed(&node)
            };
        }
        if let Some(object) = self.state.named("Node", &node) {
            self.judge.has_acted(&rollout, object);
        }
        Step::Exited(0)
    }
}
