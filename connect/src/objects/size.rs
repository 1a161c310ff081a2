//! The limits of one object, which are checked on its JSON before decoding needs many times as much memory.
//!
//! Each limit is above what fits into the 1.5 MiB that etcd stores by default.

use super::tokens::Tokens;

/// The most bytes of an object. A `\u` escape counts as one, since Go writes six bytes for each `<`.
pub const MAX_OBJECT_BYTES: usize = 8 << 20;
/// The most values of an object. A stored value takes at least two bytes.
pub const MAX_OBJECT_VALUES: usize = 1_000_000;
/// The most volumes and containers of an object. A stored one takes at least 11 bytes, and a decoded one some KiB even if empty.
const MAX_LARGE_ENTRIES: usize = 150_000;
/// The keys of the lists of volumes and containers. The quotes are part of the text.
const LARGE_LISTS: [&str; 8] = [
    r#""volumes""#,
    r#""volumeClaimTemplates""#,
    r#""containers""#,
    r#""initContainers""#,
    r#""ephemeralContainers""#,
    r#""containerStatuses""#,
    r#""initContainerStatuses""#,
    r#""ephemeralContainerStatuses""#,
];
/// No shorter text can exceed a limit: `{},` is the shortest entry.
pub(super) const ALWAYS_WITHIN_BYTES: usize = 3 * MAX_LARGE_ENTRIES;
/// How the message of every [`Excess`] begins.
pub(super) const EXCEEDS: &str = "the object exceeds the limit of";

/// The limit that an object exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Excess {
    /// Its size.
    #[error("{EXCEEDS} {} MiB", MAX_OBJECT_BYTES >> 20)]
    Bytes,
    /// The number of its values.
    #[error("{EXCEEDS} {MAX_OBJECT_VALUES} values")]
    Values,
    /// The number of its volumes and containers. It is within the other limits.
    #[error("{EXCEEDS} {MAX_LARGE_ENTRIES} volumes and containers")]
    LargeEntries,
}

/// Checks the JSON of one object against the limits. White space does not count.
pub fn check_size(json: &str) -> Result<(), Excess> {
    if json.len() <= ALWAYS_WITHIN_BYTES {
        return Ok(());
    }
    let (mut bytes, mut values, mut large_entries) = (0, 1, 0);
    // For each open map or list, whether it is one of the large lists.
    let mut open = Vec::new();
    let (mut previous, mut key) = ("", "");
    for token in Tokens(json).filter(|token| !token.trim_ascii_start().is_empty()) {
        // A map or list has one value at its start, unless it is empty, and one after each comma.
        if matches!(previous, "{" | "[" | ",") && !matches!(token, "}" | "]") {
            values += 1;
            large_entries += usize::from(open.last() == Some(&true));
        }
        match token {
            ":" => key = previous,
            "{" | "[" => open.push(token == "[" && previous == ":" && LARGE_LISTS.contains(&key)),
            "}" | "]" => drop(open.pop()),
            _ => {}
        }
        bytes += length(token);
        if bytes > MAX_OBJECT_BYTES {
            return Err(Excess::Bytes);
        }
        if values > MAX_OBJECT_VALUES {
            return Err(Excess::Values);
        }
        previous = token;
    }
    if large_entries > MAX_LARGE_ENTRIES {
        return Err(Excess::LargeEntries);
    }
    Ok(())
}

fn length(token: &str) -> usize {
    if !token.contains('\\') {
        return token.len();
    }
    token.len().saturating_sub(5 * token.matches("\\u").count())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(key: &str, entry: &str, count: usize) -> String {
        format!(r#"{{"spec": {{"{key}": [{}]}}}}"#, vec![entry; count].join(","))
    }

    #[test]
    fn each_limit_is_exact() {
        let text = |bytes: usize| format!("\"{}\"", "a".repeat(bytes - 2));
        for (json, expected) in [
            (list("volumes", "{}", MAX_LARGE_ENTRIES), Ok(())),
            (
                list("volumes", "{}", MAX_LARGE_ENTRIES + 1),
                Err(Excess::LargeEntries),
            ),
            (list("args", "0", MAX_OBJECT_VALUES - 3), Ok(())),
            (list("args", "0", MAX_OBJECT_VALUES - 2), Err(Excess::Values)),
            ("[".repeat(MAX_OBJECT_VALUES + 1), Err(Excess::Values)),
            (text(MAX_OBJECT_BYTES), Ok(())),
            (text(MAX_OBJECT_BYTES + 1), Err(Excess::Bytes)),
        ] {
            assert_eq!(check_size(&json), expected, "{json:.40}");
        }
    }

    #[test]
    fn what_etcd_can_store_is_within_the_limits() {
        const STORED: usize = 3 << 19;
        for json in [
            list("volumes", r#"{"name":"a","emptyDir":{}}"#, STORED / 11),
            list("nodeSelectorTerms", "{}", STORED / 2),
            format!("\"{}\"", "\\u003c".repeat(STORED)),
        ] {
            assert_eq!(check_size(&json), Ok(()), "{json:.40}");
        }
    }
}
