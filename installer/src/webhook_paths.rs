//! Writes the secret path by which the controller recognizes kube-apiserver into each of Drydock's webhook configurations.

use drydock_drain::webhooks::AdmissionWebhook;
use kube::api::Patch;
use serde_json::json;

use crate::host::Host;
use crate::{Error, registered};

pub(crate) async fn reconcile(host: &Host) -> Result<(), Error> {
    for configuration in registered::own_webhooks(host).await? {
        let metadata = configuration.metadata();
        let mut known = AdmissionWebhook::ALL.into_iter();
        let Some(webhook) = known.find(|one| metadata.name.as_deref() == Some(one.configuration)) else {
            continue;
        };
        let mut lacking = configuration.clients();
        lacking.retain(|(_, client)| webhook.secret_path(client).is_none());
        if lacking.is_empty() {
            continue;
        }
        let mut secret = [0; 16];
        aws_lc_rs::rand::fill(&mut secret)
            .map_err(|error| Error::System("draw a secret", std::io::Error::other(error.to_string())))?;
        let client = json!({"service": {"path": webhook.path(u128::from_be_bytes(secret))}});
        let webhooks: Vec<_> = lacking
            .iter()
            .map(|(name, _)| json!({"name": name, "clientConfig": client}))
            .collect();
        let patch = json!({"metadata": {"resourceVersion": metadata.resource_version}, "webhooks": webhooks});
        configuration.patch(host, Patch::Strategic(patch)).await?;
        tracing::info!(configuration = webhook.configuration, "wrote a secret path");
    }
    Ok(())
}
