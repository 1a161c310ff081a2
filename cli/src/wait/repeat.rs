//! `--watch` for commands that do not wait for a drain or a rollout to end: polls, and prints the output again when it changes.

use std::time::Duration;

use super::frame::Frame;
use super::{Poller, REPEAT};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print;
use crate::terminal::Terminal;

/// The poll interval.
const INTERVAL: Duration = Duration::from_secs(2);

/// Prints what `look` returns until it returns `WatchState::Done`: in place on a terminal, and elsewhere whenever the text
/// changes. After the first success, transient failures are retried.
pub(crate) async fn repeat(
    session: &Session,
    mut look: impl AsyncFnMut() -> Result<(String, WatchState), Error>,
) -> Result<(), Error> {
    let is_live = Terminal::detect().is_live;
    let mut frame = Frame::default();
    let mut before = String::new();
    let mut wait = Poller::new(session, REPEAT).strict_at_first();
    loop {
        let Some((text, is)) = wait.poll(Box::pin(look())).await? else {
            if wait.has_printed() {
                frame = Frame::default();
            }
            continue;
        };
        if is_live {
            let (_, rows) = Terminal::size();
            let lines: Vec<String> = text
                .lines()
                .take(rows.saturating_sub(1).max(3))
                .map(str::to_owned)
                .collect();
            frame.draw(&lines)?;
        } else if text != before {
            print(&text)?;
        }
        if is == WatchState::Done {
            return Ok(());
        }
        before = text;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether to poll again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchState {
    Continue,
    Done,
}
