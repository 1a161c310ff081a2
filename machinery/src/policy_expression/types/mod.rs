//! What values are made of. These files know neither values nor evaluation.

pub(super) mod access;
pub(super) mod format;
pub(super) mod network;
pub(super) mod pattern;
pub(super) mod quantity;
pub(super) mod text;
pub(super) mod time;
pub(super) mod url;
