//! Detects a scheduler that schedules no other pod while it deletes a pod that it has preempted.
//!
//! With `SchedulerAsyncPreemption` off, delaying a DELETE delays the scheduling of every other pod. Our preemption webhook
//! usually allows such a scheduler's DELETE, because it finds no nominated preemptor: that scheduler nominates only after the
//! DELETE. But the webhook can mistake an earlier preemptor on the same node for the current one. No API says whether a scheduler
//! preempts asynchronously, so this module watches whether the scheduler still tries new pods.
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/preemption/executor.go>

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use crate::cache::pod::Pod;
use crate::cache::pod::pod_condition::PodCondition;
use crate::runtime::informer::Change;

/// A pod that the scheduler has not tried for longer than this is assumed to be blocked by something else, such as a scheduler
/// plugin. The value exceeds the longest `Retry-After` that our webhook sends.
const LONGEST_QUEUE_TIME: SignedDuration = SignedDuration::from_secs(90);

#[derive(Debug, Default)]
struct SchedulerQueue {
    /// The pods that the scheduler has not tried yet, by UID. Each has the time at which this process first saw it untried.
    untried: HashMap<String, Timestamp>,
    /// When the scheduler last tried to schedule a pod from `untried`.
    progress: Option<Timestamp>,
}

/// The pods that each scheduler has yet to try, by the scheduler's name. A scheduler without such pods has no entry.
#[derive(Debug, Default)]
pub(super) struct SchedulerQueues(HashMap<Box<str>, SchedulerQueue>);

/// The name of the pod's scheduler, if that scheduler has neither bound the pod nor reported on it yet. The cache keeps
/// `schedulerName` only for unbound pods.
///
/// A pod with a scheduling gate has a `PodScheduled` condition from its creation, and so counts as tried.
fn untried(pod: &Pod) -> Option<&str> {
    let is_tried = pod.is_terminating()
        || pod.status.nominated_node.is_some()
        || pod.status.conditions.iter().any(PodCondition::is_unscheduled);
    // Ignore a pod with ResourceClaims or a pod group: the scheduler does not queue it until the claims exist or the group is
    // complete.
    let may_be_unqueued = pod.spec.resource_claims.is_some() || pod.group_name().is_some();
    pod.spec
        .scheduler_name
        .as_deref()
        .filter(|_| !is_tried && !may_be_unqueued)
}

impl SchedulerQueues {
    pub(super) fn pod_changed(&mut self, change: &Change<Pod>, now: Timestamp) {
        let [before, after] = [&change.old, &change.new].map(|pod| {
            let pod = pod.as_deref()?;
            Some((untried(pod)?, pod.uid()))
        });
        if before == after {
            return;
        }
        if let Some((scheduler, uid)) = before
            && let Some(queue) = self.0.get_mut(scheduler)
        {
            queue.untried.remove(uid);
            if change.new.as_ref().is_some_and(|pod| !pod.is_terminating()) {
                queue.progress = Some(now);
            }
            if queue.untried.is_empty() {
                self.0.remove(scheduler);
            }
        }
        if let Some((scheduler, uid)) = after {
            let queue = self.0.entry(scheduler.into()).or_default();
            queue.untried.insert(uid.to_owned(), now);
        }
    }

    /// Whether this scheduler has tried no queued pod from `since` on, although a pod has been waiting all that time. A pod that
    /// had already waited for `LONGEST_QUEUE_TIME` at `since` does not count.
    pub(super) fn is_stalled(&self, scheduler: &str, since: Timestamp) -> bool {
        self.0.get(scheduler).is_some_and(|queue| {
            let was_waiting = |at: &Timestamp| *at <= since && since.duration_since(*at) < LONGEST_QUEUE_TIME;
            queue.progress.is_none_or(|at| at < since) && queue.untried.values().any(was_waiting)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{merge, pod};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn pending(uid: &str, patch: &Value) -> Arc<Pod> {
        let mut pending = json!({"metadata": {"uid": uid}, "spec": {"nodeName": null, "schedulerName": "s"}});
        merge(&mut pending, patch);
        Arc::new(pod(&pending))
    }

    /// The pods `a` and `b` appear at second 10.
    fn queues() -> SchedulerQueues {
        let mut queues = SchedulerQueues::default();
        for uid in ["a", "b"] {
            let new = Some(pending(uid, &json!({})));
            queues.pod_changed(&Change { old: None, new }, at(10));
        }
        queues
    }

    #[test]
    fn only_recent_pods_of_the_same_scheduler_show_a_stall() {
        let is_stalled = |scheduler, second| queues().is_stalled(scheduler, at(second));
        assert_eq!(
            [9, 10, 99, 100].map(|second| is_stalled("s", second)),
            [false, true, true, false]
        );
        assert!(!is_stalled("other", 10));
    }

    #[test]
    fn a_scheduler_with_a_backlog_is_not_stalled_while_it_tries_pods() {
        let unschedulable = json!({"type": "PodScheduled", "status": "False"});
        for (patch, is_progress) in [
            (json!({"spec": {"nodeName": "one"}}), true),
            (json!({"status": {"conditions": [unschedulable]}}), true),
            (json!({"status": {"nominatedNodeName": "one"}}), true),
            (json!({"metadata": {"labels": {"a": "b"}}}), false),
            (
                json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}}),
                false,
            ),
        ] {
            let (mut queues, old) = (queues(), Some(pending("a", &json!({}))));
            let new = Some(pending("a", &patch));
            queues.pod_changed(&Change { old, new }, at(20));
            assert_eq!(queues.is_stalled("s", at(19)), !is_progress, "{patch}");
            assert!(queues.is_stalled("s", at(21)), "{patch}");
        }
    }

    #[test]
    fn a_pod_that_the_scheduler_may_hold_back_shows_no_stall() {
        for spec in [
            json!({"resourceClaims": [{"name": "gpu"}]}),
            json!({"schedulingGroup": {"podGroupName": "g"}}),
        ] {
            let (mut queues, new) = (
                SchedulerQueues::default(),
                Some(pending("a", &json!({"spec": spec}))),
            );
            queues.pod_changed(&Change { old: None, new }, at(10));
            assert!(!queues.is_stalled("s", at(10)), "{spec}");
        }
    }

    #[test]
    fn an_empty_queue_is_forgotten() {
        let mut queues = queues();
        for uid in ["a", "b"] {
            let old = Some(pending(uid, &json!({})));
            queues.pod_changed(&Change { old, new: None }, at(20));
        }
        assert!(queues.0.is_empty());
    }
}
