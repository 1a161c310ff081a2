//! Finds and names the files that `check` reads.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::terminal::{note, printable};

pub(super) fn name_of(path: &Path) -> String {
    if path == Path::new("-") {
        return "standard input".to_owned();
    }
    path.display().to_string()
}

/// Whether the file is diagnostic output that `oc adm must-gather` saves beside the Kubernetes objects. Such a file may be empty.
pub(super) fn is_diagnostic(path: &Path) -> bool {
    const OBJECTS: [&str; 2] = ["cluster-scoped-resources", "namespaces"];
    let mut directories = path.ancestors().skip(1);
    let part = directories.find(|one| OBJECTS.iter().all(|name| one.with_file_name(name).is_dir()));
    path.parent().is_some_and(|parent| parent.ends_with("etcd_info"))
        || part
            .and_then(Path::file_name)
            .is_some_and(|part| OBJECTS.iter().all(|name| part != *name))
}

fn has_extension(path: &Path, known: &[&str]) -> bool {
    let extension = path.extension().unwrap_or_default();
    known.iter().any(|one| extension.eq_ignore_ascii_case(one))
}

/// The subdirectories and the JSON and YAML files in a directory, sorted by name. Symbolic links to directories are skipped,
/// since they could form a cycle.
pub(super) fn dumps_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        // Include a compressed dump that has no unpacked copy, so that the user gets an error that says to unpack it. Skipping
        // the file would make a partial dump look complete.
        let unpacked = path.with_extension("");
        let is_packed = has_extension(&path, &["gz", "zip", "zst", "xz", "bz2"]) && !unpacked.exists();
        let is_dump = has_extension(
            if is_packed { &unpacked } else { &path },
            &["json", "yaml", "yml"],
        );
        if entry.file_type()?.is_dir() || (is_dump && path.is_file()) {
            paths.push(path);
        } else if path.is_dir() {
            let name = printable(&name_of(&path));
            note(&format!(
                "Warning: {name} is a link to a directory, and is not read. Name it with -f."
            ));
        }
    }
    paths.sort();
    Ok(paths)
}
