//! The embedded engine: RocksDB with one commit thread.
//!
//! Start at [`RocksStore::open`]. The modules:
//!
//! | | |
//! | --- | --- |
//! | handle | `store` (the [`Store`](crate::Store) trait), `parts` (what threads and handles share), `threads` (start and close) |
//! | write | `prepare` → `submit` → `queue` → `commit` (with `batch`, `message`) → `disk::column_families` → `disk::mark` |
//! | read | `read` (scans, with `past_reads`), `watch` |
//! | start | `open`, `recover` |
//! | background | `housekeeping`, `check`, `reopen` |
//! | `state` | what an open store keeps in memory, and readers see |
//! | `disk` | the folder, the bytes in it, and the space that is left |
//! | `backup` | backups, restore, export, import, verification and repair |

mod backup;
mod batch;
mod check;
mod commit;
mod disk;
mod error;
mod handle;
mod housekeeping;
mod message;
mod open;
mod parts;
mod past_reads;
mod prepare;
mod progress;
mod queue;
mod read;
mod recover;
mod reopen;
mod state;
mod store;
mod submit;
mod threads;
mod watch;

pub use backup::accept_loss::{RecoverReport, recover};
pub use backup::checkpoint::{BackupFile, BackupReport, Manifest, verify_backup};
pub use backup::incremental::{IncrementalReport, ListedBackup, list_backups};
pub use backup::replace::replace_once;
pub use backup::transfer::{Edit, ImportReport, import, restore};
pub use backup::verify::{VerifyReport, verify};
pub use check::CheckReport;
pub use error::OpenError;
pub use handle::RocksStore;
pub use open::{Opened, has_store};
pub use progress::{MaintenanceError, Progress};
pub use watch::RocksEvents;

#[cfg(test)]
mod tests;
