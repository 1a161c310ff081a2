//! Replaces a store by a backup, once per id, so that the step can run at every start of a pod.
//!
//! The backup is restored into `DIR.restoring`, renamed to `DIR.before-ID`, and then exchanged with `DIR` in one system
//! call. The ids that were applied are files inside the store, so the same call records the id: after a crash `DIR` is
//! either the old store without the id or the new one with it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::transfer::{Edit, ImportReport, restore_above};
use crate::rocks::disk::disk_probe::ballast_path;
use crate::rocks::disk::folder::{lock_folder, mark_path};
use crate::rocks::disk::format::{make_folder, sync_folder, sync_name};
use crate::rocks::disk::mark::MarkFile;
use crate::rocks::error::OpenError;
use crate::rocks::progress::{MaintenanceError, Progress, at};
use crate::{Options, Revision};

/// The prefix of the file that records an id.
const APPLIED: &str = "restored-";

/// Replaces the store of `options`, which may be missing or corrupted, by the backup that `find` names. The old store stays
/// in `DIR.before-ID`. Returns `None`, without calling `find`, if `id` was applied before. The id is part of file names.
///
/// # Errors
/// Those of `find` and of [`restore`](crate::rocks::restore); a store that is in use. The old store is unchanged.
pub fn replace_once<E: From<MaintenanceError>>(
    id: &str,
    find: impl FnOnce() -> Result<PathBuf, E>,
    options: &Options,
    edit: Edit<'_>,
    progress: &dyn Fn(Progress),
) -> Result<Option<ImportReport>, E> {
    make_folder(&options.path).map_err(at(&options.path))?;
    let _lock = lock_folder(options).map_err(MaintenanceError::from)?;
    if exists(&record(&options.path, id))? {
        return Ok(None);
    }
    Ok(Some(replace(id, &find()?, options, edit, progress)?))
}

fn replace(
    id: &str,
    backup: &Path,
    options: &Options,
    edit: Edit<'_>,
    progress: &dyn Fn(Progress),
) -> Result<ImportReport, MaintenanceError> {
    let current = options.path.canonicalize().map_err(at(&options.path))?;
    let staging = sibling(&current, ".restoring");
    let previous = sibling(&current, &format!(".before-{id}"));
    discard(&staging)?;
    if exists(&record(&previous, id))? {
        // An attempt ended just before the exchange. The old store may have served since, so start again.
        fs::rename(&previous, &staging).map_err(at(&previous))?;
        discard(&staging)?;
    } else if exists(&previous)? {
        return Err(OpenError::NotEmpty { path: previous }.into());
    }

    // The old store may itself be a restored one, far ahead of the backup.
    let mark = MarkFile::read(&mark_path(&current)).ok().flatten();
    let seen = mark.map_or(Revision::INITIAL, |mark| mark.synced);
    let staged = Options {
        path: staging.clone(),
        ..options.clone()
    };
    // A failed attempt must not fill the volume of the old store.
    let report =
        restore_above(seen, backup, &staged, edit, progress).inspect_err(|_| drop(discard(&staging)))?;
    record_ids(id, &current, &staging).map_err(at(&staging))?;
    fs::rename(&staging, &previous).map_err(at(&previous))?;
    renameat_with(CWD, &previous, CWD, &current, RenameFlags::EXCHANGE)
        .map_err(|error| at(&current)(error.into()))?;
    sync_name(&current).map_err(at(&current))?;
    // Only reserved space, which a start of that store would allocate again.
    drop(fs::remove_file(ballast_path(&previous)));
    Ok(report)
}

/// Records `id` and all earlier ids, so that a rollback to older settings restores nothing.
fn record_ids(id: &str, old: &Path, new: &Path) -> io::Result<()> {
    for entry in fs::read_dir(old)? {
        let name = entry?.file_name();
        if name.to_string_lossy().starts_with(APPLIED) {
            File::create(new.join(name))?;
        }
    }
    File::create(record(new, id))?;
    sync_folder(new)
}

fn record(store: &Path, id: &str) -> PathBuf {
    store.join(format!("{APPLIED}{id}"))
}

fn sibling(directory: &Path, suffix: &str) -> PathBuf {
    let mut path = OsString::from(directory);
    path.push(suffix);
    path.into()
}

fn exists(path: &Path) -> Result<bool, MaintenanceError> {
    path.try_exists().map_err(at(path))
}

fn discard(directory: &Path) -> Result<(), MaintenanceError> {
    if exists(directory)? {
        fs::remove_dir_all(directory).map_err(at(directory))?;
    }
    Ok(())
}
