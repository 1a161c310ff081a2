//! Recognizes the pods of the Job that a NodeRollout runs on a node. Drains of that node do not evict them.
//!
//! The rollout's maintenance names the Job in an annotation, before the Job exists. A pod is recognized by its namespace and its
//! owner reference to that Job. Its labels are not trusted, because any tenant can set them.

use std::collections::HashSet;
use std::sync::Arc;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{JOB_ANNOTATION, UID_LABEL};

use super::model::Maintenance;
use crate::cache::pod::Pod;

/// The namespace and the name of the Job that a rollout runs on the node of this maintenance.
pub(crate) fn of_maintenance(maintenance: &NodeMaintenance) -> Option<(&str, &str)> {
    let metadata = &maintenance.metadata;
    metadata.labels.as_ref()?.get(UID_LABEL)?;
    metadata
        .annotations
        .as_ref()?
        .get(JOB_ANNOTATION)?
        .split_once('/')
}

/// The namespace and the name of the Job that controls the pod.
pub(crate) fn of_pod(pod: &Pod) -> Option<(&str, &str)> {
    let (kind, name) = pod.controller_owner()?;
    (kind == "Job").then(|| (pod.namespace(), name))
}

/// The rollouts' Jobs, each as the index of its node, its namespace and its name.
pub(super) struct RolloutJobs<'a>(HashSet<(usize, &'a str, &'a str)>);

impl<'a> RolloutJobs<'a> {
    /// `objects[i]` must be the API object of `maintenances[i]`.
    pub(super) fn of(maintenances: &[Maintenance], objects: &'a [Arc<NodeMaintenance>]) -> Self {
        let mut jobs = HashSet::new();
        for (maintenance, object) in maintenances.iter().zip(objects) {
            if let Some((namespace, name)) = of_maintenance(object) {
                jobs.extend(maintenance.nodes.iter().map(|node| (*node, namespace, name)));
            }
        }
        Self(jobs)
    }

    /// Whether the pod belongs to the Job of the node with this index.
    pub(super) fn contains(&self, node: usize, pod: &Pod) -> bool {
        of_pod(pod).is_some_and(|(namespace, name)| self.0.contains(&(node, namespace, name)))
    }
}
