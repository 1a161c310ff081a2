//! The Job controller, the garbage collector and the kubelets, as far as the Jobs of rollouts need them.

use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use serde_json::json;

use super::super::pods::job_pod_status;
use super::Simulation;
use crate::controllers::noderollout::children::{name_of, rollout_of, uid_of};

/// How many steps the pods of a deleted Job remain. One of them may still start meanwhile.
pub(super) const COLLECTION_STEPS: usize = 2;

/// What becomes of one Job.
pub(super) struct Run {
    job: Arc<Job>,
    /// The state of the newest pod, as `job_pod_status` names it; empty before the first pod.
    state: &'static str,
    pods: usize,
    /// The mean number of steps until a container starts.
    delay: u32,
    /// When a container last ran; `None` before the first.
    worked_at: Option<i64>,
    steps_since_deletion: usize,
}

impl Run {
    fn node(&self) -> &str {
        let pod = self
            .job
            .spec
            .as_ref()
            .and_then(|spec| spec.template.spec.as_ref());
        pod.and_then(|pod| pod.node_name.as_deref()).unwrap()
    }

    /// Whether the Job reboots its node. Such a Job is not retried.
    fn reboots(&self) -> bool {
        self.job.spec.as_ref().unwrap().backoff_limit == Some(0)
    }

    fn pod_name(&self, number: usize) -> String {
        format!("job-{}-{number}", uid_of(&*self.job))
    }

    fn is_working(&self) -> bool {
        matches!(self.state, "between containers" | "running")
    }
}

impl Simulation {
    pub(super) fn run_jobs(&mut self) {
        for job in self.world.jobs.values() {
            self.runs.entry(uid_of(&**job).to_owned()).or_insert_with(|| Run {
                job: Arc::clone(job),
                state: "",
                pods: 0,
                delay: [1, 10, 40][self.rng.usize(..3)],
                worked_at: None,
                steps_since_deletion: 0,
            });
        }
        for (uid, mut run) in std::mem::take(&mut self.runs) {
            let exists = self.exists(&run);
            run.steps_since_deletion += usize::from(!exists);
            if run.steps_since_deletion > COLLECTION_STEPS {
                for number in 1..=run.pods {
                    self.world.delete_pod(&run.pod_name(number));
                }
            } else {
                self.advance(&mut run, exists);
                self.runs.insert(uid, run);
            }
        }
    }

    fn exists(&self, run: &Run) -> bool {
        let stored = self.world.jobs.get(name_of(&*run.job));
        stored.is_some_and(|job| uid_of(&**job) == uid_of(&*run.job))
    }

    fn advance(&mut self, run: &mut Run, exists: bool) {
        let (name, node) = (name_of(&*run.job).to_owned(), run.node().to_owned());
        let is_up = self.world.nodes.contains_key(&node) && !self.machines.is_rebooting(&node);
        let is_last = run.reboots() || run.pods > 2;
        match run.state {
            "" | "failed" if exists && (run.pods == 0 || (!is_last && self.is_prompt(run.delay))) => {
                run.pods += 1;
                self.set_pod(run, "pulling");
            }
            "failed" | "succeeded"
                if exists && (is_last || run.state == "succeeded") && self.is_prompt(2) =>
            {
                let type_ = if run.state == "failed" {
                    "Failed"
                } else {
                    "Complete"
                };
                self.world.end_job(&name, type_);
                run.state = "ended";
            }
            "pulling" | "backing off" if is_up && self.is_prompt(run.delay) => {
                self.judge_action(rollout_of(&*run.job).unwrap(), &node, run.worked_at);
                self.set_pod(run, "between containers");
            }
            "between containers" if exists && self.is_prompt(3) => self.set_pod(run, "running"),
            "running" if exists && self.is_prompt(4) => {
                let fails = self.is_chaos && self.one_in(3);
                if run.reboots() && !fails {
                    self.begin_reboot(&node);
                }
                let end = match (fails, run.reboots()) {
                    (true, false) if self.rng.bool() => "backing off",
                    (false, false) => "succeeded",
                    _ => "failed",
                };
                self.set_pod(run, end);
            }
            _ => {}
        }
    }

    fn set_pod(&mut self, run: &mut Run, state: &'static str) {
        self.log(format_args!("the pod of {} is {state}", name_of(&*run.job)));
        if run.is_working() {
            run.worked_at = Some(self.world.now);
        }
        run.state = state;
        self.world
            .put_job_pod(&run.pod_name(run.pods), &run.job, &job_pod_status(state));
        if self.exists(run) {
            let is = |one| usize::from(state == one);
            let status = json!({
                "active": 1 - is("failed") - is("succeeded"), "succeeded": is("succeeded"),
                "failed": run.pods - 1 + is("failed"),
            });
            self.world.set_job_status(name_of(&*run.job), &status);
        }
    }

    pub(super) fn kill_job_pods(&mut self, node: &str) {
        for (uid, mut run) in std::mem::take(&mut self.runs) {
            if run.node() == node && run.is_working() {
                self.set_pod(&mut run, "failed");
            }
            self.runs.insert(uid, run);
        }
    }
}
