//! Opens the storage backend, and defines what the server needs from a store beyond the [`Store`] trait: metrics and backups.
//!
//! [`open`] chooses RocksDB or etcd for a server; the commands in [`crate::storage_command`] open the store themselves. To add a
//! backend, implement [`Backend`], add variants to [`ServerStore`] and [`ServerEvents`], and extend [`open`].

mod chosen;

use std::error::Error;
use std::path::{Path, PathBuf};

pub(crate) use drydock_storage::etcd::EtcdMemberChange;
pub use drydock_storage::etcd::EtcdNotice;
use drydock_storage::etcd::{EtcdOpened, EtcdOptions, EtcdStore, EtcdTls};
use drydock_storage::memory::MemoryStore;
use drydock_storage::rocks::{Opened, RocksStore};
use drydock_storage::{Options, Store};
use jiff::Timestamp;
use prometheus_client::registry::Registry;
use serde::Serialize;
use tokio::sync::broadcast;
use uuid::Uuid;

pub use chosen::{ServerEvents, ServerStore};

use crate::config::{Durability, EtcdConfig, StorageConfig};
use crate::encryption::Encryption;
use crate::threads;

/// A store the server can run on.
pub trait Backend: Store {
    /// Adds the metrics of the store to those of the server.
    fn register_metrics(&self, registry: &mut Registry);

    /// The identity of the store, if it has one.
    fn identity(&self) -> Option<Uuid> {
        None
    }

    /// Subscribes to notices for operators about etcd members, such as that a member is unavailable. `None` for other backends.
    fn member_notices(&self) -> Option<broadcast::Receiver<EtcdNotice>> {
        None
    }

    /// A message that tells the operator how to take backups, for a backend that is backed up with other tools, such as etcd.
    fn external_backup_hint(&self) -> Option<&'static str> {
        None
    }

    /// When the newest incremental backup in `directory` was taken. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read, or belongs to another store.
    fn last_backup(&self, _directory: &Path) -> Result<Option<Timestamp>, BackupError> {
        Ok(None)
    }

    /// Takes a full backup into a new directory below `folder`. Blocks the calling thread, but not writes to the store.
    ///
    /// Keeps this store's newest `keep` backups there (0 = all), and removes no backup of another store. While a stored value is
    /// corrupt, an older backup may be kept too.
    ///
    /// # Errors
    /// The backup failed, or this backend does not take backups.
    fn back_up(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError>;

    /// Adds an incremental backup to `folder`. Blocks the calling thread, but not writes to the store.
    ///
    /// Keeps the newest `keep` backups there (0 = all). No backup is removed while the store still has a value that was found
    /// corrupt when the store was opened.
    ///
    /// # Errors
    /// The backup failed, or this backend does not take backups.
    fn back_up_incrementally(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError>;
}

/// A backup that was taken.
#[derive(Debug)]
pub struct BackupReport {
    /// The folder of a full backup, or the manifest file of an incremental backup.
    pub path: PathBuf,
    /// The backend's report on the backup as JSON, or the error from serializing it.
    pub details: serde_json::Result<serde_json::Value>,
}

impl BackupReport {
    fn new(path: &Path, details: &impl Serialize) -> Self {
        Self {
            path: path.to_owned(),
            details: serde_json::to_value(details),
        }
    }
}

/// Why a backup failed, or why the existing backups could not be read.
pub type BackupError = Box<dyn Error + Send + Sync>;

impl Backend for RocksStore {
    fn identity(&self) -> Option<Uuid> {
        Some(self.uuid())
    }

    fn last_backup(&self, directory: &Path) -> Result<Option<Timestamp>, BackupError> {
        Ok(self
            .newest_incremental_backup(directory)?
            .map(|backup| backup.taken))
    }

    fn register_metrics(&self, registry: &mut Registry) {
        self.register_all_metrics(registry);
    }

    fn back_up(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError> {
        let report = self.backup(folder, keep, &|progress| {
            tracing::debug!(step = progress.step, done = progress.done, "backup");
        })?;
        Ok(BackupReport::new(&report.path, &report))
    }

    fn back_up_incrementally(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError> {
        let report = self.backup_incrementally(folder, keep)?;
        Ok(BackupReport::new(&report.path, &report))
    }
}

/// The message that tells the operator how to back up etcd.
pub(crate) const ETCD_BACKUPS: &str =
    "objects are stored in etcd, which takes its own backups: use etcdctl snapshot save";

impl Backend for EtcdStore {
    fn identity(&self) -> Option<Uuid> {
        Some(self.uuid())
    }

    fn register_metrics(&self, registry: &mut Registry) {
        self.metrics().register(registry);
    }

    fn member_notices(&self) -> Option<broadcast::Receiver<EtcdNotice>> {
        Some(Self::notices(self))
    }

    fn external_backup_hint(&self) -> Option<&'static str> {
        Some(ETCD_BACKUPS)
    }

    fn back_up(&self, _: &Path, _: usize) -> Result<BackupReport, BackupError> {
        Err(ETCD_BACKUPS.into())
    }

    fn back_up_incrementally(&self, _: &Path, _: usize) -> Result<BackupReport, BackupError> {
        Err(ETCD_BACKUPS.into())
    }
}

impl Backend for MemoryStore {
    fn register_metrics(&self, _: &mut Registry) {}

    fn back_up(&self, _: &Path, _: usize) -> Result<BackupReport, BackupError> {
        Err("a store in memory has no backups".into())
    }

    fn back_up_incrementally(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError> {
        self.back_up(folder, keep)
    }
}

/// Why the store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The backend failed to open the store.
    #[error("the storage cannot be opened")]
    Refused(#[source] Box<dyn Error + Send + Sync>),
    /// The store has encrypted values, but no encryption is configured. Running anyway would write new values in plain text.
    #[error("{values} values are encrypted, such as {first}, and --encryption-provider-config is missing")]
    Encrypted {
        /// How many values cannot be decrypted.
        values: u64,
        /// The key of the first such value, and why it cannot be decrypted.
        first: String,
    },
    /// The thread that opens the store could not be started.
    #[error("no thread to open the storage")]
    NoThread(#[source] std::io::Error),
    /// The backend panicked.
    #[error("opening the storage panicked")]
    Panicked,
}

/// The options of the embedded store, for both the server and the offline `storage` commands.
pub(crate) fn options(config: &StorageConfig, encryption: &Encryption) -> Options {
    Options {
        seal: encryption.transformer(),
        durability: match config.durability {
            Durability::Strict => drydock_storage::Durability::Strict,
            Durability::Relaxed(interval) => drydock_storage::Durability::Relaxed { interval },
        },
        window: config.history_window,
        object_bytes: config.object_bytes_limit,
        any_file_system: config.any_file_system,
        check_every: config.check_interval,
        ..Options::new(&config.data_dir)
    }
}

/// The options of a store in etcd.
pub(crate) fn etcd_options(config: &EtcdConfig, encryption: &Encryption) -> EtcdOptions {
    EtcdOptions {
        seal: encryption.transformer(),
        tls: EtcdTls {
            ca: config.files.ca.clone(),
            certificate: config.files.certificate.clone(),
            key: config.files.key.clone(),
        },
        prefix: config.prefix.clone(),
        compaction_interval: config.compaction_interval,
        ..EtcdOptions::new(config.servers.clone())
    }
}

/// Opens the store, whose values are encrypted and decrypted by `encryption`.
pub async fn open(config: &StorageConfig, encryption: &Encryption) -> Result<ServerStore, OpenError> {
    match &config.etcd {
        None => open_rocks(config, encryption).await.map(ServerStore::Rocks),
        Some(etcd) => open_etcd(etcd, encryption).await.map(ServerStore::Etcd),
    }
}

async fn open_etcd(config: &EtcdConfig, encryption: &Encryption) -> Result<EtcdStore, OpenError> {
    let opened = EtcdStore::open(etcd_options(config, encryption)).await;
    let (
        store,
        EtcdOpened {
            store: id,
            revision,
            version,
            silent,
            without_clock: _,
        },
    ) = opened.map_err(|error| OpenError::Refused(error.into()))?;
    tracing::info!(store = %id, revision, version, prefix = config.prefix, "storage in etcd opened");
    if !silent.is_empty() {
        tracing::warn!(endpoints = ?silent, "etcd members did not respond: their version and cluster are unknown");
    }
    Ok(store)
}

/// Opens the embedded store on a new thread, so that the store's threads do not inherit the lower priority of a Tokio worker. See
/// [`crate::threads`].
async fn open_rocks(config: &StorageConfig, encryption: &Encryption) -> Result<RocksStore, OpenError> {
    let options = options(config, encryption);
    let (store, report) = threads::run_on_new_thread(move || RocksStore::open(options))
        .await
        .map_err(OpenError::NoThread)?
        .ok_or(OpenError::Panicked)?
        .map_err(|error| OpenError::Refused(error.into()))?;
    log_opened(&report, config.durability);
    match report.unopened_because {
        Some(first) if config.encryption.is_none() => Err(OpenError::Encrypted {
            values: report.unopened,
            first,
        }),
        _ => Ok(store),
    }
}

fn log_opened(report: &Opened, durability: Durability) {
    tracing::info!(
        store = %report.store,
        revision = report.revision,
        objects = report.objects,
        %durability,
        took_ms = report.took_ms,
        "storage opened"
    );
    if report.resumed_at_ceiling {
        tracing::warn!(
            revision = report.revision,
            "power loss in relaxed mode: the newest writes may be missing; revisions continue above every revision \
             issued before, and every client must list again"
        );
    }
    if let Some(first) = &report.unopened_because {
        tracing::error!(
            values = report.unopened,
            first,
            "values cannot be decrypted: reads of them and lists fail until their encryption key is available"
        );
    }
    for key in &report.corrupted {
        tracing::error!(key, "stored value is corrupted: reads of it fail");
    }
}
