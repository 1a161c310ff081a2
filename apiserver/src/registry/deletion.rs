//! Decides the effect of a delete on an object: remove it, set its deletion timestamp, or change nothing.

use drydock_proto::kinds::CollectionFinalizers;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::metadata::{generation, is_terminating, metadata_mut, strings, time_text};
use crate::request::options::{DeleteOptions, Propagation};

/// The effect of a delete on an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Deletion {
    /// The object is removed: no finalizer blocks the removal, and no grace period is left.
    Remove,
    /// The object stays, with a deletion timestamp. Holds the updated object to store.
    SetTimestamp(Value),
    /// The object has its deletion timestamp already, and nothing changes.
    Unchanged,
}

/// Decides what a delete does.
///
/// `gc_finalizers` has the names of the garbage collector's finalizers for orphaning and foreground deletion. `is_obsolete` tells
/// whether a finalizer no longer blocks the removal. `grace` is the grace period in seconds, or `None` for kinds without graceful
/// deletion.
pub fn decide(
    object: &Value,
    options: &DeleteOptions,
    gc_finalizers: &CollectionFinalizers,
    is_obsolete: impl Fn(&str) -> bool,
    grace: Option<i64>,
    now: Timestamp,
) -> Deletion {
    let finalizers_after =
        |object: &Value, options: &DeleteOptions| finalizers_after(object, options, gc_finalizers);
    let pending = is_terminating(object)
        .then(|| grace_period(object))
        .filter(|pending| *pending > 0);
    match (grace, pending) {
        (Some(_), Some(pending)) => {
            return shorten_grace_period(object, options, pending, &finalizers_after(object, options));
        }
        (Some(period), None) if period > 0 && !is_terminating(object) => {
            let mut updated = object.clone();
            set_deletion_timestamp(
                &mut updated,
                now.saturating_add(SignedDuration::from_secs(period))
                    .unwrap_or(now),
                period,
            );
            let finalizers = finalizers_after(object, options);
            if !finalizers.is_empty() {
                metadata_mut(&mut updated).insert("finalizers".to_owned(), json!(finalizers));
            }
            return Deletion::SetTimestamp(updated);
        }
        _ => {}
    }
    let before = strings(object, "finalizers");
    let finalizers = finalizers_after(object, options);
    if finalizers.iter().all(|finalizer| is_obsolete(finalizer)) {
        return Deletion::Remove;
    }
    if is_terminating(object) && finalizers == before {
        return Deletion::Unchanged;
    }
    let mut updated = object.clone();
    if !is_terminating(object) {
        set_deletion_timestamp(&mut updated, now, 0);
    }
    metadata_mut(&mut updated).insert("finalizers".to_owned(), json!(finalizers));
    Deletion::SetTimestamp(updated)
}

/// The object's finalizers, with those of the garbage collector added or removed according to the delete's propagation policy.
fn finalizers_after(
    object: &Value,
    options: &DeleteOptions,
    gc_finalizers: &CollectionFinalizers,
) -> Vec<String> {
    let CollectionFinalizers { orphan, foreground } = *gc_finalizers;
    let mut finalizers = strings(object, "finalizers");
    let wanted = match options.propagation {
        None => return finalizers,
        Some(Propagation::Background) => "",
        Some(Propagation::Foreground) => foreground,
        Some(Propagation::Orphan) => orphan,
    };
    finalizers.retain(|finalizer| finalizer == wanted || (finalizer != orphan && finalizer != foreground));
    if !wanted.is_empty() && !finalizers.iter().any(|finalizer| finalizer == wanted) {
        finalizers.push(wanted.to_owned());
    }
    finalizers
}

/// Sets the deletion timestamp (the end of the grace period) and the grace period. Increments the generation, if there is one.
fn set_deletion_timestamp(object: &mut Value, deletion_time: Timestamp, grace: i64) {
    let next = generation(object).saturating_add(1);
    let metadata = metadata_mut(object);
    metadata.insert("deletionTimestamp".to_owned(), json!(time_text(deletion_time)));
    metadata.insert("deletionGracePeriodSeconds".to_owned(), json!(grace));
    if next > 1 {
        metadata.insert("generation".to_owned(), json!(next));
    }
}

/// Handles a delete of an object that is already in its grace period of `pending` seconds. The period can only be shortened.
fn shorten_grace_period(
    object: &Value,
    options: &DeleteOptions,
    pending: i64,
    finalizers: &[String],
) -> Deletion {
    let requested = options
        .grace_period_seconds
        .map(|period| if period < 0 { 1 } else { period });
    let Some(period) = requested.filter(|period| *period < pending) else {
        return Deletion::Unchanged;
    };
    if period == 0 && finalizers.is_empty() {
        return Deletion::Remove;
    }
    let mut updated = object.clone();
    let deletion_time = object
        .pointer("/metadata/deletionTimestamp")
        .and_then(Value::as_str)
        .and_then(|text| text.parse::<Timestamp>().ok());
    let sooner =
        deletion_time.and_then(|at| at.checked_sub(SignedDuration::from_secs(pending - period)).ok());
    let metadata = metadata_mut(&mut updated);
    if let Some(sooner) = sooner {
        metadata.insert("deletionTimestamp".to_owned(), json!(time_text(sooner)));
    }
    metadata.insert("deletionGracePeriodSeconds".to_owned(), json!(period));
    if !finalizers.is_empty() {
        metadata.insert("finalizers".to_owned(), json!(finalizers));
    }
    Deletion::SetTimestamp(updated)
}

/// `deletionGracePeriodSeconds`; 0 when absent.
fn grace_period(object: &Value) -> i64 {
    object
        .pointer("/metadata/deletionGracePeriodSeconds")
        .and_then(Value::as_i64)
        .unwrap_or(0)
}

/// Whether an update completes a deletion: the object is being deleted, no grace period is left, and no finalizer blocks the
/// removal.
pub fn is_complete(new: &Value, is_obsolete: impl Fn(&str) -> bool) -> bool {
    is_terminating(new)
        && grace_period(new) == 0
        && strings(new, "finalizers")
            .iter()
            .all(|finalizer| is_obsolete(finalizer))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `decide` at the Unix epoch, with no finalizer counting as obsolete.
    fn plain(object: &Value, options: &DeleteOptions, grace: Option<i64>) -> Deletion {
        let gc_finalizers = CollectionFinalizers::STORED;
        decide(
            object,
            options,
            &gc_finalizers,
            |_| false,
            grace,
            Timestamp::UNIX_EPOCH,
        )
    }

    fn check(finalizers: &[&str], terminating: bool, propagation: Option<Propagation>) -> Deletion {
        let mut object = json!({"metadata": {"name": "a", "generation": 2, "finalizers": finalizers}});
        if terminating {
            metadata_mut(&mut object).insert("deletionTimestamp".into(), json!("2026-01-01T00:00:00Z"));
        }
        let options = DeleteOptions {
            propagation,
            ..DeleteOptions::default()
        };
        plain(&object, &options, None)
    }

    fn kept(deletion: Deletion) -> Vec<String> {
        match deletion {
            Deletion::SetTimestamp(object) => strings(&object, "finalizers"),
            other => panic!("not marked: {other:?}"),
        }
    }

    #[test]
    fn an_object_without_finalizers_is_removed() {
        assert_eq!(check(&[], false, None), Deletion::Remove);
        assert_eq!(
            check(
                &["orphan", "foregroundDeletion"],
                false,
                Some(Propagation::Background)
            ),
            Deletion::Remove
        );
        assert_eq!(
            check(&["foregroundDeletion"], true, Some(Propagation::Background)),
            Deletion::Remove
        );
    }

    #[test]
    fn the_propagation_policy_decides_the_finalizers_of_garbage_collection() {
        assert_eq!(kept(check(&[], false, Some(Propagation::Orphan))), ["orphan"]);
        assert_eq!(
            kept(check(&["orphan"], false, Some(Propagation::Foreground))),
            ["foregroundDeletion"]
        );
        assert_eq!(kept(check(&["a/b"], false, None)), ["a/b"]);
        assert_eq!(
            kept(check(&["a/b"], true, Some(Propagation::Orphan))),
            ["a/b", "orphan"]
        );
    }

    /// Deletes an object twice, with the grace periods `first` and `second`. `expected` is the object's resulting deletion
    /// timestamp and grace period, or `None` if the object is removed.
    #[track_caller]
    fn check_grace(first: i64, second: Option<i64>, finalizers: &[&str], expected: Option<(&str, i64)>) {
        let object = json!({"metadata": {"name": "a", "generation": 1, "finalizers": finalizers}});
        let Deletion::SetTimestamp(updated) = plain(&object, &DeleteOptions::default(), Some(first)) else {
            panic!("not marked")
        };
        assert_eq!(updated["metadata"]["generation"], json!(2));
        assert!(!is_complete(&updated, |_| false) || first == 0);
        let options = DeleteOptions {
            grace_period_seconds: second,
            ..DeleteOptions::default()
        };
        let after = match plain(&updated, &options, Some(first)) {
            Deletion::Remove => None,
            Deletion::Unchanged => Some(updated),
            Deletion::SetTimestamp(updated) => Some(updated),
        };
        let found = after.map(|object| {
            let metadata = &object["metadata"];
            (
                metadata["deletionTimestamp"].as_str().unwrap().to_owned(),
                metadata["deletionGracePeriodSeconds"].as_i64().unwrap(),
            )
        });
        assert_eq!(
            found,
            expected.map(|(at, grace)| (at.to_owned(), grace)),
            "{first} {second:?}"
        );
    }

    #[test]
    fn a_grace_period_can_only_be_shortened() {
        check_grace(30, None, &[], Some(("1970-01-01T00:00:30Z", 30)));
        check_grace(30, Some(40), &[], Some(("1970-01-01T00:00:30Z", 30)));
        check_grace(30, Some(5), &[], Some(("1970-01-01T00:00:05Z", 5)));
        check_grace(30, Some(-1), &[], Some(("1970-01-01T00:00:01Z", 1)));
        check_grace(30, Some(0), &[], None);
    }

    #[test]
    fn finalizers_keep_an_object_after_its_grace_period() {
        check_grace(30, Some(0), &["a/b"], Some(("1970-01-01T00:00:00Z", 0)));
        check_grace(0, Some(0), &["a/b"], Some(("1970-01-01T00:00:00Z", 0)));
        let object = json!({"metadata": {"name": "a"}});
        assert_eq!(
            plain(&object, &DeleteOptions::default(), Some(0)),
            Deletion::Remove
        );
    }

    #[test]
    fn the_deletion_timestamp_is_set_once() {
        let Deletion::SetTimestamp(updated) = check(&["a/b"], false, None) else {
            panic!("not marked")
        };
        assert_eq!(updated["metadata"]["generation"], json!(3));
        assert_eq!(
            updated["metadata"]["deletionTimestamp"],
            json!("1970-01-01T00:00:00Z")
        );
        assert_eq!(check(&["a/b"], true, None), Deletion::Unchanged);
    }
}
