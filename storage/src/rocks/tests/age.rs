//! Nothing in a store grows with time alone.

use tempfile::TempDir;

use super::fixture::{TestClock, close, open, options, put, run_housekeeping, text_of};
use crate::rocks::RocksStore;
use crate::rocks::disk::column_families::{Meta, STATE, Step};
use crate::rocks::disk::folder::engine_folder;
use crate::{Options, Revision, Store};

const MINUTES: u64 = 320;

/// The sizes of the engine's files whose names contain `part`.
fn files(root: &TempDir, part: &str) -> Vec<u64> {
    let files = std::fs::read_dir(engine_folder(root.path())).unwrap().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().contains(part));
    files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .collect()
}

/// The range deletions in the first table of history that the last run wrote, from RocksDB's info log. The memory of a
/// flush grows with the square of this number.
fn range_deletions_of_first_flush(root: &TempDir) -> u64 {
    let log = std::fs::read_to_string(engine_folder(root.path()).join("LOG")).unwrap();
    let is_table = |line: &&str| line.contains("table_file_creation") && line.contains("\"history\"");
    let line = log.lines().find(is_table).unwrap();
    let (_, rest) = line.split_once("\"num_range_deletions\": ").unwrap();
    rest.split(',').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_a_minute_piles_up_no_range_deletions_logs_or_history() {
    let (root, clock) = (TempDir::new().unwrap(), TestClock::default());
    let store = open(&root, &clock);
    for minute in 1..=MINUTES {
        clock.set(minute * 60);
        put(&store, "one", &minute.to_string()).await;
        run_housekeeping(&store).await;
    }
    assert_eq!(files(&root, ".log").len(), 1);
    {
        let engine = store.parts.lifecycle.engine().unwrap();
        let view = engine.view();
        let below = store.compaction_revisions().watchable_from.previous();
        assert!(
            view.history(Revision(0), below)
                .unwrap()
                .next()
                .unwrap()
                .is_none()
        );
    }
    // Unlike a close, this flushes nothing.
    drop(store);
    let (store, opened) = RocksStore::open(options(root.path(), &clock)).unwrap();
    assert_eq!((opened.revision, opened.history_records), (MINUTES + 1, 10));
    close(store).await;
    assert_eq!(range_deletions_of_first_flush(&root), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_full_of_range_deletions_from_0_8_opens_whole_and_is_flushed_in_parts() {
    let (root, clock) = (TempDir::new().unwrap(), TestClock::default());
    let store = open(&root, &clock);
    let engine = store.parts.lifecycle.engine().unwrap();
    engine.allow_any_range_deletions();
    put(&store, "0", "0").await;
    engine.flush().unwrap();
    for minute in 1..=MINUTES {
        let name = minute.to_string();
        let compaction_revision = put(&store, &name, &name).await.previous();
        let steps = [
            Step::PutMeta(Meta::ListableFrom, compaction_revision.0),
            Step::PutMeta(Meta::WatchableFrom, compaction_revision.0),
            Step::DropHistory(compaction_revision),
        ];
        engine.write(&steps, false).unwrap();
    }
    drop((engine, store));

    let (store, opened) = RocksStore::open(options(root.path(), &clock)).unwrap();
    assert_eq!((opened.revision, opened.history_records), (MINUTES + 2, 2));
    for minute in 0..=MINUTES {
        let name = minute.to_string();
        assert_eq!(text_of(&store, &name).await, Some(name));
    }
    put(&store, "later", "x").await;
    close(store).await;
    assert_eq!(range_deletions_of_first_flush(&root), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn hourly_backups_pile_up_no_files() {
    // With the larger number, no history is dropped yet.
    for watchable_revisions in [3, 10_000] {
        let (root, clock) = (TempDir::new().unwrap(), TestClock::default());
        let backups = TempDir::new().unwrap();
        let options = Options {
            watchable_revisions,
            ..options(root.path(), &clock)
        };
        let store = RocksStore::open(options).unwrap().0;
        for hour in 1..=20 {
            put(&store, "one", &hour.to_string()).await;
            clock.set(hour * 3600);
            run_housekeeping(&store).await;
            store.backup_incrementally(backups.path(), 2).unwrap();
            store.parts.lifecycle.engine().unwrap().wait_for_compactions();
        }
        close(store).await;
        // Each of three families has one table in the last level, and up to four in the first.
        let tables = files(&root, ".sst").len();
        assert!(tables <= 15, "{tables} tables");
        assert!(files(&root, ".log").len() <= 2);
        let copied = std::fs::read_dir(backups.path().join("engine/shared_checksum"))
            .unwrap()
            .count();
        assert!(copied <= 30, "{copied} tables in two backups");
    }
}

/// Each flush adds to the manifest, which each backup copies and each start reads.
#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_is_rewritten_when_it_has_grown() {
    let (root, clock) = (TempDir::new().unwrap(), TestClock::default());
    let store = open(&root, &clock);
    let engine = store.parts.lifecycle.engine().unwrap();
    // The manifest has the first and last key of each table, so a long key stands for many flushes.
    let key = vec![b'k'; 16 << 10];
    for _ in 0..60 {
        engine.put_raw(STATE, &key, b"x");
        engine.flush().unwrap();
        engine.wait_for_compactions();
    }
    drop((engine, store));
    let bytes: u64 = files(&root, "MANIFEST").iter().sum();
    assert!(bytes < 3 << 19, "{bytes} B");
}
