//! Takes incremental backups on a schedule. The next backup is due one interval after the newest backup on disk, so a restart of
//! the server neither skips a backup nor adds one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use drydock_machinery::clock::Clock;
use jiff::Timestamp;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

use crate::backend::{Backend, BackupError};
use crate::config::{BackupSchedule, StorageConfig};
use crate::host::{Host, HostEvent};
use crate::metrics::register;

/// How long the scheduler waits after a failure before it checks again whether a backup is due. If the backup interval is
/// shorter, the scheduler waits only that long.
const MAX_RETRY_BACKOFF: Duration = Duration::from_mins(1);
const ACTION: &str = "BackUp";

/// The scheduled backups of a store.
pub(crate) struct BackupScheduler<S> {
    store: S,
    /// Records a Kubernetes Event for each failed backup, and for the next success. `kubectl drydock doctor` reads these Events.
    host: Arc<dyn Host>,
    directory: PathBuf,
    settings: BackupSchedule,
    /// Set by a failure, and cleared by the next successful scheduled backup. While it is set, `last_success` is not taken from
    /// the newest backup on disk, because the failed attempt may have left that backup behind.
    is_failing: bool,
    last_success: Gauge,
    failures: Counter,
}

impl<S: Backend> BackupScheduler<S> {
    /// A scheduler for the configured schedule; `None` if no backups are scheduled.
    pub(crate) fn new(
        store: S,
        host: Arc<dyn Host>,
        config: &StorageConfig,
        registry: &mut Registry,
    ) -> Option<Self> {
        let settings = config.backup_schedule?;
        let interval: Gauge = register::new(
            registry,
            "drydock_backup_interval_seconds",
            "Time between scheduled backups",
        );
        interval.set(settings.interval.as_secs().cast_signed());
        Some(Self {
            store,
            host,
            directory: config.incremental_backup_dir.clone()?,
            settings,
            is_failing: false,
            last_success: register::new(
                registry,
                "drydock_backup_last_success_timestamp_seconds",
                "When the last successful backup was taken; 0 if there is none",
            ),
            failures: register::new(
                registry,
                "drydock_backup_failures",
                "Scheduled backups that failed",
            ),
        })
    }

    /// Takes backups on schedule until `stop` fires or a backup panics.
    pub(crate) async fn run(mut self, clock: Arc<dyn Clock>, stop: CancellationToken) {
        stop.run_until_cancelled(async move {
            loop {
                let now = clock.now();
                let work = tokio::task::spawn_blocking(move || (self.step(now), self));
                let Ok((wait, schedule)) = work.await else {
                    tracing::error!("a backup panicked; no more are scheduled until a restart");
                    return;
                };
                self = schedule;
                tokio::time::sleep(wait).await;
            }
        })
        .await;
    }

    /// Takes a backup if one is due, and returns the time until the next step. Blocks.
    fn step(&mut self, now: Timestamp) -> Duration {
        self.back_up_if_due(now).unwrap_or_else(|error| {
            let cause = error.source().map(ToString::to_string);
            tracing::error!(%error, cause, "scheduled backup failed");
            let note = cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
            self.host
                .record_event(HostEvent::about_server(true, "BackupFailed", ACTION, note));
            self.failures.inc();
            self.is_failing = true;
            MAX_RETRY_BACKOFF.min(self.settings.interval)
        })
    }

    fn back_up_if_due(&mut self, now: Timestamp) -> Result<Duration, BackupError> {
        let BackupSchedule { interval, keep } = self.settings;
        if let Some(last) = self.store.last_backup(&self.directory)? {
            if !self.is_failing {
                self.last_success.set(last.as_second());
            }
            // Use the absolute value of the age. Otherwise a backup with a timestamp far in the future, from a wrong clock, would
            // suspend the schedule.
            let wait = interval.saturating_sub(now.duration_since(last).unsigned_abs());
            if !wait.is_zero() {
                return Ok(wait);
            }
        }
        let report = self.store.back_up_incrementally(&self.directory, keep)?;
        tracing::info!(path = %report.path.display(), "scheduled backup taken");
        if std::mem::take(&mut self.is_failing) {
            let note = "Scheduled backups succeed again.".to_owned();
            self.host
                .record_event(HostEvent::about_server(false, "BackupTaken", ACTION, note));
        }
        self.last_success.set(now.as_second());
        Ok(interval)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use drydock_machinery::clock::ManualClock;
    use drydock_storage::Options;
    use drydock_storage::rocks::{RocksStore, list_backups};

    use super::*;
    use crate::backups::tests::settings;
    use crate::fixtures::{FakeHost, noon};
    use crate::host::AuthenticationConfig;

    fn open(directory: &Path, clock: &Arc<ManualClock>) -> RocksStore {
        let clock = Arc::clone(clock);
        let options = Options {
            clock: Arc::new(move || clock.now().as_millisecond().cast_unsigned()),
            ..Options::for_tests(directory)
        };
        RocksStore::open(options).unwrap().0
    }

    fn hourly(store: RocksStore, root: &Path) -> BackupScheduler<RocksStore> {
        let config = StorageConfig {
            incremental_backup_dir: Some(root.join("backups")),
            backup_schedule: Some(BackupSchedule {
                interval: Duration::from_hours(1),
                keep: 2,
            }),
            ..settings(root)
        };
        let host = FakeHost::new(AuthenticationConfig::default());
        BackupScheduler::new(store, host, &config, &mut Registry::default()).unwrap()
    }

    fn numbers(root: &Path) -> Vec<u32> {
        let backups = list_backups(&root.join("backups")).unwrap();
        backups.iter().map(|backup| backup.number).collect()
    }

    #[test]
    fn restarts_neither_skip_nor_add_backups() {
        let (root, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(noon())));
        let store = open(&root.path().join("data"), &clock);
        let at = |minute| noon() + Duration::from_mins(minute);
        for (minute, wait, last, kept) in [
            (0, 60, 0, &[1][..]),
            (45, 15, 0, &[1]),
            (60, 60, 60, &[1, 2]),
            (600, 60, 600, &[2, 3]),
            (601, 59, 600, &[2, 3]),
            (120, 60, 120, &[3, 4]),
        ] {
            clock.set(at(minute));
            let mut restarted = hourly(store.clone(), root.path());
            assert_eq!(restarted.step(at(minute)), Duration::from_mins(wait));
            assert_eq!(restarted.last_success.get(), at(last).as_second());
            assert_eq!(numbers(root.path()), kept);
        }
    }

    #[test]
    fn an_emptied_store_fails_visibly_and_displaces_no_backup() {
        let (root, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(noon())));
        hourly(open(&root.path().join("lost"), &clock), root.path()).step(noon());
        let mut emptied = hourly(open(&root.path().join("new"), &clock), root.path());
        let host = FakeHost::new(AuthenticationConfig::default());
        emptied.host = host.clone();
        assert_eq!(emptied.step(noon()), MAX_RETRY_BACKOFF);
        assert_eq!((emptied.failures.get(), emptied.last_success.get()), (1, 0));
        assert_eq!(numbers(root.path()), [1]);
        std::fs::remove_dir_all(root.path().join("backups")).unwrap();
        emptied.step(noon());
        assert_eq!(emptied.last_success.get(), noon().as_second());
        emptied.step(noon() + Duration::from_hours(1));
        let events = host.events.lock().unwrap();
        let reasons: Vec<_> = events.iter().map(|one| one.reason.as_str()).collect();
        assert_eq!(reasons, ["BackupFailed", "BackupTaken"]);
        assert!(events[0].note.contains("restore one of them"), "{events:?}");
    }
}
