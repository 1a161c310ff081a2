//! The pod in which this controller process runs. Its state shows whether the webhooks' Service still routes to the process.

use std::sync::Arc;
use std::time::Duration;

use drydock_connect::objects::Api;
use k8s_openapi::api::core::v1::ObjectReference;
use tokio::time::{sleep, timeout};

use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::runtime::api::find;

/// How long endpoints and proxies may take to stop routing to a pod that has turned unready. The chart's preStop hook waits
/// equally long.
const PROPAGATION: Duration = Duration::from_secs(7);
/// The longest time for which a replica keeps serving after it has decided to exit and has turned unready. It does not apply to
/// an exit on a signal.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(45);
/// The part of `LEAVE_TIMEOUT` that is reserved for admission reviews in flight.
pub(crate) const LAST_REVIEWS: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_secs(1);

/// Identifies the pod of this process. The pod does not exist if the process runs outside the cluster.
#[derive(Debug, Clone)]
pub(crate) struct OwnPod {
    context: Arc<Context>,
    namespace: String,
    name: String,
    identity: String,
}

impl OwnPod {
    /// `identity` is this process's name in the leader election. The part before its first `_` is taken as the pod's name.
    pub(crate) fn new(context: &Arc<Context>, namespace: &str, identity: &str) -> Self {
        Self {
            context: Arc::clone(context),
            namespace: namespace.to_owned(),
            name: identity.split('_').next().unwrap_or_default().to_owned(),
            identity: identity.to_owned(),
        }
    }

    /// The name of this process as a holder of the Lease.
    pub(crate) fn identity(&self) -> &str {
        &self.identity
    }

    /// A reference to the pod, for an Event about this process.
    pub(crate) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(self.namespace.clone()).filter(|namespace| !namespace.is_empty()),
            name: Some(self.name.clone()),
            uid: self.cached().map(|pod| pod.uid().to_owned()),
            ..ObjectReference::default()
        }
    }

    fn cached(&self) -> Option<Arc<Pod>> {
        self.context.stores.pods.get(&self.namespace, &self.name)
    }

    pub(crate) fn exists(&self) -> bool {
        self.cached().is_some()
    }

    /// Whether the pod is being deleted. This is already true during the preStop hook, before SIGTERM.
    pub(crate) fn is_terminating(&self) -> bool {
        self.cached().is_some_and(|pod| pod.is_terminating())
    }

    /// Whether the pod is ready and not terminating. True for a process without a pod.
    pub(crate) fn is_in_service(&self) -> bool {
        self.cached()
            .is_none_or(|pod| pod.is_ready() && !pod.is_terminating())
    }

    /// Waits until the Service sends no new connections to this process, or a timeout passes. Call it after the readiness probe
    /// has been made to fail.
    pub(crate) async fn until_out_of_service(&self) {
        if !self.exists() {
            return;
        }
        // Poll kube-apiserver instead of the cache, since a failed watch of pods may be the reason for the exit.
        let pods = Api::<Pod>::namespaced(self.context.clients.host.clone(), &self.namespace);
        let leaving = async {
            while !find(&pods, &self.name)
                .await
                .is_ok_and(|pod| pod.is_none_or(|pod| !pod.is_ready()))
            {
                sleep(POLL).await;
            }
            sleep(PROPAGATION).await;
        };
        if timeout(LEAVE_TIMEOUT.saturating_sub(LAST_REVIEWS), Box::pin(leaving))
            .await
            .is_err()
        {
            tracing::warn!("exiting although the pod may still be in its Service");
        }
    }
}
