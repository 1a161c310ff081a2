//! Finds the objects that point kube-apiserver at this installation: its `APIService`s and its webhook.

use drydock_drain::stand_in;
use drydock_proto::kinds::GROUP;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;

use crate::failover::Target;
use crate::host::{self, Host};
use crate::{CONTROLLER, Error, SERVER};

const STORAGE_VERSION: &str = "v1alpha3";
/// The versions and their priorities, below the 15 of the host's `v1`, which must stay preferred for Lease clients.
pub(crate) const VERSIONS: [(&str, i32); 2] = [(STORAGE_VERSION, 10), ("v1alpha1", 5)];
const WEBHOOK: &str = "drydock-eviction-bridge";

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

pub(crate) async fn own_webhook(host: &Host) -> Result<Option<ValidatingWebhookConfiguration>, Error> {
    let configuration = host::get(&host.all::<ValidatingWebhookConfiguration>(), WEBHOOK).await?;
    Ok(configuration.filter(|configuration| {
        configuration.webhooks.iter().flatten().all(|webhook| {
            let service = webhook.client_config.service.as_ref();
            service.is_some_and(|service| service.namespace == host.namespace && service.name == CONTROLLER)
        })
    }))
}

pub(crate) async fn unregister(host: &Host) -> Result<(), Error> {
    for service in own_api_services(host).await? {
        host::delete(&host.all(), &service).await?;
    }
    Ok(())
}
