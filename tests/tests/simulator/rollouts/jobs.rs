//! The Job controller, the garbage collector, and the kubelets of the Jobs' pods.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use drydock_tests::lock;
use drydock_tests::objects::is_true;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::deeds::Deed;
use super::machines::{Power, timestamp};
use super::objects::{entries, rollout_of, word};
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
/// That of a script that fails by itself.
const FAILED: i32 = 100;

/// For how long the controller may act on a read of a Node or of pods, until the garbage collector and the kubelet follow.
const STALE: Duration = Duration::from_secs(4);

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
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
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
    created: Instant,
    /// The `attention` since which the kubelet reports it as working.
    seen_working: Option<Duration>,
    /// How its script exits on SIGTERM; `None` if it goes on.
    on_sigterm: Option<i32>,
    /// Whether its deletion is somebody else's work, or has been judged.
    is_excused: bool,
    is_evicted: bool,
    /// Whether a signal or a reboot has ended its script.
    was_killed: bool,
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
    /// Records that somebody other than Drydock deletes this pod.
    pub(super) fn excuse(&mut self, pod: &str) {
        for run in self.runs.iter_mut().filter(|run| run.pod == pod) {
            run.is_excused = true;
        }
    }

    pub(super) fn evict(&mut self, pod: &str) {
        for run in self.runs.iter_mut().filter(|run| run.pod == pod) {
            (run.is_excused, run.is_evicted) = (true, true);
        }
    }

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
            (run.step, run.was_killed) = (killed, true);
        }
    }

    /// As the operator does.
    pub(super) fn delete_jobs_on(&mut self, node: &str) {
        self.with_jobs(|jobs| jobs.retain(|_, job| job["spec"]["template"]["spec"]["nodeName"] != node));
        for run in self.jobs.runs.iter_mut().filter(|run| run.node == node) {
            run.is_excused = true;
        }
    }

    /// Judges a boot. It completes the action of a killed script if it opens a gate that was false when the Job was created.
    pub(super) fn judge_gates(&mut self, node: &Value) {
        for rollout in self.scene.rollouts.iter().filter(|one| one.script.has_gate) {
            let opened = self.machines[name(node)]
                .kernels
                .get(rollout.name)
                .copied()
                .flatten();
            let mut runs = self.jobs.runs.iter();
            let last = runs.rfind(|run| run.node == name(node) && run.rollout == rollout.name);
            if last.is_some_and(|run| {
                (run.was_killed || run.is_evicted) && opened.is_some_and(|at| at + STALE > run.created)
            }) {
                self.judge.has_acted(rollout.name, node);
            }
        }
    }

    /// Judges a pod whose script works. The controller cannot know of that until the kubelet has reported it.
    fn judge_script(&mut self, index: usize, pod: &Value) {
        let run = &mut self.jobs.runs[index];
        let (rollout, node) = (run.rollout.clone(), run.node.clone());
        let is_known = run
            .seen_working
            .is_some_and(|at| self.judge.attention > at + STALE);
        let is_ended = is_terminating(pod) && !std::mem::replace(&mut run.is_excused, true) && is_known;
        self.check(Rule::ScriptRunsOn, !is_ended, || {
            format!("{rollout} ends its script on {node}")
        });
        let mut listed = self
            .state
            .named("NodeRollout", &rollout)
            .into_iter()
            .flat_map(entries);
        let has_entry = listed.any(|one| one["name"] == *node) || self.judge.was_restored;
        self.check(Rule::ScriptRunsOn, has_entry, || {
            format!("{rollout} drops {node}, whose script works")
        });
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
        let (mut may_replace, mut breaks_policy) = (spec["suspend"] != true, false);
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
            // The only rule of a policy here is the rollout's own.
            breaks_policy |= run.is_evicted && has_ended && spec["podFailurePolicy"].is_object();
        }
        let [active, succeeded, failed] = counts;
        let mut status = json!({"active": active, "succeeded": succeeded, "failed": failed});
        let end = match (succeeded > 0, is_settled) {
            (true, true) => Some("Complete"),
            (true, false) => Some("SuccessCriteriaMet"),
            _ if failed <= spec["backoffLimit"].as_u64().unwrap_or(6) && !breaks_policy => None,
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
            created: Instant::now(),
            seen_working: None,
            on_sigterm: [None, Some(0), Some(STOPPED)][self.rng.usize(..3)],
            is_excused: false,
            is_evicted: false,
            was_killed: false,
            counted: None,
        });
        Ok(())
    }

    /// One step of the kubelet. A container that runs goes on without a network, and uses its grace period.
    async fn run_job_pod(&mut self, index: usize, pod: &Value) -> Result<()> {
        if self.jobs.runs[index].step.is_working() {
            self.judge_script(index, pod);
        }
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
            Step::Running if is_stopped && let Some(code) = run.on_sigterm => {
                self.jobs.runs[index].was_killed = true;
                Step::Exited(code)
            }
            _ if !is_due(run.until) => step,
            Step::Pulling | Step::BackingOff if machine.obeys() => self.start_container(index, pod),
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
            if next.is_working() {
                run.seen_working.get_or_insert(self.judge.attention);
            } else {
                // The controller knows as little of a restart after a back-off as of the first start.
                run.seen_working = None;
            }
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

    fn start_container(&mut self, index: usize, pod: &Value) -> Step {
        let node = self.jobs.runs[index].node.clone();
        let dawdles = self.is_chaos && self.scene.deeds.contains(&Deed::Dawdle) && self.one_in(2);
        let until = if dawdles {
            self.judge.disturb(&node);
            self.after(45..70)
        } else if self.is_chaos && self.one_in(5) {
            self.after_delay(10..15)
        } else {
            self.after(0..3)
        };
        let run = &mut self.jobs.runs[index];
        run.until = until;
        run.started_at.get_or_insert_with(timestamp);
        let (rollout, job, is_first) = (run.rollout.clone(), run.job.clone(), run.step == Step::Pulling);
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
        let starts = self
            .jobs
            .runs
            .iter()
            .filter(|run| run.job == job && run.started_at.is_some());
        let (starts, drawn) = (starts.count(), self.scene.rollout(&rollout));
        let is_allowed = drawn.is_some_and(|one| starts <= one.backoff_limit + 1);
        // The script is so short that the kubelet may never report that the pod runs.
        let is_instant =
            drawn.is_some_and(|one| one.action == Action::Job { reboots: true }) && self.one_in(3);
        self.check(Rule::OncePerAttempt, is_allowed, || {
            format!("{rollout} starts its script on {node} {starts} times")
        });
        if is_instant && !dawdles {
            return self.end_container(index, pod);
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
        let drawn = self.scene.rollout(&rollout);
        let script = drawn
            .filter(|one| one.action == Action::Job { reboots: true })
            .map(|one| one.script);
        let fails = !run.has_restarted && self.action_fails(&node);
        // A script that fails may have installed the kernel, and may still have the machine reboot.
        if !fails || self.rng.bool() {
            self.machine(&node).kernels.entry(rollout.clone()).or_default();
        }
        // Once things are calm, the operator has delayed the reboot.
        let is_sudden = script.is_some_and(|one| one.is_sudden) && self.is_chaos && !fails;
        if is_sudden {
            self.shut_down(&node, Some(&rollout));
            // The command may return before the shutdown kills it.
            self.jobs.runs[index].was_killed = !self.one_in(3);
            if self.jobs.runs[index].was_killed {
                let is_patched = self.machines[&node].kernels[&rollout].is_some();
                if is_patched || !script.is_some_and(|one| one.has_gate) {
                    self.judge.disturb(&node);
                }
                return self.killed(&node);
            }
        } else if script.is_some() && (!fails || self.rng.bool()) {
            self.machine(&node).scheduled = Some((rollout.clone(), self.after(0..8)));
        }
        self.log(&format!(
            "the script of {rollout} on {node} has ended; success: {}",
            !fails
        ));
        if fails {
            let until = self.after(5..11);
            let run = &mut self.jobs.runs[index];
            (run.has_restarted, run.until) = (true, until);
            return if restarts {
                Step::BackingOff
            } else {
                Step::Exited(FAILED)
            };
        }
        if script.is_some() {
            self.machine(&node).awaits_boot.insert(rollout);
        } else if let Some(object) = self.state.named("Node", &node) {
            self.judge.has_acted(&rollout, object);
        }
        Step::Exited(0)
    }
}
