//! What an open store keeps in memory: the published entries and events, their retention, and its own life cycle.

pub(super) mod index;
pub(super) mod lifecycle;
pub(super) mod published;
pub(super) mod replays;
pub(super) mod retention;
pub(super) mod tail;
pub(super) mod timeline;
