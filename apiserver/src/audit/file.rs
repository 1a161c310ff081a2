//! Writes audit events to a file, one line per event, and rotates the file when it reaches its size limit.
//!
//! A rotated file has a timestamp in its name, as in kube-apiserver: `audit-2026-06-01T12-00-00.000.log`. A separate thread
//! compresses rotated files and removes them by count and age, as configured, so that no request waits for that work. The
//! directory is created with mode 0700 and files with 0600, because events name users and objects.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use drydock_machinery::clock::Clock;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use tokio::sync::{mpsc, oneshot};

use super::error::AuditError;
use super::output::{AuditOutput, EncodedEvent};
use super::settings::{LogFormat, LogSettings};

/// The path that stands for standard output.
const STDOUT: &str = "-";
/// The format of the timestamp in a rotated file's name.
const TIME_IN_NAME: &str = "%Y-%m-%dT%H-%M-%S.%3f";
const COMPRESSED_SUFFIX: &str = ".gz";
/// The most batches of lines that can wait for the writer thread.
const MAX_QUEUED_BATCHES: usize = 1024;

/// Lines to write, and the channel for the result of the write.
struct WriteJob {
    lines: Vec<Bytes>,
    done: oneshot::Sender<io::Result<()>>,
}

/// Delivers audit events to the log file or to standard output. One thread writes all lines, in order.
pub(super) struct LogOutput {
    format: LogFormat,
    jobs: mpsc::Sender<WriteJob>,
}

impl LogOutput {
    /// Opens the log at once, so that an unwritable path fails at startup.
    pub(super) fn start(settings: &LogSettings, clock: Arc<dyn Clock>) -> Result<Self, AuditError> {
        let unusable = |source| AuditError::LogFile {
            path: settings.path.clone(),
            source,
        };
        let mut target = if settings.path == Path::new(STDOUT) {
            LogDestination::Stdout
        } else {
            let mut file = LogFile::new(settings.clone(), clock);
            file.open = Some(OpenLog::at(&settings.path).map_err(unusable)?);
            file.start_housekeeping().map_err(unusable)?;
            LogDestination::File(file)
        };
        let (jobs, mut queue) = mpsc::channel::<WriteJob>(MAX_QUEUED_BATCHES);
        let write_all = move || {
            while let Some(WriteJob { lines, done }) = queue.blocking_recv() {
                let written = lines.iter().try_for_each(|line| target.write(line));
                // Ignore a failed send: the caller of `deliver` may have stopped waiting for the result.
                done.send(written).ok();
            }
        };
        std::thread::Builder::new()
            .name("audit-log".to_owned())
            .spawn(write_all)
            .map_err(unusable)?;
        Ok(Self {
            format: settings.format,
            jobs,
        })
    }
}

impl AuditOutput for LogOutput {
    fn deliver(&self, events: &[Arc<EncodedEvent>]) -> BoxFuture<'_, Result<(), String>> {
        let lines = events.iter().map(|event| event.line(self.format)).collect();
        async move {
            let (done, written) = oneshot::channel();
            let ended = "the thread that writes the log has ended";
            let sent = self.jobs.send(WriteJob { lines, done }).await;
            sent.map_err(|_| ended.to_owned())?;
            let written = written.await.map_err(|_| ended.to_owned())?;
            written.map_err(|error| error.to_string())
        }
        .boxed()
    }
}

enum LogDestination {
    Stdout,
    File(LogFile),
}

impl LogDestination {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(line)?;
                out.flush()
            }
            Self::File(file) => file.write(line),
        }
    }
}

/// A log file that is rotated before it would exceed its size limit.
struct LogFile {
    settings: LogSettings,
    clock: Arc<dyn Clock>,
    open: Option<OpenLog>,
    notify_rotated: Option<SyncSender<()>>,
}

impl LogFile {
    fn new(settings: LogSettings, clock: Arc<dyn Clock>) -> Self {
        Self {
            settings,
            clock,
            open: None,
            notify_rotated: None,
        }
    }

    /// Starts the thread that compresses and removes rotated files. The thread does so at once, and again after each rotation.
    fn start_housekeeping(&mut self) -> io::Result<()> {
        let (notify_rotated, rotations) = sync_channel(1);
        let (settings, clock) = (self.settings.clone(), Arc::clone(&self.clock));
        std::thread::Builder::new()
            .name("audit-files".to_owned())
            .spawn(move || {
                prune_and_compress_or_log(&settings, clock.now());
                while rotations.recv().is_ok() {
                    prune_and_compress_or_log(&settings, clock.now());
                }
            })?;
        self.notify_rotated = Some(notify_rotated);
        Ok(())
    }

    /// Appends a line. After a failure, the next write reopens the file, so logging resumes once the disk has free space.
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let mut open = self
            .open
            .take()
            .map_or_else(|| OpenLog::at(&self.settings.path), Ok)?;
        let limit = self.settings.max_bytes;
        if limit > 0 && open.size > 0 && open.size + line.len() as u64 > limit {
            // If rotation fails, keep appending to the oversized file.
            if let Err(error) = self.rotate() {
                tracing::error!(%error, "the audit log cannot be replaced");
            }
            open = OpenLog::at(&self.settings.path)?;
        }
        open.append(line)?;
        self.open = Some(open);
        Ok(())
    }

    fn rotate(&self) -> io::Result<()> {
        let mut time = self.clock.now();
        let mut old = rotated_path(&self.settings.path, time);
        while old.exists() || compressed(&old).exists() {
            // Two rotations in the same millisecond need different names.
            time += Duration::from_millis(1);
            old = rotated_path(&self.settings.path, time);
        }
        fs::rename(&self.settings.path, old)?;
        if let Some(notify_rotated) = &self.notify_rotated {
            // Ignore a full channel: a wake-up is then pending, and the housekeeping thread will find this rotated file too.
            notify_rotated.try_send(()).ok();
        }
        Ok(())
    }
}

/// A log file that is open for appending.
struct OpenLog {
    file: File,
    size: u64,
    /// Whether the file ends in the middle of a line, as after a write that a full disk has cut short.
    is_mid_line: bool,
}

impl OpenLog {
    /// Opens the file, creating it and its folder if necessary.
    fn at(path: &Path) -> io::Result<Self> {
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)?;
        let size = file.metadata()?.len();
        let is_mid_line = last_byte(path, size).is_some_and(|byte| byte != b'\n');
        Ok(Self {
            file,
            size,
            is_mid_line,
        })
    }

    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        // End a partial line first. Otherwise, this event would become part of a line that cannot be parsed.
        let separator: &[u8] = if self.is_mid_line { b"\n" } else { b"" };
        self.file.write_all(separator)?;
        self.file.write_all(line)?;
        self.is_mid_line = false;
        self.size += (separator.len() + line.len()) as u64;
        Ok(())
    }
}

/// The last byte of a file of this size. `None` if the file is empty or cannot be read.
fn last_byte(path: &Path, size: u64) -> Option<u8> {
    let (offset, mut byte) = (size.checked_sub(1)?, [0]);
    File::open(path).ok()?.read_exact_at(&mut byte, offset).ok()?;
    Some(byte[0])
}

/// The path of a log that is rotated at `time`: `audit.log` becomes `audit-TIME.log`.
fn rotated_path(path: &Path, time: Timestamp) -> PathBuf {
    let (stem, extension) = name_parts(path);
    path.with_file_name(format!("{stem}-{}{extension}", time.strftime(TIME_IN_NAME)))
}

fn compressed(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(COMPRESSED_SUFFIX);
    name.into()
}

/// The name of a file up to its extension, and the extension with its dot.
fn name_parts(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let extension = match text(path.extension()) {
        empty if empty.is_empty() => empty,
        extension => format!(".{extension}"),
    };
    (text(path.file_stem()), extension)
}

/// A rotated file, with the time parsed from its name.
struct RotatedFile {
    path: PathBuf,
    time: Timestamp,
    is_compressed: bool,
}

/// The rotated files of a log, newest first.
fn rotated_files(log: &Path) -> io::Result<Vec<RotatedFile>> {
    let (stem, extension) = name_parts(log);
    let folder = match log.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let plain = name.strip_suffix(COMPRESSED_SUFFIX);
        let time = plain
            .unwrap_or(&name)
            .strip_prefix(&format!("{stem}-"))
            .and_then(|rest| rest.strip_suffix(&extension))
            .and_then(|time| DateTime::strptime(TIME_IN_NAME, time).ok())
            .and_then(|time| time.to_zoned(TimeZone::UTC).ok());
        if let Some(time) = time {
            found.push(RotatedFile {
                time: time.timestamp(),
                is_compressed: plain.is_some(),
                path,
            });
        }
    }
    found.sort_by_key(|backup| Reverse(backup.time));
    Ok(found)
}

fn prune_and_compress_or_log(settings: &LogSettings, now: Timestamp) {
    if let Err(error) = prune_and_compress(settings, now) {
        tracing::warn!(%error, "old audit logs cannot be removed or compressed");
    }
}

/// Removes rotated files beyond the count or age limit, and compresses the rest if compression is enabled.
fn prune_and_compress(settings: &LogSettings, now: Timestamp) -> io::Result<()> {
    let oldest =
        (!settings.max_age.is_zero()).then(|| now.checked_sub(settings.max_age).unwrap_or(Timestamp::MIN));
    for (index, backup) in rotated_files(&settings.path)?.into_iter().enumerate() {
        let is_surplus = settings.max_backups > 0 && index >= settings.max_backups;
        if is_surplus || oldest.is_some_and(|oldest| backup.time < oldest) {
            fs::remove_file(&backup.path)?;
        } else if settings.compress && !backup.is_compressed {
            compress(&backup.path)?;
        }
    }
    Ok(())
}

fn compress(path: &Path) -> io::Result<()> {
    let (target, mut unfinished) = (compressed(path), path.as_os_str().to_owned());
    unfinished.push(".partial");
    let unfinished = PathBuf::from(unfinished);
    let out = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(true)
        .mode(0o600)
        .open(&unfinished)?;
    let mut encoder = GzEncoder::new(out, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::rename(&unfinished, target)?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests;
