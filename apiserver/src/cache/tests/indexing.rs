//! The index stays small whatever the labels are, and misses no object.

use std::sync::Arc;

use drydock_storage::{Entry, Revision, Value};
use tokio::time::Instant;

use super::super::past::PastRoots;
use super::super::root::Root;
use super::super::{CachedObject, SelectableAttributes};
use super::fixture::{HOUR, key, thing};
use crate::cache::objects::object::{IndexKey, IndexKeyKind};

/// Stores an object of size `bytes` with `labels` labels: `0=value`, `1=value` and so on.
fn put(root: &mut Root, name: &str, bytes: usize, labels: usize, value: &'static str) {
    let entry = Entry {
        value: Value {
            bytes: vec![0; bytes].into(),
            ..thing("", 0).value()
        },
        created: Revision(1),
        modified: Revision(1),
    };
    let object = Arc::new(CachedObject::new(key("n", name), entry, &move |_, _| {
        SelectableAttributes {
            labels: (0..labels).map(|n| (n.to_string(), value.to_owned())).collect(),
            fields: Vec::new(),
        }
    }));
    root.set(object.key(), Some(&object));
}

#[test]
fn the_entries_of_an_object_are_limited_by_its_size() {
    let mut root = Root::empty(Revision(1));
    for (bytes, labels, entries) in [
        (1024, 8, 8),
        (1023, 8, 1),
        (1024, 8, 8),
        (1 << 20, 64, 64),
        (1 << 20, 65, 1),
        (1 << 20, 60_000, 1),
        (10, 2, 2),
        (10, 0, 0),
    ] {
        put(&mut root, "a", bytes, labels, "x");
        let rebuilt = Root::build(Revision(1), 0, root.objects.clone());
        for root in [&root, &rebuilt] {
            assert_eq!(
                root.index.as_ref().unwrap().entries(),
                entries,
                "{labels} in {bytes}"
            );
        }
    }
}

#[test]
fn candidates_are_the_matches_and_the_unindexed_objects_in_key_order() {
    let mut root = Root::empty(Revision(1));
    for (name, labels, value) in [
        ("a", 99, "x"),
        ("b", 1, "x"),
        ("c", 1, "y"),
        ("d", 99, "y"),
        ("e", 1, "x"),
        ("f", 99, "x"),
    ] {
        put(&mut root, name, 1024, labels, value);
    }
    let (index, index_keys) = (
        root.index.unwrap(),
        [IndexKey::new(IndexKeyKind::Label, "0", "x")],
    );
    for (start, end, expected) in [("a", "z", "abdef"), ("b", "f", "bde"), ("z", "a", "")] {
        let keys = index.candidates(&index_keys, key("n", start).as_str(), key("n", end).as_str(), 6);
        let names: String = keys.unwrap().map(|key| key.name().to_owned()).collect();
        assert_eq!(names, expected);
    }
}

#[test]
fn past_states_keep_no_index() {
    let mut past = PastRoots::new(HOUR);
    past.sample(&Arc::new(Root::empty(Revision(1))), Instant::now());
    past.pin(&Arc::new(Root::empty(Revision(2))));
    let (retained, pinned) = past.around(Revision(1));
    assert!(retained.unwrap().index.is_none() && pinned.unwrap().index.is_none());
}
