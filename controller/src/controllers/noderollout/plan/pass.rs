//! One *pass* (run) of the rollout planner: the live (uncached) reads that it has, those that it needs, and when to plan again.
//!
//! The planner makes no API call itself. A rule that needs a read which has not been made gets [`NeedsRead`] and returns it with
//! `?`. The controller then makes all requested reads together, and runs another pass. All passes of one reconcile form a
//! *round*.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{Cause, GateTime, NodeRollout};
use drydock_drain::plan::after;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::index::{Index, ProtectedPod};
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::lookups::PodInterception;
use crate::controllers::noderollout::children::{name_of, template_hash, uid_of};
use crate::controllers::noderollout::job_pods::JobScope;
use crate::controllers::noderollout::model::{Explanation, GateSet, LiveReads, NodeDetails, PodScope, Read};
use crate::controllers::noderollout::workloads::WorkloadKey;
use crate::runtime::informer::key_of;

/// How often an unusable Job template is read again, in seconds.
const TEMPLATE_POLL: i32 = 5;
/// How often to recheck, in seconds, the gates (`spec.gates`) that query Prometheus or test objects other than the node.
const GATE_POLL: i32 = 5;

/// A rule cannot decide yet, usually because a live read has not been made, has failed, or shows that a cache is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NeedsRead;

/// Why a check has not passed.
#[derive(Debug)]
pub(super) enum CheckFailure<Reason> {
    /// The answer is not known yet.
    NeedsRead,
    /// The check has failed, with the reason and the message for the rollout's status.
    Because(Reason, Explanation),
}

impl<Reason> CheckFailure<Reason> {
    pub(super) fn because(reason: Reason, explanation: impl Into<Explanation>) -> Self {
        Self::Because(reason, explanation.into())
    }
}

impl<Reason> From<NeedsRead> for CheckFailure<Reason> {
    fn from(NeedsRead: NeedsRead) -> Self {
        Self::NeedsRead
    }
}

/// One pass of the planner. Its methods answer from live reads; [`Self::index`] answers from the caches.
pub(super) struct PlannerPass<'a> {
    pub(super) index: &'a Index<'a>,
    pub(super) live: &'a LiveReads,
    pub(super) now: Timestamp,
    /// The reads to make before the next pass.
    pub(super) requested: RefCell<BTreeSet<Read>>,
    /// When to plan again if nothing changes.
    pub(super) next: Cell<Option<Timestamp>>,
}

impl<'a> PlannerPass<'a> {
    pub(super) fn new(index: &'a Index<'a>, live: &'a LiveReads) -> Self {
        Self {
            index,
            live,
            now: index.cluster.now,
            requested: RefCell::default(),
            next: Cell::default(),
        }
    }

    /// Returns `result` if the read has been made. Otherwise requests the read, unless it was already tried in this round.
    fn require<T>(&self, result: Option<T>, read: impl FnOnce() -> Read) -> Result<T, NeedsRead> {
        result.ok_or_else(|| {
            let read = read();
            if !self.live.tried.contains(&read) {
                self.requested.borrow_mut().insert(read);
            }
            NeedsRead
        })
    }

    /// Plans again at this time, at the latest.
    pub(super) fn wake(&self, at: Option<Timestamp>) {
        self.next.set(self.next.get().into_iter().chain(at).min());
    }

    /// Plans again after `seconds`, at the latest.
    pub(super) fn poll(&self, seconds: i32) {
        self.wake(after(self.now, Some(seconds)));
    }

    /// Whether `seconds` have passed since a stored time; true if `since` is `None`. If they have not passed yet, schedules a
    /// plan for the end of the wait. The wait is one second longer than `seconds`, because stored times are rounded down.
    pub(super) fn has_passed(&self, since: Option<&Time>, seconds: i32) -> bool {
        let due = since.and_then(|since| after(since.0, Some(seconds.saturating_add(1))));
        let has_passed = seconds <= 0 || due.is_none_or(|due| due <= self.now);
        self.wake(due.filter(|_| !has_passed));
        has_passed
    }

    /// The node of this name; `None` if it does not exist.
    pub(super) fn node(&self, name: &str) -> Result<Option<&'a Node>, NeedsRead> {
        let node = self.live.nodes.get(name).map(Option::as_ref);
        self.require(node, || Read::Node(name.to_owned()))
    }

    /// The maintenance of this name; `None` if it does not exist.
    pub(super) fn maintenance(&self, name: &str) -> Result<Option<&'a NodeMaintenance>, NeedsRead> {
        let maintenance = self.live.maintenances.get(name).map(Option::as_ref);
        self.require(maintenance, || Read::Maintenance(name.to_owned()))
    }

    /// The fields of the node that the cache drops. They come from this round's live read, or from an earlier read of the same
    /// resource version.
    pub(super) fn details(&self, node: &Node) -> Result<&'a NodeDetails, NeedsRead> {
        self.require(self.known_details(node), || Read::Node(name_of(node).to_owned()))
    }

    /// Like [`Self::details`], but does not request a read if the details are missing.
    pub(super) fn known_details(&self, node: &Node) -> Option<&'a NodeDetails> {
        let name = name_of(node);
        let is_current = |details: &&NodeDetails| match self.live.nodes.get(name) {
            Some(live) => live.as_ref().is_some_and(|live| uid_of(live) == uid_of(node)),
            None => details.version == node.metadata.resource_version,
        };
        self.live.details.get(name).filter(is_current)
    }

    /// Checks the rollout's gates (`spec.gates`) that test the Node object and have this `when`. Describes the first one that the
    /// node fails; `None` if it passes all.
    pub(super) fn closed_gate(
        &self,
        rollout: &NodeRollout,
        node: &Node,
        when: GateTime,
    ) -> Result<Option<Explanation>, NeedsRead> {
        if !rollout
            .spec
            .gates
            .iter()
            .any(|gate| gate.when == when && gate.is_on_node())
        {
            return Ok(None);
        }
        let closed = self
            .details(node)?
            .closed_gates
            .get(&(uid_of(rollout).to_owned(), when));
        Ok(closed.map(|closed| {
            Explanation::of_gate(
                &closed.gate,
                format!("On node {}, {}.", name_of(node), closed.message),
            )
        }))
    }

    /// Checks the rollout's gates that have this `when`, and that query Prometheus or test objects other than the node. Describes
    /// the first one that fails; `None` if all pass.
    pub(super) fn closed_cluster_gate(
        &self,
        rollout: &NodeRollout,
        when: &GateTime,
    ) -> Result<Option<Explanation>, NeedsRead> {
        let set = GateSet {
            rollout: uid_of(rollout).to_owned(),
            is_after: *when == GateTime::After,
        };
        if set.gates(rollout).next().is_none() {
            return Ok(None);
        }
        self.poll(GATE_POLL);
        self.require(self.live.gates.get(&set).cloned(), || Read::Gates(set))
    }

    /// The node's current boot ID. For the action `reboot`, which is meant to load a new kernel, this is the kernel's boot ID.
    /// For other actions, the ID also changes with a soft reboot that the node agent has seen.
    pub(super) fn boot_id(&self, rollout: &NodeRollout, node: &Node) -> Result<&'a str, NeedsRead> {
        Ok(self.details(node)?.boot_id(rollout))
    }

    /// The nodes that are not ready, with only their metadata.
    pub(super) fn unready_nodes(&self) -> Result<&'a [Node], NeedsRead> {
        self.require(self.live.unready_nodes.as_deref(), || Read::UnreadyNodes)
    }

    /// The metadata of the maintenances that no rollout has created.
    pub(super) fn other_maintenances(&self) -> Result<&'a [ObjectMeta], NeedsRead> {
        self.require(self.live.other_maintenances.as_deref(), || {
            Read::OtherMaintenances
        })
    }

    pub(super) fn pods(&self, scope: &PodScope) -> Result<&'a [Pod], NeedsRead> {
        self.require(self.live.pods.get(scope).map(Vec::as_slice), || {
            Read::Pods(scope.clone())
        })
    }

    /// What the interceptors of the rollout's protected pods mean for their drains, by the pod's UID.
    pub(super) fn interceptors(
        &self,
        rollout: &NodeRollout,
        pods: &[ProtectedPod],
    ) -> Result<&'a HashMap<String, PodInterception>, NeedsRead> {
        self.require(self.live.interceptors.get(uid_of(rollout)), || {
            Read::Interceptors {
                rollout: uid_of(rollout).to_owned(),
                pods: pods.iter().map(|(pod, _)| key_of(&**pod)).collect(),
            }
        })
    }

    /// Why the Job could not create its pod; `None` if no Event gives a reason, or Events cannot be read.
    pub(super) fn pod_rejection(&self, job: &Job) -> Result<Option<&'a str>, NeedsRead> {
        let message = self.live.pod_rejections.get(uid_of(job)).map(Option::as_deref);
        self.require(message, || Read::PodRejection {
            namespace: job.metadata.namespace.clone().unwrap_or_default(),
            job: uid_of(job).to_owned(),
        })
    }

    /// The names of all cordoned nodes.
    pub(super) fn cordoned(&self) -> Result<&'a [String], NeedsRead> {
        self.require(self.live.cordoned.as_deref(), || Read::Cordoned)
    }

    /// The Jobs of the rollout, or why the controller may not list them.
    pub(super) fn jobs(&self, rollout: &NodeRollout) -> Result<&'a Result<Vec<Job>, String>, NeedsRead> {
        let action = rollout.spec.action.job.as_ref();
        self.jobs_in(JobScope {
            rollout: uid_of(rollout).to_owned(),
            namespace: action.map_or_default(|job| job.namespace.clone()),
        })
    }

    /// Like [`Self::jobs`], for a rollout that may have vanished.
    pub(super) fn jobs_in(&self, scope: JobScope) -> Result<&'a Result<Vec<Job>, String>, NeedsRead> {
        self.require(self.live.jobs.get(&scope), || Read::Jobs(scope))
    }

    /// The Job template of the rollout, or why it cannot be used.
    pub(super) fn template(
        &self,
        rollout: &NodeRollout,
    ) -> Result<Result<&'a JobTemplateSpec, Explanation>, NeedsRead> {
        let uid = uid_of(rollout);
        // Request both reads before returning `NeedsRead` for either, so that they are made together.
        let jobs = self.jobs(rollout);
        let template = self.require(self.live.templates.get(uid), || Read::Template(uid.to_owned()));
        let recorded = rollout
            .status
            .as_ref()
            .map(|status| status.job_template_hash.as_str());
        let recorded = recorded.filter(|hash| !hash.is_empty());
        let usable = match (template?, jobs?) {
            (Err(explanation), _) => Err(explanation.clone()),
            (_, Err(message)) => Err(Explanation::of_cause(Cause::JobNotCreated, message)),
            (Ok(template), _) if recorded.is_some_and(|hash| hash != template_hash(template)) => {
                let message =
                    "The Job template of the CronJob has changed. Restore it, or create a new rollout.";
                Err(Explanation::of_cause(Cause::JobNotCreated, message))
            }
            (Ok(template), _) => Ok(template),
        };
        if usable.is_err() {
            self.poll(TEMPLATE_POLL);
        }
        Ok(usable)
    }

    /// The desired replicas of the workload; `None` if the controller does not support the workload's kind, or is not allowed to
    /// read its scale subresource.
    pub(super) fn replicas(&self, workload: &WorkloadKey) -> Result<Option<i32>, NeedsRead> {
        let replicas = self.live.replicas.get(workload).copied();
        self.require(replicas, || Read::Replicas(workload.clone()))
    }
}
