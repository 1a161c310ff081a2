//! Builds the Job for one attempt of an EvictionHook (a *hook*), and interprets the Job's state. Pure functions.
//!
//! A *slot* is a pod's entry in the hook's status. The *drain taint* is the taint that Drydock puts on a node late in a drain, to
//! keep DaemonSet pods off it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use drydock_client::evictionhook::{
    EvictionHook, NAME_LABEL, POD_ANNOTATION, REQUEST_UID_LABEL, Slot, UID_LABEL,
};
use drydock_client::nodemaintenance::{DRAIN_TAINT, DRAIN_TAINT_EFFECT};
use drydock_drain::hooks;
use drydock_drain::node_drain::is_drained_by_other;
use drydock_drain::nodes::is_cordoned;
use drydock_drain::nodes::node_conditions::{self, DRAINED};
use drydock_drain::pods::UNSCHEDULABLE_TAINT;
use drydock_drain::pods::work::ContainerActivity;
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_drain::surge::Constraints;
use drydock_machinery::excerpt::cut;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::{
    EnvVar, Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, PreferredSchedulingTerm, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use super::model::ActionProgress;
use crate::cache::node_state::record;
use crate::cache::pod::Pod;
use crate::controllers::jobs;

/// How long a finished Job is kept. A successful Job is deleted earlier, when its slot is freed.
const TTL_SECONDS: i32 = 24 * 60 * 60;
/// The maximum number of cordoned nodes that the Job's preferred node affinity avoids.
const MAX_AVOIDED_NODES: usize = 100;
/// How long after its grace period a terminating pod of a deleted Job still counts as running. The limit is needed because the
/// pod's node may never report that the pod has ended.
const TERMINATION_MARGIN: SignedDuration = SignedDuration::from_secs(5);
/// How many bytes of another program's message are quoted.
const MAX_QUOTE_BYTES: usize = 600;

/// The facts about the cluster's nodes that decide where the Jobs of one hook may run.
#[derive(Debug, Default)]
pub(super) struct JobNodes {
    /// The nodes that are unready, cordoned or being drained.
    pub(super) out_of_service: Vec<Arc<Node>>,
    /// The names of the nodes that have a pod which the hook selects and which is not terminating.
    pub(super) hosts: HashSet<String>,
    /// Whether the hook selects a DaemonSet pod or a static pod. Such pods can be evicted while their node has the drain taint.
    pub(super) has_node_pods: bool,
}

impl JobNodes {
    /// Whether a Job must not run on the node, because the node is drained and may be shut down at any moment.
    ///
    /// A node that is still being drained is ruled out too, since it can be reported as drained just as the scheduler places the
    /// Job there. But such a node is allowed while it still has one of the hook's pods, since its drain normally cannot finish
    /// before that pod is evicted.
    fn is_ruled_out(&self, node: &Node) -> bool {
        is_drained(node) || (is_draining(node) && !self.hosts.contains(&node.name_any()))
    }

    /// Whether the Job must tolerate the drain taint, because one of the hook's pods may be evicted from a tainted node.
    ///
    /// Otherwise the Job does not get the toleration. If a node gets the taint after the Job was created, the Job's pod then
    /// stays off that node, even before the controller has replaced the Job.
    fn must_tolerate_drain_taint(&self) -> bool {
        let is_tainted = |node: &Node| {
            let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
            taints.any(|taint| taint.key == DRAIN_TAINT)
        };
        let is_tainted_host = |node: &Node| is_tainted(node) && self.hosts.contains(&node.name_any());
        self.has_node_pods || self.out_of_service.iter().map(Arc::as_ref).any(is_tainted_host)
    }
}

/// The name of an attempt's Job. The name also depends on the UID of the EvictionRequest, because the pod's replacement may reuse
/// the pod's name.
pub(super) fn name(hook: &EvictionHook, slot: &Slot, attempt: i32) -> String {
    let uid = hook.metadata.uid.as_deref().unwrap_or_default();
    let identity = format!("{uid}/{}/{attempt}", slot.request_uid);
    jobs::name(&format!("{}-{}", hook.name_any(), slot.pod), &identity)
}

/// Builds the Job named `slot.job` from the template. `address` is the IP address of the pod that is to be evicted.
pub(super) fn of(
    hook: &EvictionHook,
    (slot, address): (&Slot, &str),
    template: &JobTemplateSpec,
    rules: &RequestLabels,
    nodes: &JobNodes,
) -> Job {
    let (namespace, uid) = (
        hook.namespace().unwrap_or_default(),
        hook.uid().unwrap_or_default(),
    );
    let labels = BTreeMap::from([
        (NAME_LABEL.to_owned(), hook.name_any()),
        (UID_LABEL.to_owned(), uid.clone()),
        (REQUEST_UID_LABEL.to_owned(), slot.request_uid.clone()),
    ]);
    let mut job = jobs::copy(template, rules, labels, (&namespace, &slot.job));
    job.metadata.owner_references = Some(vec![OwnerReference {
        api_version: EvictionHook::api_version(&()).into_owned(),
        kind: EvictionHook::kind(&()).into_owned(),
        name: hook.name_any(),
        uid,
        controller: Some(true),
        block_owner_deletion: None,
    }]);
    let spec = job.spec.get_or_insert_default();
    (spec.ttl_seconds_after_finished, spec.suspend) = (Some(TTL_SECONDS), None);
    for metadata in [&mut job.metadata, spec.template.metadata.get_or_insert_default()] {
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.insert(POD_ANNOTATION.to_owned(), slot.pod.clone());
    }
    let pod = spec.template.spec.get_or_insert_default();
    let variables = [
        ("POD_NAME", slot.pod.as_str()),
        ("POD_NAMESPACE", &namespace),
        ("POD_IP", address),
        ("NODE_NAME", &slot.node),
    ];
    for container in pod
        .containers
        .iter_mut()
        .chain(pod.init_containers.iter_mut().flatten())
    {
        let mut own = container.env.take().unwrap_or_default();
        own.retain(|one| variables.iter().all(|(name, _)| one.name != *name));
        // Put these variables first, so that the template's variables can refer to them.
        let given = variables.iter().map(|(name, value)| EnvVar {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
            value_from: None,
        });
        container.env = Some(given.chain(own).collect());
    }
    set_scheduling_rules(pod, &slot.node, nodes);
    job
}

fn tolerate(pod: &mut PodSpec, key: &str) {
    pod.tolerations.get_or_insert_default().push(Toleration {
        key: Some(key.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some(DRAIN_TAINT_EFFECT.to_owned()),
        ..Toleration::default()
    });
}

/// Sets the Job's tolerations and node affinity. All nodes may be cordoned, so the Job tolerates a cordon. A preferred node
/// affinity avoids the cordoned nodes, and also `own_node`, the node of the pod that is to be evicted. A required node affinity
/// keeps the Job off the nodes for which `JobNodes::is_ruled_out` is true.
fn set_scheduling_rules(pod: &mut PodSpec, own_node: &str, nodes: &JobNodes) {
    tolerate(pod, UNSCHEDULABLE_TAINT);
    if nodes.must_tolerate_drain_taint() {
        tolerate(pod, DRAIN_TAINT);
    }
    let mut cordoned = Vec::from_iter((!own_node.is_empty()).then(|| own_node.to_owned()));
    let mut drained = Vec::new();
    for node in &nodes.out_of_service {
        if nodes.is_ruled_out(node) {
            drained.push(node.name_any());
        } else if is_cordoned(node) && node.metadata.name.as_deref() != Some(own_node) {
            cordoned.push(node.name_any());
        }
    }
    cordoned.truncate(MAX_AVOIDED_NODES);
    // A `matchFields` requirement takes only one value, so each node needs its own requirement. See
    // `ValidateNodeFieldSelectorRequirement` in
    // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/apis/core/validation/validation.go>
    let not_in = |names: Vec<String>| -> Vec<_> {
        let requirements = names.into_iter().map(|name| NodeSelectorRequirement {
            key: "metadata.name".to_owned(),
            operator: "NotIn".to_owned(),
            values: Some(vec![name]),
        });
        requirements.collect()
    };
    let affinity = pod
        .affinity
        .get_or_insert_default()
        .node_affinity
        .get_or_insert_default();
    if !cordoned.is_empty() {
        let preferred = &mut affinity.preferred_during_scheduling_ignored_during_execution;
        preferred.get_or_insert_default().push(PreferredSchedulingTerm {
            weight: 100,
            preference: NodeSelectorTerm {
                match_fields: Some(not_in(cordoned)),
                match_expressions: None,
            },
        });
    }
    if !drained.is_empty() {
        let required = affinity
            .required_during_scheduling_ignored_during_execution
            .get_or_insert_default();
        if required.node_selector_terms.is_empty() {
            required.node_selector_terms.push(NodeSelectorTerm::default());
        }
        let drained = not_in(drained);
        for term in &mut required.node_selector_terms {
            term.match_fields.get_or_insert_default().extend(drained.clone());
        }
    }
}

pub(super) fn is_drained(node: &Node) -> bool {
    node_conditions::find(node, DRAINED).is_some_and(|one| one.status == "True")
}

pub(super) fn is_draining(node: &Node) -> bool {
    is_drained_by_other(node)
        || (is_cordoned(node) && record(node).is_some_and(|record| record.draining().is_some()))
}

/// The progress of a Job. `job` is `None` if the Job does not exist, and `pods` are the Job's pods.
pub(super) fn progress(job: Option<&Job>, pods: &[&Pod], nodes: &JobNodes, now: Timestamp) -> ActionProgress {
    let is_overdue = |pod: &Pod| {
        let end = pod.metadata.deletion_timestamp.as_ref();
        end.is_some_and(|end| now.duration_since(end.0) > TERMINATION_MARGIN)
    };
    let live: Vec<_> = pods
        .iter()
        .filter(|pod| !pod.is_terminal() && !is_overdue(pod))
        .collect();
    let Some(job) = job else {
        return if live.is_empty() {
            ActionProgress::Absent
        } else {
            ActionProgress::Running(String::new())
        };
    };
    if jobs::condition(job, "Complete").is_some() {
        return ActionProgress::Succeeded;
    }
    if let Some(failure) = jobs::condition(job, "Failed") {
        let (namespace, name) = (job.namespace().unwrap_or_default(), job.name_any());
        let cause = quote(jobs::cause(failure));
        return ActionProgress::JobFailed(hooks::job_failure(&namespace, &name, &cause));
    }
    let template = job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    let is_at_work = |pod: &Pod| {
        pod.status.work == ContainerActivity::Running
            && !pod.is_terminating()
            && why_not_starting(pod).is_none()
    };
    let has_succeeded = |pod: &Pod| pod.status.phase.as_deref() == Some("Succeeded");
    if live.iter().any(|pod| is_at_work(pod))
        || (live.is_empty() && pods.iter().any(|pod| has_succeeded(pod)))
    {
        return ActionProgress::Running(String::new());
    }
    let has_node = live
        .iter()
        .any(|pod| pod.spec.node_name.is_some() && !pod.is_terminating());
    let drained = nodes
        .out_of_service
        .iter()
        .map(Arc::as_ref)
        .filter(|node| nodes.is_ruled_out(node));
    // Check the Job's scheduling rules as if it tolerated the drain taint, because Drydock may remove that taint from a drained
    // node again.
    let may_use_drained = |pod: &PodSpec| {
        let mut pod = pod.clone();
        tolerate(&mut pod, DRAIN_TAINT);
        Constraints::of(&pod).allow_any(drained, [])
    };
    if !has_node && template.is_some_and(may_use_drained) {
        return ActionProgress::Misplaced;
    }
    live.iter()
        .find_map(|pod| why_not_starting(pod))
        .map_or(ActionProgress::Starting, ActionProgress::Stuck)
}

/// Why a pod of the Job does not start, as the end of a sentence.
fn why_not_starting(pod: &Pod) -> Option<String> {
    let is_failing = pod.status.has_failing_container || pod.status.has_failing_init_container;
    let failing = || is_failing.then(|| format!("a container of {} fails to start.", pod.name()));
    pod.unschedulable().map(quote).or_else(failing)
}

/// Shortens another program's message, and ends it with a period, so that it can end a sentence.
pub(super) fn quote(message: &str) -> String {
    format!("{}.", cut(message.trim_end_matches('.'), MAX_QUOTE_BYTES))
}

#[cfg(test)]
mod tests;
