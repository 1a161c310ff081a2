//! The objects whose `caBundle` tells kube-apiserver which CAs to trust.

use k8s_openapi::ByteString;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde_json::json;

use super::domain::Purpose;
use crate::host::{self, Host};
use crate::registered::Webhooks;
use crate::{Error, registered, webhook_paths};

pub(super) enum Holder {
    ApiService(Box<APIService>),
    Webhook(Box<Webhooks>),
}

impl Holder {
    pub(super) async fn read(host: &Host, purpose: Purpose) -> Result<Vec<Self>, Error> {
        Ok(match purpose {
            Purpose::Server => {
                let services = registered::own_api_services(host).await?;
                services.into_iter().map(Box::new).map(Self::ApiService).collect()
            }
            Purpose::Bridge => {
                let webhooks = registered::own_webhooks(host).await?;
                webhooks.into_iter().map(Box::new).map(Self::Webhook).collect()
            }
            Purpose::Etcd => Vec::new(),
        })
    }

    pub(super) fn ca_bundle(&self) -> &[u8] {
        match self {
            Self::ApiService(service) => {
                let bundle = service.spec.as_ref().and_then(|spec| spec.ca_bundle.as_ref());
                bundle.map_or(&[], |bundle| &bundle.0)
            }
            Self::Webhook(configuration) => configuration.ca_bundle(),
        }
    }

    pub(super) fn has_injector(&self) -> bool {
        let metadata = match self {
            Self::ApiService(service) => &service.metadata,
            Self::Webhook(configuration) => configuration.metadata(),
        };
        let mut annotations = metadata.annotations.iter();
        annotations.any(|all| all.contains_key("cert-manager.io/inject-ca-from"))
    }

    /// Fails with a conflict if the object has changed since it was read.
    pub(super) async fn write(&self, host: &Host, bundle: &ByteString) -> Result<(), Error> {
        match self {
            Self::ApiService(service) => {
                let fields = json!({ "spec": { "caBundle": bundle, "insecureSkipTLSVerify": null } });
                host::update(&host.all(), service.as_ref(), fields).await
            }
            Self::Webhook(configuration) => webhook_paths::write(host, configuration, Some(bundle)).await,
        }
    }
}
