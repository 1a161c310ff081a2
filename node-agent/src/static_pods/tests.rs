//! The duty against a fake API, on a paused clock.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use drydock_drain::pods::MIRROR_ANNOTATION;
use drydock_drain::pods::scheduling_gate::DRAIN_ANNOTATION;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::fixtures::{FakeApi, drain, node, object, settle};

const REQUEST: &str = "evictionrequests/web-uid";

struct Machine {
    api: FakeApi,
    directory: TempDir,
}

fn up_to(pod_type: &str, priority: i32) -> Value {
    drain(
        "Draining",
        &json!([{"podType": pod_type, "podPriority": priority}]),
    )
}

fn request(active: &str) -> Value {
    json!({
        "metadata": {"namespace": "default", "name": "web-uid", "uid": "r", "resourceVersion": "1"},
        "spec": {"target": {"pod": {"name": "web-n1", "uid": "web-uid"}}, "requesters": [{"name": "a.example.com"}]},
        "status": {"activeInterceptors": [active], "interceptors": [{"name": active}]},
    })
}

impl Machine {
    /// A node with a static pod of priority 7000, whose request is at this interceptor.
    fn new(record: &Value, active: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(
            directory.path().join("web.yaml"),
            json!({"kind": "Pod", "metadata": {"name": "web", "annotations": {DRAIN_ANNOTATION: "true"}}})
                .to_string(),
        )
        .unwrap();
        let api = FakeApi::with(&json!({
            "nodes/n1": node(record),
            "nodemaintenances/m": {"metadata": {"name": "m"}},
            "pods/web-n1": {
                "metadata": {"name": "web-n1", "uid": "web-uid", "annotations": {MIRROR_ANNOTATION: "x"}},
                "spec": {"nodeName": "n1", "priority": 7000},
            },
            REQUEST: request(active),
        }));
        Self { api, directory }
    }

    /// Runs this agent for some seconds. Returns whether the manifest is in place then.
    async fn runs_pod_after(&self, agent: &Arc<Agent>, seconds: u64) -> bool {
        let manifests = Manifests::open(self.directory.path(), "n1", &[]).unwrap();
        timeout(Duration::from_secs(seconds), Box::pin(run(agent, manifests)))
            .await
            .unwrap_err();
        settle(1).await;
        self.directory.path().join("web.yaml").exists()
    }

    async fn with_stopped_pod() -> (Self, Arc<Agent>) {
        let machine = Self::new(&up_to("Static", 7000), STATIC_POD_INTERCEPTOR);
        let agent = machine.api.agent();
        assert!(!machine.runs_pod_after(&agent, 60).await);
        machine.api.put(REQUEST, request("imperative-eviction.k8s.io"));
        (machine, agent)
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_stops_only_in_its_turn_and_within_the_targets() {
    for (record, active) in [
        (json!({}), STATIC_POD_INTERCEPTOR),
        (up_to("DaemonSet", 7000), STATIC_POD_INTERCEPTOR),
        (up_to("Static", 6999), STATIC_POD_INTERCEPTOR),
        (up_to("Static", 7000), "backup.example.com"),
    ] {
        let machine = Machine::new(&record, active);
        assert!(machine.runs_pod_after(&machine.api.agent(), 60).await, "{record}");
        assert!(machine.api.bodies(&format!("PATCH {REQUEST}/status")).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_stays_stopped_across_restarts_until_the_drain_ends() {
    let (machine, agent) = Machine::with_stopped_pod().await;
    assert!(!machine.runs_pod_after(&machine.api.agent(), 3600).await);
    let damaged = json!({"metadata": {"annotations": {STATUS_ANNOTATION: "{"}}});
    for unknown in [None, Some(Arc::new(object(damaged)))] {
        agent.node.send_replace(unknown);
        assert!(!machine.runs_pod_after(&agent, 60).await);
    }
    let mut cordoned = up_to("Static", 7000);
    cordoned["maintenances"][0]["stage"] = json!("Cordon");
    agent.node.send_replace(Some(Arc::new(object(node(&cordoned)))));
    assert!(machine.runs_pod_after(&agent, 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_pod_returns_after_five_minutes_without_the_api_and_stops_again_with_it() {
    let (machine, agent) = Machine::with_stopped_pod().await;
    machine.api.put(REQUEST, request(STATIC_POD_INTERCEPTOR));
    machine.api.set_down(true);
    assert!(!machine.runs_pod_after(&agent, 290).await);
    assert!(machine.runs_pod_after(&agent, 310).await);
    machine.api.set_down(false);
    assert!(!machine.runs_pod_after(&agent, 60).await);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_pod_returns_even_if_it_has_not_opted_in() {
    let machine = Machine::new(&json!({}), STATIC_POD_INTERCEPTOR);
    let file = |name| machine.directory.path().join(name);
    std::fs::remove_file(file("web.yaml")).unwrap();
    std::fs::write(
        file(".drydock-stopped.web.yaml"),
        "{kind: Pod, metadata: {name: web}}",
    )
    .unwrap();
    assert!(machine.runs_pod_after(&machine.api.agent(), 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_manifest_that_cannot_be_moved_blocks_the_request_with_the_cause() {
    let machine = Machine::new(&up_to("Static", 7000), STATIC_POD_INTERCEPTOR);
    std::fs::create_dir(machine.directory.path().join(".drydock-stopped.web.yaml")).unwrap();
    assert!(machine.runs_pod_after(&machine.api.agent(), 4).await);
    let reports = machine.api.bodies(&format!("PATCH {REQUEST}/status"));
    let condition = &reports.last().unwrap()["status"]["conditions"][0];
    assert_eq!(condition["reason"], "StaticPod");
    assert!(condition["message"].as_str().unwrap().contains("cannot move"));
}

#[tokio::test(start_paused = true)]
async fn a_directory_that_is_not_writable_offers_neither_pods_nor_the_duty() {
    // Capabilities belong to a thread. Without them the mode applies to root too.
    let mut sets = capabilities(None).unwrap();
    (sets.effective, sets.permitted) = (CapabilitySet::empty(), CapabilitySet::empty());
    set_capabilities(None, sets).unwrap();
    let machine = Machine::new(&json!({}), STATIC_POD_INTERCEPTOR);
    let agent = machine.api.agent();
    for (mode, offered) in [(0o755, 1), (0o555, 0), (0o755, 1)] {
        std::fs::set_permissions(machine.directory.path(), Permissions::from_mode(mode)).unwrap();
        assert!(machine.runs_pod_after(&agent, 1).await);
        let offer = agent.offer.borrow();
        assert_eq!(
            (offer.duties.len(), offer.static_pods.len()),
            (offered, offered),
            "{mode:o}"
        );
    }
}
