//! What a store keeps on its volume: the folder, the formats, the column families and the commit mark, and the space that is left.

pub(super) mod capacity;
pub(super) mod column_families;
pub(super) mod disk_probe;
pub(super) mod folder;
pub(super) mod format;
pub(super) mod history;
pub(super) mod lock;
pub(super) mod mark;
pub(super) mod volume;
