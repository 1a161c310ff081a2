//! `replicaset.apps.k8s.io`: gives the pod the lowest deletion cost, so that a concurrent scale-down takes no second pod.

use drydock_drain::interceptors::RuleSource;
use drydock_drain::surge::{REPLICA_SET_INTERCEPTOR, deletion_cost};

use super::cluster::Cluster;
use super::index::Key;
use super::model::{Stage, Verdict};
use super::reconciler::{Interceptor, Plan, Workload};
use super::write::{Change, Write};
use crate::cache::pod::Pod;

pub(super) static INTERCEPTOR: Interceptor = Interceptor {
    // Late, since a scale-down does not wait for the interceptors that follow.
    declaration: RuleSource {
        name: REPLICA_SET_INTERCEPTOR,
        priority: 8_000,
        is_controller: false,
    },
    queue: "replicaset",
    unavailable: |_| None,
    key: |_, _| None,
    applies,
    is_marked: deletion_cost::is_lowered,
    plan,
};

fn applies(cluster: &Cluster, pod: &Pod) -> bool {
    // A Deployment copies its annotations to its ReplicaSets.
    let set = Key::of_controller(pod).and_then(|key| cluster.replica_sets.get(&key));
    cluster.owners(pod).all(|owner| owner.kind != "Deployment")
        && set.is_some_and(|set| cluster.has_opted_in(&*set))
}

fn plan(_: &Cluster, workload: &Workload) -> Plan {
    let mut plan = Plan::default();
    let (Some(member), Some(pod)) = (workload.members.first(), workload.pods.values().next()) else {
        return plan;
    };
    let is_owned = Key::of_controller(&**pod).is_some_and(|owner| owner.kind == "ReplicaSet");
    let pod = &pod.metadata;
    let (patch, turns) = match (member.stage, deletion_cost::is_lowered(pod)) {
        (Stage::Active(_), false) if is_owned => (Some(deletion_cost::lower(pod)), vec![member.uid.clone()]),
        (Stage::Unrequested | Stage::Before, true) => (Some(deletion_cost::restore(pod)), Vec::new()),
        _ => (None, Vec::new()),
    };
    plan.writes
        .extend(patch.map(|patch| Write::new(pod, Change::Pod(patch), turns)));
    let verdict = if is_owned {
        Verdict::Complete("The pod has the lowest deletion cost.".to_owned())
    } else {
        Verdict::skipped("no ReplicaSet controls the pod")
    };
    plan.verdicts = verdict.for_all(&workload.members);
    plan
}
