//! A parsed YAML document, and its conversion to JSON.
//!
//! The parser takes some bare words for numbers or booleans that are text to Kubernetes, so kubectl writes them without quotes.
//! Each node therefore keeps its position, at which [`to_json`] looks up its spelling. Kubernetes' rules are in
//! <https://github.com/yaml/go-yaml/blob/v2.4.4/resolve.go>.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use serde_saphyr::{Location, Spanned};

use crate::codec::{DecodeError, StrictError};
use crate::decode_error::strict::MAX_KEY_BYTES;
use crate::excerpt;
use crate::field_error::MAX_ERRORS;

pub(super) enum Node {
    Null,
    Bool(bool),
    Integer(i64),
    /// Also an integer beyond the range of `i64`.
    Float(f64),
    Text(String),
    List(Vec<Spanned<Self>>),
    Map(Vec<(Spanned<Self>, Spanned<Self>)>),
}

/// Converts a node of the document `source`, and adds the duplicate keys inside it to `duplicates`.
pub(super) fn to_json(
    node: Spanned<Node>,
    source: &str,
    duplicates: &mut Vec<StrictError>,
) -> Result<Value, DecodeError> {
    if let Some(spelling) = spelling(source, node.defined)
        && is_text(&node.value, spelling)
    {
        return Ok(spelling.into());
    }
    match node.value {
        Node::Null => Ok(Value::Null),
        Node::Bool(value) => Ok(value.into()),
        Node::Integer(value) => Ok(value.into()),
        Node::Float(value) => whole(value)
            .map(Number::from)
            .or_else(|| Number::from_f64(value))
            .map(Value::Number)
            .ok_or_else(|| invalid(node.defined, "unsupported value: not a finite number")),
        Node::Text(text) => Ok(text.into()),
        Node::List(items) => items
            .into_iter()
            .map(|item| to_json(item, source, duplicates))
            .collect(),
        Node::Map(members) => {
            let mut map = Map::new();
            for (key, value) in members {
                let key = to_key(key, source)?;
                // The limit bounds the memory that a body full of duplicate keys can use.
                if map.contains_key(&key) && duplicates.len() < MAX_ERRORS {
                    duplicates.push(StrictError::DuplicateKey {
                        line: value.referenced.line(),
                        key: excerpt::cut(&key, MAX_KEY_BYTES).into_owned(),
                    });
                }
                map.insert(key, to_json(value, source, duplicates)?);
            }
            Ok(map.into())
        }
    }
}

fn to_key(key: Spanned<Node>, source: &str) -> Result<String, DecodeError> {
    let at = key.defined;
    match to_json(key, source, &mut Vec::new())? {
        Value::String(text) => Ok(text),
        scalar @ (Value::Bool(_) | Value::Number(_)) => Ok(scalar.to_string()),
        _ => Err(invalid(
            at,
            "unsupported map key: not a string, number or boolean",
        )),
    }
}

fn invalid(at: Location, why: &str) -> DecodeError {
    DecodeError::Yaml(format!("line {}: {why}", at.line()))
}

fn spelling(source: &str, at: Location) -> Option<&str> {
    let start = usize::try_from(at.span().byte_offset()?).ok()?;
    let length = usize::try_from(at.span().byte_len()?).ok()?;
    source.get(start..)?.get(..length)
}

/// Whether Kubernetes reads `spelling` as text, although the parser has made a number or a boolean of it.
fn is_text(parsed: &Node, spelling: &str) -> bool {
    match *parsed {
        // A boolean is in lower case, in upper case, or capitalized.
        Node::Bool(_) => {
            let has_inner_capital = spelling.bytes().skip(1).any(|letter| letter.is_ascii_uppercase());
            has_inner_capital && spelling.bytes().any(|letter| letter.is_ascii_lowercase())
        }
        // Digits beyond the range of a float, unlike `.inf`.
        Node::Float(value) if value.is_infinite() => spelling.bytes().any(|digit| digit.is_ascii_digit()),
        // An integer that exceeds 64 bits becomes a float only if it is decimal.
        Node::Float(_) => {
            let unsigned = spelling
                .trim_start_matches(['+', '-'])
                .replace('_', "")
                .to_ascii_lowercase();
            [("0x", 16), ("0o", 8), ("0b", 2)]
                .into_iter()
                .any(|(prefix, radix)| {
                    let fits = |digits| {
                        !spelling.starts_with(['+', '-']) && u64::from_str_radix(digits, radix).is_ok()
                    };
                    unsigned.strip_prefix(prefix).is_some_and(|digits| !fits(digits))
                })
        }
        _ => false,
    }
}

/// The integer equal to a float, if it is a 64-bit integer.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "the range is checked, and only exact integers are converted"
)]
pub(super) fn whole(value: f64) -> Option<i64> {
    (value.fract() == 0.0 && value >= i64::MIN as f64 && value < i64::MAX as f64).then_some(value as i64)
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

#[expect(clippy::cast_precision_loss, reason = "integers beyond 64 bits become floats")]
impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that is representable as JSON")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Integer(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(i64::try_from(value).map_or(Node::Float(value as f64), Node::Integer))
    }

    fn visit_i128<E>(self, value: i128) -> Result<Node, E> {
        Ok(Node::Float(value as f64))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Node, E> {
        Ok(Node::Float(value as f64))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Text(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Node, E> {
        Ok(Node::Text(value))
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Node, E> {
        Ok(Node::Text(String::from_utf8_lossy(value).into_owned()))
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        Node::deserialize(deserializer)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let items = std::iter::from_fn(|| access.next_element().transpose());
        items.collect::<Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let members = std::iter::from_fn(|| access.next_entry().transpose());
        members.collect::<Result<_, _>>().map(Node::Map)
    }
}
