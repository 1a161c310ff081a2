//! How the store's sizes depend on the size of its volume.
//!
//! Thresholds, the ballast, the history and the engine's buffers are chosen for a volume of 10Gi. On a smaller volume they
//! all shrink by the same factor, so that what the engine may still write to a full store fits into the space that is left.

use crate::FreeSpace;

/// From this size on, nothing shrinks. A file system on a volume of 10Gi reports less than 10 GiB, because of its metadata.
const LARGE_BYTES: u64 = 9 << 30;

/// The size of the store's file system, up to [`LARGE_BYTES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Volume(u64);

impl Volume {
    pub(crate) const LARGE: Self = Self(LARGE_BYTES);

    pub(crate) fn of(space: FreeSpace) -> Self {
        match space.total {
            // Some file systems report no size.
            0 => Self::LARGE,
            total => Self(total.min(LARGE_BYTES)),
        }
    }

    /// This volume's share of `bytes`, which is a size for a large volume.
    pub(crate) fn share(self, bytes: u64) -> u64 {
        let share = u128::from(bytes) * u128::from(self.0) / u128::from(LARGE_BYTES);
        u64::try_from(share).unwrap_or(bytes)
    }
}
