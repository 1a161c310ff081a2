//! Backoff and rate limits for the maintenance controller's writes. Losing this state changes no decision.
//!
//! After a failed write, the next write of the same node, EvictionRequest or maintenance waits for a backoff, which grows unless
//! the failure was a conflict. A *repair*, which restores our change to a node after another client undid it, has a backoff even
//! if it succeeds. A status with only minor changes, such as new counts or messages, is written at most once a second.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;

use crate::runtime::backoff::{backoff, retry_delay};

/// The backoff after a node's first repair. It is also the delay after every conflict, because that retry only has to wait for
/// the watch to deliver the newer object.
const FIRST_RETRY: Duration = Duration::from_millis(500);
/// The longest delay before restoring a change that another client keeps undoing.
const LONGEST_REPAIR_DELAY: Duration = Duration::from_mins(1);
/// For how long a target's failures are remembered after its backoff has ended.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);
/// The shortest interval between a status write and the next one that has only minor changes.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// What a backoff applies to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum WriteTarget {
    /// The node of this name.
    Node(String),
    /// The repair of the node of this name, after another client undid Drydock's change.
    Repair(String),
    /// The EvictionRequest of the pod with this UID.
    Request(String),
    /// The maintenance of this name, apart from its status.
    Maintenance(String),
    /// The status of the maintenance of this name.
    Status(String),
    /// The check whether the maintenance of this name has released all its nodes.
    Completion(String),
}

/// The backoff of one `WriteTarget`.
#[derive(Debug, Clone, Copy)]
struct TargetBackoff {
    /// The number of consecutive failures other than conflicts. For a repair, successful writes count too.
    failures: u32,
    until: Timestamp,
}

/// The backoffs of all write targets, and the rate limit of status writes.
#[derive(Debug, Default)]
pub(crate) struct WriteBackoff {
    waiting: HashMap<WriteTarget, TargetBackoff>,
    /// When the status of each maintenance was last written.
    statuses: HashMap<String, Timestamp>,
    /// When the earliest deferred status write is due.
    next_status: Option<Timestamp>,
}

impl WriteBackoff {
    /// Drops expired rate limits, and backoffs that have been over for `FORGOTTEN_AFTER`. Call it before executing a plan.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        let oldest = now.checked_sub(FORGOTTEN_AFTER).unwrap_or(Timestamp::MIN);
        self.waiting.retain(|_, waiting| waiting.until > oldest);
        let recent = now.checked_sub(STATUS_INTERVAL).unwrap_or(Timestamp::MIN);
        self.statuses.retain(|_, written| *written > recent);
        self.next_status = None;
    }

    /// Whether the target may be written now.
    pub(crate) fn is_due(&self, item: &WriteTarget, now: Timestamp) -> bool {
        self.waiting.get(item).is_none_or(|waiting| waiting.until <= now)
    }

    /// Clears the target's backoff after a successful write.
    pub(crate) fn succeeded(&mut self, item: &WriteTarget) {
        self.waiting.remove(item);
    }

    /// Records a repair, and extends the target's backoff. `jitter` is a random number from 0 to 1.
    ///
    /// Returns the number of repairs so far. Failed repairs count too, except for conflicts. The count is reset once the backoff
    /// has been over for `FORGOTTEN_AFTER`.
    pub(crate) fn repaired(&mut self, item: WriteTarget, now: Timestamp, jitter: f64) -> u32 {
        let before = self.waiting.get(&item).map_or(0, |waiting| waiting.failures);
        let failures = before.saturating_add(1);
        let delay = backoff(failures, FIRST_RETRY, LONGEST_REPAIR_DELAY, jitter);
        let until = now.checked_add(delay).unwrap_or(now);
        self.waiting.insert(item, TargetBackoff { failures, until });
        failures
    }

    /// Records a failed write and starts a backoff. `is_conflict` means that the write found the object changed or deleted.
    /// `jitter` is a random number from 0 to 1.
    pub(crate) fn failed(&mut self, item: WriteTarget, is_conflict: bool, now: Timestamp, jitter: f64) {
        let before = self.waiting.get(&item).map_or(0, |waiting| waiting.failures);
        let failures = before.saturating_add(u32::from(!is_conflict));
        let delay = if is_conflict {
            FIRST_RETRY
        } else {
            retry_delay(failures, jitter)
        };
        let until = now.checked_add(delay).unwrap_or(now);
        self.waiting.insert(item, TargetBackoff { failures, until });
    }

    /// Whether a status with only minor changes may be written now. If not, [`WriteBackoff::next`] says when.
    pub(crate) fn may_write_status(&mut self, maintenance: &str, now: Timestamp) -> bool {
        let due = self
            .statuses
            .get(maintenance)
            .and_then(|written| written.checked_add(STATUS_INTERVAL).ok())
            .filter(|due| *due > now);
        if let Some(due) = due {
            self.next_status = Some(self.next_status.map_or(due, |next| next.min(due)));
        }
        due.is_none()
    }

    /// Records that the maintenance's status was written, which starts its rate limit.
    pub(crate) fn wrote_status(&mut self, maintenance: &str, now: Timestamp) {
        self.statuses.insert(maintenance.to_owned(), now);
    }

    /// The earliest time at which a backoff ends or a deferred status write is due.
    pub(crate) fn next(&self, now: Timestamp) -> Option<Timestamp> {
        let waiting = self.waiting.values().map(|waiting| waiting.until);
        waiting.chain(self.next_status).filter(|until| *until > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::from_millisecond(milliseconds).unwrap()
    }

    #[test]
    fn failing_items_wait_alone_and_longer_each_time() {
        let mut backoffs = WriteBackoff::default();
        let (failing, other) = (
            WriteTarget::Node("a".to_owned()),
            WriteTarget::Node("b".to_owned()),
        );
        backoffs.failed(failing.clone(), false, at(0), 0.0);
        assert!(!backoffs.is_due(&failing, at(499)) && backoffs.is_due(&failing, at(500)));
        assert!(backoffs.is_due(&other, at(0)));
        assert_eq!(backoffs.next(at(0)), Some(at(500)));
        backoffs.failed(failing.clone(), false, at(500), 0.0);
        assert_eq!(backoffs.next(at(500)), Some(at(1500)));
        // A conflict is retried after a fixed delay, and neither resets nor extends the backoff of the other failures.
        backoffs.failed(failing.clone(), true, at(1500), 0.0);
        assert_eq!(backoffs.next(at(1500)), Some(at(2000)));
        backoffs.failed(failing.clone(), false, at(2000), 0.0);
        assert_eq!(backoffs.next(at(2000)), Some(at(4000)));
        backoffs.succeeded(&failing);
        assert_eq!(backoffs.next(at(2000)), None);
    }

    #[test]
    fn a_write_follows_within_half_a_minute_of_an_outage() {
        let (mut backoffs, item) = (WriteBackoff::default(), WriteTarget::Maintenance("a".to_owned()));
        for _ in 0..20 {
            backoffs.failed(item.clone(), false, at(0), 0.0);
        }
        assert!(backoffs.is_due(&item, at(30_000)));
    }

    #[test]
    fn repairs_of_one_node_are_written_at_growing_intervals_up_to_a_minute() {
        let mut backoffs = WriteBackoff::default();
        let repair = WriteTarget::Repair("a".to_owned());
        let mut written = Vec::new();
        for half_second in 0..600 {
            let now = at(half_second * 500);
            backoffs.begin(now);
            if backoffs.is_due(&repair, now) {
                assert_eq!(
                    backoffs.repaired(repair.clone(), now, 0.0),
                    u32::try_from(written.len()).unwrap() + 1
                );
                written.push(half_second / 2);
            }
        }
        assert_eq!(written, [0, 0, 1, 3, 7, 15, 31, 63, 123, 183, 243]);
        assert!(
            backoffs.is_due(&WriteTarget::Node("a".to_owned()), at(243_500)),
            "releases do not wait"
        );
        backoffs.begin(at(1_000_000));
        assert_eq!(backoffs.repaired(repair, at(1_000_000), 0.0), 1, "it begins anew");
    }

    #[test]
    fn statuses_are_written_once_a_second() {
        let mut backoffs = WriteBackoff::default();
        assert!(backoffs.may_write_status("m", at(0)));
        backoffs.wrote_status("m", at(0));
        backoffs.begin(at(400));
        assert!(!backoffs.may_write_status("m", at(400)) && backoffs.may_write_status("other", at(400)));
        assert_eq!(backoffs.next(at(400)), Some(at(1000)));
        backoffs.begin(at(1000));
        assert!(backoffs.may_write_status("m", at(1000)));
        assert_eq!(backoffs.next(at(1000)), None);
    }

    #[test]
    fn items_that_are_not_tried_again_are_forgotten() {
        let mut backoffs = WriteBackoff::default();
        backoffs.failed(WriteTarget::Request("uid".to_owned()), false, at(0), 0.0);
        backoffs.begin(at(700_000));
        assert!(backoffs.waiting.is_empty());
    }
}
