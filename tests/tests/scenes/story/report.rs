//! The report on a story is true: it has what the drains did, at the right times, and nothing that did not happen.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_client::evictionhook::hook_name;
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use super::Rule;
use super::facts::Facts;
use super::rules::{BLIND, is_eviction};
use super::waits::REACTION;
use crate::fixture::{name, now};
use crate::scenes::downtime::Outage;
use crate::scenes::findings::first_of;
use crate::scenes::history::{Change, Deed, revision, uid};
use crate::scenes::moves::is_marked;
use crate::scenes::scene::App;
use crate::scenes::tally::Tally;
use crate::scenes::trial::{Trial, has_ended, node_of, serves};
use crate::scenes::twins::reported::was_drained;

/// A workload is followed for at least a minute after a serving pod has left a drained node.
const FOLLOWED: Duration = Duration::from_secs(55);

/// A recorder that is killed has last stored the history at most so long before.
const HEARTBEAT: Duration = Duration::from_secs(65);

struct Audit<'a> {
    trial: &'a Trial<'a>,
    facts: &'a Facts,
    report: &'a Value,
    pods: &'a [Change],
    tally: Tally,
}

/// The time in a field of the report. One that is missing has not come yet.
fn instant(time: &Value) -> Instant {
    let time = time.as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let age = time.and_then(|time| now().duration_since(time).try_into().ok());
    Instant::now() - age.unwrap_or(Duration::ZERO)
}

pub(super) fn is_true_to(trial: &Trial<'_>, facts: &Facts, report: &Value) -> Result<Tally> {
    let pods = &trial.history.changes("Pod");
    let mut audit = Audit {
        tally: Tally::default(),
        trial,
        facts,
        report,
        pods,
    };
    for app in &trial.scene.apps {
        audit.app(app, &trial.outages(app.name))?;
    }
    facts.tasks.keys().try_for_each(|task| audit.task(task))?;
    audit.gaps()?;
    Ok(audit.tally)
}

impl<'a> Audit<'a> {
    fn rows(&self, list: &str, workload: &str) -> Vec<&'a Value> {
        let rows = self.report[list].as_array().into_iter().flatten();
        rows.filter(|row| row["name"] == workload).collect()
    }

    /// A gap excuses what the report omits, so it may be no longer than the faults that explain it.
    fn gaps(&self) -> Result<()> {
        let began = self
            .trial
            .history
            .when(Deed::Disrupts)
            .context("the story's start")?
            .time;
        for gap in self.report["notObserved"].as_array().into_iter().flatten() {
            let explained = self
                .facts
                .faults
                .iter()
                .fold(instant(&gap["from"]).max(began), |at, fault| match fault.until {
                    Some(until) if fault.since <= at + HEARTBEAT => at.max(until + REACTION),
                    _ => at,
                });
            ensure!(
                instant(&gap["until"]) <= explained + BLIND,
                "no fault explains all of this gap: {gap}"
            );
        }
        Ok(())
    }

    /// Whether the report admits that it has not observed all of this time.
    fn has_gap(&self, since: Instant, until: Instant) -> bool {
        let mut gaps = self.report["notObserved"].as_array().into_iter().flatten();
        gaps.any(|gap| instant(&gap["from"]) <= until + BLIND && since <= instant(&gap["until"]) + BLIND)
    }

    /// A watch that ends while it is behind has missed more than the recorder knows.
    fn is_unobserved(&self, since: Instant, until: Instant) -> bool {
        let lags = self.facts.lags.iter().map(|(_, lag)| lag);
        let until = lags.fold(until, |at, lag| if lag.contains(&at) { lag.end } else { at });
        self.has_gap(since, until)
    }

    /// The latest time that the report may give for this moment: it has the time at which a watch that lags shows a change.
    fn latest(&self, at: Instant) -> Instant {
        let faults = self.facts.faults.iter();
        let end = faults.fold(at, |at, fault| match fault.until {
            Some(until) if fault.reaches(at, BLIND) => at.max(until),
            _ => at,
        });
        end + BLIND
    }

    fn is_marked_at(&self, pod: &Value, at: Instant) -> bool {
        let nodes = self.trial.history.changes("Node");
        let last = nodes
            .iter()
            .rfind(|node| Some(name(&node.object)) == node_of(pod) && node.seen <= at);
        last.is_some_and(|node| !node.is_removal && is_marked(&node.object))
    }

    /// Under a cordon alone, the owner's deletion of a pod is no part of a drain.
    fn is_asked(&self, deletion: &Change) -> bool {
        is_eviction(deletion)
            || self
                .facts
                .is_asked(self.trial, &deletion.object, deletion.seen, Duration::ZERO)
    }

    /// Whether the app has a pod on a drained node, or a serving one has just left such a node by a deletion that counts.
    fn is_touched(&self, app: &App, outage: &Outage, counts: impl Fn(&Change) -> bool) -> bool {
        let (history, at) = (&self.trial.history, outage.since);
        let present = history.at("Pod", revision(&outage.pod));
        history.ever().members(app).into_iter().any(|pod| {
            let deletion = history.first(pod, Change::is_deletion);
            let stays = present.get(uid(pod)).is_some_and(|pod| {
                deletion
                    .as_ref()
                    .is_none_or(|deletion| deletion.seen > at + BLIND)
                    && [at - BLIND, at, at + BLIND]
                        .iter()
                        .all(|at| self.is_marked_at(pod, *at))
            });
            let has_left = deletion.filter(&counts).is_some_and(|deletion| {
                let Change { object, seen, .. } = deletion;
                let before = || history.at("Pod", revision(&object) - 1);
                (at - FOLLOWED..=at).contains(&seen)
                    && before().get(uid(pod)).is_some_and(serves)
                    && was_drained(self.trial, &object)
            });
            stays || has_left
        })
    }

    fn app(&mut self, app: &App, outages: &[Outage]) -> Result<()> {
        let (rows, report) = (self.rows("down", app.name), self.report);
        let is_about = |time: Instant, at: Instant| (at - BLIND..=self.latest(at)).contains(&time);
        // An app that its owner has scaled to zero is not down.
        let is_removed = |since: Instant, until: Instant| {
            let mut scales = self.facts.scales.iter();
            self.facts.replicas(app, since) == 0
                || scales.any(|(name, at, replicas)| {
                    (*name, *replicas) == (app.name, 0) && (since..=until).contains(at)
                })
        };
        for row in &rows {
            let (since, until) = (instant(&row["since"]), instant(&row["until"]));
            // What began in a gap has the time at which the watches resumed.
            let is_in_gap = |at: Instant| at <= since && self.is_unobserved(since, at);
            let has_begun = outages
                .iter()
                .any(|outage| is_about(since, outage.since) || is_in_gap(outage.since));
            ensure!(has_begun, "{} did not go down then: {row}", app.name);
            let is_its_pod = |outage: &Outage| row["pod"] == name(&outage.pod);
            ensure!(
                outages.iter().any(is_its_pod) || self.is_unobserved(since, since),
                "that pod was never the last ready one: {row}"
            );
            let has_ended = outages
                .iter()
                .any(|outage| outage.until.is_some_and(|end| is_about(until, end)));
            ensure!(
                has_ended || is_removed(since, until) || self.is_unobserved(since, until),
                "{} did not return then: {row}",
                app.name
            );
        }
        for outage in outages {
            if !self.is_touched(app, outage, |_| true) {
                continue;
            }
            let (since, until) = (outage.since, outage.until.unwrap_or_else(Instant::now));
            let covers = |row: &&Value| {
                instant(&row["since"]) <= self.latest(since) && until <= instant(&row["until"]) + BLIND
            };
            let is_true = rows.iter().any(covers) || is_removed(since - BLIND, until);
            let excuse = first_of([
                (
                    !self.is_touched(app, outage, |one| self.is_asked(one)),
                    "only a cordon",
                ),
                (self.has_gap(since - FOLLOWED, until), "a gap that it names"),
                (
                    self.is_unobserved(since - FOLLOWED, until),
                    "a late watch before a gap",
                ),
            ]);
            self.tally.count(Rule::ReportIsTrue, excuse.filter(|_| !is_true));
            ensure!(
                is_true || excuse.is_some(),
                "{} was down for {:.0?} without {}, and the report omits it: {report}",
                app.name,
                outage.length(),
                name(&outage.pod)
            );
        }
        Ok(())
    }

    /// Whether a hook that selects every pod has declared the task finished. The task's own hook never does that: it only ends by
    /// its timeout.
    fn is_handed_over(&self, task: &str, eviction: &Change) -> bool {
        let requests = self.trial.history.changes("EvictionRequest");
        let own = requests
            .iter()
            .filter(|one| name(&one.object) == uid(&eviction.object) && one.seen <= eviction.seen + BLIND);
        let mut reports = own.flat_map(|one| {
            one.object["status"]["interceptors"]
                .as_array()
                .into_iter()
                .flatten()
        });
        reports.any(|report| {
            let hook = report["name"].as_str().and_then(hook_name);
            hook.is_some_and(|hook| hook != task) && report["completionTime"].is_string()
        })
    }

    fn task(&self, task: &str) -> Result<()> {
        let (is_named, report) = (!self.rows("interrupted", task).is_empty(), self.report);
        ensure!(
            self.rows("down", task).is_empty(),
            "{task} is no service: {report}"
        );
        let mut own = self.pods.iter().filter(|change| name(&change.object) == task);
        match own.find(|change| change.is_deletion()) {
            Some(end) if !has_ended(&end.object) => {
                let is_running = end.object["status"]["phase"] == "Running";
                let is_due = is_running
                    && is_eviction(end)
                    && was_drained(self.trial, &end.object)
                    && !self.is_handed_over(task, end);
                ensure!(
                    is_named || !is_due || self.is_unobserved(end.seen, end.seen),
                    "{task} was evicted, and the report omits it: {report}"
                );
            }
            _ => ensure!(!is_named, "{task} has finished: {report}"),
        }
        Ok(())
    }
}
