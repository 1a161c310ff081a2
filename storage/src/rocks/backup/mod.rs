//! Backups and repair: copying a store, moving its objects into a new one, and verifying it.

pub(super) mod accept_loss;
pub(super) mod checkpoint;
pub(super) mod incremental;
pub(super) mod replace;
mod source;
pub(super) mod transfer;
pub(super) mod verify;
