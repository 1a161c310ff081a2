//! What must be true of the whole history of a scene.

use std::collections::BTreeSet;
use std::time::Duration;

use drydock_client::evictionhook::interceptor_name;
use drydock_client::evictionrequest::DEPLOYMENT_INTERCEPTOR;
use serde_json::Value;

use crate::fixture::{condition, is_cordoned, is_terminating, is_true, name};
use crate::scenes::history::{Change, Deed, State, revision, uid};
use crate::scenes::scene::{Action, App, Budget, DEFAULT_PRIORITY, Disruption, Hook, Kind, Outcome, Step};
use crate::scenes::setup::NOTICE_SECONDS;
use crate::scenes::trial::{HandOver, Trial, applies, is_leader, node_of, serves};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    HandOverFollowsSurge,
    HandOverHasRoomInBudget,
    HandOverKeepsGroup,
    InterceptorsAreInOrder,
    EvictionFollowsSurge,
    EvictionKeepsBudget,
    EvictionFollowsHooks,
    LeaderGoesLast,
    NoticeReachesHook,
    JobAvoidsDrainedNode,
    UnbegunJobLeavesWithPod,
    DrainedStaysTrue,
}

impl Rule {
    pub(super) const COUNT: usize = Self::DrainedStaysTrue as usize + 1;
}

#[derive(Default)]
pub(super) struct Verdict {
    /// The rules for which the history has a case.
    pub(super) tried: BTreeSet<Rule>,
    pub(super) violations: Vec<String>,
}

struct Judge<'a> {
    trial: &'a Trial<'a>,
    ever: State,
    hand_overs: Vec<HandOver<'a>>,
    verdict: Verdict,
}

pub(super) fn judge<'a>(trial: &'a Trial<'a>) -> Verdict {
    let mut judge = Judge {
        trial,
        ever: trial.history.ever(),
        hand_overs: trial.hand_overs(),
        verdict: Verdict::default(),
    };
    for hand_over in &trial.hand_overs() {
        judge.hand_over(hand_over);
    }
    let (originals, ever) = (trial.originals(), trial.history.ever());
    for app in &trial.scene.apps {
        for pod in originals.members(app) {
            judge.eviction(app, pod);
            judge.notice(app, pod, &originals);
        }
        judge.leader(app, &originals);
    }
    for request in trial.history.changes("EvictionRequest") {
        judge.order(&request.object);
    }
    for job in ever.hook_jobs() {
        judge.job(job);
    }
    judge.drained();
    judge.verdict
}

impl Judge<'_> {
    fn expect(&mut self, rule: Rule, holds: bool, subject: &str) {
        let violation = format!("{rule:?} is broken for {subject}");
        self.verdict.tried.insert(rule);
        if !holds && !self.verdict.violations.contains(&violation) {
            self.verdict.violations.push(violation);
        }
    }

    fn is_before(&self, revision: u64, deed: Deed) -> bool {
        self.trial
            .history
            .when(deed)
            .is_none_or(|at| revision <= at.revision)
    }

    /// Whether the operator had neither escalated nor canceled.
    fn is_undisturbed(&self, revision: u64) -> bool {
        let mut steps = self.trial.scene.escalation.into_iter().map(Deed::Escalates);
        steps.all(|step| self.is_before(revision, step)) && self.is_before(revision, Deed::Releases)
    }

    /// Whether pods go only as the app's PDB and its surge allow.
    fn is_protected(&self, app: &App, revision: u64) -> bool {
        let scene = self.trial.scene;
        scene.disruption.can_be_refused() && self.is_undisturbed(revision) && !scene.has_racing_surge(app)
    }

    fn has_handed_over(&self, pod: &Value, before: u64, hook: Option<&Hook>) -> bool {
        self.hand_overs.iter().any(|one| {
            one.pod == uid(pod)
                && one.at.revision < before
                && hook.is_none_or(|hook| hook.name == one.hook.name)
        })
    }

    fn deletion(&self, pod: &Value) -> Option<u64> {
        let change = self.trial.history.first(pod, Change::is_deletion)?;
        Some(revision(&change.object))
    }

    /// Where a surge is sure to succeed: whether the app has all its replicas without this pod.
    fn is_replaced(&self, pods: &State, (app, pod): (&App, &Value), revision: u64) -> Option<bool> {
        // One that its own hook has made unready does not become ready again.
        let counts = |other: &&Value| serves(other) || self.has_handed_over(other, revision, None);
        let others = pods.siblings(app, pod).into_iter().filter(counts).count();
        let is_sure = app.may_surge() && app.budget != Budget::Two && self.trial.scene.fits_replacements();
        is_sure.then_some(others >= app.replicas())
    }

    /// A hook acts only when the eviction will then go through, and within its group.
    fn hand_over(&mut self, hand_over: &HandOver<'_>) {
        let (trial, hook, at) = (self.trial, hand_over.hook, hand_over.at.revision);
        let pods = trial.history.at("Pod", at);
        let pod = pods.get(&hand_over.pod).filter(|pod| !is_terminating(pod));
        let Some((app, pod)) = pod.and_then(|pod| Some((trial.app_of(pod)?, pod))) else {
            return;
        };
        let subject = format!("{} at {}", hook.name, name(pod));
        let mut siblings = pods.siblings(app, pod);
        siblings.retain(|other| !is_terminating(other));

        // The call is seen no earlier than it was made, so a slow machine only spares it this check.
        let began = trial.history.when(Deed::Disrupts).map(|began| began.time);
        let half = Duration::from_secs(NOTICE_SECONDS / 2 - 3);
        let has_time = trial.scene.disruption == Disruption::NoticeTaint
            && began.is_some_and(|began| hand_over.at.time < began + half)
            && self.is_undisturbed(at);
        if serves(pod) && (has_time || self.is_protected(app, at)) {
            let mut holders = siblings.clone();
            holders.retain(|other| self.has_handed_over(other, at, Some(hook)));
            let is_by_zone = hook.group.is_some_and(|group| group.is_by_zone);
            let keeps_group = holders.len() < hook.slots(app.replicas().max(pods.members(app).len()))
                && holders
                    .iter()
                    .all(|other| !is_by_zone || node_of(other) == node_of(pod));
            self.expect(Rule::HandOverKeepsGroup, keeps_group, &subject);
        }

        if !self.is_protected(app, at) || app.acts_before_surge(hook) {
            return;
        }
        if let Some(is_replaced) = self.is_replaced(&pods, (app, pod), at) {
            self.expect(Rule::HandOverFollowsSurge, is_replaced, &subject);
        }
        let needs_budget = app.budget != Budget::None && (serves(pod) || !app.lets_unready_go);
        if needs_budget {
            // A sibling that has handed over is as good as gone, unless it may have done so before its surge.
            let may_be_early = app.hooks.iter().any(|other| app.acts_before_surge(other));
            siblings
                .retain(|other| serves(other) && (may_be_early || !self.has_handed_over(other, at, None)));
            self.expect(
                Rule::HandOverHasRoomInBudget,
                app.budget_allows(siblings.len()),
                &subject,
            );
        }
    }

    /// No pod goes before its hooks, its surge and its PDB, also if a hook has made it unready.
    fn eviction(&mut self, app: &App, pod: &Value) {
        let (trial, scene) = (self.trial, self.trial.scene);
        let Some(at) = self.deletion(pod).filter(|_| trial.is_on_target(pod)) else {
            return;
        };
        let hooks_run = scene.disruption.can_be_refused()
            && !scene.has_racing_surge(app)
            && self.is_before(at, Deed::Escalates(Step::SkipInterceptors))
            && self.is_before(at, Deed::Releases);
        let awaited = app
            .hooks
            .iter()
            .filter(|hook| hooks_run && hook.is_patient && applies(hook, pod));
        for hook in awaited {
            let has_run = !hook.acts()
                || self
                    .hand_overs
                    .iter()
                    .any(|one| one.pod == uid(pod) && one.hook.name == hook.name);
            // Ignoring PDBs ends the wait for a retry, but not an action that runs.
            let never_lets_go = match hook.outcome {
                Outcome::Hangs => hook.action == Action::Wait || self.is_undisturbed(at),
                Outcome::Fails => hook.retries && self.is_undisturbed(at),
                Outcome::Succeeds | Outcome::FailsOnce => false,
            };
            let subject = format!("{} at {}", hook.name, name(pod));
            self.expect(Rule::EvictionFollowsHooks, has_run && !never_lets_go, &subject);
        }
        if !self.is_protected(app, at) {
            return;
        }
        let pods = trial.history.at("Pod", at - 1);
        if let Some(is_replaced) = self.is_replaced(&pods, (app, pod), at) {
            self.expect(Rule::EvictionFollowsSurge, is_replaced, name(pod));
        }
        let was_ready = pods.get(uid(pod)).is_some_and(serves);
        if app.budget != Budget::None && (was_ready || !app.lets_unready_go) {
            let others = pods.siblings(app, pod).into_iter().filter(|other| serves(other));
            self.expect(
                Rule::EvictionKeepsBudget,
                app.budget_allows(others.count()),
                name(pod),
            );
        }
    }

    /// The leader goes after the pods that were requested before it. For later ones, that is a matter of seconds.
    fn leader(&mut self, app: &App, originals: &State) {
        let members = originals.members(app);
        let Some(leader) = members.iter().find(|pod| is_leader(pod)) else {
            return;
        };
        let is_last = |hook: &Hook| {
            let mut others = app.hooks.iter().filter(|other| other.name != hook.name);
            // A pod that is not ready needs no slot.
            hook.group.is_some_and(|group| group.leader_is_last)
                && hook.slots(app.replicas() + 1) == 1
                && !others.any(|other| other.ends_readiness)
        };
        let left = self.deletion(leader).filter(|at| self.is_protected(app, *at));
        let Some(left) = left.filter(|_| app.hooks.iter().any(is_last)) else {
            return;
        };
        let requests = self.trial.history.changes("EvictionRequest");
        let rank = |pod: &Value| requests.iter().position(|one| name(&one.object) == uid(pod));
        for other in members
            .iter()
            .filter(|pod| rank(pod).is_some() && rank(pod) < rank(leader))
        {
            let went_first = self.deletion(other).is_some_and(|at| at < left);
            self.expect(Rule::LeaderGoesLast, went_first, name(other));
        }
    }

    /// Whether other pods were unavailable before this one went, and the PDB could not spare it too.
    fn is_needed_for_budget(&self, app: &App, pod: &Value, originals: &State) -> bool {
        let at = self.deletion(pod).unwrap_or(u64::MAX);
        let siblings = originals.siblings(app, pod);
        let has_left = |other: &Value| self.deletion(other).is_some_and(|left| left < at);
        let is_available =
            |other: &&&Value| serves(other) && !self.has_handed_over(other, at, None) && !has_left(other);
        let available = siblings.iter().filter(is_available).count();
        available < siblings.len() && !app.budget_allows(available)
    }

    /// Under a notice taint, neither a group nor a surge keeps a pod from its hand-over. A PDB does only while another of its pods
    /// is unavailable.
    fn notice(&mut self, app: &App, pod: &Value, originals: &State) {
        let is_noticed = self.trial.scene.disruption == Disruption::NoticeTaint
            && self.trial.is_on_target(pod)
            && !matches!(app.kind, Kind::DaemonSet | Kind::Job { finishes: true, .. })
            && !self.trial.scene.has_racing_surge(app)
            && self.deletion(pod).is_some_and(|at| self.is_undisturbed(at));
        let hooks: Vec<_> = app.hooks.iter().filter(|hook| applies(hook, pod)).collect();
        let is_due = hooks.iter().any(|hook| hook.acts() && hook.is_patient)
            && hooks
                .iter()
                .all(|hook| hook.acts() || hook.outcome == Outcome::Succeeds);
        // The notice does not stop for a restart of the controller.
        let notice = Duration::from_secs(NOTICE_SECONDS);
        let began = self.trial.history.when(Deed::Disrupts);
        let during = began.map(|at| at.time..at.time + notice);
        let mut restarts = self.trial.stage.restarts().into_iter();
        let has_lost_time = restarts.any(|at| during.as_ref().is_some_and(|during| during.contains(&at)));
        let is_reached = self.has_handed_over(pod, u64::MAX, None);
        let is_excused = !is_reached && self.is_needed_for_budget(app, pod, originals);
        if is_noticed && is_due && !has_lost_time && !is_excused {
            self.expect(Rule::NoticeReachesHook, is_reached, name(pod));
        }
    }

    /// Hooks that act come after the surge, unless their priority is raised, and after the waits of their priority.
    fn order(&mut self, request: &Value) {
        let order = request["status"]["targetInterceptors"].as_array();
        let position = |name: &str| order?.iter().position(|one| one["name"] == name);
        let Some(app) = self
            .ever
            .get(name(request))
            .and_then(|pod| self.trial.app_of(pod))
        else {
            return;
        };
        for hook in app.hooks.iter().filter(|hook| hook.acts()) {
            let waits = app
                .hooks
                .iter()
                .filter(|other| other.action == Action::Wait && other.priority == hook.priority);
            let mut earlier: Vec<_> = waits.map(|other| interceptor_name(&other.name)).collect();
            earlier.extend((hook.priority <= DEFAULT_PRIORITY).then(|| DEPLOYMENT_INTERCEPTOR.to_owned()));
            for other in earlier {
                if let Some((first, second)) = position(&other).zip(position(&interceptor_name(&hook.name))) {
                    self.expect(
                        Rule::InterceptorsAreInOrder,
                        first < second,
                        &format!("{} and {other}", hook.name),
                    );
                }
            }
        }
    }

    /// Nothing of a Job starts on a drained node, or begins after its pod has left.
    fn job(&mut self, job: &Value) {
        let history = &self.trial.history;
        let pods = self.ever.pods_of(job).into_iter();
        let bindings = pods.filter_map(|pod| history.first(pod, |change| node_of(&change.object).is_some()));
        let bindings: Vec<_> = bindings.map(|change| change.object).collect();
        for bound in &bindings {
            let nodes = history.at("Node", revision(bound));
            let is_drained = nodes.all("Node").into_iter().any(|node| {
                node_of(bound) == Some(name(node)) && is_cordoned(node) && is_true(node, "Drained")
            });
            self.expect(Rule::JobAvoidsDrainedNode, !is_drained, name(bound));
        }
        let Some(served) = self.ever.served_by(job) else {
            return;
        };
        let removal = history.first(served, |change| change.is_removal);
        let Some((deleted, gone)) = self
            .deletion(served)
            .zip(removal.map(|change| revision(&change.object)))
        else {
            return;
        };
        let existed = history.at("Job", deleted).get(uid(job)).is_some();
        let was_created = history
            .first(job, |change| revision(&change.object) < deleted)
            .is_some();
        if was_created && bindings.iter().all(|bound| revision(bound) > gone) {
            let is_left = existed
                && history
                    .at("Job", gone)
                    .get(uid(job))
                    .is_some_and(|it| !is_terminating(it));
            self.expect(
                Rule::UnbegunJobLeavesWithPod,
                !is_left && bindings.is_empty(),
                name(job),
            );
        }
    }

    /// `Drained` does not turn false again while the node is out of service.
    fn drained(&mut self) {
        let history = &self.trial.history;
        let released = history.when(Deed::Releases);
        if self.trial.has_daemon_come_back() {
            return;
        }
        let mut drained = BTreeSet::new();
        for change in [history.changes("NodeMaintenance"), history.changes("Node")].concat() {
            let object = &change.object;
            let is_held = (object["spec"]["stage"] == "Drain" || is_cordoned(object))
                && released.is_none_or(|at| change.seen < at.time);
            if is_true(object, "Drained") {
                drained.insert(uid(object).to_owned());
            }
            if is_held && drained.contains(uid(object)) {
                let is_false = condition(object, "Drained").is_ok_and(|it| it["status"] != "True");
                self.expect(Rule::DrainedStaysTrue, !is_false, name(object));
            }
        }
    }
}
