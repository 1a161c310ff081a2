//! Logs one line for each request that gets a response.
//!
//! The first case that applies sets the level: error for a 5xx, info for a direct write, warn for a slow request, and debug for
//! all others. A *direct* write comes from an authenticated client that bypassed kube-apiserver, so kube-apiserver's audit log
//! does not have it. Unless this server has an audit policy, this log line, which names the user, is the only record of such a
//! request. If no front proxy (kube-apiserver's aggregator) is configured, no write counts as direct.

use std::{future::Future, time::Duration};

use http::{HeaderValue, Method, Request, Response, Uri};
use tokio::time::Instant;
use tracing::{Instrument, Span, field};

use super::{audit_id, state::RequestState};
use crate::{
    http::{
        body::{RequestBody, ResponseBody},
        connection::Connection,
        failure::ErrorExtension,
    },
    request::info::user_agent,
};

/// A request that takes at least this long counts as slow. A request with a streamed response, such as a watch, never does.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_secs(1);

/// What the log line of a request needs.
pub(super) struct RequestLogEntry {
    span: Span,
    method: Method,
    uri: Uri,
    received: Instant,
}

impl RequestLogEntry {
    pub(super) fn new(
        connection: &Connection,
        request: &Request<RequestBody>,
        id: &HeaderValue,
        received: Instant,
    ) -> Self {
        let span = tracing::info_span!(
            "request",
            audit_id = audit_id::printable(id),
            remote = %connection.remote,
            agent = user_agent(request.headers()),
            user = field::Empty,
        );
        Self {
            span,
            method: request.method().clone(),
            uri: request.uri().clone(),
            received,
        }
    }

    /// Runs the request inside its span, so that the lines that it logs carry its audit ID.
    pub(super) fn in_span<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F> {
        request.instrument(self.span.clone())
    }

    /// Writes the log line.
    pub(super) fn write(
        self,
        mut response: Response<ResponseBody>,
        state: &RequestState,
    ) -> Response<ResponseBody> {
        let _entered = self.span.enter();
        let took = self.received.elapsed();
        let (code, method, uri) = (response.status().as_u16(), &self.method, &self.uri);
        let failure = response.extensions_mut().remove::<ErrorExtension>();
        if code >= 500 {
            let error = failure.as_ref().map(|failure| failure.0.to_string());
            let cause = failure
                .as_ref()
                .and_then(|failure| failure.0.cause())
                .map(ToString::to_string);
            tracing::error!(%method, %uri, code, ?took, error, cause, "request failed");
        } else if state.is_direct_write() {
            tracing::info!(%method, %uri, code, ?took, "direct write");
        } else if took >= SLOW_REQUEST_THRESHOLD && !response.body().is_stream() {
            tracing::warn!(%method, %uri, code, ?took, "slow request");
        } else {
            tracing::debug!(%method, %uri, code, ?took, "request");
        }
        response
    }
}
