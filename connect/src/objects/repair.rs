//! Rewrites the values of a JSON document that kube-apiserver accepts and our types cannot hold. Linear, and without recursion.

use std::borrow::Cow;

use drydock_machinery::codec::json;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::size::check_size;
use super::tokens::Tokens;

/// The last second that jiff can hold.
pub(super) const LATEST: &str = "9999-12-30T22:00:00";
/// The first second that RFC 3339 can express.
pub(super) const EARLIEST: &str = "0000-01-01T00:00:00";
/// As the first key of a map, this makes `serde_json::Value` parse the key's value as JSON. The quotes are part of the text.
pub(super) const RESERVED_KEY: &str = r#""$serde_json::private::RawValue""#;
/// The key is renamed and not dropped, so that a selector with it still matches nothing.
pub(super) const RENAMED_KEY: &str = r#""$serde_json::private::RawValue (renamed)""#;
/// `serde_json` rejects more than 128 levels. No field that a program reads is nearly as deep.
const MAX_DEPTH: usize = 100;
/// The keys of these maps are content, and not the names of fields.
pub(super) const FREE_MAPS: [&str; 6] = [
    "annotations",
    "data",
    "labels",
    "matchLabels",
    "nodeSelector",
    "volumeAttributes",
];
/// Strings at or below these keys, and in [`FREE_MAPS`], are free text. They stay as they are even if they look like times.
const FREE_TEXT: [&str; 5] = ["message", "name", "options", "selector", "value"];
/// How the keys of times end.
const TIME_KEYS: [&str; 6] = [
    r#"Timestamp""#,
    r#"Time""#,
    r#"At""#,
    r#""time""#,
    r#""timeAdded""#,
    r#""since""#,
];

/// Calls `parse` with the JSON, and if that fails, once more with the repaired JSON.
///
/// # Errors
/// The object exceeds a limit of [`check_size`], or else the last error of `parse`. That may quote the object, so log only an
/// [`Unreadable`](super::Unreadable) that is made from it.
pub fn decode_with<T>(json: &str, parse: impl FnMut(&str) -> serde_json::Result<T>) -> serde_json::Result<T> {
    check_size(json).map_err(serde::de::Error::custom)?;
    decode_any_size(json, parse)
}

/// As [`decode_with`], for a whole list, which has no limit.
pub(super) fn decode_any_size<T>(
    json: &str,
    mut parse: impl FnMut(&str) -> serde_json::Result<T>,
) -> serde_json::Result<T> {
    parse(json).or_else(|error| match repair(json) {
        Cow::Owned(repaired) => parse(&repaired),
        Cow::Borrowed(_) => Err(error),
    })
}

/// Decodes JSON, after a repair if necessary.
pub fn decode<T: DeserializeOwned>(json: &str) -> serde_json::Result<T> {
    decode_with(json, |json| serde_json::from_str(json))
}

/// Converts a value to a type, after a repair if necessary.
pub fn decode_value<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    T::deserialize(value).or_else(|error| decode(&value.to_string()).map_err(|_| error))
}

/// Whether a time may stand for one that is later than jiff can hold.
pub fn is_repaired_time(time: Timestamp) -> bool {
    time.as_second() == Timestamp::MAX.as_second()
}

/// Clamps times and numbers, renames the reserved key, mends lone surrogates, and empties what is nested too deeply. Also unsets
/// a time that is the string `"null"`, as some collectors of support bundles write it.
pub(super) fn repair(json: &str) -> Cow<'_, str> {
    let mut repaired = String::with_capacity(json.len());
    // For each open map or list, whether it is free text.
    let mut open: Vec<bool> = Vec::new();
    // The key of the value that follows; `None` in a list.
    let mut key = None;
    let shallow = shallow(json);
    let mut tokens = Tokens(&shallow);
    while let Some(token) = tokens.next() {
        let is_free_text = open.last() == Some(&true) || key.is_some_and(holds_free_text);
        let mut replacement = None;
        match token.as_bytes() {
            [b'{' | b'['] => {
                open.push(is_free_text);
                key = None;
            }
            [b'}' | b']'] => drop(open.pop()),
            [b','] => key = None,
            [b'"', ..] => {
                replacement = mended(token);
                if tokens.0.trim_start().starts_with(':') {
                    key = Some(token);
                    if replacement.as_deref().unwrap_or(token) == RESERVED_KEY {
                        replacement = Some(RENAMED_KEY.to_owned());
                    }
                } else if key.is_some()
                    && !is_free_text
                    && let Some(bound) = exceeded_bound(token.trim_matches('"'))
                {
                    replacement = Some(format!("\"{bound}Z\""));
                } else if token == r#""null""#
                    && !is_free_text
                    && key.is_some_and(|key| TIME_KEYS.iter().any(|end| key.ends_with(end)))
                {
                    replacement = Some("null".to_owned());
                }
            }
            [b'-' | b'0'..=b'9', ..] => {
                let infinite = token.parse::<f64>().ok().filter(|number| number.is_infinite());
                replacement = infinite.map(|number| format!("{:e}", f64::MAX.copysign(number)));
            }
            _ => {}
        }
        repaired.push_str(replacement.as_deref().unwrap_or(token));
    }
    if repaired == json {
        Cow::Borrowed(json)
    } else {
        Cow::Owned(repaired)
    }
}

/// Empties the maps and lists that are nested too deeply.
pub(super) fn shallow(json: &str) -> String {
    let (mut kept, mut tokens, mut depth) = (String::with_capacity(json.len()), Tokens(json), 0_usize);
    while let Some(token) = tokens.next() {
        kept.push_str(token);
        match token {
            "{" | "[" if depth == MAX_DEPTH => {
                tokens.skip_nested();
                kept.push(if token == "{" { '}' } else { ']' });
            }
            "{" | "[" => depth += 1,
            "}" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    kept
}

/// A JSON string with `\u` escapes, written anew without lone surrogates.
fn mended(token: &str) -> Option<String> {
    let decoded = token.contains("\\u").then(|| json::decode(token.as_bytes()))?;
    Some(decoded.ok()?.value.to_string())
}

/// [`LATEST`] or [`EARLIEST`], if the text is a time beyond it. Go writes years of any length, and negative ones.
pub(super) fn exceeded_bound(text: &str) -> Option<&'static str> {
    let unsigned = text.strip_prefix('-');
    let (year, rest) = unsigned.unwrap_or(text).split_once('-')?;
    // Any leap year tells whether the rest is a valid date and time. jiff also accepts a time without colons, but Go does not:
    // such a text is a name or the value of a label.
    let is_time = year.len() >= 4
        && rest.contains(':')
        && year.bytes().all(|byte| byte.is_ascii_digit())
        && format!("2000-{rest}").parse::<Timestamp>().is_ok();
    if !is_time || text.parse::<Timestamp>().is_ok() {
        None
    } else if unsigned.is_some() {
        Some(EARLIEST)
    } else {
        (year.len() > 4 || year == "9999").then_some(LATEST)
    }
}

/// `key` has its quotes.
fn holds_free_text(key: &str) -> bool {
    let name = key.trim_matches('"');
    FREE_MAPS.contains(&name) || FREE_TEXT.contains(&name)
}
