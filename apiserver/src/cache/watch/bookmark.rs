//! Decides when a watch sends a bookmark, which tells the client that all events up to a revision have been sent.
//!
//! A bookmark is due about once a minute, and also two seconds before the watch's timeout. It carries the cache's revision. The
//! watch must read that revision *before* it checks that it has no events left to send, or the bookmark could skip an event. No
//! bookmark is sent if the revision is not after the watch's start, or is lower than that of an event already sent.
//!
//! These rules do not apply to the bookmark that marks the end of a watch's initial events.

use std::time::Duration;

use drydock_storage::Revision;
use tokio::time::Instant;

/// The time between two bookmarks, give or take [`JITTER`].
const PERIOD: Duration = Duration::from_mins(1);

/// The largest share of the period that is added or subtracted at random, so that watches that began together do not
/// send bookmarks together.
const JITTER: f64 = 0.02;

/// How long before the timeout of a watch its last bookmark is sent.
const FINAL_BOOKMARK_LEAD: Duration = Duration::from_secs(2);

/// The delay before retrying a bookmark that was skipped because the watch was ahead of the cache's revision.
const RETRY: Duration = Duration::from_millis(50);

/// When the next bookmarks of one watch are due.
#[derive(Debug)]
pub(crate) struct BookmarkSchedule {
    /// The revision after which the watch started. Only a later revision is sent in a bookmark.
    after: Revision,
    due: Instant,
    /// When the final bookmark is due, shortly before the watch's timeout; `None` if no final bookmark is pending.
    last: Option<Instant>,
    random: fastrand::Rng,
}

impl BookmarkSchedule {
    /// The schedule for a watch that starts after revision `after` and times out at `deadline`.
    pub(crate) fn new(after: Revision, deadline: Instant, random: fastrand::Rng) -> Self {
        let now = Instant::now();
        let mut bookmarks = Self {
            after,
            due: now,
            last: deadline
                .checked_sub(FINAL_BOOKMARK_LEAD)
                .filter(|last| *last > now),
            random,
        };
        bookmarks.schedule(now);
        bookmarks
    }

    fn schedule(&mut self, now: Instant) {
        let jitter = 1.0 + JITTER * (2.0 * self.random.f64() - 1.0);
        self.set_due(now, PERIOD.mul_f64(jitter));
    }

    fn set_due(&mut self, now: Instant, delay: Duration) {
        self.due = now + delay;
        self.last = self.last.filter(|last| *last > now);
    }

    /// When the next bookmark is due.
    pub(crate) fn next_at(&self) -> Instant {
        self.last.map_or(self.due, |last| last.min(self.due))
    }

    /// Returns the revision for a bookmark, if one can be sent, and schedules the next bookmark. Does not check `next_at`.
    ///
    /// Call it when the watch has no events left to send. `applied` is the cache's revision, which the caller must have read
    /// before it found no events. Every event up to revision `seen` has been sent.
    pub(crate) fn take_due(&mut self, now: Instant, applied: Revision, seen: Revision) -> Option<Revision> {
        if applied < seen {
            self.set_due(now, RETRY);
            return None;
        }
        self.schedule(now);
        (applied > self.after).then_some(applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bookmarks(after: u64, timeout: u64) -> BookmarkSchedule {
        let deadline = Instant::now() + Duration::from_secs(timeout);
        BookmarkSchedule::new(Revision(after), deadline, fastrand::Rng::with_seed(7))
    }

    /// The times at which bookmarks are due before `timeout`, in rounded seconds from now.
    async fn times(mut bookmarks: BookmarkSchedule, timeout: u64) -> Vec<u64> {
        let start = Instant::now();
        let mut times = Vec::new();
        while bookmarks.next_at() < start + Duration::from_secs(timeout) {
            tokio::time::sleep_until(bookmarks.next_at()).await;
            bookmarks
                .take_due(Instant::now(), Revision(9), Revision(0))
                .unwrap();
            times.push((start.elapsed() + Duration::from_millis(500)).as_secs());
        }
        times
    }

    #[tokio::test(start_paused = true)]
    async fn bookmarks_are_due_each_minute_and_two_seconds_before_the_end() {
        let seen = times(bookmarks(1, 135), 135).await;
        let [first, second, last] = seen[..] else {
            panic!("{seen:?}")
        };
        assert!(
            (58..=62).contains(&first) && (117..=123).contains(&second),
            "{seen:?}"
        );
        assert_eq!(last, 133);
        assert_eq!(times(bookmarks(1, 10), 10).await, [8]);
        assert!(times(bookmarks(1, 1), 1).await.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn no_bookmark_at_the_start_revision_or_below_a_sent_event() {
        let now = Instant::now();
        let mut bookmarks = bookmarks(5, 600);
        assert_eq!(bookmarks.take_due(now, Revision(5), Revision(5)), None);
        assert_eq!(bookmarks.take_due(now, Revision(6), Revision(7)), None);
        assert!(bookmarks.next_at() <= now + RETRY, "it is retried soon");
        assert_eq!(
            bookmarks.take_due(now, Revision(7), Revision(7)),
            Some(Revision(7))
        );
    }
}
