//! The output of every program's log. Its lines repeat responses of the cluster, which repeat what tenants wrote.

use std::io::{self, Stderr, Write};

/// Writes each buffer as one line, with its control characters escaped, so that no text can forge another line or command
/// the terminal. `tracing_subscriber` writes each event as one buffer.
#[derive(Debug)]
pub struct LogLine<W>(W);

impl LogLine<Stderr> {
    /// For `with_writer`.
    pub fn stderr() -> Self {
        Self(io::stderr())
    }
}

impl<W: Write> Write for LogLine<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut line = Vec::with_capacity(event.len());
        for character in String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event)).chars() {
            let breaks_or_reorders = matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            // JSON's escapes, so that a log in that format stays valid.
            match character {
                '\n' => line.extend(b"\\n"),
                _ if character.is_control() || breaks_or_reorders => {
                    write!(line, "\\u{:04x}", u32::from(character))?;
                }
                _ => line.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        line.push(b'\n');
        self.0.write_all(&line).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_that_repeats_a_tenant_stays_one_line() {
        let mut log = LogLine(Vec::new());
        let event = "WARN denied: ä\r\nINFO forged \u{1b}[2J\u{9b}\u{202e}\n";
        log.write_all(event.as_bytes()).unwrap();
        assert_eq!(
            String::from_utf8(log.0).unwrap(),
            "WARN denied: ä\\u000d\\nINFO forged \\u001b[2J\\u009b\\u202e\n"
        );
    }
}
