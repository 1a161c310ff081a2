//! The chart's objects for the DaemonSet gate and preemption, pointed at the controller on this machine.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_drain::webhooks::AdmissionWebhook;
use serde_json::{Value, json};
use tokio::process::Command;

use super::binaries::{helm, repository};
use super::drydock::{Drydock, NAMESPACE};
use crate::clients::Kubectl;
use crate::objects::merged;

const TEMPLATES: [&str; 3] = [
    "controller/daemonset-gate",
    "controller/preemption",
    "surge/unready",
];

/// The webhook configurations, roles and policy that were applied.
#[derive(Debug)]
pub struct Webhooks {
    objects: String,
}

impl Webhooks {
    /// The flags with which the controller serves them.
    pub const FLAGS: [&str; 2] = ["--daemonset-gate", "--preemption-bridge"];

    /// Applies them, with their shipped timeouts.
    ///
    /// # Errors
    /// The chart does not render, or an object is rejected.
    pub async fn register(drydock: &Drydock<'_>) -> Result<Self> {
        let values = "daemonSetGate.enabled=true,preemption.enabled=true";
        let shown = TEMPLATES
            .iter()
            .map(|name| format!("--show-only=templates/{name}.yaml"));
        let arguments: Vec<_> = shown.chain([format!("--set={values}")]).collect();
        let (plane, items) = (drydock.control_plane(), render(drydock, &arguments).await?);
        expose_controller(drydock).await?;
        let objects = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
        plane.admin().apply(&objects).await?;
        Ok(Self { objects })
    }

    /// Deletes them, as turning the features off in the chart does.
    ///
    /// # Errors
    /// kubectl fails.
    pub async fn remove(&self, admin: &Kubectl) -> Result<()> {
        let arguments = ["delete", "--ignore-not-found", "--filename=-"];
        let output = admin.run_with_input(&arguments, &self.objects).await?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}

/// The path of a webhook in all tests that run no installer.
pub fn secret_path(webhook: AdmissionWebhook) -> String {
    webhook.path(0x7e57)
}

/// Does the installer's part, if the object is one of the controller's webhook configurations: gives it its [`secret_path`].
pub fn inject_path(object: &mut Value) {
    let name = object.pointer("/metadata/name").and_then(Value::as_str);
    let webhook = AdmissionWebhook::ALL
        .into_iter()
        .find(|one| name == Some(one.configuration));
    if let Some(webhook) = webhook
        && let Some(Value::Object(service)) = object.pointer_mut("/webhooks/0/clientConfig/service")
    {
        service.insert("path".to_owned(), secret_path(webhook).into());
    }
}

/// The objects of the chart under these arguments of Helm, with the paths of their webhooks.
pub(super) async fn template(arguments: &[String]) -> Result<Vec<Value>> {
    let mut command = Command::new(helm().await?);
    command.args([
        "template",
        "drydock",
        "--kube-version=1.32.0",
        "--namespace",
        NAMESPACE,
    ]);
    command.arg(repository().join("deploy/chart")).args(arguments);
    let output = command.output().await.context("run helm")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout)?;
    let documents = text.split("\n---\n");
    documents
        .map(|document| {
            let mut object = serde_saphyr::from_str(document)?;
            inject_path(&mut object);
            Ok(object)
        })
        .collect()
}

/// The same with webhooks that lead to the controller on this machine.
pub(super) async fn render(drydock: &Drydock<'_>, arguments: &[String]) -> Result<Vec<Value>> {
    let local = json!({
        "caBundle": STANDARD.encode(drydock.control_plane().pki().drydock.certificate()),
        "service": {"port": drydock.controller_address().port()},
    });
    let mut items = template(arguments).await?;
    for object in &mut items {
        if let Some(client) = object.pointer_mut("/webhooks/0/clientConfig") {
            *client = merged(client.take(), local.clone());
        }
    }
    Ok(items)
}

/// Points the controller's Service at this machine.
pub(super) async fn expose_controller(drydock: &Drydock<'_>) -> Result<()> {
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "drydock-controller", "namespace": NAMESPACE},
        "spec": {"type": "ExternalName", "externalName": "localhost"},
    });
    let admin = drydock.control_plane().admin();
    admin.apply(&service.to_string()).await.map(drop)
}
