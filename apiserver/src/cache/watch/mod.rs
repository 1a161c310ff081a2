//! Serves one watch, from the events in memory or from the store. Start at [`watcher`].

mod bookmark;
mod live;
mod packer;
mod progress;
mod replay;
pub(super) mod watcher;
