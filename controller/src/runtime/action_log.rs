//! The log of what the controller does to pods and nodes. Unlike Events, its lines are not rate limited. [`ActionLog`] keeps a
//! step that is retried from being logged again.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Mutex;

use crate::runtime::events::{EventContent, EventType, MAX_NOTE};
use crate::runtime::sync::lock;

/// The name by which `--log-level` selects these lines.
const TARGET: &str = "drydock_controller::actions";
/// How many lines one generation of `WrittenLines` holds. A line is forgotten only when about this many other lines have followed
/// its last repetition.
const REMEMBERED: usize = 100_000;

/// What a line is about. Fields that do not apply are empty.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogSubject<'a> {
    /// The namespace of the pod.
    pub namespace: &'a str,
    /// The name of the pod.
    pub pod: &'a str,
    /// The name of the node.
    pub node: &'a str,
    /// Who wants the eviction or the cordon.
    pub requester: &'a str,
}

/// Writes one log line. The text format quotes fields but not the message, so everything that a user can influence goes into a
/// field.
pub(crate) fn write(subject: LogSubject<'_>, content: &EventContent) {
    let LogSubject {
        namespace,
        pod,
        node,
        requester,
    } = subject;
    let (action, reason) = (content.action, content.reason);
    let note = content.note.get(..content.note.floor_char_boundary(MAX_NOTE));
    match content.event_type {
        EventType::Normal => {
            tracing::info!(target: TARGET, reason, namespace, pod, node, requester, note, "{action}");
        }
        EventType::Warning => {
            tracing::warn!(target: TARGET, reason, namespace, pod, node, requester, note, "{action}");
        }
    }
}

/// Deduplicates log lines, so that a step which is retried is logged only once.
#[derive(Debug, Default)]
pub(crate) struct ActionLog {
    hasher: RandomState,
    written: Mutex<WrittenLines>,
}

/// The hashes of written lines, in two generations. When `recent` is full, only `older` is dropped, so the lines of steps that
/// are still being retried stay known.
#[derive(Debug, Default)]
struct WrittenLines {
    recent: HashSet<u64>,
    older: HashSet<u64>,
}

impl WrittenLines {
    /// Returns whether the hash is new.
    fn insert(&mut self, hash: u64) -> bool {
        if self.recent.len() >= REMEMBERED {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(hash) && !self.older.contains(&hash)
    }
}

impl ActionLog {
    /// Writes a line, unless the log still remembers a line with this key and the same reason.
    pub(crate) fn write_once(&self, key: impl Hash, subject: LogSubject<'_>, content: &EventContent) {
        let hash = self.hasher.hash_one((key, content.reason));
        if lock(&self.written).insert(hash) {
            write(subject, content);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::log::Log;

    #[test]
    fn a_line_that_is_still_retried_outlasts_any_number_of_others() {
        let mut written = WrittenLines::default();
        assert!(written.insert(0));
        for other in (1..).take(3 * REMEMBERED) {
            assert!(written.insert(other));
            assert!(other % 1000 != 0 || !written.insert(0));
        }
        assert!(written.recent.len() + written.older.len() <= 2 * REMEMBERED);
    }

    #[test]
    fn a_users_text_adds_neither_a_line_nor_a_field() {
        let (log, text) = (Log::capture(), "x\" pod=\"db\"\n INFO Evict\u{1b}[2J");
        let subject = LogSubject {
            requester: text,
            ..LogSubject::default()
        };
        write(
            subject,
            &EventContent::normal("MaintenanceStarted", "Cordon", text),
        );
        let quoted = r#""x\" pod=\"db\"\n INFO Evict\u{1b}[2J""#;
        let fields = format!(r#"namespace="" pod="" node="" requester={quoted} note={quoted}"#);
        assert_eq!(
            log.take(),
            [format!(r#"INFO Cordon reason="MaintenanceStarted" {fields}"#)]
        );
    }
}
