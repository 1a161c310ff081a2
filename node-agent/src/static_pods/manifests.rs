//! The kubelet's directory of static pods. A manifest is moved aside by giving it a name with a leading dot, which the
//! kubelet ignores. That is atomic, and the name is all the state that has to survive a reboot.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use drydock_drain::pods::scheduling_gate::DRAIN_ANNOTATION;
use drydock_machinery::codec::yaml;
use rustix::fs::{Access, CWD, RenameFlags, access, renameat_with};
use rustix::io::Errno;
use serde_json::Value;

use crate::args::is_name;
use crate::error::Error;

const STOPPED: &str = ".drydock-stopped.";
/// A stopped manifest whose name another file has taken meanwhile.
const REPLACED: &str = ".drydock-replaced.";
const MAX_BYTES: u64 = 256 * 1024;

#[derive(Debug)]
pub(crate) struct Manifests {
    directory: PathBuf,
    node: String,
    /// The pods that may be stopped without an annotation, as `NAMESPACE/NAME`.
    named: Vec<String>,
}

impl Manifests {
    pub(crate) fn open(directory: &Path, node: &str, named: &[String]) -> Result<Self, Error> {
        let manifests = Self {
            directory: directory.to_owned(),
            node: node.to_owned(),
            named: named.to_vec(),
        };
        manifests.files()?;
        Ok(manifests)
    }

    /// The mirror pods that may be stopped or have been, as `NAMESPACE/NAME`.
    ///
    /// Fails if the directory is not writable: a drain would wait for its pods in vain.
    pub(super) fn pods(&self) -> Result<BTreeSet<String>, Error> {
        access(&self.directory, Access::WRITE_OK | Access::EXEC_OK)
            .map_err(io::Error::from)
            .map_err(Error::file("write to", &self.directory))?;
        let files = self.files()?.into_iter();
        let manifests = files.filter(|file| !file.starts_with('.') || file.starts_with(STOPPED));
        Ok(manifests.filter_map(|file| self.pod_in(&file)).collect())
    }

    /// The files from which the kubelet runs this pod. Of several it uses any.
    pub(super) fn running(&self, pod: &str) -> Result<Vec<String>, Error> {
        let mut files = self.files()?;
        files.retain(|file| !file.starts_with('.') && self.pod_in(file).is_some_and(|one| one == pod));
        Ok(files)
    }

    /// The original names of the files that are moved aside.
    pub(super) fn stopped(&self) -> Result<Vec<String>, Error> {
        let files = self.files()?.into_iter();
        Ok(files
            .filter_map(|file| Some(file.strip_prefix(STOPPED)?.to_owned()))
            .collect())
    }

    pub(super) fn stop(&self, file: &str) -> Result<(), Error> {
        self.rename(file, &format!("{STOPPED}{file}"), |from, to| fs::rename(from, to))
    }

    /// A file that was written during the maintenance is newer, and stays.
    pub(super) fn put_back(&self, file: &str) -> Result<(), Error> {
        let stopped = format!("{STOPPED}{file}");
        match self.rename(&stopped, file, |from, to| {
            move_without_replacing(from, to, &MOVES)
        }) {
            Err(Error::File(.., error)) if error.kind() == io::ErrorKind::AlreadyExists => {
                tracing::warn!(
                    "{file} was recreated during the drain; the old manifest is now {REPLACED}{file}"
                );
                self.rename(&stopped, &format!("{REPLACED}{file}"), |from, to| {
                    fs::rename(from, to)
                })
            }
            result => result,
        }
    }

    fn rename(&self, from: &str, to: &str, how: Move) -> Result<(), Error> {
        let from = self.directory.join(from);
        how(&from, &self.directory.join(to))
            .and_then(|()| File::open(&self.directory)?.sync_all())
            .map_err(Error::file("move", &from))
    }

    fn files(&self) -> Result<Vec<String>, Error> {
        let names: Vec<_> = fs::read_dir(&self.directory)
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect())
            .map_err(Error::file("read", &self.directory))?;
        Ok(names
            .into_iter()
            .filter_map(|name| name.into_string().ok())
            .collect())
    }

    /// `None` for a file that cannot be read, is no pod, or has not opted in. Any other pod may be the node's way to the API, and a
    /// node that reboots without that never starts the agent again.
    fn pod_in(&self, file: &str) -> Option<String> {
        let path = self.directory.join(file);
        fs::metadata(&path)
            .ok()
            .filter(|one| one.is_file() && one.len() <= MAX_BYTES)?;
        let manifest = yaml::decode(&fs::read(&path).ok()?).ok()?.value;
        let namespace = text(&manifest, "/metadata/namespace").unwrap_or("default");
        let name = text(&manifest, "/metadata/name")?;
        let pod = format!("{namespace}/{name}");
        let is_pod = text(&manifest, "/kind") == Some("Pod") && is_name(namespace) && is_name(name);
        let annotations = manifest.pointer("/metadata/annotations");
        let has_opted_in = annotations.and_then(|all| all.get(DRAIN_ANNOTATION)?.as_str()) == Some("true");
        (is_pod && (has_opted_in || self.named.contains(&pod))).then(|| format!("{pod}-{}", self.node))
    }
}

type Move = fn(&Path, &Path) -> io::Result<()>;

/// The ways to move a file that fail if its new name is taken, the best first. NFS lacks the first, and a filesystem without hard
/// links the second.
const MOVES: [Move; 2] = [
    |from, to| Ok(renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?),
    |from, to| fs::hard_link(from, to).and_then(|()| fs::remove_file(from)),
];

/// Moves the file in the first way that the filesystem supports. If it supports none, another program could create `to` between
/// the check and the rename.
fn move_without_replacing(from: &Path, to: &Path, moves: &[Move]) -> io::Result<()> {
    let is_unsupported = |error: &io::Error| {
        let unsupported = [Errno::INVAL, Errno::NOSYS, Errno::OPNOTSUPP, Errno::PERM];
        Errno::from_io_error(error).is_some_and(|errno| unsupported.contains(&errno))
    };
    let mut results = moves.iter().map(|how| how(from, to));
    let supported = results.find(|result| !result.as_ref().is_err_and(is_unsupported));
    supported.unwrap_or_else(|| match fs::symlink_metadata(to) {
        Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::rename(from, to),
        Err(error) => Err(error),
    })
}

fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, members) in files {
            fs::write(directory.path().join(name), format!("{{kind: Pod, {members}}}")).unwrap();
        }
        directory
    }

    /// The metadata of a manifest with this value of the annotation.
    fn annotated(name: &str, value: &str) -> String {
        format!("metadata: {{name: {name}, annotations: {{{DRAIN_ANNOTATION}: '{value}'}}}}")
    }

    #[test]
    fn a_pod_is_stopped_only_by_its_annotation_or_by_name() {
        let directory = directory(&[
            ("web", &annotated("web", "true")),
            ("kms", "metadata: {name: kms, namespace: kube-system}"),
            ("tunnel", "metadata: {name: tunnel}"),
            ("declined", &annotated("declined", "false")),
            (".hidden", &annotated("hidden", "true")),
            ("broken", "metadata: ["),
            ("list", &annotated("'a,kube-system/etcd'", "true")),
        ]);
        fs::create_dir(directory.path().join("directory")).unwrap();
        let open = |named: &[String]| Manifests::open(directory.path(), "n1", named).unwrap();
        assert_eq!(Vec::from_iter(open(&[]).pods().unwrap()), ["default/web-n1"]);
        assert!(open(&[]).running("kube-system/kms-n1").unwrap().is_empty());
        let named = open(&["kube-system/kms".to_owned()]);
        assert_eq!(named.running("kube-system/kms-n1").unwrap(), ["kms"]);
    }

    #[test]
    fn a_manifest_returns_on_any_filesystem_and_replaces_no_other() {
        let lacks_flag: Move = |_, _| Err(Errno::INVAL.into());
        let lacks_links: Move = |_, _| Err(Errno::PERM.into());
        for moves in [MOVES, [lacks_flag, MOVES[1]], [lacks_flag, lacks_links]] {
            let directory = directory(&[("stopped", "old"), ("taken", "newer")]);
            let [stopped, taken, free] = ["stopped", "taken", "free"].map(|name| directory.path().join(name));
            let error = move_without_replacing(&stopped, &taken, &moves).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
            move_without_replacing(&stopped, &free, &moves).unwrap();
            assert!(fs::read_to_string(taken).unwrap().contains("newer"));
            assert!(fs::read_to_string(free).unwrap().contains("old") && !stopped.exists());
        }
    }

    #[test]
    fn a_manifest_that_was_written_meanwhile_is_not_overwritten() {
        let directory = directory(&[("web", &annotated("web", "true"))]);
        let manifests = Manifests::open(directory.path(), "n1", &[]).unwrap();
        manifests.stop("web").unwrap();
        assert_eq!(Vec::from_iter(manifests.pods().unwrap()), ["default/web-n1"]);
        fs::write(directory.path().join("web"), "newer").unwrap();
        manifests.put_back("web").unwrap();
        let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(read("web"), "newer");
        assert!(read(".drydock-replaced.web").contains("name: web"));
        assert!(manifests.stopped().unwrap().is_empty());
    }
}
