//! Reads a dump file as UTF-8, and recognizes stray output such as warnings and logs. Also converts UTF-16, because Windows
//! PowerShell saves a command's output in that encoding.

use std::io::{self, BufRead, BufReader, Read};

use drydock_connect::objects::{Excess, MAX_OBJECT_BYTES};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::error::DumpError;

const BUFFER_BYTES: usize = 64 << 10;
/// `kubectl cluster-info dump` prints each container's log between a line with this prefix and the same line with `END`.
const START_OF_LOG: &[u8] = b"==== START logs for container ";
/// A byte order mark can also occur inside the text, if several files were concatenated.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// How kubectl begins a warning on standard error, which `2>&1` puts into the dump.
const WARNING: &[u8] = b"Warning: ";
const ERRORS: [&[u8]; 5] = [
    b"Error from server",
    b"error: the server ",
    b"error: You must be logged in",
    b"The connection to the server ",
    b"Unable to connect to the server",
];
/// How `kubectl get` begins its output without `-o`.
const TABLES: [&[u8]; 2] = [b"NAME   ", b"NAMESPACE   "];
/// How many bytes the first read returns at least. The decoder returns its first three by themselves, which are too few to
/// recognize a warning.
const HEAD_BYTES: u64 = 512;

/// Whether the line begins like a line of klog, kubectl's logger: `E0102 03:04:05`.
fn is_log(line: &[u8]) -> bool {
    let [b'I' | b'W' | b'E' | b'F', rest @ ..] = line else {
        return false;
    };
    let shape = rest
        .iter()
        .map(|byte| if byte.is_ascii_digit() { b'0' } else { *byte });
    shape.take(13).eq(*b"0000 00:00:00")
}

/// Receives the JSON of a file's objects, each with a line number for error messages. Of an object whose kind `check` does not
/// read, the YAML reader passes on only the kind.
pub(super) trait Sink {
    /// Takes the template from which Helm has rendered the next document.
    fn set_helm_source(&mut self, template: Option<&[u8]>);
    /// Takes an item of a list.
    fn add_item(&mut self, json: &str, line: usize) -> Result<(), DumpError>;
    /// Takes a top-level object. For a list, it is called after `add_item`, with the list's other fields, such as `kind`.
    fn add_document(&mut self, json: &str, line: usize) -> Result<(), DumpError>;
}

pub(super) struct DumpText<'a> {
    pub(super) bytes: BufReader<Box<dyn Read + 'a>>,
    /// The number of the line that is read next.
    pub(super) line: usize,
}

impl<'a> DumpText<'a> {
    pub(super) fn new(source: impl Read + 'a) -> Result<Self, DumpError> {
        let mut text = DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(source);
        let mut head = Vec::new();
        text.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        let bytes: Box<dyn Read> = Box::new(io::Cursor::new(head).chain(text));
        Ok(Self {
            bytes: BufReader::with_capacity(BUFFER_BYTES, bytes),
            line: 1,
        })
    }

    /// Skips white space and warnings, and returns the byte that follows.
    pub(super) fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            match self.bytes.fill_buf()? {
                rest if rest.starts_with(BYTE_ORDER_MARK) => self.bytes.consume(BYTE_ORDER_MARK.len()),
                rest if rest.starts_with(WARNING) => drop(self.piece()?),
                [byte, ..] if byte.is_ascii_whitespace() => {
                    self.line += usize::from(*byte == b'\n');
                    self.bytes.consume(1);
                }
                rest => return Ok(rest.first().copied()),
            }
        }
    }

    /// The next line, without its line break. A kubectl warning or a container's log is returned as one empty line. `None` at the
    /// end of the file.
    pub(super) fn next_line(&mut self) -> Result<Option<Vec<u8>>, DumpError> {
        let number = self.line;
        let Some(mut line) = self.piece()? else {
            return Ok(None);
        };
        if line.contains(&0) {
            return Err(DumpError::NotText(number));
        }
        if line.len() > MAX_OBJECT_BYTES {
            return Err(DumpError::ObjectTooLarge(self.line, Excess::Bytes));
        }
        if line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        if line.starts_with(WARNING) {
            return Ok(Some(Vec::new()));
        }
        if TABLES.iter().any(|header| line.starts_with(header)) {
            return Err(DumpError::Table(number));
        }
        if is_log(&line) {
            return Err(DumpError::Log(number));
        }
        if ERRORS.iter().any(|error| line.starts_with(error)) {
            return Err(DumpError::Incomplete(
                number,
                String::from_utf8_lossy(&line).into_owned(),
            ));
        }
        let Some(container) = line.strip_prefix(START_OF_LOG) else {
            return Ok(Some(line));
        };
        let end = [b"==== END logs for container ", container].concat();
        while !self.piece()?.ok_or(DumpError::Truncated)?.ends_with(&end) {}
        Ok(Some(Vec::new()))
    }

    /// Reads a line. A line that exceeds `MAX_OBJECT_BYTES` is returned in pieces.
    fn piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        let (mut line, most) = (Vec::new(), MAX_OBJECT_BYTES as u64 + 1);
        if self.bytes.by_ref().take(most).read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }
        self.line += usize::from(line.pop_if(|byte| *byte == b'\n').is_some());
        line.pop_if(|byte| *byte == b'\r');
        Ok(Some(line))
    }
}

/// Checks that an object's bytes are UTF-8. `line` is where the object begins, for the error.
pub(super) fn utf8(object: &[u8], line: usize) -> Result<&str, DumpError> {
    str::from_utf8(object).map_err(|_| DumpError::NotText(line))
}
