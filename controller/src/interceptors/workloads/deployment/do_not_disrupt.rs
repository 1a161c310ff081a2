//! Renews the annotation `karpenter.sh/do-not-disrupt` on *detached* pods: pods that Drydock has taken from their ReplicaSet, so
//! that a replacement starts before the eviction.
//!
//! The annotation keeps Karpenter from evicting such a pod or adding a node for it. It expires unless it is renewed.

use std::collections::HashSet;

use drydock_drain::autoscalers::karpenter;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::cache::pod::Pod;
use crate::interceptors::workloads::model::WorkloadStage;
use crate::interceptors::workloads::reconciler::{Workload, WorkloadPlan};
use crate::interceptors::workloads::write::{WorkloadChange, WorkloadWrite};

pub(super) fn started(pod: &Pod) -> Option<Timestamp> {
    pod.status.start_time.as_ref().map(|time| time.0)
}

fn do_not_disrupt_annotations(pod: &Pod, now: Timestamp) -> Map<String, Value> {
    karpenter::set_do_not_disrupt(&pod.metadata, started(pod), now)
}

/// Adds the due renewals to a plan. This also annotates pods that an earlier release of Drydock detached without the annotation.
///
/// A pod that stays detached without a request is left out. Only Karpenter's eviction can then get it off a node that Karpenter
/// drains.
pub(super) fn with_renewals(mut plan: WorkloadPlan, workload: &Workload, now: Timestamp) -> WorkloadPlan {
    let written: HashSet<_> = plan
        .writes
        .iter()
        .filter_map(|write| write.object.uid.clone())
        .collect();
    let detached = workload.members.iter().filter(|member| {
        member.detachment.is_some()
            && member.stage != WorkloadStage::Unrequested
            && !written.contains(&member.uid)
    });
    for pod in detached.filter_map(|member| workload.pods.get(&member.uid)) {
        let (metadata, annotations) = (&pod.metadata, do_not_disrupt_annotations(pod, now));
        if !annotations.is_empty() {
            let patch = json!({"metadata": {
                "uid": metadata.uid, "resourceVersion": metadata.resource_version, "annotations": annotations,
            }});
            plan.writes.push(WorkloadWrite::new(
                metadata,
                WorkloadChange::RenewDoNotDisrupt(patch),
                Vec::new(),
            ));
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use drydock_drain::surge::DETACHED_KEY;

    use super::*;
    use crate::cache::index::Key;
    use crate::fixtures::{api_double, failure, pod};
    use crate::interceptors::workloads::model::WorkloadPod;
    use crate::interceptors::workloads::model::fixtures::at;

    fn detached(mut annotations: Map<String, Value>) -> Pod {
        let record = json!({"replicaSet": "web-a", "replicaSetUid": "rs", "requestUid": "r", "time": at(0)});
        annotations.insert(DETACHED_KEY.to_owned(), json!(record.to_string()));
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d", "controller": true});
        pod(&json!({
            "metadata": {"annotations": annotations, "ownerReferences": [owner]},
            "status": {"startTime": at(0)},
        }))
    }

    fn renewals(pod: &Pod, writes: Vec<WorkloadWrite>, second: i64) -> usize {
        renewals_at(WorkloadStage::Rejected, pod, writes, second)
    }

    fn renewals_at(stage: WorkloadStage, pod: &Pod, writes: Vec<WorkloadWrite>, second: i64) -> usize {
        let workload = Workload {
            key: Key::of(pod),
            members: vec![WorkloadPod::new(pod, stage, "r".to_owned())],
            pods: [(pod.uid().to_owned(), Arc::new(pod.clone()))].into(),
        };
        let plan = WorkloadPlan {
            writes,
            ..WorkloadPlan::default()
        };
        let plan = with_renewals(plan, &workload, at(second));
        plan.writes.iter().filter(|write| write.is_optional()).count()
    }

    #[test]
    fn a_mark_is_renewed_when_it_is_due_or_missing_unless_the_pod_is_reattached_or_has_no_request() {
        let unmarked = detached(Map::new());
        assert_eq!(renewals(&unmarked, Vec::new(), 0), 1);
        let marked = detached(do_not_disrupt_annotations(&unmarked, at(0)));
        assert_eq!([119, 120].map(|now| renewals(&marked, Vec::new(), now)), [0, 1]);
        assert_eq!(
            renewals_at(WorkloadStage::Unrequested, &marked, Vec::new(), 120),
            0
        );
        let reattach = WorkloadWrite::new(&marked.metadata, WorkloadChange::Reattach, Vec::new());
        assert_eq!(renewals(&marked, vec![reattach], 120), 0);
        assert_eq!(
            renewals(&pod(&json!({"status": {"startTime": at(0)}})), Vec::new(), 0),
            0
        );
    }

    #[tokio::test]
    async fn a_policy_against_the_annotation_does_not_stop_the_surge() {
        let (clients, received) = api_double(|request| {
            if request.body["metadata"]["annotations"][karpenter::DO_NOT_DISRUPT].is_null() {
                (200, request.body.clone())
            } else {
                failure(403, "Forbidden", "no", json!({}))
            }
        });
        let pod = detached(Map::new());
        let patch = json!({"metadata": {"annotations": {DETACHED_KEY: "record"}}});
        let change = WorkloadChange::Pod(karpenter::with_annotations(
            patch,
            do_not_disrupt_annotations(&pod, at(0)),
        ));
        let write = WorkloadWrite::new(&pod.metadata, change, Vec::new());
        let after = Box::pin(write.send(&clients.host)).await.unwrap();
        assert_eq!(received.lock().unwrap().len(), 2);
        assert!(karpenter::set_do_not_disrupt(&after, Some(at(0)), at(1)).is_empty());
        assert_eq!(after.annotations.unwrap()[DETACHED_KEY], "record");
    }
}
