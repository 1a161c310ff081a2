//! Incremental backups on another volume.
//!
//! ```text
//! folder/engine/                 the engine's backups, which share files
//! folder/backup-0000000003.json  one manifest per backup: store, revision, time
//! ```
//!
//! The engine copies the files that the folder lacks, with a checksum each, and removes files that no kept backup needs.
//! A new backup gets its manifest once the sizes of its files are verified, and only then are old backups removed. Checksums
//! are compared, and every value read, when a backup is restored (see `transfer`).

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use rocksdb::Env;
use rocksdb::backup::{BackupEngine, BackupEngineOptions, RestoreOptions};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::source::Source;
use crate::rocks::disk::column_families::{Access, Engine, Recovery};
use crate::rocks::disk::format::{CURRENT, make_folder, write_durably};
use crate::rocks::error::{EngineError, OpenError};
use crate::rocks::handle::RocksStore;
use crate::rocks::progress::{MaintenanceError, at};
use crate::rocks::recover;
use crate::{Limit, Revision};

const ENGINE: &str = "engine";
/// A file in the directory of a restored store: the identity of the store that was backed up.
const SOURCE: &str = "source";

/// The manifest of one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    /// The format of the records.
    format: u32,
    /// The identity of the store it was taken from.
    store: Uuid,
    /// The engine's number for it.
    backup: u32,
    /// It holds the store at this revision or slightly before or after: a batch may be written and not published.
    revision: u64,
    /// When it was taken, in milliseconds since 1970.
    taken_ms: u64,
}

/// The result of taking an incremental backup, which was verified.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct IncrementalReport {
    /// Its manifest, which names it for a restore.
    pub path: PathBuf,
    /// The identity of the store.
    pub store: Uuid,
    /// It holds the store at about this revision, and at least at the newest one from before it began.
    pub revision: u64,
    /// How many files it consists of; most are shared with the ones before.
    pub files: u32,
    /// Bytes of its files.
    pub bytes: u64,
    /// How many backups the folder holds.
    pub kept: usize,
    /// Keys whose value is known to be corrupted: they cannot be restored from it.
    #[serde(rename = "damaged")]
    pub corrupted: Vec<String>,
}

/// An incremental backup that can be restored.
#[derive(Debug, Clone, Serialize)]
pub struct ListedBackup {
    /// Its number; newer backups have higher ones.
    pub number: u32,
    /// When it was taken.
    #[serde(serialize_with = "as_text")]
    pub taken: Timestamp,
    /// The approximate revision of the store at that time.
    pub revision: u64,
    /// The identity of the store.
    pub store: Uuid,
    /// Its manifest.
    pub path: PathBuf,
}

fn as_text<S: serde::Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(time)
}

/// The incremental backups in a directory, newest last.
///
/// # Errors
/// The directory or a manifest cannot be read.
pub fn list_backups(directory: &Path) -> Result<Vec<ListedBackup>, MaintenanceError> {
    let listed = |manifest: Manifest| ListedBackup {
        number: manifest.backup,
        taken: Timestamp::from_millisecond(manifest.taken_ms.cast_signed()).unwrap_or_default(),
        revision: manifest.revision,
        store: manifest.store,
        path: manifest_path(directory, manifest.backup),
    };
    Ok(manifests(directory)?.into_iter().map(listed).collect())
}

/// Lets the store in `directory` continue the backups of `source`. The engine names shared files by session or checksum, so
/// those of two stores do not collide.
pub(crate) fn record_source(directory: &Path, source: Uuid) -> Result<(), MaintenanceError> {
    write_durably(&directory.join(SOURCE), source.to_string().as_bytes()).map_err(at(directory))
}

impl RocksStore {
    /// The newest backup in a directory that this store may add backups to.
    ///
    /// # Errors
    /// The disk; [`MaintenanceError::Foreign`] if no backup there is of this store or of the one it was restored from. So
    /// the empty store that follows a lost volume never displaces the backups that can repair the loss.
    pub fn newest_incremental_backup(
        &self,
        directory: &Path,
    ) -> Result<Option<ListedBackup>, MaintenanceError> {
        if !directory.try_exists().map_err(at(directory))? {
            return Ok(None);
        }
        let source = std::fs::read_to_string(self.parts.settings.folder.join(SOURCE));
        let source = source.ok().and_then(|text| text.parse::<Uuid>().ok());
        let mut backups = list_backups(directory)?;
        let is_ours = backups
            .iter()
            .any(|backup| backup.store == self.uuid() || Some(backup.store) == source);
        match backups.pop() {
            Some(newest) if !is_ours => Err(MaintenanceError::Foreign {
                path: directory.to_owned(),
                store: newest.store,
            }),
            newest => Ok(newest),
        }
    }

    /// Adds a backup to a folder of incremental backups, on any volume, and keeps the newest `keep` (0: all), or all of
    /// them while a value is corrupted. Blocks, also while another backup is taken; writes go on.
    ///
    /// # Errors
    /// The disks, also if the store's is nearly full; a folder with backups of another store; backups whose files have
    /// changed.
    pub fn backup_incrementally(
        &self,
        folder: &Path,
        keep: usize,
    ) -> Result<IncrementalReport, MaintenanceError> {
        let _running = self.parts.exclusive.backup();
        if self.parts.capacity.is_nearly_full() {
            // No files of dropped history are removed while files are copied.
            let reason = "the disk is nearly full, so no incremental backup is taken";
            return Err(Limit::Disk.reached(reason).into());
        }
        make_folder(folder).map_err(at(folder))?;
        self.newest_incremental_backup(folder)?;
        let mut backups = open(folder)?;
        let engine = self.parts.lifecycle.engine()?;
        engine
            .copy_into(&mut backups)
            .map_err(|error| failed(folder, error))?;
        drop(engine);
        fail::fail_point!("copy-before-manifest");
        // Everything in the backup is published by now, except for a batch that is being published: see `unpack`.
        let revision = self.parts.published.current();
        let newest = backups
            .get_backup_info()
            .pop()
            .ok_or_else(|| MaintenanceError::Corrupted {
                path: folder.to_owned(),
                what: "the engine does not list the backup it has just taken".to_owned(),
            })?;
        let manifest = Manifest {
            format: CURRENT,
            store: self.uuid(),
            backup: newest.backup_id,
            revision: revision.0,
            taken_ms: self.parts.settings.clock.now_ms(),
        };
        let path = manifest_path(folder, manifest.backup);
        if let Err(error) = backups.verify_backup(manifest.backup) {
            discard(folder, manifest.backup);
            return Err(failed(&path, error.into()));
        }
        let text = serde_json::to_vec_pretty(&manifest).map_err(|error| at(&path)(error.into()))?;
        write_durably(&path, &text).map_err(at(&path))?;
        fail::fail_point!("copy-before-purge");
        let corrupted = self.corrupted();
        // An older one may hold the last good copy of a corrupted value.
        if keep > 0 && corrupted.is_empty() {
            purge(&mut backups, folder, keep)?;
        }
        fail::fail_point!("copy-before-removal");
        let remaining = backups.get_backup_info();
        let mut kept = 0;
        for Manifest { backup, .. } in manifests(folder)? {
            let path = manifest_path(folder, backup);
            if remaining.iter().any(|info| info.backup_id == backup) {
                backups
                    .verify_backup(backup)
                    .map_err(|error| failed(&path, error.into()))?;
                kept += 1;
            } else {
                std::fs::remove_file(&path).map_err(at(&path))?;
            }
        }
        Ok(IncrementalReport {
            path,
            store: manifest.store,
            revision: manifest.revision,
            files: newest.num_files,
            bytes: newest.size,
            kept,
            corrupted: corrupted.iter().map(ToString::to_string).collect(),
        })
    }
}

/// Makes the engine forget a backup, so that the next backup removes its files instead of sharing a corrupted one. The binding
/// can delete only the oldest backups, so this removes the file in which the engine records the backup.
fn discard(folder: &Path, backup: u32) {
    let path = folder.join(ENGINE).join("meta").join(backup.to_string());
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(path = %path.display(), %error, "a failed backup could not be removed");
    }
}

/// Removes the engine's backups that are older than the newest `keep` with a manifest. A backup without one, as after a crash,
/// cannot be restored and so does not count. `keep` is at least 1.
fn purge(backups: &mut BackupEngine, folder: &Path, keep: usize) -> Result<(), MaintenanceError> {
    let listed = manifests(folder)?;
    let all = backups.get_backup_info();
    let count = all
        .iter()
        .rev()
        .enumerate()
        .filter(|(_, info)| listed.iter().any(|manifest| manifest.backup == info.backup_id))
        .nth(keep.saturating_sub(1))
        .map_or(all.len(), |(newer, _)| newer + 1);
    backups
        .purge_old_backups(count)
        .map_err(|error| failed(folder, error.into()))
}

/// One incremental backup.
pub(crate) struct Copy {
    folder: PathBuf,
    manifest: Manifest,
}

/// The backup at `path`: of a manifest, or the newest of a folder. None if there is none.
pub(crate) fn find(path: &Path) -> Result<Option<Copy>, MaintenanceError> {
    let found = if path.is_file() {
        let folder = path.parent().unwrap_or(Path::new(".")).to_owned();
        Some((folder, read(path)?))
    } else {
        let newest = manifests(path)?.pop();
        newest.map(|manifest| (path.to_owned(), manifest))
    };
    let Some((folder, manifest)) = found else {
        return Ok(None);
    };
    if manifest.format > CURRENT {
        return Err(OpenError::TooNew {
            found: manifest.format,
            needed: manifest.format,
            supported: CURRENT,
        }
        .into());
    }
    Ok(Some(Copy { folder, manifest }))
}

impl Copy {
    /// Restores the engine's files of the backup into a new folder, comparing the checksum of each, and opens them for
    /// reading.
    pub(crate) fn unpack(&self, target: &Path) -> Result<Source, MaintenanceError> {
        let path = manifest_path(&self.folder, self.manifest.backup);
        let mut backups = open(&self.folder)?;
        let options = RestoreOptions::default();
        backups
            .restore_from_backup(target, target, &options, self.manifest.backup)
            .map_err(|error| failed(&path, error.into()))?;
        let engine = Engine::open(target, Access::ReadOnly, Recovery::Strict)?;
        let position = recover::position(&engine.view())?;
        if position.store != self.manifest.store {
            let what = "it belongs to another store than its manifest".to_owned();
            return Err(MaintenanceError::Corrupted { path, what });
        }
        Ok(Source {
            engine,
            store: position.store,
            // A batch may be in the backup before its revision is published.
            revision: position.revision.max(Revision(self.manifest.revision)),
            taken_ms: self.manifest.taken_ms,
        })
    }
}

fn manifest_path(folder: &Path, backup: u32) -> PathBuf {
    folder.join(format!("backup-{backup:010}.json"))
}

fn read(path: &Path) -> Result<Manifest, MaintenanceError> {
    let text = std::fs::read(path).map_err(at(path))?;
    serde_json::from_slice(&text).map_err(|error| MaintenanceError::Corrupted {
        path: path.to_owned(),
        what: format!("it is not a manifest of an incremental backup: {error}"),
    })
}

/// The manifests of a folder, newest last.
fn manifests(folder: &Path) -> Result<Vec<Manifest>, MaintenanceError> {
    let mut manifests = Vec::new();
    for found in std::fs::read_dir(folder).map_err(at(folder))? {
        let path = found.map_err(at(folder))?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if name.starts_with("backup-") && path.extension().is_some_and(|end| end == "json") {
            manifests.push(read(&path)?);
        }
    }
    manifests.sort_by_key(|manifest| manifest.backup);
    Ok(manifests)
}

fn open(folder: &Path) -> Result<BackupEngine, MaintenanceError> {
    let opened = || -> Result<BackupEngine, rocksdb::Error> {
        let options = BackupEngineOptions::new(folder.join(ENGINE))?;
        BackupEngine::open(&options, &Env::new()?)
    };
    opened().map_err(|error| failed(folder, error.into()))
}

/// An error of the engine in a backup. Corruption there is not corruption of the store.
fn failed(path: &Path, error: EngineError) -> MaintenanceError {
    if !error.is_corruption() {
        return error.into();
    }
    MaintenanceError::Corrupted {
        path: path.to_owned(),
        what: error.to_string(),
    }
}
