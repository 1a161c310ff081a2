//! Validation errors: which field is invalid, and why.
//!
//! A validation function walks an object with a [`FieldPath`] and returns an [`ErrorList`] with one [`FieldError`] for
//! each violation, in the order of the walk. Paths, bodies and reasons are those of `k8s.io/apimachinery`, since clients
//! display the bodies and match the reasons.
//!
//! Whatever the object, errors stay small: a list keeps [`MAX_ERRORS`] errors and `MAX_LIST_BYTES` of text, and an error
//! prints the first 1 KiB of a value.

mod error_list;

use std::fmt;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

pub use self::error_list::{ErrorList, MAX_ERRORS};
use crate::excerpt;

/// How much of a value an error prints, in bytes.
const MAX_VALUE_BYTES: usize = 1024;
/// How much of the path of a field an error prints, in bytes.
const MAX_FIELD_BYTES: usize = 1024;
/// How much of the detail of an error is kept, in bytes.
const MAX_DETAIL_BYTES: usize = 4096;

/// The path of a field in an object: `spec.requesters[1].name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FieldPath(String);

impl FieldPath {
    /// The object as a whole, printed `<nil>`.
    pub const fn root() -> Self {
        Self(String::new())
    }

    /// A member of the object.
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// A member of this field.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        if self.0.is_empty() {
            return Self::new(name);
        }
        Self([self.0.as_str(), ".", name].concat())
    }

    /// An item of this list.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }

    /// A value of this map. The key is not quoted.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        Self(format!("{}[{key}]", self.0))
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "<nil>" } else { &self.0 })
    }
}

/// The kind of a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Required,
    Invalid,
    TypeInvalid,
    NotSupported,
    Forbidden,
    Duplicate,
    TooLong,
    TooMany,
}

impl Kind {
    /// The reason of the cause in a `Status`.
    const fn reason(self) -> &'static str {
        match self {
            Self::Required => "FieldValueRequired",
            Self::Invalid => "FieldValueInvalid",
            Self::TypeInvalid => "FieldValueTypeInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Forbidden => "FieldValueForbidden",
            Self::Duplicate => "FieldValueDuplicate",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
        }
    }

    const fn text(self) -> &'static str {
        match self {
            Self::Required => "Required value",
            Self::Invalid | Self::TypeInvalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Forbidden => "Forbidden",
            Self::Duplicate => "Duplicate value",
            Self::TooLong => "Too long",
            Self::TooMany => "Too many",
        }
    }
}

/// One violation of one field. `Display` prints `field: body`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
#[error("{field}: {body}")]
pub struct FieldError {
    kind: Kind,
    field: String,
    body: String,
}

impl FieldError {
    fn without_value(kind: Kind, path: &FieldPath, detail: &str) -> Self {
        Self::with_body(kind, path, kind.text().to_owned(), detail)
    }

    fn with_value(kind: Kind, path: &FieldPath, value: impl Into<Value>, detail: &str) -> Self {
        let body = format!("{}: {}", kind.text(), printed(&value.into()));
        Self::with_body(kind, path, body, detail)
    }

    fn with_body(kind: Kind, path: &FieldPath, mut body: String, detail: &str) -> Self {
        if !detail.is_empty() {
            body.push_str(": ");
            body.push_str(&excerpt::cut(detail, MAX_DETAIL_BYTES));
        }
        Self {
            kind,
            field: excerpt::print(path, MAX_FIELD_BYTES),
            body,
        }
    }

    /// The field is missing or empty. `detail` may be empty, here and in the other constructors.
    pub fn required(path: &FieldPath, detail: &str) -> Self {
        Self::without_value(Kind::Required, path, detail)
    }

    /// The value violates a rule.
    pub fn invalid(path: &FieldPath, value: impl Into<Value>, detail: &str) -> Self {
        Self::with_value(Kind::Invalid, path, value, detail)
    }

    /// One error for each rule that the value violates.
    pub(crate) fn invalid_each(
        path: &FieldPath,
        value: &str,
        details: Vec<String>,
    ) -> impl Iterator<Item = Self> {
        details
            .into_iter()
            .map(move |detail| Self::invalid(path, value, &detail))
    }

    /// The value has the wrong type.
    pub fn type_invalid(path: &FieldPath, value: impl Into<Value>, detail: &str) -> Self {
        Self::with_value(Kind::TypeInvalid, path, value, detail)
    }

    /// The value is not one of `supported`, which are listed in the order given.
    pub fn not_supported(path: &FieldPath, value: impl Into<Value>, supported: &[&str]) -> Self {
        let listed: Vec<String> = supported.iter().map(|text| quoted(text)).collect();
        let detail = if listed.is_empty() {
            String::new()
        } else {
            format!("supported values: {}", listed.join(", "))
        };
        Self::with_value(Kind::NotSupported, path, value, &detail)
    }

    /// The field must not be set, or must not change, under these circumstances.
    pub fn forbidden(path: &FieldPath, detail: &str) -> Self {
        Self::without_value(Kind::Forbidden, path, detail)
    }

    /// The value occurs earlier in the list.
    pub fn duplicate(path: &FieldPath, value: impl Into<Value>) -> Self {
        Self::with_value(Kind::Duplicate, path, value, "")
    }

    /// The text has more than `max_bytes` bytes. The body does not contain the text.
    pub fn too_long(path: &FieldPath, max_bytes: usize) -> Self {
        let unit = if max_bytes == 1 { "byte" } else { "bytes" };
        Self::without_value(
            Kind::TooLong,
            path,
            &format!("may not be more than {max_bytes} {unit}"),
        )
    }

    /// The list has `actual` items, more than `max`.
    pub fn too_many(path: &FieldPath, actual: usize, max: usize) -> Self {
        let unit = if max == 1 { "item" } else { "items" };
        Self::with_value(
            Kind::TooMany,
            path,
            actual,
            &format!("must have at most {max} {unit}"),
        )
    }

    /// The reason of the cause in a `Status`.
    pub const fn reason(&self) -> &'static str {
        self.kind.reason()
    }

    /// The path of the field, as text.
    pub fn field(&self) -> &str {
        &self.field
    }

    /// The same error at another path.
    #[must_use]
    pub fn at(self, path: impl Into<String>) -> Self {
        Self {
            field: path.into(),
            ..self
        }
    }

    /// The error without the field: the message of the cause in a `Status`.
    pub fn body(&self) -> &str {
        &self.body
    }
}

/// A value as error bodies print it: text in quotes, anything else as JSON with `<`, `>` and `&` escaped; cut.
fn printed(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(&excerpt::cut(text, MAX_VALUE_BYTES)),
        Value::Array(_) | Value::Object(_) => excerpt::print(value, MAX_VALUE_BYTES)
            .replace('&', "\\u0026")
            .replace('<', "\\u003c")
            .replace('>', "\\u003e"),
        scalar => scalar.to_string(),
    }
}

/// Text in double quotes, escaped as Go's `%q` does.
pub fn quoted(text: &str) -> String {
    use fmt::Write as _;

    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{b}' => out.push_str("\\v"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            ' '..='~' => out.push(character),
            // Writing to a String cannot fail.
            _ if is_printable(character) => out.push(character),
            '\0'..='\x7f' => drop(write!(out, "\\x{:02x}", u32::from(character))),
            '\u{80}'..='\u{ffff}' => drop(write!(out, "\\u{:04x}", u32::from(character))),
            _ => drop(write!(out, "\\U{:08x}", u32::from(character))),
        }
    }
    out.push('"');
    out
}

/// Whether a character is printable (Go's `unicode.IsPrint`).
pub(crate) fn is_printable(character: char) -> bool {
    static PRINTABLE: LazyLock<Result<Regex, regex::Error>> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]"));
    if character.is_ascii() {
        return matches!(character, ' '..='~');
    }
    let pattern = PRINTABLE.as_ref();
    pattern.is_ok_and(|pattern| pattern.is_match(character.encode_utf8(&mut [0; 4])))
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    /// Field, reason without `FieldValue`, and body without the example that some rules append in parentheses.
    pub(crate) type Cause<'a> = (&'a str, &'a str, &'a str);

    /// Compares errors with expected causes; `subject` is what was validated.
    pub(crate) fn assert_causes(errors: &ErrorList, expected: &[Cause<'_>], subject: &dyn fmt::Display) {
        let found: Vec<Cause<'_>> = errors
            .iter()
            .map(|error| {
                let reason = error.reason().trim_start_matches("FieldValue");
                let body = error.body().split(" (e.g. ").next().unwrap();
                (error.field(), reason, body)
            })
            .collect();
        assert_eq!(found, expected, "{subject}");
    }

    #[test]
    fn paths_have_the_format_of_kubernetes() {
        let requesters = FieldPath::new("spec").child("requesters");
        assert_eq!(
            requesters.index(1).child("name").to_string(),
            "spec.requesters[1].name"
        );
        assert_eq!(
            FieldPath::new("metadata").child("labels").key("a/b").to_string(),
            "metadata.labels[a/b]"
        );
        assert_eq!(FieldPath::root().to_string(), "<nil>");
        assert_eq!(FieldPath::root().child("spec").to_string(), "spec");
        assert_eq!(
            FieldPath::new("values").index(0).key("k").to_string(),
            "values[0][k]"
        );
    }

    #[test]
    fn bodies_and_reasons_follow_the_kind() {
        let path = &FieldPath::new("spec").child("a");
        for (error, reason, body) in [
            (FieldError::required(path, ""), "Required", "Required value"),
            (
                FieldError::required(path, "why"),
                "Required",
                "Required value: why",
            ),
            (
                FieldError::invalid(path, "a\"b", "why"),
                "Invalid",
                r#"Invalid value: "a\"b": why"#,
            ),
            (FieldError::invalid(path, 7, ""), "Invalid", "Invalid value: 7"),
            (
                FieldError::invalid(path, Value::Null, ""),
                "Invalid",
                "Invalid value: null",
            ),
            (
                FieldError::invalid(path, json!({"b": "<", "a": [1]}), "x"),
                "Invalid",
                r#"Invalid value: {"a":[1],"b":"\u003c"}: x"#,
            ),
            (
                FieldError::type_invalid(path, true, "x"),
                "TypeInvalid",
                "Invalid value: true: x",
            ),
            (
                FieldError::not_supported(path, "C", &["A", "B"]),
                "NotSupported",
                r#"Unsupported value: "C": supported values: "A", "B""#,
            ),
            (FieldError::forbidden(path, "why"), "Forbidden", "Forbidden: why"),
            (
                FieldError::duplicate(path, "n"),
                "Duplicate",
                r#"Duplicate value: "n""#,
            ),
            (
                FieldError::too_long(path, 10),
                "TooLong",
                "Too long: may not be more than 10 bytes",
            ),
            (
                FieldError::too_many(path, 3, 1),
                "TooMany",
                "Too many: 3: must have at most 1 item",
            ),
        ] {
            assert_eq!(error.reason(), format!("FieldValue{reason}"));
            assert_eq!(error.body(), body);
            assert_eq!(error.to_string(), format!("spec.a: {body}"));
        }
    }

    #[test]
    fn several_errors_are_printed_in_brackets_and_equal_errors_once() {
        let path = FieldPath::new("spec");
        let mut errors = ErrorList::new();
        assert_eq!(errors.invalid_message("K.g", "n"), r#"K.g "n" is invalid"#);
        errors.push(FieldError::required(&path, "x"));
        errors.push(FieldError::required(&path, "x"));
        assert_eq!(
            errors.invalid_message("K.g", "n"),
            r#"K.g "n" is invalid: spec: Required value: x"#
        );
        errors.push(FieldError::forbidden(&path, "y"));
        assert_eq!(
            errors.invalid_message("K.g", "n"),
            r#"K.g "n" is invalid: [spec: Required value: x, spec: Forbidden: y]"#
        );
        assert_eq!(errors.len(), 3);
    }

    #[test]
    fn text_is_quoted_as_in_go() {
        // Expected texts were printed by Go's strconv.Quote.
        for (text, expected) in [
            ("a b", r#""a b""#),
            (
                "\u{7}\u{8}\u{b}\u{c}\n\r\t\0\u{7f}",
                r#""\a\b\v\f\n\r\t\x00\x7f""#,
            ),
            ("é世e\u{301}", "\"é世e\u{301}\""),
            ("\u{85}\u{a0}\u{200b}\u{feff}", r#""\u0085\u00a0\u200b\ufeff""#),
            ("\u{10ffff}\u{1f600}", "\"\\U0010ffff\u{1f600}\""),
        ] {
            assert_eq!(quoted(text), expected);
        }
    }
}
