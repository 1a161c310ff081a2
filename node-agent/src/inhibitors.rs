//! Which of logind's inhibitors block a reboot. Pure.

/// The most characters that are published of a text that another program chose.
const MAX_CHARACTERS: usize = 120;

/// A row of `systemd-inhibit --list`.
#[derive(Debug, Clone)]
pub(crate) struct Inhibitor {
    /// The inhibited operations, separated by colons.
    pub(crate) what: String,
    pub(crate) who: String,
    pub(crate) why: String,
    pub(crate) mode: String,
    pub(crate) pid: u32,
}

/// Names an inhibitor that blocks a reboot, if there is one.
///
/// logind cannot be relied on for this: it lets root pass `block` before systemd 257, and `block-weak` since.
pub(crate) fn blocker(inhibitors: &[Inhibitor]) -> Option<String> {
    let blocking = inhibitors
        .iter()
        .filter(|one| one.mode.starts_with("block") && one.what.split(':').any(|what| what == "shutdown"));
    // logind lists them in no particular order, and each change of the text is a write to the Node.
    let first = blocking.clone().min_by_key(|one| (&one.who, one.pid, &one.why))?;
    let others = match blocking.count() - 1 {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let why = match printable(&first.why) {
        why if why.is_empty() => why,
        why => format!(": {why}"),
    };
    let who = printable(&first.who);
    Some(format!(
        "shutdown inhibitor \"{who}\" (PID {}){others}{why}",
        first.pid
    ))
}

/// Makes a text of another program fit for one line of a status, without a final period.
pub(crate) fn printable(text: &str) -> String {
    let characters = text.chars().take(MAX_CHARACTERS);
    let line: String = characters
        .map(|one| if one.is_control() { ' ' } else { one })
        .collect();
    line.trim().trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inhibitor(what: &str, mode: &str, who: &str, why: &str) -> Inhibitor {
        Inhibitor {
            what: what.to_owned(),
            who: who.to_owned(),
            why: why.to_owned(),
            mode: mode.to_owned(),
            pid: 412,
        }
    }

    #[test]
    fn only_an_inhibitor_that_blocks_shutdown_counts() {
        for (what, mode, blocks) in [
            ("shutdown", "block", true),
            ("sleep:shutdown:idle", "block", true),
            ("shutdown", "block-weak", true),
            ("shutdown", "delay", false),
            ("sleep:handle-reboot-key", "block", false),
        ] {
            let found = blocker(&[inhibitor(what, mode, "APT", "Upgrading.")]);
            let expected = r#"shutdown inhibitor "APT" (PID 412): Upgrading"#;
            assert_eq!(found.as_deref(), blocks.then_some(expected), "{what} {mode}");
        }
    }

    #[test]
    fn the_text_is_one_short_line_in_any_order() {
        let mut all = [
            inhibitor("shutdown", "block", "backup", &"ü".repeat(10_000)),
            inhibitor("shutdown", "block", "APT\n\x1b", ""),
        ];
        for _ in 0..2 {
            assert_eq!(
                blocker(&all).unwrap(),
                r#"shutdown inhibitor "APT" (PID 412) and 1 more"#
            );
            all.reverse();
        }
        assert_eq!(blocker(&all[..1]).unwrap().matches('ü').count(), MAX_CHARACTERS);
    }
}
