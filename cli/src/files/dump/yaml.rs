//! Splits YAML into its documents, and splits a list into its items by indentation. Each document and item is then decoded
//! separately.

use drydock_connect::objects::{Excess, MAX_OBJECT_BYTES, MAX_OBJECT_VALUES};
use drydock_machinery::codec::{DecodeError, yaml};
use serde_json::{Value, json};

use super::error::{DumpError, MAX_YAML_DEPTH};
use super::kinds;
use super::text::{DumpText, Sink, utf8};

/// Up to this size, another program's document is decoded whole, since its items may refer to each other's anchors.
const MAX_FOREIGN_BYTES: usize = 256 << 10;

/// The lines of a document or of an item.
#[derive(Default)]
struct Block {
    text: Vec<u8>,
    /// The number of the block's first line.
    line: usize,
    /// The indentation of the block's keys, once the first key is read.
    indent: Option<usize>,
    /// The value of the block's key `kind`.
    kind: Option<String>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Document {
    /// The document without its list items.
    rest: Block,
    has_version: bool,
    has_items: bool,
    /// Whether an item seems to be a Kubernetes object.
    has_objects: bool,
    is_in_items: bool,
    /// The list item that is being read, and the indentation of its dash.
    item: Option<(Block, usize)>,
}

pub(super) fn read(text: &mut DumpText<'_>, dump: &mut impl Sink) -> Result<(), DumpError> {
    let mut document = Document::default();
    loop {
        let number = text.line;
        let Some(line) = text.next_line()? else {
            return document.end(dump);
        };
        if begins_with_word(&line, b"---") || begins_with_word(&line, b"...") {
            std::mem::take(&mut document).end(dump)?;
            dump.set_helm_source(None);
            continue;
        }
        if let Some(template) = line.strip_prefix(b"# Source: ")
            && document.rest.indent.is_none()
        {
            dump.set_helm_source(Some(template));
        }
        if document.has_preamble_before(&line) {
            return Err(DumpError::Preamble(document.rest.line));
        }
        // Start a new document at a second `apiVersion:`. kubectl writes that key first, and outputs that were appended with `>>`
        // have no `---` between them.
        if line.starts_with(b"apiVersion:") {
            if document.has_version {
                std::mem::take(&mut document).end(dump)?;
            }
            document.has_version = true;
        }
        document.add(line, number, dump)?;
    }
}

fn begins_with_word(line: &[u8], word: &[u8]) -> bool {
    matches!(line.strip_prefix(word), Some([] | [b' ' | b'\t', ..]))
}

/// The line's indentation; `None` for an empty line or a comment.
fn indent(line: &[u8]) -> Option<usize> {
    let text = line.trim_ascii_start();
    (!matches!(text, [] | [b'#', ..])).then_some(line.len() - text.len())
}

/// Quotes the text `<<`, which kubectl leaves bare, although YAML gives it another meaning.
fn with_missing_quotes(line: &str) -> String {
    let mut rest = line.trim_start();
    while let Some(item) = rest.strip_prefix("- ") {
        rest = item;
    }
    let quoted = |text: &str| {
        if text == "<<" {
            format!("'{text}'")
        } else {
            text.to_owned()
        }
    };
    let start = line.strip_suffix(rest).unwrap_or_default();
    match (rest.split_once(": "), rest.strip_suffix(':')) {
        (Some((key, value)), _) => format!("{start}{}: {}", quoted(key), quoted(value)),
        (None, Some(key)) => format!("{start}{}:", quoted(key)),
        (None, None) => format!("{start}{}", quoted(rest)),
    }
}

impl Document {
    /// Whether the dump begins at `line`, and the document's earlier lines are stray text, such as a shell prompt.
    fn has_preamble_before(&self, line: &[u8]) -> bool {
        let before = self.rest.text.as_slice();
        if self.has_version || self.rest.kind.is_some() || matches!(before, [] | [b'{' | b'[', ..]) {
            return false;
        }
        let has_key = || before.windows(2).any(|pair| matches!(pair, [b':', b' ' | b'\n']));
        matches!(line, [b'{' | b'['] | [b'{', b'"', ..] | [b'[', b'{', ..])
            || (line.starts_with(b"apiVersion:") && !has_key())
    }

    fn add(&mut self, mut line: Vec<u8>, number: usize, dump: &mut impl Sink) -> Result<(), DumpError> {
        let indent = indent(&line);
        if let Some((item, dash)) = &mut self.item
            && indent.is_none_or(|indent| indent > *dash)
        {
            return item.add(&line, number);
        }
        let Some(indent) = indent else {
            return self.rest.add(&line, number);
        };
        self.end_item(dump)?;
        // If a document begins with a dash, it is a bare sequence of objects, so treat them as list items.
        self.is_in_items |= self.rest.indent.is_none();
        self.is_in_items &= begins_with_word(line.trim_ascii_start(), b"-");
        if let Some(dash) = line.get_mut(indent).filter(|_| self.is_in_items) {
            *dash = b' ';
            return self.item.insert((Block::default(), indent)).0.add(&line, number);
        }
        if line.trim_ascii_end() == b"items:" {
            (self.has_items, self.is_in_items) = (true, true);
        }
        self.rest.add(&line, number)
    }

    fn end_item(&mut self, dump: &mut impl Sink) -> Result<(), DumpError> {
        let Some((mut item, dash)) = self.item.take() else {
            return Ok(());
        };
        self.has_objects = self.has_objects || item.seems_to_be_object();
        let is_foreign = !(self.has_version || self.has_objects);
        if is_foreign
            && self.rest.text.len() + item.text.len() < MAX_FOREIGN_BYTES
            && let Some(dash) = item.text.get_mut(dash)
        {
            *dash = b'-';
            self.rest.text.append(&mut item.text);
        } else if item.kind.as_deref().is_none_or(kinds::may_be_read) {
            dump.add_item(&item.decode()?.to_string(), item.line)?;
        } else {
            dump.add_item(&json!({"kind": item.kind}).to_string(), item.line)?;
        }
        Ok(())
    }

    fn end(mut self, dump: &mut impl Sink) -> Result<(), DumpError> {
        // Detect truncation. kubectl sorts the keys, so `kind: List` follows `items`, and is missing or incomplete in a list that
        // was cut off.
        let is_list = self.rest.kind.as_ref().is_some_and(|kind| kind.ends_with("List"));
        let has_objects = self.has_objects || self.item.iter().any(|(item, _)| item.seems_to_be_object());
        let is_cut = match self.rest.kind.as_deref() {
            Some(kind) => !is_list && "List".starts_with(kind),
            None => self.has_version || has_objects,
        };
        if self.has_items && is_cut {
            return Err(DumpError::Truncated);
        }
        self.end_item(dump)?;
        if let Some(kind) = &self.rest.kind
            && !(is_list || kinds::may_be_read(kind))
        {
            return dump.add_document(&json!({"kind": kind}).to_string(), self.rest.line);
        }
        let is_foreign = !(has_objects || self.rest.seems_to_be_object());
        let mut document = match self.rest.decode() {
            // Only other programs have tags of their own, such as `!Ref`.
            Err(DumpError::Invalid(_, why)) if is_foreign && why.contains("unsupported tag") => json!({}),
            decoded => decoded?,
        };
        // Pass on items in flow style (`items: [...]`) now, since splitting by indentation has missed them.
        if let Some(Value::Array(items)) = document.get_mut("items").map(Value::take) {
            for item in items {
                dump.add_item(&item.to_string(), self.rest.line)?;
            }
        }
        match document {
            Value::Object(_) => dump.add_document(&document.to_string(), self.rest.line),
            _ if has_objects => dump.add_document(r#"{"kind": "List"}"#, self.rest.line),
            Value::Array(_) => dump.add_document("{}", self.rest.line),
            _ => Ok(()),
        }
    }
}

impl Block {
    fn add(&mut self, line: &[u8], number: usize) -> Result<(), DumpError> {
        let indent = indent(line);
        if self.indent.is_none() {
            (self.indent, self.line) = (indent, number);
        }
        // Free content that is nested by the thousand has more indentation than an object may have bytes.
        if self.indent.is_none() || indent.is_some_and(|indent| indent > 4 * MAX_YAML_DEPTH) {
            return Ok(());
        }
        if let Some(kind) = line
            .trim_ascii()
            .strip_prefix(b"kind:")
            .filter(|_| indent == self.indent)
        {
            let kind = String::from_utf8_lossy(kind);
            let word = kind.split_whitespace().next().unwrap_or_default();
            self.kind = Some(word.trim_matches(['"', '\'', ',']).to_owned());
        }
        self.text.extend_from_slice(line);
        self.text.push(b'\n');
        if self.text.len() > MAX_OBJECT_BYTES {
            return Err(DumpError::ObjectTooLarge(self.line, Excess::Bytes));
        }
        Ok(())
    }

    /// Judges by the text, since an item that was cut off cannot be decoded.
    fn seems_to_be_object(&self) -> bool {
        let has = |key: &[u8]| self.text.windows(key.len()).any(|text| text == key);
        has(b"apiVersion")
            || (has(b"metadata") && has(b"uid"))
            || self.kind.as_deref().is_some_and(kinds::may_be_read)
    }

    /// Whether the line may be nested too deeply. Only free content, which `check` does not read, is indented so far. kubectl
    /// indents by at least one column a level.
    fn may_be_too_deep(&self, line: &str) -> bool {
        let limit = self.indent.unwrap_or_default() + MAX_YAML_DEPTH - 4;
        line.len() - line.trim_start_matches([' ', '-']).len() >= limit
    }

    fn decode(&self) -> Result<Value, DumpError> {
        if self.text.is_empty() {
            return Ok(Value::Null);
        }
        let text = utf8(&self.text, self.line)?;
        let decode = |text: &str| yaml::decode_up_to(text.as_bytes(), MAX_OBJECT_VALUES);
        let decoded = decode(text).or_else(|error| {
            if matches!(error, DecodeError::ExcessiveAliasing) {
                return Err(error);
            }
            let lines = text.lines().filter(|line| !self.may_be_too_deep(line));
            decode(&lines.map(with_missing_quotes).collect::<Vec<_>>().join("\n")).map_err(|_| error)
        });
        match decoded {
            Ok(decoded) => Ok(decoded.value),
            Err(DecodeError::TooDeep) => Err(DumpError::TooDeep(self.line, MAX_YAML_DEPTH)),
            Err(DecodeError::ExcessiveAliasing) => Err(DumpError::TooManyValues(self.line)),
            Err(error) => Err(DumpError::Invalid(self.line, error.to_string())),
        }
    }
}
