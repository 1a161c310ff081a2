//! The labels of an object, searched in place in its stored JSON, so that they take no memory of their own.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;

/// The labels of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Labels {
    /// `"a":"1","b":"2"`, sorted by key. Keys and values are [plain](is_plain), so every comma ends a label.
    text: Bytes,
    count: usize,
}

impl Labels {
    /// Parses the JSON of `metadata.labels`. The result is empty if the JSON is not a map of strings.
    ///
    /// Does not copy `json` if it has no whitespace and its keys are sorted. This server stores objects in that form.
    pub fn from_json(json: &Bytes) -> Self {
        Self::from_canonical_json(json).unwrap_or_else(|| {
            let labels: BTreeMap<String, String> = serde_json::from_slice(json).unwrap_or_default();
            labels.into_iter().collect()
        })
    }

    fn from_canonical_json(json: &Bytes) -> Option<Self> {
        let text = json.strip_prefix(b"{")?.strip_suffix(b"}")?;
        let (mut count, mut previous) = (0, None);
        for label in text.split(|byte| *byte == b',') {
            let (key, value) = split(label)?;
            if !is_plain(key) || !is_plain(value) || previous >= Some(key) {
                return None;
            }
            (count, previous) = (count + 1, Some(key));
        }
        Some(Self {
            text: json.slice_ref(text),
            count,
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Each label's key and value, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.text.split(|byte| *byte == b',').filter_map(split)
    }

    /// The value of a label.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        str::from_utf8(self.search(|other| other.cmp(key.as_bytes()))?).ok()
    }

    /// Finds a label's value by binary search. Each step compares the key of the label that contains the middle byte.
    fn search(&self, mut compare: impl FnMut(&[u8]) -> Ordering) -> Option<&[u8]> {
        let mut rest = &*self.text;
        loop {
            let (left, right) = rest.split_at(rest.len() / 2);
            let start = left.iter().rposition(|byte| *byte == b',').map_or(0, |at| at + 1);
            let end = left.len() + right.iter().position(|byte| *byte == b',').unwrap_or(right.len());
            let (key, value) = split(rest.get(start..end)?)?;
            rest = match compare(key) {
                Ordering::Equal => return Some(value),
                Ordering::Less => rest.get(end + 1..)?,
                Ordering::Greater => rest.get(..start.checked_sub(1)?)?,
            };
        }
    }
}

impl FromIterator<(String, String)> for Labels {
    /// Leaves out labels with quotes, commas or backslashes, which validation rejects in objects and in selectors.
    fn from_iter<I: IntoIterator<Item = (String, String)>>(labels: I) -> Self {
        let labels: Vec<_> = BTreeMap::from_iter(labels)
            .into_iter()
            .filter(|(key, value)| is_plain(key.as_bytes()) && is_plain(value.as_bytes()))
            .map(|(key, value)| format!(r#""{key}":"{value}""#))
            .collect();
        Self {
            text: labels.join(",").into(),
            count: labels.len(),
        }
    }
}

/// The two parts of `"key":"value"`.
fn split(label: &[u8]) -> Option<(&[u8], &[u8])> {
    let inner = label.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    let (key, rest) = inner.split_at(inner.iter().position(|byte| *byte == b'"')?);
    Some((key, rest.strip_prefix(b"\":\"")?))
}

/// Whether the text has no quote, comma or backslash. That is true of every valid label key and value.
fn is_plain(text: &[u8]) -> bool {
    !text.iter().any(|byte| matches!(byte, b'"' | b',' | b'\\'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: impl Into<Bytes>) -> Labels {
        Labels::from_json(&json.into())
    }

    #[test]
    fn lookups_agree_with_a_map() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = || -> String {
            (0..random.usize(..5))
                .map(|_| random.choice(['a', 'B', '-', '/']).unwrap())
                .collect()
        };
        for size in 0..100 {
            let map: BTreeMap<_, _> = (0..size).map(|_| (word(), word().repeat(size % 16))).collect();
            let labels = read(serde_json::to_vec(&map).unwrap());
            assert_eq!(labels, read(serde_json::to_vec_pretty(&map).unwrap()));
            assert_eq!((labels.count(), labels.iter().count()), (map.len(), map.len()));
            for key in map.keys().cloned().chain((0..50).map(|_| word())) {
                assert_eq!(
                    labels.get(&key),
                    map.get(&key).map(String::as_str),
                    "{key} in {map:?}"
                );
            }
        }
    }

    #[test]
    fn other_spellings_are_normalized() {
        for json in [
            r#"{"b":"2","a":"1"}"#,
            r#"{"a":"0","a":"1","b":"2"}"#,
            r#"{"a":"\u0031","b":"2"}"#,
            r#"{"a":"1","b":"2","c":"\",\"d\":\"4"}"#,
        ] {
            assert_eq!(read(json), read(r#"{"a":"1","b":"2"}"#), "{json}");
        }
        assert_eq!(read("null"), Labels::default());
    }

    #[test]
    fn a_lookup_among_60000_labels_compares_at_most_17() {
        let labels: Labels = (0..60_000).map(|n| (format!("{n:05}"), String::new())).collect();
        for key in ["", "00000", "31234", "59999", "z"] {
            let mut compared = 0;
            let found = labels.search(|other| {
                compared += 1;
                other.cmp(key.as_bytes())
            });
            assert_eq!(found.is_some(), key.len() == 5);
            assert!(compared <= 17, "{compared} for {key}");
        }
    }
}
