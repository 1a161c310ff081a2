//! Pauses a watch after an error, for the [`Backoff`] of all programs or until the server is back.

use std::time::Duration;

use drydock_connect::objects::{Backoff, is_unavailable, retry_after, watch_status};
use kube::runtime::watcher;
use tokio::time::sleep;

use crate::runtime::informer::recovery::ServerRecovery;
use crate::runtime::informer::watch_health::LONGEST_PAUSE_IN_OUTAGE;

/// The backoff state of one watch.
#[derive(Debug, Default)]
pub(crate) struct WatchBackoff {
    backoff: Backoff,
    /// Whether the kind was ever listed.
    pub(crate) was_listed: bool,
    /// Whether the server's recovery has cut a pause short since this watch last worked.
    ///
    /// The server counts as recovered as soon as it accepts any watch. So only one pause may be cut short: otherwise two watches
    /// that keep failing just after they are accepted would wake each other for ever.
    was_woken: bool,
}

impl WatchBackoff {
    /// Pauses after an error. `had_worked` says whether the watch worked until this error.
    pub(crate) async fn pause(&mut self, error: &watcher::Error, had_worked: bool, server: &ServerRecovery) {
        let code = watch_status(error).map(|status| status.code);
        self.was_woken &= !had_worked;
        // Keep the pause after a 401, 403 or 404 short if the kind was listed before: a kube-apiserver that is starting may
        // briefly reject a request that it normally allows.
        let may_be_starting = self.was_listed && matches!(code, Some(401 | 403 | 404));
        let longest = if is_unavailable(code) || may_be_starting {
            LONGEST_PAUSE_IN_OUTAGE
        } else {
            Backoff::LONGEST
        };
        let pause = sleep(self.backoff.after(error, longest));
        if !is_unavailable(code) {
            return pause.await;
        }
        server.unavailable();
        let throttled = sleep(throttle(error));
        let woken = async {
            server.returned().await;
            throttled.await;
        };
        tokio::select! {
            () = pause => {}
            () = woken, if !self.was_woken => self.was_woken = true,
        }
    }
}

/// The `Retry-After` of a 429. It holds even once the server accepts another watch, unlike that of an outage.
pub(crate) fn throttle(error: &watcher::Error) -> Duration {
    match watch_status(error) {
        Some(status) if status.code == 429 => retry_after(error),
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;

    fn error(code: u16, retry_after: u32) -> watcher::Error {
        let status = json!({"code": code, "details": {"retryAfterSeconds": retry_after}});
        watcher::Error::WatchError(serde_json::from_value::<Status>(status).unwrap().boxed())
    }

    #[tokio::test(start_paused = true)]
    async fn the_return_of_the_server_ends_a_pause_unless_a_429_has_asked_for_it() {
        for (code, seconds) in [(503, 1), (429, 8)] {
            let (server, error, began) = (ServerRecovery::default(), error(code, 8), Instant::now());
            let returns = async {
                sleep(Duration::from_secs(1)).await;
                server.succeeded();
            };
            let mut backoff = WatchBackoff::default();
            tokio::join!(backoff.pause(&error, true, &server), returns);
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_has_worked_tries_again_soon_whatever_a_starting_server_answers() {
        for code in [401, 403, 404, 429, 500, 503] {
            let mut backoff = WatchBackoff {
                was_listed: true,
                ..WatchBackoff::default()
            };
            for (code, limit) in [(code, 10); 9].into_iter().chain([(410, 1)]) {
                let began = Instant::now();
                backoff
                    .pause(&error(code, 0), false, &ServerRecovery::default())
                    .await;
                assert!(began.elapsed().as_secs() <= limit, "{code}");
            }
        }
    }
}
