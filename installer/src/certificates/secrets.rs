//! How certificates are stored in Secrets, and whose a Secret is.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Map, Value, json};

use super::domain::SECRETS;
use super::plan::Leaf;
use super::x509::{Certificate, Credential};
use crate::host::{self, Host};
use crate::{Error, INSTALLER};

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(super) const CA: &str = "ca.crt";
/// The data keys of a certificate and its private key.
pub(super) const TLS: [&str; 2] = ["tls.crt", "tls.key"];
pub(super) const PREVIOUS: [&str; 2] = ["previous.crt", "previous.key"];

fn value<'a>(secret: Option<&'a Secret>, key: &str) -> &'a [u8] {
    secret
        .and_then(|secret| secret.data.as_ref()?.get(key))
        .map_or(&[], |value| &value.0)
}

/// The certificate chain and its key, in PEM.
pub(crate) fn key_pair(secret: &Secret) -> [&[u8]; 2] {
    TLS.map(|key| value(Some(secret), key))
}

fn credential(secret: Option<&Secret>, [certificate, key]: [&str; 2]) -> Option<Credential> {
    Credential::parse(value(secret, certificate), value(secret, key))
}

pub(super) fn ca(secret: Option<&Secret>, keys: [&str; 2]) -> Option<Credential> {
    credential(secret, keys).filter(|Credential { certificate, .. }| {
        certificate.is_from_installer() && certificate.is_signed_by(certificate)
    })
}

pub(super) fn leaf(secret: Option<&Secret>) -> Leaf {
    Leaf {
        certificate: credential(secret, TLS).map(|credential| credential.certificate),
        bundle: Certificate::parse_all(value(secret, CA)),
    }
}

/// The certificates of `ca.crt` and nothing else of it, since a `caBundle` is not secret.
pub(crate) fn ca_bundle(name: &str, secret: Option<&Secret>) -> Result<ByteString, Error> {
    let secret = secret.ok_or_else(|| Error::Waiting(format!("the Secret {name}")))?;
    let bundle = Certificate::parse_all(value(Some(secret), CA));
    if bundle.is_empty() {
        return Err(Error::Blocked(format!(
            "the Secret {name} has no PEM certificate in {CA}: add the CA that signed tls.crt"
        )));
    }
    Ok(encode(&bundle))
}

pub(super) fn encode(bundle: &[Certificate]) -> ByteString {
    ByteString(bundle.iter().flat_map(|ca| ca.pem.bytes()).collect())
}

/// The entries of a merge patch that store `credential`, or remove it.
pub(super) fn entries([certificate, key]: [&str; 2], credential: Option<&Credential>) -> Map<String, Value> {
    let bytes = |text: &str| ByteString(text.into());
    Map::from_iter([
        (
            certificate.to_owned(),
            json!(credential.map(|it| bytes(&it.certificate.pem))),
        ),
        (key.to_owned(), json!(credential.map(|it| bytes(&it.key)))),
    ])
}

/// Fails with a conflict unless the Secret is still as it was `read`.
pub(super) async fn write(
    host: &Host,
    name: &str,
    read: Option<&Secret>,
    mut data: Map<String, Value>,
) -> Result<(), Error> {
    let metadata = json!({ "labels": { MANAGED_BY: INSTALLER, "app.kubernetes.io/part-of": "drydock" } });
    if let Some(read) = read {
        return host::update(&host.own(), read, json!({ "metadata": metadata, "data": data })).await;
    }
    data.retain(|_, value| !value.is_null());
    let fields = json!({ "metadata": metadata, "type": "kubernetes.io/tls", "data": data });
    host::create(&host.own::<Secret>(), name, fields).await
}

pub(super) fn is_from_cert_manager(secret: &Secret) -> bool {
    secret
        .annotations()
        .contains_key("cert-manager.io/certificate-name")
}

/// The label alone does not tell: it stays when somebody applies their own certificate over a generated one.
fn is_generated(secret: &Secret) -> bool {
    secret
        .labels()
        .get(MANAGED_BY)
        .is_some_and(|manager| manager == INSTALLER)
        && !is_from_cert_manager(secret)
        && Certificate::parse_all(value(Some(secret), TLS[0]))
            .iter()
            .all(Certificate::is_from_installer)
}

pub(crate) async fn delete_generated(host: &Host) -> Result<(), Error> {
    let api = host.own();
    for name in SECRETS {
        if let Some(secret) = host::get(&api, name).await?.filter(is_generated) {
            host::delete(&api, &secret).await?;
        }
    }
    Ok(())
}
