//! The flags of the store and the `storage` commands.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use super::{
    error::ConfigError,
    etcd::EtcdFlags,
    settings::StorageConfig,
    values::{ByteQuantity, Durability, GoDuration},
};

const DEFAULT_DATA_DIR: &str = "/var/lib/drydock";

/// Flags of the store, common to the server and the `storage` commands.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct StorageFlags {
    /// The flags that choose the backend, and those of etcd.
    #[command(flatten)]
    etcd: Box<EtcdFlags>,
    /// File that configures encryption at rest: an `EncryptionConfiguration` of apiserver.config.k8s.io/v1, see
    /// docs/operations/storage.md#encryption-at-rest.
    #[arg(long, env = "DRYDOCK_ENCRYPTION_PROVIDER_CONFIG", value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// Directory of the store.
    #[arg(long, env = "DRYDOCK_DATA_DIR", default_value = DEFAULT_DATA_DIR, value_name = "DIR")]
    data_dir: PathBuf,
    /// With `strict`, a write is acknowledged only after it is synced to disk. With `relaxed=DURATION`, a write is
    /// acknowledged before it is synced, and the store syncs at least that often. Ignored with etcd.
    #[arg(long, env = "DRYDOCK_STORAGE_DURABILITY", default_value_t = Durability::Strict, value_name = "MODE")]
    storage_durability: Durability,
    /// How long an old resourceVersion can still be used for reads and watches; less under heavy writing or on a nearly full
    /// disk. With etcd, this applies only to the server's cache, and etcd's compaction sets the limit.
    #[arg(
        long,
        env = "DRYDOCK_HISTORY_WINDOW",
        default_value = "5m",
        value_name = "DURATION"
    )]
    history_window: GoDuration,
    /// Limit on the total size of all objects, which the server keeps in memory; 0 = no limit. At the limit, the server
    /// rejects creates, and most updates that enlarge an object. Status updates may exceed the limit by a quarter, and
    /// deletions are still accepted. From half the limit on, a namespace may not grow beyond 1/32 of it. With etcd, only
    /// these shares apply: set the limit below etcd's quota.
    #[arg(
        long,
        env = "DRYDOCK_STORAGE_OBJECT_BYTES_LIMIT",
        default_value = "1536Mi",
        value_name = "BYTES"
    )]
    storage_object_bytes_limit: ByteQuantity,
    /// Accept file systems that cannot guarantee that a synced write is on disk: network mounts, overlays, tmpfs. Ignored
    /// with etcd.
    #[arg(
        long,
        env = "DRYDOCK_STORAGE_ANY_FILE_SYSTEM",
        default_value_t = false,
        num_args = 0..=1,
        default_missing_value = "true",
        require_equals = true,
        value_name = "BOOL",
        action = clap::ArgAction::Set
    )]
    storage_any_file_system: bool,
}

impl StorageFlags {
    /// The settings of the store.
    pub fn validated(&self) -> Result<StorageConfig, ConfigError> {
        if self.history_window.0 < Duration::from_secs(1) {
            return Err(ConfigError::value("--history-window", "must be at least 1s"));
        }
        Ok(StorageConfig {
            etcd: self.etcd.validated()?,
            encryption: self.encryption_provider_config.clone(),
            data_dir: self.data_dir.clone(),
            durability: self.storage_durability,
            history_window: self.history_window.0,
            object_bytes_limit: self.storage_object_bytes_limit.0,
            any_file_system: self.storage_any_file_system,
            incremental_backup_dir: None,
            backup_schedule: None,
            check_interval: Duration::ZERO,
        })
    }
}

/// Maintain a store offline. The commands migrate, export, import, rewrite, remove-damaged and mark-restored also work with etcd.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum StorageCommand {
    /// Recover a store that does not open, by returning it to the newest state that can be verified.
    Recover {
        /// The store.
        #[command(flatten)]
        store: StorageFlags,
        /// Recover even if acknowledged writes are lost.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Check every record and report corruption.
    Verify(StorageFlags),
    /// Remove an object that `verify` reports as corrupted, without regard to its finalizers and dependents. Clients that
    /// watch the object list again.
    RemoveDamaged {
        /// The store.
        #[command(flatten)]
        store: StorageFlags,
        /// Key of the object: GROUP/RESOURCE/NAMESPACE/NAME.
        #[arg(value_name = "KEY")]
        key: String,
    },
    /// Rewrite every object that is not stored with the first provider and key of the encryption configuration. On etcd,
    /// servers may keep running.
    Rewrite(StorageFlags),
    /// Copy a store into a backup directory.
    Backup {
        /// The store.
        #[command(flatten)]
        store: StorageFlags,
        /// The destination.
        #[command(flatten)]
        target: BackupTarget,
        /// How many of the newest backups to keep there; 0 keeps all.
        #[arg(long, default_value_t = 0, value_name = "COUNT")]
        keep: usize,
    },
    /// List the incremental backups in a directory, newest last. A server may be running.
    ListBackups {
        /// Directory of incremental backups.
        #[arg(long, value_name = "DIR")]
        from: PathBuf,
    },
    /// Mark unfinished rollouts, maintenances and eviction requests as restored, so that they start no new drain until they are
    /// confirmed. Run this before a server starts if you have restored a snapshot of etcd or of a volume, or imported an old
    /// export.
    MarkRestored(StorageFlags),
    /// Restore a backup into an absent or empty store. Unfinished rollouts, maintenances and eviction requests are annotated as
    /// restored, and drain nothing new until they are confirmed.
    Restore {
        /// The store.
        #[command(flatten)]
        store: StorageFlags,
        /// Directory of the backup. For incremental backups: their directory (the newest is used), or one backup's manifest.
        #[arg(long, value_name = "PATH")]
        from: PathBuf,
        /// Number of the incremental backup, as shown by `list-backups`; the newest by default.
        #[arg(long, value_name = "NUMBER")]
        backup: Option<u32>,
        /// Replace an existing store, which is kept as DIR.before-ID. Does nothing if this ID was used before.
        #[arg(long, value_name = "ID", value_parser = restore_id)]
        replace_once: Option<String>,
    },
    /// Move the objects in `--data-dir` into etcd, and then mark the unfinished objects in the old store as restored.
    /// Safe to repeat.
    Migrate(StorageFlags),
    /// Write every object into a file.
    Export {
        /// The store.
        #[command(flatten)]
        store: StorageFlags,
        /// File to write.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Read objects written by `export` into an absent or empty store.
    Import {
        /// The store.
        #[command(flatten)]
        store: StorageFlags,
        /// File to read.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
    },
}

/// Parses the ID of `--replace-once`. Its characters are restricted because it becomes part of file names.
fn restore_id(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) {
        Ok(text.to_owned())
    } else {
        Err("must be 1 to 63 lowercase letters, digits or '-'")
    }
}

impl StorageCommand {
    /// The flags of the store, if the command uses one.
    pub fn store(&self) -> Option<&StorageFlags> {
        match self {
            Self::ListBackups { .. } => None,
            Self::Verify(store)
            | Self::MarkRestored(store)
            | Self::Migrate(store)
            | Self::Rewrite(store)
            | Self::Recover { store, .. }
            | Self::RemoveDamaged { store, .. }
            | Self::Backup { store, .. }
            | Self::Restore { store, .. }
            | Self::Export { store, .. }
            | Self::Import { store, .. } => Some(store),
        }
    }
}

/// Where a backup goes.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[group(required = true, multiple = false)]
pub struct BackupTarget {
    /// Directory for full backups. If it is on the store's volume, a backup consists of hard links to the store's files.
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,
    /// Directory for incremental backups, on any volume. Only files that the directory lacks are copied.
    #[arg(long, value_name = "DIR")]
    pub incremental_to: Option<PathBuf>,
}
