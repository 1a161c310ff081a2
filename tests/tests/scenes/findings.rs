//! What the checks of stories and twins have found, and what they have excused.

use std::collections::BTreeSet;
use std::fmt::Debug;

use super::tally::Tally;

/// A case in which the manual allows what a rule forbids.
pub(crate) type Excuse = Option<&'static str>;

/// The first of these excuses that holds.
pub(crate) fn first_of<const N: usize>(excuses: [(bool, &'static str); N]) -> Excuse {
    excuses
        .into_iter()
        .find_map(|(holds, excuse)| holds.then_some(excuse))
}

#[derive(Default)]
pub(crate) struct Findings {
    /// Each begins with its rule and a colon.
    pub(crate) violations: Vec<String>,
    pub(crate) tally: Tally,
}

impl Findings {
    pub(crate) fn expect(&mut self, rule: impl Debug + Copy, holds: bool, otherwise: &str) {
        self.expect_unless(rule, holds, || None, otherwise);
    }

    pub(crate) fn expect_unless(
        &mut self,
        rule: impl Debug + Copy,
        holds: bool,
        excuse: impl FnOnce() -> Excuse,
        otherwise: &str,
    ) {
        let excuse = if holds { None } else { excuse() };
        self.tally.count(rule, excuse);
        if !holds && excuse.is_none() {
            self.violations.push(format!("{rule:?}: {otherwise}"));
        }
    }

    /// Takes the excuse, if any, of each time that a rule did not hold. Equal ones count once.
    pub(crate) fn expect_excused(
        &mut self,
        rule: impl Debug + Copy,
        breaches: impl IntoIterator<Item = Excuse>,
        otherwise: &str,
    ) {
        let excuses: BTreeSet<_> = breaches.into_iter().collect();
        if excuses.is_empty() {
            self.tally.count(rule, None);
        }
        for excuse in excuses {
            self.expect_unless(rule, false, || excuse, otherwise);
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.tally.add(&other.tally);
    }
}

#[test]
fn an_excuse_covers_only_its_own_breach() {
    let mut findings = Findings::default();
    findings.expect_excused(1, [], "first");
    findings.expect_excused(2, [Some("a deadline")], "second");
    findings.expect_excused(3, [Some("a deadline"), None], "third");
    assert_eq!(findings.violations, ["3: third"]);
    let excused = [1, 2, 3].map(|rule| findings.tally.has_excused(rule, "a deadline"));
    assert_eq!(excused, [false, true, true]);
}
