//! How the surge of a pod ended, for metrics. A request stores only a message, so the leader remembers this until the pod leaves.

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock};

use drydock_drain::surge::Skip;

use crate::runtime::sync::lock;

/// How a surge ended, or why there was none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Surged,
    Aborted,
    TimedOut,
    /// The workload's strategy allows no extra pod.
    Strategy,
    /// A replacement cannot share a volume.
    Volume,
    /// A replacement has no node.
    Placement,
    /// The pod does not serve.
    NotReady,
    /// A surge would change what the PDB allows.
    Budget,
    Other,
}

impl From<&Skip> for End {
    fn from(skip: &Skip) -> Self {
        match skip {
            Skip::Recreate | Skip::NoSurge(_) | Skip::RoutedCanary => Self::Strategy,
            Skip::ExclusiveClaim(_) => Self::Volume,
            Skip::Pinned | Skip::NoNode => Self::Placement,
            Skip::NotReady | Skip::NodeUnreachable => Self::NotReady,
            Skip::ClosedBudget(_) | Skip::DoubleCount(_) => Self::Budget,
            Skip::Off
            | Skip::RolloutsOff
            | Skip::NotAnnotated(_)
            | Skip::OptedOut(_)
            | Skip::OtherController
            | Skip::Terminating
            | Skip::NoReplicas(_) => Self::Other,
        }
    }
}

/// The ends by the UID of the pod.
#[derive(Debug, Default)]
pub(crate) struct Ends(OnceLock<Mutex<HashMap<String, End>>>);

impl Ends {
    /// Starts remembering. The caller must take the end of every pod that leaves.
    pub(crate) fn keep(&self) {
        self.0.get_or_init(Mutex::default);
    }

    pub(super) fn note(&self, uid: &str, end: End) {
        if let Some(ends) = self.0.get() {
            lock(ends).insert(uid.to_owned(), end);
        }
    }

    pub(crate) fn take(&self, uid: &str) -> Option<End> {
        lock(self.0.get()?).remove(uid)
    }
}
