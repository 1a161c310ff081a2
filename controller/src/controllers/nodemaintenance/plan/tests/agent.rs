//! Static pods on nodes with a node agent.

use drydock_client::nodeagent::{POD_ANNOTATION, STATIC_PODS_ANNOTATION};
use drydock_drain::maintenance::agent::Agent;
use serde_json::json;

use super::*;

/// A draining node with the node agent's pod `pod-1` and two static pods. The agent stops `pod-2`, but not `pod-3`.
fn cluster(is_agent_ready: bool) -> Cluster {
    let mut cluster = Cluster::default();
    let node = cluster.node("one");
    cluster.maintenance("m", &[node], &full_plan());
    cluster.tolerant_daemon_set_pods(node, 1, "drydock-node-agent");
    cluster.typed_pods(node, 2, &PodType::Static, 0);
    let annotations = json!({POD_ANNOTATION: "shop/pod-1", STATIC_PODS_ANNOTATION: "shop/pod-2"});
    let object = serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
    cluster.state.nodes[node].agent = Agent::of(&object, |_, _| is_agent_ready);
    cluster.settle();
    cluster
}

fn is_drained(cluster: &Cluster) -> bool {
    cluster.state.nodes[0].record.as_ref().unwrap().is_drained()
}

#[test]
fn a_drain_waits_for_the_static_pods_that_a_live_agent_stops_and_for_no_others() {
    assert!(is_drained(&cluster(false)));
    let mut cluster = cluster(true);
    assert!(!is_drained(&cluster) && cluster.status(0).blockers.is_empty());
    cluster.state.pods.retain(|pod| pod.name != "pod-2");
    cluster.settle();
    assert!(is_drained(&cluster));
    let warns = |event: &MaintenanceEvent| matches!(event, MaintenanceEvent::TolerantDaemonSetPods { .. });
    assert!(!cluster.state.requests.contains_key("uid-1") && !cluster.events.iter().any(warns));
}

#[test]
fn a_request_that_the_agent_has_missed_does_not_block_the_drain() {
    let mut cluster = cluster(true);
    cluster.state.requests.get_mut("uid-2").unwrap().has_missed_agent = true;
    cluster.settle();
    assert!(is_drained(&cluster));
}
