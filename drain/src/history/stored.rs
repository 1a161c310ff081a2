//! Reads and writes the drain history as the data of a `ConfigMap`.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::limits::MAX_BYTES;
use super::record::History;

/// The name of the `ConfigMap`, in Drydock's namespace.
pub const CONFIG_MAP: &str = "drydock-history";
/// The name of the Lease that elects the controller replica that writes the history.
pub const LEASE: &str = "drydock-recorder";
/// How often the history is written while nothing happens.
pub const HEARTBEAT: SignedDuration = SignedDuration::from_mins(1);

/// The annotation of the [`LEASE`] with a [`Watermark`] as JSON.
pub const WATERMARK_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/recorded";

/// Up to when the stored history is complete. This is kept on the Lease, which is renewed anyway, because rewriting the history
/// as often would be expensive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Watermark {
    /// The resource version of the `ConfigMap`.
    pub resource_version: String,
    /// At that resource version, the `ConfigMap` has everything that was recorded up to this time.
    pub until: Timestamp,
}

const VERSION: u64 = 1;
const VERSION_KEY: &str = "version";
const HISTORY_KEY: &str = "history.json";

/// Why no history can be read from the `ConfigMap`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableHistory {
    /// The `ConfigMap` has neither a history nor a format version, as before the controller's first write.
    #[error("it is empty")]
    Empty,
    /// A later release has written the history, so it must not be overwritten.
    #[error("it has format {0}, and this release knows format {VERSION}")]
    NewerVersion(u64),
    /// The data is invalid, presumably because somebody has edited the `ConfigMap`.
    #[error("it is corrupted: {0}")]
    Corrupted(String),
}

impl History {
    /// Reads the data of the `ConfigMap`.
    pub fn from_data(data: Option<&BTreeMap<String, String>>) -> Result<Self, UnreadableHistory> {
        let field = |key| data.and_then(|data| data.get(key));
        let version = field(VERSION_KEY).map(|text| text.trim().parse::<u64>());
        match (version, field(HISTORY_KEY)) {
            (None, None) => Err(UnreadableHistory::Empty),
            (Some(Ok(later)), _) if later > VERSION => Err(UnreadableHistory::NewerVersion(later)),
            (Some(Ok(VERSION)), Some(text)) => serde_json::from_str(text).map_err(|error| {
                let (line, column) = (error.line(), error.column());
                UnreadableHistory::Corrupted(format!(
                    "{HISTORY_KEY} is invalid at line {line}, column {column}"
                ))
            }),
            (Some(Ok(VERSION)), None) => {
                Err(UnreadableHistory::Corrupted(format!("{HISTORY_KEY} is missing")))
            }
            _ => Err(UnreadableHistory::Corrupted(format!(
                "its {VERSION_KEY} is missing or invalid"
            ))),
        }
    }

    /// Removes the entries that exceed the limits of age and size, and returns the data of the `ConfigMap`.
    pub fn compact(&mut self, now: Timestamp) -> BTreeMap<String, String> {
        let text = self.trim_to_limits(MAX_BYTES - HISTORY_KEY.len() - VERSION_KEY.len() - 1, now);
        [(VERSION_KEY, VERSION.to_string()), (HISTORY_KEY, text)]
            .map(|(key, value)| (key.to_owned(), value))
            .into()
    }
}
