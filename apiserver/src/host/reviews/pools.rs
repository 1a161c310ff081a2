//! Concurrency and rate limits for the token and access reviews that this server sends to kube-apiserver.
//!
//! Token reviews, access reviews of authenticated users and access reviews of anonymous users each have their own [`ReviewPool`],
//! so that clients without valid credentials cannot delay the access reviews of authenticated users. An authenticated user gets
//! only a share of the calls in flight, and that user's further reviews wait in a bounded queue.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use drydock_machinery::token_bucket::TokenBucket;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until, timeout},
};

use crate::host::HostError;

/// How long a review may wait for the rate limiter. Also the `queue_time` of token reviews and of anonymous users' reviews.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The limits of one pool of reviews.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReviewPoolLimits {
    /// How many reviews may be in flight to kube-apiserver at once.
    in_flight: usize,
    /// How many reviews of one user may be in flight at once.
    in_flight_per_user: usize,
    /// How many reviews one user may have in the pool, waiting or in flight.
    per_user: usize,
    /// How many reviews all users together may have in the pool.
    total: usize,
    /// How long a review may wait while its user or the pool is at the limit of reviews in flight.
    queue_time: Duration,
    per_second: f64,
    burst: u32,
}

/// The limits of token reviews. The user is not known yet, so each client IP address counts as a user. Rejected tokens are not
/// cached, and one client could otherwise fill the pool with them.
pub(super) const TOKENS: ReviewPoolLimits = ReviewPoolLimits {
    in_flight: 32,
    in_flight_per_user: 32,
    per_user: 32,
    total: 512,
    queue_time: MAX_WAIT,
    per_second: 40.0,
    burst: 80,
};
/// The limits of access reviews for authenticated users.
///
/// The rate limit is high enough not to throttle the requests that kube-apiserver proxies, each of which may need a review. The
/// limit on calls in flight protects kube-apiserver instead. `per_user` exceeds the number of seats that this server's flow
/// control gives one user by default.
pub(super) const USERS: ReviewPoolLimits = ReviewPoolLimits {
    in_flight: 64,
    in_flight_per_user: 16,
    per_user: 512,
    total: Semaphore::MAX_PERMITS,
    // Wait longer than 10 s. If proxied requests and our reviews share a priority level in kube-apiserver, a burst of those
    // requests can take all seats of the level. Our reviews then wait until kube-apiserver redistributes seats between levels,
    // which it does only every 10 s:
    // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller.go>.
    queue_time: Duration::from_secs(15),
    per_second: 5000.0,
    burst: 5000,
};
/// The limits of access reviews for anonymous users.
pub(super) const ANONYMOUS: ReviewPoolLimits = ReviewPoolLimits {
    in_flight: 8,
    in_flight_per_user: 8,
    per_user: 32,
    total: Semaphore::MAX_PERMITS,
    queue_time: MAX_WAIT,
    per_second: 20.0,
    burst: 40,
};

/// A pool of reviews with its own concurrency and rate limits.
#[derive(Debug)]
pub(super) struct ReviewPool {
    limits: ReviewPoolLimits,
    /// One permit for each review that is waiting or in flight.
    places: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    rate: TokenBucket<Instant>,
    users: Mutex<HashMap<String, UserShare>>,
}

/// One user's share of the pool.
#[derive(Debug)]
struct UserShare {
    /// How many of the user's reviews are waiting or in flight.
    reviews: usize,
    calls: Arc<Semaphore>,
}

/// Counts one review against the limits of its user and its pool, until dropped.
#[derive(Debug)]
pub(super) struct ReviewPermit {
    pool: Arc<ReviewPool>,
    user: String,
    _place: OwnedSemaphorePermit,
    /// The user's permit and the pool's permit.
    permits: Option<[OwnedSemaphorePermit; 2]>,
}

impl ReviewPool {
    pub(super) fn new(limits: ReviewPoolLimits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            places: Arc::new(Semaphore::new(limits.total)),
            calls: Arc::new(Semaphore::new(limits.in_flight)),
            rate: TokenBucket::new(limits.per_second, limits.burst, Instant::now()),
            users: Mutex::default(),
        })
    }

    /// Waits until a review of `user` may be sent.
    ///
    /// # Errors
    /// [`HostError::Overloaded`] if the user's queue or the pool is full, or the review would wait too long.
    pub(super) async fn acquire(self: &Arc<Self>, user: &str) -> Result<ReviewPermit, HostError> {
        let (mut call, of_user) = self.begin(user).ok_or(HostError::Overloaded)?;
        // Acquire the user's permit before the pool's, so that one user's backlog does not queue ahead of other users.
        let permits = timeout(self.limits.queue_time, async {
            let of_user = of_user.acquire_owned().await.ok()?;
            Some([of_user, Arc::clone(&self.calls).acquire_owned().await.ok()?])
        });
        call.permits = Some(permits.await.ok().flatten().ok_or(HostError::Overloaded)?);
        let ready_at = self
            .rate
            .reserve(Instant::now(), MAX_WAIT)
            .ok_or(HostError::Overloaded)?;
        // Skip a sleep of zero, because even that can last until the timer's next millisecond.
        if ready_at > Instant::now() {
            sleep_until(ready_at).await;
        }
        Ok(call)
    }

    fn begin(self: &Arc<Self>, user: &str) -> Option<(ReviewPermit, Arc<Semaphore>)> {
        let place = Arc::clone(&self.places).try_acquire_owned().ok()?;
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        let share = users.entry(user.to_owned()).or_insert_with(|| UserShare {
            reviews: 0,
            calls: Arc::new(Semaphore::new(self.limits.in_flight_per_user)),
        });
        if share.reviews >= self.limits.per_user {
            return None;
        }
        share.reviews += 1;
        let call = ReviewPermit {
            pool: Arc::clone(self),
            user: user.to_owned(),
            _place: place,
            permits: None,
        };
        Some((call, Arc::clone(&share.calls)))
    }
}

impl Drop for ReviewPermit {
    fn drop(&mut self) {
        let mut users = self.pool.users.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(share) = users.get_mut(&self.user) {
            share.reviews -= 1;
            if share.reviews == 0 {
                users.remove(&self.user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::{FutureExt as _, future::join_all};
    use tokio::task::unconstrained;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn known_users_get_thousands_of_reviews_without_a_pause() {
        assert_eq!(sent(&ReviewPool::new(USERS), 3000).await[0], 3000);
    }

    /// Starts `count` reviews of different users at once. Returns how many were admitted immediately, within the first second,
    /// within the next second, and so on.
    async fn sent(pool: &Arc<ReviewPool>, count: usize) -> Vec<usize> {
        let begun = Instant::now();
        let calls = (0..count).map(async |number| {
            let call = pool.acquire(&format!("u{number}")).await.ok()?;
            let second = begun.elapsed().as_millis().div_ceil(1000);
            drop(call);
            Some(second)
        });
        let mut seconds = vec![0; 10];
        for second in join_all(calls).await.into_iter().flatten() {
            seconds[usize::try_from(second).unwrap()] += 1;
        }
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_sent_at_once_and_the_rest_at_the_rate() {
        let pool = ReviewPool::new(ANONYMOUS);
        assert_eq!(sent(&pool, 100).await, [40, 20, 20, 20, 0, 0, 0, 0, 0, 0]);
        // A review is rejected after 5 s in the queue, or if the rate limiter would delay it by more than another 5 s.
        tokio::time::advance(Duration::from_mins(1)).await;
        let seconds = sent(&pool, 1000).await;
        assert!(seconds.iter().sum::<usize>() <= 40 + 20 * 11, "{seconds:?}");
        assert!(pool.users.lock().unwrap().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn token_reviews_are_limited_for_all_addresses_together() {
        let pool = ReviewPool::new(TOKENS);
        let begun: Vec<_> = (0..1000)
            .filter_map(|number| pool.begin(&number.to_string()))
            .collect();
        assert_eq!(begun.len(), 512);
        drop(begun);
        assert!(pool.begin("late").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn one_user_has_a_share_of_the_pool() {
        let pool = ReviewPool::new(USERS);
        let mut calls = Vec::new();
        let mut waiting = Vec::new();
        for _ in 0..USERS.per_user {
            let mut entering = Box::pin(unconstrained(pool.acquire("greedy")));
            match entering.as_mut().now_or_never() {
                Some(call) => calls.push(call.unwrap()),
                None => waiting.push(entering),
            }
        }
        assert_eq!(calls.len(), USERS.in_flight / 4);
        let at_once = |user| pool.acquire(user).now_or_never();
        assert_matches!(at_once("greedy"), Some(Err(HostError::Overloaded)));
        assert_matches!(at_once("modest"), Some(Ok(_)));
        // When a call ends, one waiting review is admitted. The others time out after `queue_time`, and leave the pool.
        calls.pop();
        let begun = Instant::now();
        assert_eq!(join_all(waiting).await.into_iter().flatten().count(), 1);
        assert_eq!(begun.elapsed(), USERS.queue_time);
        calls.clear();
        assert!(pool.users.lock().unwrap().is_empty());
        assert_eq!(pool.calls.available_permits(), USERS.in_flight);
    }

    #[tokio::test(start_paused = true)]
    async fn reviews_that_the_host_does_not_answer_do_not_hold_others_for_long() {
        let pool = ReviewPool::new(ANONYMOUS);
        let mut held = Vec::new();
        for number in 0..ANONYMOUS.in_flight {
            held.push(pool.acquire(&format!("u{number}")).await.unwrap());
        }
        let begun = Instant::now();
        assert_matches!(pool.acquire("late").await, Err(HostError::Overloaded));
        assert_eq!(begun.elapsed(), MAX_WAIT);
    }
}
