//! An EvictionRequest that a workload interceptor makes itself.
//!
//! The Deployment interceptor takes a pod from its ReplicaSet in order to replace the pod before its eviction. If that eviction
//! is canceled, but the pod cannot safely be given back, the interceptor may request the eviction itself.

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::Api;
use kube::api::{ObjectMeta, Preconditions};
use kube::{Client, Resource};
use serde_json::json;

use crate::runtime::api::{Error, apply, delete};

#[derive(Debug)]
pub(super) struct OwnRequest {
    pub(super) pod: ObjectMeta,
    /// The UID of the pod's canceled EvictionRequest, if there is one. That request is deleted first, since the old and the new
    /// request are both named after the pod's UID.
    pub(super) replaces: Option<String>,
}

impl OwnRequest {
    /// Creates the request. Returns `false` if the call should be retried with backoff.
    pub(super) async fn send(&self, drydock: &Client, requester: &str) -> bool {
        match Box::pin(self.create(drydock, requester)).await {
            Err(error) if !error.is_conflict() && !error.is_not_found() => {
                tracing::warn!(namespace = self.pod.namespace, pod = self.pod.name, %error, "cannot request an eviction");
                false
            }
            _ => true,
        }
    }

    async fn create(&self, drydock: &Client, requester: &str) -> Result<(), Error> {
        let namespace = self.pod.namespace.as_deref().unwrap_or_default();
        let requests = Api::<EvictionRequest>::namespaced(drydock.clone(), namespace);
        let uid = self.pod.uid.as_deref().unwrap_or_default();
        if self.replaces.is_some() {
            let same = Preconditions {
                uid: self.replaces.clone(),
                resource_version: None,
            };
            delete(&requests, uid, same).await?;
        }
        let config = json!({
            "apiVersion": EvictionRequest::api_version(&()),
            "kind": EvictionRequest::kind(&()),
            "metadata": {"name": uid, "namespace": namespace},
            "spec": {"target": {"pod": {"name": self.pod.name, "uid": uid}}, "requesters": [{"name": requester}]},
        });
        apply(&requests, uid, requester, &config).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{api_double, deletions, not_found, pod};

    #[tokio::test]
    async fn only_the_canceled_request_is_deleted() {
        let (clients, received) = api_double(|_| not_found());
        let request = OwnRequest {
            pod: pod(&json!({})).metadata,
            replaces: Some("canceled".to_owned()),
        };
        assert!(request.send(&clients.drydock, "surge").await);
        assert_eq!(
            deletions(&received),
            [json!({"preconditions": {"uid": "canceled"}})]
        );
    }
}
