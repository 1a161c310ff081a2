//! Runs many cases on all cores, and shrinks a story that fails.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use crate::case::{Case, Launcher, Outcome, rule_of};
use crate::defaults::DefaultsRule;
use crate::evictions;
use crate::known::{self, Known};
use crate::scenes::story::{Rule, Story, defaults};
use crate::scenes::tally::Tally;
use crate::scenes::twins::checks::Check;

const PROGRESS: Duration = Duration::from_secs(10);

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// It records the evictions only at its end, so that a seed in the record has all its cases.
pub(crate) async fn search(launcher: &Launcher, cases: &[Case], record: Option<&Path>) -> Result<()> {
    ensure!(!cases.is_empty(), "no case would run");
    let known = Known::read()?;
    let runs = stream::iter(cases).map(async |case| (case, launcher.run(case).await));
    let mut runs = runs.buffer_unordered(cores()).enumerate();
    let (began, mut shown, mut seconds) = (Instant::now(), Instant::now(), 0);
    let (mut stories, mut twins) = (Tally::default(), Tally::default());
    let (mut evicted, mut accepted) = (Vec::new(), 0);
    let mut failed: BTreeMap<String, Vec<String>> = BTreeMap::new();
    while let Some((index, (case, outcome))) = runs.next().await {
        if let Ok(outcome) = &outcome {
            seconds += outcome.seconds;
            match case {
                Case::Story(_) | Case::OldAge | Case::Silence | Case::Rollouts(_) | Case::Blocking(_) => {
                    stories.add(&outcome.tally);
                }
                Case::Twins(_) => twins.add(&outcome.tally),
            }
            evicted.push((case.to_string(), outcome.evictions.clone()));
        }
        let verdict = outcome.map_or_else(|error| format!("Error: {error:#}"), |outcome| outcome.verdict);
        if let Some(violation) = known.first_new(&case.to_string(), &verdict) {
            eprintln!("SEED={case}  {violation}");
            failed
                .entry(rule_of(violation).to_owned())
                .or_default()
                .push(case.to_string());
        } else if !verdict.is_empty() {
            accepted += 1;
        }
        if shown.elapsed() > PROGRESS || index + 1 == cases.len() {
            shown = Instant::now();
            let (done, all, count) = (index + 1, cases.len(), failed.values().flatten().count());
            eprintln!(
                "{done} of {all} cases, {count} new and {accepted} known failures: {} virtual minutes in {:.0?}",
                seconds / 60,
                began.elapsed()
            );
        }
    }
    eprintln!("\nStories\n{stories}");
    let mut unused = Vec::new();
    if let Some(Case::Rollouts(_)) = cases.first() {
        unused.extend(stories.unused(&crate::rollouts::Rule::ALL));
    } else if let Some(Case::Blocking(_)) = cases.first() {
        unused.extend(stories.unused(&crate::blocking::Rule::ALL));
    } else {
        unused.extend(stories.unused(&DefaultsRule::ALL));
        if cases
            .iter()
            .any(|case| !case.to_string().starts_with(defaults::PREFIX))
        {
            unused.extend(stories.unused(Rule::ALL));
        }
    }
    if cases.iter().any(|case| matches!(case, Case::Twins(_))) {
        eprintln!("Twins\n{twins}");
        unused.extend(twins.unused(&Check::ALL));
    }
    if let Some(directory) = record {
        evictions::record(directory, &evicted)?;
    }
    let kinds = failed
        .iter()
        .map(|(rule, cases)| format!("{rule}: {}", cases.join(" ")));
    ensure!(
        failed.is_empty(),
        "{} does not list these failures. Repeat and shrink one with make simulate SEED=...\n{}",
        known::FILE,
        kinds.collect::<Vec<_>>().join("\n")
    );
    ensure!(
        unused.is_empty(),
        "No case failed, but these rules never applied, so search more seeds: {}",
        unused.join(" ")
    );
    Ok(())
}

/// Prints a case, and if it is a story that fails, the simplest form that breaks the same rule.
#[allow(clippy::print_stdout, reason = "it is what was asked for")]
pub(crate) async fn explain(launcher: &Launcher, case: Case) -> Result<()> {
    let outcome = launcher.run(&case).await?;
    let passes = outcome.passes();
    match &case {
        Case::Twins(_) | Case::OldAge | Case::Silence | Case::Rollouts(_) | Case::Blocking(_) => {
            println!("{outcome}");
        }
        Case::Story(path) => {
            println!("{}\n{outcome}", Story::find(path)?);
            if !passes {
                let (path, outcome) = shrink(launcher, path.clone(), outcome).await?;
                println!("\nShrunk to SEED={path}\n{}\n{outcome}", Story::find(&path)?);
            }
        }
    }
    ensure!(passes, "{case} fails");
    Ok(())
}

/// Takes the first simpler form that fails in the same way, so the number of cores changes nothing.
async fn shrink(launcher: &Launcher, mut path: String, mut outcome: Outcome) -> Result<(String, Outcome)> {
    let mut first = 0;
    loop {
        let count = Story::find(&path)?.simpler().len();
        // The forms before the last success have probably failed before, so they come last.
        let forms = (0..count).map(|offset| (first + offset) % count);
        let forms: Vec<_> = forms.map(|index| (index, format!("{path}/{index}"))).collect();
        let runs = stream::iter(forms)
            .map(async |(index, form)| (launcher.run(&Case::Story(form.clone())).await, index, form));
        let mut runs = runs.buffered(cores());
        (outcome, first, path) = loop {
            match runs.next().await {
                Some((Ok(simpler), index, form)) if simpler.rule() == outcome.rule() => {
                    break (simpler, index, form);
                }
                Some(_) => {}
                None => return Ok((path, outcome)),
            }
        };
        eprintln!("shrinking: {path}");
    }
}
