//! Terminal output: detects the size and colour support of standard output, and wraps, cuts and sanitizes text.

pub(crate) mod same_cluster;

use std::io::{IsTerminal as _, Write as _};

pub use drydock_drain::text::shell::quoted;
use terminal_size::{Height, Width, terminal_size_of};
use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

/// The width at which lines are wrapped or cut if standard output reports no width, as when it is not a terminal.
const DEFAULT_WIDTH: usize = 120;
/// The height to assume if the terminal does not report one.
const DEFAULT_HEIGHT: usize = 24;

/// The prefix that [`wrap_untrusted`] puts before each line after the first.
const CONTINUED: &str = "| ";

/// Whether text has colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Colour {
    /// Escape sequences are written.
    On,
    /// Plain text.
    Off,
}

/// What a piece of text means, and so which colour it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextStyle {
    /// Done, or as it should be.
    Good,
    /// Blocked, or wrong.
    Bad,
    /// Worth a look.
    Warning,
    Heading,
    /// Less important.
    Faint,
}

impl Colour {
    /// Wraps the text in the escape sequences for this style. With `Off`, returns the text unchanged.
    pub fn paint(self, meaning: TextStyle, text: &str) -> String {
        let code = match (self, meaning) {
            (Self::Off, _) => return text.to_owned(),
            (Self::On, TextStyle::Good) => "32",
            (Self::On, TextStyle::Bad) => "31",
            (Self::On, TextStyle::Warning) => "33",
            (Self::On, TextStyle::Heading) => "1",
            (Self::On, TextStyle::Faint) => "2",
        };
        format!("\u{1b}[{code}m{text}\u{1b}[0m")
    }
}

/// What standard output supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terminal {
    /// Whether output can be redrawn in place, as a live progress display needs.
    pub is_live: bool,
    /// Whether text has colours.
    pub colour: Colour,
}

impl Terminal {
    /// Detects the capabilities from whether standard output is a terminal, and from the environment variables `TERM` and
    /// `NO_COLOR` (<https://no-color.org>).
    pub fn detect() -> Self {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_none_or(|term| term.is_empty() || term == "dumb");
        Self::from_facts(std::io::stdout().is_terminal(), is_dumb, is_set("NO_COLOR"))
    }

    const fn from_facts(is_terminal: bool, is_dumb: bool, is_without_colour: bool) -> Self {
        let is_live = is_terminal && !is_dumb;
        Self {
            is_live,
            colour: if is_live && !is_without_colour {
                Colour::On
            } else {
                Colour::Off
            },
        }
    }

    /// The terminal's columns and rows. They are queried on each call, because the window can be resized.
    pub fn size() -> (usize, usize) {
        match terminal_size_of(std::io::stdout()) {
            Some((Width(columns), Height(rows))) => (columns.into(), rows.into()),
            None => (DEFAULT_WIDTH, DEFAULT_HEIGHT),
        }
    }
}

/// Writes lines for people to standard error. Control characters are replaced, but newlines are kept, so pass text from the
/// cluster through [`printable`] first.
pub fn note(text: &str) {
    for line in text.split('\n') {
        // A closed pipe, as with `2>&1 | head`, must not stop a command halfway. `eprintln!` would panic.
        drop(writeln!(std::io::stderr(), "{}", printable(line)));
    }
}

/// Cuts a line to a number of columns; a cut line ends with `~`. Also applies [`printable`], so that text from the cluster cannot
/// control the terminal.
pub fn cut(line: &str, columns: usize) -> String {
    let clean = printable(line);
    if clean.chars().count() <= columns {
        return clean;
    }
    let mut cut: String = clean.chars().take(columns.saturating_sub(1)).collect();
    cut.push('~');
    cut
}

/// How many rows a line takes on a terminal of this width, not counting its colour escape sequences.
pub fn shown_lines(line: &str, columns: usize) -> usize {
    textwrap::core::display_width(line)
        .div_ceil(columns.max(1))
        .max(1)
}

/// Shortens a name by cutting out its middle, since the names in a node pool differ at their end.
pub fn cut_middle(name: &str, columns: usize) -> String {
    let length = name.chars().count();
    let (head, tail) = (columns.div_ceil(2), columns / 2);
    if length <= columns {
        return printable(name);
    }
    cut(name, head) + &printable(&name.chars().skip(length - tail).collect::<String>())
}

/// Replaces newlines and tabs with spaces, and shows `?` for any other character that controls the terminal or the direction of
/// writing.
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|character| match character {
            '\n' | '\t' | '\u{2028}' | '\u{2029}' => ' ',
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '?',
            character if character.is_control() => '?',
            character => character,
        })
        .collect()
}

/// Breaks a text into lines of at most `columns`, at spaces where possible. A width below 10 counts as 10.
pub fn wrap(text: &str, columns: usize) -> Vec<String> {
    // Names and flags contain hyphens and slashes, and must stay in one piece.
    let options = Options::new(columns.max(10))
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    let text = printable(text).split_whitespace().collect::<Vec<_>>().join(" ");
    let lines = textwrap::wrap(&text, options).into_iter();
    lines.filter(|line| !line.is_empty()).map(String::from).collect()
}

/// [`wrap`] for text that quotes what users wrote. Continued lines get a prefix, so that none can be mistaken for the plugin's
/// advice or commands.
pub fn wrap_untrusted(text: &str, columns: usize) -> Vec<String> {
    wrap_with(text, columns, CONTINUED)
}

/// [`wrap`] with this ASCII text before each continued line.
pub fn wrap_with(text: &str, columns: usize, prefix: &str) -> Vec<String> {
    let mut lines = wrap(text, columns.saturating_sub(prefix.len()));
    for line in lines.iter_mut().skip(1) {
        line.insert_str(0, prefix);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colour_needs_a_terminal_that_wants_it() {
        for (is_terminal, is_dumb, no_color, is_live, colour) in [
            (true, false, false, true, Colour::On),
            (true, false, true, true, Colour::Off),
            (true, true, false, false, Colour::Off),
            (false, false, false, false, Colour::Off),
        ] {
            let terminal = Terminal::from_facts(is_terminal, is_dumb, no_color);
            assert_eq!(terminal, Terminal { is_live, colour });
        }
        assert_eq!(Colour::Off.paint(TextStyle::Bad, "x"), "x");
        assert_eq!(Colour::On.paint(TextStyle::Bad, "x"), "\u{1b}[31mx\u{1b}[0m");
    }

    #[test]
    fn lines_are_cut_and_cleaned() {
        assert_eq!(printable("a\nb\u{202e}c\u{2066}d\u{85}"), "a b?c?d?");
        assert_eq!(cut_middle("pool-of-nodes-x7k", 8), "poo~-x7k");
        assert_eq!(cut("abcdef", 6), "abcdef");
        assert_eq!(cut("abcdefg", 6), "abcde~");
        assert_eq!(cut("äöüäöüä", 6), "äöüäö~");
        assert_eq!(cut("a\u{1b}[2Jb\tc", 20), "a?[2Jb c");
    }

    #[test]
    fn shown_lines_count_what_is_seen() {
        for (line, expected) in [("", 1), ("abcd", 1), ("abcde", 2), ("\u{1b}[31mabcd\u{1b}[0m", 1)] {
            assert_eq!(shown_lines(line, 4), expected, "{line:?}");
        }
    }

    #[test]
    fn texts_are_wrapped_at_spaces() {
        assert_eq!(
            wrap("the budget allows\nno disruption at all", 12),
            ["the budget", "allows no", "disruption", "at all"]
        );
        assert_eq!(wrap("abcdefghijklmno p", 10), ["abcdefghij", "klmno p"]);
        assert_eq!(wrap("a abcdefghijklmno", 10), ["a", "abcdefghij", "klmno"]);
        assert_eq!(wrap(" see  shop/web-1", 10), ["see", "shop/web-1"]);
        assert!(wrap("", 10).is_empty());
        let long = "a ".repeat(250_000);
        assert_eq!(wrap(&long, usize::MAX / 2), [long.trim_end()]);
    }

    #[test]
    fn no_continued_line_passes_for_advice() {
        assert_eq!(
            wrap_untrusted("The PDB aaaaaaaaa Fix: echo FORGED", 20),
            ["The PDB aaaaaaaaa", "| Fix: echo FORGED"]
        );
    }
}
