//! The live screen of a command that waits.

use crate::error::Error;
use crate::output::print;
use crate::terminal::{Terminal, shown_lines};

/// A block of lines on the terminal that is redrawn in place.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    lines: usize,
}

impl Frame {
    /// Replaces what was drawn before.
    pub(crate) fn draw(&mut self, lines: &[String]) -> Result<(), Error> {
        let mut text = String::new();
        if self.lines > 0 {
            // Move the cursor up to the frame's first line, and clear the screen from there.
            text.push_str("\u{1b}[");
            text.push_str(&self.lines.to_string());
            text.push_str("A\r\u{1b}[J");
        }
        for line in lines {
            text.push_str(line);
            text.push('\n');
        }
        // Count the lines as the terminal shows them: a suggested command may be wider than the terminal, and then wraps.
        let (columns, _) = Terminal::size();
        self.lines = lines.iter().map(|line| shown_lines(line, columns)).sum();
        print(&text)
    }
}
