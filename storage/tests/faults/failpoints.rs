//! Failpoints are global, so every test of the embedded engine holds one of these guards.

use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

static FAILPOINTS: RwLock<()> = RwLock::const_new(());

/// The right to set failpoints. Dropping it removes them.
pub(crate) struct Faults {
    _exclusive: RwLockWriteGuard<'static, ()>,
}

impl Faults {
    pub(crate) async fn exclusively() -> Self {
        Self {
            _exclusive: FAILPOINTS.write().await,
        }
    }

    /// Keeps all failpoints unset.
    pub(crate) async fn none() -> RwLockReadGuard<'static, ()> {
        FAILPOINTS.read().await
    }
}

impl Drop for Faults {
    fn drop(&mut self) {
        for (point, _) in fail::list() {
            fail::remove(point);
        }
    }
}
