//! Cached objects, the tree and the index that hold them, and their selection.

pub(super) mod index;
pub(super) mod labels;
pub(super) mod object;
pub(super) mod selection;
pub(super) mod tree;
