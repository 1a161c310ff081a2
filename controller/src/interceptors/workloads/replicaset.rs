//! The interceptor `replicaset.apps.k8s.io`. It gives a pod that is about to be evicted the lowest deletion cost. A concurrent
//! scale-down then prefers to delete this pod, so that the workload does not lose two pods.
//!
//! A ReplicaSet still deletes unscheduled, pending and unready pods first:
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/controller_utils.go>

use std::sync::Arc;

use drydock_drain::interceptors::RuleSource;
use drydock_drain::surge::{REPLICA_SET_INTERCEPTOR, ReplicaSetOwner, deletion_cost};

use super::cluster::WorkloadCaches;
use super::model::{WorkloadStage, WorkloadVerdict};
use super::objects::{ReplicaSet, Slim};
use super::reconciler::{Workload, WorkloadInterceptor, WorkloadPlan};
use super::surge_result::SurgeResult;
use super::write::{WorkloadChange, WorkloadWrite};
use crate::cache::index::Key;
use crate::cache::pod::Pod;

pub(super) static INTERCEPTOR: WorkloadInterceptor = WorkloadInterceptor {
    // The low priority makes this interceptor run late. Once the cost is lowered, a scale-down may delete the pod without waiting
    // for the interceptors that follow.
    declaration: RuleSource {
        name: REPLICA_SET_INTERCEPTOR,
        priority: 8_000,
        is_controller: false,
    },
    queue: "replicaset",
    unavailable: |_| None,
    key: |_, _| None,
    applies: |cluster, pod| replica_set(cluster, pod).is_some_and(|set| set.has_opted_in_with(&pod.metadata)),
    report_annotations: |cluster, pod| cluster.report_workload(replica_set(cluster, pod).as_deref(), pod),
    has_change_to_undo: deletion_cost::is_lowered,
    later_interceptor_adds_pod: None,
    plan,
};

/// The pod's ReplicaSet, unless that ReplicaSet belongs to a Deployment or a watched Argo Rollout. Both kinds copy their
/// annotations to the ReplicaSet, so an opt-in annotation there is not meant for this interceptor.
fn replica_set(cluster: &WorkloadCaches, pod: &Pod) -> Option<Arc<Slim<ReplicaSet>>> {
    let is_bare = cluster
        .owners(pod)
        .all(|owner| match ReplicaSetOwner::named(&owner.kind) {
            Some(ReplicaSetOwner::Deployment) => false,
            Some(ReplicaSetOwner::Rollout) => !cluster.rollouts.is_watched(),
            None => true,
        });
    cluster.replica_sets.of(pod).filter(|_| is_bare)
}

fn plan(cluster: &WorkloadCaches, workload: &Workload) -> WorkloadPlan {
    let mut plan = WorkloadPlan::default();
    let (Some(member), Some(pod)) = (workload.members.first(), workload.pods.values().next()) else {
        return plan;
    };
    let is_owned = Key::of_controller(&**pod).is_some_and(|owner| owner.kind == "ReplicaSet");
    let pod = &pod.metadata;
    let (patch, turns) = match (member.stage, deletion_cost::is_lowered(pod)) {
        (WorkloadStage::Active(_), false) if is_owned => {
            (Some(deletion_cost::lower(pod)), vec![member.uid.clone()])
        }
        (WorkloadStage::Unrequested | WorkloadStage::Before, true)
            if !deletion_cost::is_surplus(pod, cluster.context.clock.now()) =>
        {
            (Some(deletion_cost::restore(pod)), Vec::new())
        }
        _ => (None, Vec::new()),
    };
    plan.writes
        .extend(patch.map(|patch| WorkloadWrite::new(pod, WorkloadChange::Pod(patch), turns)));
    let verdict = if is_owned {
        WorkloadVerdict::Complete(
            SurgeResult::Other,
            "The pod has the lowest deletion cost.".to_owned(),
        )
    } else {
        WorkloadVerdict::skipped("no ReplicaSet controls the pod")
    };
    plan.verdicts = verdict.for_all(&workload.members);
    plan
}
