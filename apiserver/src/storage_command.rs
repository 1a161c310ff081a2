//! `drydock-apiserver storage`: offline maintenance of the server's store, such as backup, restore and verification.
//!
//! `export`, `import`, `rewrite`, `remove-damaged` and `mark-restored` also work with etcd. `backup`, `list-backups`, `restore`,
//! `verify` and `recover` are only for the embedded RocksDB store. `migrate` moves the objects from RocksDB to etcd.
//!
//! Progress is shown on standard error. The command's report is one JSON document on standard output.

mod migrate;
mod restored;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use drydock_client::GROUP;
use drydock_machinery::clock::{self, Clock as _};
use drydock_proto::kinds::KINDS;
use drydock_storage::clock::{Clock as _, SystemClock};
use drydock_storage::etcd::{self, EtcdOpenError, EtcdOptions, EtcdStore, EtcdTransferError};
use drydock_storage::rocks::{self, MaintenanceError, OpenError, Progress, RocksStore};
use drydock_storage::{
    At, Entry, Key, KeyRange, Options, Outcome, Page, Removable, Store, StoreError, Transaction,
};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
use serde_json::Value;

use self::restored::RestoreAnnotator;
use crate::backend;
use crate::config::{ConfigError, StorageCommand, StorageFlags};
use crate::encryption::{Encryption, EncryptionError};
use crate::error::ApiError;
use crate::registry::registration::UnusableSchema;

/// Why a storage command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// A flag has an invalid value.
    #[error(transparent)]
    Flags(#[from] ConfigError),
    /// Encryption at rest cannot be configured.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// The RocksDB store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// An operation on the RocksDB store failed.
    #[error(transparent)]
    Work(#[from] MaintenanceError),
    /// etcd cannot be used.
    #[error(transparent)]
    Etcd(#[from] EtcdOpenError),
    /// Objects could not be moved to or from etcd.
    #[error(transparent)]
    EtcdTransfer(#[from] EtcdTransferError),
    /// The command is for the embedded store only.
    #[error("storage {command} is for RocksDB only: {instead}")]
    RocksOnly {
        command: &'static str,
        /// What to do instead.
        instead: &'static str,
    },
    /// `storage migrate` was run without an etcd to migrate to.
    #[error(
        "storage migrate moves the store in --data-dir to etcd: pass --storage-backend=etcd and --etcd-servers"
    )]
    NoEtcd,
    /// etcd holds an earlier migration, either of another store or of an older state of this one.
    #[error(
        "etcd contains an earlier migration, but the store in {path} has served since, or is another one. Nothing was \
         changed. To migrate it again, first remove the store from etcd: docs/operations/etcd.md#going-back"
    )]
    OtherMigration {
        /// The data directory.
        path: PathBuf,
    },
    /// A read or write of the store failed.
    #[error(transparent)]
    Store(StoreError),
    /// An object cannot be decrypted, for example because its encryption key is not configured. That is no sign of corruption.
    #[error(
        "{key} cannot be decrypted: {reason}. That is not corruption. Pass --encryption-provider-config with its key; \
         docs/operations/storage.md#encryption-at-rest says what to do if the key is lost"
    )]
    Undecryptable {
        /// The object's storage key.
        key: String,
        /// Why the object cannot be decrypted.
        reason: String,
    },
    /// The backup to restore does not exist.
    #[error("there is no backup {number}; available: {available:?}. Nothing was changed")]
    NoBackup {
        /// The requested number.
        number: u32,
        /// The numbers that exist.
        available: Vec<u32>,
    },
    /// An object cannot be annotated as restored.
    #[error("{0} cannot be marked as restored")]
    AnnotateRestored(String, #[source] Box<ApiError>),
    /// A schema of our own kinds cannot be read: a bug of this program.
    #[error(transparent)]
    Schema(#[from] UnusableSchema),
    /// Verification found corrupt values.
    #[error("{count} stored values are corrupted: they are named in the report")]
    Corrupt {
        /// The number of corrupt values, including those in the history.
        count: usize,
    },
    /// The report or a warning cannot be written.
    #[error("the report cannot be written")]
    Report(#[source] std::io::Error),
    /// The command's task panicked.
    #[error("the command panicked")]
    Panicked(#[source] tokio::task::JoinError),
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Sealed { key, reason } => Self::Undecryptable { key, reason },
            error => Self::Store(error),
        }
    }
}

/// Runs a command and prints its report.
pub async fn run(command: StorageCommand) -> Result<(), CommandError> {
    let store = command.store().map(StorageFlags::validated).transpose()?;
    let encryption = Encryption::load(store.and_then(|store| store.encryption)).await?;
    let stored: Vec<_> = KINDS.iter().map(|kind| (GROUP, kind.plural)).collect();
    for warning in encryption.warnings(&stored) {
        writeln!(std::io::stderr(), "warning: encryption configuration: {warning}")
            .map_err(CommandError::Report)?;
    }
    tokio::task::spawn_blocking(move || execute(&command, &encryption))
        .await
        .map_err(CommandError::Panicked)?
}

fn execute(command: &StorageCommand, encryption: &Encryption) -> Result<(), CommandError> {
    let bar = StderrProgressBar::new();
    let options = |store: &StorageFlags| options(store, encryption);
    let open = |store: &StorageFlags| open(store, encryption);
    if let Some(etcd) = etcd_of(command, encryption)? {
        return tokio::runtime::Handle::current().block_on(execute_on_etcd(command, etcd, encryption, &bar));
    }
    let progress = |progress: Progress| bar.show(progress);
    match command {
        StorageCommand::Recover { store, accept_loss } => {
            print(&rocks::recover(&options(store)?, *accept_loss, &progress)?)
        }
        StorageCommand::Verify(store) => {
            let report = rocks::verify(&options(store)?, &progress)?;
            let count = report.corrupted.len() + report.corrupted_history.len();
            print(&report)?;
            if count > 0 {
                Err(CommandError::Corrupt { count })
            } else {
                Ok(())
            }
        }
        StorageCommand::Rewrite(store) => {
            let store = open(store)?;
            let runtime = tokio::runtime::Handle::current();
            print(&runtime.block_on(async {
                let report = rewrite(&store, &bar).await?;
                // Compact the history too, so that no remaining revision needs an old encryption key.
                store.compact(store.current_revision().await?).await?;
                Ok::<_, CommandError>(report)
            })?)
        }
        StorageCommand::RemoveDamaged { store, key } => print(&remove_corrupted(&open(store)?, key)?),
        StorageCommand::Backup { store, target, keep } => {
            let store = open(store)?;
            if let Some(folder) = &target.incremental_to {
                print(&store.backup_incrementally(folder, *keep)?)?;
            }
            if let Some(folder) = &target.to {
                print(&store.backup(folder, *keep, &progress)?)?;
            }
            Ok(())
        }
        StorageCommand::ListBackups { from } => print(&rocks::list_backups(from)?),
        StorageCommand::MarkRestored(store) => {
            print(&tokio::runtime::Handle::current().block_on(mark_restored(&open(store)?, &bar))?)
        }
        StorageCommand::Restore {
            store,
            from,
            backup,
            replace_once,
        } => {
            let (options, annotator) = (options(store)?, RestoreAnnotator::new(clock::SystemClock.now())?);
            let edit: rocks::Edit<'_> = &|key, value| Ok(annotator.annotate(key, &value)?.unwrap_or(value));
            let find = || find_backup(from, *backup);
            let Some(id) = replace_once else {
                return print(&rocks::restore(&find()?, &options, edit, &progress)?);
            };
            match rocks::replace_once(id, find, &options, edit, &progress)? {
                Some(report) => print(&report),
                None => print(&serde_json::json!({ "alreadyRestored": id })),
            }
        }
        StorageCommand::Migrate(_) => Err(CommandError::NoEtcd),
        StorageCommand::Export { store, to } => print(&open(store)?.export(to, &progress)?),
        StorageCommand::Import { store, from } => print(&rocks::import(from, &options(store)?, &progress)?),
    }
}

fn find_backup(from: &Path, number: Option<u32>) -> Result<PathBuf, CommandError> {
    let Some(number) = number else {
        return Ok(from.to_owned());
    };
    let backups = rocks::list_backups(from)?;
    let available = backups.iter().map(|backup| backup.number).collect();
    let found = backups.into_iter().find(|backup| backup.number == number);
    Ok(found.ok_or(CommandError::NoBackup { number, available })?.path)
}

/// The etcd options of a command; `None` unless its flags choose the etcd backend.
fn etcd_of(command: &StorageCommand, encryption: &Encryption) -> Result<Option<EtcdOptions>, CommandError> {
    let store = command.store().map(StorageFlags::validated).transpose()?;
    let etcd = store.and_then(|store| store.etcd);
    Ok(etcd.map(|etcd| EtcdOptions {
        // Disable periodic compaction, so that a long-running command does not discard etcd's history as a side effect.
        compaction_interval: Duration::ZERO,
        ..backend::etcd_options(&etcd, encryption)
    }))
}

async fn execute_on_etcd(
    command: &StorageCommand,
    options: EtcdOptions,
    encryption: &Encryption,
    bar: &StderrProgressBar,
) -> Result<(), CommandError> {
    let rocks_only = |command, instead| Err(CommandError::RocksOnly { command, instead });
    let progress = |step, done, total| {
        bar.show(Progress {
            step,
            done,
            total: Some(total),
        });
    };
    match command {
        StorageCommand::Recover { .. } => rocks_only("recover", "etcd recovers on its own"),
        StorageCommand::Verify(_) => rocks_only("verify", "use etcdctl endpoint hashkv and etcdutl check"),
        StorageCommand::Backup { .. } | StorageCommand::ListBackups { .. } => {
            rocks_only("backup", backend::ETCD_BACKUPS)
        }
        StorageCommand::Restore { .. } => rocks_only(
            "restore",
            "use etcdutl snapshot restore --bump-revision --mark-compacted, see docs/operations/etcd.md",
        ),
        StorageCommand::MarkRestored(_) => {
            let (store, _) = EtcdStore::open(options).await?;
            print(&mark_restored(&store, bar).await?)
        }
        StorageCommand::Rewrite(_) => {
            let (store, _) = EtcdStore::open(options).await?;
            print(&rewrite(&store, bar).await?)
        }
        StorageCommand::RemoveDamaged { key, .. } => {
            let parsed = Key::parse(key).map_err(StoreError::from)?;
            let store = EtcdStore::open(options).await?.0;
            match store.remove_corrupted(&parsed, Removable::Corrupted).await? {
                Outcome::Committed { revision } => print(&RemovalReport {
                    removed: key,
                    revision: revision.0,
                }),
                // Another client changed or removed the key meanwhile, so the corrupt value is gone.
                Outcome::Conflict { .. } => Err(StoreError::NotCorrupted.into()),
            }
        }
        StorageCommand::Migrate(store) => migrate::run(self::options(store, encryption)?, options, bar).await,
        StorageCommand::Export { to, .. } => {
            let (store, _) = EtcdStore::open(options).await?;
            print(&store.export(to, SystemClock.now_ms(), &progress).await?)
        }
        StorageCommand::Import { from, .. } => {
            print(&etcd::import(options, from, SystemClock.now_ms(), &progress).await?)
        }
    }
}

/// What `remove-damaged` did.
#[derive(Debug, Serialize)]
struct RemovalReport<'a> {
    removed: &'a str,
    revision: u64,
}

fn remove_corrupted<'a>(store: &RocksStore, key: &'a str) -> Result<RemovalReport<'a>, CommandError> {
    let parsed = Key::parse(key).map_err(StoreError::from)?;
    let removal = store.remove_corrupted(&parsed, Removable::Corrupted);
    match tokio::runtime::Handle::current().block_on(removal)? {
        Outcome::Committed { revision } => Ok(RemovalReport {
            removed: key,
            revision: revision.0,
        }),
        // A conflict is unexpected, because this process holds the store's lock. Report the outcome as unknown.
        Outcome::Conflict { .. } => Err(StoreError::Unknown { source: None }.into()),
    }
}

/// What `rewrite` or `mark-restored` did.
#[derive(Debug, Serialize)]
struct RewriteReport {
    /// How many objects were read.
    objects: u64,
    /// How many objects were written again.
    rewritten: u64,
}

/// How many objects are read per page. A page of objects of the maximum size takes 96 MiB.
const PAGE_SIZE: usize = 64;

/// Writes back every stale object, such as one that is encrypted with an old key, without changing its content. An object that
/// another client writes meanwhile is checked again.
async fn rewrite<S: Store>(store: &S, bar: &StderrProgressBar) -> Result<RewriteReport, CommandError> {
    update_all(store, bar, async |key, entry| {
        let is_stale = store.is_stale(key, entry.modified).await?;
        Ok(is_stale.then(|| entry.value.clone()))
    })
    .await
}

async fn mark_restored<S: Store>(store: &S, bar: &StderrProgressBar) -> Result<RewriteReport, CommandError> {
    let annotator = RestoreAnnotator::new(clock::SystemClock.now())?;
    update_all(store, bar, async |key, entry| {
        annotator
            .annotate(key, &entry.value)
            .map_err(|error| CommandError::AnnotateRestored(key.to_string(), Box::new(error)))
    })
    .await
}

/// Writes every object for which `change` returns a value. After a conflict, calls `change` again with the newer entry.
async fn update_all<S: Store>(
    store: &S,
    bar: &StderrProgressBar,
    change: impl AsyncFn(&Key, &Entry) -> Result<Option<drydock_storage::Value>, CommandError>,
) -> Result<RewriteReport, CommandError> {
    let mut report = RewriteReport {
        objects: 0,
        rewritten: 0,
    };
    let mut after = String::new();
    loop {
        let page = Page {
            after,
            limit: PAGE_SIZE,
            ..Page::default()
        };
        let scan = store.scan(&KeyRange::all(), At::Latest, page).await?;
        after = match scan.entries.last() {
            Some((key, _)) if scan.more => key.as_str().to_owned(),
            _ => String::new(),
        };
        for (key, entry) in scan.entries {
            report.objects += 1;
            let mut current = Some(entry);
            while let Some(entry) = current
                && let Some(value) = change(&key, &entry).await?
            {
                let update = Transaction::update(key.clone(), entry.modified, value);
                if let Outcome::Committed { .. } = store.transact(update).await? {
                    report.rewritten += 1;
                    break;
                }
                current = store.get(&key).await?.entry;
            }
        }
        bar.show(Progress {
            step: "rewrite",
            done: report.objects,
            total: None,
        });
        if after.is_empty() {
            return Ok(report);
        }
    }
}

fn options(store: &StorageFlags, encryption: &Encryption) -> Result<Options, CommandError> {
    Ok(backend::options(&store.validated()?, encryption))
}

fn open(store: &StorageFlags, encryption: &Encryption) -> Result<RocksStore, CommandError> {
    let options = options(store, encryption)?;
    if !drydock_storage::rocks::has_store(&options.path) {
        let path = options.path;
        return Err(OpenError::Missing { path }.into());
    }
    Ok(RocksStore::open(options)?.0)
}

fn print(report: &impl Serialize) -> Result<(), CommandError> {
    let value: Value = serde_json::to_value(report).map_err(|error| CommandError::Report(error.into()))?;
    let mut text = drydock_machinery::codec::encode_pretty(&value);
    text.push(b'\n');
    std::io::stdout().write_all(&text).map_err(CommandError::Report)
}

/// A progress bar on standard error; not shown if that is not a terminal.
struct StderrProgressBar(Mutex<ProgressBar>);

impl StderrProgressBar {
    fn new() -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        if let Ok(style) = ProgressStyle::with_template("{msg:8} {wide_bar} {human_pos}/{human_len} {eta}") {
            bar.set_style(style);
        }
        Self(Mutex::new(bar))
    }

    fn show(&self, progress: Progress) {
        let bar = self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        bar.set_message(progress.step);
        if let Some(total) = progress.total {
            bar.set_length(total);
        }
        bar.set_position(progress.done);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::ffi::OsString;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use clap::Parser as _;
    use drydock_storage::Value;
    use drydock_storage::seal::{Seal, SealError, Sealed, Unsealed};

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(subcommand)]
        command: StorageCommand,
    }

    /// A fake encryption provider. Setting its flag makes it corrupt the next payload that it is asked to encrypt. That payload
    /// is the object's value, because the store encrypts the value before the history entry.
    #[derive(Default)]
    struct CorruptingSeal(AtomicBool);

    impl Seal for CorruptingSeal {
        fn seal(&self, key: &str, mut plain: Vec<u8>) -> Result<Sealed, SealError> {
            if self.0.swap(false, Ordering::Relaxed)
                && let Some(first) = plain.first_mut()
            {
                *first ^= 1;
            }
            Unsealed.seal(key, plain)
        }

        fn open(&self, key: &str, key_id: &str, sealed: Vec<u8>) -> Result<Vec<u8>, SealError> {
            Unsealed.open(key, key_id, sealed)
        }
    }

    async fn remove(folder: &std::path::Path, key: &str) -> Result<(), CommandError> {
        let arguments = ["storage", "remove-damaged", "--storage-any-file-system"];
        let arguments = arguments.into_iter().map(OsString::from);
        let arguments = arguments.chain(["--data-dir".into(), folder.into(), key.into()]);
        run(Line::try_parse_from(arguments).unwrap().command).await
    }

    #[tokio::test]
    async fn remove_corrupted_removes_only_corrupted_values() {
        let folder = tempfile::TempDir::new().unwrap();
        let seal = Arc::new(CorruptingSeal::default());
        let options = || Options {
            seal: Arc::clone(&seal) as _,
            ..Options::for_tests(folder.path())
        };
        let (store, _) = RocksStore::open(options()).unwrap();
        let key = |name: &str| Key::new("g", "things", "n", name).unwrap();
        for name in ["whole", "damaged"] {
            seal.0.store(name == "damaged", Ordering::Relaxed);
            let value = Value {
                bytes: "{\"kind\":\"Thing\"}".into(),
                form: "v1".into(),
                splice_offset: 1,
            };
            store
                .transact(Transaction::create(key(name), value))
                .await
                .unwrap();
        }
        store.close(Duration::from_secs(10)).await.unwrap();
        drop(store);

        for (name, is_removed) in [
            ("whole", false),
            ("absent", false),
            ("damaged", true),
            ("damaged", false),
        ] {
            let outcome = remove(folder.path(), key(name).as_str()).await;
            assert_eq!(outcome.is_ok(), is_removed, "{name}: {outcome:?}");
            let refused = matches!(outcome, Err(CommandError::Store(StoreError::NotCorrupted)));
            assert_eq!(refused, !is_removed, "{name}");
        }
        assert_matches!(
            remove(folder.path(), "no key").await,
            Err(CommandError::Store(StoreError::Key(_)))
        );
        let (store, opened) = RocksStore::open(options()).unwrap();
        assert!(opened.corrupted.is_empty());
        assert!(store.get(&key("whole")).await.unwrap().entry.is_some());
        assert!(store.get(&key("damaged")).await.unwrap().entry.is_none());
    }
}
