//! An object in the cache: its payload as stored, and the attributes needed to find and filter it without parsing.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, LazyLock};

use drydock_storage::{Entry, Key, Revision, Value};

use super::labels::Labels;
use super::tree::Item;

/// What is read from a stored object once, when it enters the cache.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SelectableAttributes {
    /// `metadata.labels`.
    pub labels: Labels,
    /// The fields a field selector may name, apart from `metadata.name` and `metadata.namespace`.
    pub fields: Vec<(String, String)>,
}

/// Reads the labels and selectable fields of a stored object. The registry supplies one such function for each kind.
pub type Extract = dyn Fn(&Key, &Value) -> SelectableAttributes + Send + Sync;

/// Whether an index key is made from a label or from a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum IndexKeyKind {
    /// A label of the object.
    Label,
    /// A field of the object that field selectors may name.
    Field,
}

/// The hash of the name and value of a label or field, as a key of the index. The index only finds candidates, which are then
/// matched against the selectors, so a hash collision changes no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct IndexKey(u64);

impl IndexKey {
    /// The only index key of an object that has too many labels to index. `IndexKey::new` never returns this value.
    pub(crate) const ANY: Self = Self(0);

    /// The index key of a label or field with this name and value.
    pub(crate) fn new(kind: IndexKeyKind, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(HASHER.hash_one((kind, name.as_ref(), value.as_ref())) | 1)
    }
}

/// An object as the cache holds it.
pub struct CachedObject {
    key: Key,
    value: Value,
    created: Revision,
    modified: Revision,
    labels: Labels,
    fields: Box<[(String, String)]>,
}

impl CachedObject {
    /// Wraps an entry from the store, and reads its labels and selectable fields with `extract`.
    pub fn new(key: Key, entry: Entry, extract: &Extract) -> Self {
        let SelectableAttributes { labels, fields } = extract(&key, &entry.value);
        Self {
            key,
            value: entry.value,
            created: entry.created,
            modified: entry.modified,
            labels,
            fields: fields.into(),
        }
    }

    /// The key under which it is stored.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The stored payload, which has no resourceVersion, and the offset at which a response inserts the resourceVersion.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// The revision of its last write: its resourceVersion.
    pub fn modified(&self) -> Revision {
        self.modified
    }

    /// The entry as the store returns it.
    pub fn entry(&self) -> Entry {
        Entry {
            value: self.value.clone(),
            created: self.created,
            modified: self.modified,
        }
    }

    /// The value of a label.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name)
    }

    /// The value of a field that selectors may name. Every object has `metadata.name` and `metadata.namespace`.
    pub fn field(&self, name: &str) -> Option<&str> {
        match name {
            "metadata.name" => Some(self.key.name()),
            "metadata.namespace" => Some(self.key.namespace()),
            _ => self
                .fields
                .iter()
                .find(|(field, _)| field == name)
                .map(|(_, value)| value.as_str()),
        }
    }

    pub(crate) fn index_keys(&self) -> impl Iterator<Item = IndexKey> {
        let (labels, fields) = (self.labels.iter(), self.fields.iter());
        labels
            .map(|(name, value)| IndexKey::new(IndexKeyKind::Label, name, value))
            .chain(fields.map(|(name, value)| IndexKey::new(IndexKeyKind::Field, name, value)))
    }

    pub(crate) fn label_count(&self) -> usize {
        self.labels.count()
    }

    pub(crate) fn has_same_index_keys(&self, other: &Self) -> bool {
        self.labels == other.labels && self.fields == other.fields
    }

    /// The size of the payload in bytes.
    pub fn payload_bytes(&self) -> u64 {
        u64::try_from(self.value.bytes.len()).unwrap_or(u64::MAX)
    }
}

impl fmt::Debug for CachedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachedObject")
            .field("key", &self.key)
            .field("modified", &self.modified)
            .finish_non_exhaustive()
    }
}

impl Item for Arc<CachedObject> {
    type Separator = Key;
    type Probe<'a> = &'a str;

    fn probe(&self) -> &str {
        self.key.as_str()
    }

    fn separator(&self) -> Key {
        self.key.clone()
    }

    fn bytes(&self) -> u64 {
        self.payload_bytes()
    }

    fn compare(&self, probe: &str) -> Ordering {
        self.key.as_str().cmp(probe)
    }

    fn compare_separator(separator: &Key, probe: &str) -> Ordering {
        separator.as_str().cmp(probe)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn object(payload: &'static str, splice_offset: u32) -> CachedObject {
        let entry = Entry {
            value: Value {
                bytes: Bytes::from_static(payload.as_bytes()),
                form: "v1".into(),
                splice_offset,
            },
            created: Revision(2),
            modified: Revision(7),
        };
        let extract = |_: &Key, _: &Value| SelectableAttributes {
            labels: Labels::from_json(&r#"{"b":"2","a":""}"#.into()),
            fields: vec![("spec.x".to_owned(), "1".to_owned())],
        };
        CachedObject::new(Key::new("g", "r", "ns", "n").unwrap(), entry, &extract)
    }

    #[test]
    fn attributes_are_found_by_kind_and_name() {
        let object = object("{}", 1);
        assert_eq!(object.label("a"), Some(""));
        assert_eq!(object.label("b"), Some("2"));
        assert_eq!(object.label("spec.x"), None);
        assert_eq!(object.label(""), None);
        assert_eq!(object.field("spec.x"), Some("1"));
        assert_eq!(object.field("spec"), None);
        assert_eq!(object.field("metadata.name"), Some("n"));
        assert_eq!(object.field("metadata.namespace"), Some("ns"));
    }
}
