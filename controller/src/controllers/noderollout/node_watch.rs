//! Finds out whether the node cache is current. If so, a rollout can start its next node without listing all nodes first.
//!
//! A watch delivers changes in order. So once the cache shows one of the controller's own writes, it has every earlier change
//! too. Most nodes start right after the write that annotates the previous node as done, and that write serves as the proof.

use jiff::{SignedDuration, Timestamp};

/// A write that was sent longer ago than this no longer proves that the cache is current.
const MAX_AGE: SignedDuration = SignedDuration::from_secs(1);

/// The recent writes that annotated a node as done.
#[derive(Debug, Default)]
pub(super) struct DoneWrites(Vec<DoneWrite>);

#[derive(Debug)]
struct DoneWrite {
    node: String,
    /// The resource version that the write replaced. That version came from the cache, and was the write's precondition. So once
    /// the cache has another version of the node, the cache shows the write.
    replaced: Option<String>,
    sent: Timestamp,
}

impl DoneWrites {
    /// Records a successful write. `sent` must not be later than the time at which the write was sent.
    pub(super) fn add(&mut self, node: String, replaced: Option<String>, sent: Timestamp) {
        self.0.push(DoneWrite { node, replaced, sent });
    }

    /// Whether the cache shows one of the recent writes, which proves it current. `version` gives the resource version of a
    /// cached node.
    pub(super) fn prove_current(&mut self, now: Timestamp, version: impl Fn(&str) -> Option<String>) -> bool {
        self.0.retain(|write| now.duration_since(write.sent) <= MAX_AGE);
        let is_shown =
            |write: &DoneWrite| version(&write.node).is_some_and(|cached| Some(cached) != write.replaced);
        self.0.iter().any(is_shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_write_that_the_cache_shows_is_a_proof() {
        for (millisecond, cached, expected) in [
            (300, Some("8"), true),
            (300, Some("7"), false),
            (300, None, false),
            (1001, Some("8"), false),
        ] {
            let mut writes = DoneWrites::default();
            writes.add("n1".to_owned(), Some("7".to_owned()), Timestamp::UNIX_EPOCH);
            let now = Timestamp::from_millisecond(millisecond).unwrap();
            assert_eq!(writes.prove_current(now, |_| cached.map(str::to_owned)), expected);
        }
    }
}
