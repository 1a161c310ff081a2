//! Backups of a running server: `POST /storage/backups`.
//!
//! The path is not a resource: RBAC rules for non-resource URLs decide who may post to it. A full backup is written below the
//! data directory, where files can be hard-linked instead of copied, and is verified by reading it back. With `?incremental=true`
//! the backup goes to `--incremental-backup-dir` instead. That directory may be on another volume, and only the files that it
//! lacks are copied. A requested backup continues when its client disconnects. While that backup runs, further backup requests
//! get 429.
//!
//! If the user also has the verb `delete` on the path, the request removes old backups. It keeps the newest three, or as many as
//! `?keep=` says (0 keeps all). The store may keep more while a stored value is corrupt. A user without `delete` removes nothing,
//! may not set `?keep=`, and gets 429 once [`MAX_BACKUPS`] backups exist.
//!
//! If a [`BackupScheduler`] runs, both numbers differ for incremental backups: `?keep=` defaults to `--backup-keep`, and the
//! limit is [`MAX_BACKUPS`] plus `--backup-keep`.

mod schedule;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode};
use tokio::sync::Semaphore;

pub(crate) use self::schedule::BackupScheduler;
use crate::authorization::{Authorizer, Decision, denial, review_failure_response};
use crate::backend::Backend;
use crate::config::StorageConfig;
use crate::error::ApiError;
use crate::handlers::{Extension, ResponseFuture};
use crate::host::{AccessReview, Attributes};
use crate::http::body::{RequestBody, ResponseBody};
use crate::request::{Query, RequestContext, ResourceRequest, UserInfo};

const PATH: &str = "/storage/backups";
/// The directory for full backups, below the data directory.
const FOLDER: &str = "backups";
/// How many backups are kept without `?keep=`. For incremental backups, `--backup-keep` applies instead if backups are scheduled.
const DEFAULT_KEEP: usize = 3;
/// Once this many backups exist, a user who may not remove backups cannot take another. For incremental backups, `--backup-keep`
/// is added to this limit if backups are scheduled.
const MAX_BACKUPS: usize = 10;

/// Takes backups of a store.
pub(crate) struct Backups<S> {
    store: S,
    folder: PathBuf,
    incremental_folder: Option<PathBuf>,
    /// How many scheduled backups are kept (`--backup-keep`); `None` if no backups are scheduled.
    scheduled_keep: Option<usize>,
    authorizer: Arc<Authorizer>,
    /// One permit, so that requested backups run one at a time.
    permit: Arc<Semaphore>,
}

impl<S: Backend> Backups<S> {
    /// Serves backups of `store`, into the directories that `config` names.
    pub(crate) fn new(store: S, config: &StorageConfig, authorizer: Arc<Authorizer>) -> Self {
        Self {
            store,
            folder: config.data_dir.join(FOLDER),
            incremental_folder: config.incremental_backup_dir.clone(),
            scheduled_keep: config.backup_schedule.map(|schedule| schedule.keep),
            authorizer,
            permit: Arc::new(Semaphore::new(1)),
        }
    }

    /// How many backups to keep (0 = all); `None` if the user may not remove any.
    ///
    /// # Errors
    /// 403 if the user sets `?keep=` but may not remove backups, 400 for an invalid or negative number, 429 or 500 if the access
    /// review fails.
    async fn backups_to_keep(
        &self,
        query: &Query,
        user: &Arc<UserInfo>,
        default: usize,
    ) -> Result<Option<usize>, ApiError> {
        let named = match query.integer("keep")? {
            None => None,
            Some(count) => Some(
                usize::try_from(count)
                    .map_err(|_| ApiError::bad_request("keep must not be negative; 0 keeps all backups"))?,
            ),
        };
        let review = AccessReview {
            user: Arc::clone(user),
            attributes: Attributes::Path {
                verb: "delete".to_owned(),
                path: PATH.to_owned(),
            },
        };
        let decision = self.authorizer.decide(&review).await.map_err(|error| {
            review_failure_response(
                ApiError::internal("the permission to remove backups could not be reviewed"),
                error,
            )
        })?;
        match (decision, named) {
            (Decision::Allow, named) => Ok(Some(named.unwrap_or(default))),
            (Decision::Forbid(_), None) => Ok(None),
            (Decision::Forbid(reason), Some(_)) => Err(denial(&review, &reason)),
        }
    }

    async fn take_backup(
        &self,
        query: &Query,
        user: &Arc<UserInfo>,
    ) -> Result<http::Response<ResponseBody>, ApiError> {
        if let Some(hint) = self.store.external_backup_hint() {
            return Err(ApiError::bad_request(hint));
        }
        let incremental = query.boolean("incremental").unwrap_or(false);
        let scheduled = self.scheduled_keep.filter(|_| incremental);
        let keep = self
            .backups_to_keep(query, user, scheduled.unwrap_or(DEFAULT_KEEP))
            .await?;
        let max_backups = MAX_BACKUPS.saturating_add(scheduled.unwrap_or(0));
        let folder = if incremental {
            self.incremental_folder.clone().ok_or_else(|| {
                ApiError::bad_request("this server has no --incremental-backup-dir to put the backup into")
            })?
        } else {
            self.folder.clone()
        };
        let permit = Arc::clone(&self.permit)
            .try_acquire_owned()
            .map_err(|_| ApiError::too_many_requests("a backup is being taken already", 10))?;
        let store = self.store.clone();
        let taken = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            if keep.is_none() && count(&folder, incremental) >= max_backups {
                return None;
            }
            let keep = keep.unwrap_or(0);
            let report = if incremental {
                store.back_up_incrementally(&folder, keep)
            } else {
                store.back_up(&folder, keep)
            };
            if let Ok(report) = &report {
                tracing::info!(path = %report.path.display(), incremental, "backup taken");
            }
            Some(report)
        })
        .await
        .map_err(|error| ApiError::internal("the backup panicked").because(error))?
        .ok_or_else(|| {
            let message = format!(
                "{max_backups} backups exist, and removing one requires the verb \"delete\" on {PATH}"
            );
            ApiError::too_many_requests(message, 60)
        })?;
        let details = taken
            .map_err(|error| ApiError::internal(format!("no backup was taken: {error}")).because(error))?
            .details
            .map_err(|error| ApiError::internal("the report cannot be written").because(error))?;
        let mut body = drydock_machinery::codec::encode_pretty(&details);
        body.push(b'\n');
        let mut response = http::Response::new(ResponseBody::full(body));
        *response.status_mut() = StatusCode::CREATED;
        response.headers_mut().insert(
            http::header::CONTENT_TYPE,
            http::HeaderValue::from_static("application/json"),
        );
        Ok(response)
    }
}

impl<S: Backend> Extension for Backups<S> {
    fn serves(&self, _: &ResourceRequest) -> bool {
        false
    }

    fn serves_path(&self, path: &str) -> bool {
        path.trim_end_matches('/') == PATH
    }

    fn handle(&self, context: RequestContext, _: HeaderMap, _: RequestBody) -> ResponseFuture<'_> {
        Box::pin(async move {
            if context.info.method != Method::POST {
                return Err(ApiError::method_not_allowed());
            }
            self.take_backup(&context.query, &context.user).await
        })
    }
}

/// Counts the backups in a directory. Each full backup is a subdirectory; each incremental backup has a manifest file.
fn count(folder: &Path, incremental: bool) -> usize {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|entry| {
            if incremental {
                entry.path().extension().is_some()
            } else {
                entry.file_name().to_string_lossy().starts_with("backup-")
            }
        })
        .count()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prometheus_client::registry::Registry;

    use drydock_storage::{Key, Options, Store as _, Transaction, Value};

    use super::*;
    use crate::config::Durability;
    use crate::fixtures::FakeHost;
    use crate::host::reviews::{ReviewTtls, Reviews};
    use crate::host::{AccessVerdict, AuthenticationConfig};
    use crate::metrics::Metrics;
    use crate::request::user::MASTERS;
    use drydock_storage::rocks::RocksStore;

    pub(super) fn settings(folder: &Path) -> StorageConfig {
        StorageConfig {
            etcd: None,
            data_dir: folder.to_owned(),
            durability: Durability::Strict,
            history_window: Duration::from_mins(5),
            object_bytes_limit: 0,
            any_file_system: true,
            incremental_backup_dir: None,
            backup_schedule: None,
            check_interval: Duration::ZERO,
            encryption: None,
        }
    }

    /// An authorizer whose access reviews allow nothing. Users in `system:masters` need no review.
    fn authorizer() -> Arc<Authorizer> {
        let metrics = Metrics::register(&mut Registry::default(), []);
        let host = FakeHost::new(AuthenticationConfig::default());
        host.decide_by(|_| Ok(AccessVerdict::NoOpinion(String::new())));
        let reviews = Reviews::new(host, ReviewTtls::default()).unwrap();
        Arc::new(Authorizer::new(Arc::new(reviews), Vec::new(), metrics))
    }

    fn user(group: &str) -> Arc<UserInfo> {
        Arc::new(UserInfo {
            name: "jane".to_owned(),
            groups: vec![group.to_owned()],
            ..UserInfo::default()
        })
    }

    #[tokio::test]
    async fn a_caller_who_may_not_remove_backups_removes_none() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = RocksStore::open(Options::for_tests(folder.path())).unwrap();
        let backups = Backups::new(store.clone(), &settings(folder.path()), authorizer());
        let jane = user("people");
        for keep in ["keep=0", "keep=1"] {
            let refused = backups.take_backup(&Query::parse(keep), &jane).await.unwrap_err();
            assert_eq!(
                (refused.code().as_u16(), refused.to_string().as_str()),
                (
                    403,
                    "forbidden: User \"jane\" cannot delete path \"/storage/backups\""
                )
            );
        }
        let found = || count(&folder.path().join(FOLDER), false);
        for number in 0..=MAX_BACKUPS {
            let value = Value {
                bytes: "{}".into(),
                form: "v1".into(),
                splice_offset: 0,
            };
            let key = Key::new("g", "r", "ns", &format!("n{number}")).unwrap();
            store.transact(Transaction::create(key, value)).await.unwrap();
            let taken = backups.take_backup(&Query::default(), &jane).await;
            assert_eq!(
                taken.map_err(|error| error.code().as_u16()).err(),
                (number == MAX_BACKUPS).then_some(429)
            );
        }
        assert_eq!(found(), MAX_BACKUPS);
        backups
            .take_backup(&Query::default(), &user(MASTERS))
            .await
            .unwrap();
        assert_eq!(found(), DEFAULT_KEEP);
    }

    #[tokio::test]
    async fn incremental_backups_go_to_the_configured_folder_only() {
        let (folder, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (store, _) = RocksStore::open(Options::for_tests(folder.path())).unwrap();
        let nowhere = Backups::new(store.clone(), &settings(folder.path()), authorizer());
        let query = Query::parse("incremental=true&keep=2");
        assert_eq!(
            nowhere
                .take_backup(&query, &user(MASTERS))
                .await
                .unwrap_err()
                .code(),
            400
        );
        let backups = Backups::new(
            store.clone(),
            &StorageConfig {
                incremental_backup_dir: Some(copies.path().to_owned()),
                ..settings(folder.path())
            },
            authorizer(),
        );
        for _ in 0..3 {
            assert_eq!(
                backups
                    .take_backup(&query, &user(MASTERS))
                    .await
                    .unwrap()
                    .status(),
                StatusCode::CREATED
            );
        }
        let manifests = std::fs::read_dir(copies.path())
            .unwrap()
            .filter(|found| found.as_ref().unwrap().path().extension().is_some())
            .count();
        assert_eq!(manifests, 2);
        assert!(!folder.path().join(FOLDER).exists());
        let target = tempfile::tempdir().unwrap();
        let restored = drydock_storage::rocks::restore(
            copies.path(),
            &Options::for_tests(target.path()),
            &|_, value| Ok(value),
            &|_| {},
        )
        .unwrap();
        assert_eq!(restored.source, store.uuid());
    }

    #[tokio::test]
    async fn a_running_server_is_backed_up_and_the_newest_backups_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = RocksStore::open(Options::for_tests(folder.path())).unwrap();
        let backups = Backups::new(store.clone(), &settings(folder.path()), authorizer());
        for name in ["a", "b", "c"] {
            let value = Value {
                bytes: "{}".into(),
                form: "v1".into(),
                splice_offset: 0,
            };
            let key = Key::new("g", "r", "ns", name).unwrap();
            store.transact(Transaction::create(key, value)).await.unwrap();
            let response = backups
                .take_backup(&Query::parse("keep=2"), &user(MASTERS))
                .await
                .unwrap();
            assert_eq!(response.status(), StatusCode::CREATED);
        }
        let kept: Vec<_> = std::fs::read_dir(folder.path().join(FOLDER))
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        assert_eq!(kept.len(), 2, "{kept:?}");
        let unsealed: Arc<dyn drydock_storage::seal::Seal> = Arc::new(drydock_storage::seal::Unsealed);
        for backup in kept {
            let manifest = drydock_storage::rocks::verify_backup(&backup, &unsealed, &|_| {}).unwrap();
            assert!(manifest.objects >= 2);
        }
    }

    #[tokio::test]
    async fn backups_run_one_at_a_time_and_a_negative_keep_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = RocksStore::open(Options::for_tests(folder.path())).unwrap();
        let backups = Backups::new(store, &settings(folder.path()), authorizer());
        assert_eq!(
            backups
                .take_backup(&Query::parse("keep=-1"), &user(MASTERS))
                .await
                .unwrap_err()
                .code(),
            400
        );
        let _running = backups.permit.acquire().await.unwrap();
        assert_eq!(
            backups
                .take_backup(&Query::default(), &user(MASTERS))
                .await
                .unwrap_err()
                .code(),
            429
        );
    }

    #[test]
    fn only_its_own_path_is_claimed() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = RocksStore::open(Options::for_tests(folder.path())).unwrap();
        let backups = Backups::new(store, &settings(folder.path()), authorizer());
        for (path, claimed) in [
            (PATH, true),
            ("/storage/backups/", true),
            ("/storage", false),
            ("/apis", false),
        ] {
            assert_eq!(backups.serves_path(path), claimed, "{path}");
        }
    }

    #[tokio::test]
    async fn a_manual_backup_follows_the_retention_of_the_schedule() {
        let (data, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (store, _) = RocksStore::open(Options::for_tests(data.path())).unwrap();
        let config = StorageConfig {
            incremental_backup_dir: Some(copies.path().to_owned()),
            backup_schedule: Some(crate::config::BackupSchedule {
                interval: Duration::from_hours(1),
                keep: MAX_BACKUPS,
            }),
            ..settings(data.path())
        };
        let backups = Backups::new(store, &config, authorizer());
        let query = Query::parse("incremental=true");
        for _ in 0..=MAX_BACKUPS {
            backups.take_backup(&query, &user("people")).await.unwrap();
        }
        backups.take_backup(&query, &user(MASTERS)).await.unwrap();
        assert_eq!(count(copies.path(), true), MAX_BACKUPS);
    }
}
