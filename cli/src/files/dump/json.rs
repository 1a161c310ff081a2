//! Splits a JSON dump into its objects, and strips their whitespace. The items of a top-level list are passed on one by one, so
//! the scanner does not buffer the whole list.
//!
//! Invalid UTF-8 is replaced, because `kubectl get --raw` passes it on in an object's `fieldsV1`.

use std::io::BufRead as _;

use drydock_connect::objects::{Excess, MAX_OBJECT_BYTES};

use super::error::{DumpError, MAX_JSON_DEPTH};
use super::text::{DumpText, Sink};

pub(super) fn read(text: &mut DumpText<'_>, dump: &mut impl Sink) -> Result<(), DumpError> {
    let mut bracket_line = None;
    while let Some(next) = text.peek()? {
        let line = text.line;
        if matches!(next, b'{' | b'[') {
            bracket_line = (next == b'[').then_some(line);
            document(text, dump)?;
        } else if bracket_line == Some(line) {
            // If text follows `[...]` on the same line, assume that the line is a shell prompt, such as `[me@host ~]$`.
            return Err(DumpError::Preamble(line));
        } else if !matches!(text.next_line()?.as_deref(), Some(b"" | b"---" | b"null")) {
            return Err(DumpError::Invalid(line, "this is not JSON".to_owned()));
        }
    }
    Ok(())
}

/// The state of scanning one JSON document.
#[derive(Default)]
struct Scanner {
    /// The document's text so far, without the list items that were already passed on.
    json: Vec<u8>,
    depth: usize,
    /// Where in `json` the content of the latest map or list at `MAX_JSON_DEPTH` begins.
    too_deep: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// How many `\u` escapes there were since the last list item. Each counts as one byte, and not as six.
    escapes: usize,
    /// While the scanner is inside the array of list items: that array's nesting depth.
    items: Option<usize>,
    /// Where the current list item begins: its offset in `json`, and its line.
    item: (usize, usize),
}

fn document(text: &mut DumpText<'_>, dump: &mut impl Sink) -> Result<(), DumpError> {
    let (mut scanner, first_line) = (Scanner::default(), text.line);
    loop {
        let chunk = text.bytes.fill_buf()?;
        if chunk.is_empty() {
            return Err(DumpError::Truncated);
        }
        let end = scanner.scan(chunk, &mut text.line, dump)?;
        let length = chunk.len();
        text.bytes.consume(end.unwrap_or(length));
        if scanner.json.len() > MAX_OBJECT_BYTES + 5 * scanner.escapes.min(MAX_OBJECT_BYTES) {
            return Err(DumpError::ObjectTooLarge(
                first_line.max(scanner.item.1),
                Excess::Bytes,
            ));
        }
        if end.is_some() {
            let is_array = scanner.json.starts_with(b"[");
            let json = if is_array { b"{}" } else { scanner.json.as_slice() };
            return dump.add_document(&String::from_utf8_lossy(json), first_line);
        }
    }
}

impl Scanner {
    /// Scans a chunk of the file. If the document ends in this chunk, returns how many of the chunk's bytes belong to it.
    fn scan(
        &mut self,
        chunk: &[u8],
        line: &mut usize,
        dump: &mut impl Sink,
    ) -> Result<Option<usize>, DumpError> {
        for (index, &byte) in chunk.iter().enumerate() {
            if self.is_in_string {
                self.escapes += usize::from(self.is_escaped && byte == b'u');
                self.is_in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
                self.json.push(byte);
                continue;
            }
            match byte {
                b' ' | b'\t' | b'\r' => {}
                b'\n' => *line += 1,
                0 => return Err(DumpError::NotText(*line)),
                // Only items that are no maps or lists remain in `json`, and need their commas.
                b',' if self.items == Some(self.depth) && matches!(self.json.last(), Some(b'[' | b',')) => {}
                b'{' | b'[' => self.open(byte, *line),
                b'}' | b']' => {
                    self.close(byte, dump)?;
                    if self.depth == 0 {
                        return Ok(Some(index + 1));
                    }
                }
                _ => {
                    self.is_in_string = byte == b'"';
                    self.json.push(byte);
                }
            }
        }
        Ok(None)
    }

    fn open(&mut self, bracket: u8, line: usize) {
        let begins_items = self.depth == 0 || (self.depth == 1 && self.json.ends_with(br#""items":"#));
        if self.items == Some(self.depth) {
            self.item = (self.json.len(), line);
        } else if bracket == b'[' && begins_items {
            self.items = Some(self.depth + 1);
        }
        self.depth += 1;
        self.json.push(bracket);
        if self.depth == MAX_JSON_DEPTH {
            self.too_deep = self.json.len();
        }
    }

    fn close(&mut self, bracket: u8, dump: &mut impl Sink) -> Result<(), DumpError> {
        if self.depth == MAX_JSON_DEPTH {
            self.json.truncate(self.too_deep);
        }
        if self.items.take_if(|depth| *depth == self.depth).is_some() {
            self.json.pop_if(|byte| *byte == b',');
        }
        self.json.push(bracket);
        self.depth -= 1;
        if self.items == Some(self.depth) {
            let (start, line) = self.item;
            dump.add_item(
                &String::from_utf8_lossy(self.json.get(start..).unwrap_or_default()),
                line,
            )?;
            self.json.truncate(start);
            self.escapes = 0;
        }
        Ok(())
    }
}
