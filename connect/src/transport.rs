//! Sends a request with the current credential, and repeats it only when the server cannot have applied it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use kube::client::Body;
use tower::BoxError;

use crate::credentials::{Credential, Credentials};
use crate::dial::{Dialer, Pool};
use crate::error::chain;
use crate::{Options, lock};

/// Milliseconds before each repetition of a request that the server did not process.
const BACKOFF: [u64; 6] = [0, 5, 20, 50, 100, 200];

pub(crate) struct Transport {
    dialer: Arc<Dialer>,
    credentials: Arc<Credentials>,
    options: Options,
    /// The connections, and the credential whose certificate they present.
    pool: Mutex<(Arc<Pool>, Arc<Credential>)>,
}

impl Transport {
    pub(crate) fn new(dialer: Arc<Dialer>, credentials: Arc<Credentials>, options: Options) -> Arc<Self> {
        let pool = Mutex::new((Arc::new(dialer.pool(options, None)), Arc::default()));
        Arc::new(Self {
            dialer,
            credentials,
            options,
            pool,
        })
    }

    pub(crate) async fn send(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, BoxError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, Full::new(body.collect_bytes().await?));
        let credential = self.credentials.current().await?;
        let response = self.send_as(&credential, &request).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            let renewed = self.credentials.renew(&credential).await?;
            if renewed.authorization != credential.authorization || renewed.chain() != credential.chain() {
                return Ok(self.send_as(&renewed, &request).await?);
            }
        }
        Ok(response)
    }

    async fn send_as(
        &self,
        credential: &Arc<Credential>,
        request: &Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, legacy::Error> {
        let pool = self.pool(credential);
        let attempt = || {
            let mut request = request.clone();
            if let Some(value) = &credential.authorization {
                request.headers_mut().insert(AUTHORIZATION, value.clone());
            }
            pool.request(request)
        };
        for pause in BACKOFF {
            match attempt().await {
                Err(error) if is_unprocessed(&error) => {
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }
                result => return result,
            }
        }
        attempt().await
    }

    /// A new certificate needs new connections. The old ones close after their last response.
    fn pool(&self, credential: &Arc<Credential>) -> Arc<Pool> {
        let mut current = lock(&self.pool);
        if current.1.chain() != credential.chain() {
            let pool = self.dialer.pool(self.options, credential.identity.clone());
            *current = (Arc::new(pool), Arc::clone(credential));
        }
        Arc::clone(&current.0)
    }
}

/// Whether the request was still queued when its HTTP/2 connection closed, or the server declined its stream. h2 reports a
/// GOAWAY only to streams above the last one that the server accepted.
fn is_unprocessed(error: &legacy::Error) -> bool {
    let is_declined = |error: &h2::Error| {
        error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    };
    error
        .connect_info()
        .is_some_and(legacy::connect::Connected::is_negotiated_h2)
        && chain(error).any(|cause| {
            cause.downcast_ref().is_some_and(is_declined)
                || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
        })
}
