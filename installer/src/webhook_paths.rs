//! Writes the secret path by which the controller recognizes kube-apiserver into each of Drydock's webhook configurations.
//!
//! A configuration that also lacks its `caBundle` gets both in one patch. After two patches in quick succession, kube-apiserver
//! can keep using the version between them. It then cannot call the webhook, and every eviction bypasses it.

use drydock_drain::webhooks::AdmissionWebhook;
use k8s_openapi::ByteString;
use kube::api::Patch;
use serde_json::json;

use crate::host::Host;
use crate::registered::Webhooks;
use crate::{Error, registered};

/// Adds the missing paths. If the installer issues the certificates, a configuration without a `caBundle` gets its path with that.
pub(crate) async fn reconcile(host: &Host, issues_certificates: bool) -> Result<(), Error> {
    for configuration in registered::own_webhooks(host).await? {
        if !(issues_certificates && configuration.ca_bundle().is_empty()) {
            write(host, &configuration, None).await?;
        }
    }
    Ok(())
}

/// Writes `bundle` and any missing path. Fails with a conflict if the configuration has changed since it was read.
pub(crate) async fn write(
    host: &Host,
    configuration: &Webhooks,
    bundle: Option<&ByteString>,
) -> Result<(), Error> {
    let metadata = configuration.metadata();
    let mut known = AdmissionWebhook::ALL.into_iter();
    let Some(webhook) = known.find(|one| metadata.name.as_deref() == Some(one.configuration)) else {
        return Ok(());
    };
    let clients = configuration.clients();
    let lacks_path = clients
        .iter()
        .any(|(_, client)| webhook.secret_path(client).is_none());
    if !lacks_path && bundle.is_none() {
        return Ok(());
    }
    let mut secret = [0; 16];
    aws_lc_rs::rand::fill(&mut secret)
        .map_err(|error| Error::System("draw a secret", std::io::Error::other(error.to_string())))?;
    let mut webhooks = Vec::new();
    for (name, client) in clients {
        let mut fields = serde_json::Map::new();
        fields.extend(bundle.map(|bundle| ("caBundle".to_owned(), json!(bundle))));
        if webhook.secret_path(client).is_none() {
            let path = webhook.path(u128::from_be_bytes(secret));
            fields.insert("service".to_owned(), json!({"path": path}));
        }
        webhooks.push(json!({"name": name, "clientConfig": fields}));
    }
    let patch = json!({"metadata": {"resourceVersion": metadata.resource_version}, "webhooks": webhooks});
    configuration.patch(host, Patch::Strategic(patch)).await?;
    if lacks_path {
        tracing::info!(configuration = webhook.configuration, "wrote a secret path");
    }
    Ok(())
}
