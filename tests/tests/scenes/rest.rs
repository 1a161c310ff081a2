//! The states in which a scene may stay: it has ended, it names a blocker that is true, or nothing is left of it.

use anyhow::{Result, bail, ensure};
use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION};
use drydock_tests::objects::find_condition;
use serde_json::{Value, json};

use super::history::{Deed, State, uid};
use super::scene::{App, Disruption, Hook, Kind, Outcome, Room, Step};
use super::trial::{Trial, active_interceptor, is_finished, is_unschedulable, node_of, serves};
use crate::fixture::{Scope, is_terminating, is_true, name, texts};

/// The name of the pod that preempts the others.
pub(crate) const PREEMPTOR: &str = "urgent";
pub(crate) const BUDGET_REASONS: [&str; 3] = ["Budget", "MultipleBudgets", "BudgetNotComputable"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rest {
    Ended,
    /// Blocked by a PDB or a group, which the objects show beforehand.
    Foreseeable,
    /// Blocked by an action that fails, hangs or finds no node.
    Unforeseeable,
}

/// Whether every Job of a hook has finished, or can only wait for a node.
pub(crate) fn jobs_are_calm(state: &State) -> bool {
    let mut jobs = state.hook_jobs().into_iter();
    jobs.all(|job| is_finished(job) || state.pods_of(job).into_iter().any(is_unschedulable))
}

fn has_ended(trial: &Trial<'_>, state: &State) -> bool {
    let reports =
        |kind: &str, condition: &str| state.all(kind).into_iter().any(|one| is_true(one, condition));
    let is_empty = trial.remaining(state).is_empty();
    match trial.scene.disruption {
        Disruption::Drain => is_empty && reports("NodeMaintenance", "Drained"),
        Disruption::Rollout => reports("NodeRollout", "Complete"),
        Disruption::Bridge | Disruption::NoticeTaint => is_empty,
        Disruption::Preemption => {
            let mut pods = state.all("Pod").into_iter();
            pods.any(|pod| name(pod) == PREEMPTOR && node_of(pod).is_some())
        }
    }
}

/// The reason for which a request is blocked, or nothing.
pub(crate) fn reason_of(request: &Value) -> &str {
    let blocked = find_condition(request, "Blocked");
    let blocked = blocked.filter(|it| it["status"] == "True");
    blocked.and_then(|it| it["reason"].as_str()).unwrap_or_default()
}

fn is_held_by_budget(state: &State, app: &App, pod: &Value) -> bool {
    let healthy = state.siblings(app, pod).into_iter().filter(|other| serves(other));
    // The pod itself counts as healthy, since only its own hooks make it unready.
    !app.budget_allows(healthy.count())
}

fn job_has_no_room(trial: &Trial<'_>, state: &State, hook: &Hook, pod: &Value) -> bool {
    let is_stuck = |job: &Value| {
        trial.hook_of(job).is_some_and(|its| its.name == hook.name)
            && state.served_by(job) == Some(pod)
            && state.pods_of(job).into_iter().any(is_unschedulable)
    };
    trial.scene.room != Room::Plenty && state.hook_jobs().into_iter().any(is_stuck)
}

/// What keeps a requested pod for good. `None` if it waits for another pod of its app.
fn cause(
    trial: &Trial<'_>,
    state: &State,
    (app, pod): (&App, &Value),
    request: &Value,
) -> Result<Option<Rest>> {
    let (active, reason) = (active_interceptor(request), reason_of(request));
    let waits = format!("{} waits at {active:?} with the reason {reason:?}", name(pod));
    let is_budget = BUDGET_REASONS.contains(&reason);
    if trial.history.has(Deed::Escalates(Step::SkipInterceptors)) {
        ensure!(
            [IMPERATIVE_EVICTION, DAEMON_SET_INTERCEPTOR].contains(&active),
            "{waits}, although interceptors are skipped"
        );
    }
    if trial.history.has(Deed::Escalates(Step::IgnoreBudgets)) {
        let is_overridden = is_budget || ["HookSlot", "HookFailed"].contains(&reason);
        ensure!(!is_overridden, "{waits}, although PDBs are ignored");
    }
    // A DaemonSet's pod returns only with its node, so no group may wait for it.
    let lacks_replacement =
        app.kind != Kind::DaemonSet && state.members(app).into_iter().any(is_unschedulable);
    Ok(match (reason, trial.active_hook(request)) {
        _ if is_budget && is_held_by_budget(state, app, pod) => Some(Rest::Foreseeable),
        ("HookSlot", Some(_)) if lacks_replacement => Some(Rest::Foreseeable),
        ("HookSlot" | "Budget", Some(_)) => None,
        ("HookFailed", Some(hook)) if hook.retries && hook.never_succeeds() => Some(Rest::Unforeseeable),
        ("HookJobPending", Some(hook)) if hook.is_patient && job_has_no_room(trial, state, hook, pod) => {
            Some(Rest::Unforeseeable)
        }
        ("", Some(hook)) if hook.is_patient && hook.outcome == Outcome::Hangs => Some(Rest::Unforeseeable),
        _ if active == DEPLOYMENT_INTERCEPTOR => None,
        _ => bail!("{waits}, which is not true or does not last"),
    })
}

/// Fails unless the disruption has ended, or each pod that remains waits for something true, and not in a circle.
pub(crate) fn of(trial: &Trial<'_>, state: &State) -> Result<Rest> {
    if has_ended(trial, state) {
        ensure!(
            jobs_are_calm(state),
            "it has ended, and the Job of a hook has not"
        );
        return Ok(Rest::Ended);
    }
    let disruption = trial.scene.disruption;
    ensure!(disruption.can_be_refused(), "it has not ended");
    let maintenances = state.all("NodeMaintenance");
    let named = maintenances
        .iter()
        .flat_map(|one| texts(&one["status"]["blockers"], "/pod"));
    let named: Vec<&str> = named.collect();
    let (mut causes, mut followers) = (Vec::new(), Vec::new());
    for (app, pod) in trial.remaining(state) {
        ensure!(!is_terminating(pod), "{} is terminating", name(pod));
        let Some(request) = state.request(pod) else {
            let is_refused = disruption == Disruption::Bridge
                && app.hooks.is_empty()
                && is_held_by_budget(state, app, pod);
            // DaemonSets are a later step of the drain.
            ensure!(
                is_refused || app.kind == Kind::DaemonSet,
                "{} has no request",
                name(pod)
            );
            causes.extend(is_refused.then_some((app.name, Rest::Foreseeable)));
            continue;
        };
        let Some(cause) = cause(trial, state, (app, pod), request)? else {
            followers.push((app.name, name(pod)));
            continue;
        };
        let is_named = reason_of(request).is_empty() || named.contains(&name(pod));
        ensure!(
            is_named || !disruption.has_maintenance(),
            "the maintenance does not name {}",
            name(pod)
        );
        causes.push((app.name, cause));
    }
    for (app, pod) in followers {
        let has_cause = causes.iter().any(|(other, _)| *other == app);
        ensure!(
            has_cause,
            "{pod} waits for its turn, and nothing holds another pod of its app"
        );
    }
    let Some(rest) = causes.into_iter().map(|(_, cause)| cause).max() else {
        bail!("it has not ended, and no pod holds it");
    };
    Ok(rest)
}

/// Fails unless the cluster is as it was before the disruption. Only a Job that has failed stays, for its log.
pub(crate) fn nothing_is_left(trial: &Trial<'_>, state: &State) -> Result<()> {
    let has_marks = |object: &Value| {
        let marks = json!([object["metadata"]["labels"], object["metadata"]["annotations"]]);
        marks.to_string().contains("coordination.k8s.io")
    };
    let none = |kind: &str, is_left: &dyn Fn(&Value) -> bool| match state
        .all(kind)
        .into_iter()
        .find(|one| is_left(one))
    {
        Some(one) => bail!("something is left of {kind} {}: {}", name(one), one["status"]),
        None => Ok(()),
    };
    none("NodeRollout", &|_| true)?;
    none("NodeMaintenance", &|_| true)?;
    none("EvictionRequest", &|request| !is_finished(request))?;
    none("EvictionHook", &|hook| hook["status"]["slots"][0].is_object())?;
    none("Job", &|job| {
        trial.hook_of(job).is_some() && !is_true(job, "Failed")
    })?;
    none("Node", &|node| {
        has_marks(node) || node["spec"] != json!({"taints": Scope::taints()}) || is_true(node, "Drained")
    })?;
    for app in &trial.scene.apps {
        let members = state.members(app);
        let is_whole = members.len() == app.replicas() || matches!(app.kind, Kind::Job { .. });
        ensure!(is_whole, "{} has {} pods", app.name, members.len());
        for pod in members {
            ensure!(serves(pod), "{} does not serve", name(pod));
            ensure!(
                !has_marks(pod),
                "{} is still marked: {}",
                name(pod),
                pod["metadata"]
            );
            for hook in &app.hooks {
                let mut calls = trial.history.calls().into_iter();
                let last = calls.rfind(|call| call.pod == uid(pod) && call.hook == hook.name);
                let is_undone = last.is_none_or(|call| call.method == "DELETE");
                ensure!(
                    is_undone,
                    "{} stays, and got no DELETE from {}",
                    name(pod),
                    hook.name
                );
            }
        }
    }
    Ok(())
}
