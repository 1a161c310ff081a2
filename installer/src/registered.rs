//! Finds the objects that point kube-apiserver at this installation: its `APIService`s and its webhooks.

use drydock_client::GROUP;
use drydock_drain::stand_in;
use drydock_drain::webhooks::AdmissionWebhook;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::ResourceExt;
use kube::api::{ObjectMeta, Patch};
use serde_json::Value;

use crate::failover::Target;
use crate::host::{self, Host};
use crate::{CONTROLLER, Error, SERVER};

const STORAGE_VERSION: &str = "v1alpha3";
/// The versions and their priorities, below the 15 of the host's `v1`, which must stay preferred for Lease clients.
pub(crate) const VERSIONS: [(&str, i32); 2] = [(STORAGE_VERSION, 10), ("v1alpha1", 5)];

pub(crate) fn name_of(version: &str) -> String {
    format!("{version}.{GROUP}")
}

/// Who serves an `APIService`, unless this installation does.
pub(crate) fn other_server(service: &APIService, own_namespace: &str) -> Option<String> {
    let Some(target) = service.spec.as_ref().and_then(|spec| spec.service.as_ref()) else {
        return Some("kube-apiserver itself".to_owned());
    };
    let namespace = target.namespace.as_deref().unwrap_or_default();
    let name = target.name.as_deref().unwrap_or_default();
    ((namespace, stand_in::server_service(name)) != (own_namespace, SERVER))
        .then(|| format!("the Service {namespace}/{name}"))
}

/// Whom one of this installation's `APIService`s names.
pub(crate) fn target(service: &APIService) -> Target {
    let name = service
        .spec
        .as_ref()
        .and_then(|spec| spec.service.as_ref()?.name.as_deref());
    if name == Some(stand_in::SERVICE) {
        Target::StandIn
    } else {
        Target::Server
    }
}

/// Whether somebody else serves Drydock's kinds.
pub(crate) async fn is_served_by_another(host: &Host) -> Result<bool, Error> {
    let service = host::get(&host.all(), &name_of(STORAGE_VERSION)).await?;
    Ok(service.is_some_and(|service| other_server(&service, &host.namespace).is_some()))
}

pub(crate) async fn own_api_services(host: &Host) -> Result<Vec<APIService>, Error> {
    let mut services = Vec::new();
    for (version, _) in VERSIONS {
        let service = host::get(&host.all(), &name_of(version)).await?;
        services.extend(service.filter(|service| other_server(service, &host.namespace).is_none()));
    }
    Ok(services)
}

/// A configuration of webhooks that the controller serves.
pub(crate) enum Webhooks {
    Validating(ValidatingWebhookConfiguration),
    Mutating(MutatingWebhookConfiguration),
}

impl Webhooks {
    pub(crate) const fn metadata(&self) -> &ObjectMeta {
        match self {
            Self::Validating(configuration) => &configuration.metadata,
            Self::Mutating(configuration) => &configuration.metadata,
        }
    }

    /// The name of each webhook, and how it is called.
    pub(crate) fn clients(&self) -> Vec<(&str, &WebhookClientConfig)> {
        match self {
            Self::Validating(configuration) => {
                let all = configuration.webhooks.iter().flatten();
                all.map(|one| (one.name.as_str(), &one.client_config)).collect()
            }
            Self::Mutating(configuration) => {
                let all = configuration.webhooks.iter().flatten();
                all.map(|one| (one.name.as_str(), &one.client_config)).collect()
            }
        }
    }

    pub(crate) fn ca_bundle(&self) -> &[u8] {
        let first = self.clients().into_iter().next();
        let bundle = first.and_then(|(_, client)| client.ca_bundle.as_ref());
        bundle.map_or(&[], |bundle| &bundle.0)
    }

    pub(crate) async fn patch(&self, host: &Host, patch: Patch<Value>) -> Result<(), Error> {
        match self {
            Self::Validating(one) => {
                host::patch(
                    &host.all::<ValidatingWebhookConfiguration>(),
                    &one.name_any(),
                    patch,
                )
                .await
            }
            Self::Mutating(one) => {
                host::patch(
                    &host.all::<MutatingWebhookConfiguration>(),
                    &one.name_any(),
                    patch,
                )
                .await
            }
        }
    }

    pub(crate) async fn delete(&self, host: &Host) -> Result<(), Error> {
        match self {
            Self::Validating(configuration) => host::delete(&host.all(), configuration).await,
            Self::Mutating(configuration) => host::delete(&host.all(), configuration).await,
        }
    }
}

pub(crate) async fn own_webhooks(host: &Host) -> Result<Vec<Webhooks>, Error> {
    let mut found = Vec::new();
    for webhook in AdmissionWebhook::ALL {
        let name = webhook.configuration;
        found.extend(if webhook.is_mutating {
            host::get(&host.all(), name).await?.map(Webhooks::Mutating)
        } else {
            host::get(&host.all(), name).await?.map(Webhooks::Validating)
        });
    }
    found.retain(|configuration| {
        configuration.clients().iter().all(|(_, client)| {
            let service = client.service.as_ref();
            service.is_some_and(|service| service.namespace == host.namespace && service.name == CONTROLLER)
        })
    });
    Ok(found)
}

pub(crate) async fn unregister(host: &Host) -> Result<(), Error> {
    for service in own_api_services(host).await? {
        host::delete(&host.all(), &service).await?;
    }
    Ok(())
}
