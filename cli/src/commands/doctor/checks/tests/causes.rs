//! Tests that `doctor` reports the cause of an outage, and leaves out the findings that only follow from that cause.

use super::*;

pub(super) fn outage() -> Facts {
    let mut facts = installed(issue(HOST, 2036));
    enable_scheduling(&mut facts);
    facts.controller_endpoints = Ok(endpoints(false));
    stand_in(&mut facts, "True");
    wait_for_api(&mut facts);
    facts.maintenances = Err(Error::of_stand_in());
    facts
}

/// Shortens the report to its root causes. Returns the check of each finding that is worse than `Ok`, and the report as text.
pub(super) fn alarms(facts: &Facts) -> (Vec<&'static str>, String) {
    let mut report = diagnose(facts);
    keep_causes(&mut report, facts);
    let alarming = report.findings.iter().filter(|one| one.status > Status::Ok);
    (
        alarming.map(|one| one.check).collect(),
        text::render(&report, 999, Colour::Off),
    )
}

fn without_image() -> Value {
    json!({"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]})
}

#[test]
fn a_stopped_server_is_one_failure_and_hides_no_other_cause() {
    let mut facts = outage();
    facts.workloads.as_mut().unwrap()[0].spec.replicas = 0;
    facts.pods.as_mut().unwrap().remove(0);
    let (checks, text) = alarms(&facts);
    assert_eq!(checks, ["Server"], "{text}");
    assert!(text.contains("namespaces can be deleted"), "{text}");
    facts.pods.as_mut().unwrap()[0].status = typed(without_image());
    assert_eq!(alarms(&facts).0, ["Server", "Controller"]);
}

#[test]
fn a_ready_server_that_does_not_answer_may_be_behind_a_firewall() {
    let (checks, text) = alarms(&outage());
    assert_eq!(checks, ["Server", "APIService"], "{text}");
    assert_eq!(text.matches("firewall").count(), 1, "{text}");
}

#[test]
fn a_missing_image_of_etcd_is_one_failure_with_its_own_setting() {
    let mut facts = outage();
    unregister(&mut facts);
    server(&mut facts).status = typed(json!({"containerStatuses": [{"state": {"running": {}}}]}));
    let set = json!({"kind": "statefulset", "metadata": {"name": ETCD}, "spec": {"replicas": 3, "template": pod(ETCD)}});
    facts.workloads.as_mut().unwrap().push(typed(set));
    for index in 0..3 {
        let mut member = pod(ETCD);
        member["metadata"]["name"] = json!(format!("{ETCD}-{index}"));
        member["status"] = without_image();
        facts.pods.as_mut().unwrap().push(typed(member));
    }
    let (checks, text) = alarms(&facts);
    assert_eq!(checks, ["Etcd"], "{text}");
    assert!(
        text.contains("etcd.image") && !text.contains("image.registry"),
        "{text}"
    );
    assert_eq!(text.matches("delete pod").count(), 3, "{text}");
}
