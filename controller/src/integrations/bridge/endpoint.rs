//! The HTTP side of the bridge (our eviction webhook): who may post an admission review, and how many are handled at a time.

use std::time::Duration;

use bytes::Bytes;
use drydock_drain::webhooks::AdmissionWebhook;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Body;
use tokio::time::{Instant, timeout_at};

use super::metrics::BridgeMetrics;
use super::observe::READ_TIMEOUT;
use super::review::{self, EvictionReview};
use super::{Bridge, ReviewError};
use crate::integrations::admission::{InvalidReview, response};
use crate::runtime::listener::Peer;

/// How long a client may take to send a review.
const BODY_TIMEOUT: Duration = Duration::from_millis(1800);
/// The size limit of a review, in bytes. An eviction's review has a few thousand bytes, and more if its user is in many groups.
const MAX_BODY_BYTES: usize = 128 * 1024;
/// How many request bodies are received at a time. Further clients wait for a permit until `BODY_TIMEOUT` is over.
pub(super) const MAX_BODIES: usize = 512;
/// How many reviews may wait for reads from kube-apiserver at a time. If a review gets no permit in time, its reads count as
/// timed out, but it can still start calls that run in the background.
pub(super) const MAX_READERS: usize = 512;

/// Why the endpoint did not get a valid review from a client's HTTP request.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadRequest {
    #[error("a client certificate is required")]
    Unauthenticated,
    #[error("the client certificate has another name")]
    Forbidden,
    #[error("the body could not be read")]
    Body,
    #[error("timed out after {} ms", BODY_TIMEOUT.as_millis())]
    Late,
    #[error(transparent)]
    Invalid(#[from] InvalidReview),
}

impl BadRequest {
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::Body | Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Late => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl ReviewError {
    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::NotReady => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unavailable(_) | Self::StuckOnFinalizers | Self::NoLeader => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
    }
}

impl Bridge {
    /// Answers an HTTP request to either of the bridge's webhook paths.
    pub(super) async fn respond<B>(&self, request: Request<B>, peer: &Peer) -> Response<Full<Bytes>>
    where
        B: Body<Data: Send, Error: std::error::Error + Send + Sync + 'static> + Send,
    {
        if request.method() != Method::POST {
            return response(StatusCode::METHOD_NOT_ALLOWED, "only POST\n".to_owned());
        }
        let arrival = Instant::now();
        let received = timeout_at(arrival + BODY_TIMEOUT, self.receive(request, peer)).await;
        let (outcome, status, text) = match received.unwrap_or(Err(BadRequest::Late)) {
            Ok(review) => {
                let _permit = timeout_at(arrival + READ_TIMEOUT, self.read_permits.take(peer.address)).await;
                match self.answer(&review, arrival).await {
                    Ok((outcome, answer)) => (outcome, StatusCode::OK, review::encode(&review.uid, &answer)),
                    Err(error) => {
                        tracing::warn!(%error, "an eviction could not be reviewed");
                        ("failed", error.status(), format!("{error}\n"))
                    }
                }
            }
            Err(error) => {
                // Log only at debug level, so that unauthenticated clients cannot fill the log.
                tracing::debug!(%error, "rejected an invalid admission review");
                ("failed", error.status(), format!("{error}\n"))
            }
        };
        let metrics = self.context.metrics.of::<BridgeMetrics>();
        metrics.count_review(outcome, arrival.elapsed());
        response(status, text)
    }

    async fn receive<B>(&self, request: Request<B>, peer: &Peer) -> Result<EvictionReview, BadRequest>
    where
        B: Body<Data: Send, Error: std::error::Error + Send + Sync + 'static> + Send,
    {
        self.authorize_client(peer)?;
        let is_own_pod = request
            .uri()
            .path()
            .starts_with(AdmissionWebhook::OWN_EVICTIONS.route);
        let _permit = self.body_permits.take(peer.address).await;
        let body = Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await;
        let body = body.map_err(|_| BadRequest::Body)?.to_bytes();
        Ok(EvictionReview {
            is_own_pod,
            ..review::decode(&body)?
        })
    }

    /// Whether the client may post reviews.
    pub(super) fn authorize_client(&self, peer: &Peer) -> Result<(), BadRequest> {
        let Some(names) = &self.options.client_names else {
            return Ok(());
        };
        match &peer.certificate_name {
            None => Err(BadRequest::Unauthenticated),
            // An empty value of the flag, or a stray comma in it, is parsed as an empty name, which names nobody.
            Some(_) if names.iter().all(String::is_empty) => Ok(()),
            Some(name) if !name.is_empty() && names.contains(name) => Ok(()),
            Some(_) => Err(BadRequest::Forbidden),
        }
    }
}
