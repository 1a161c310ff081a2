//! Checks whether a pod really exists when it is still in the cache after its eviction. The cache may just lag, or a restore of
//! etcd may have [brought the pod back](drydock_drain::pods::returned_pods).

use drydock_connect::objects::Api;
use kube::Client;

use super::pod::Pod;
use crate::runtime::api::{Error, find};

/// Whether both the cache and a consistent read from kube-apiserver show that the pod has not ended and is not terminating.
pub(crate) async fn is_alive(host: &Client, cached: &Pod) -> Result<bool, Error> {
    let runs = |pod: &Pod| pod.uid() == cached.uid() && !pod.is_terminating() && !pod.is_terminal();
    let pods: Api<Pod> = Api::namespaced(host.clone(), cached.namespace());
    Ok(runs(cached)
        && Box::pin(find(&pods, cached.name()))
            .await?
            .as_ref()
            .is_some_and(runs))
}
