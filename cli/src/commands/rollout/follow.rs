//! Waits for a NodeRollout to complete or be deleted, and shows its progress: a live screen on a terminal, plain lines elsewhere.

use std::time::Duration;

use drydock_client::noderollout::{NodeRollout, Phase};
use drydock_connect::objects::Api;
use drydock_drain::text::times::timestamp;
use drydock_machinery::clock::Clock;

use super::exec::ExecRunner;
use crate::args::Format;
use crate::cluster::history::epilogue;
use crate::cluster::rollouts::{describe_drains, observe, record};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::{abridged, print};
use crate::terminal::{Terminal, note, printable};
use crate::views::report::ReportSubject;
use crate::views::rollout::progress::{RolloutProgress, RolloutState};
use crate::views::rollout::text;
use crate::wait::Poller;
use crate::wait::frame::Frame;
use crate::wait::interrupt::within;
use crate::wait::poll_pause::PollPause;

const INTERVAL: Duration = Duration::from_secs(1);

/// What to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RolloutGoal {
    Complete,
    Gone,
}

/// Waits until the goal is reached, and shows the progress. A `timeout` of zero waits forever.
pub(super) async fn follow(
    session: &Session,
    name: &str,
    goal: RolloutGoal,
    timeout: Duration,
    format: Option<Format>,
    runner: Option<&mut ExecRunner<'_>>,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let terminal = Terminal::detect();
    let view = match format {
        Some(Format::Json | Format::Yaml | Format::Name) => ProgressDisplay::Quiet,
        // Use the live screen only without `--exec`: the output of its commands would garble a screen that is redrawn in place.
        _ if terminal.is_live && runner.is_none() => ProgressDisplay::Screen(Frame::default()),
        _ => ProgressDisplay::Lines,
    };
    let mut follower = RolloutFollower {
        session,
        name,
        goal,
        clock,
        view,
        before: None,
    };
    match within(timeout, Box::pin(follower.run(runner))).await {
        Some(result) => {
            // After the timeout has ended, so that these reads cannot fail a rollout that has succeeded.
            Box::pin(follower.conclude(&result)).await;
            result
        }
        None => Err(Error::TimedOut(format!(
            "{name} {} after {} s; it continues. {}",
            if goal == RolloutGoal::Gone {
                "still exists"
            } else {
                "is not complete"
            },
            timeout.as_secs(),
            follower.see()
        ))),
    }
}

enum ProgressDisplay {
    Screen(Frame),
    Lines,
    /// Shows no progress, because `-o` reserves standard output for objects.
    Quiet,
}

struct RolloutFollower<'a> {
    session: &'a Session,
    name: &'a str,
    goal: RolloutGoal,
    clock: &'a dyn Clock,
    view: ProgressDisplay,
    before: Option<(NodeRollout, RolloutProgress)>,
}

impl RolloutFollower<'_> {
    async fn run(&mut self, mut runner: Option<&mut ExecRunner<'_>>) -> Result<(), Error> {
        let mut wait = Poller::new(self.session, self.resume(runner.is_some()));
        let mut pause = PollPause::new(Api::all(self.session.client()));
        let goal = self.goal;
        let has_ended = |rollout: &NodeRollout| {
            goal == RolloutGoal::Complete
                && matches!(
                    RolloutProgress::of(rollout).state,
                    RolloutState::Complete | RolloutState::Stopped | RolloutState::Canceling
                )
        };
        loop {
            let step = Box::pin(self.step(runner.as_deref_mut()));
            let polled = wait.poll(step).await?;
            match (polled, &mut self.view) {
                (Some(true), _) => return Ok(()),
                (Some(false), _) => pause.until(self.name, has_ended, INTERVAL).await,
                (None, ProgressDisplay::Screen(frame)) if wait.has_printed() => *frame = Frame::default(),
                (None, _) => {}
            }
        }
    }

    /// The message for when the wait gives up: what continues without the plugin, and the command that resumes the wait.
    fn resume(&self, runs_commands: bool) -> String {
        let (what, command) = match self.goal {
            // Suggest no command line here: it would need the value of `--exec`, which the rollout does not store.
            RolloutGoal::Complete if runs_commands => {
                return "The rollout continues, and its drained nodes wait until you repeat this command."
                    .to_owned();
            }
            RolloutGoal::Complete => ("rollout", format!("status {} --watch", self.name)),
            RolloutGoal::Gone => ("cancellation", format!("cancel {} --wait", self.name)),
        };
        let command = self
            .session
            .for_same_cluster(&format!("kubectl drydock rollout {command}"));
        format!("The {what} continues. To resume the wait:\n  {command}")
    }

    /// Polls the rollout once and shows its progress. Returns whether the goal is reached.
    async fn step(&mut self, runner: Option<&mut ExecRunner<'_>>) -> Result<bool, Error> {
        let known = self.before.as_ref().map(|(rollout, _)| &rollout.metadata.uid);
        let (rollout, mut progress) = match observe(self.session, self.name, self.clock).await {
            Ok(found) if known.is_none_or(|uid| *uid == found.0.metadata.uid) => found,
            Err(error) if !error.is_not_found() => return Err(error),
            _ if self.goal == RolloutGoal::Gone => return Ok(true),
            Err(error) if known.is_none() => return Err(error),
            _ => return Err(Error::Ended(format!("{} was deleted", self.name))),
        };
        if !matches!(self.view, ProgressDisplay::Quiet) {
            Box::pin(describe_drains(self.session, &mut progress)).await;
        }
        self.show(&progress)?;
        let (rollout, progress) = &*self.before.insert((rollout, progress));
        let then = if runner.is_some() {
            "After rollout retry or rollout skip, repeat this command. "
        } else {
            ""
        };
        if let Some(runner) = runner {
            runner.step(rollout).await?;
        }
        match (self.goal, progress.state) {
            (RolloutGoal::Complete, RolloutState::Complete) => Ok(true),
            (RolloutGoal::Complete, RolloutState::Canceling) => {
                Err(Error::Ended(format!("{} was canceled", self.name)))
            }
            (RolloutGoal::Complete, RolloutState::Stopped) => {
                let failed: Vec<String> = progress
                    .in_phase(Phase::Failed)
                    .map(|node| node.name.clone())
                    .collect();
                Err(Error::Ended(format!(
                    "{} has stopped: {} failed. {then}{}",
                    self.name,
                    abridged(&failed),
                    self.see()
                )))
            }
            _ => Ok(false),
        }
    }

    /// Prints what a rollout that has ended leaves behind.
    async fn conclude(&self, result: &Result<(), Error>) {
        let Some((rollout, progress)) = &self.before else {
            return;
        };
        if self.goal == RolloutGoal::Gone {
            if result.is_ok()
                && let Some(cordoned) = record(self.session, rollout).await.describe_cordoned()
            {
                note(&cordoned);
            }
            return;
        }
        let has_ended = matches!(progress.state, RolloutState::Complete | RolloutState::Stopped);
        if has_ended || progress.state == RolloutState::Canceling {
            for line in record(self.session, rollout).await.loose_ends() {
                note(&line);
            }
        }
        if has_ended && !matches!(self.view, ProgressDisplay::Quiet) {
            let subject = ReportSubject::Rollout(self.name.to_owned());
            let created = timestamp(rollout.metadata.creation_timestamp.as_ref());
            epilogue(self.session, subject, created, self.clock).await;
        }
    }

    fn show(&mut self, progress: &RolloutProgress) -> Result<(), Error> {
        let now = self.clock.now();
        match &mut self.view {
            ProgressDisplay::Screen(frame) => {
                let (columns, rows) = Terminal::size();
                let size = (columns, Some(rows.saturating_sub(1).max(3)));
                frame.draw(&text::screen(progress, now, size, Terminal::detect().colour))
            }
            ProgressDisplay::Lines => {
                let before = self.before.as_ref().map(|(_, before)| before);
                text::changes(before, progress, now).iter().try_for_each(|line| {
                    print(&format!("{} {}\n", now.strftime("%H:%M:%S"), printable(line)))
                })
            }
            ProgressDisplay::Quiet => Ok(()),
        }
    }

    fn see(&self) -> String {
        let explain = format!("kubectl drydock explain nr/{}", self.name);
        format!("See: {}", self.session.for_same_cluster(&explain))
    }
}
