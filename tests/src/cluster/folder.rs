//! The folder with a cluster's certificates, data and logs.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, test_kill_process};

// `tests/logs.py` finds the logs of a failed test by these two names.
const PREFIX: &str = "drydock-cluster-";
/// The file that lists the tests which have used a folder.
const USERS: &str = "used-by";

/// The folder of one cluster, readable only by its owner since it holds private keys.
///
/// Dropping a temporary folder removes all but its logs, since nothing here can tell whether the test will return an error. They
/// stay until the next cluster on this machine starts after the test's process has ended.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    is_temporary: bool,
}

impl Folder {
    /// A new folder below the system's temporary folder, named after this process.
    ///
    /// # Errors
    /// It cannot be created.
    pub fn temporary() -> Result<Self> {
        use std::os::unix::fs::PermissionsExt as _;
        remove_abandoned();
        let path = tempfile::Builder::new()
            .prefix(&format!("{PREFIX}{}-", std::process::id()))
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir()
            .context("create the cluster's folder")?
            .keep();
        let folder = Self {
            path,
            is_temporary: true,
        };
        folder.record_test()?;
        Ok(folder)
    }

    /// Records that the test on this thread uses the folder, so that its failure shows these logs.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn record_test(&self) -> Result<()> {
        let thread = std::thread::current();
        let Some(test) = thread.name().filter(|name| *name != "main") else {
            return Ok(());
        };
        let path = self.path.join(USERS);
        let users = std::fs::read_to_string(&path).unwrap_or_default();
        if users.lines().any(|user| user == test) {
            return Ok(());
        }
        // Captured, and shown only if the test fails.
        eprintln!("logs: {}", self.path.display());
        let file = std::fs::File::options().create(true).append(true).open(&path);
        // One write, since other tests append too.
        file.and_then(|mut file| file.write_all(format!("{test}\n").as_bytes()))
            .with_context(|| format!("write {}", path.display()))
    }

    /// A permanent folder at a path that must not exist yet.
    ///
    /// # Errors
    /// It exists or cannot be created.
    pub fn chosen(path: &Path) -> Result<Self> {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = std::path::absolute(path).context("find the current folder")?;
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).with_context(|| format!("create {}", parent.display()))?;
        }
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("create the cluster's folder {}", path.display()))?;
        // Without symbolic links, since it is compared with command lines later.
        let path = path
            .canonicalize()
            .with_context(|| format!("find {}", path.display()))?;
        Ok(Self {
            path,
            is_temporary: false,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file in the folder and returns its path.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<PathBuf> {
        let path = self.path.join(name);
        std::fs::write(&path, contents).with_context(|| format!("write {}", path.display()))?;
        Ok(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_temporary {
            remove_all_but_logs(&self.path);
        }
    }
}

/// RocksDB's write-ahead logs, such as `000012.log`, are data.
fn is_log(name: &str) -> bool {
    name.strip_suffix(".log")
        .is_some_and(|stem| stem.parse::<u64>().is_err())
}

/// What cannot be removed is left to [`remove_abandoned`].
fn remove_all_but_logs(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_all_but_logs(&entry.path());
            std::fs::remove_dir(entry.path()).ok();
        } else if name != USERS && !is_log(&name.to_string_lossy()) {
            std::fs::remove_file(entry.path()).ok();
        }
    }
}

/// Removes the temporary folders of processes that have ended.
fn remove_abandoned() {
    let Ok(entries) = std::fs::read_dir(std::env::temp_dir()) else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let owner = name
            .to_str()
            .and_then(|name| name.strip_prefix(PREFIX))
            .and_then(|rest| rest.split_once('-'))
            .and_then(|(pid, _)| Pid::from_raw(pid.parse().ok()?));
        if owner.is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH)) {
            std::fs::remove_dir_all(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_folder_is_private_and_leaves_only_its_logs() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = Folder::temporary().unwrap();
        let path = folder.path().to_owned();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        std::fs::create_dir_all(path.join("server/data")).unwrap();
        let files = [
            "etcd.log",
            "server/server.log",
            "server/tls.key",
            "server/data/000012.log",
        ];
        let files = files.map(|name| folder.write(name, "text").unwrap());
        drop(folder);
        assert_eq!(files.map(|file| file.exists()), [true, true, false, false]);
        let users = std::fs::read_to_string(path.join(USERS)).unwrap();
        assert_eq!(Some(users.trim_end()), std::thread::current().name());
    }

    #[test]
    fn a_folder_is_removed_after_its_process_has_ended() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let abandoned = std::env::temp_dir().join(format!("{PREFIX}{}-abandoned", child.id()));
        std::fs::create_dir(&abandoned).unwrap();
        let mine = Folder::temporary().unwrap();
        let other = Folder::temporary().unwrap();
        assert!(!abandoned.exists());
        assert!(mine.path().exists() && other.path().exists());
    }

    #[test]
    fn a_chosen_folder_must_be_new() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a/b");
        let folder = Folder::chosen(&path).unwrap();
        assert!(Folder::chosen(&path).is_err());
        drop(folder);
        assert!(path.exists());
    }
}
