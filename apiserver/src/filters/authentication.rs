//! Identifies the user of a request.
//!
//! The headers of the front proxy (kube-apiserver's aggregator) are tried first, then the client's own certificate, then a bearer
//! token, which a WebSocket may carry as a subprotocol. The first that succeeds identifies the user. Each request is
//! authenticated on its own; no identity is kept with a connection.
//!
//! If none succeeds, the first case that applies decides:
//!
//! - 503 if a `TokenReview` could not be completed. Clients would take a 401 to mean that their credential is invalid.
//! - 401 if a certificate or token was rejected.
//! - Otherwise the request is anonymous.

use std::{error::Error, fmt, net::IpAddr, sync::Arc};

use drydock_machinery::clock::Clock;
use http::{HeaderMap, header};
use tokio::{sync::watch, time::Instant};

use crate::{
    error::ApiError,
    host::{
        AuthenticationConfig, HostError, TokenVerdict, TrustBundle,
        request_header::strip_standard,
        reviews::{ReviewSource, Reviews},
    },
    http::{certificate::PeerCertificates, connection::Connection, streams::PeerKind, websocket},
    metrics::{AuthResult, Metrics},
    request::{UserInfo, Warnings},
};

const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
const NO_USER_HEADER: &str = "the front proxy's certificate is valid, but no known header names the user: \
    start kube-apiserver with --requestheader-username-headers=X-Remote-User";
const EXTRA_SPACE: &str =
    "the provided Authorization header contains extra space before the bearer token, and is ignored";

/// Identifies users.
pub struct Authenticator {
    config: watch::Receiver<Arc<AuthenticationConfig>>,
    reviews: Arc<Reviews>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator").finish_non_exhaustive()
    }
}

/// The outcome of an authentication.
#[derive(Clone, Debug)]
pub(super) struct Authenticated {
    pub(super) user: Arc<UserInfo>,
    /// Whether the user comes from the front proxy's headers. The proxy's connection serves many users, so it must not be closed
    /// because of one user's request.
    pub(super) by_front_proxy: bool,
    /// Whether a front proxy is configured, and the request bypassed it.
    pub(super) is_direct: bool,
}

impl Authenticated {
    /// Whether the request is anonymous, and was not forwarded by the front proxy.
    pub(super) fn is_direct_anonymous(&self) -> bool {
        self.user.is_anonymous() && !self.by_front_proxy
    }
}

/// Why a token could not be reviewed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct TokenReviewError(Arc<HostError>);

type Cause = Box<dyn Error + Send + Sync>;

impl Authenticator {
    /// An authenticator that follows the cluster's authentication settings (CAs and header names), read through `reviews`.
    pub fn new(reviews: Arc<Reviews>, clock: Arc<dyn Clock>, metrics: Metrics) -> Self {
        Self {
            config: reviews.host().authentication(),
            reviews,
            clock,
            metrics,
        }
    }

    /// Classifies a connection's peer by its certificates, verified at the current time. The `PeerKind` decides the connection's
    /// limits.
    pub(super) fn peer(&self, certificates: &PeerCertificates) -> PeerKind {
        let config = Arc::clone(&self.config.borrow());
        let now = self.clock.now();
        let by = |ca: &Arc<TrustBundle>| certificates.verified(ca, now).ok();
        if let Some(front_proxy) = &config.request_header
            && let Some(leaf) = front_proxy.ca.as_ref().and_then(by)
            && front_proxy.allows(&leaf.common_name)
        {
            return PeerKind::FrontProxy;
        }
        match config.client_ca.as_ref().and_then(by) {
            Some(_) => PeerKind::Client,
            None => PeerKind::NoTrustedCertificate,
        }
    }

    /// Authenticates a request, and removes its `Authorization` header and the front proxy's identity headers.
    ///
    /// If the client sent no credential or could not be authenticated, starts a graceful close (GOAWAY) of its HTTP/2 connection,
    /// because HTTP/2 is prone to abuse. kube-apiserver does the same:
    /// <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/endpoints/filters/authentication.go>
    pub(super) async fn filter(
        &self,
        connection: &Connection,
        headers: &mut HeaderMap,
        warnings: &Warnings,
    ) -> Result<Authenticated, ApiError> {
        let before = Instant::now();
        let result = self.authenticate(connection, headers, warnings).await;
        self.metrics.filtered("authentication", before.elapsed());
        if connection.http2 && result.as_ref().map_or(true, Authenticated::is_direct_anonymous) {
            connection.close();
        }
        if result.as_ref().is_ok_and(|found| !found.is_direct_anonymous()) {
            connection.set_authenticated();
        }
        result
    }

    async fn authenticate(
        &self,
        connection: &Connection,
        headers: &mut HeaderMap,
        warnings: &Warnings,
    ) -> Result<Authenticated, ApiError> {
        let before = Instant::now();
        let config = Arc::clone(&self.config.borrow());
        let websocket_token = websocket::take_token(headers);
        let result = self
            .identify(&config, connection, headers, websocket_token, warnings)
            .await;
        match &config.request_header {
            Some(front_proxy) => front_proxy.strip(headers),
            None => strip_standard(headers),
        }
        let (outcome, user) = match &result {
            Ok(found) if found.user.is_anonymous() => (AuthResult::Failure, None),
            Ok(found) => (AuthResult::Success, Some(found.user.name.as_str())),
            Err(_) => (AuthResult::Error, None),
        };
        self.metrics.authenticated(outcome, user, before.elapsed());
        result.map_err(|causes| {
            let is_unreviewed = causes.iter().any(|cause| cause.is::<TokenReviewError>());
            let causes: Vec<String> = causes
                .iter()
                .map(|cause| drydock_connect::with_causes(&**cause))
                .collect();
            tracing::info!(remote = %connection.remote, ?causes, "unable to authenticate the request");
            if is_unreviewed {
                return ApiError::service_unavailable(
                    "the token could not be reviewed by kube-apiserver, please try again",
                    1,
                );
            }
            ApiError::unauthorized()
        })
    }

    async fn identify(
        &self,
        config: &AuthenticationConfig,
        connection: &Connection,
        headers: &HeaderMap,
        websocket_token: Result<Option<String>, &'static str>,
        warnings: &Warnings,
    ) -> Result<Authenticated, Vec<Cause>> {
        let mut causes: Vec<Cause> = Vec::new();
        let found = |mut user: UserInfo, by_front_proxy| {
            user.add_authenticated_group();
            Ok(Authenticated {
                user: Arc::new(user),
                by_front_proxy,
                is_direct: !by_front_proxy && config.request_header.is_some(),
            })
        };
        match self.by_request_header(config, connection, headers) {
            Ok(Some(user)) => return found(user, true),
            Ok(None) => {}
            Err(cause) => causes.push(cause),
        }
        match self.by_certificate(config, connection) {
            Ok(Some(user)) => return found(user, false),
            Ok(None) => {}
            // The peer is the front proxy, but sent no user header. Report that, instead of the misleading error that the client
            // CA did not sign its certificate.
            Err(_) if causes.is_empty() && self.is_front_proxy(connection) => {
                causes.push(NO_USER_HEADER.into());
            }
            Err(cause) => causes.push(cause),
        }
        let websocket_token = websocket_token.unwrap_or_else(|cause| {
            causes.push(cause.into());
            None
        });
        for token in bearer_token(headers, warnings)
            .into_iter()
            .chain(websocket_token.as_deref())
        {
            match self.by_token(token, connection.remote.ip()).await {
                Ok(user) => {
                    return Ok(Authenticated {
                        user,
                        by_front_proxy: false,
                        is_direct: config.request_header.is_some(),
                    });
                }
                Err(cause) => causes.push(cause),
            }
        }
        if causes.is_empty() {
            return Ok(Authenticated {
                user: Arc::new(UserInfo::anonymous()),
                by_front_proxy: false,
                is_direct: config.request_header.is_some(),
            });
        }
        Err(causes)
    }

    fn is_front_proxy(&self, connection: &Connection) -> bool {
        let mut certificates = connection.certificates.iter();
        certificates.any(|certificates| matches!(self.peer(certificates), PeerKind::FrontProxy))
    }

    fn by_request_header(
        &self,
        config: &AuthenticationConfig,
        connection: &Connection,
        headers: &HeaderMap,
    ) -> Result<Option<UserInfo>, Cause> {
        let Some(certificates) = &connection.certificates else {
            return Ok(None);
        };
        let Some(front_proxy) = &config.request_header else {
            return Ok(None);
        };
        let Some(ca) = &front_proxy.ca else {
            return Ok(None);
        };
        let leaf = certificates.verified(ca, self.clock.now())?;
        if !front_proxy.allows(&leaf.common_name) {
            return Err(format!(
                "x509: subject with cn={} is not in the allowed list",
                leaf.common_name
            )
            .into());
        }
        Ok(front_proxy.user(headers)?)
    }

    fn by_certificate(
        &self,
        config: &AuthenticationConfig,
        connection: &Connection,
    ) -> Result<Option<UserInfo>, Cause> {
        let Some(certificates) = &connection.certificates else {
            return Ok(None);
        };
        let Some(ca) = &config.client_ca else {
            return Ok(None);
        };
        let now = self.clock.now();
        let leaf = certificates.verified(ca, now)?;
        self.metrics.client_certificate(leaf.not_after - now.as_second());
        if leaf.common_name.is_empty() {
            return Ok(None);
        }
        let mut user = UserInfo {
            name: leaf.common_name.clone(),
            uid: leaf.uid.clone(),
            groups: leaf.organizations.clone(),
            ..UserInfo::default()
        };
        user.extra.insert(
            CREDENTIAL_ID.to_owned(),
            vec![format!("X509SHA256={}", leaf.fingerprint)],
        );
        Ok(Some(user))
    }

    async fn by_token(&self, token: &str, address: IpAddr) -> Result<Arc<UserInfo>, Cause> {
        let (verdict, source) = self.reviews.token(token, address).await;
        match verdict {
            Ok(TokenVerdict::Authenticated(user)) => {
                tracing::trace!(cached = source == ReviewSource::Cache, "token review");
                let mut marked = UserInfo::clone(&user);
                marked.add_authenticated_group();
                Ok(Arc::new(marked))
            }
            Ok(TokenVerdict::Unknown | TokenVerdict::Refused(_)) => Err("invalid bearer token".into()),
            Err(error) => Err(TokenReviewError(error).into()),
        }
    }
}

/// The bearer token in the first `Authorization` header. If two spaces precede the token, the header is ignored with a warning.
fn bearer_token<'a>(headers: &'a HeaderMap, warnings: &Warnings) -> Option<&'a str> {
    let line = headers.get(header::AUTHORIZATION)?.to_str().ok()?.trim();
    let mut parts = line.splitn(3, ' ');
    if !parts.next()?.eq_ignore_ascii_case("bearer") {
        return None;
    }
    let token = parts.next()?;
    if token.is_empty() {
        if parts.next().is_some() {
            warnings.add(EXTRA_SPACE);
        }
        return None;
    }
    Some(token)
}
