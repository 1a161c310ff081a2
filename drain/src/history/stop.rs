//! A drain that the eviction bridge has held for too long.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::times;

/// A drainer has stopped, or may have, because the bridge held its pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stop {
    /// Its first attempt.
    pub since: Timestamp,
    /// How long after that.
    pub seconds: u64,
    /// If it is only presumed: for how long pods were held, which were still terminating after `seconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_seconds: Option<u64>,
}

impl Stop {
    /// The reason of its Event.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self.held_seconds {
            None => "DrainerStopped",
            Some(_) => "DrainDelayed",
        }
    }

    /// What has happened, and what helps. `is_drained` says that the node has been emptied since.
    #[must_use]
    pub fn message(&self, node: &str, drainer: &str, is_drained: bool) -> String {
        let after = times::seconds(self.seconds);
        let state = if is_drained {
            "The node has been drained since."
        } else {
            "If it was interrupted, drain again or uncordon."
        };
        match self.held_seconds.map(times::seconds) {
            None => format!(
                "The drain of {node} by {drainer} stopped after about {after}, while the eviction bridge held its pods. \
                 {state} If the drainer reached a time limit, raise that, or set bridge.deadline to it."
            ),
            Some(held) => format!(
                "The drain of {node} by {drainer} was not done after {after}, since the eviction bridge held its pods for \
                 {held}. Many drainers give up then. If this one has a time limit, set bridge.deadline to it."
            ),
        }
    }
}
