//! The filter chain, which every HTTP request passes through.
//!
//! [`FilterChain::serve`] runs the filters up to and including authentication. It then calls [`FilterChain::serve_user`], which
//! runs the filters that need the user, and the handler. Last, `serve` runs the filters that act on the response. The *front
//! proxy* is kube-apiserver's aggregator, and a *review* is a token review or access review sent to kube-apiserver.

use std::{future::Future, pin::pin, sync::Arc, time::Duration};

use http::{Method, Request, Response, header};
use tokio::time::Instant;

use super::{
    audit, audit_id,
    authentication::{Authenticated, Authenticator},
    authorization, compression,
    deadline::Deadlines,
    flow_control::{FlowControl, InFlightLimits},
    head,
    impersonation::{self, RequestUsers},
    operational_paths::OperationalPaths,
    panic, request_info, request_log, request_metrics, response_headers, routes_installed, shutdown,
    state::RequestState,
    upgrade,
    websockets::WebSocketLimiter,
};
use crate::{
    audit::Auditor,
    authorization::{AuthorizedBy, Authorizer},
    error::ApiError,
    health::{Health, OnceFlag},
    http::{
        body::{RequestBody, ResponseBody},
        certificate::PeerCertificates,
        connection::{Connection, Service},
        shutdown::ShutdownStages,
        streams::PeerKind,
    },
    metrics::{Exposition, Metrics},
    request::{RequestContext, UserInfo, info::user_agent},
    telemetry::spans::{RequestSpan, RequestTracer},
};

/// Serves the requests that pass the filters: discovery, OpenAPI and the resources.
pub trait Handler: Send + Sync + 'static {
    /// Handles a request that passed every filter. An error is returned as a response too (see [`ApiError`]).
    ///
    /// The future is dropped when the request's deadline passes or the client disconnects, so spawn a task for work that must
    /// finish.
    fn handle(
        &self,
        context: RequestContext,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<ResponseBody>> + Send;
}

/// What clients without a credential may access when they connect directly. Anonymous requests that the front proxy forwards are
/// authorized like any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnonymousAccess {
    /// At most the health paths, `/version` and the paths in the authorizer's always-allow list. Other requests get 403 without
    /// an access review.
    OpenPaths,
    /// Whatever an access review allows.
    Reviewed,
}

/// The parts of a [`FilterChain`].
#[derive(Debug)]
pub struct FilterChainParts<H> {
    /// Identifies the user.
    pub authenticator: Authenticator,
    /// Decides what the user may do; shared with admission.
    pub authorizer: Arc<Authorizer>,
    /// Creates the tracing spans of requests, if an OTLP collector is configured.
    pub spans: Option<Arc<RequestTracer>>,
    /// Writes audit events, if there is an audit policy.
    pub auditor: Option<Arc<Auditor>>,
    /// What clients without a credential may access when they connect directly.
    pub anonymous: AnonymousAccess,
    /// Limits on concurrent requests.
    pub limits: InFlightLimits,
    /// The time limit of a request. Long-running requests, such as watches, have none.
    pub request_timeout: Duration,
    /// Set once every route is installed; until then a 404 may be wrong.
    pub routes_installed: OnceFlag,
    /// Serves the health paths.
    pub health: Health,
    /// Serves `/metrics`.
    pub exposition: Exposition,
    /// Counts requests.
    pub metrics: Metrics,
    /// The stages of the server's shutdown.
    pub stages: ShutdownStages,
    /// Handles the requests that the filters neither reject nor answer themselves.
    pub handler: H,
}

/// The filters in order, around a [`Handler`].
#[derive(Debug)]
pub struct FilterChain<H> {
    pub(super) routes_installed: OnceFlag,
    authenticator: Authenticator,
    authorizer: Arc<Authorizer>,
    spans: Option<Arc<RequestTracer>>,
    auditor: Option<Arc<Auditor>>,
    flow_control: FlowControl,
    anonymous: AnonymousAccess,
    request_timeout: Duration,
    operational_paths: OperationalPaths,
    websockets: WebSocketLimiter,
    metrics: Metrics,
    stages: ShutdownStages,
    handler: H,
}

impl<H: Handler> FilterChain<H> {
    /// Puts the filters around `parts.handler`.
    pub fn new(parts: FilterChainParts<H>) -> Self {
        Self {
            routes_installed: parts.routes_installed,
            authenticator: parts.authenticator,
            authorizer: parts.authorizer,
            spans: parts.spans,
            auditor: parts.auditor,
            flow_control: FlowControl::new(parts.limits, &parts.metrics),
            anonymous: parts.anonymous,
            request_timeout: parts.request_timeout,
            operational_paths: OperationalPaths::new(parts.health, parts.exposition),
            websockets: WebSocketLimiter::default(),
            metrics: parts.metrics,
            stages: parts.stages,
            handler: parts.handler,
        }
    }

    fn context(
        &self,
        state: &RequestState,
        identity: RequestUsers,
        connection: &Connection,
        request: &Request<RequestBody>,
        deadline: Option<Instant>,
    ) -> RequestContext {
        RequestContext {
            info: state.info.clone(),
            query: state.query.clone(),
            user: identity.user,
            impersonator: identity.impersonator,
            audit_id: state.audit_id.clone(),
            audit: state.audit(),
            received: state.received,
            deadline,
            warnings: state.warnings.clone(),
            user_agent: user_agent(request.headers()).to_owned(),
            remote: connection.remote,
            ending: self.stages.ending().clone(),
        }
    }
}

impl<H: Handler> FilterChain<H> {
    /// Authenticates a request and starts auditing it, even if authentication fails.
    async fn authenticate(
        &self,
        connection: &Connection,
        request: &mut Request<RequestBody>,
        state: &RequestState,
    ) -> Result<Authenticated, ApiError> {
        let headers = request.headers_mut();
        let found = self
            .authenticator
            .filter(connection, headers, &state.warnings)
            .await;
        let user = found.as_ref().ok().map(|found| &found.user);
        if let Some(user) = user {
            tracing::Span::current().record("user", &*user.name);
        }
        if found
            .as_ref()
            .is_ok_and(|found| found.is_direct && !found.is_direct_anonymous())
        {
            state.set_direct();
        }
        let (uri, headers) = (request.uri(), request.headers());
        audit::begin(self.auditor.as_ref(), state, user, uri, headers, connection).await?;
        found
    }

    /// Starts the request's tracing span, if an OTLP collector is configured.
    fn span(
        &self,
        state: &RequestState,
        request: &Request<RequestBody>,
        user: &UserInfo,
    ) -> Option<RequestSpan> {
        let spans = self.spans.as_ref()?;
        let audit_id = audit_id::printable(&state.audit_id);
        Some(spans.begin(&state.info, request.headers(), user, audit_id))
    }

    /// Runs the filters that need to know the user, and then the handler.
    async fn serve_user(
        &self,
        found: Authenticated,
        connection: &Connection,
        mut request: Request<RequestBody>,
        state: &RequestState,
        deadlines: Deadlines,
    ) -> Result<Response<ResponseBody>, ApiError> {
        let (metrics, authorizer) = (&self.metrics, &*self.authorizer);
        // Reject anonymous requests that bypassed the front proxy with 403, except those for health, `/version` and
        // always-allowed paths. Do so first, so that a rejected request causes no review and does not count in flow control.
        if found.is_direct_anonymous() && self.anonymous == AnonymousAccess::OpenPaths {
            authorization::reject_direct_anonymous(authorizer, state, &found.user)?;
        }
        // Tell the authorizer that the front proxy has already authorized the request, unless the request has an `Impersonate-*`
        // header: the proxy authorized only the user that it named in its headers.
        let earlier = if found.by_front_proxy && !impersonation::is_requested(request.headers()) {
            AuthorizedBy::FrontProxy
        } else {
            AuthorizedBy::Nobody
        };
        // Impersonation (may reject with 403): all later filters see the impersonated user.
        let identity = impersonation::filter(authorizer, found.user, request.headers_mut()).await?;
        if let (Some(trail), Some(_)) = (state.trail(), &identity.impersonator) {
            trail.set_impersonated(&identity.user);
        }
        // Flow control (may reject with 429): it queues by user, so it runs once the user is known.
        let seat = self
            .flow_control
            .filter(state, &identity.user, deadlines.earliest(), metrics);
        let _admitted = seat.await?;
        // Authorization (may reject with 403) runs after flow control, so that flow control also limits the access reviews sent
        // to kube-apiserver.
        authorization::filter(authorizer, state, &identity.user, earlier, request.uri(), metrics).await?;
        state.set_authorized();
        // Serve health, metrics and version here, without the handler.
        if let Some(response) = self.operational_paths.respond(&state.info, &state.query) {
            return Ok(response);
        }
        let _handling = request_metrics::in_flight_guard(metrics, &state.info);
        // Limit each user's WebSocket watches. This follows authorization, so that rejected watches do not count.
        let socket = state
            .is_upgrade
            .then(|| self.websockets.open(&identity.user))
            .transpose()?;
        let context = self.context(state, identity, connection, &request, deadlines.earliest());
        // Run the handler. A write of one object has a timeout of its own, and gets 504 if the handler exceeds it.
        let handled = pin!(self.handler.handle(context, request));
        let response = deadlines.limit_handler(handled).await?;
        Ok(match socket {
            Some(open) if response.body().is_stream() => response.map(|body| body.with_guard(open)),
            _ => response,
        })
    }
}

/// Runs a request inside its tracing span. If the result is a response, the span stays open until the body is dropped.
async fn in_span(
    span: RequestSpan,
    served: impl Future<Output = Result<Response<ResponseBody>, ApiError>>,
) -> Result<Response<ResponseBody>, ApiError> {
    let result = span.instrument(served).await;
    let code = match &result {
        Ok(response) => response.status(),
        Err(error) => error.code(),
    };
    span.responded(code.as_u16());
    result.map(|response| response.map(|body| body.with_guard(span)))
}

impl<H: Handler> Service for FilterChain<H> {
    fn peer(&self, certificates: &PeerCertificates) -> PeerKind {
        self.authenticator.peer(certificates)
    }

    fn is_ready(&self) -> bool {
        self.operational_paths.health.is_ready()
    }

    async fn serve(
        &self,
        connection: &Connection,
        mut request: Request<RequestBody>,
    ) -> Response<ResponseBody> {
        let metrics = &self.metrics;
        let received = Instant::now();
        let accepts_gzip = compression::accepts_gzip(request.headers());
        let is_head = request.method() == Method::HEAD;
        // Choose the audit ID first, so that log lines and the response carry it whatever the later filters do.
        let audit_id = audit_id::of(request.headers());
        // Start the request log: its span covers the filters that handle the request, and its line is written after all filters.
        let log = request_log::RequestLogEntry::new(connection, &request, &audit_id, received);
        // Parse the request line once. A parse error is raised in the block below, where errors become responses.
        let (info, query, parsed) = request_info::parse(&request);
        let is_upgrade = request.headers().contains_key(header::UPGRADE);
        let state = RequestState::new(info, query, audit_id, received, is_upgrade, metrics);
        let state = &state;
        // Pin each future where it is created, so that the enclosing futures hold a pointer to it instead of a copy.
        let filtered = pin!(async {
            parsed?;
            // Reject protocol upgrades. Only a watch may upgrade, and only to WebSocket.
            upgrade::check(&state.info, request.headers())?;
            // Check for shutdown before authentication, which may cause a review. From here on, the shutdown waits for the
            // request, unless the request is long-running, such as a watch.
            let in_flight = shutdown::admit(&self.stages, &state.info, request.headers(), connection)?;
            // One timeout covers the filters in `admitted`, the handler and a streamed response. A watch has no such timeout.
            let deadlines = Deadlines::of(state, self.request_timeout)?;
            let admitted = pin!(async {
                // Authentication (may reject with 401): before anything that reveals what is served or stored.
                let found = self.authenticate(connection, &mut request, state).await?;
                // Start the span after authentication, because its parent depends on the user: it joins the client's trace only
                // for members of `system:masters` or `system:monitoring`.
                let span = self.span(state, &request, &found.user);
                let served = pin!(self.serve_user(found, connection, request, state, deadlines));
                match span {
                    Some(span) => in_span(span, served).await,
                    None => served.await,
                }
            });
            let response = deadlines.limit_request(admitted, state, metrics).await?;
            Ok(shutdown::keep_in_flight(response, in_flight))
        });
        let responded = async { filtered.await.unwrap_or_else(ApiError::into_response) };
        // Catch panics in the filters of `filtered` and in the handler, so that a bug fails only one request, with 500.
        let response = panic::catch_panic(log.in_span(responded), state, metrics).await;
        // Until all routes are installed, replace a 404 with 503. Do so before the response is audited and counted.
        let response = routes_installed::check(response, &self.routes_installed, &state.info);
        // Audit the final response, before it is compressed.
        let response = audit::finish(response, state).await;
        // Record the request metrics before compression, so that they measure the uncompressed size.
        let response = request_metrics::count(response, state, metrics);
        // Compress, drop the body for HEAD, and add the common headers. These three steps come last, so that they also apply to
        // the errors of the other filters.
        let response = compression::compress(response, accepts_gzip).await;
        let response = head::drop_body(response, is_head);
        let response = response_headers::add(response, state);
        log.write(response, state)
    }
}
