//! Tests the reads behind the quorum checks for the control plane and for Drydock's store. The planner's tests do not cover these
//! reads, because they supply the results directly.

use serde_json::{Value, json};

use super::*;
use crate::controllers::noderollout::gates::PrometheusSources;
use crate::fixtures::{ReceivedRequest, api_double, clock_at, context, empty_stores, failure, not_found};

/// Makes the read against an API double that gives this response. Returns the result, and the first request that was sent.
async fn read(read: Read, response: (u16, Value)) -> (LiveReads, ReceivedRequest) {
    let (clients, received) = api_double(move |_| response.clone());
    let context = context(empty_stores(), clients, &clock_at(0));
    let reader = Reader {
        context: &context,
        rollouts: &[],
        gates: Arc::default(),
        evaluator: Arc::default(),
        cluster_gates: &ClusterGates::new(PrometheusSources::default()),
        lookups: &InterceptorLookups::of_context(Arc::clone(&context)),
        now: Timestamp::UNIX_EPOCH,
    };
    let mut live = LiveReads::default();
    reader.read(BTreeSet::from([read]), &mut live).await;
    let call = received.lock().unwrap().remove(0);
    (live, call)
}

fn store() -> WorkloadKey {
    ("drydock".to_owned(), "StatefulSet".to_owned(), "etcd".to_owned())
}

#[tokio::test]
async fn a_node_is_unready_unless_ready_is_true_and_needs_no_spec() {
    let nodes = ["True", "False", "Unknown"].map(|status| {
        let conditions =
            json!([{"type": "EtcdIsVoter", "status": "True"}, {"type": "Ready", "status": status}]);
        json!({"metadata": {"name": status}, "status": {"conditions": conditions}})
    });
    let (live, _) = read(Read::UnreadyNodes, (200, json!({"metadata": {}, "items": nodes}))).await;
    let names: Vec<_> = live
        .unready_nodes
        .unwrap()
        .iter()
        .map(ResourceExt::name_any)
        .collect();
    assert_eq!(names, ["False", "Unknown"]);
}

#[tokio::test]
async fn the_size_of_the_store_includes_members_without_a_pod() {
    let scale = json!({"metadata": {}, "spec": {"replicas": 3}, "status": {"replicas": 2}});
    for (response, expected) in [
        ((200, scale), Some(3)),
        (not_found(), Some(0)),
        (failure(403, "Forbidden", "no", json!({})), None),
    ] {
        let (live, call) = read(Read::Replicas(store()), response).await;
        assert_eq!(
            call.path,
            "/apis/apps/v1/namespaces/drydock/statefulsets/etcd/scale"
        );
        assert_eq!(live.replicas[&store()], expected);
    }
}

#[tokio::test]
async fn members_and_other_maintenances_are_listed_by_consistent_reads() {
    let others = format!("labelSelector=!{UID_LABEL}");
    for (what, path, query) in [
        (
            Read::Pods(PodScope::OnNode("one".to_owned())),
            "/v1/pods",
            "fieldSelector=spec.nodeName=one",
        ),
        (
            Read::Pods(PodScope::InNamespace("drydock".to_owned())),
            "/namespaces/drydock/pods",
            "",
        ),
        (Read::OtherMaintenances, "/nodemaintenances", others.as_str()),
    ] {
        let list = json!({"metadata": {}, "items": [{"metadata": {"name": "etcd"}}]});
        let (live, call) = read(what, (200, list)).await;
        let [sent, expected] =
            [call.query.as_str(), query].map(|text| form_urlencoded::parse(text.as_bytes()));
        assert!(call.path.ends_with(path) && sent.eq(expected), "{call:?}");
        let found = live.pods.values().flatten().count() + live.other_maintenances.iter().flatten().count();
        assert_eq!(found, 1, "{call:?}");
    }
}

#[tokio::test]
async fn a_read_that_fails_is_not_an_empty_result() {
    for what in [
        Read::Node("one".to_owned()),
        Read::Pods(PodScope::OnNode("one".to_owned())),
        Read::Replicas(store()),
        Read::UnreadyNodes,
        Read::OtherMaintenances,
    ] {
        let (live, call) = read(what, failure(500, "InternalError", "down", json!({}))).await;
        assert!(live.failure.is_some(), "{call:?}");
        assert!(live.nodes.is_empty() && live.pods.is_empty() && live.replicas.is_empty());
        assert!(live.unready_nodes.is_none() && live.other_maintenances.is_none());
    }
}

#[tokio::test]
async fn rollouts_are_read_in_full_only_if_the_cache_is_behind() {
    let rollout = |version: &str, origin: &str| {
        let metadata = json!({"name": "r", "uid": "u", "resourceVersion": version});
        json!({"metadata": metadata, "status": {"jobTemplateHash": origin}})
    };
    for (cached, origin, calls) in [
        (Some("7"), "cache", 1),
        (Some("6"), "server", 2),
        (None, "server", 2),
    ] {
        let list = json!({"metadata": {}, "items": [rollout("7", "server")]});
        let (clients, received) = api_double(move |_| (200, list.clone()));
        let cached = cached.map(|version| crate::fixtures::typed(rollout(version, "cache")));
        let cache = Store::synced_with(Vec::from_iter(cached));
        let found = Box::pin(rollouts(&Api::all(clients.drydock), &cache))
            .await
            .unwrap();
        assert_eq!(found[0].status.as_ref().unwrap().job_template_hash, origin);
        assert_eq!(received.lock().unwrap().len(), calls);
    }
}
