//! The interceptor `statefulset.apps.k8s.io`. It lets the requested evictions of a StatefulSet's pods proceed as a rolling update
//! would: highest ordinal first, and `maxUnavailable` pods at a time.

use std::cmp::Reverse;

use drydock_drain::hooks::REQUEST_ARRIVAL_WAIT;
use drydock_drain::interceptors::RuleSource;
use drydock_drain::surge::{NoSurgeReason, STATEFUL_SET_INTERCEPTOR, StatefulSet};

use super::cluster::WorkloadCaches;
use super::model::{SurgeTimer, Verdicts, WaitDescription, WorkloadPod, WorkloadStage, WorkloadVerdict};
use super::reconciler::{Workload, WorkloadInterceptor, WorkloadPlan};
use super::surge_result::SurgeResult;
use crate::cache::index::Key;

pub(super) static INTERCEPTOR: WorkloadInterceptor = WorkloadInterceptor {
    declaration: RuleSource {
        name: STATEFUL_SET_INTERCEPTOR,
        priority: 10_000,
        is_controller: true,
    },
    queue: "statefulset",
    unavailable: |cluster| cluster.stateful_sets.unavailable(),
    key: |_, pod| Key::of_controller(pod),
    applies: |cluster, pod| {
        cluster
            .stateful_sets
            .of(pod)
            .is_some_and(|set| set.has_opted_in_with(&pod.metadata))
    },
    report_annotations: |cluster, pod| cluster.report_workload(cluster.stateful_sets.of(pod).as_deref(), pod),
    has_change_to_undo: |_| false,
    later_interceptor_adds_pod: None,
    plan,
};

fn plan(cluster: &WorkloadCaches, workload: &Workload) -> WorkloadPlan {
    let verdicts = match cluster.stateful_sets.get(&workload.key) {
        Some(set) => {
            let timer = cluster.timer(Some(&set.metadata)).for_starts(&workload.members);
            decide(&set.facts, &workload.members, timer)
        }
        None => WorkloadVerdict::skipped("no StatefulSet controls the pod").for_all(&workload.members),
    };
    WorkloadPlan::new(Vec::new(), verdicts)
}

fn decide(set: &StatefulSet, members: &[WorkloadPod], timer: SurgeTimer) -> Verdicts {
    if set.is_on_delete {
        return WorkloadVerdict::skipped("the StatefulSet's update strategy is OnDelete").for_all(members);
    }
    let is_available = |member: &WorkloadPod| member.is_available(set.min_ready_seconds, timer.now);
    let staying = members
        .iter()
        .filter(|member| is_available(member) && !member.stage.is_past());
    let is_whole = staying.count() >= set.replicas;
    let mut batch = if is_whole { set.max_unavailable } else { 0 };
    let awaited = match members.iter().find(|member| member.stage.is_past()) {
        Some(member) => WaitDescription(None, format!("{} to be evicted", member.name)),
        None if is_whole => WaitDescription(None, "pods with a higher ordinal".to_owned()),
        None => WaitDescription::replacement(members.iter().find(|member| !is_available(member))),
    };
    let mut last_progress = timer.last_progress(members);
    let mut ordered: Vec<_> = members.iter().collect();
    // Sort by the order that EvictionHooks set with `group.last`, and then highest ordinal first. The pods' names differ only in
    // their ordinal, so compare them by length, and then as text.
    ordered.sort_by_key(|member| (member.rank, Reverse((member.name.len(), &member.name))));
    let mut may_be_overtaken = false;
    let mut verdicts = Verdicts::new();
    for member in ordered {
        may_be_overtaken |= member.stage == WorkloadStage::Unrequested;
        if member.stage == WorkloadStage::Before && !member.is_at_hook {
            batch = 0;
        }
        let WorkloadStage::Active(since) = member.stage else {
            continue;
        };
        let verdict = if member.ready_since.is_none() {
            WorkloadVerdict::skipped(NoSurgeReason::NotReady)
        } else if batch > 0 && (!may_be_overtaken || timer.now.duration_since(since) >= REQUEST_ARRIVAL_WAIT)
        {
            batch -= 1;
            last_progress = timer.now;
            WorkloadVerdict::Complete(
                SurgeResult::Other,
                "All pods of the StatefulSet are available, and this one is next.".to_owned(),
            )
        } else {
            batch = 0;
            timer
                .for_pod(member)
                .wait(member.queued_since(since).max(last_progress), &awaited)
        };
        verdicts.insert(member.uid.clone(), verdict);
    }
    verdicts
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::super::model::fixtures::{at, completed, member, timer};
    use super::*;

    #[test]
    fn pods_go_in_batches_from_the_highest_ordinal() {
        let (active, idle) = (WorkloadStage::Active(at(0)), WorkloadStage::Unrequested);
        for (max_unavailable, highest, now, expected) in [
            (1, active, 0, &["db-10"][..]),
            (2, active, 0, &["db-10", "db-9"]),
            (1, idle, 1, &[]),
            (1, idle, 2, &["db-9"]),
            (2, WorkloadStage::Before, 9, &[]),
            (2, WorkloadStage::Rejected, 9, &[]),
        ] {
            let set = StatefulSet {
                replicas: 3,
                max_unavailable,
                ..StatefulSet::default()
            };
            let members = [
                member("db-8", active),
                member("db-9", active),
                member("db-10", highest),
            ];
            assert_eq!(
                completed(&decide(&set, &members, timer(now))),
                expected,
                "{highest:?}"
            );
        }
    }

    #[test]
    fn a_higher_ordinal_that_a_hook_holds_is_not_waited_for() {
        let set = StatefulSet {
            replicas: 2,
            max_unavailable: 1,
            ..StatefulSet::default()
        };
        let mut members = [
            member("db-0", WorkloadStage::Active(at(0))),
            member("db-1", WorkloadStage::Before),
        ];
        members[1].is_at_hook = true;
        assert_eq!(completed(&decide(&set, &members, timer(0))), ["db-0"]);
    }

    #[test]
    fn the_next_batch_waits_for_available_successors_until_the_timeout() {
        let mut set = StatefulSet {
            replicas: 2,
            max_unavailable: 1,
            min_ready_seconds: 10,
            ..StatefulSet::default()
        };
        let mut members = [
            member("db-0", WorkloadStage::Active(at(0))),
            member("db-1", WorkloadStage::Unrequested),
        ];
        members[1].ready_since = Some(at(100));
        assert!(!decide(&set, &members, timer(109))["db-0"].is_final());
        assert_eq!(completed(&decide(&set, &members, timer(110))), ["db-0"]);
        assert!(!decide(&set, &members[..1], timer(599))["db-0"].is_final());
        assert_matches!(
            decide(&set, &members[..1], timer(600))["db-0"],
            WorkloadVerdict::TimedOut(_)
        );
        set.is_on_delete = true;
        assert_eq!(completed(&decide(&set, &members[..1], timer(0))), ["db-0"]);
    }
}
