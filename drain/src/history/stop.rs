//! The record of a *drainer*, such as `kubectl drain`, that gave up after the *bridge*, our eviction webhook, had delayed its
//! evictions.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::text::times;

/// Records that a drainer has stopped, or may have, after the bridge delayed its evictions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainerStop {
    /// When the drainer made its first eviction attempt. If no attempt was recorded, when the oldest EvictionRequest that delayed
    /// the drainer was created.
    pub since: Timestamp,
    /// How many seconds after `since` the drainer stopped, or was presumed to have stopped.
    pub seconds: u64,
    /// For how many seconds the bridge delayed the evictions. Set only if the stop is presumed, not observed: pods were still
    /// terminating after a time at which many drainers time out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_seconds: Option<u64>,
}

impl DrainerStop {
    /// The reason of the Event that reports the stop.
    pub const fn reason(&self) -> &'static str {
        match self.held_seconds {
            None => "DrainerStopped",
            Some(_) => "DrainDelayed",
        }
    }

    /// What has happened, and what the user can do. `is_drained` says that the node has been emptied since.
    pub fn message(&self, node: &str, drainer: &str, is_drained: bool) -> String {
        let after = times::seconds(self.seconds);
        let state = if is_drained {
            "The node has been drained since."
        } else {
            "If the drain was interrupted, drain again or uncordon the node."
        };
        match self.held_seconds.map(times::seconds) {
            None => format!(
                "The drain of {node} by {drainer} stopped after about {after}, while the eviction bridge was delaying \
                 its evictions. {state} If that program reached its time limit, raise the limit, or set the chart value \
                 bridge.deadline to that limit."
            ),
            Some(delayed) => format!(
                "The drain of {node} by {drainer} was not done after {after}, because the eviction bridge delayed its \
                 evictions for {delayed}. Many programs give up on a drain after that long. If this program has a time \
                 limit, set the chart value bridge.deadline to that limit."
            ),
        }
    }
}
