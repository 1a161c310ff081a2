//! Lets the rollout controller ask the workload interceptors which pods would be *surged*. A surged pod gets its replacement
//! before its eviction.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use crate::cache::pod::Pod;

/// An interceptor that surges pods.
pub(crate) trait SurgingInterceptor: Debug + Send + Sync {
    /// Whether the interceptor would create a replacement for this pod before its eviction.
    fn would_surge(&self, pod: &Arc<Pod>) -> bool;
}

/// The surging interceptor. While the workload interceptors are off, it is unset, and no pod counts as surged.
#[derive(Debug, Default)]
pub(crate) struct SurgePredictor(OnceLock<Arc<dyn SurgingInterceptor>>);

impl SurgePredictor {
    /// Sets the interceptor to ask. Only the first call has an effect.
    pub(crate) fn set_interceptor(&self, surging: Arc<dyn SurgingInterceptor>) {
        self.0.get_or_init(|| surging);
    }

    pub(super) fn would_surge(&self, pod: &Arc<Pod>) -> bool {
        self.0.get().is_some_and(|surging| surging.would_surge(pod))
    }
}
