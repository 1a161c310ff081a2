//! Polls a drain's NodeMaintenance ("maintenance") until it reaches a [`DrainGoal`]. Shows the progress as a live screen on a
//! terminal, and as plain lines elsewhere.

use std::cell::Cell;
use std::time::Duration;

use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, NodeMaintenance, Stage};
use drydock_connect::objects::Api;
use drydock_drain::text::hints::{CONTROLLER_DOWN, DOCTOR};
use drydock_drain::text::times::timestamp;
use drydock_machinery::clock::Clock;
use futures_util::future::OptionFuture;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::args::Format;
use crate::cluster::history::epilogue;
use crate::cluster::installation;
use crate::cluster::intercepted::{hook_hints, intercepted, keep_earlier};
use crate::cluster::read::{FEW_NODES, correct_restored_status, pods_on, selected_nodes};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print;
use crate::terminal::{Terminal, note, printable};
use crate::views::progress::history::ProgressHistory;
use crate::views::progress::{DrainSnapshot, lines, screen};
use crate::views::report::ReportSubject;
use crate::wait::Poller;
use crate::wait::frame::Frame;
use crate::wait::interrupt::within;
use crate::wait::poll_pause::PollPause;

/// The poll interval.
const INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval for a drain of many nodes.
const INTERVAL_OF_MANY: Duration = Duration::from_secs(5);

/// What to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainGoal {
    /// Every node is drained.
    Drained,
    /// The maintenance is in the stage `Complete`, and the controller has removed its finalizer.
    Completed,
    /// The maintenance has been deleted, and its changes to the nodes are undone.
    Gone,
}

impl DrainGoal {
    const fn describe(self) -> &'static str {
        match self {
            Self::Drained => "is not drained",
            Self::Completed => "is not completed",
            Self::Gone => "still exists",
        }
    }

    /// The message for a wait that breaks off: what continues without the plugin, and the command that resumes the wait.
    fn resume(self, session: &Session, name: &str) -> String {
        let (what, command) = match self {
            Self::Drained => ("drain", format!("status {name} --watch")),
            Self::Completed => ("completion", format!("complete nm/{name} --wait")),
            Self::Gone => ("cancellation", format!("cancel nm/{name} --wait")),
        };
        let command = session.for_same_cluster(&format!("kubectl drydock {command}"));
        format!("The {what} continues. To resume the wait:\n  {command}")
    }

    /// Whether the maintenance's status alone says that the goal is reached, or has become unreachable.
    pub(crate) fn seems_decided(self, maintenance: &NodeMaintenance) -> bool {
        !matches!(
            self.is_reached(maintenance, &DrainSnapshot::from_status(maintenance)),
            Ok(false)
        )
    }

    /// Whether the goal is reached; an error if it has become unreachable.
    pub(crate) fn is_reached(
        self,
        maintenance: &NodeMaintenance,
        snapshot: &DrainSnapshot,
    ) -> Result<bool, Error> {
        let finalizers = maintenance.metadata.finalizers.as_deref().unwrap_or_default();
        let is_complete = snapshot.stage == Stage::Complete;
        match self {
            Self::Completed => Ok(is_complete && !finalizers.iter().any(|name| name == COMPLETION_FINALIZER)),
            Self::Drained if snapshot.is_drained && snapshot.stage == Stage::Drain && !snapshot.is_ending => {
                Ok(true)
            }
            Self::Drained if is_complete || snapshot.is_ending => Err(Error::Ended(format!(
                "{} was completed before it was drained",
                snapshot.maintenance
            ))),
            Self::Drained if snapshot.is_given_up(maintenance) => Err(Error::Ended(format!(
                "{} will not be drained: nodes were released by force",
                snapshot.maintenance
            ))),
            Self::Gone | Self::Drained => Ok(false),
        }
    }
}

/// Waits until the goal is reached, and shows the progress. A `timeout` of zero waits forever.
pub(crate) async fn follow(
    session: &Session,
    name: &str,
    goal: DrainGoal,
    timeout: Duration,
    format: Option<Format>,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let follower = DrainFollower {
        session,
        name,
        goal,
        clock,
        terminal: Terminal::detect(),
        is_quiet: format == Some(Format::Name),
        is_controller_down: Cell::new(false),
        has_warned: Cell::new(false),
    };
    if let Some(result) = within(timeout, Box::pin(follower.run())).await {
        // After the timeout has ended, so that a slow history cannot fail a drain that has succeeded.
        if let Some(drained) = result?.filter(|_| goal == DrainGoal::Drained && !follower.is_quiet) {
            let created = timestamp(drained.metadata.creation_timestamp.as_ref());
            epilogue(
                session,
                ReportSubject::Maintenance(name.to_owned()),
                created,
                clock,
            )
            .await;
        }
        return Ok(());
    }
    let next = if follower.is_controller_down.get() {
        format!(
            "the controller is not acting on it. See: {}",
            session.for_same_cluster(DOCTOR)
        )
    } else {
        format!(
            "it continues. See: {}",
            session.for_same_cluster(&format!("kubectl drydock explain nm/{name}"))
        )
    };
    Err(Error::TimedOut(format!(
        "{name} {} after {} s; {next}",
        goal.describe(),
        timeout.as_secs()
    )))
}

struct DrainFollower<'a> {
    session: &'a Session,
    name: &'a str,
    goal: DrainGoal,
    clock: &'a dyn Clock,
    terminal: Terminal,
    /// Whether progress is suppressed, because `-o name` reserves standard output for names.
    is_quiet: bool,
    is_controller_down: Cell<bool>,
    /// Whether the user was warned that the progress comes only from the maintenance's status, and not from its nodes and pods.
    has_warned: Cell<bool>,
}

impl DrainFollower<'_> {
    /// Reads the drain. For a user who may not read nodes or pods, the progress comes only from the maintenance's status.
    ///
    /// The status alone is not enough for [`DrainGoal::Drained`]: the status may be stale, and after the wait a script may reboot
    /// the nodes. So with that goal, such a user gets one warning. Once the status says drained, this fails with
    /// [`ObservedDrain::denied`], unless [`ObservedDrain::is_status_trusted`] is set.
    async fn observe(&self, frame: &mut Frame) -> Result<Option<(NodeMaintenance, DrainSnapshot)>, Error> {
        let Some(observed) = observe_permitted(self.session, self.name, self.clock).await? else {
            return Ok(None);
        };
        if self.goal == DrainGoal::Drained
            && let Some(denied) = observed.denied
        {
            if observed.snapshot.is_drained && !observed.is_status_trusted {
                return Err(denied);
            }
            if !self.has_warned.replace(true) {
                warn_of_stored_status(&denied);
                // Start a new frame, so that the next drawing does not erase the warning.
                *frame = Frame::default();
            }
        }
        Ok(Some((observed.maintenance, observed.snapshot)))
    }

    /// Returns the maintenance once the goal is reached, if it still exists.
    async fn run(&self) -> Result<Option<NodeMaintenance>, Error> {
        let mut history = ProgressHistory::default();
        let mut frame = Frame::default();
        let mut before: Option<DrainSnapshot> = None;
        let mut wait = Poller::new(self.session, self.goal.resume(self.session, self.name));
        let mut pause = PollPause::new(Api::all(self.session.client()));
        loop {
            let Some(observed) = wait.poll(Box::pin(self.observe(&mut frame))).await? else {
                if wait.has_printed() {
                    frame = Frame::default();
                }
                continue;
            };
            let (maintenance, mut snapshot) = match observed {
                Some((maintenance, snapshot)) => (maintenance, snapshot.without_ended_drain()),
                // The maintenance no longer exists. That also counts as `Completed`, since a completed maintenance is deleted
                // when its TTL expires.
                None if self.goal != DrainGoal::Drained => return Ok(None),
                None if before.is_some() => {
                    return Err(Error::Ended(format!("{} was deleted", self.name)));
                }
                None => {
                    return Err(Error::NotFound(format!(
                        "nodemaintenances.coordination.k8s.io {:?} not found",
                        self.name
                    )));
                }
            };
            if let Some(before) = &before {
                Box::pin(keep_earlier(self.session, &before.intercepted, &mut snapshot)).await;
            }
            self.is_controller_down.set(
                snapshot
                    .blockers
                    .iter()
                    .any(|blocker| blocker.reason == CONTROLLER_DOWN),
            );
            let now = self.clock.now();
            history.add(&snapshot, now);
            if self.terminal.is_live && !self.is_quiet {
                let (columns, rows) = Terminal::size();
                let size = (columns, rows.saturating_sub(1).max(3));
                frame.draw(&screen::render(
                    &snapshot,
                    &history,
                    now,
                    size,
                    self.terminal.colour,
                ))?;
            } else if !self.is_quiet {
                for line in lines::changes(before.as_ref(), &snapshot) {
                    let time = now.strftime("%H:%M:%S");
                    print(&format!("{time} {}\n", printable(&line).replace('\n', " ")))?;
                }
            }
            if self.goal.is_reached(&maintenance, &snapshot)? {
                return Ok(Some(maintenance));
            }
            let is_large = snapshot.selected_nodes > FEW_NODES;
            before = Some(snapshot);
            let interval = if is_large { INTERVAL_OF_MANY } else { INTERVAL };
            pause
                .until(self.name, |one| self.goal.seems_decided(one), interval)
                .await;
        }
    }
}

/// What the user may read of a drain.
pub(crate) struct ObservedDrain {
    maintenance: NodeMaintenance,
    pub(crate) snapshot: DrainSnapshot,
    /// The error if reading the nodes or pods was forbidden. `snapshot` then shows only the stored status.
    pub(crate) denied: Option<Error>,
    /// Whether a wait may succeed on the stored status alone: the drain has more than [`FEW_NODES`] nodes, and the controller is
    /// not known to be down.
    is_status_trusted: bool,
}

impl ObservedDrain {
    fn verified(self) -> Result<(NodeMaintenance, DrainSnapshot), Error> {
        self.denied.map_or(Ok((self.maintenance, self.snapshot)), Err)
    }
}

pub(crate) fn warn_of_stored_status(denied: &Error) {
    note(&format!(
        "Warning: this shows only the maintenance's stored status. It is not checked against the nodes and their pods: {denied}"
    ));
}

/// Reads a maintenance, its nodes and their pods; `None` if the maintenance does not exist. For a drain of more than
/// [`FEW_NODES`] nodes, the progress comes from the maintenance's status until that status says drained.
pub(crate) async fn observe(
    session: &Session,
    name: &str,
    clock: &dyn Clock,
) -> Result<Option<(NodeMaintenance, DrainSnapshot)>, Error> {
    let observed = observe_permitted(session, name, clock).await?;
    observed.map(ObservedDrain::verified).transpose()
}

/// Like `observe`, but falls back to the stored status for a user who may not read nodes or pods.
pub(crate) async fn observe_permitted(
    session: &Session,
    name: &str,
    clock: &dyn Clock,
) -> Result<Option<ObservedDrain>, Error> {
    let Some(maintenance) = session.find(None, name).await? else {
        return Ok(None);
    };
    let mut maintenance: NodeMaintenance = maintenance;
    correct_restored_status(session, &mut maintenance).await;
    let reported = DrainSnapshot::from_status(&maintenance);
    let is_large = DrainSnapshot::selected(&maintenance) > FEW_NODES;
    // For a large drain, read the nodes and pods only once the status says drained, to verify that.
    let is_at_end = reported.is_drained && reported.stage == Stage::Drain;
    let reads_nodes = !is_large || is_at_end;
    let (controller, read, intercepted, hints) = tokio::join!(
        Box::pin(installation::controller(session, clock)),
        OptionFuture::from(reads_nodes.then(|| Box::pin(read_nodes(session, &maintenance)))),
        Box::pin(intercepted(session, &maintenance)),
        Box::pin(hook_hints(session, &maintenance)),
    );
    let mut denied = None;
    let snapshot = match read {
        None => reported,
        Some(Err(error @ Error::Forbidden(_))) => {
            denied = Some(error);
            reported
        }
        Some(read) => read?,
    };
    let mut snapshot = snapshot.with_controller(&maintenance, &controller, session.cluster_time(clock));
    (snapshot.intercepted, snapshot.hook_hints) = (intercepted, hints);
    snapshot.same_cluster.clone_from(session.same_cluster());
    Ok(Some(ObservedDrain {
        maintenance,
        snapshot,
        denied,
        is_status_trusted: is_large && !matches!(controller, ControllerLiveness::Down(_)),
    }))
}

/// Computes a drain's progress from its nodes and their pods.
pub(crate) async fn read_nodes(
    session: &Session,
    maintenance: &NodeMaintenance,
) -> Result<DrainSnapshot, Error> {
    let nodes: Vec<Node> = selected_nodes(session, maintenance).await?;
    let names: Vec<String> = nodes
        .iter()
        .filter_map(|node| node.metadata.name.clone())
        .collect();
    let pods: Vec<Pod> = pods_on(session, &names).await?;
    Ok(DrainSnapshot::new(maintenance, &nodes, &pods))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicBool, Ordering};

    use drydock_machinery::clock::SystemClock;
    use serde_json::json;

    use super::*;
    use crate::args::selectors::nodes_by_name;
    use crate::testing::mock;

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_the_drain_and_not_at_the_next_poll() {
        let has_ended = AtomicBool::new(false);
        let session = mock::session_with_bodies(move |uri, _| {
            let maintenance = |is_drained: bool| {
                let drained = json!({"type": "Drained", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"});
                json!({
                    "metadata": {"name": "m"}, "spec": {"stage": "Drain", "nodeSelector": nodes_by_name(vec!["a"])},
                    "status": {"conditions": Vec::from_iter(is_drained.then_some(drained))},
                })
            };
            match uri.path().rsplit('/').next().unwrap() {
                "m" => (200, maintenance(has_ended.swap(true, Ordering::Relaxed))),
                "nodemaintenances" => (200, json!({"type": "MODIFIED", "object": maintenance(true)})),
                "a" => (
                    200,
                    json!({"metadata": {"name": "a"}, "spec": {"unschedulable": true}}),
                ),
                "pods" => (200, json!({"items": []})),
                _ => (404, json!({"code": 404})),
            }
        });
        follow(
            &session,
            "m",
            DrainGoal::Drained,
            INTERVAL / 2,
            Some(Format::Name),
            &SystemClock,
        )
        .await
        .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_user_who_may_not_read_nodes_sees_the_stored_status_but_no_wait_succeeds_on_it() {
        for drained in ["False", "True"] {
            let condition =
                json!({"type": "Drained", "status": drained, "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let spec = json!({"stage": "Drain", "nodeSelector": nodes_by_name(vec!["a"])});
            let maintenance =
                json!({"metadata": {"name": "m"}, "spec": spec, "status": {"conditions": [condition]}});
            let session = mock::session(move |path| match path.rsplit('/').next() {
                Some("m") => (200, maintenance.clone()),
                _ => (403, json!({"code": 403})),
            });
            let seen = observe_permitted(&session, "m", &SystemClock)
                .await
                .unwrap()
                .unwrap();
            assert!(seen.denied.is_some());
            assert!(observe(&session, "m", &SystemClock).await.is_err());
            let wait = follow(
                &session,
                "m",
                DrainGoal::Drained,
                INTERVAL,
                Some(Format::Name),
                &SystemClock,
            )
            .await;
            assert_eq!(wait.unwrap_err().is_forbidden(), drained == "True");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_drain_ends_on_the_stored_status_but_reports_the_denied_read() {
        let condition =
            json!({"type": "Drained", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let maintenance = json!({
            "metadata": {"name": "m"}, "spec": {"stage": "Drain", "nodeSelector": nodes_by_name(vec!["a"])},
            "status": {"selectedNodes": FEW_NODES + 1, "conditions": [condition]},
        });
        let session = mock::session(move |path| match path.rsplit('/').next() {
            Some("m") => (200, maintenance.clone()),
            Some("a") => (200, json!({"metadata": {"name": "a"}})),
            _ => (403, json!({"code": 403})),
        });
        let seen = observe_permitted(&session, "m", &SystemClock)
            .await
            .unwrap()
            .unwrap();
        assert!(seen.denied.is_some());
        follow(
            &session,
            "m",
            DrainGoal::Drained,
            INTERVAL,
            Some(Format::Name),
            &SystemClock,
        )
        .await
        .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_maintenance_is_awaited_without_permission_to_read_nodes() {
        for goal in [DrainGoal::Completed, DrainGoal::Gone] {
            let spec = json!({"stage": "Complete", "nodeSelector": nodes_by_name(vec!["a"])});
            let session = mock::session(move |path| match path.rsplit('/').next() {
                Some("m") => (200, json!({"metadata": {"name": "m"}, "spec": spec})),
                _ => (403, json!({"code": 403})),
            });
            let wait = follow(&session, "m", goal, INTERVAL, Some(Format::Name), &SystemClock).await;
            // The maintenance is complete, but is never deleted.
            assert_matches!(
                (goal, &wait),
                (DrainGoal::Completed, Ok(())) | (DrainGoal::Gone, Err(Error::TimedOut(_))),
                "{goal:?}: {wait:?}"
            );
        }
    }

    #[tokio::test]
    async fn the_commands_for_blockers_reach_the_same_cluster() {
        let blockers = vec![json!({"reason": drydock_client::nodemaintenance::RESTORED}); 30];
        let maintenance =
            json!({"metadata": {"name": "m"}, "spec": {"stage": "Drain"}, "status": {"blockers": blockers}});
        let session = mock::session(move |path| match path.rsplit('/').next() {
            Some("m") => (200, maintenance.clone()),
            _ => (403, json!({"code": 403})),
        })
        .in_context("prod");
        let seen = observe_permitted(&session, "m", &SystemClock)
            .await
            .unwrap()
            .unwrap();
        let (now, colour) = (SystemClock.now(), crate::terminal::Colour::Off);
        let text = screen::render(
            &seen.snapshot,
            &ProgressHistory::default(),
            now,
            (80, 100),
            colour,
        )
        .join("\n");
        for command in [
            "kubectl --context=prod annotate",
            "kubectl drydock explain m --context=prod",
        ] {
            assert!(text.contains(command), "{text}");
        }
    }
}
