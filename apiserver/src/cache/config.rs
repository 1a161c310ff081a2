//! The settings of one watch cache: the resource that it holds, and its memory and time limits.

use std::sync::Arc;
use std::time::Duration;

use super::metrics::CacheMetrics;
use super::objects::object::Extract;

/// The resource that a cache holds, and the cache's settings.
#[derive(Clone)]
pub struct CacheConfig {
    /// The API group of the stored objects.
    pub group: String,
    /// The plural name of the resource.
    pub resource: String,
    /// Reads the labels and selectable fields of a stored object.
    pub extract: Arc<Extract>,
    /// Bounds in memory and time.
    pub limits: CacheLimits,
    /// The metrics, shared by all caches of the process.
    pub metrics: CacheMetrics,
    /// The seed for the cache's random jitter.
    pub seed: u64,
}

/// Bounds of a cache in memory and time.
#[derive(Debug, Clone)]
pub struct CacheLimits {
    /// The memory budget for watch events, in bytes. It covers the objects' previous values and the encoded events. It also
    /// covers the logs and buffers that are shared by watches with the same selectors.
    pub history_bytes: u64,
    /// The longest time for which events and snapshots of past revisions are kept.
    pub window: Duration,
    /// The timeout for three kinds of waits:
    ///
    /// - for the cache to reach the revision that a read requires;
    /// - for a permit to read from the store, when a watch opens or a past revision is listed (see `replays` and `past_reads`);
    /// - for the next old event from the store, after which the waiting watch releases its permit.
    pub read_wait: Duration,
    /// How many watches may read old events from the store at the same time. A watch holds its permit while it fills one buffer.
    /// At most the same number of store streams are kept open for watches that are waiting for their clients to read.
    pub replays: usize,
    /// How many snapshots of past revisions may be loaded from the store at the same time. Each holds all objects of the
    /// resource.
    pub past_reads: usize,
    /// The time over which watches are expired after a reload of the cache, so that their clients do not all relist at once.
    pub stagger: Duration,
    /// The time between two comparisons of the cache with the store. Each pause is lengthened at random by up to 50%.
    pub check_period: Duration,
    /// Whether to abort the process, instead of reloading the cache, when the cache differs from the store. Meant for tests.
    pub abort_on_difference: bool,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            history_bytes: 256 << 20,
            window: Duration::from_mins(5),
            read_wait: Duration::from_secs(3),
            replays: 8,
            past_reads: 2,
            stagger: Duration::from_secs(10),
            check_period: Duration::from_mins(5),
            abort_on_difference: false,
        }
    }
}
