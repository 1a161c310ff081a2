//! What a NodeRollout with a trigger remembers about a node. It is stored in an annotation of the Node, so the status stays
//! small.
//!
//! The *trigger* (`spec.trigger`) is a condition that says when a node needs the rollout's *action*, such as a reboot.

use drydock_client::noderollout::TRIGGER_ANNOTATION_PREFIX;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// How long a node must wait after its first action before it gets another. The backoff doubles with each further action, up to
/// [`MAX_BACKOFF`].
const FIRST_BACKOFF: SignedDuration = SignedDuration::from_mins(5);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_hours(4);
/// A node that has had no action for so long starts again at [`FIRST_BACKOFF`]. So a daily reboot never builds up a backoff.
const BACKOFF_RESET: SignedDuration = SignedDuration::from_hours(12);

/// The content of the annotation, stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TriggerRecord {
    /// Since when the trigger has been true; `None` while it is false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// When the rollout was last done with the node. Cleared after [`BACKOFF_RESET`].
    #[serde(skip_serializing_if = "Option::is_none")]
    done: Option<Time>,
    /// How many actions the node has had in a row, each less than [`BACKOFF_RESET`] after the previous one.
    #[serde(skip_serializing_if = "Option::is_none")]
    actions: Option<u32>,
}

impl TriggerRecord {
    /// The node's record for the rollout with this UID. An annotation that cannot be parsed counts as absent.
    pub fn of(node: &Node, rollout: &str) -> Self {
        let parsed = text(node, rollout).and_then(|text| serde_json::from_str(text).ok());
        parsed.unwrap_or_default()
    }

    /// Whether the record has [`Self::since`]. This searches the text instead of parsing the JSON, because each reconcile of the
    /// rollout calls it for every node.
    pub fn is_triggered(node: &Node, rollout: &str) -> bool {
        text(node, rollout).is_some_and(|text| text.contains("\"since\""))
    }

    /// Whether the record shows a recent action. Like `is_triggered`, this avoids parsing the JSON.
    pub fn has_action(node: &Node, rollout: &str) -> bool {
        text(node, rollout).is_some_and(|text| text.contains("\"done\""))
    }

    /// The record after an evaluation of the trigger. `is_true` is `None` if the evaluation failed, which leaves `since`
    /// unchanged.
    #[must_use]
    pub fn observed(&self, is_true: Option<bool>, now: &Time) -> Self {
        let since = match is_true {
            Some(true) => Some(self.since.as_ref().unwrap_or(now).clone()),
            Some(false) => None,
            None => self.since.clone(),
        };
        let is_recent = |done: &Time| crate::text::times::is_recent(done.0, now.0, BACKOFF_RESET);
        let done = self.done.clone().filter(is_recent);
        let actions = self.actions.filter(|_| done.is_some());
        Self { since, done, actions }
    }

    /// Records that the rollout is done with the node.
    pub fn finish(&mut self, now: &Time) {
        self.done = Some(now.clone());
        self.actions = Some(self.actions.unwrap_or_default().saturating_add(1));
    }

    /// When the backoff after the last action ends.
    pub fn backoff_end(&self) -> Option<Timestamp> {
        let factor = 2_i32.saturating_pow(self.actions?.saturating_sub(1));
        let backoff = FIRST_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF);
        self.done.as_ref()?.0.checked_add(backoff).ok()
    }

    /// The value of the annotation; `None` if there is nothing to remember.
    pub fn to_annotation(&self) -> Option<String> {
        (*self != Self::default()).then(|| serde_json::to_string(self).unwrap_or_default())
    }
}

/// The values of the node's trigger annotations, each with the UID of its rollout.
pub(super) fn annotations(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    let all = node.metadata.annotations.iter().flatten();
    all.filter_map(|(key, value)| Some((key.strip_prefix(TRIGGER_ANNOTATION_PREFIX)?, value.as_str())))
}

fn text<'a>(node: &'a Node, rollout: &str) -> Option<&'a str> {
    annotations(node).find_map(|(uid, text)| (uid == rollout).then_some(text))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn minute(minute: i64) -> Time {
        Time(Timestamp::from_second(minute * 60).unwrap())
    }

    #[test]
    fn the_stored_form_is_read_and_written() {
        let stored = r#"{"since":"1970-01-01T00:02:00Z","done":"1970-01-01T00:01:00Z","actions":2}"#;
        let annotations = json!({"trigger.noderollout.coordination.k8s.io/r": stored});
        let node: Node = from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
        let record = TriggerRecord::of(&node, "r");
        assert_eq!(
            (&record.since, record.backoff_end()),
            (&Some(minute(2)), Some(minute(11).0))
        );
        assert_eq!(record.to_annotation().as_deref(), Some(stored));
        assert!(TriggerRecord::is_triggered(&node, "r") && !TriggerRecord::is_triggered(&node, "other"));
    }

    #[test]
    fn the_backoff_doubles_up_to_four_hours_and_is_forgotten_after_twelve() {
        let mut record = TriggerRecord::default();
        for minutes in [5, 10, 20, 40, 80, 160].into_iter().chain([240; 40]) {
            record.finish(&minute(0));
            assert_eq!(record.backoff_end(), Some(minute(minutes).0));
        }
        assert_eq!(record.observed(Some(false), &minute(719)), record);
        assert_eq!(record.observed(Some(false), &minute(720)).to_annotation(), None);
    }
}
