//! A rate limit with a burst size and a refill rate.

use std::sync::Mutex;

use jiff::Timestamp;

use crate::runtime::sync::lock;

/// A token bucket. Its state is the number of tokens, and when they were last counted.
#[derive(Debug)]
pub struct TokenBucket {
    per_second: f64,
    burst: f64,
    state: Mutex<(f64, Timestamp)>,
}

impl TokenBucket {
    /// A full bucket.
    #[must_use]
    pub fn new(per_second: f64, burst: f64, now: Timestamp) -> Self {
        Self {
            per_second,
            burst,
            state: Mutex::new((burst, now)),
        }
    }

    /// Takes a token; `false` if there is none.
    #[must_use]
    pub fn take(&self, now: Timestamp) -> bool {
        let mut state = lock(&self.state);
        let (left, since) = *state;
        let gained = now.duration_since(since).as_secs_f64().max(0.0) * self.per_second;
        let left = (left + gained).min(self.burst);
        let is_enough = left >= 1.0;
        *state = (if is_enough { left - 1.0 } else { left }, now.max(since));
        is_enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_burst_are_limited() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let bucket = TokenBucket::new(2.0, 3.0, at(0));
        let taken = |second| (0..10).filter(|_| bucket.take(at(second))).count();
        assert_eq!([taken(0), taken(1), taken(1), taken(100)], [3, 2, 0, 3]);
        assert!(!bucket.take(at(50)), "a clock that goes back gains nothing");
        assert!(!bucket.take(at(100)), "nor when it has caught up");
    }
}
