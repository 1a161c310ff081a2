//! A migrated store, whose revisions are not those of its etcd.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::time::Duration;

use drydock_storage::conformance::{commit, put, thing, value};
use drydock_storage::etcd::{EtcdMigration, EtcdOpenError, EtcdOrigin, EtcdStore};
use drydock_storage::rocks::RocksStore;
use drydock_storage::{
    At, Events as _, Health, KeyRange, Options, Outcome, Page, Revision, Signal, Store, StoreError,
    Transaction,
};

use super::moving::values;
use crate::etcd_process::EtcdProcess;
use crate::failpoints::Faults;

/// As after many restores: above any fixed bump.
const LAST: Revision = Revision(70_000_000_000);

/// An export with the object `old`.
async fn export(root: &Path) -> (PathBuf, EtcdOrigin) {
    let (source, _) = RocksStore::open(Options::for_tests(root.join("source"))).unwrap();
    put(&source, "old", "moved").await;
    let file = root.join("all.export");
    let store = source.export(&file, &|_| {}).unwrap().store;
    source.close(Duration::from_secs(10)).await.unwrap();
    let revision = LAST.0;
    (file, EtcdOrigin { store, revision })
}

async fn copy(etcd: &EtcdProcess, file: &Path) -> EtcdMigration {
    let copy = EtcdMigration::copy(etcd.options(), file, &|_, _, _| {}).await;
    copy.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_revision_of_a_store_that_migrated_into_a_new_etcd_is_above_those_of_its_source() {
    let _no_faults = Faults::none().await;
    let root = tempfile::tempdir().unwrap();
    let (file, origin) = export(root.path()).await;
    let etcd = EtcdProcess::start().await;
    let report = copy(&etcd, &file).await.finish(origin).await.unwrap();
    let (store, opened) = EtcdStore::open(etcd.options()).await.unwrap();
    let (all, key, start) = (KeyRange::all(), thing("old"), Revision(report.revision));
    assert_eq!((store.origin(), opened.revision), (Some(origin), start.0));
    let found = store.get(&key).await.unwrap();
    let old = found.entry.unwrap();
    assert_eq!(found.revision, start);
    assert!(LAST < old.created && old.created == old.modified && old.modified < start);

    // What a client knows from before is gone, also where etcd has a revision of that number. So are the states of the copy.
    let compaction_revision = store.compaction_revisions().listable_from;
    assert_eq!(compaction_revision, start);
    for known in [Revision(3), LAST, old.created.previous()] {
        let scan = store.scan(&all, At::Exactly(known), Page::default()).await.err();
        for refused in [scan, store.watch(&all, known).await.err()] {
            assert_matches!(refused, Some(StoreError::Compacted { requested, compaction_revision: at }) if (requested, at) == (known, compaction_revision));
        }
        let stale = store.transact(Transaction::delete(key.clone(), known)).await;
        let (revision, current) = (start, Some(old.clone()));
        assert_eq!(stale.unwrap(), Outcome::Conflict { revision, current });
    }
    let future = store.scan(&all, At::Exactly(start.next()), Page::default()).await;
    assert_matches!(future, Err(StoreError::Future { current, .. }) if current == start);

    let mut events = store.watch(&all, start.next()).await.unwrap();
    let update = Transaction::update(key.clone(), old.modified, value("changed"));
    let changed = commit(&store, update).await;
    assert_eq!(changed, start.next());
    let new = store.get(&key).await.unwrap().entry;
    loop {
        match events.next().await.unwrap() {
            Signal::Progress(revision) => assert_eq!(revision, start),
            Signal::Change(event) => {
                assert_eq!(
                    (event.revision, event.old, event.new),
                    (changed, Some(old.clone()), new)
                );
                break;
            }
            Signal::Compacted(compaction_revision) => panic!("compacted to {compaction_revision}"),
        }
    }
    store.request_progress();
    assert_eq!(events.next().await, Some(Signal::Progress(changed)));
    let past = store
        .scan(&all, At::Exactly(start), Page::default())
        .await
        .unwrap();
    assert_eq!((past.revision, past.entries), (start, vec![(key.clone(), old)]));
    let deleted = store.transact_many(vec![Transaction::delete(key, changed)]).await;
    let revision = changed.next();
    assert_matches!(deleted[..], [Ok(Outcome::Committed { revision: at })] if at == revision);
    store.compact(changed).await.unwrap();
    assert_eq!(store.compaction_revisions().watchable_from, revision);
    assert_eq!(
        store.export(&file, 0, &|_, _, _| {}).await.unwrap().revision,
        revision.0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_does_not_open_before_its_end_and_is_replaced_by_the_next() {
    let _no_faults = Faults::none().await;
    let root = tempfile::tempdir().unwrap();
    let (file, origin) = export(root.path()).await;
    let etcd = EtcdProcess::start().await;
    // A server that began on the empty prefix, and does not look until the migration is over.
    let mut options = etcd.options();
    options.probe_period = Duration::from_hours(1);
    let (early, _) = EtcdStore::open(options).await.unwrap();
    drop(copy(&etcd, &file).await);
    let refused = EtcdStore::open(etcd.options()).await;
    assert_matches!(refused, Err(EtcdOpenError::ImportUnfinished { .. }));
    copy(&etcd, &file).await.finish(origin).await.unwrap();
    assert_eq!(
        values(&etcd.store().await).await,
        [(thing("old"), value("moved"))]
    );
    early.current_revision().await.unwrap_err();
    assert_matches!(early.health(), Health::Failed(reason) if reason.contains("was migrated"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_expires_the_revisions_of_an_earlier_one_into_another_etcd() {
    let _no_faults = Faults::none().await;
    let root = tempfile::tempdir().unwrap();
    let (file, origin) = export(root.path()).await;
    let mut known = LAST;
    for _ in 0..2 {
        let etcd = EtcdProcess::start().await;
        copy(&etcd, &file).await.finish(origin).await.unwrap();
        let store = etcd.store().await;
        let resumed = store.watch(&KeyRange::all(), known.next()).await.err();
        assert_matches!(resumed, Some(StoreError::Compacted { .. }));
        known = put(&store, "new", "x").await;
    }
}
