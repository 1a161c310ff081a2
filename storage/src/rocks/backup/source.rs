//! A store that a restore or an import reads.

use uuid::Uuid;

use crate::Revision;
use crate::rocks::disk::column_families::Engine;

/// A store that objects are taken from.
pub(crate) struct Source {
    pub(crate) engine: Engine,
    pub(crate) store: Uuid,
    /// No higher revision was assigned when it was taken.
    pub(crate) revision: Revision,
    pub(crate) taken_ms: u64,
}
