//! Builds the shell commands that reports advise people to run. Tenants choose many of the arguments, so each argument is quoted
//! once, for a POSIX shell, and nothing is ever inserted into a quoted argument.

use crate::text::names::MAX_NAME_BYTES;

/// The text as one word of a shell command.
pub fn quoted(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.:/@".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Splits a command whose arguments are [`quoted`] into its words. Each word keeps its quotes.
///
/// A hostile argument cannot change the split: [`quoted`] puts every space inside quotes, writes a backslash outside quotes only
/// to escape a quote, and closes every quote. Nor can an argument be taken for shell syntax such as `|`, since it keeps its
/// quotes.
pub fn words(command: &str) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    command.split(move |character| {
        let is_literal = is_quoted || is_escaped;
        is_quoted ^= character == '\'' && !is_escaped;
        is_escaped = character == '\\' && !is_literal;
        character == ' ' && !is_literal
    })
}

/// Whether a report prints the name unchanged. If the report truncated or sanitized the name, a command that contains it would
/// refer to another object.
pub fn can_print(name: &str) -> bool {
    let is_kept = |character: char| matches!(character, ' '..='~') || character.is_alphanumeric();
    name.len() <= MAX_NAME_BYTES && name.chars().all(is_kept)
}

/// The command that prints the log of a Job.
pub fn job_log(namespace: &str, job: &str) -> String {
    format!("kubectl logs job/{} -n {}", quoted(job), quoted(namespace))
}

/// kubectl's arguments for an object. A PDB can have a name such as `--all`, so a name that looks like a flag is written as
/// `KIND/NAME`.
pub fn object(kind: &str, name: &str, namespace: &str) -> String {
    let separator = if name.starts_with('-') { '/' } else { ' ' };
    format!("{kind}{separator}{} -n {}", quoted(name), quoted(namespace))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Short texts over an alphabet of five characters cover every case: `quoted` and `words` treat any other character like one
    /// of these, and the only state of `words` is whether it is in a quote or an escape.
    #[test]
    fn every_quoted_text_stays_one_word() {
        let mut texts = vec![String::new()];
        for _ in 0..=5 {
            for word in texts.iter().map(|text| quoted(text)) {
                let command = format!("get {word} | {word}");
                assert_eq!(words(&command).collect::<Vec<_>>(), ["get", &word, "|", &word]);
                assert_ne!(word, "|");
            }
            let longer = |text: &String| ['a', ' ', '\'', '\\', '|'].map(|next| format!("{text}{next}"));
            texts = texts.iter().flat_map(longer).collect();
        }
    }

    #[test]
    fn a_name_that_a_report_would_change_is_in_no_command() {
        assert!(can_print("o'brien | café"));
        for name in ["a\nb", "a\tb", "a\u{1b}", "a\u{202e}", &"a".repeat(254)] {
            assert!(!can_print(name), "{name:?}");
        }
    }
}
