//! Computes the deadlines by which a pod must be evicted in another program's drain, and so how much time its interceptors get.
//! Pure functions.
//!
//! The *drainer* is that program, such as `kubectl drain` or Karpenter, and its *limit* is how long it waits for the node. A
//! *shutdown notice* says that the machine will be shut down, as for a spot instance. A *surge* starts a pod's replacement before
//! its eviction. A *hook* is an EvictionHook.

use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_drain::node_drain::deadlines::{DrainDeadlines, USUAL_DRAINER_TIMEOUT};
use drydock_drain::node_drain::{NodeDrain, ShutdownNotice, TimeSpan};
use drydock_drain::surge::start_time;
use drydock_drain::time_limit::{self, MIN_MARGIN};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cache::pod::Pod;
use crate::last_checks::hand_over::JOB_DELETION;
use crate::last_checks::worth_waiting::karpenter_tier;
use crate::runtime::conditions::whole_seconds;

/// The time that each batch of evictions under a PDB takes on top of the start of a replacement: the drainer has to retry, and
/// the PDB's status has to be updated. This time is reserved only under a shutdown notice, where a pod that is evicted too late
/// gets killed.
pub(super) const PDB_BATCH_OVERHEAD: SignedDuration = SignedDuration::from_secs(10);

/// The time that must remain between a pod's eviction and the end of its node's drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReservedTime {
    pub(super) grace: SignedDuration,
    /// The time for evicting the other pods of the same PDB, batch by batch. See [`pdb_batch_time`].
    pub(super) pdb_batches: SignedDuration,
    /// The grace periods of the pods that Karpenter evicts afterwards. See [`later_tiers_time`].
    pub(super) later_tiers: SignedDuration,
    /// Whether the pod waits only for its workload's built-in interceptor, and not for a hook or an application's interceptor.
    pub(super) is_only_surged: bool,
    /// Whether the pod is the last replica that keeps its workload available. It is computed only under a shutdown notice, and is
    /// true otherwise.
    pub(super) is_last_replica: bool,
}

pub(super) fn margin(window: TimeSpan) -> SignedDuration {
    time_limit::margin(window.length)
}

fn after_start(window: TimeSpan, wait: SignedDuration) -> Timestamp {
    whole_seconds(window.since.checked_add(wait).unwrap_or(Timestamp::MAX)).0
}

/// When a pod must be evicted so that the drain ends within the drainer's time limit. `reserve` is the time that the drain still
/// needs after this eviction, such as the pod's grace period.
pub(super) fn before_limit(limit: TimeSpan, reserve: SignedDuration) -> Timestamp {
    after_start(limit, time_limit::longest_wait(limit.length, reserve))
}

/// Until when an eviction may be delayed past its deadline, so that a hook's Job that has not started can be deleted first. The
/// delay is taken from the limit's safety margin, and leaves `MIN_MARGIN` of it for the drainer's next attempt.
pub(super) fn for_job_deletion(limit: TimeSpan, deadline: Timestamp) -> Option<Timestamp> {
    deadline
        .checked_add((margin(limit) - MIN_MARGIN).min(JOB_DELETION))
        .ok()
}

/// When a pod must be evicted so that it terminates before its machine is shut down. `reserve` is the time needed after the
/// eviction, such as the pod's grace period.
pub(super) fn before_shutdown(notice: TimeSpan, reserve: SignedDuration) -> Timestamp {
    let wait = notice
        .length
        .saturating_sub(reserve.saturating_add(margin(notice)));
    after_start(notice, wait.max(SignedDuration::ZERO))
}

/// Computes a pod's deadlines from its node's drain. `reserved_time` is `None` for a pod that waits for nothing, which gets no
/// deadlines.
pub(super) fn drain_deadlines(drain: &NodeDrain, reserved_time: Option<&ReservedTime>) -> DrainDeadlines {
    let mut deadlines = DrainDeadlines {
        drainer: Some(drain.drainer.name.to_owned()),
        notice: match drain.notice {
            Some(ShutdownNotice::Announced(window)) => Some(window.since),
            Some(ShutdownNotice::Guessed(_)) | None => None,
        },
        ..DrainDeadlines::default()
    };
    let Some(reserved_time) = reserved_time else {
        return deadlines;
    };
    let reserve = reserved_time.grace.saturating_add(reserved_time.pdb_batches);
    deadlines.has_long_limit = drain
        .limit
        .is_some_and(|limit| limit.length > USUAL_DRAINER_TIMEOUT);
    let mut deadline = drain.limit.map(|limit| before_limit(limit, reserve));
    deadlines.hurry_until = drain
        .postponement
        .map(|window| before_limit(window, SignedDuration::ZERO));
    if let Some(ShutdownNotice::Announced(window) | ShutdownNotice::Guessed(window)) = drain.notice {
        let last_moment = before_shutdown(window, reserve.saturating_add(reserved_time.later_tiers));
        // Under a shutdown notice, wait for a surge only if this is the last replica. While other replicas serve, waiting for a
        // replacement that may come too late is not worth the risk.
        let surge = if reserved_time.is_last_replica {
            last_moment
        } else {
            whole_seconds(window.since).0
        };
        let pod = match deadlines.notice {
            _ if reserved_time.is_only_surged => Some(surge),
            Some(_) => Some(last_moment),
            // The shutdown is only guessed, because a spot instance is drained for no known reason. A guess sets a deadline for a
            // surge, but none for a hook or an application's interceptor.
            None => None,
        };
        deadline = deadline.into_iter().chain(pod).min();
        deadlines.surge_deadline =
            Some(surge).filter(|surge| deadline.is_none_or(|deadline| *surge < deadline));
    }
    DrainDeadlines {
        deadline,
        ..deadlines
    }
}

/// Shortens the pod's surge to end by `until`, if the pod has a later deadline. At `until` another pod on the node, the last
/// replica of its workload, stops waiting for this pod to leave. A longer surge would lengthen that replica's outage.
pub(super) fn end_surge_by(
    mut deadlines: DrainDeadlines,
    reserved_time: &ReservedTime,
    until: Option<Timestamp>,
) -> DrainDeadlines {
    deadlines.awaited_until = until.filter(|until| Some(*until) < deadlines.deadline);
    let end = if reserved_time.is_only_surged {
        &mut deadlines.deadline
    } else {
        &mut deadlines.surge_deadline
    };
    *end = deadlines.awaited_until.into_iter().chain(*end).min();
    deadlines
}

/// How long the last of `peers` waits for its eviction, since their PDB allows only one batch at a time. The peers are the PDB's
/// pods that are being drained. See [`time_limit::wait_behind_pdb`].
pub(super) fn pdb_batch_time(
    pod: &Pod,
    grace: SignedDuration,
    overhead: SignedDuration,
    budget: &PodDisruptionBudget,
    peers: &[&Pod],
) -> SignedDuration {
    let serving = peers
        .iter()
        .filter(|peer| peer.is_ready() && !peer.is_terminating());
    let start_of = |peer: &&Pod| {
        let created = peer.metadata.creation_timestamp.as_ref()?.0;
        SignedDuration::try_from(start_time(created, peer.ready_since()?)?).ok()
    };
    let starts: Vec<_> = serving.map(start_of).collect();
    time_limit::wait_behind_pdb(&pod.metadata, grace, overhead, budget, &starts)
}

/// The time for the pods on the same node that Karpenter evicts only after `pod` is gone. Karpenter evicts in groups (*tiers*),
/// so this is the sum of the longest grace period in each later tier.
pub(super) fn later_tiers_time(pod: &Pod, neighbors: &[Arc<Pod>]) -> SignedDuration {
    // Leave out pods that tolerate every taint, because Karpenter does not evict a pod that tolerates Karpenter's own taint. The
    // cache usually drops a toleration for that taint alone, so a pod with such a toleration is counted needlessly.
    let tolerates_all = |toleration: &Toleration| {
        toleration.key.as_deref().is_none_or(str::is_empty)
            && toleration.effect.as_deref() != Some("NoExecute")
    };
    let is_evicted = |other: &Pod| {
        !other.is_terminal() && !other.is_mirror() && !other.spec.tolerations.iter().any(tolerates_all)
    };
    let mut longest = BTreeMap::new();
    for other in neighbors
        .iter()
        .filter(|other| karpenter_tier(other) > karpenter_tier(pod) && is_evicted(other))
    {
        let grace = longest
            .entry(karpenter_tier(other))
            .or_insert(SignedDuration::ZERO);
        *grace = grace_period(other, None).max(*grace);
    }
    longest
        .into_values()
        .fold(SignedDuration::ZERO, SignedDuration::saturating_add)
}

/// The grace period with which the pod is evicted: `of_caller`, which the eviction may specify, or else the pod's own.
pub(super) fn grace_period(pod: &Pod, of_caller: Option<i64>) -> SignedDuration {
    time_limit::grace_period(of_caller.or(pod.spec.termination_grace_period_seconds))
}

#[cfg(test)]
mod tests {
    use drydock_drain::node_drain::drainers::UNKNOWN;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{pod, typed};
    use crate::last_checks::worth_waiting::CRITICAL_PRIORITY;

    fn window(seconds: i64) -> TimeSpan {
        TimeSpan {
            since: Timestamp::UNIX_EPOCH,
            length: SignedDuration::from_secs(seconds),
        }
    }

    fn owned_by(kind: &str) -> Value {
        json!([{"apiVersion": "apps/v1", "kind": kind, "name": "w", "uid": "w", "controller": true}])
    }

    #[test]
    fn a_limit_leaves_the_grace_period_and_a_margin() {
        for (length, own, of_caller, expected) in [
            (900, None, None, 810),
            (900, Some(300), None, 540),
            (900, Some(300), Some(10), 830),
            (300, Some(30), None, 240),
            (40, Some(1), None, 34),
            (900, Some(3600), None, 60),
            (900, Some(i64::MAX), None, 60),
        ] {
            let pod = pod(&json!({"spec": {"terminationGracePeriodSeconds": own}}));
            let deadline = before_limit(window(length), grace_period(&pod, of_caller));
            assert_eq!(deadline.as_second(), expected, "{length} {own:?} {of_caller:?}");
        }
    }

    #[test]
    fn a_budget_takes_a_turn_for_each_further_batch() {
        for (kind, starts, spare, expected) in [
            ("ReplicaSet", &[100][..], 1, 0),
            ("ReplicaSet", &[100; 4], 1, 300),
            ("ReplicaSet", &[100; 4], 0, 300),
            ("ReplicaSet", &[100; 4], 2, 100),
            ("ReplicaSet", &[100; 4], 4, 0),
            ("StatefulSet", &[100; 4], 1, 390),
            ("ReplicaSet", &[100, 100, 100, 90_000], 1, 300),
            ("ReplicaSet", &[90_000; 2], 1, 60),
        ] {
            let budget = typed(json!({"status": {"expectedPods": 10, "desiredHealthy": 10 - spare}}));
            let replica = |start: &i64| {
                let ready = Timestamp::from_second(*start).unwrap();
                pod(&json!({
                    "metadata": {"ownerReferences": owned_by(kind), "creationTimestamp": Timestamp::UNIX_EPOCH},
                    "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ready}]},
                }))
            };
            let pods: Vec<_> = starts.iter().map(replica).collect();
            let peers: Vec<_> = pods.iter().collect();
            let turns = |overhead| {
                pdb_batch_time(&pods[0], SignedDuration::from_secs(30), overhead, &budget, &peers).as_secs()
            };
            assert_eq!(turns(SignedDuration::ZERO), expected, "{kind} {starts:?} {spare}");
            assert_eq!(turns(PDB_BATCH_OVERHEAD) > expected, expected > 0);
        }
    }

    #[test]
    fn a_notice_leaves_the_grace_period_and_a_guess_shortens_only_surges() {
        let (announced, guessed) = (
            ShutdownNotice::Announced(window(120)),
            ShutdownNotice::Guessed(window(120)),
        );
        // Columns: the notice, the grace period, `is_only_surged`, `is_last_replica`, and the expected deadlines of the pod and
        // of its surge.
        for (notice, grace, is_only_surged, is_last_replica, expected) in [
            (announced, 30, true, true, (Some(78), None)),
            (announced, 30, true, false, (Some(0), None)),
            (announced, 30, false, true, (Some(78), None)),
            (announced, 30, false, false, (Some(78), Some(0))),
            (announced, 110, false, true, (Some(0), None)),
            (
                ShutdownNotice::Announced(window(30)),
                30,
                true,
                true,
                (Some(0), None),
            ),
            (
                ShutdownNotice::Announced(window(30)),
                10,
                true,
                true,
                (Some(15), None),
            ),
            (guessed, 30, true, true, (Some(78), None)),
            (guessed, 30, true, false, (Some(0), None)),
            (guessed, 30, false, true, (None, Some(78))),
            (guessed, 30, false, false, (None, Some(0))),
        ] {
            let drain = NodeDrain {
                drainer: &UNKNOWN,
                since: Timestamp::UNIX_EPOCH,
                limit: None,
                postponement: None,
                notice: Some(notice),
            };
            let reserved_time = ReservedTime {
                grace: SignedDuration::from_secs(grace),
                pdb_batches: SignedDuration::ZERO,
                later_tiers: SignedDuration::ZERO,
                is_only_surged,
                is_last_replica,
            };
            let deadlines = drain_deadlines(&drain, Some(&reserved_time));
            let seconds = |time: Option<Timestamp>| time.map(Timestamp::as_second);
            let found = (seconds(deadlines.deadline), seconds(deadlines.surge_deadline));
            assert_eq!(found, expected, "{notice:?} {reserved_time:?}");
            assert_eq!(
                deadlines.notice.is_some(),
                matches!(notice, ShutdownNotice::Announced(_))
            );
        }
    }

    #[test]
    fn each_later_tier_of_karpenter_gets_its_longest_grace_period() {
        let neighbor = |kind: &str, priority: i32, grace: i64, tolerations: Value| {
            let spec = json!({"priority": priority, "terminationGracePeriodSeconds": grace, "tolerations": tolerations});
            Arc::new(pod(
                &json!({"metadata": {"ownerReferences": owned_by(kind)}, "spec": spec}),
            ))
        };
        let pods = [
            neighbor("ReplicaSet", 0, 500, json!([])),
            neighbor("DaemonSet", 0, 10, json!([])),
            neighbor("DaemonSet", 0, 20, json!([])),
            neighbor("ReplicaSet", CRITICAL_PRIORITY, 5, json!([])),
            neighbor("DaemonSet", CRITICAL_PRIORITY + 1000, 1, json!([])),
            neighbor(
                "DaemonSet",
                CRITICAL_PRIORITY + 1000,
                300,
                json!([{"operator": "Exists"}]),
            ),
        ];
        let reserved = pods.each_ref().map(|pod| later_tiers_time(pod, &pods).as_secs());
        assert_eq!(reserved, [26, 6, 6, 1, 0, 0]);
    }
}
