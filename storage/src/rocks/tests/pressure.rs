//! Writes while compaction is behind.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;

use super::fixture::{TestClock, close, key, open, value};
use crate::rocks::disk::column_families::{Access, Engine, Recovery, Step};
use crate::rocks::error::EngineError;
use crate::{Outcome, Revision, Store as _, StoreError, Transaction, Value};

#[test]
fn a_large_batch_waits_out_a_slowdown_and_is_refused_only_by_a_stop() {
    let folder = tempfile::tempdir().unwrap();
    let engine = Engine::open(folder.path(), Access::Create, Recovery::Strict).unwrap();
    let write = |bytes| engine.write(&[Step::PutHistory(Revision(1), vec![7; bytes])], false);
    // The files of the first level stay there, so the pressure never ends.
    engine.set_options(&[("level0_file_num_compaction_trigger", "100")]);
    for _ in 0..3 {
        write(1).unwrap();
        engine.flush().unwrap();
    }
    engine.set_options(&[("level0_slowdown_writes_trigger", "3")]);
    assert!(engine.pressure().unwrap().delayed_write_rate > 0);
    for _ in 0..8 {
        write(1 << 20).unwrap();
    }
    engine.set_options(&[("level0_stop_writes_trigger", "3")]);
    assert_matches!(write(1), Err(EngineError::Stalled));
}

/// Bytes that do not compress.
fn random(seed: usize) -> Value {
    let mut bytes = vec![0; 400 << 10];
    fastrand::Rng::with_seed(seed as u64).fill(&mut bytes);
    Value {
        bytes: bytes.into(),
        ..value("")
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn no_write_starves_or_is_lost_under_a_load_that_saturates_compaction() {
    const WRITERS: usize = 4;
    const WRITES: usize = 240;
    let (root, clock) = (tempfile::tempdir().unwrap(), TestClock::default());
    let store = open(&root, &clock);
    let engine = store.parts.lifecycle.engine().unwrap();
    // Each few writes make a file that overlaps all others, so compaction rewrites the whole store again and again.
    engine.set_options(&[
        ("write_buffer_size", "1048576"),
        ("level0_file_num_compaction_trigger", "2"),
        ("level0_slowdown_writes_trigger", "3"),
        ("level0_stop_writes_trigger", "6"),
    ]);
    let name = |number: usize| key(&format!("n{}-{number}", number % 7));
    let slowed = Arc::new(AtomicUsize::new(0));
    let writers = (0..WRITERS).map(async |writer| {
        for number in (writer..WRITES).step_by(WRITERS) {
            let pressure = engine.pressure().unwrap();
            slowed.fetch_add(usize::from(pressure.delayed_write_rate > 0), Ordering::Relaxed);
            loop {
                match store
                    .transact(Transaction::create(name(number), random(number)))
                    .await
                {
                    Ok(Outcome::Committed { .. }) => break,
                    Err(StoreError::Busy { .. }) => tokio::time::sleep(Duration::from_millis(20)).await,
                    other => panic!("{other:?}"),
                }
            }
        }
    });
    tokio::time::timeout(Duration::from_mins(3), join_all(writers))
        .await
        .unwrap();
    let slowed = slowed.load(Ordering::Relaxed);
    println!("{slowed} of {WRITES} writes began during a slowdown");
    assert!(slowed > 0, "compaction has kept up");
    drop(engine);
    close(store).await;
    let store = open(&root, &clock);
    for number in 0..WRITES {
        let entry = store.get(&name(number)).await.unwrap().entry.unwrap();
        assert!(entry.value.bytes == random(number).bytes, "{number}");
    }
}
