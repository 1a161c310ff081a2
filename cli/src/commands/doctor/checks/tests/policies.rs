//! Tests that `doctor` finds a wrong network policy, even while open connections keep the API working.

use super::causes::{alarms, outage};
use super::*;
use crate::commands::doctor::checks::network::{NetworkFacts, Probe, targets};

const CONNECTED: &str = "invalid upgrade response: status code 200";
const REFUSED: &str = "error dialing backend: dial tcp 10.78.1.3:8443: connect: connection refused";

fn says(message: &str) -> Read<()> {
    Err(Error::Response {
        code: 500,
        message: message.to_owned(),
    })
}

fn dropped() -> Read<()> {
    Err(Error::NoResponse(10))
}

fn probed(facts: &mut Facts, server: Read<()>, stand_in: Read<()>) {
    let pods = facts.pods.as_ref().unwrap();
    let spec = json!({
        "ingress": [{"from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}],
        "egress": [{"ports": [{"port": 6443}]}, {"to": [{"namespaceSelector": {}}]}],
    });
    facts.network = Ok(Some(NetworkFacts {
        policies: typed(json!([{"metadata": {"name": SERVER}, "spec": spec}])),
        probes: vec![Probe::new(&pods[0], server), Probe::new(&pods[2], stand_in)],
        host_endpoints: Ok(typed(json!({"ports": [{"port": 6443}]}))),
    }));
}

#[test]
fn a_working_api_is_healthy_only_if_new_connections_succeed() {
    for (server, stand_in, status, words) in [
        (says(CONNECTED), says(CONNECTED), Status::Ok, NO_ALARM),
        (says(REFUSED), says(REFUSED), Failed, "192.0.2.0/24"),
        (dropped(), dropped(), Failed, "controlPlane.cidrs"),
        (says(CONNECTED), dropped(), Failed, "to drydock-installer-0:"),
        (forbidden(), forbidden(), NotChecked, "controlPlane.cidrs"),
        (Ok(()), says(CONNECTED), NotChecked, "open connection"),
        (says("etcd timed out"), says(CONNECTED), NotChecked, "etcd"),
    ] {
        check(status, words, |facts| probed(facts, server, stand_in));
    }
}

#[test]
fn without_a_policy_a_failed_connection_is_a_warning_and_an_impossible_probe_is_skipped() {
    for (response, expected) in [
        (says(CONNECTED), Status::Ok),
        (dropped(), Warning),
        (forbidden(), Status::Skipped),
    ] {
        let mut facts = bridge::protected();
        facts.network = Ok(Some(NetworkFacts {
            policies: Vec::new(),
            probes: vec![Probe::new(&facts.pods.as_ref().unwrap()[1], response)],
            host_endpoints: forbidden(),
        }));
        let statuses: Vec<_> = network::check(&facts).iter().map(|one| one.status).collect();
        assert_eq!(statuses, [expected]);
        assert_eq!(bridge::last_line(&facts).contains("healthy"), expected != Warning);
    }
}

#[test]
fn in_an_outage_the_node_is_suspected_only_if_its_loss_explains_the_probes() {
    for (server, stand_in, expected, blames_node) in [
        (says(REFUSED), says(CONNECTED), "Network", false),
        (dropped(), dropped(), "Network", false),
        (dropped(), says(CONNECTED), "Network Server APIService", true),
        (says(CONNECTED), says(CONNECTED), "Server APIService", false),
    ] {
        let mut facts = outage();
        probed(&mut facts, server, stand_in);
        let (checks, text) = alarms(&facts);
        assert_eq!(checks.join(" "), expected, "{text}");
        assert_eq!(text.contains("describe node"), blames_node, "{text}");
    }
}

#[test]
fn a_port_of_kube_apiserver_that_no_policy_opens_is_a_warning() {
    check(Warning, "controlPlane.ports", |facts| {
        probed(facts, says(CONNECTED), says(CONNECTED));
        let network = facts.network.as_mut().unwrap().as_mut().unwrap();
        network.host_endpoints = Ok(typed(json!({"ports": [{"port": 8443}]})));
    });
}

#[test]
fn only_pods_that_listen_and_that_kube_apiserver_calls_are_probed() {
    let mut facts = installed(issue(HOST, 2036));
    for (pod, port) in facts
        .pods
        .as_mut()
        .unwrap()
        .iter_mut()
        .zip(["https", "https", "stand-in"])
    {
        pod.spec.as_mut().unwrap().containers[0].ports =
            typed(json!([{"name": port, "containerPort": 7443}]));
    }
    let names = |facts: &Facts| -> Vec<String> {
        targets(facts)
            .map(|(pod, _)| components::component(pod).unwrap().to_owned())
            .collect()
    };
    assert_eq!(names(&facts), [SERVER]);
    enable_scheduling(&mut facts);
    assert_eq!(names(&facts), [SERVER, CONTROLLER]);
    wait_for_api(&mut facts);
    server(&mut facts).metadata.deletion_timestamp = typed(json!("2026-06-01T00:00:00Z"));
    assert_eq!(names(&facts), [INSTALLER]);
}
