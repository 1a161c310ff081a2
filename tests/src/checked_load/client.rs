//! A client of the load. It alone decides which failures are tolerated.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use http::StatusCode;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::state::{Load, count};
use crate::clients::Protocol;
use crate::ledger::Selection;
use crate::lines::Lines;
use crate::load::{Call, Pool, Response, Sender};
use crate::lock;
use crate::standalone::Standalone;

const CONNECT: Duration = Duration::from_secs(2);
/// How long a server that may fail has for a response: longer than it waits for etcd.
const CALL: Duration = Duration::from_secs(15);
/// The wait before a request goes to the next server.
const BACKOFF: Duration = Duration::from_millis(50);
/// The wait after a 429 of the only server.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The result of a request.
pub(super) enum Answer {
    /// A success, or a refusal that the caller has to judge.
    Response(Response),
    /// It was not executed: it was not sent, or the server says so. Etcd may be full.
    NotExecuted { is_full: bool },
    /// It may have been executed.
    Unknown,
}

/// The result of opening a watch.
pub(crate) enum Opened {
    Lines(Lines),
    /// The revision to start from is compacted.
    Expired,
}

enum Route {
    /// A share of a connection to a healthy server.
    Single(Sender),
    /// A connection of its own to the server `at`, which may fail.
    Failover {
        servers: Arc<[Standalone]>,
        at: usize,
        connection: Option<Pool>,
    },
}

pub(crate) struct Client {
    pub(crate) load: Arc<Load>,
    route: Route,
    /// The server that it prefers.
    home: usize,
    /// The highest revision that any client had seen when this one sent its last request.
    pub(super) newest_before: u64,
}

/// The error for a response that no correct server gives.
pub(super) fn unexpected(what: &str, response: &Response) -> anyhow::Error {
    anyhow!(
        "{what}: {}: {}",
        response.status,
        String::from_utf8_lossy(&response.start)
    )
}

impl Client {
    /// A client of one healthy server.
    pub(crate) fn single(load: &Arc<Load>, sender: Sender) -> Self {
        Self {
            load: Arc::clone(load),
            route: Route::Single(sender),
            home: 0,
            newest_before: 0,
        }
    }

    /// A client of servers that may fail. Its number decides which one it prefers.
    pub(crate) fn failover(load: &Arc<Load>, servers: &Arc<[Standalone]>, number: usize) -> Self {
        let home = number % servers.len();
        let route = Route::Failover {
            servers: Arc::clone(servers),
            at: home,
            connection: None,
        };
        Self {
            load: Arc::clone(load),
            route,
            home,
            newest_before: 0,
        }
    }

    pub(super) fn tolerates_faults(&self) -> bool {
        matches!(self.route, Route::Failover { .. })
    }

    /// Goes to the preferred server; returns whether it was elsewhere.
    pub(super) fn return_home(&mut self) -> bool {
        match &mut self.route {
            Route::Failover { at, connection, .. } if *at != self.home => {
                (*at, *connection) = (self.home, None);
                true
            }
            _ => false,
        }
    }

    /// Goes to the next server. If there is only one, `cause` is a violation.
    pub(super) async fn fail_over(&mut self, cause: anyhow::Error) -> Result<()> {
        let Route::Failover {
            servers,
            at,
            connection,
        } = &mut self.route
        else {
            return Err(cause);
        };
        (*at, *connection) = ((*at + 1) % servers.len(), None);
        sleep(BACKOFF).await;
        Ok(())
    }

    /// Records how long it has waited for a success.
    pub(super) fn record_wait(&self, began: Instant) {
        let mut waits = lock(&self.load.waits);
        let longest = waits.entry(self.home).or_default();
        *longest = began.elapsed().max(*longest);
    }

    /// Its connection, and the time that a response may take.
    async fn connect(&mut self) -> Result<(Sender, Duration)> {
        match &mut self.route {
            Route::Single(sender) => Ok((sender.clone(), self.load.profile.patience)),
            Route::Failover {
                connection: Some(pool),
                ..
            } => Ok((pool.sender(0)?, CALL)),
            Route::Failover {
                servers,
                at,
                connection,
            } => {
                let client = servers
                    .get(*at)
                    .context("a server")?
                    .raw_client(Protocol::Http2)?;
                let pool = timeout(CONNECT, Pool::open(&client, 1)).await;
                let pool = pool.context("the server does not accept a connection")??;
                Ok((connection.insert(pool).sender(0)?, CALL))
            }
        }
    }

    /// Judges a status that asks to try again; `None` for any other.
    async fn refused(&mut self, response: &Response) -> Result<Option<Answer>> {
        let is_full = String::from_utf8_lossy(&response.start).contains("NOSPACE");
        let answer = match response.status {
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                Answer::NotExecuted { is_full }
            }
            StatusCode::GATEWAY_TIMEOUT => Answer::Unknown,
            _ => return Ok(None),
        };
        count(&self.load.counters.refusals);
        if !self.tolerates_faults() && response.status == StatusCode::TOO_MANY_REQUESTS {
            sleep(RETRY_AFTER).await;
        } else if !(self.tolerates_faults() && is_full) {
            self.fail_over(unexpected("a request", response)).await?;
        }
        Ok(Some(answer))
    }

    /// Sends a request once.
    pub(super) async fn call(&mut self, call: &Call) -> Result<Answer> {
        let (mut sender, deadline) = match self.connect().await {
            Ok(connected) => connected,
            Err(cause) => {
                return self
                    .fail_over(cause)
                    .await
                    .map(|()| Answer::NotExecuted { is_full: false });
            }
        };
        self.newest_before = self.load.newest.load(Ordering::SeqCst);
        let sent = timeout(deadline, sender.send_keeping(call.clone(), usize::MAX)).await;
        match sent.context("the server does not answer").flatten() {
            Ok(response) if response.status.is_success() => Ok(Answer::Response(response)),
            Ok(response) => Ok(self
                .refused(&response)
                .await?
                .unwrap_or(Answer::Response(response))),
            Err(cause) => {
                count(&self.load.counters.refusals);
                self.fail_over(cause).await.map(|()| Answer::Unknown)
            }
        }
    }

    /// Repeats a request until a server answers it.
    pub(crate) async fn ask(&mut self, call: &Call) -> Result<Response> {
        let began = Instant::now();
        loop {
            ensure!(
                began.elapsed() < self.load.profile.patience,
                "no server answers {}",
                call.path
            );
            if let Answer::Response(response) = self.call(call).await? {
                return Ok(response);
            }
        }
    }

    /// Opens a watch, and tries again until a server accepts it.
    pub(crate) async fn watch(&mut self, selection: Selection, parameters: &str) -> Result<Opened> {
        let path = self.load.profile.place.path(selection);
        let (call, began) = (
            Call::get(format!("{path}&watch=true{parameters}")),
            Instant::now(),
        );
        loop {
            ensure!(
                began.elapsed() < self.load.profile.patience,
                "no server accepts a watch"
            );
            let (sent, deadline) = match self.connect().await {
                Ok((mut sender, deadline)) => {
                    let sent = timeout(deadline, sender.stream(call.clone())).await;
                    (sent.context("the server does not answer").flatten(), deadline)
                }
                Err(cause) => (Err(cause), CALL),
            };
            let (status, body) = match sent {
                Ok(response) => (response.status(), response.into_body()),
                Err(cause) => {
                    self.fail_over(cause).await?;
                    continue;
                }
            };
            match status {
                StatusCode::OK => return Ok(Opened::Lines(Lines::new(body))),
                StatusCode::GONE if self.tolerates_faults() => return Ok(Opened::Expired),
                _ => {}
            }
            let body = timeout(deadline, body.collect()).await.ok().and_then(Result::ok);
            let start = body.unwrap_or_default().to_bytes();
            let response = Response {
                status,
                size: start.len(),
                start,
            };
            if self.refused(&response).await?.is_none() {
                return Err(unexpected("a watch", &response));
            }
        }
    }
}
