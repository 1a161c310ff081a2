//! A rate limit with a burst size and a refill rate.

use std::ops::{Add, Sub};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jiff::Timestamp;

/// A token bucket. `T` is the type of the caller's time, such as a timestamp or a monotonic instant.
#[derive(Debug)]
pub struct TokenBucket<T = Timestamp> {
    /// How long the bucket takes to gain one token.
    interval: Duration,
    /// How long the empty bucket takes to fill.
    fill_time: Duration,
    state: Mutex<State<T>>,
}

#[derive(Debug)]
struct State<T> {
    /// When the bucket is full again if no more tokens are taken.
    full_at: T,
    /// The latest time that a caller has passed. A clock that goes back neither adds nor removes tokens.
    now: T,
}

impl<T: Copy + Ord + Add<Duration, Output = T> + Sub<Duration, Output = T>> TokenBucket<T> {
    /// A full bucket.
    ///
    /// # Panics
    /// If `per_second` is not positive.
    pub fn new(per_second: f64, burst: u32, now: T) -> Self {
        let interval = Duration::from_secs_f64(1.0 / per_second);
        Self {
            interval,
            fill_time: interval.saturating_mul(burst),
            state: Mutex::new(State { full_at: now, now }),
        }
    }

    /// Takes a token; `false` if there is none.
    pub fn take(&self, now: T) -> bool {
        self.reserve(now, Duration::ZERO).is_some()
    }

    /// Takes the next token, and returns the time from which it may be used. If that is more than `max_wait` away, takes no
    /// token and returns `None`.
    pub fn reserve(&self, now: T, max_wait: Duration) -> Option<T> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.now = state.now.max(now);
        let full_at = state.full_at.max(state.now) + self.interval;
        let ready_at = (full_at - self.fill_time).max(state.now);
        (ready_at <= state.now + max_wait).then(|| {
            state.full_at = full_at;
            ready_at
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn rate_and_burst_are_limited() {
        let bucket = TokenBucket::new(2.0, 3, at(0));
        let taken = |second| (0..10).filter(|_| bucket.take(at(second))).count();
        assert_eq!([taken(0), taken(1), taken(1), taken(100)], [3, 2, 0, 3]);
        assert_eq!(
            [taken(50), taken(100)],
            [0, 0],
            "a clock that goes back gains nothing"
        );
        assert!(bucket.take(at(200)));
        assert_eq!(taken(150), 2, "and loses nothing");
    }

    #[test]
    fn a_reservation_that_would_wait_too_long_takes_no_token() {
        let bucket = TokenBucket::new(1.0, 1, at(0));
        let reserved = [0, 0, 0, 0, 1].map(|second| bucket.reserve(at(second), Duration::from_secs(2)));
        assert_eq!(
            reserved,
            [Some(at(0)), Some(at(1)), Some(at(2)), None, Some(at(3))]
        );
    }
}
