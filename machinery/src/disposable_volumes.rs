//! The entries of a drain's `disposableVolumes`: `VOLUME` or `NAMESPACE/VOLUME`, in which `*` matches any text.

use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::wildcard::{self, ANY};

/// The most entries that a list may have. Each volume of a drained pod is compared with all of them.
pub const MAX_ENTRIES: usize = 256;
/// The limit of Kubernetes for the names of namespaces and volumes.
const MAX_PART_BYTES: usize = 63;

fn patterns(entry: &str) -> (&str, &str) {
    entry.split_once('/').unwrap_or((ANY, entry))
}

/// Whether an entry matches this volume of a pod in this namespace.
pub fn lists(entries: &[String], namespace: &str, volume: &str) -> bool {
    let mut all = entries.iter().map(|entry| patterns(entry));
    all.any(|patterns| wildcard::matches(patterns.1, volume) && wildcard::matches(patterns.0, namespace))
}

/// Validates a list that is at `path`.
pub fn validate(entries: &[String], path: &FieldPath) -> ErrorList {
    if entries.len() > MAX_ENTRIES {
        return FieldError::too_many(path, entries.len(), MAX_ENTRIES).into();
    }
    let is_valid = |part: &str| {
        let is_allowed = |one: u8| one.is_ascii_lowercase() || one.is_ascii_digit() || b"*-".contains(&one);
        (1..=MAX_PART_BYTES).contains(&part.len()) && part.bytes().all(is_allowed)
    };
    let mut errors = ErrorList::new();
    for (index, entry) in entries.iter().enumerate() {
        let (namespace, volume) = patterns(entry);
        if !(is_valid(namespace) && is_valid(volume)) {
            let detail = "must be VOLUME or NAMESPACE/VOLUME, such as app-tmp or argocd/*, with 1 to 63 lower-case letters, digits, \
                          '-' or '*' in each part";
            errors.push(FieldError::invalid(&path.index(index), entry.as_str(), detail));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_matches_whole_names_in_its_namespace_or_in_all() {
        let entries = ["app-tmp", "*-cache", "argocd/*", "team-*/scratch"].map(str::to_owned);
        for (namespace, volume, expected) in [
            ("shop", "app-tmp", true),
            ("shop", "app-tmp2", false),
            ("shop", "nginx-cache", true),
            ("shop", "cache", false),
            ("argocd", "data", true),
            ("argocd2", "data", false),
            ("shop", "argocd", false),
            ("team-a", "scratch", true),
            ("shop", "scratch", false),
        ] {
            assert_eq!(
                lists(&entries, namespace, volume),
                expected,
                "{namespace}/{volume}"
            );
        }
    }

    #[test]
    fn malformed_entries_and_long_lists_are_rejected() {
        let is_valid = |entries: &[String]| validate(entries, &FieldPath::new("list")).is_empty();
        let longest = "a".repeat(MAX_PART_BYTES);
        for valid in ["*", "*/*", "tmp", &format!("{longest}/{longest}")] {
            assert!(is_valid(&vec![valid.to_owned(); MAX_ENTRIES]), "{valid}");
        }
        for invalid in [
            "",
            "/",
            "a/",
            "/a",
            "a/b/c",
            "Tmp",
            "a,b",
            " a",
            "a.b",
            "a?",
            &format!("{longest}a"),
        ] {
            assert!(!is_valid(&[invalid.to_owned()]), "{invalid}");
        }
        assert!(!is_valid(&vec!["tmp".to_owned(); MAX_ENTRIES + 1]));
    }
}
