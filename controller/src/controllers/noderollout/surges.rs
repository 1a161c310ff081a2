//! How rollouts learn from the workload interceptors which pods get a replacement before their eviction.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use crate::cache::pod::Pod;

/// What surges pods.
pub trait Surging: Debug + Send + Sync {
    /// Whether it would add a pod for this one now.
    fn would_surge(&self, pod: &Arc<Pod>) -> bool;
}

/// Knows of no surge while the workload interceptors are off.
#[derive(Debug, Default)]
pub struct Surges(OnceLock<Arc<dyn Surging>>);

impl Surges {
    /// Sets whom to ask.
    pub fn ask(&self, surging: Arc<dyn Surging>) {
        self.0.get_or_init(|| surging);
    }

    pub(super) fn would_surge(&self, pod: &Arc<Pod>) -> bool {
        self.0.get().is_some_and(|surging| surging.would_surge(pod))
    }
}
