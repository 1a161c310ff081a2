//! The calls of an interceptor, and the server's time, which their responses tell.

use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::api::{GetParams, Patch, PatchParams};
use kube::client::Body;
use kube::core::{Request, Status};
use kube::{Client, Resource, ResourceExt};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::error::{Error, call};
use crate::evictionrequest::EvictionRequest;
use crate::metadata::Lean;

/// How many calls all turns of an interceptor have in flight at most.
const CONCURRENT_CALLS: usize = 16;

/// Tells the server's time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

pub(super) struct Server {
    client: Client,
    clock: Option<Clock>,
    /// The last `Date` header, and when it arrived.
    date: Mutex<Option<(Timestamp, Instant)>>,
    pub(super) calls: Semaphore,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Server")
    }
}

impl Server {
    pub(super) fn new(client: Client, clock: Option<Clock>) -> Self {
        Self {
            client,
            clock,
            date: Mutex::default(),
            calls: Semaphore::new(CONCURRENT_CALLS),
        }
    }

    /// A wrong local clock costs one rejected write, whose response tells the time.
    #[expect(
        clippy::disallowed_methods,
        reason = "the best guess before the first response"
    )]
    pub(super) fn now(&self) -> Timestamp {
        if let Some(clock) = &self.clock {
            return clock();
        }
        match *self.date.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((date, arrival)) => date.checked_add(arrival.elapsed()).unwrap_or(date),
            None => Timestamp::now(),
        }
    }

    pub(super) async fn get(&self, request: &EvictionRequest) -> Result<EvictionRequest, Error> {
        call(self.send(collection(request).get(&request.name_any(), &GetParams::default()))).await
    }

    pub(super) async fn patch_status(
        &self,
        request: &EvictionRequest,
        patch: Value,
    ) -> Result<EvictionRequest, Error> {
        let (name, patch) = (request.name_any(), Patch::Merge(patch));
        call(self.send(collection(request).patch_subresource(
            "status",
            &name,
            &PatchParams::default(),
            &patch,
        )))
        .await
    }

    /// `kube::Api` does not show the headers of a response.
    async fn send(
        &self,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
    ) -> kube::Result<EvictionRequest> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        let (head, body) = self.client.send(request.map(Body::from)).await?.into_parts();
        if let Some(date) = head.headers.get(http::header::DATE)
            && let Ok(date) = DateTimeParser::new().parse_timestamp(date)
        {
            *self.date.lock().unwrap_or_else(PoisonError::into_inner) = Some((date, Instant::now()));
        }
        let body = body.collect_bytes().await?;
        if head.status.is_success() {
            let Lean(request) = serde_json::from_slice(&body).map_err(kube::Error::SerdeError)?;
            return Ok(request);
        }
        // Proxies respond with plain text.
        let status = serde_json::from_slice(&body)
            .unwrap_or_else(|_| Status::failure(String::from_utf8_lossy(&body).trim(), ""));
        Err(kube::Error::Api(Box::new(status.with_code(head.status.as_u16()))))
    }
}

fn collection(request: &EvictionRequest) -> Request {
    Request::new(EvictionRequest::url_path(
        &(),
        request.metadata.namespace.as_deref(),
    ))
}
