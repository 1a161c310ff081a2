//! The directories of the controller depend one way, as the table in its `lib.rs` lists them.

use std::fs;

use super::imports::{Crate, between_children, rust_files};
use super::root;

#[test]
fn directories_import_only_from_those_below_them() {
    let src = root().join("controller/src");
    let map = fs::read_to_string(src.join("lib.rs")).expect("lib.rs can be read");
    let layers: Vec<_> = map
        .lines()
        .filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next())
        .collect();
    let depth = |name: &str| {
        let found = layers.iter().position(|layer| *layer == name);
        found.unwrap_or_else(|| panic!("lib.rs does not list {name}"))
    };
    let arrows = Crate::read(&src).arrows();
    for (from, imports) in between_children(&arrows, &[]) {
        for to in imports {
            assert!(depth(&from) < depth(&to), "{from} imports {to}");
        }
    }
}

#[test]
fn the_runtime_knows_none_of_our_kinds() {
    let mut files = Vec::new();
    rust_files(&root().join("controller/src/runtime"), &mut files);
    for file in files {
        let source = fs::read_to_string(&file).expect("a source can be read");
        for name in ["drydock_client", "drydock_drain", "drydock_proto"] {
            assert!(!source.contains(name), "{} names {name}", file.display());
        }
    }
}
