//! Replacing a store by a backup.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use drydock_storage::Store as _;
use drydock_storage::rocks::{ImportReport, MaintenanceError, replace_once};
use tempfile::TempDir;

use super::fixture::{GRACE, content, filled, open, options, put, quiet};

/// `backups` has two objects, and the store in `data` three.
async fn backed_up() -> TempDir {
    let root = TempDir::new().unwrap();
    let store = filled(&root.path().join("data")).await;
    store
        .backup_incrementally(&root.path().join("backups"), 0)
        .unwrap();
    put(&store, "late", "late").await;
    store.close(GRACE).await.unwrap();
    root
}

fn replace(root: &TempDir, id: &str, from: &str) -> Result<Option<ImportReport>, MaintenanceError> {
    let options = options(&root.path().join("data"));
    replace_once(
        id,
        || Ok(root.path().join(from)),
        &options,
        &|_, value| Ok(value),
        &quiet,
    )
}

async fn objects(directory: &Path) -> usize {
    let store = open(directory);
    let count = content(&store).await.0.len();
    store.close(GRACE).await.unwrap();
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn each_id_is_applied_once_and_the_old_store_is_kept() {
    let root = backed_up().await;
    // What fsGroup leaves behind.
    for name in ["", "data", "backups"] {
        fs::set_permissions(root.path().join(name), fs::Permissions::from_mode(0o2770)).unwrap();
    }
    let first = replace(&root, "a", "backups").unwrap().unwrap();
    assert_eq!(objects(&root.path().join("data")).await, 2);
    assert_eq!(objects(&root.path().join("data.before-a")).await, 3);
    let second = replace(&root, "b", "backups").unwrap().unwrap();
    assert!(second.revision - second.objects > first.revision);
    for id in ["a", "b"] {
        assert!(replace(&root, id, "gone").unwrap().is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_changes_nothing_and_does_not_use_up_the_id() {
    let root = backed_up().await;
    let data = root.path().join("data");
    replace(&root, "a", "missing").unwrap_err();
    let find = || Ok::<_, MaintenanceError>(root.path().join("backups"));
    replace_once("a", find, &options(&data), &|_, _| Err("no".into()), &quiet).unwrap_err();
    let running = open(&data);
    replace(&root, "a", "backups").unwrap_err();
    running.close(GRACE).await.unwrap();
    drop(running);
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2);
    assert_eq!(objects(&data).await, 3);
    assert!(replace(&root, "a", "backups").unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_of_a_crash_are_discarded_but_never_an_old_store() {
    for leftover in ["data.restoring", "data.before-a"] {
        let root = backed_up().await;
        let path = |name| root.path().join(name);
        fs::create_dir(path(leftover)).unwrap();
        fs::write(path(leftover).join("restored-a"), "").unwrap();
        replace(&root, "a", "backups").unwrap().unwrap();
        assert_eq!(objects(&path("data")).await, 2);
        fs::remove_dir_all(path("data")).unwrap();
        replace(&root, "a", "backups").unwrap_err();
        assert_eq!(objects(&path("data.before-a")).await, 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_store_continues_the_backups_of_its_source() {
    let root = backed_up().await;
    fs::remove_dir_all(root.path().join("data")).unwrap();
    for (id, expected) in [("a", 2), ("b", 3), ("c", 4), ("d", 5)] {
        assert_eq!(replace(&root, id, "backups").unwrap().unwrap().objects, expected);
        let store = open(&root.path().join("data"));
        put(&store, id, id).await;
        let report = store
            .backup_incrementally(&root.path().join("backups"), 2)
            .unwrap();
        assert_eq!(report.kept, 2);
        store.close(GRACE).await.unwrap();
    }
}
