//! Builds the message about a failed eviction, for the status of an EvictionRequest. The message goes into the entry of the
//! interceptor that called the eviction API. Pure functions.

use drydock_drain::phrases;

/// What follows the cause, before the number of failed attempts.
const SUFFIX: &str = ", number of retries: ";
/// What precedes the names of the PDBs in the cause.
const BUDGETS: &str = "blocked by PodDisruptionBudget ";
/// What separates the names of PDBs.
const SEPARATOR: &str = ", ";

/// The full message for a cause. The cause is shortened so that the message fits into `max_bytes`.
pub(crate) fn message(cause: &str, retries: i32, max_bytes: usize) -> String {
    let suffix = format!("{SUFFIX}{retries}.");
    let end = cause.floor_char_boundary(max_bytes.saturating_sub(phrases::rejection(&suffix).len()));
    let cause = cause.get(..end).unwrap_or_default();
    phrases::rejection(&format!("{cause}{suffix}"))
}

/// The cause to report when these PDBs have rejected an eviction.
pub(crate) fn budgets(names: &[&str]) -> String {
    format!("{BUDGETS}{}", names.join(SEPARATOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_names_budgets_and_counts_attempts() {
        assert_eq!(
            message(&budgets(&["db", "other"]), 12, 1000),
            "Could not evict the pod: blocked by PodDisruptionBudget db, other, number of retries: 12."
        );
    }

    #[test]
    fn message_is_cut_to_its_limit_at_the_cause() {
        let message = message(&"ö".repeat(600), 3, 500);
        assert!((499..=500).contains(&message.len()), "{}", message.len());
        assert!(message.ends_with("ö, number of retries: 3."), "{message}");
    }
}
