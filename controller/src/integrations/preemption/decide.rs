//! Decides for which preemptor the scheduler is deleting a victim, and how long that preemptor waits for the victim's
//! interceptors. Pure functions.
//!
//! Our webhook delays the scheduler's DELETE with a 429, and records the preemption on the victim's EvictionRequest ("request").
//! A *nominee* is a pod of higher priority whose `nominatedNodeName` is the victim's node. A nominee's *wait* is how long it may
//! be kept waiting, and comes from an annotation of its `PriorityClass`.

use std::time::Duration;

use drydock_drain::requests::preemption::Preemption;
use drydock_machinery::duration::{self, InvalidDuration};
use jiff::{SignedDuration, Timestamp};

use crate::cache::pod::Pod;

const LONGEST_WAIT: Duration = Duration::from_mins(10);
/// The highest value of a user-defined `PriorityClass`. Higher values belong to the system classes.
const HIGHEST_USER_PRIORITY: i32 = 1_000_000_000;
/// A nomination this close in time to a DELETE probably explains it. The scheduler nominates a preemptor while it deletes the
/// victims, so an older nomination usually belongs to other victims.
const NOMINATION_WINDOW: SignedDuration = SignedDuration::from_secs(2);
/// A preemptor's wait is divided among at most this many retries of the DELETE. client-go gives up after ten retries.
const RETRIES: i64 = 8;
/// How long after a deadline the scheduler may still repeat its DELETE.
const LAST_RETRY: SignedDuration = SignedDuration::from_mins(2);

/// The outcome in metrics if no nominee explains a DELETE, or if the pod to delete lacks the scheduler's `DisruptionTarget`
/// condition.
const NO_PREEMPTOR: &str = "no_preemptor";

/// Why the annotation of a `PriorityClass` is ignored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidWait {
    #[error(transparent)]
    Syntax(#[from] InvalidDuration),
    #[error("the wait is longer than 10m")]
    TooLong,
    #[error("system priority classes never wait")]
    System,
}

/// Parses the wait annotation of a `PriorityClass` whose value is `priority`.
pub(super) fn parse_wait(text: &str, priority: i32) -> Result<Duration, InvalidWait> {
    match duration::parse(text)? {
        _ if priority > HIGHEST_USER_PRIORITY => Err(InvalidWait::System),
        wait if wait > LONGEST_WAIT => Err(InvalidWait::TooLong),
        wait => Ok(wait),
    }
}

/// The node on which the pod waits for victims to leave. The pod must also be unschedulable, because a pod that is about to be
/// bound can have a nominated node too.
pub(super) fn nominated_node(pod: &Pod) -> Option<&str> {
    if pod.spec.node_name.is_some() || pod.is_terminating() || pod.unschedulable().is_none() {
        return None;
    }
    pod.status.nominated_node.as_deref()
}

/// Whether the scheduler may still repeat the DELETE of a preemption with this deadline.
pub(super) fn may_be_repeated(deadline: Timestamp, now: Timestamp) -> bool {
    now.duration_since(deadline) < LAST_RETRY
}

/// A pod of a higher priority than the victim that is nominated to the victim's node.
#[derive(Debug, Clone, Default)]
pub(super) struct Nominee {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    /// When this process saw the nomination appear; `None` if the pod was already nominated when this process first saw it.
    pub(super) appeared: Option<Timestamp>,
    pub(super) wait: Duration,
    /// The earliest deadline that the requests of this pod's victims record; `None` if there is no such request. Further victims
    /// get the same deadline, so that a preemptor waits only once.
    pub(super) deadline: Option<Timestamp>,
}

impl Nominee {
    /// When this pod stops waiting. The result is in the past if the pod does not wait, or if neither a recorded deadline nor the
    /// time of its nomination is known.
    fn deadline(&self) -> Timestamp {
        if self.wait.is_zero() {
            return Timestamp::MIN;
        }
        self.deadline
            .or_else(|| self.end_of_wait())
            .unwrap_or(Timestamp::MIN)
    }

    /// The time of the nomination plus the wait. It is rounded up, since requests store whole seconds.
    fn end_of_wait(&self) -> Option<Timestamp> {
        let end = self.appeared?.checked_add(self.wait).ok()?;
        Timestamp::from_second(end.as_second() + i64::from(end.subsec_nanosecond() > 0)).ok()
    }

    const fn has_victims(&self) -> bool {
        self.deadline.is_some()
    }

    fn appeared_around(&self, at: Timestamp) -> bool {
        self.appeared
            .is_some_and(|appeared| appeared.duration_since(at).abs() <= NOMINATION_WINDOW)
    }

    fn appeared_since(&self, at: Timestamp) -> bool {
        self.appeared
            .is_some_and(|appeared| at.duration_since(appeared) <= NOMINATION_WINDOW)
    }

    fn preemption(&self, since: Timestamp) -> Preemption {
        Preemption {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            since,
            deadline: self.deadline(),
            is_withdrawn: false,
        }
    }
}

/// A DELETE of a victim whose hooks or application interceptors have not completed.
#[derive(Debug)]
pub(super) struct VictimDeletion<'a> {
    pub(super) arrived: Timestamp,
    /// Whether the cache shows the scheduler's `DisruptionTarget` on the victim.
    pub(super) has_disruption_target: bool,
    /// The preemption that is recorded on the victim's request.
    pub(super) recorded: Option<&'a Preemption>,
    pub(super) nominees: &'a [Nominee],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PreemptionVerdict {
    /// The DELETE is allowed. The text is the outcome in metrics.
    Allow(&'static str),
    /// The preemption is recorded on the victim's request, and the scheduler is told to retry.
    Wait(Preemption),
    /// The victim's request records a preemption, but the victim has no nominee any more. The DELETE is denied.
    Spare,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) verdict: PreemptionVerdict,
    /// False if the verdict could still change when the cache catches up. The cache may lack the nomination of the pod that
    /// caused this DELETE, or the victim's `DisruptionTarget` condition.
    pub(super) is_final: bool,
}

impl Decision {
    const fn provisional(verdict: PreemptionVerdict) -> Self {
        Self {
            verdict,
            is_final: false,
        }
    }
}

/// The nominated pods that may have caused a DELETE. The DELETE itself does not name its preemptor.
struct PreemptorCandidates<'a> {
    deletion: &'a VictimDeletion<'a>,
    /// The preemption that the victim's request records, if the scheduler may still repeat the DELETE for it.
    recorded: Option<&'a Preemption>,
}

impl PreemptorCandidates<'_> {
    fn is_recorded(&self, nominee: &Nominee) -> bool {
        self.recorded.is_some_and(|recorded| recorded.uid == nominee.uid)
    }

    /// Whether this nominee has probably caused the DELETE: the victim's request already records it as the preemptor, or the
    /// scheduler has just nominated it.
    fn is_likely(&self, nominee: &Nominee) -> bool {
        self.is_recorded(nominee) || nominee.appeared_since(self.deletion.arrived)
    }

    /// Whether an older nomination may still explain the DELETE. There are two such cases. The nominee already has victims, and
    /// the scheduler deletes the last victim only after the others. Or the nominee is a second preemptor, which may want the same
    /// victim as the recorded one.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/scheduler/framework/preemption/preemption.go#L547-L563>
    fn is_possible(&self, nominee: &Nominee) -> bool {
        nominee.has_victims()
            || self
                .recorded
                .is_some_and(|recorded| nominee.appeared_since(recorded.since))
    }

    /// The nominee with the earliest deadline among those that `counts` accepts. The recorded preemptor wins a tie.
    fn most_urgent(&self, counts: fn(&Self, &Nominee) -> bool) -> Option<&Nominee> {
        let counted = self.deletion.nominees.iter().filter(|one| counts(self, one));
        counted.min_by_key(|one| (one.deadline(), !self.is_recorded(one)))
    }

    /// When this nominee began to wait for the victim. `None` if the victim's request does not record this nominee, or if that
    /// preemption was withdrawn.
    fn awaited_since(&self, nominee: &Nominee) -> Option<Timestamp> {
        let recorded = self.recorded?;
        (recorded.uid == nominee.uid && !recorded.is_withdrawn).then_some(recorded.since)
    }

    fn is_preemptor_gone(&self) -> bool {
        self.recorded.is_some() && self.deletion.nominees.is_empty()
    }
}

pub(super) fn decide(deletion: &VictimDeletion<'_>, now: Timestamp) -> Decision {
    let candidates = PreemptorCandidates {
        deletion,
        recorded: deletion.recorded.filter(|one| may_be_repeated(one.deadline, now)),
    };
    if candidates.is_preemptor_gone() {
        return Decision::provisional(PreemptionVerdict::Spare);
    }
    let likely = candidates.most_urgent(PreemptorCandidates::is_likely);
    let Some(nominee) = likely.or_else(|| candidates.most_urgent(PreemptorCandidates::is_possible)) else {
        return Decision::provisional(PreemptionVerdict::Allow(NO_PREEMPTOR));
    };
    let verdict = if nominee.wait.is_zero() {
        PreemptionVerdict::Allow("no_wait")
    } else if nominee.deadline() <= now {
        PreemptionVerdict::Allow("deadline")
    } else if let Some(since) = candidates.awaited_since(nominee) {
        // Keep the verdict provisional: what looks like a repeated DELETE may be the first DELETE for a more urgent preemptor.
        return Decision::provisional(PreemptionVerdict::Wait(nominee.preemption(since)));
    } else if deletion.has_disruption_target {
        PreemptionVerdict::Wait(nominee.preemption(deletion.arrived))
    } else {
        return Decision::provisional(PreemptionVerdict::Allow(NO_PREEMPTOR));
    };
    Decision {
        verdict,
        is_final: likely.is_some(),
    }
}

/// The preemption to record on a victim's request once the recorded preemptor no longer waits. It belongs to another pod that was
/// nominated at about the same time, since that pod may have chosen the victim too. `None` if no such pod still waits.
pub(super) fn next_preemptor(
    recorded: &Preemption,
    nominees: &[Nominee],
    now: Timestamp,
) -> Option<Preemption> {
    let may_take_over = |one: &&Nominee| {
        one.uid != recorded.uid && one.appeared_around(recorded.since) && one.deadline() > now
    };
    let next = nominees
        .iter()
        .filter(may_take_over)
        .min_by_key(|one| one.deadline())?;
    Some(next.preemption(recorded.since))
}

/// After how many seconds the scheduler is to repeat its DELETE.
pub(super) fn retry_after(preemption: &Preemption, now: Timestamp) -> i64 {
    let seconds_from = |at: Timestamp| preemption.deadline.as_second().saturating_sub(at.as_second());
    let step = seconds_from(preemption.since).saturating_add(RETRIES - 1) / RETRIES;
    step.min(seconds_from(now)).max(1)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;

    use super::*;
    use crate::fixtures::{merge, pod};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn nominee(uid: &str, appeared: i64, wait: u64) -> Nominee {
        Nominee {
            uid: uid.to_owned(),
            appeared: Some(at(appeared)),
            wait: Duration::from_secs(wait),
            ..Nominee::default()
        }
    }

    /// The verdict as a short text, which ends in `?` if the verdict is not final.
    fn verdict(recorded: Option<&Preemption>, nominees: &[Nominee], second: i64) -> String {
        let deletion = VictimDeletion {
            arrived: at(second),
            has_disruption_target: true,
            recorded,
            nominees,
        };
        let Decision { verdict, is_final } = decide(&deletion, at(second));
        let text = match verdict {
            PreemptionVerdict::Allow(outcome) => outcome.to_owned(),
            PreemptionVerdict::Wait(one) => format!("{} until {}", one.uid, one.deadline.as_second()),
            PreemptionVerdict::Spare => "spare".to_owned(),
        };
        text + if is_final { "" } else { "?" }
    }

    #[test]
    fn a_first_delete_waits_for_the_shortest_of_the_new_nominations() {
        let unknown = Nominee {
            appeared: None,
            ..nominee("listed", 0, 90)
        };
        let with_victims = Nominee {
            deadline: Some(at(130)),
            ..nominee("earlier", 40, 90)
        };
        for (nominees, expected) in [
            (vec![], "no_preemptor?"),
            (vec![nominee("a", 99, 90)], "a until 189"),
            (vec![nominee("a", 99, 0)], "no_wait"),
            (vec![nominee("a", 99, 90), nominee("b", 100, 30)], "b until 130"),
            (vec![nominee("a", 99, 90), nominee("b", 100, 0)], "no_wait"),
            (vec![nominee("a", 99, 90), nominee("old", 97, 0)], "a until 189"),
            (vec![nominee("old", 97, 90)], "no_preemptor?"),
            (vec![unknown], "no_preemptor?"),
            (vec![with_victims.clone()], "earlier until 130?"),
            (vec![with_victims, nominee("a", 99, 90)], "a until 189"),
        ] {
            assert_eq!(verdict(None, &nominees, 100), expected, "{nominees:?}");
        }
    }

    #[test]
    fn a_pod_that_the_scheduler_has_not_marked_is_never_requested() {
        let deletion = VictimDeletion {
            arrived: at(100),
            has_disruption_target: false,
            recorded: None,
            nominees: &[nominee("a", 100, 90)],
        };
        assert_eq!(
            decide(&deletion, at(100)),
            Decision::provisional(PreemptionVerdict::Allow("no_preemptor"))
        );
    }

    #[test]
    fn a_repeated_delete_keeps_its_deadline_unless_a_more_urgent_pod_arrives() {
        let recorded = nominee("a", 100, 90).preemption(at(100));
        let restarted = Nominee {
            appeared: None,
            deadline: Some(at(190)),
            ..nominee("a", 0, 90)
        };
        for (nominees, second, expected) in [
            (vec![restarted.clone()], 150, "a until 190?"),
            (vec![restarted.clone()], 190, "deadline"),
            (vec![restarted.clone(), nominee("b", 150, 0)], 150, "no_wait"),
            (vec![restarted.clone(), nominee("b", 150, 10)], 150, "b until 160"),
            (vec![restarted, nominee("b", 120, 0)], 150, "a until 190?"),
            (vec![nominee("b", 120, 300)], 150, "b until 420?"),
            (vec![], 150, "spare?"),
            (vec![nominee("old", 50, 90)], 150, "no_preemptor?"),
            (vec![], 310, "no_preemptor?"),
        ] {
            assert_eq!(
                verdict(Some(&recorded), &nominees, second),
                expected,
                "{nominees:?}"
            );
        }
    }

    #[test]
    fn only_a_pod_that_was_nominated_at_the_same_time_takes_over() {
        let recorded = nominee("a", 100, 90).preemption(at(100));
        let heir_of =
            |other| next_preemptor(&recorded, &[other], at(150)).map(|one| one.deadline.as_second());
        assert_eq!(heir_of(nominee("b", 101, 90)), Some(191));
        assert_eq!(heir_of(nominee("b", 120, 90)), None);
        assert_eq!(heir_of(nominee("b", 101, 0)), None);
    }

    #[test]
    fn every_wait_ends_at_its_deadline_within_the_retries_of_the_client() {
        for wait in 1..=600 {
            let preemption = nominee("a", 0, wait).preemption(at(0));
            let (mut second, mut retries) = (0, 0);
            while at(second) < preemption.deadline {
                second += retry_after(&preemption, at(second));
                retries += 1;
            }
            assert!(at(second) == preemption.deadline && retries <= RETRIES, "{wait}");
        }
    }

    #[test]
    fn waits_are_limited_and_not_for_the_system() {
        assert_eq!(parse_wait("10m", 1_000_000_000), Ok(LONGEST_WAIT));
        assert_eq!(parse_wait("601s", 1), Err(InvalidWait::TooLong));
        assert_eq!(parse_wait("1s", 2_000_000_000), Err(InvalidWait::System));
        for text in ["90", "", "-1s"] {
            assert_matches!(parse_wait(text, 1), Err(InvalidWait::Syntax(_)), "{text}");
        }
    }

    #[test]
    fn only_an_unschedulable_pod_preempts() {
        for (patch, expected) in [
            (json!({}), Some("one")),
            (json!({"spec": {"nodeName": "one"}}), None),
            (json!({"status": {"conditions": []}}), None),
            (json!({"status": {"nominatedNodeName": ""}}), None),
            (
                json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}}),
                None,
            ),
        ] {
            let unschedulable = json!({"type": "PodScheduled", "status": "False", "message": "no room"});
            let mut pending = json!({
                "spec": {"nodeName": null}, "status": {"nominatedNodeName": "one", "conditions": [unschedulable]},
            });
            merge(&mut pending, &patch);
            assert_eq!(nominated_node(&pod(&pending)), expected, "{patch}");
        }
    }
}
