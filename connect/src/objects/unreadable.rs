//! Objects that cannot be decoded even after a repair. Such an object is unknown, not absent, so a placeholder stands in for it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Mutex;

use kube::api::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::repair::{FREE_MAPS, decode, decode_with};
use super::size::EXCEEDS;
use super::tokens::{member, parts};

/// The `resourceVersion` of a placeholder. Nobody can forge it, and a write with it as a precondition fails.
const PLACEHOLDER_VERSION: &str = "unreadable";
/// No placeholder is safe for these kinds: an empty one would release nodes, or skip a webhook. So their lists fail.
const WITHOUT_PLACEHOLDER: [&str; 4] = [
    "NodeMaintenance",
    "NodeRollout",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
];
/// How many levels deep `with_field` looks.
const MAX_FIELD_DEPTH: usize = 12;
/// How many objects `is_new` remembers.
const MAX_REPORTED: usize = 4096;

/// Whether this is the metadata of a placeholder for an object that cannot be decoded.
pub fn is_placeholder(metadata: &ObjectMeta) -> bool {
    metadata.resource_version.as_deref() == Some(PLACEHOLDER_VERSION)
}

/// Which object cannot be decoded, and why. It has none of the object's content, and so may be logged.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unreadable {
    /// The object's kind.
    pub kind: String,
    /// Its namespace; empty if it has none.
    pub namespace: String,
    pub name: String,
    /// What is wrong with it.
    pub cause: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = format!("{}/{}", self.namespace, self.name);
        let object = format!("{} {}", self.kind, name.trim_matches('/'));
        write!(f, "{} cannot be decoded: {}", object.trim_end(), self.cause)
    }
}

impl std::error::Error for Unreadable {}

impl From<Unreadable> for kube::Error {
    fn from(unreadable: Unreadable) -> Self {
        Self::SerdeError(serde::de::Error::custom(unreadable))
    }
}

impl Unreadable {
    /// Describes the object with this JSON, whose decoding has failed with `error`.
    pub fn new(kind: &str, json: &str, error: &serde_json::Error) -> Self {
        let metadata = Members(json).below("metadata");
        Self {
            kind: kind.to_owned(),
            namespace: metadata.get("namespace").unwrap_or_default(),
            name: metadata.get("name").unwrap_or_default(),
            cause: cause(error),
        }
    }

    /// Adds the path of the faulty field to the cause. `parse` decodes an object of this kind.
    ///
    /// The position in an error refers to a repaired or trimmed text. So this looks for the member that fails in the same way when
    /// it is alone in the object, and then for such a member of that one.
    #[must_use]
    pub fn with_field(mut self, json: &str, parse: impl Fn(&str) -> serde_json::Result<()>) -> Self {
        let (mut path, mut before, mut after, mut value) =
            (String::new(), String::new(), String::new(), json.trim_start());
        for _ in 0..MAX_FIELD_DEPTH {
            let parts: Vec<_> = parts(value).collect();
            let members: Vec<(Option<&str>, &str)> = if value.starts_with('[') {
                parts.into_iter().map(|item| (None, item)).collect()
            } else {
                let pairs = parts.as_chunks().0.iter();
                pairs
                    .map(|[key, member]| (Some(key.trim_matches('"')), *member))
                    .collect()
            };
            let is_field = |key: &str| {
                key != "apiVersion" && key.len() < 64 && key.bytes().all(|byte| byte.is_ascii_alphanumeric())
            };
            let found = members
                .into_iter()
                .filter(|(key, _)| key.is_none_or(is_field))
                .find_map(|(key, member)| {
                    let (before, after) = match key {
                        Some(key) => (format!("{before}{{\"{key}\":"), format!("}}{after}")),
                        None => (format!("{before}["), format!("]{after}")),
                    };
                    let error = decode_with(&format!("{before}{member}{after}"), &parse).err()?;
                    (cause(&error) == self.cause).then_some((key, before, after, member))
                });
            // A field that is missing is missing beside any member.
            let Some(found) = found.filter(|_| !self.cause.starts_with("missing field")) else {
                break;
            };
            let key;
            (key, before, after, value) = found;
            path.extend(key.map_or(["[", "]"], |key| [".", key]));
            if key.is_some_and(|key| FREE_MAPS.contains(&key)) {
                break;
            }
        }
        if let Some(path) = path.strip_prefix('.') {
            self.cause = format!("{path}: {}", self.cause);
        }
        self
    }

    /// Whether this process has not asked about this object and cause before. Lists are repeated, and a report should not be.
    pub fn is_new(&self) -> bool {
        static REPORTED: Mutex<BTreeSet<Unreadable>> = Mutex::new(BTreeSet::new());
        let mut reported = crate::lock(&REPORTED);
        if reported.len() > MAX_REPORTED {
            reported.clear();
        }
        reported.insert(self.clone())
    }

    /// The JSON of a placeholder for this object, whose own JSON is `json`. `None` if it has no name, or its kind allows none.
    ///
    /// A placeholder has what is readable of the object's metadata, and of a pod's node and phase. So a pod stays on its node, and
    /// a node is not ready. A PDB or a hook selects all pods of its namespace.
    pub fn placeholder(&self, json: &str) -> Option<String> {
        if self.name.is_empty() || WITHOUT_PLACEHOLDER.contains(&self.kind.as_str()) {
            return None;
        }
        let object = Members(json);
        let metadata = object.below("metadata");
        let metadata = ObjectMeta {
            name: metadata.get("name"),
            namespace: metadata.get("namespace"),
            uid: metadata.get("uid"),
            resource_version: Some(PLACEHOLDER_VERSION.to_owned()),
            labels: metadata.get("labels"),
            annotations: metadata.get("annotations"),
            owner_references: metadata.get("ownerReferences"),
            creation_timestamp: metadata.get("creationTimestamp"),
            deletion_timestamp: metadata.get("deletionTimestamp"),
            ..ObjectMeta::default()
        };
        let text = |parent, key| object.below(parent).get::<String>(key);
        let mut placeholder = match self.kind.as_str() {
            "Pod" => json!({
                "spec": text("spec", "nodeName").map_or(json!({}), |node| json!({"nodeName": node})),
                "status": {"phase": text("status", "phase").unwrap_or_else(|| "Unknown".to_owned())},
            }),
            "PodDisruptionBudget" => json!({"spec": {"selector": {}, "maxUnavailable": 0}}),
            "EvictionHook" => json!({"spec": {"podSelector": {}, "onFailure": "Retry"}}),
            _ => json!({}),
        };
        placeholder
            .as_object_mut()?
            .insert("metadata".to_owned(), json!(metadata));
        Some(placeholder.to_string())
    }
}

/// The part of an error's message that cannot quote the object.
fn cause(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let has_expectation = ["invalid type: ", "invalid value: ", "invalid length "];
    let is_plain = ["missing field `", EXCEEDS]
        .iter()
        .any(|start| message.starts_with(start));
    let safe = if error.is_syntax() || error.is_eof() || is_plain {
        message
    } else if has_expectation.iter().any(|start| message.starts_with(start))
        && let Some((_, expected)) = message.rsplit_once(", expected ")
    {
        format!("a value is not of the expected type, {expected}")
    } else {
        "a value is invalid".to_owned()
    };
    // The position refers to a text that the reader never sees.
    safe.split(" at line ").next().unwrap_or_default().to_owned()
}

/// A JSON map whose members are decoded one by one. Any other text has no members.
#[derive(Clone, Copy)]
pub(super) struct Members<'a>(pub(super) &'a str);

impl Members<'_> {
    pub(super) fn get<T: DeserializeOwned>(self, key: &str) -> Option<T> {
        decode(member(self.0, key)?).ok()
    }

    fn below(self, key: &str) -> Self {
        Self(member(self.0, key).unwrap_or_default())
    }
}
