//! The failures that have been diagnosed, and so do not fail a search.

use anyhow::{Context as _, Result, bail, ensure};

use crate::case::{Case, rule_of};
use crate::scenes::story::Rule;
use crate::scenes::twins::checks::Check;

pub(crate) const FILE: &str = "tests/known-failures.txt";

pub(crate) struct Known(Vec<Failure>);

struct Failure {
    case: String,
    rule: String,
    cause: String,
}

impl Failure {
    fn parse(line: &str) -> Result<Self> {
        let words: Vec<_> = line.split_whitespace().collect();
        let [case, rule, _, ..] = words[..] else {
            bail!("a line needs a seed, a check and a cause");
        };
        let is_check = match case.parse()? {
            Case::OldAge | Case::Silence | Case::Rollouts(_) | Case::Blocking(_) => false,
            Case::Twins(_) => Check::ALL.iter().any(|one| format!("{one:?}") == rule),
            Case::Story(path) => {
                ensure!(path.parse::<u64>().is_ok(), "{path} is no seed");
                Rule::ALL.iter().any(|one| format!("{one:?}") == rule)
            }
        };
        ensure!(is_check, "{case} has no check {rule}");
        Ok(Self {
            case: case.to_owned(),
            rule: rule.to_owned(),
            cause: words[2..].join(" "),
        })
    }
}

impl Known {
    /// It is not compiled in, so that a new line needs no optimized build.
    pub(crate) fn read() -> Result<Self> {
        let text = std::fs::read_to_string(format!("{}/../{FILE}", env!("CARGO_MANIFEST_DIR")));
        Self::parse(&text.context(FILE)?)
    }

    fn parse(text: &str) -> Result<Self> {
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let failures = lines.map(|line| Failure::parse(line).with_context(|| format!("{FILE}: {line}")));
        failures.collect::<Result<_>>().map(Self)
    }

    /// Prints what is listed for a case, and returns the first line of its verdict that is not.
    pub(crate) fn first_new<'v>(&self, case: &str, verdict: &'v str) -> Option<&'v str> {
        let listed = || self.0.iter().filter(|one| one.case == case);
        for Failure { rule, cause, .. } in listed() {
            if verdict.lines().any(|line| rule_of(line) == rule) {
                eprintln!("SEED={case}  known to fail {rule}: {cause}");
            } else {
                eprintln!("SEED={case}  no longer fails {rule}: remove it from {FILE}");
            }
        }
        verdict
            .lines()
            .find(|line| listed().all(|one| one.rule != rule_of(line)))
    }
}

#[test]
fn a_line_covers_one_check_of_one_case() -> Result<()> {
    let known = Known::parse("# A comment.\n\n17  NothingIsLeft  A race.\n")?;
    for (case, verdict, expected) in [
        ("17", "", None),
        ("17", "NothingIsLeft: a", None),
        ("17", "NothingIsLeft: a\nBudgetHolds: b", Some("BudgetHolds: b")),
        ("17", "Panic: b\nNothingIsLeft: a", Some("Panic: b")),
        ("170", "NothingIsLeft: a", Some("NothingIsLeft: a")),
        ("twins-17", "NothingIsLeft: a", Some("NothingIsLeft: a")),
    ] {
        assert_eq!(known.first_new(case, verdict), expected, "{case}");
    }
    Ok(())
}

#[test]
fn a_line_needs_a_seed_one_of_its_checks_and_a_cause() {
    assert!(Known::parse("twins-17 NoLongerDown A race.").is_ok());
    for line in [
        "17 BudgetHolds",
        "17 Panic A race.",
        "17 NoLongerDown A race.",
        "0..20 BudgetHolds A race.",
        // What goes wrong with the defaults is fixed, and never listed.
        "defaults-17 NoRejection A race.",
        "hook_blocks BudgetHolds A race.",
    ] {
        assert!(Known::parse(line).is_err(), "{line}");
    }
}
