//! An in-memory cluster for the rollout planner's tests: the objects, the controller's caches of them, and a stand-in for the
//! nodemaintenance controller. A *round* is one reconcile of all rollouts.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::nodeagent::{DUTIES_ANNOTATION, POD_ANNOTATION};
use drydock_client::nodemaintenance::{
    COMPLETION_FINALIZER, NodeMaintenance, RESTORED_ANNOTATION, STATUS_ANNOTATION, Stage,
    WAS_RESTORED_ANNOTATION,
};
use drydock_client::noderollout::{BLOCKED, NodeRollout, RolloutNode};
pub(super) use drydock_drain::nodes::is_cordoned;
use drydock_drain::nodes::reboots::BLOCKED_ANNOTATION;
use drydock_drain::placement::is_node_ready;
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_drain::rollout::{RolloutNodeMetadata, condition, entries};
use drydock_machinery::rollout::{Gates, selector_of};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::selectors::Selectors;
use crate::controllers::nodemaintenance::ClusterIndex;
use crate::controllers::nodemaintenance::lookups::PodInterception;
use crate::controllers::nodemaintenance::own_pods::inventory::OwnPodInventory;
use crate::controllers::noderollout::children::{
    drained_since, has_finalizer, is_ended, name_of, node_of, rollout_of, uid_of,
};
use crate::controllers::noderollout::evaluator::{TriggerEvaluator, sources};
use crate::controllers::noderollout::job_pods::JobPods;
use crate::controllers::noderollout::model::{
    Cluster, Explanation, LiveReads, NodeDetails, Plan, Read, Write,
};
use crate::controllers::noderollout::plan::Planner;
use crate::controllers::noderollout::surges::SurgePredictor;
use crate::controllers::noderollout::workloads::WorkloadPodCounts;
use crate::fixtures::{merge, typed};
use crate::runtime::informer::{Change, Store};

pub(super) type Objects<K> = BTreeMap<String, Arc<K>>;

#[derive(Default)]
pub(super) struct World {
    /// The current time, in seconds since the Unix epoch.
    pub(super) now: i64,
    version: u64,
    pub(super) rollouts: Objects<NodeRollout>,
    pub(super) nodes: Objects<Node>,
    pub(super) maintenances: Objects<NodeMaintenance>,
    pub(super) jobs: Objects<Job>,
    /// What the caches show, if they are behind.
    pub(super) cached_nodes: Option<Objects<Node>>,
    pub(super) cached_maintenances: Option<Objects<NodeMaintenance>>,
    pub(super) pods: Objects<Pod>,
    pub(super) hooks: Vec<EvictionHook>,
    /// What the lookups of interceptors find, by the pod's UID.
    pub(super) interceptors: HashMap<String, PodInterception>,
    pub(super) budgets: Vec<PodDisruptionBudget>,
    pub(super) surges: SurgePredictor,
    /// The changes that the watch of pods has not delivered, while it is paused.
    pub(super) held_pod_changes: Option<Vec<Change<Pod>>>,
    pub(super) index: ClusterIndex,
    pub(super) workloads: WorkloadPodCounts,
    pub(super) job_pods: JobPods,
    labels: RequestLabels,
    /// The result of each read of the gates on objects and on Prometheus: the gate that fails, or `None` if all pass.
    pub(super) closed_gate: Option<Explanation>,
    /// The message of every Job's Event `FailedCreate`.
    pub(super) pod_rejection: Option<String>,
    pub(super) own: OwnPodInventory,
    pub(super) watch_failure: Option<String>,
    /// Whether all reads fail.
    pub(super) is_unreadable: bool,
    /// The Job template of the action's CronJob; `None` if the CronJob is missing.
    pub(super) template: Option<JobTemplateSpec>,
    pub(super) replicas: Option<i32>,
    pub(super) rejections: HashMap<String, String>,
    /// The nodes whose drain a PDB blocks.
    pub(super) stuck: Vec<String>,
    pub(super) events: Vec<&'static str>,
    /// The names of the maintenances and Jobs that were created, in order.
    pub(super) created: Vec<String>,
    pub(super) writes: usize,
    pub(super) reads: usize,
    /// What the controller keeps of nodes between rounds.
    details: HashMap<String, NodeDetails>,
    evaluator: TriggerEvaluator,
}

/// One write of a plan.
pub(super) enum Call {
    /// A status write: the rollout with its new status, and the reasons of the Events that follow the write.
    Status(Box<NodeRollout>, Vec<&'static str>),
    Write(String, Write),
    Node(String, Value),
}

fn patched<K: Serialize + DeserializeOwned>(object: &K, patch: &Value) -> Arc<K> {
    let mut value = json!(object);
    merge(&mut value, patch);
    Arc::new(typed(value))
}

impl World {
    /// Creates the nodes `n1`, `n2`, … with the label `pool=old`, and the rollout `r`, which selects that label.
    pub(super) fn new(nodes: usize, spec: &Value) -> Self {
        let mut world = Self {
            template: Some(typed(
                json!({"spec": {"ttlSecondsAfterFinished": 1, "template": {}}}),
            )),
            ..Self::default()
        };
        for number in 1..=nodes {
            world.add_node(&format!("n{number}"));
        }
        world.now = 100;
        world.add_rollout("r", spec);
        world.now = 101;
        world
    }

    pub(super) fn time(&self) -> Time {
        Time(Timestamp::from_second(self.now).unwrap())
    }

    /// A new resource version or UID.
    pub(super) fn next(&mut self) -> String {
        self.version += 1;
        self.version.to_string()
    }

    pub(super) fn add_node(&mut self, name: &str) {
        let id = self.next();
        let node = json!({
            "metadata": {"name": name, "uid": id, "creationTimestamp": self.time(), "labels": {"pool": "old"}},
        });
        self.nodes.insert(name.to_owned(), Arc::new(typed(node)));
        self.boot(name);
    }

    pub(super) fn add_rollout(&mut self, name: &str, spec: &Value) {
        let term = json!({"matchExpressions": [{"key": "pool", "operator": "In", "values": ["old"]}]});
        let mut rollout = json!({
            "metadata": {"name": name, "uid": name, "creationTimestamp": self.time()},
            "spec": {"nodeSelector": {"nodeSelectorTerms": [term]}},
        });
        merge(&mut rollout["spec"], spec);
        self.rollouts.insert(name.to_owned(), Arc::new(typed(rollout)));
    }

    /// Adds a maintenance in the stage Cordon for the node. It belongs to no rollout.
    pub(super) fn add_maintenance(&mut self, name: &str, node: &str) {
        let spec = json!({"stage": "Cordon", "nodeSelector": selector_of(node)});
        let maintenance = typed(json!({"metadata": {"name": name, "uid": self.next()}, "spec": spec}));
        self.maintenances.insert(name.to_owned(), Arc::new(maintenance));
    }

    pub(super) fn patch_node(&mut self, name: &str, patch: &Value) {
        let mut patch = patch.clone();
        patch["metadata"]["resourceVersion"] = json!(self.next());
        if let Some(node) = self.nodes.get_mut(name) {
            *node = patched(&**node, &patch);
        }
    }

    pub(super) fn label(&mut self, name: &str, key: &str, value: Option<&str>) {
        self.patch_node(name, &json!({"metadata": {"labels": {key: value}}}));
    }

    pub(super) fn cordon(&mut self, name: &str, is_cordoned: bool) {
        self.patch_node(name, &json!({"spec": {"unschedulable": is_cordoned}}));
    }

    pub(super) fn set_ready(&mut self, name: &str, is_ready: bool) {
        let ready = json!({
            "type": "Ready", "status": if is_ready { "True" } else { "Unknown" },
            "lastHeartbeatTime": self.time(), "lastTransitionTime": self.time(),
        });
        self.patch_node(name, &json!({"status": {"conditions": [ready]}}));
    }

    pub(super) fn set_boot_id(&mut self, name: &str) {
        let id = self.next();
        self.patch_node(name, &json!({"status": {"nodeInfo": {"bootID": id}}}));
    }

    pub(super) fn boot(&mut self, name: &str) {
        self.set_boot_id(name);
        self.set_ready(name, true);
    }

    pub(super) fn patch_rollout(&mut self, name: &str, patch: &Value) {
        let rollout = self.rollouts.get_mut(name).unwrap();
        *rollout = patched(&**rollout, patch);
        self.details.clear();
    }

    pub(super) fn set_spec(&mut self, spec: &Value) {
        self.patch_rollout("r", &json!({"spec": spec}));
    }

    pub(super) fn delete_rollout(&mut self, name: &str) {
        self.patch_rollout(name, &json!({"metadata": {"deletionTimestamp": self.time()}}));
    }

    pub(super) fn patch_maintenance(&mut self, name: &str, patch: &Value) {
        if let Some(maintenance) = self.maintenances.get_mut(name) {
            *maintenance = patched(&**maintenance, patch);
        }
    }

    pub(super) fn end_job(&mut self, name: &str, type_: &str) {
        let ended =
            json!({"type": type_, "status": "True", "message": "why", "lastTransitionTime": self.time()});
        self.set_job_status(name, &json!({"conditions": [ended]}));
    }

    pub(super) fn set_job_status(&mut self, name: &str, status: &Value) {
        let job = self.jobs.get_mut(name).unwrap();
        *job = patched(&**job, &json!({"status": status}));
    }

    /// Gives the node a ready node agent that can reboot it.
    pub(super) fn add_agent(&mut self, node: &str) {
        let pod = format!("agent-{node}");
        let annotations = json!({DUTIES_ANNOTATION: "Reboot", POD_ANNOTATION: format!("shop/{pod}")});
        self.patch_node(node, &json!({"metadata": {"annotations": annotations}}));
        self.put_pod(&pod, "DaemonSet", node, true);
    }

    /// Publishes or withdraws an inhibitor that blocks the node's reboot, as the node agent does.
    pub(super) fn inhibit(&mut self, node: &str, is_inhibited: bool) {
        let annotations = json!({BLOCKED_ANNOTATION: is_inhibited.then_some("APT")});
        self.patch_node(node, &json!({"metadata": {"annotations": annotations}}));
    }

    /// One step of the nodemaintenance controller for a maintenance. Returns whether it changed anything.
    pub(super) fn maintain(&mut self, name: &str) -> bool {
        let Some(one) = self.maintenances.get(name).cloned() else {
            return false;
        };
        let node = node_of(&one).unwrap();
        let is_due = one.spec.stage == Stage::Drain && !self.stuck.iter().any(|stuck| stuck == node);
        let patch = match (is_ended(&one), has_finalizer(&one)) {
            (true, false) => {
                return one.metadata.deletion_timestamp.is_some() && self.maintenances.remove(name).is_some();
            }
            (true, true) => json!({
                "metadata": {"finalizers": null}, "spec": {"stage": "Complete"},
                "status": {"stageStatuses": [{"name": "Complete", "startTimestamp": self.time()}]},
            }),
            (false, false) => {
                let blocker =
                    json!({"namespace": "shop", "pod": "db", "reason": "Budget", "message": "PDB db."});
                let blockers = self
                    .stuck
                    .iter()
                    .any(|stuck| stuck == node)
                    .then_some(blocker)
                    .into_iter()
                    .collect::<Vec<_>>();
                json!({
                    "metadata": {"finalizers": [COMPLETION_FINALIZER]},
                    "status": {"nodeStatuses": [{"nodeRef": {"name": node}}], "blockers": blockers},
                })
            }
            (false, true) if is_due && drained_since(&one).is_none() => {
                let drained = json!({"type": "Drained", "status": "True", "lastTransitionTime": self.time()});
                json!({"status": {"conditions": [drained], "blockers": null}})
            }
            (false, true) => return false,
        };
        self.patch_maintenance(name, &patch);
        self.update_node_record(node);
        true
    }

    /// Cordons the node if a maintenance holds it, and otherwise restores its earlier state.
    pub(super) fn update_node_record(&mut self, name: &str) {
        let Some(node) = self.nodes.get(name) else { return };
        let was = node_state::record(node).map_or(is_cordoned(node), |record| record.was_unschedulable);
        let holders = self
            .maintenances
            .values()
            .filter(|one| has_finalizer(one) && node_of(one) == Some(name));
        let holders: Vec<_> = holders
            .map(|one| json!({"name": name_of(&**one), "stage": one.spec.stage}))
            .collect();
        let record = json!({"maintenances": holders, "wasUnschedulable": was}).to_string();
        let record = (!holders.is_empty()).then_some(record);
        let spec = json!({"unschedulable": was || record.is_some()});
        self.patch_node(
            name,
            &json!({"metadata": {"annotations": {STATUS_ANNOTATION: record}}, "spec": spec}),
        );
    }

    /// Plans a round. Returns its writes, and when the next round is due.
    pub(super) fn plan(&mut self) -> (Vec<Call>, Option<i64>) {
        let sources = sources(self.rollouts.values().map(Arc::as_ref));
        if sources != self.evaluator.sources {
            self.evaluator = TriggerEvaluator::compile(sources);
        }
        let nodes = self.cached_nodes.as_ref().unwrap_or(&self.nodes);
        let maintenances = self.cached_maintenances.as_ref().unwrap_or(&self.maintenances);
        let reads_pods = !self.hooks.is_empty() || !self.budgets.is_empty();
        let read = self.pods.values().filter(|_| reads_pods);
        let budgets = Store::synced_with(self.budgets.clone());
        let pod_store = Store::synced_with(read.map(|pod| Pod::clone(pod)).collect());
        let hooks = Store::synced_with(self.hooks.clone());
        let cluster = Cluster {
            rollouts: self.rollouts.values().map(Arc::as_ref).collect(),
            nodes: nodes.values().map(Arc::as_ref).collect(),
            maintenances: maintenances.values().map(Arc::as_ref).collect(),
            pods: &self.index,
            pod_store: &pod_store,
            budgets: &budgets,
            surges: &self.surges,
            selectors: &Selectors::default(),
            hooks: &hooks,
            workloads: &self.workloads,
            job_pods: &self.job_pods,
            own: &self.own,
            watch_failure: self.watch_failure.clone(),
            is_node_cache_current: false,
            labels: &self.labels,
            now: self.time().0,
        };
        let planner = Planner::new(&cluster);
        let mut live = LiveReads {
            rejections: self.rejections.clone(),
            details: self.details.clone(),
            ..LiveReads::default()
        };
        loop {
            let plan = planner.plan(&live);
            if plan.reads.is_empty() {
                let next = plan.next.map(Timestamp::as_second);
                let calls = calls(plan);
                self.reads += live.tried.len();
                if self.rollouts.values().any(|one| one.spec.trigger.is_some()) {
                    self.details = live.details;
                }
                return (calls, next);
            }
            for read in plan.reads {
                self.read(read, &mut live);
            }
        }
    }

    fn read(&self, read: Read, live: &mut LiveReads) {
        live.tried.insert(read.clone());
        match read {
            _ if self.is_unreadable => live.failure = Some("Forbidden.".to_owned()),
            Read::Node(name) => {
                let with_gates = self.rollouts.values().filter(|one| !one.spec.gates.is_empty());
                let gates: Vec<_> = with_gates
                    .map(|one| (uid_of(&**one), Ok(Gates::of(&one.spec).unwrap())))
                    .collect();
                let node = self.nodes.get(&name).map(|node| Node::clone(node));
                let gates = gates.iter().map(|(uid, gates)| (*uid, gates));
                let details = node
                    .as_ref()
                    .map(|node| NodeDetails::of(node, gates, &self.evaluator));
                live.details
                    .extend(details.map(|details| (name.clone(), details)));
                live.nodes.insert(name, node);
            }
            Read::Maintenance(name) => {
                let found = self
                    .maintenances
                    .get(&name)
                    .map(|one| NodeMaintenance::clone(one));
                live.maintenances.insert(name, found);
            }
            Read::Cordoned => {
                let cordoned = self.nodes.iter().filter(|(_, node)| is_cordoned(node));
                live.cordoned = Some(cordoned.map(|(name, _)| name.clone()).collect());
            }
            Read::Jobs(scope) => {
                let own = self
                    .jobs
                    .iter()
                    .filter(|(name, _)| name.starts_with(&format!("{}-", scope.rollout)));
                let own = own.map(|(_, job)| Job::clone(job)).collect();
                live.jobs.insert(scope, Ok(own));
            }
            Read::Template(uid) => drop(
                live.templates
                    .insert(uid, self.template.clone().ok_or_else(|| "Missing.".into())),
            ),
            Read::Replicas(workload) => drop(live.replicas.insert(workload, self.replicas)),
            Read::UnreadyNodes => {
                let unready = self.nodes.values().filter(|node| !is_node_ready(node));
                live.unready_nodes = Some(unready.map(|node| Node::clone(node)).collect());
            }
            Read::OtherMaintenances => {
                let others = self
                    .maintenances
                    .values()
                    .filter(|one| rollout_of(&***one).is_none());
                live.other_maintenances = Some(others.map(|one| one.metadata.clone()).collect());
            }
            Read::Pods(scope) => drop(live.pods.insert(scope.clone(), self.list_pods(&scope))),
            Read::PodRejection { job, .. } => {
                live.pod_rejections.insert(job, self.pod_rejection.clone());
            }
            Read::Interceptors { rollout, .. } => {
                drop(live.interceptors.insert(rollout, self.interceptors.clone()));
            }
            Read::Gates(set) => drop(live.gates.insert(set, self.closed_gate.clone())),
        }
    }

    /// Executes a write. A node's patch is dropped if its resource version is stale; no other precondition is checked.
    pub(super) fn call(&mut self, call: Call) {
        self.writes += 1;
        match call {
            Call::Status(rollout, events) => {
                self.events.extend(events);
                self.rollouts
                    .insert(name_of(&*rollout).to_owned(), rollout.into());
            }
            Call::Node(name, patch) => {
                let version = self
                    .nodes
                    .get(&name)
                    .map(|node| json!(node.metadata.resource_version));
                if version.as_ref() == Some(&patch["metadata"]["resourceVersion"]) {
                    self.patch_node(&name, &patch);
                }
            }
            Call::Write(name, Write::Finalizers(finalizers)) => {
                self.patch_rollout(&name, &json!({"metadata": {"finalizers": finalizers}}));
                if finalizers.is_empty() && self.rollouts[&name].metadata.deletion_timestamp.is_some() {
                    self.rollouts.remove(&name);
                }
            }
            Call::Write(name, Write::MarkRestored(time)) => {
                let annotations = json!({RESTORED_ANNOTATION: time, WAS_RESTORED_ANNOTATION: time});
                self.patch_rollout(&name, &json!({"metadata": {"annotations": annotations}}));
            }
            Call::Write(_, Write::CreateMaintenance(mut child)) => {
                let name = name_of(&*child).to_owned();
                if !self.maintenances.contains_key(&name) && !self.rejections.contains_key(&name) {
                    child.metadata.uid = Some(self.next());
                    self.created.push(name.clone());
                    self.maintenances.insert(name, child.into());
                }
            }
            Call::Write(_, Write::DeleteMaintenance { name, .. }) => {
                self.patch_maintenance(&name, &json!({"metadata": {"deletionTimestamp": self.time()}}));
            }
            Call::Write(_, Write::PatchMaintenance { name, patch }) => self.patch_maintenance(&name, &patch),
            Call::Write(_, Write::CreateJob(mut job)) => {
                let name = name_of(&*job).to_owned();
                job.metadata.uid = Some(self.next());
                self.created.push(format!("job/{name}"));
                assert!(self.jobs.insert(name, job.into()).is_none());
            }
            Call::Write(_, Write::DeleteJob { name, .. }) => drop(self.jobs.remove(&name)),
        }
    }

    /// One round of the rollout controller. Returns whether it wrote.
    pub(super) fn round(&mut self) -> bool {
        let (calls, _) = self.plan();
        let has_written = !calls.is_empty();
        for call in calls {
            self.call(call);
        }
        has_written
    }

    /// Runs the rollout controller and the stand-in for the nodemaintenance controller until neither has anything to do.
    pub(super) fn settle(&mut self) -> &mut Self {
        for _ in 0..500 {
            let mut has_changed = self.round();
            for name in self.maintenances.keys().cloned().collect::<Vec<_>>() {
                has_changed |= self.maintain(&name);
            }
            if !has_changed {
                return self;
            }
        }
        panic!("the controllers do not come to rest: {:#?}", self.rollouts);
    }

    pub(super) fn pass(&mut self, seconds: i64) -> &mut Self {
        self.now += seconds;
        self.settle()
    }

    pub(super) fn entry(&self, node: &str) -> RolloutNode {
        let mut all = self.rollouts.values().flat_map(|rollout| entries(rollout));
        all.find(|entry| entry.name == node).unwrap().clone()
    }

    /// Completes the node's maintenance, as an external program does after its action. Then advances the clock by one second, and
    /// runs the controllers.
    pub(super) fn complete(&mut self, node: &str) -> &mut Self {
        self.patch_maintenance(
            &self.entry(node).maintenance,
            &json!({"spec": {"stage": "Complete"}}),
        );
        self.pass(1)
    }

    pub(super) fn retry(&mut self, node: &str) -> &mut Self {
        self.set_spec(&json!({"retries": [{"name": node, "startTime": self.entry(node).start_time}]}));
        self.pass(1)
    }

    /// The nodes in a rollout's status, each as `NAME=PHASE/REASON`. The reason is left out if it is empty or `Action`.
    pub(super) fn state_of(&self, rollout: &str) -> String {
        let listed = entries(&self.rollouts[rollout])
            .iter()
            .map(|entry| match entry.reason.as_str() {
                "" | "Action" => format!("{}={}", entry.name, entry.phase),
                reason => format!("{}={}/{reason}", entry.name, entry.phase),
            });
        listed.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn state(&self) -> String {
        self.state_of("r")
    }

    /// `REASON: MESSAGE` of a condition of `r` that is True; else empty.
    pub(super) fn condition(&self, type_: &str) -> String {
        let found = condition(&self.rollouts["r"], type_).filter(|one| one.status == "True");
        found.map_or_else(String::new, |one| format!("{}: {}", one.reason, one.message))
    }

    pub(super) fn blocked(&self) -> String {
        self.condition(BLOCKED)
    }

    /// The cause or the gate that the status of `r` gives for `Blocked`.
    pub(super) fn blocked_by(&self) -> String {
        let status = self.rollouts["r"].status.as_ref().unwrap();
        let cause = status.blocked_cause.as_ref().map_or("", |cause| cause.as_str());
        format!("{cause}{}", status.blocked_gate)
    }

    pub(super) fn nodes_where(&self, is_meant: impl Fn(&Node) -> bool) -> String {
        let meant = self.nodes.iter().filter(|(_, node)| is_meant(node));
        meant.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// The nodes with a rollout's taints or annotations, and the maintenances, Jobs and finalizers that exist.
    pub(super) fn leftovers(&self) -> Vec<String> {
        let marked = self
            .nodes
            .iter()
            .filter(|(_, node)| RolloutNodeMetadata::of(node) != RolloutNodeMetadata::default());
        let finalizers = self
            .rollouts
            .values()
            .flat_map(|one| one.metadata.finalizers.iter().flatten());
        let children = self.maintenances.keys().chain(self.jobs.keys());
        marked
            .map(|(name, _)| name)
            .chain(finalizers)
            .chain(children)
            .cloned()
            .collect()
    }
}

fn calls(plan: Plan<'_>) -> Vec<Call> {
    let mut calls = Vec::new();
    for one in plan.rollouts {
        let events = one.events.iter().map(|event| event.reason).collect();
        if one.status.is_some() {
            let status = one.status;
            let rollout = NodeRollout {
                status,
                ..one.rollout.clone()
            };
            calls.push(Call::Status(Box::new(rollout), events));
        }
        let name = name_of(one.rollout);
        calls.extend(
            one.writes
                .into_iter()
                .map(|write| Call::Write(name.to_owned(), write)),
        );
    }
    calls.extend(plan.orphaned_jobs.into_iter().map(|(namespace, name)| {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        Call::Write(String::new(), Write::DeleteJob { namespace, name })
    }));
    let nodes = plan.nodes.into_iter();
    calls.extend(nodes.map(|(node, patch)| Call::Node(name_of(node).to_owned(), patch)));
    calls
}
