//! Words of the commands that people are advised to run.

/// The text as one word of a shell command.
#[must_use]
pub fn quoted(word: &str) -> String {
    if word
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.:/@".contains(character))
    {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The command that prints the log of a Job.
#[must_use]
pub fn job_log(namespace: &str, job: &str) -> String {
    format!("kubectl logs job/{} -n {}", quoted(job), quoted(namespace))
}

/// kubectl's arguments for an object. The name of a PDB can be almost any text, such as `--all`.
pub(crate) fn object(kind: &str, name: &str, namespace: &str) -> String {
    let separator = if name.starts_with('-') { '/' } else { ' ' };
    format!("{kind}{separator}{} -n {namespace}", quoted(name))
}
