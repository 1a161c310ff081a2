//! Modules: which may import which, and how long a file may be.

use std::collections::BTreeSet;
use std::fs;

use super::imports::{Crate, between_children, between_files, circles, rust_files};
use super::{ARROWS, root};

/// Directories in which no file may be part of an import cycle, not even with the `mod.rs` above it.
const WITHOUT_CIRCLES: &[(&str, &[&str])] = &[
    ("analysis", &[]),
    ("apiserver", &["admission"]),
    ("apiserver", &["audit"]),
    ("apiserver", &["cache"]),
    ("apiserver", &["config"]),
    ("apiserver", &["discovery"]),
    ("apiserver", &["error"]),
    ("apiserver", &["filters"]),
    ("apiserver", &["handlers"]),
    ("apiserver", &["host"]),
    ("apiserver", &["http"]),
    ("apiserver", &["metrics"]),
    ("apiserver", &["openapi"]),
    ("apiserver", &["registry"]),
    ("apiserver", &["request"]),
    ("cli", &[]),
    ("client", &[]),
    ("drain", &[]),
    ("machinery", &["apply"]),
    ("machinery", &["policy_expression"]),
    ("storage", &["etcd"]),
    ("storage", &["rocks"]),
];

/// The most lines of code that a file may have before its tests. Comments do not count, so that a clearer one never forces a split.
const LONGEST_FILE: usize = 600;

#[test]
fn no_directory_has_an_import_cycle_between_its_modules() {
    let mut found = Vec::new();
    for crate_name in ARROWS.iter().map(|(name, _)| *name).chain(["tests"]) {
        let arrows = Crate::read(&root().join(crate_name).join("src")).arrows();
        let directories: BTreeSet<Vec<&str>> = arrows
            .keys()
            .filter_map(|module| Some(module.split_last()?.1.iter().map(String::as_str).collect()))
            .collect();
        for directory in directories {
            for (from, to) in circles(&between_children(&arrows, &directory)) {
                found.push(format!("{crate_name}/src/{}: {from} → {to}", directory.join("/")));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn files_do_not_import_each_other_in_circles() {
    let mut found = Vec::new();
    for (crate_name, folder) in WITHOUT_CIRCLES {
        let arrows = Crate::read(&root().join(crate_name).join("src")).arrows();
        let between = between_files(&arrows, folder);
        assert!(!between.is_empty(), "{crate_name} has no folder {folder:?}");
        let printed = circles(&between)
            .into_iter()
            .map(|(from, to)| format!("{crate_name}: {} → {}", from.join("/"), to.join("/")));
        found.extend(printed);
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn no_command_of_the_plugin_imports_another_and_nothing_below_imports_one() {
    let arrows = Crate::read(&root().join("cli/src")).arrows();
    let between = between_children(&arrows, &["commands"]);
    assert!(between.len() > 10, "{between:?}");
    assert!(between.values().all(BTreeSet::is_empty), "{between:?}");
    for (module, imports) in between_children(&arrows, &[]) {
        assert!(!imports.contains("commands"), "{module}");
    }
}

#[test]
fn the_plugins_folder_of_commands_holds_only_commands() {
    let flags = fs::read_to_string(root().join("docs/reference/flags.md")).expect("the page can be read");
    let entries = fs::read_dir(root().join("cli/src/commands")).expect("the folder can be read");
    let others: BTreeSet<String> = entries
        .map(|entry| entry.expect("an entry can be read").path())
        .filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()))
        .filter(|name| !flags.contains(&format!("### kubectl-drydock {name}\n")))
        .collect();
    // `end` is `complete` and `cancel`, and shells call `completion`.
    assert_eq!(Vec::from_iter(others), ["completion", "end", "mod"]);
}

#[test]
fn files_are_no_longer_than_600_lines_of_code_before_their_tests() {
    let mut too_long = Vec::new();
    let folders = fs::read_dir(root()).expect("the workspace can be read");
    for folder in folders.map(|entry| entry.expect("an entry can be read").path().join("src")) {
        let mut files = Vec::new();
        if folder.is_dir() {
            rust_files(&folder, &mut files);
        }
        for file in files {
            let is_test = file.iter().any(|part| part == "tests" || part == "tests.rs");
            let in_folder = file.strip_prefix(root()).expect("a file of the workspace");
            if is_test && !in_folder.starts_with("tests/src") {
                continue;
            }
            let source = fs::read_to_string(&file).expect("a source can be read");
            let before_tests = source.lines().take_while(|line| *line != "mod tests {");
            let lines = before_tests
                .filter(|line| !line.trim_start().starts_with("//"))
                .count();
            if lines > LONGEST_FILE {
                too_long.push(format!("{} has {lines} lines", in_folder.display()));
            }
        }
    }
    assert!(too_long.is_empty(), "{}", too_long.join("\n"));
}
