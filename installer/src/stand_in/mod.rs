//! The stand-in: answers for Drydock's API while no server does, so that namespace deletion and discovery keep working.
//!
//! It always listens. [`crate::failover`] decides when kube-apiserver is sent to it.

mod endpoints;
mod responses;

use std::sync::Arc;

use drydock_drain::stand_in::SERVICE;
use k8s_openapi::api::core::v1::Secret;
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::ServerName;
use tokio::sync::watch;

use self::endpoints::State;
use crate::args::RunFlags;
use crate::certificates::{self, SERVER_SECRET};
use crate::host::{self, Host};
use crate::{Error, listener};

type Identity = Option<Arc<CertifiedKey>>;

#[derive(Debug)]
struct Resolver(watch::Receiver<Identity>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _: ClientHello<'_>) -> Identity {
        self.0.borrow().clone()
    }
}

pub(crate) struct StandIn<'a> {
    host: &'a Host,
    pod: Option<&'a str>,
    is_enabled: bool,
    identity: watch::Sender<Identity>,
    state: watch::Sender<State>,
}

impl<'a> StandIn<'a> {
    /// Listens, if the flags enable it.
    pub(crate) async fn start(host: &'a Host, flags: &'a RunFlags) -> Result<Self, Error> {
        let (identity, receiver) = watch::channel(None);
        if let Some(port) = flags.stand_in_port {
            let socket = listener::listen(port)
                .await
                .map_err(|error| Error::System("listen on --stand-in-port", error))?;
            let tls =
                ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                    .with_safe_default_protocol_versions()
                    .map_err(|error| Error::System("set up TLS", std::io::Error::other(error)))?
                    .with_no_client_auth()
                    .with_cert_resolver(Arc::new(Resolver(receiver)));
            tokio::spawn(listener::serve(
                socket,
                Some(Arc::new(tls).into()),
                responses::respond,
            ));
        }
        Ok(Self {
            host,
            pod: flags.pod_name.as_deref(),
            is_enabled: flags.stand_in_port.is_some(),
            identity,
            state: watch::Sender::default(),
        })
    }

    pub(crate) fn can_serve(&self) -> bool {
        self.identity.borrow().is_some()
    }

    /// Loads the server's certificate. It is not mounted, since the installer has to start before it is issued.
    ///
    /// While the Secret cannot be read, the last one stays in use; the rotation reports why.
    pub(crate) async fn load_certificate(&self) -> Result<(), Error> {
        if !self.is_enabled {
            return Ok(());
        }
        let Ok(Some(secret)) = host::get(&self.host.own::<Secret>(), SERVER_SECRET).await else {
            return Ok(());
        };
        let identity = identity(&secret, &self.host.namespace);
        self.identity.send_replace(identity.as_ref().ok().cloned());
        identity.map(drop).map_err(|why| {
            Error::StandInDisabled(format!(
                "the stand-in is off, so no namespace can be deleted while the server is down: the Secret {SERVER_SECRET} {why}"
            ))
        })
    }

    /// Notes whether requests through an `APIService` fail.
    pub(crate) fn observe(&self, is_failing: bool) {
        let can_serve = self.can_serve();
        let state = State {
            can_serve,
            is_failing,
        };
        self.state
            .send_if_modified(|old| std::mem::replace(old, state) != state);
    }

    /// Keeps this pod in the stand-in's Service, for ever.
    pub(crate) async fn keep_endpoint(&self) {
        if let Some(pod) = self.pod.filter(|_| self.is_enabled) {
            endpoints::keep(self.host, pod, self.state.subscribe()).await;
        }
        std::future::pending::<()>().await;
    }

    /// Leaves the Service, and returns whether another pod is known to stay in it.
    pub(crate) async fn leave(&self) -> bool {
        let Some(pod) = self.pod else { return false };
        let outcome = endpoints::leave(self.host, pod).await;
        outcome
            .inspect_err(|error| tracing::warn!("{error}"))
            .unwrap_or(false)
    }
}

/// The certificate and key, or what is wrong with the Secret.
fn identity(secret: &Secret, namespace: &str) -> Result<Arc<CertifiedKey>, String> {
    let [chain, key] = certificates::key_pair(secret);
    let identity = drydock_connect::tls::identity(chain, key)
        .map_err(|_| "has no certificate with a matching key".to_owned())?;
    let name = format!("{SERVICE}.{namespace}.svc");
    let leaf = identity
        .cert
        .first()
        .and_then(|der| ParsedCertificate::try_from(der).ok());
    let is_valid = leaf
        .zip(ServerName::try_from(name.as_str()).ok())
        .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok());
    if is_valid {
        Ok(identity)
    } else {
        Err(format!("has a certificate without the DNS name {name}"))
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_certificate_must_be_valid_for_the_stand_in() {
        let check = |name: &str, has_key: bool| {
            let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            let key = if has_key {
                issued.signing_key.serialize_pem()
            } else {
                String::new()
            };
            let data =
                json!({ "tls.crt": ByteString(issued.cert.pem().into()), "tls.key": ByteString(key.into()) });
            identity(&serde_json::from_value(json!({ "data": data })).unwrap(), "ops").map(drop)
        };
        assert_eq!(check("drydock-stand-in.ops.svc", true), Ok(()));
        assert_eq!(check("*.ops.svc", true), Ok(()));
        assert!(
            check("drydock-apiserver.ops.svc", true)
                .unwrap_err()
                .ends_with("drydock-stand-in.ops.svc")
        );
        assert!(
            check("drydock-stand-in.ops.svc", false)
                .unwrap_err()
                .contains("key")
        );
    }
}
