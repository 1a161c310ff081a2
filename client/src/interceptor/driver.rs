//! Drives one turn: calls the interceptor's function, and writes its reports beside it, one at a time.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use super::BoxError;
use super::report::until_heartbeat;
use super::state::{End, State};
use super::turn::Turn;
use crate::error::Error;

/// How long reports are collected before a write. A turn that completes sooner needs no other write.
const DEBOUNCE: Duration = Duration::from_secs(1);
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(1);
/// Shorter, since a drain waits for these writes after an outage.
const MAX_WRITE_BACKOFF: Duration = Duration::from_secs(10);
/// How many write conflicts in a row are retried without a backoff.
const CONFLICT_RETRIES: usize = 3;

/// Owns a turn, and ends it when its task is aborted.
pub(super) struct Driver(pub(super) Turn);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.state.send_modify(|state| state.finish(End::Stopped));
    }
}

impl Driver {
    pub(super) async fn run<F, Fut>(self, intercept: Arc<F>)
    where
        F: Fn(Turn) -> Fut,
        Fut: Future<Output = Result<String, BoxError>>,
    {
        let turn = &self.0;
        tokio::select! {
            biased;
            end = turn.ended() => tracing::debug!(%end, "the turn is over"),
            _ = async { tokio::join!(work(turn, &*intercept), keep_reporting(turn)) } => {}
        }
    }
}

async fn work<F, Fut>(turn: &Turn, intercept: &F)
where
    F: Fn(Turn) -> Fut,
    Fut: Future<Output = Result<String, BoxError>>,
{
    let mut backoff = FIRST_BACKOFF;
    let message = loop {
        let attempt = AssertUnwindSafe(async { intercept(turn.clone()).await });
        let error = match attempt.catch_unwind().await {
            Ok(Ok(message)) => break message,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the interceptor panicked".to_owned(),
        };
        if turn.state.borrow().end.is_some() {
            return;
        }
        tracing::warn!(error, "the interceptor failed; retrying");
        turn.progress(format!("Retrying after an error: {error}"));
        sleep(backoff).await;
        backoff = MAX_BACKOFF.min(backoff * 2);
    };
    turn.report(|report| {
        report.say(message, None);
        report.is_complete = true;
    });
}

async fn keep_reporting(turn: &Turn) {
    while turn.state.borrow().end.is_none() {
        timeout(DEBOUNCE, turn.until(State::is_urgent)).await.ok();
        let name = Arc::clone(&turn.state.borrow().interceptor);
        let heartbeat = until_heartbeat(&turn.request(), &name, turn.now());
        timeout(heartbeat, turn.until(|state| state.wanted != state.written))
            .await
            .ok();
        let mut backoff = FIRST_BACKOFF;
        // Boxed, so that thousands of waiting turns do not each hold the memory of a call.
        while let Err(error) = Box::pin(write(turn, &name)).await {
            if error.is_not_found() {
                turn.state.send_modify(|state| state.finish(End::Canceled));
                return;
            }
            tracing::warn!(%error, "writing the status of the EvictionRequest failed; retrying");
            // A new fence ends the backoff: the step behind it may have a timeout that is already running.
            let fences = turn.state.borrow().wanted.fences;
            let is_fenced = |state: &State| state.wanted.fences > fences;
            timeout(backoff, turn.until(is_fenced)).await.ok();
            backoff = MAX_WRITE_BACKOFF.min(backoff * 2);
        }
    }
}

/// Writes the current report, unless the turn is over.
async fn write(turn: &Turn, name: &str) -> Result<(), Error> {
    // The time is taken after the wait for a permit: the server accepts only times close to its own.
    let _permit = turn.server.calls.acquire().await;
    let mut conflicts = 0;
    loop {
        let (request, report) = match &*turn.state.borrow() {
            State { end: Some(_), .. } => return Ok(()),
            state => (Arc::clone(&state.request), state.wanted.clone()),
        };
        let patch = report.patch(&request, name, turn.now());
        match turn.server.patch_status(&request, patch).await {
            Ok(written) => {
                turn.state.send_modify(|state| {
                    state.observe(&Arc::new(written));
                    state.written = report;
                });
                return Ok(());
            }
            Err(error) if error.code() == Some(409) && conflicts < CONFLICT_RETRIES => conflicts += 1,
            Err(error) => return Err(error),
        }
        let current = Arc::new(turn.server.get(&request).await?);
        turn.state.send_modify(|state| state.observe(&current));
    }
}
