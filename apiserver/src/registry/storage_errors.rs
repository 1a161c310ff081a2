//! Converts errors of the storage and of the watch cache to API errors.

use drydock_client::cause::STORE_FULL;
use drydock_storage::{Limit, StoreError};

use crate::cache::ReadError;
use crate::error::{ApiError, StatusCause};
use crate::registry::resource::CORE_KEY_GROUP;

/// The message for a list at a revision that has been compacted.
const LIST_TOO_OLD: &str = "The resourceVersion for the provided list is too old.";

/// The message that kube-apiserver gives for a value that cannot be decrypted.
///
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/storage/etcd3/corrupt_obj_deleter.go>
fn undecryptable_message(key: &str, reason: &str) -> String {
    format!(
        "StorageError: corrupt object, Code: 7, Key: /{key}, ResourceVersion: 0, AdditionalErrorMsg: data from the \
         storage is not transformable revision=0: {reason}"
    )
}

/// Whole seconds for `Retry-After`, at least 1.
fn retry_seconds(wait: std::time::Duration) -> u32 {
    u32::try_from(wait.as_secs()).unwrap_or(u32::MAX).max(1)
}

/// Adds a Status cause that tells the client that the storage is full. The cause's `field` names the limit that was reached.
fn with_full_store(response: ApiError, limit: Limit, reason: &str) -> ApiError {
    response.causes([StatusCause {
        reason: STORE_FULL.into(),
        message: reason.to_owned(),
        field: limit.as_str().to_owned(),
    }])
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::Compacted { .. } => Self::expired(LIST_TOO_OLD, String::new()),
            StoreError::Future { requested, current } => {
                Self::future_resource_version(requested.0, current.0)
            }
            StoreError::Busy { retry_after } => Self::too_many_requests(
                "the storage is busy, please try again later",
                retry_seconds(*retry_after),
            ),
            StoreError::Unknown { .. } => {
                Self::timeout("the outcome of the write is unknown: it may or may not have been stored")
            }
            StoreError::ReadOnly { limit, reason } => {
                let response = Self::service_unavailable(format!("the storage is read-only: {reason}"), 30);
                match *limit {
                    None => response,
                    Some(limit) => with_full_store(response, limit, reason),
                }
            }
            StoreError::Full { limit, reason } => {
                let response = Self::service_unavailable(format!("the storage is full: {reason}"), 30);
                with_full_store(response, *limit, reason)
            }
            StoreError::TooLarge { limit, .. } => {
                Self::too_large(format!("Request entity too large: limit is {limit}"))
            }
            StoreError::NotCorrupted | StoreError::Key(_) => {
                Self::internal("the storage rejected a malformed write")
            }
            StoreError::Corrupt { key, .. } => {
                Self::storage_read(format!("the stored data of {key} is corrupted"))
            }
            StoreError::Sealed { key, reason } => Self::internal(undecryptable_message(key, reason)),
            StoreError::NotSealed { reason } => Self::internal(reason),
            StoreError::Unavailable { .. } => {
                Self::service_unavailable("the storage is not available at the moment", 5)
            }
            StoreError::Closed { .. } => Self::service_unavailable("the storage is closed", 5),
        }
        .because(error)
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Store(error) => error.into(),
            ReadError::Undecryptable(values) => {
                let of = values.first().map_or_else(String::new, |(key, _)| {
                    let group = match key.group() {
                        CORE_KEY_GROUP => String::new(),
                        group => format!(".{group}"),
                    };
                    format!("{}{group}", key.resource())
                });
                let message = format!("failed to read one or more {of} from the storage");
                let causes = values.into_iter().map(|(key, reason)| StatusCause {
                    reason: "UnexpectedServerResponse".into(),
                    message: undecryptable_message(key.as_str(), &reason),
                    field: format!("/{key}"),
                });
                Self::storage_read(message).causes(causes)
            }
            ReadError::NotReady { retry_after } | ReadError::Busy { retry_after } => {
                Self::too_many_requests(error.to_string(), retry_seconds(retry_after))
            }
            ReadError::TooLargeResourceVersion { requested, current } => {
                Self::future_resource_version(requested.0, current.0)
            }
            ReadError::Expired { .. } => Self::expired(LIST_TOO_OLD, String::new()).because(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drydock_storage::Revision;

    use super::*;

    #[track_caller]
    fn check(error: StoreError, code: u16, reason: &str, text: &str, retry_after: u32) {
        let error = ApiError::from(error);
        let status = error.status();
        assert_eq!((status.code, &*status.reason), (code, reason), "{text}");
        assert!(status.message.contains(text), "{}", status.message);
        let details = status.details.clone().unwrap_or_default();
        assert_eq!(details.retry_after_seconds, retry_after, "{text}");
    }

    #[test]
    fn a_write_with_an_unknown_outcome_has_no_retry_after() {
        // client-go repeats a request whose 5xx response has a `Retry-After`, which could apply the write twice.
        let unknown = StoreError::Unknown { source: None };
        check(unknown, 504, "Timeout", "it may or may not have been stored", 0);
    }

    #[test]
    fn a_read_only_store_is_full_only_if_its_disk_is() {
        for (limit, expected) in [(Some(Limit::Disk), &["StoreFull disk"][..]), (None, &[])] {
            let error = ApiError::from(StoreError::ReadOnly {
                limit,
                reason: "any words".to_owned(),
            });
            let causes = error.status().details.clone().unwrap_or_default().causes;
            let found: Vec<_> = causes
                .iter()
                .map(|one| format!("{} {}", one.reason, one.field))
                .collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn each_storage_error_has_its_code_reason_and_retry_after() {
        let busy = |wait| StoreError::Busy {
            retry_after: Duration::from_millis(wait),
        };
        check(busy(10), 429, "TooManyRequests", "busy", 1);
        check(busy(7_900), 429, "TooManyRequests", "busy", 7);
        let (found, limit) = (10, 5);
        check(
            StoreError::TooLarge { found, limit },
            413,
            "RequestEntityTooLarge",
            "limit is 5",
            0,
        );
        let (requested, current, compaction_revision) = (Revision(9), Revision(5), Revision(10));
        check(
            StoreError::Future { requested, current },
            504,
            "Timeout",
            "Too large resource version: 9, current: 5",
            1,
        );
        check(
            StoreError::Compacted {
                requested,
                compaction_revision,
            },
            410,
            "Expired",
            LIST_TOO_OLD,
            0,
        );
        let reason = || "the disk is full".to_owned();
        let read_only = StoreError::ReadOnly {
            limit: Some(Limit::Disk),
            reason: reason(),
        };
        check(read_only, 503, "ServiceUnavailable", "the disk is full", 30);
        let full = StoreError::Full {
            limit: Limit::Disk,
            reason: reason(),
        };
        check(
            full,
            503,
            "ServiceUnavailable",
            "the storage is full: the disk is full",
            30,
        );
        let closed = StoreError::Closed { reason: reason() };
        check(closed, 503, "ServiceUnavailable", "closed", 5);
        let corrupt = StoreError::Corrupt {
            key: "/a".to_owned(),
            reason: reason(),
        };
        check(corrupt, 500, "StorageReadError", "/a", 0);
        let sealed = StoreError::Sealed {
            key: "g/r/n/a".to_owned(),
            reason: "no matching prefix found".to_owned(),
        };
        check(
            sealed,
            500,
            "InternalError",
            "Internal error occurred: StorageError: corrupt object, Code: 7, Key: /g/r/n/a, ResourceVersion: 0, \
             AdditionalErrorMsg: data from the storage is not transformable revision=0: no matching prefix found",
            0,
        );
        let not_sealed = StoreError::NotSealed { reason: reason() };
        check(
            not_sealed,
            500,
            "InternalError",
            "Internal error occurred: the disk is full",
            0,
        );
    }
}
