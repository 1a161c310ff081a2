//! A user's credential, renewed when it expires or the server rejects it.

mod exec;
mod oidc;

use std::sync::{Arc, Mutex};

use drydock_machinery::clock::Clock;
use http::HeaderValue;
use jiff::{SignedDuration, Timestamp};
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use tokio::sync::Semaphore;
use tower::BoxError;

use crate::authorization::{basic, bearer};
use crate::kubeconfig::{data_or_file, read};
use crate::{Cluster, Error, LoginFailed, User, lock, tls, with_causes};

/// How often token and certificate files are read.
const RELOAD_INTERVAL: SignedDuration = SignedDuration::from_mins(1);

#[derive(Default)]
pub(crate) struct Credential {
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) identity: Option<Arc<CertifiedKey>>,
    expires: Option<Timestamp>,
}

impl Credential {
    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        self.identity.as_ref().map_or(&[], |identity| &identity.cert)
    }
}

pub(crate) struct Credentials {
    user: User,
    cluster: Cluster,
    clock: Arc<dyn Clock>,
    cached: Mutex<Arc<Credential>>,
    /// Concurrent requests share one renewal.
    renewal: Arc<Semaphore>,
    /// How many renewals have failed, and why the last one did.
    failures: Mutex<(u64, String)>,
}

impl Credentials {
    /// Fetches the first credential, so that an interactive login does not count against the deadline of a call.
    pub(crate) async fn load(
        user: User,
        cluster: Cluster,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, Error> {
        let credentials = Self {
            user,
            cluster,
            clock,
            cached: Mutex::default(),
            renewal: Arc::new(Semaphore::new(1)),
            failures: Mutex::default(),
        };
        credentials.update().await?;
        Ok(Arc::new(credentials))
    }

    pub(crate) async fn current(self: &Arc<Self>) -> Result<Arc<Credential>, BoxError> {
        let cached = self.cached();
        if cached.expires.is_some_and(|expires| expires <= self.clock.now()) {
            return self.renew(&cached).await;
        }
        Ok(cached)
    }

    pub(crate) async fn renew(
        self: &Arc<Self>,
        stale: &Arc<Credential>,
    ) -> Result<Arc<Credential>, BoxError> {
        let failures = lock(&self.failures).0;
        let permit = Arc::clone(&self.renewal).acquire_owned().await?;
        if Arc::ptr_eq(stale, &self.cached()) {
            // Requests that have waited for a renewal share its failure too, or each would open a browser.
            let (count, cause) = lock(&self.failures).clone();
            if count != failures {
                return Err(LoginFailed(cause).into());
            }
            let credentials = Arc::clone(self);
            // It outlives a call that times out: a slow plugin would never finish, and a rotated refresh token would be lost.
            let renewal = tokio::spawn(async move {
                let _permit = permit;
                credentials.update().await.map_err(|error| {
                    let cause = with_causes(&error);
                    *lock(&credentials.failures) = (count.wrapping_add(1), cause.clone());
                    LoginFailed(cause)
                })
            });
            renewal.await??;
        }
        Ok(self.cached())
    }

    pub(crate) fn is_renewing(&self) -> bool {
        self.renewal.available_permits() == 0
    }

    fn cached(&self) -> Arc<Credential> {
        Arc::clone(&lock(&self.cached))
    }

    async fn update(&self) -> Result<(), Error> {
        let (user, last, now) = (&self.user, self.cached(), self.clock.now());
        let mut next = Credential {
            authorization: or_last(authorization(user), last.authorization.clone())?,
            identity: or_last(identity(user), last.identity.clone())?,
            expires: now.checked_add(RELOAD_INTERVAL).ok(),
        };
        match (&user.auth_provider, &user.exec) {
            _ if next.authorization.is_some() => {}
            (Some(provider), _) if provider.name == "oidc" => {
                let (token, expires) = oidc::id_token(provider, now).await?;
                next.authorization = Some(bearer(&token)?);
                next.expires = next.expires.into_iter().chain(expires).min();
            }
            (Some(provider), _) if provider.name == "gcp" => {
                return Err(Error::GcpProvider);
            }
            (Some(_), _) => {
                return Err(Error::Invalid(
                    "auth-provider",
                    "oidc, or be replaced with an exec plugin",
                ));
            }
            (None, Some(plugin)) if next.identity.is_none() => {
                next = exec::run(plugin, &self.cluster).await?;
            }
            (None, _) => {}
        }
        *lock(&self.cached) = Arc::new(next);
        Ok(())
    }
}

/// Files can be missing or half written while they are rotated.
fn or_last<T>(read: Result<Option<T>, Error>, last: Option<T>) -> Result<Option<T>, Error> {
    read.or_else(|error| last.map(Some).ok_or(error))
}

fn authorization(user: &User) -> Result<Option<HeaderValue>, Error> {
    let of_file = user
        .token_file
        .as_ref()
        .map(|path| bearer(&crate::file::decode_lossy(&read(path)?).0));
    let password = user.password.as_deref();
    match (&user.username, of_file, &user.token) {
        (Some(name), None, None) => basic(name, password.unwrap_or_default()).map(Some),
        (Some(name), ..) if let Some(password) = password => basic(name, password).map(Some),
        (_, None | Some(Err(_)), Some(token)) => bearer(token).map(Some),
        (_, of_file, _) => of_file.transpose(),
    }
}

fn identity(user: &User) -> Result<Option<Arc<CertifiedKey>>, Error> {
    let (data, file) = (
        user.client_certificate_data.as_deref(),
        user.client_certificate.as_deref(),
    );
    let Some(chain) = data_or_file("client-certificate-data", data, file)? else {
        return Ok(None);
    };
    let key = data_or_file(
        "client-key-data",
        user.client_key_data.as_deref(),
        user.client_key.as_deref(),
    )?;
    tls::identity(&chain, &key.unwrap_or_default()).map(Some)
}
