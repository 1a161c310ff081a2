//! Reads which interceptors a drain waits for. It is polled, so it reads a sample of a large drain.

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_drain::plan::{Rules, Treatment};
use drydock_drain::pod_fields;
use drydock_drain::pods::Profile;
use k8s_openapi::api::core::v1::Pod;

use super::read::pods_on;
use crate::api::Session;
use crate::progress::Intercepted;

const MOST_NODES: usize = 3;
const MOST_PODS: usize = 10;

/// Leaves out blockers, and what cannot be read: no result depends on this.
pub(super) async fn intercepted(session: &Session, maintenance: &NodeMaintenance) -> Vec<Intercepted> {
    let Some(status) = &maintenance.status else {
        return Vec::new();
    };
    let busy = status
        .node_statuses
        .iter()
        .filter(|node| node.active_eviction_requests > 0);
    let nodes: Vec<String> = busy
        .take(MOST_NODES)
        .map(|node| node.node_ref.name.clone())
        .collect();
    let mut pods: Vec<Pod> = pods_on(session, &nodes).await.unwrap_or_default();
    pods.retain(|pod| {
        pod.metadata.deletion_timestamp.is_none()
            && !status
                .blockers
                .iter()
                .any(|one| one.request == pod_fields::uid(pod))
    });
    let rules = Rules::of(&maintenance.spec);
    pods.sort_by_cached_key(|pod| match rules.treat(&Profile::of(pod)) {
        Treatment::Evict(entry) | Treatment::Block(entry, _) => entry,
        Treatment::Stay(_) => usize::MAX,
    });
    let mut found = Vec::new();
    for pod in pods.iter().take(MOST_PODS) {
        if let Ok(request) = session
            .get(Some(pod_fields::namespace(pod)), pod_fields::uid(pod))
            .await
        {
            found.extend(Intercepted::of(pod, &request));
        }
    }
    found
}
