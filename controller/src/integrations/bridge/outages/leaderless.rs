//! Tracks how long the controller has had no leader. Without a leader no EvictionRequest makes progress, so the bridge (our
//! eviction webhook) fails open after a timeout.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::integrations::bridge::RECOVERY_FAIL_OPEN_TIMEOUT;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::sync::lock;

/// The controller counts as leaderless only once the Lease has not been renewed for this long. Shorter gaps are normal. If they
/// counted, an admission review just before an outage of kube-apiserver would start the fail-open timer, which could then expire
/// during that outage.
const RENEWAL_GAP: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct LeaderlessTimer {
    fence: Arc<LeaseFence>,
    first_review: Mutex<Option<Instant>>,
}

impl LeaderlessTimer {
    pub(crate) fn new(fence: Arc<LeaseFence>) -> Self {
        Self {
            fence,
            first_review: Mutex::default(),
        }
    }

    /// Starts the fail-open timer at the first review without a leader, and returns whether the timer has expired.
    pub(crate) fn start_and_check(&self) -> bool {
        let lasting = self.fence.leaderless_for();
        if lasting < RENEWAL_GAP {
            return false;
        }
        let mut first = lock(&self.first_review);
        first.take_if(|at| lasting < at.elapsed());
        first.get_or_insert_with(Instant::now).elapsed() >= RECOVERY_FAIL_OPEN_TIMEOUT.unsigned_abs()
    }
}
