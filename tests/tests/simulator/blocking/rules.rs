//! The rules, judged by what has really happened to the pod. They read nothing that Drydock reports.

use std::time::Duration;

use tokio::time::Instant;

use super::plot::{BLOCK, Backup, Evictor, Life, Loss, Plot, Setup};
use crate::scenes::findings::{Findings, first_of};
use crate::scenes::plot::{Drainer, Notice};

/// How long Drydock may take to see a change of the pod or of its hook.
const REACTION: Duration = Duration::from_secs(2);
/// One for each evictor and each change, which may all end a request.
const MOST_REQUESTS: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Under `onFailure: Block`, nobody evicts a pod whose backup has not succeeded.
    BackupComesFirst,
    /// Drydock's own drain destroys no emptyDir and no pod without a controller, unless the backup has succeeded.
    UnsavedDataStays,
    /// The pod leaves once it runs and its backup works.
    SavedPodLeaves,
    /// Requests do not replace each other without end.
    RequestsEnd,
}

impl Rule {
    pub(crate) const ALL: [Self; 4] = [
        Self::BackupComesFirst,
        Self::UnsavedDataStays,
        Self::SavedPodLeaves,
        Self::RequestsEnd,
    ];
}

/// What the scene knows. Each list has the oldest entry first.
pub(super) struct Truth {
    pub(super) began: Instant,
    pub(super) setups: Vec<(Instant, Setup)>,
    pub(super) lives: Vec<(Instant, Life)>,
    /// When the pod's data was first saved.
    pub(super) saved: Option<Instant>,
    pub(super) evicted: Option<Instant>,
    /// Whether the eviction came while no replica of the bridge could answer.
    pub(super) has_failed_open: bool,
    pub(super) requests: usize,
}

impl Truth {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            setups: Vec::new(),
            lives: Vec::new(),
            saved: None,
            evicted: None,
            has_failed_open: false,
            requests: 0,
        }
    }
}

/// The values that Drydock may have seen at this time.
fn seen<T: Copy>(values: &[(Instant, T)], at: Instant) -> Vec<T> {
    let settled = values.iter().rposition(|(since, _)| *since + REACTION <= at);
    let possible = values.iter().skip(settled.unwrap_or_default());
    possible
        .filter(|(since, _)| *since <= at)
        .map(|(_, value)| *value)
        .collect()
}

pub(super) fn judge(plot: &Plot, truth: &Truth) -> Findings {
    let mut findings = Findings::default();
    let at = truth.evicted.unwrap_or_else(Instant::now);
    let is_kept = truth.evicted.is_none() || truth.saved.is_some_and(|saved| saved <= at);
    let has_passed = |second: u64| truth.began + Duration::from_secs(second) <= at;
    let mut evictors = plot.evictors.clone();
    evictors.retain(|(second, _)| has_passed(*second));
    let has =
        |holds: &dyn Fn(u64, Evictor) -> bool| evictors.iter().any(|(second, one)| holds(*second, *one));

    if seen(&truth.setups, at).iter().all(|setup| *setup == BLOCK) {
        let is_doomed = has(
            &|_, one| matches!(one, Evictor::Drainer(Drainer::Spot(notice)) if notice != Notice::AwsLabel),
        );
        let is_overruled = has(&|second, one| match one {
            Evictor::Requester {
                deadline: Some(after),
            } => has_passed(second + after),
            Evictor::Maintenance {
                skips: Some(after), ..
            } => plot.loss == Loss::Unseen && has_passed(second + after),
            _ => false,
        });
        let has_never_run =
            matches!(plot.backup, Backup::Call(_)) && seen(&truth.lives, at).contains(&Life::NeverStarted);
        let excuse = || {
            first_of([
                (is_doomed, "spot notice"),
                (is_overruled, "a person's deadline"),
                (has_never_run, "never started"),
                (truth.has_failed_open, "the bridge failed open"),
            ])
        };
        findings.expect_unless(
            Rule::BackupComesFirst,
            is_kept,
            excuse,
            "the pod was evicted without its backup",
        );
    }
    if plot.loss != Loss::Unseen && !has(&|_, one| !matches!(one, Evictor::Maintenance { .. })) {
        findings.expect(
            Rule::UnsavedDataStays,
            is_kept,
            "the maintenance has destroyed data that nothing had saved",
        );
    }
    // Drydock replaces no request of a person, and a request runs no step that is newer than itself or has ended already.
    let has_missed = has(&|_, one| matches!(one, Evictor::Requester { .. }))
        && (plot.setup != BLOCK || truth.setups.len() > 2 || plot.life == Life::NeverStarted);
    findings.expect_unless(
        Rule::SavedPodLeaves,
        truth.evicted.is_some(),
        || has_missed.then_some("a person's request has missed the backup"),
        "the pod stays although its backup works",
    );
    let requests = format!("the pod has had {} requests", truth.requests);
    findings.expect(Rule::RequestsEnd, truth.requests <= MOST_REQUESTS, &requests);
    findings
}
