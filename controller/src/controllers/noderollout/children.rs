//! Builds and inspects a rollout's *children*: the maintenances and Jobs that it creates. Pure functions.
//!
//! An *entry* is a node's item in the rollout's `status.nodes`. The *action* is what the rollout does to a drained node, such as
//! a reboot or a Job.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, DRAINED, NodeMaintenance, Stage};
use drydock_client::noderollout::{
    JOB_ANNOTATION, JobAction, MEMBER_UID_ANNOTATION, NAME_LABEL, NodeRollout, Phase, RolloutNode, UID_LABEL,
};
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_drain::rollout::node_to_verify;
use drydock_machinery::rollout::maintenance_spec;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{
    Job, JobSpec, JobTemplateSpec, PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
};
use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::{Resource, ResourceExt};

use super::template;
use crate::controllers::jobs;

pub(crate) fn uid_of(object: &impl Resource) -> &str {
    object.meta().uid.as_deref().unwrap_or_default()
}

pub(crate) fn name_of(object: &impl Resource) -> &str {
    object.meta().name.as_deref().unwrap_or_default()
}

/// The UID of the rollout that created the object.
pub(crate) fn rollout_of(object: &impl Resource) -> Option<&str> {
    object.meta().labels.as_ref()?.get(UID_LABEL).map(String::as_str)
}

/// Generates a name for a new maintenance or Job, which the caller stores in the entry. The name depends on the entry's start
/// time and phase, so a node that the rollout retries gets a new name.
///
/// The name must be a valid label value, because Kubernetes copies a Job's name into a label of its pods.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/batch/job/strategy.go>
pub(crate) fn child_name(rollout: &NodeRollout, entry: &RolloutNode) -> String {
    let start = entry.start_time.as_ref().map_or(0, |time| time.0.as_second());
    let identity = format!("{}/{}/{start}/{}", uid_of(rollout), entry.uid, entry.phase);
    jobs::name(
        &format!("{}-{}", name_of(rollout), node_to_verify(entry)),
        &identity,
    )
}

/// The digest of a Job template.
pub(crate) fn template_hash(template: &JobTemplateSpec) -> String {
    jobs::hex_digest(&serde_json::to_string(template).unwrap_or_default())
}

fn labels(rollout: &NodeRollout) -> BTreeMap<String, String> {
    let labels = [(NAME_LABEL, name_of(rollout)), (UID_LABEL, uid_of(rollout))];
    BTreeMap::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned())))
}

/// Builds the maintenance for a node. It drains the node or, if the node has failed, only keeps it cordoned.
///
/// The maintenance has no owner reference. Otherwise, deleting the rollout could make the garbage collector uncordon a node in
/// the middle of its action.
pub(crate) fn maintenance(rollout: &NodeRollout, entry: &RolloutNode) -> NodeMaintenance {
    let mut spec = maintenance_spec(&rollout.spec, node_to_verify(entry));
    if entry.phase == Phase::Failed {
        spec.stage = Stage::Cordon;
    }
    let job = rollout.spec.action.job.as_ref();
    let job = job.map(|action| {
        (
            JOB_ANNOTATION.to_owned(),
            format!("{}/{}", action.namespace, entry.job),
        )
    });
    // Bind the maintenance to the node's UID. That is not possible for a new node that replaces the entry's node, because the
    // status does not have the new node's UID.
    let member = entry
        .replacement
        .is_empty()
        .then(|| (MEMBER_UID_ANNOTATION.to_owned(), entry.uid.clone()));
    NodeMaintenance {
        metadata: ObjectMeta {
            name: Some(entry.maintenance.clone()),
            labels: Some(labels(rollout)),
            annotations: Some(
                job.into_iter()
                    .chain(member)
                    .chain(template::annotation(rollout))
                    .collect(),
            ),
            ..ObjectMeta::default()
        },
        spec,
        status: None,
    }
}

/// The node of a rollout's maintenance.
pub(crate) fn node_of(child: &NodeMaintenance) -> Option<&str> {
    let term = child.spec.node_selector.as_ref()?.node_selector_terms.first()?;
    term.match_fields.first()?.values.first().map(String::as_str)
}

/// Whether the maintenance is completed or being deleted.
pub(crate) fn is_ended(child: &NodeMaintenance) -> bool {
    child.spec.stage == Stage::Complete || child.metadata.deletion_timestamp.is_some()
}

/// When the maintenance was completed, or else when its deletion began.
pub(crate) fn ended_since(child: &NodeMaintenance) -> Option<&Time> {
    let mut stages = child.status.iter().flat_map(|status| &status.stage_statuses);
    let complete = stages.find(|stage| stage.name == Stage::Complete);
    complete
        .and_then(|stage| stage.start_timestamp.as_ref())
        .or(child.metadata.deletion_timestamp.as_ref())
}

/// Whether the maintenance still has its finalizer. While it does, its node may still be cordoned.
pub(crate) fn has_finalizer(child: &NodeMaintenance) -> bool {
    child.finalizers().iter().any(|one| one == COMPLETION_FINALIZER)
}

/// Whether the maintenance has ended and released its node.
pub(crate) fn is_released(child: &NodeMaintenance) -> bool {
    is_ended(child) && !has_finalizer(child)
}

/// When the maintenance's condition `Drained` became true; `None` if it is not true. The condition stays true after the
/// maintenance has completed, so the node may be back in service.
pub(crate) fn drained_since(child: &NodeMaintenance) -> Option<Timestamp> {
    let mut conditions = child.status.as_ref()?.conditions.iter();
    let drained = conditions.find(|one| one.type_ == DRAINED && one.status == "True")?;
    Some(drained.last_transition_time.0)
}

/// Builds the Job `name` from the template, to run on `node`.
pub(crate) fn job(
    rollout: &NodeRollout,
    action: &JobAction,
    template: &JobTemplateSpec,
    rules: &RequestLabels,
    (name, node): (&str, &str),
) -> Job {
    let mut job = jobs::copy(template, rules, labels(rollout), (&action.namespace, name));
    let spec = job.spec.get_or_insert_default();
    // Remove the TTL: the rollout has to see the Job's result, and deletes the Job itself afterwards.
    spec.ttl_seconds_after_finished = None;
    spec.suspend = None;
    // By default, a Job replaces a pod as soon as that pod is terminating. The rollout leaves a working pod alone, so it could not
    // withdraw the Job before the second pod starts.
    spec.pod_replacement_policy = Some("Failed".to_owned());
    let pod = spec.template.spec.get_or_insert_default();
    pod.node_name = Some(node.to_owned());
    // Tolerate every taint, so that a NoExecute taint, such as that of an unready node, does not interrupt the Job.
    pod.tolerations = Some(vec![Toleration {
        operator: Some("Exists".to_owned()),
        ..Toleration::default()
    }]);
    if action.expect_reboot == Some(true) {
        // Disable retries: the reboot kills the pod, and a retry would reboot the node again.
        pod.restart_policy = Some("Never".to_owned());
        spec.backoff_limit = Some(0);
        spec.pod_failure_policy = None;
    } else {
        fail_on_eviction(spec);
    }
    job
}

/// Keeps the Job from repeating the work of an evicted pod. The rollout sees to that too, but an eviction is most likely to pass
/// the bridge while Drydock is down.
///
/// Kubernetes accepts such a policy only for pods that are never restarted.
fn fail_on_eviction(spec: &mut JobSpec) {
    let restart_policy = spec
        .template
        .spec
        .as_ref()
        .and_then(|pod| pod.restart_policy.as_deref());
    let is_retried = spec.backoff_limit != Some(0) || spec.pod_failure_policy.is_some();
    if is_retried && restart_policy == Some("Never") {
        let evicted = PodFailurePolicyOnPodConditionsPattern {
            type_: "DisruptionTarget".to_owned(),
            status: Some("True".to_owned()),
        };
        let rule = PodFailurePolicyRule {
            action: "FailJob".to_owned(),
            on_exit_codes: None,
            on_pod_conditions: Some(vec![evicted]),
        };
        // The first rule that matches decides.
        spec.pod_failure_policy
            .get_or_insert_default()
            .rules
            .insert(0, rule);
    }
}
