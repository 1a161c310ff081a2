//! What must be true of the twin with Drydock, given what happened to the one without.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_client::evictionrequest::DEPLOYMENT_INTERCEPTOR;
use serde_json::Value;
use tokio::time::Instant;

use super::change::WHILE;
use super::drainer::RETRY;
use super::outages::{length_in_hooks, length_without_scheduling};
use super::twin::Twin;
use crate::fixture::name;
use crate::scenes::downtime::Outage;
use crate::scenes::findings::{Excuse, Findings, first_of};
use crate::scenes::history::{Change as Event, INSTANT, State, revision, uid};
use crate::scenes::moves::is_marked;
use crate::scenes::plot::{Change, Drainer, LIMIT, Notice};
use crate::scenes::scene::{Action, App, Budget, Hook, Kind, Outcome, Place, Room};
use crate::scenes::trial::{active_interceptor, node_of, serves};

/// How long Drydock may take to react, and by how much the times of two twins may differ by chance.
const SLACK: Duration = Duration::from_secs(3);

// The excuses that several checks share.
const BY_CHANGE: &str = "the change itself";
const BOTH_STUCK: &str = "stuck without Drydock too";
const GUESS: &str = "hook under a guess";
const NO_TIME: &str = "drainer cannot wait";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// A drain that ends without Drydock ends with it, and so does one that only needs a surge.
    DrainEnds,
    DrainKeepsLimit,
    /// No app has fewer ready replicas than its twin had at its worst.
    NoFewerReplicas,
    /// No app is down for longer than its twin, beyond the drainer's retries and the time of its own hooks.
    NoLongerDown,
    /// No pod of a node in service is deleted that its twin keeps.
    BystandersStay,
    /// Before a machine vanishes, each pod gets as much of its grace period as its twin.
    GraceIsKept,
    /// After a drain is called off, no app loses a replica, except by a hand-over that had begun.
    CallingOffEndsLosses,
    /// An app that could be surged, and had room and time, never lacks a replica.
    SurgeKeepsReplicas,
    /// A worker that has a task is not evicted.
    TaskFinishes,
    /// No pod outlives a deploy, or a scale-down to zero.
    OwnerWins,
    /// In both twins, the report has the outages that the drain began.
    ReportIsTrue,
    NothingIsLeft,
}

impl Check {
    pub(crate) const ALL: [Self; Self::NothingIsLeft as usize + 1] = [
        Self::DrainEnds,
        Self::DrainKeepsLimit,
        Self::NoFewerReplicas,
        Self::NoLongerDown,
        Self::BystandersStay,
        Self::GraceIsKept,
        Self::CallingOffEndsLosses,
        Self::SurgeKeepsReplicas,
        Self::TaskFinishes,
        Self::OwnerWins,
        Self::ReportIsTrue,
        Self::NothingIsLeft,
    ];
}

/// Whether the owner has written a hook that may keep a pod without a limit.
fn may_hold(twin: &Twin<'_>, hook: &Hook, lacks_replica: bool) -> bool {
    let has_no_room = hook.action == Action::Job && twin.plot.scene.room == Room::None;
    let never_succeeds = has_no_room || hook.never_succeeds();
    let waits_long = hook.is_patient && (has_no_room || hook.outcome == Outcome::Hangs);
    // A call or a Job takes one pod at a time without a group too.
    let has_slots = hook.group.is_some() || (hook.acts() && (hook.retries || hook.is_patient));
    (hook.retries && never_succeeds) || waits_long || (has_slots && lacks_replica)
}

/// Fails unless a drain without a limit may leave this pod on its node. Returns the excuse.
pub(crate) fn may_stay(
    ours: &Twin<'_>,
    theirs: &Twin<'_>,
    state: &State,
    pod: &Value,
) -> Result<&'static str> {
    let Some(app) = ours.trial.app_of(pod).filter(|app| !app.is_pinned()) else {
        // The pod of a hook's Job stays no longer than the pod that it is for, and a pinned pod than the others.
        let mut remaining = ours.remaining(state).into_iter();
        ensure!(
            remaining.any(|pod| ours.trial.app_of(pod).is_some_and(|app| !app.is_pinned())),
            "{} stays",
            name(pod)
        );
        return Ok("stays for another pod");
    };
    // Another last replica stays for the surges beside it, whose pods are judged themselves.
    let is_in_surge = |other| {
        state
            .request(other)
            .is_some_and(|it| active_interceptor(it) == DEPLOYMENT_INTERCEPTOR)
    };
    let is_last = state
        .members(app)
        .into_iter()
        .all(|one| !serves(one) || ours.trial.is_on_target(one));
    if is_last
        && !app.may_surge()
        && app.hooks.is_empty()
        && ours
            .trial
            .surged_neighbors(state, pod)
            .into_iter()
            .any(is_in_surge)
    {
        return Ok("stays for a surge");
    }
    let lacks_replica = !state.members(app).into_iter().all(serves);
    if app.hooks.iter().any(|hook| may_hold(ours, hook, lacks_replica)) {
        return Ok("held by its hook");
    }
    let end = theirs
        .facts
        .borrow()
        .end
        .clone()
        .context("the twin is still being drained")?;
    ensure!(
        end.left.contains(app.name),
        "{} stays, and leaves without Drydock",
        name(pod)
    );
    let needs_only_surge = ours.plot.can_surge(app) && app.budget_allows(ours.replicas(app));
    ensure!(
        !needs_only_surge,
        "{} stays, although a surge would satisfy its PDB",
        name(pod)
    );
    Ok(BOTH_STUCK)
}

/// A moment at which a pod stopped serving.
struct Dip {
    pod: String,
    seen: Instant,
    /// How many replicas the app lacked then.
    lacks: usize,
    /// How many of those the scene itself had taken.
    injected: usize,
}

impl Dip {
    fn by_drain(&self) -> usize {
        self.lacks.saturating_sub(self.injected)
    }
}

/// A loss that the scene injects counts until it is over and the app has all its replicas again.
fn dips(twin: &Twin<'_>, app: &App) -> Vec<Dip> {
    let facts = twin.facts.borrow();
    let loss = facts.loss.as_ref().filter(|_| twin.is_subject(app));
    let (mut serving, mut dips, mut has_recovered) = (BTreeSet::new(), Vec::new(), false);
    for event in twin.trial.history.changes("Pod") {
        let (pod, at) = (&*event.object, revision(&event.object));
        if pod["metadata"]["labels"]["app"] != app.name {
            continue;
        }
        let wanted = match facts.changed {
            Some(changed) if at > changed.revision => twin.replicas(app).min(app.replicas()),
            _ => app.replicas(),
        };
        let is_over = loss
            .and_then(|loss| loss.until)
            .is_some_and(|until| at > until.revision);
        has_recovered |= is_over && serving.len() >= wanted;
        if serves(pod) && !event.is_removal {
            serving.insert(uid(pod).to_owned());
        } else if serving.remove(uid(pod)) {
            dips.push(Dip {
                pod: uid(pod).to_owned(),
                seen: event.seen,
                lacks: wanted.saturating_sub(serving.len()),
                injected: usize::from(loss.is_some_and(|loss| at > loss.since.revision) && !has_recovered),
            });
        }
    }
    dips
}

/// How much of its grace period each of the app's pods on a vanishing machine got, the least first.
fn graces(twin: &Twin<'_>, app: &App, vanishes: Instant) -> Vec<Duration> {
    let (trial, originals) = (&twin.trial, twin.trial.originals());
    let pods = originals
        .members(app)
        .into_iter()
        .filter(|pod| trial.is_on_target(pod));
    let graces = pods.map(|pod| {
        let deletion = trial.history.first(pod, Event::is_deletion);
        deletion.map_or(Duration::ZERO, |event| {
            let granted = event.object["metadata"]["deletionGracePeriodSeconds"].as_u64();
            Duration::from_secs(granted.unwrap_or_default())
                .min(vanishes.saturating_duration_since(event.seen))
        })
    });
    let mut graces: Vec<_> = graces.collect();
    graces.sort_unstable();
    graces
}

/// A replica that has left a drained node.
struct Departure<'a> {
    node: &'a str,
    /// When the drainer marked that node.
    marked: Instant,
    at: Instant,
}

/// A limit: at the instant at which two drains begin, each replica still sees the other on a node in service. By the drainer's
/// second attempt, Drydock knows of both.
fn left_as_two_drains_began(departures: &[Departure<'_>]) -> bool {
    let early = || departures.iter().filter(|one| one.at < one.marked + RETRY);
    early().any(|one| {
        early().any(|other| other.node != one.node && (one.at..one.at + INSTANT).contains(&other.at))
    })
}

/// The names of the fewest allowances that cover this time, and then `None` if all of them do not.
fn cover(mut excess: Duration, allowances: &mut [(Duration, &'static str)]) -> Vec<Excuse> {
    allowances.sort_by_key(|(time, _)| Reverse(*time));
    let mut needed = Vec::new();
    for (time, excuse) in allowances.iter().filter(|(time, _)| !time.is_zero()) {
        needed.extend((!excess.is_zero()).then_some(Some(*excuse)));
        excess = excess.saturating_sub(*time);
    }
    needed.extend((!excess.is_zero()).then_some(None));
    needed
}

struct Judge<'a> {
    ours: &'a Twin<'a>,
    theirs: &'a Twin<'a>,
    findings: Findings,
}

/// Judges the two histories. The checks that need a wait fail while the twins run, and are only counted here.
pub(crate) fn judge<'a>(ours: &'a Twin<'a>, theirs: &'a Twin<'a>) -> Findings {
    let mut judge = Judge {
        ours,
        theirs,
        findings: Findings::default(),
    };
    judge.end();
    judge.task();
    // A Job that finishes leaves by itself.
    let apps = ours.plot.scene.apps.iter();
    for app in apps.filter(|app| !matches!(app.kind, Kind::Job { finishes: true, .. })) {
        let dips = dips(ours, app);
        judge.replicas(app, &dips);
        judge.surge(app, &dips);
        judge.pauses(app, &dips);
        judge.grace(app);
        judge.downtime(app);
        judge.bystanders(app);
    }
    for twin in [ours, theirs] {
        judge.findings.tally.add(&twin.facts.borrow().tally);
    }
    judge.findings
}

impl Judge<'_> {
    fn end(&mut self) {
        let [Some(ours), Some(theirs)] = [self.ours, self.theirs].map(|twin| twin.facts.borrow().end.clone())
        else {
            return;
        };
        let (ends, otherwise) = (
            ours.left.is_empty(),
            format!("{ours:?}, and without Drydock {theirs:?}"),
        );
        let (findings, stuck) = (
            &mut self.findings,
            (!theirs.left.is_empty()).then_some(BOTH_STUCK),
        );
        match self.ours.plot.drainer {
            Drainer::NeverRetries => findings.expect_unless(Check::DrainEnds, ends, || stuck, &otherwise),
            Drainer::Limited => {
                let close = (theirs.took + SLACK > LIMIT).then_some("barely kept without Drydock");
                findings.expect_unless(Check::DrainKeepsLimit, ends, || stuck.or(close), &otherwise);
            }
            drainer if drainer.has_time() && !drainer.gives_up() => {
                findings.expect_excused(Check::DrainEnds, ours.excuses.into_iter().map(Some), &otherwise);
            }
            _ => {}
        }
    }

    fn replicas(&mut self, app: &App, ours: &[Dip]) {
        let worst = dips(self.theirs, app)
            .iter()
            .map(|dip| dip.lacks)
            .max()
            .unwrap_or_default();
        // A second evictor is bound by the PDB too, so its loss is no excuse for breaking that.
        let is_bound = self.ours.plot.change == Change::SecondEvictor;
        let breaks_budget = |dip: &Dip| is_bound && !app.budget_allows(app.replicas() - dip.lacks);
        let vanishes = self
            .ours
            .facts
            .borrow()
            .vanishes
            .filter(|_| self.outlasts_guess(app));
        let excuse = |dip: &Dip| {
            first_of([
                (dip.by_drain() <= worst && !breaks_budget(dip), BY_CHANGE),
                (vanishes.is_some_and(|at| at <= dip.seen), GUESS),
                (self.is_last_hand_over(dip), "hand-over under a notice"),
            ])
        };
        let breaches: Vec<_> = ours.iter().filter(|dip| dip.lacks > worst).map(excuse).collect();
        let lacks = ours.iter().map(|dip| dip.lacks).max().unwrap_or_default();
        let otherwise = format!(
            "{} lacked {lacks} replicas, and without Drydock {worst}",
            app.name
        );
        self.findings
            .expect_excused(Check::NoFewerReplicas, breaches, &otherwise);
    }

    /// A limit: under a notice no PDB delays a hook, which may end its pod's readiness. It could otherwise never run.
    fn is_last_hand_over(&self, dip: &Dip) -> bool {
        let is_under_notice =
            matches!(self.ours.plot.drainer, Drainer::Spot(notice) if notice != Notice::AwsLabel);
        let hand_overs = self.ours.trial.hand_overs();
        is_under_notice
            && hand_overs
                .iter()
                .any(|one| one.hook.ends_readiness && one.pod == dip.pod && one.at.time <= dip.seen)
    }

    /// Whether an evicted pod of the app finds no node until its own returns.
    fn awaits_node(&self, app: &App) -> bool {
        self.ours.plot.scene.room != Room::Plenty || app.place().is_some_and(|place| place != Place::Anywhere)
    }

    /// The manual's limits: an unpinned last replica stays for no hook, and for no surge on another node. Nor does it stay after
    /// a hook or a failed surge of its own.
    fn may_leave_first(&self, app: &App) -> Excuse {
        let plot = self.ours.plot;
        // A Job is no replica, and a maintenance waits for it as for a hook.
        let has_hook = |one: &App| {
            !one.hooks.is_empty()
                || matches!(one.kind, Kind::Job { .. })
                || (plot.change == Change::Task && self.ours.is_subject(one))
        };
        let is_on_second_target = |one: &App| {
            one.placement
                .iter()
                .any(|node| (1..plot.scene.targets).contains(node))
        };
        let others = || plot.scene.apps.iter().filter(|other| other.name != app.name);
        let surged = || others().filter(|other| other.awaits_replacements());
        let (has_surge, originals) = (surged().next().is_some(), self.ours.trial.originals());
        let members = originals.members(app).into_iter();
        let departures: Vec<_> = members.filter_map(|pod| self.departure(pod)).collect();
        first_of([
            (others().any(has_hook), "hook of another workload"),
            (surged().any(is_on_second_target), "surge on another node"),
            (
                has_surge && (has_hook(app) || app.awaits_replacements()),
                "left after its own hook or surge",
            ),
            (
                has_surge && left_as_two_drains_began(&departures),
                "two drains begin at once",
            ),
        ])
        .filter(|_| !app.is_pinned())
    }

    fn departure<'p>(&self, pod: &'p Value) -> Option<Departure<'p>> {
        let (history, node) = (&self.ours.trial.history, node_of(pod)?);
        let deletion = history.first(pod, Event::is_deletion)?;
        let mut states = history.changes("Node");
        states.retain(|one| name(&one.object) == node && revision(&one.object) < revision(&deletion.object));
        states.dedup_by_key(|one| is_marked(&one.object));
        Some(Departure {
            node,
            marked: states.pop().filter(|one| is_marked(&one.object))?.seen,
            at: deletion.seen,
        })
    }

    /// How much later than its twin's the nodes returned, if either drain was stuck. The scene chooses when to call off such a drain.
    fn wait_beside_stuck_drain(&self) -> Duration {
        let both = [self.ours, self.theirs].map(|twin| twin.facts.borrow());
        let mut ends = both.iter().map(|facts| facts.end.as_ref());
        if ends.all(|end| end.is_some_and(|end| end.left.is_empty())) {
            return Duration::ZERO;
        }
        let now = Instant::now();
        let [ours, theirs] = both.map(|facts| facts.pauses.last().map_or(now, |pause| pause.since));
        ours.saturating_duration_since(theirs)
    }

    /// A limit: a pinned pod stays for no pod on another node, although the drainer returns both nodes together.
    fn wait_for_second_node(&self, app: &App) -> Duration {
        let (trial, originals) = (&self.ours.trial, self.ours.trial.originals());
        if app.tie.is_none() || !trial.scene.database().is_some_and(App::is_pinned) || trial.scene.targets < 2
        {
            return Duration::ZERO;
        }
        let [own, other] = [0, 1].map(|node| {
            let pods = originals.all("Pod").into_iter();
            pods.filter(|pod| node_of(pod) == Some(&trial.node_name(node)))
                .filter_map(|pod| Some(trial.history.first(pod, |event| event.is_removal)?.seen))
                .max()
        });
        own.zip(other).map_or(Duration::ZERO, |(own, other)| {
            other.saturating_duration_since(own)
        })
    }

    fn downtime(&mut self, app: &App) {
        let plot = self.ours.plot;
        let database = plot.scene.database().filter(|_| app.tie.is_some());
        let mut waiting: Vec<_> = database.into_iter().chain([app]).collect();
        waiting.retain(|one| self.awaits_node(one));
        let [outages, theirs] = [self.ours, self.theirs].map(|twin| twin.trial.outages(app.name));
        let ours: Duration = outages.iter().map(Outage::length).sum();
        let (mut in_scheduling, mut in_hooks) = (ours, Duration::ZERO);
        for outage in &outages {
            let length = length_without_scheduling(self.ours, outage);
            in_scheduling = in_scheduling.saturating_sub(length);
            in_hooks += length_in_hooks(self.ours, outage).min(length);
        }
        let theirs: Duration = theirs
            .iter()
            .map(|outage| length_without_scheduling(self.theirs, outage))
            .sum();
        // The change finds the twins at different steps, and can prolong an outage in one alone.
        let by_change = match plot.change {
            Change::Readiness { .. } | Change::Room | Change::Policy | Change::AbsentServer => WHILE + RETRY,
            Change::SecondEvictor | Change::BrokenCall => app.pace.shutdown + app.pace.start,
            _ => Duration::ZERO,
        };
        let otherwise = format!(
            "{} was down for {ours:.1?}, and without Drydock for {theirs:.1?}",
            app.name
        );
        let mut allowances = vec![
            (in_scheduling, "scheduler's backoff"),
            (in_hooks, "its own hook"),
            (by_change, BY_CHANGE),
            (self.wait_for_second_node(app), "two nodes return together"),
        ];
        if !waiting.is_empty() {
            allowances.push((self.wait_beside_stuck_drain(), "a stuck drain"));
        }
        let unbounded = first_of([
            (self.ours.replicas(app) == 0, "scaled to zero"),
            (self.outlasts_guess(app), GUESS),
        ])
        .or_else(|| waiting.iter().find_map(|one| self.may_leave_first(one)));
        let mut breaches = cover(ours.saturating_sub(theirs + RETRY + SLACK), &mut allowances);
        if breaches.contains(&None) {
            breaches = vec![unbounded];
        }
        self.findings
            .expect_excused(Check::NoLongerDown, breaches, &otherwise);
    }

    fn bystanders(&mut self, app: &App) {
        let deleted = |twin: &Twin<'_>| {
            let (trial, originals) = (&twin.trial, twin.trial.originals());
            let pods = originals
                .members(app)
                .into_iter()
                .filter(|pod| !trial.is_on_target(pod));
            pods.filter(|pod| trial.history.first(pod, Event::is_deletion).is_some())
                .count()
        };
        // These changes choose a pod to delete themselves.
        let chooses = matches!(
            self.ours.plot.change,
            Change::Deploy | Change::Replicas(_) | Change::SecondEvictor | Change::BrokenCall
        );
        let has_any = app
            .placement
            .iter()
            .any(|node| *node >= self.ours.plot.scene.targets);
        if has_any {
            let otherwise = format!("{} lost a pod on a node in service", app.name);
            self.findings.expect_unless(
                Check::BystandersStay,
                deleted(self.ours) <= deleted(self.theirs),
                || (chooses && self.ours.is_subject(app)).then_some(BY_CHANGE),
                &otherwise,
            );
        }
    }

    fn surge(&mut self, app: &App, dips: &[Dip]) {
        let plot = self.ours.plot;
        // The surge comes first, and a limit leaves time for three quick starts.
        let fits_limit = plot.drainer == Drainer::Limited
            && app.hooks.is_empty()
            && app.pace.start * 10 < LIMIT
            && matches!(plot.change, Change::Nothing | Change::SlowServer);
        let excuse = |dip: &Dip| {
            first_of([
                (dip.by_drain() == 0, BY_CHANGE),
                (!plot.drainer.has_time() && !fits_limit, NO_TIME),
                (
                    self.lost_replacement_in_hand_over(app, dip),
                    "replacement lost in a hand-over",
                ),
            ])
        };
        if plot.can_surge(app) {
            let breaches: Vec<_> = dips.iter().filter(|dip| dip.lacks > 0).map(excuse).collect();
            let otherwise = format!("{} lacked a replica", app.name);
            self.findings
                .expect_excused(Check::SurgeKeepsReplicas, breaches, &otherwise);
        }
    }

    /// A hand-over cannot be undone, so its pod leaves even if the change has taken the replacement since.
    fn lost_replacement_in_hand_over(&self, app: &App, dip: &Dip) -> bool {
        let (facts, hand_overs) = (self.ours.facts.borrow(), self.ours.trial.hand_overs());
        let loss = facts
            .loss
            .as_ref()
            .filter(|_| self.ours.is_subject(app) && dip.lacks == 1);
        loss.is_some_and(|loss| {
            let mut own = hand_overs.iter().filter(|one| one.pod == dip.pod);
            own.any(|one| (one.at.time..=dip.seen).contains(&loss.since.time))
        })
    }

    fn pauses(&mut self, app: &App, dips: &[Dip]) {
        let (ours, hand_overs) = (self.ours, self.ours.trial.hand_overs());
        for pause in &ours.facts.borrow().pauses {
            let since = pause.since + SLACK;
            let had_begun = |dip: &Dip| {
                hand_overs
                    .iter()
                    .any(|one| one.pod == dip.pod && one.at.time < since)
            };
            let during = dips
                .iter()
                .filter(|dip| dip.seen > since && pause.until.is_none_or(|until| dip.seen < until));
            let breaches = during.filter(|dip| dip.lacks > 0).map(|dip| {
                first_of([
                    (dip.by_drain() == 0, BY_CHANGE),
                    (had_begun(dip), "hand-over had begun"),
                    // While the node stays cordoned, a pod whose hooks succeed is still evicted.
                    (
                        !pause.is_called_off && !app.hooks.is_empty(),
                        "hook under a cordon",
                    ),
                ])
            });
            let otherwise = format!("{} lost a replica when nobody was asking", app.name);
            self.findings
                .expect_excused(Check::CallingOffEndsLosses, breaches, &otherwise);
        }
    }

    /// A guessed notice does not override a hook that the owner has written, so the pod can vanish with its machine.
    fn outlasts_guess(&self, app: &App) -> bool {
        let plot = self.ours.plot;
        let lacks_replica = !plot.replacements_start() || app.budget != Budget::None;
        plot.drainer == Drainer::Spot(Notice::AwsLabel)
            && app
                .hooks
                .iter()
                .any(|hook| may_hold(self.ours, hook, lacks_replica))
    }

    fn grace(&mut self, app: &App) {
        let of = |twin: &Twin<'_>| twin.facts.borrow().vanishes.map(|at| graces(twin, app, at));
        let (Some(ours), Some(theirs)) = (of(self.ours), of(self.theirs)) else {
            return;
        };
        // A limit: only a deploy removes a pod that nobody can evict, and its ReplicaSet may delete the replacement first.
        let is_left_to_deploy =
            app.budget == Budget::Two && self.ours.plot.change == Change::Deploy && self.ours.is_subject(app);
        let excuse = first_of([
            (self.outlasts_guess(app), GUESS),
            (is_left_to_deploy, "two PDBs and a deploy"),
        ]);
        let holds = ours
            .iter()
            .zip(&theirs)
            .all(|(ours, theirs)| *ours + SLACK >= *theirs);
        let otherwise = format!(
            "the pods of {} got {ours:.1?}, and without Drydock {theirs:.1?}",
            app.name
        );
        self.findings
            .expect_unless(Check::GraceIsKept, holds, || excuse, &otherwise);
    }

    fn task(&mut self) {
        let (ours, facts) = (self.ours, self.ours.facts.borrow());
        let ever = ours.trial.history.ever();
        let task = facts.task.as_ref();
        let Some((task, pod)) = task.and_then(|task| Some((task, ever.get(&task.pod)?))) else {
            return;
        };
        let deletion = ours.trial.history.first(pod, Event::is_deletion);
        let is_killed = deletion.is_some_and(|event| {
            event.seen > task.since.time + SLACK
                && task
                    .until
                    .is_none_or(|until| revision(&event.object) <= until.revision)
        });
        let otherwise = format!("{} was deleted in mid-task", name(pod));
        let excuse = || (!ours.plot.drainer.has_time()).then_some(NO_TIME);
        self.findings
            .expect_unless(Check::TaskFinishes, !is_killed, excuse, &otherwise);
    }
}

#[test]
fn replicas_that_leave_together_are_excused_only_at_the_start_of_two_drains() {
    let marked = Instant::now();
    for (left, expected) in [
        ([("a", 10), ("b", 20)], true),
        ([("a", 10), ("a", 20)], false),
        ([("a", 10), ("b", 900)], false),
        ([("a", 2010), ("b", 2020)], false),
    ] {
        let departures = left.map(|(node, after)| Departure {
            node,
            marked,
            at: marked + Duration::from_millis(after),
        });
        assert_eq!(left_as_two_drains_began(&departures), expected, "{left:?}");
    }
}

#[test]
fn allowances_excuse_no_more_than_their_sum() {
    let mut allowances =
        [(2, "short"), (0, "none"), (5, "long")].map(|(time, name)| (Duration::from_secs(time), name));
    let all = [Some("long"), Some("short"), None];
    for (excess, needed) in [(0, 0), (5, 1), (7, 2), (8, 3)] {
        assert_eq!(cover(Duration::from_secs(excess), &mut allowances), all[..needed]);
    }
}
