//! The embedded engine: RocksDB with one commit thread.
//!
//! Start at [`RocksStore::open`]. The modules:
//!
//! | | |
//! | --- | --- |
//! | handle | `store` (the [`Store`](crate::Store) trait), `parts` (what threads and handles share), `threads` (start and close) |
//! | write | `prepare` → `submit` → `queue` → `commit` (with `batch`, `message`) → `column_families` (bytes on disk) → `mark` |
//! | published state | `published` (with `index`, `tail`), `retention` (with `timeline`), `lifecycle`, `capacity` (with `volume`) |
//! | read | `read` (scans, with `past_reads`), `watch` (with `history`) |
//! | start | `open` (with `lock`, `format`, `disk_probe`), `recover` |
//! | background | `housekeeping`, `check` |
//! | backups and repair | `checkpoint`, `incremental`, `transfer` (restore, export, import), `replace`, `verify`, `accept_loss` |

mod accept_loss;
mod batch;
mod capacity;
mod check;
mod checkpoint;
mod column_families;
mod commit;
mod disk_probe;
mod error;
mod folder;
mod format;
mod handle;
mod history;
mod housekeeping;
mod incremental;
mod index;
mod lifecycle;
mod lock;
mod mark;
mod message;
mod open;
mod parts;
mod past_reads;
mod prepare;
mod progress;
mod published;
mod queue;
mod read;
mod recover;
mod reopen;
mod replace;
mod replays;
mod retention;
mod source;
mod store;
mod submit;
mod tail;
mod threads;
mod timeline;
mod transfer;
mod verify;
mod volume;
mod watch;

pub use accept_loss::{RecoverReport, recover};
pub use check::CheckReport;
pub use checkpoint::{BackupFile, BackupReport, Manifest, verify_backup};
pub use error::OpenError;
pub use handle::RocksStore;
pub use incremental::{IncrementalReport, ListedBackup, list_backups};
pub use open::{Opened, has_store};
pub use progress::{MaintenanceError, Progress};
pub use replace::replace_once;
pub use transfer::{Edit, ImportReport, import, restore};
pub use verify::{VerifyReport, verify};
pub use watch::RocksEvents;

#[cfg(test)]
mod tests;
