//! The rules of ARCHITECTURE.md, checked against manifests and sources: which crate and which module may import which,
//! and how long a file may be.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::similar_names,
    reason = "a test fails by panicking"
)]

mod ci;
mod client;
mod controller;
mod deploy;
mod imports;
mod jobs;
mod links;
mod manual;
mod modules;
mod release;
mod requirements;
mod schemas;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use self::imports::rust_files;

/// Crate → crates of the workspace that its library may depend on.
const ARROWS: &[(&str, &[&str])] = &[
    ("client", &[]),
    ("proto", &["client"]),
    ("machinery", &["client", "proto"]),
    ("drain", &["client", "machinery"]),
    ("analysis", &["client", "machinery", "drain"]),
    ("connect", &["machinery"]),
    ("storage", &["proto"]),
    (
        "apiserver",
        &["client", "proto", "machinery", "storage", "connect"],
    ),
    (
        "standalone",
        &["client", "proto", "machinery", "storage", "connect", "apiserver"],
    ),
    ("apiserver/cmd", &["apiserver", "standalone"]),
    ("controller", &["client", "machinery", "drain", "connect"]),
    (
        "cli",
        &["client", "proto", "machinery", "drain", "analysis", "connect"],
    ),
    ("installer", &["client", "proto", "machinery", "drain", "connect"]),
    ("node-agent", &["client", "machinery", "drain", "connect"]),
    ("examples/rust", &["client"]),
];

/// A crate, or a module of one, that only these folders and files may name.
const NAMED_ONLY_UNDER: &[(&str, &[&str])] = &[
    ("rocksdb", &["storage/src/rocks"]),
    // One crate reads kubeconfigs and builds clients.
    ("kube::config", &["connect/src", "standalone/src/kubeconfig.rs"]),
    ("hyper_rustls", &["connect/src"]),
    ("zbus", &["node-agent/src/logind.rs"]),
    ("etcd_client", &["storage/src/etcd"]),
    (
        "tonic",
        &[
            "storage/src/seal/kms",
            "apiserver/src/telemetry/spans/collector.rs",
        ],
    ),
    (
        "hyper",
        &[
            "apiserver/src/http",
            "cli/src/commands/ui/server.rs",
            "connect/src",
            "controller/src",
            "installer/src/listener.rs",
            "storage/src/etcd/clocks.rs",
        ],
    ),
    // The server is generic over its storage backend. The rest are commands on a store, and tests.
    (
        "drydock_storage::etcd",
        &["apiserver/src/backend", "apiserver/src/storage_command"],
    ),
    (
        "drydock_storage::rocks",
        &[
            "apiserver/src/backend",
            "apiserver/src/storage_command",
            "apiserver/src/backups",
            "apiserver/src/cache/tests",
            "apiserver/src/handlers/tests",
        ],
    ),
];

/// Crates that pure logic must not depend on.
const IMPURE: &[&str] = &[
    "tokio",
    "hyper",
    "kube",
    "rocksdb",
    "etcd-client",
    "reqwest",
    "rustls",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests are a crate of the workspace")
        .to_path_buf()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("the file can be read")
}

/// The names under `[dependencies]` of a manifest.
fn dependencies(manifest: &str) -> BTreeSet<String> {
    manifest
        .lines()
        .skip_while(|line| line.trim() != "[dependencies]")
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty() && !name.starts_with('#'))
        .collect()
}

/// Whether code outside comments names the crate as a path.
fn names(source: &str, crate_name: &str) -> bool {
    source
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with("//"))
        .any(|line| {
            line.match_indices(crate_name).any(|(at, _)| {
                let before = line.get(..at).and_then(|text| text.chars().next_back());
                let after = line.get(at + crate_name.len()..).unwrap_or_default();
                after.starts_with("::")
                    && !before
                        .is_some_and(|character| character.is_alphanumeric() || "_:".contains(character))
            })
        })
}

#[test]
fn crates_depend_only_on_the_crates_they_may() {
    for (crate_name, allowed) in ARROWS {
        let manifest = fs::read_to_string(root().join(crate_name).join("Cargo.toml"))
            .expect("every crate has a manifest");
        let ours: BTreeSet<String> = dependencies(&manifest)
            .into_iter()
            .filter_map(|name| name.strip_prefix("drydock-").map(str::to_owned))
            .collect();
        let allowed: BTreeSet<String> = allowed.iter().map(ToString::to_string).collect();
        assert!(
            ours.is_subset(&allowed),
            "{crate_name} depends on {ours:?}, allowed are {allowed:?}"
        );
    }
}

#[test]
fn pure_crates_do_no_io() {
    for crate_name in ["proto", "machinery", "drain", "analysis"] {
        let manifest = fs::read_to_string(root().join(crate_name).join("Cargo.toml"))
            .expect("every crate has a manifest");
        assert!(!manifest.contains("\"sdk\""), "{crate_name} uses the SDK");
        for impure in IMPURE {
            assert!(
                !dependencies(&manifest).contains(*impure),
                "{crate_name} depends on {impure}"
            );
        }
    }
}

/// With `kube::Api` or `Client::request`, one odd object fails its whole list, and the list is logged.
#[test]
fn programs_decode_responses_only_through_connect() {
    let mut files = Vec::new();
    for program in ["apiserver", "controller", "cli", "installer", "node-agent"] {
        rust_files(&root().join(program).join("src"), &mut files);
    }
    for file in files.iter().filter(|file| !file.ends_with("tests.rs")) {
        let source = fs::read_to_string(file).expect("a source can be read");
        let code = source.split("\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().filter(|line| !line.trim().starts_with("//"));
        let code: String = lines.flat_map(str::split_whitespace).collect();
        let mut imports = code
            .split("usekube::")
            .skip(1)
            .filter_map(|rest| rest.split(';').next());
        let imports_api = imports.any(|import| import.split(['{', '}', ',', ':']).any(|name| name == "Api"));
        let calls = [
            "kube::Api<",
            "kube::Api::",
            "client.request(",
            "client().request(",
            "host.request(",
            ".request::<",
            ".request_events",
        ];
        assert!(
            !imports_api && !calls.iter().any(|call| code.contains(call)),
            "{} must use drydock_connect::objects",
            file.display()
        );
    }
}

#[test]
fn rocksdb_and_hyper_are_named_in_one_place() {
    for (name, places) in NAMED_ONLY_UNDER {
        let mut files = Vec::new();
        for (crate_name, _) in ARROWS {
            rust_files(&root().join(crate_name).join("src"), &mut files);
        }
        for file in files {
            let relative = file
                .strip_prefix(root())
                .expect("a file of the workspace")
                .to_string_lossy()
                .into_owned();
            let allowed = places.iter().any(|place| relative.starts_with(place));
            let source = fs::read_to_string(&file).expect("a source can be read");
            assert!(allowed || !names(&source, name), "{relative} names {name}");
        }
    }
}

#[test]
fn crate_names_and_dependencies_are_recognized() {
    assert!(names("use hyper::body;", "hyper"));
    assert!(names("let x = hyper::Error::new();", "hyper"));
    assert!(!names("// hyper::body", "hyper"));
    assert!(!names("use crate::hyper::x; super_hyper::y", "hyper"));
    assert_eq!(
        dependencies("[dependencies]\na.workspace = true\nb = { x = 1 }\n\n[dev-dependencies]\nc = 1"),
        ["a", "b"].map(str::to_owned).into()
    );
}
