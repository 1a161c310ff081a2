//! For which preemptor a victim is deleted, and how long that one waits. Pure functions.

use std::time::Duration;

use drydock_drain::preemption::Preemption;
use drydock_machinery::duration::{self, InvalidDuration};
use jiff::{SignedDuration, Timestamp};

use crate::cache::pod::Pod;

const LONGEST_WAIT: Duration = Duration::from_mins(10);
/// Higher priorities are those of the system.
const HIGHEST_USER_PRIORITY: i32 = 1_000_000_000;
/// The scheduler nominates a preemptor while it deletes the victims. An older nomination belongs to other victims.
const NOMINATION_WINDOW: SignedDuration = SignedDuration::from_secs(2);
/// Into how many retries a wait is divided. client-go gives up after ten.
const RETRIES: i64 = 8;
/// How long after a deadline the scheduler may still repeat its DELETE.
const LAST_RETRY: SignedDuration = SignedDuration::from_mins(2);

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

/// The wait of a `PriorityClass` with this annotation and this value.
pub(super) fn parse_wait(text: &str, priority: i32) -> Result<Duration, InvalidWait> {
    match duration::parse(text)? {
        _ if priority > HIGHEST_USER_PRIORITY => Err(InvalidWait::System),
        wait if wait > LONGEST_WAIT => Err(InvalidWait::TooLong),
        wait => Ok(wait),
    }
}

/// The node on which the pod waits for victims to leave. A pod that is about to be bound may be nominated too, but it is
/// not unschedulable.
pub(super) fn nominated_node(pod: &Pod) -> Option<&str> {
    let waits = pod.spec.node_name.is_none() && !pod.is_terminating() && pod.unschedulable().is_some();
    pod.status.nominated_node.as_deref().filter(|_| waits)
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
    /// When this process saw the nomination appear; `None` if it was in the initial list.
    pub(super) appeared: Option<Timestamp>,
    pub(super) wait: Duration,
    /// The deadline on the requests of its victims. A preemptor waits only once.
    pub(super) deadline: Option<Timestamp>,
}

impl Nominee {
    fn deadline(&self) -> Timestamp {
        let own = || {
            let end = self.appeared?.checked_add(self.wait).ok()?;
            // Requests store whole seconds.
            Timestamp::from_second(end.as_second() + i64::from(end.subsec_nanosecond() > 0)).ok()
        };
        let deadline = self.deadline.or_else(own).filter(|_| !self.wait.is_zero());
        deadline.unwrap_or(Timestamp::MIN)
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

/// A DELETE of a victim whose own interceptors have not completed.
#[derive(Debug)]
pub(super) struct Deletion<'a> {
    pub(super) arrived: Timestamp,
    /// Whether the cache shows the scheduler's `DisruptionTarget` on the victim.
    pub(super) is_marked: bool,
    /// What the victim's request records.
    pub(super) recorded: Option<&'a Preemption>,
    pub(super) nominees: &'a [Nominee],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The victim is deleted. The text is the outcome in metrics.
    Allow(&'static str),
    /// The victim's request is to record this, and the scheduler to retry.
    Wait(Preemption),
    /// The preemptor is gone, so the victim stays.
    Spare,
}

/// The verdict, and whether it is certain. Otherwise the nomination of the pod that sent this DELETE may be about to arrive.
pub(super) fn decide(deletion: &Deletion<'_>, now: Timestamp) -> (Verdict, bool) {
    let recorded = deletion.recorded.filter(|one| may_be_repeated(one.deadline, now));
    let is_recorded = |nominee: &Nominee| recorded.is_some_and(|one| one.uid == nominee.uid);
    let first = |counts: &dyn Fn(&Nominee) -> bool| {
        let counted = deletion.nominees.iter().filter(|one| counts(one));
        counted.min_by_key(|one| (one.deadline(), !is_recorded(one)))
    };
    let likely = first(&|one| is_recorded(one) || one.appeared_since(deletion.arrived));
    // The last of several victims is deleted only after the others, and a second preemptor may want the same victim.
    let possible = || {
        first(&|one| {
            one.deadline.is_some() || recorded.is_some_and(|recorded| one.appeared_since(recorded.since))
        })
    };
    let Some(nominee) = likely.or_else(possible) else {
        let is_spared = recorded.is_some() && deletion.nominees.is_empty();
        return (
            if is_spared {
                Verdict::Spare
            } else {
                Verdict::Allow("no_preemptor")
            },
            false,
        );
    };
    if nominee.deadline() <= now {
        let outcome = if nominee.wait.is_zero() {
            "no_wait"
        } else {
            "deadline"
        };
        return (Verdict::Allow(outcome), likely.is_some());
    }
    match recorded.filter(|one| one.uid == nominee.uid && !one.is_withdrawn) {
        Some(recorded) => (Verdict::Wait(nominee.preemption(recorded.since)), false),
        None if deletion.is_marked => (
            Verdict::Wait(nominee.preemption(deletion.arrived)),
            likely.is_some(),
        ),
        None => (Verdict::Allow("no_preemptor"), false),
    }
}

/// Who takes over a victim whose recorded preemptor no longer waits. Of pods that were nominated together, either may have
/// been the one that chose it.
pub(super) fn heir(recorded: &Preemption, nominees: &[Nominee], now: Timestamp) -> Option<Preemption> {
    let together = nominees.iter().filter(|one| {
        let distance = one.appeared.map(|at| at.duration_since(recorded.since).abs());
        one.uid != recorded.uid && distance.is_some_and(|it| it <= NOMINATION_WINDOW) && one.deadline() > now
    });
    Some(
        together
            .min_by_key(|one| one.deadline())?
            .preemption(recorded.since),
    )
}

/// After how many seconds the scheduler is to repeat its DELETE.
pub(super) fn retry_after(preemption: &Preemption, now: Timestamp) -> i64 {
    let seconds_from = |at: Timestamp| preemption.deadline.as_second().saturating_sub(at.as_second());
    let step = seconds_from(preemption.since).saturating_add(RETRIES - 1) / RETRIES;
    step.min(seconds_from(now)).max(1)
}

#[cfg(test)]
mod tests {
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

    /// The verdict in short, with `?` while it is uncertain.
    fn verdict(recorded: Option<&Preemption>, nominees: &[Nominee], second: i64) -> String {
        let deletion = Deletion {
            arrived: at(second),
            is_marked: true,
            recorded,
            nominees,
        };
        let (verdict, is_certain) = decide(&deletion, at(second));
        let text = match verdict {
            Verdict::Allow(outcome) => outcome.to_owned(),
            Verdict::Wait(one) => format!("{} until {}", one.uid, one.deadline.as_second()),
            Verdict::Spare => "spare".to_owned(),
        };
        text + if is_certain { "" } else { "?" }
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
        let deletion = Deletion {
            arrived: at(100),
            is_marked: false,
            recorded: None,
            nominees: &[nominee("a", 100, 90)],
        };
        assert_eq!(
            decide(&deletion, at(100)),
            (Verdict::Allow("no_preemptor"), false)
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
        let heir_of = |other| heir(&recorded, &[other], at(150)).map(|one| one.deadline.as_second());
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
            assert!(
                matches!(parse_wait(text, 1), Err(InvalidWait::Syntax(_))),
                "{text}"
            );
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
