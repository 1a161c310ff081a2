//! The start after a crash of a store that got one write a minute for weeks, compared with the same writes at once.
//!
//! The server has no flag for its clock. So this process writes to the stopped server's store, runs the housekeeping on an
//! injected clock, and leaves the log unflushed, as `kill -9` does. Then the real server starts on those files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result, ensure};
use drydock_storage::clock::{Clock as _, SystemClock};
use drydock_storage::rocks::RocksStore;
use drydock_storage::{At, KeyRange, Options, Page, Store as _, Transaction};
use drydock_tests::cluster::Server;
use drydock_tests::load::{Call, Goal, Report, Unit, peak_bytes};
use drydock_tests::objects::{eviction_request, requests_of, uid};
use tokio::task::block_in_place;
use tokio::time::Instant;

use super::rows::{Bench, count};
use super::subject::Subject;

const NAMESPACE: &str = "bench-fill";
const MINUTE_MS: u64 = 60_000;

impl Bench<'_> {
    pub(crate) async fn age(&self, report: &mut Report) -> Result<()> {
        let young = self.start_after("bench-young", 0).await?;
        let old = self.start_after("bench-old", MINUTE_MS).await?;
        let days = self.settings.days;
        for (what, unit, old, young) in [
            ("time", Unit::Seconds, old.0, young.0),
            ("peak memory", Unit::Bytes, old.1, young.1),
        ] {
            report.row(
                &format!("start after {days} days and a crash: {what}, times the same writes at once"),
                Goal::AtMost(2.0, Unit::Ratio),
                old / young,
                &[unit.show(old), format!("at once {}", unit.show(young))],
            );
        }
        Ok(())
    }

    /// The seconds until the server has started and accepted a write, and its peak memory by then.
    async fn start_after(&self, name: &str, pause_ms: u64) -> Result<(f64, f64)> {
        let server = Server::start(self.drydock, name).await?;
        let subject = Subject::server(self.drydock, &server)?;
        // A small object is the worst case: large ones fill the memtables, whose flushes hide the age.
        let create = async |number| {
            let request = eviction_request(NAMESPACE, "waiting", &uid(0xa6e0, number));
            let call = Call::post(requests_of(NAMESPACE), request.to_string().into());
            let pool = subject.connect(1).await?;
            pool.sender(0)?.send(call).await?.succeeded()
        };
        create(1).await?;
        server.kill();
        write(
            &server.folder().join("data"),
            self.settings.days * 24 * 60,
            pause_ms,
        )
        .await?;
        let started = Instant::now();
        server.start_again().await?;
        create(2).await?;
        let took = started.elapsed();
        let found = count(&subject.connect(1).await?, &subject, NAMESPACE).await?;
        ensure!(found == 2, "expected 2 objects, found {found}");
        let peak = peak_bytes(server.process_id().context("the server runs")?)?;
        Ok((took.as_secs_f64(), peak as f64))
    }
}

/// Rewrites the stored request until history is full, and then `writes` more times, with a pause before each.
async fn write(folder: &Path, writes: u64, pause_ms: u64) -> Result<()> {
    let now_ms = Arc::new(AtomicU64::new(SystemClock.now_ms()));
    let clock = Arc::clone(&now_ms);
    let options = Options {
        clock: Arc::new(move || clock.load(Ordering::Relaxed)),
        background_work: false,
        ..Options::for_tests(folder)
    };
    let first = options.watchable_revisions;
    let (store, _) = RocksStore::open(options)?;
    let pass = |time_ms| {
        now_ms.fetch_add(time_ms, Ordering::Relaxed);
        block_in_place(|| store.run_housekeeping());
    };
    let scan = store.scan(&KeyRange::all(), At::Latest, Page::default()).await?;
    let mut keys = scan.entries.into_iter().map(|(key, _)| key);
    let key = keys
        .find(|key| key.as_str().contains("evictionrequests"))
        .context("the request is stored")?;
    for number in 0..first + writes {
        if number >= first && pause_ms > 0 {
            pass(pause_ms);
        }
        let entry = store.get(&key).await?.entry.context("the request is stored")?;
        store
            .transact(Transaction::update(key.clone(), entry.modified, entry.value))
            .await?;
    }
    // Both stores end with the same history.
    pass(10 * MINUTE_MS);
    ensure!(
        store.compaction_revisions().watchable_from.0 > writes,
        "history was not compacted"
    );
    Ok(())
}
