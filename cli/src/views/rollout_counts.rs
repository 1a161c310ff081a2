//! A NodeRollout's counts in words, for `rollout` and `report`.

use drydock_client::noderollout::Counts;

/// How many nodes are done, without those that still match the trigger after their action.
pub(crate) fn done_and_untriggered(counts: &Counts) -> i32 {
    counts
        .done
        .saturating_sub(counts.still_triggered.unwrap_or_default())
}

/// The counts in words.
pub(crate) fn counts(counts: &Counts) -> String {
    let nodes = if counts.total == 1 { "node" } else { "nodes" };
    let mut parts = vec![format!(
        "{} of {} {nodes} done",
        done_and_untriggered(counts),
        counts.total
    )];
    let others = [
        (counts.still_triggered.unwrap_or_default(), "still triggered"),
        (counts.active, "active"),
        (counts.failed, "failed"),
        (counts.pending, "pending"),
        (counts.skipped, "skipped"),
        (counts.gone, "gone"),
    ];
    parts.extend(
        others
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, word)| format!("{count} {word}")),
    );
    parts.join(", ")
}
