//! Reads which interceptors and EvictionHooks ("hooks") a drain waits for, to show them in its progress. Callers poll these
//! reads, so they cover only a sample of a large drain.

use std::collections::BTreeSet;

use drydock_analysis::explain::HookFailure;
use drydock_client::evictionhook::EvictionHook;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::reason::Reason;
use drydock_drain::hooks;
use drydock_drain::plan::{DrainRules, PodTreatment};
use drydock_drain::pods::{PodProfile, pod_fields};
use k8s_openapi::api::core::v1::Pod;

use crate::cluster::read::pods_on;
use crate::connection::api::Session;
use crate::connection::concurrent::each;
use crate::error::Error;
use crate::views::progress::{ActiveInterceptor, DrainSnapshot};

const MOST_NODES: usize = 3;
const MOST_PODS: usize = 10;
const MOST_HOOKS: usize = 3;

/// The active interceptors of a sample of the drain's pods. Omits the pods in the NodeMaintenance's `status.blockers`, and
/// ignores failed reads, since the list is only displayed.
pub(crate) async fn intercepted(session: &Session, maintenance: &NodeMaintenance) -> Vec<ActiveInterceptor> {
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
    let rules = DrainRules::of_maintenance(maintenance);
    pods.sort_by_cached_key(|pod| match rules.treat(&PodProfile::of(pod)) {
        PodTreatment::Evict(entry) | PodTreatment::Block(entry, _) => entry,
        PodTreatment::Stay(_) => usize::MAX,
    });
    let found = each(pods.iter().take(MOST_PODS), async |pod| {
        let request = session
            .get(Some(pod_fields::namespace(pod)), pod_fields::uid(pod))
            .await;
        ActiveInterceptor::of(pod, &request.ok()?)
    });
    found.await.into_iter().flatten().collect()
}

/// Hints on the hooks that block the drain: which pods hold their slots, which hooks fail, and how to see the logs of failed
/// Jobs.
///
/// A hook may limit how many pods it handles at a time. Each of those pods then holds a *slot*. The messages in `status.blockers`
/// have similar details, but the progress display truncates those messages.
pub(crate) async fn hook_hints(
    session: &Session,
    maintenance: &NodeMaintenance,
) -> Vec<(String, Option<String>)> {
    let blockers = maintenance.status.iter().flat_map(|status| &status.blockers);
    let blockers = blockers.filter(|one| {
        matches!(
            Reason::parse(&one.reason),
            Some(Reason::HookSlot | Reason::HookFailed)
        )
    });
    let namespaces: BTreeSet<&str> = blockers.clone().map(|one| one.namespace.as_str()).collect();
    let failing = blockers.filter(|one| one.reason == Reason::HookFailed.as_str());
    let (found, requests) = tokio::join!(
        each(namespaces.into_iter().take(MOST_HOOKS), |namespace| session
            .all(Some(namespace))),
        each(failing.take(MOST_HOOKS), |one| session
            .get(Some(&one.namespace), &one.request)),
    );
    let found: Vec<EvictionHook> = found.into_iter().flatten().flatten().collect();
    let failures = requests
        .iter()
        .flatten()
        .filter_map(|request| HookFailure::of(request, &found));
    let failures = failures.map(|failure| failure.describe(None));
    let is_awaited = |hook: &&EvictionHook| hook.status.iter().any(|status| status.waiting_pods > Some(0));
    let holders = found
        .iter()
        .filter(is_awaited)
        .filter_map(hooks::describe_slot_holders);
    let failed = found.iter().flat_map(hooks::failed_jobs).take(MOST_HOOKS);
    let failed = failed.map(|(text, command)| (text, Some(session.for_same_cluster(&command))));
    holders
        .take(MOST_HOOKS)
        .chain(failures)
        .map(|text| (text, None))
        .chain(failed)
        .collect()
}

/// Adds the previous poll's active interceptors to the snapshot. Leaves out an interceptor that a read shows to have ended, or
/// whose pod has become a blocker. Keeps at most [`MOST_PODS`] entries.
///
/// A pod's absence from the new sample proves nothing: other pods may have displaced the pod, or a read may have failed.
pub(crate) async fn keep_earlier(
    session: &Session,
    earlier: &[ActiveInterceptor],
    snapshot: &mut DrainSnapshot,
) {
    let mut sample = std::mem::take(&mut snapshot.intercepted);
    for known in earlier {
        let pod = &known.held.pod;
        let current = match sample.iter().position(|one| one.held.pod == *pod) {
            Some(index) => Some(sample.remove(index)),
            None if snapshot.blockers.iter().any(|one| one.pod == *pod) => None,
            None => read_again(session, known)
                .await
                .unwrap_or_else(|_| Some(known.clone())),
        };
        snapshot.intercepted.extend(current);
    }
    snapshot.intercepted.extend(sample);
    snapshot.intercepted.truncate(MOST_PODS);
}

async fn read_again(
    session: &Session,
    known: &ActiveInterceptor,
) -> Result<Option<ActiveInterceptor>, Error> {
    let (namespace, name) = known.held.pod.split_once('/').unwrap_or_default();
    let pod: Option<Pod> = session.find(Some(namespace), name).await?;
    let Some(pod) = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()) else {
        return Ok(None);
    };
    let request = session.find(Some(namespace), pod_fields::uid(&pod)).await?;
    Ok(request.and_then(|request| ActiveInterceptor::of(&pod, &request)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::connection::api::typed;
    use crate::testing::mock;

    fn pod(name: &str) -> Value {
        let deleted = (name == "terminating").then_some("2026-01-01T00:00:00Z");
        json!({"metadata": {"namespace": "shop", "name": name, "uid": name, "deletionTimestamp": deleted}})
    }

    fn request(name: &str) -> Value {
        let active = Vec::from_iter((name != "done").then_some("a.example.com"));
        json!({"status": {"activeInterceptors": active, "interceptors": [{"name": "a.example.com"}]}})
    }

    fn sample(names: &[&str]) -> Vec<ActiveInterceptor> {
        let of =
            |name: &&str| ActiveInterceptor::of(&typed(pod(name)).unwrap(), &typed(request("")).unwrap());
        names.iter().filter_map(of).collect()
    }

    #[tokio::test]
    async fn a_pod_leaves_the_sample_only_when_its_interceptor_has_ended() {
        let session = mock::session(|path| match path.rsplit('/').next().unwrap() {
            "gone" => (404, json!({"code": 404, "details": {"name": "gone"}})),
            "unreadable" => (403, json!({"code": 403})),
            name if path.contains("/pods/") => (200, pod(name)),
            name => (200, request(name)),
        });
        let earlier = sample(&[
            "displaced",
            "done",
            "gone",
            "terminating",
            "unreadable",
            "sampled",
        ]);
        let mut snapshot = DrainSnapshot::from_status(&NodeMaintenance::default());
        snapshot.intercepted = sample(&["new", "sampled"]);
        keep_earlier(&session, &earlier, &mut snapshot).await;
        assert_eq!(
            snapshot.intercepted,
            sample(&["displaced", "unreadable", "sampled", "new"])
        );
    }
}
