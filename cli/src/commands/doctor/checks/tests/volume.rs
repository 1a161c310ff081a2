//! Tests of `doctor` when no node can reach a volume.

use super::causes::{alarms, outage};
use super::*;

const HOSTNAME: &str = "kubernetes.io/hostname";
const DELETION: &str = "kubectl -n ops delete pvc/data-0 pod/drydock-apiserver-0\n";

/// Binds a claim of the server to a volume that requires a node with this label. Adds the claim to the pod, unless it has it.
fn bind(facts: &mut Facts, role: &str, (key, value): (&str, &str)) {
    let name = format!("{role}-0");
    let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]});
    let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    let claim = json!({"metadata": {"name": name}, "spec": {"volumeName": name}});
    facts.claims.as_mut().unwrap().push(typed(claim));
    let volume = json!({"metadata": {"name": name}, "spec": spec});
    facts.volumes.as_mut().unwrap().push(typed(volume));
    let volumes = server(facts).spec.as_mut().unwrap().volumes.as_mut().unwrap();
    volumes.retain(|volume| volume.name != role);
    volumes.push(typed(
        json!({"name": role, "persistentVolumeClaim": {"claimName": name}}),
    ));
}

/// The server is unschedulable, and has these volumes. The node `a` is deleted, `b` is ready, and `c` is not.
fn stranded(volumes: &[(&str, (&str, &str))]) -> Facts {
    let mut facts = outage();
    unschedule(
        &mut facts,
        "node(s) didn't match PersistentVolume's node affinity",
    );
    facts.claims = Ok(Vec::new());
    let node = |name: &str, ready: &str| {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        json!({"metadata": {"name": name, "labels": {HOSTNAME: name}}, "status": status})
    };
    facts.nodes = Ok(typed(json!([node("b", "True"), node("c", "Unknown")])));
    for (role, label) in volumes {
        bind(&mut facts, role, *label);
    }
    facts
}

/// Asserts that the report has these words in this order, and returns the report.
#[track_caller]
fn says(facts: &Facts, words: &[&str]) -> String {
    let text = alarms(facts).1;
    let mut rest = text.as_str();
    for word in words {
        rest = rest
            .split_once(word)
            .unwrap_or_else(|| panic!("{word}: {text}"))
            .1;
    }
    text
}

#[test]
fn the_machine_comes_first_then_the_deletion_with_its_cost_and_the_restore() {
    let mut facts = stranded(&[("data", (HOSTNAME, "a")), ("backups", (HOSTNAME, "b"))]);
    let words = [
        "No Node fits the volume of its claim data-0, which requires kubernetes.io/hostname In [a]",
        "First bring that machine back",
        "discards all of Drydock's objects",
        "restore a backup",
        DELETION,
    ];
    assert!(!says(&facts, &words).contains("add a node"));
    // For about a minute, the pod is still bound to the deleted Node, and may even count as ready.
    let stale: Pod = typed(pod(SERVER));
    server(&mut facts).status = stale.status;
    server(&mut facts).spec.as_mut().unwrap().node_name = Some("a".to_owned());
    says(&facts, &words);
}

#[test]
fn only_the_lost_claims_are_deleted_and_only_surviving_backups_are_offered() {
    let (lost, kept) = ((HOSTNAME, "a"), (HOSTNAME, "b"));
    says(&stranded(&[("data", lost)]), &["no scheduled backup", DELETION]);
    says(
        &stranded(&[("data", lost), ("backups", lost)]),
        &[
            "discards the scheduled backups",
            "no scheduled backup",
            "delete pvc/data-0 pvc/backups-0 pod/",
        ],
    );
    let text = says(
        &stranded(&[("data", kept), ("backups", lost)]),
        &["delete pvc/backups-0 pod/"],
    );
    assert!(
        !text.contains("data-0") && !text.contains("discards all"),
        "{text}"
    );
    let mut facts = stranded(&[("data", kept)]);
    facts.claims.as_mut().unwrap()[0].status = typed(json!({"phase": "Lost"}));
    says(&facts, &["PersistentVolume no longer exists", DELETION]);
}

#[test]
fn no_deletion_is_offered_while_the_data_may_be_within_reach() {
    type Change = fn(&mut Facts);
    let rows: [(_, Change, _); 8] = [
        (
            ("csi.example.com/location", "l1"),
            |_| {},
            "Add a node with csi.example.com/location In [l1]",
        ),
        (
            ("topology.kubernetes.io/zone", "z1"),
            |_| {},
            "Add a node with topology.kubernetes.io/zone In [z1]",
        ),
        ((HOSTNAME, "c"), |_| {}, "kubectl describe node c"),
        ((HOSTNAME, "b"), |_| {}, "is unschedulable"),
        (
            (HOSTNAME, "a"),
            |facts| facts.nodes = forbidden(),
            "is unschedulable",
        ),
        (
            (HOSTNAME, "a"),
            |facts| facts.volumes = forbidden(),
            "is unschedulable",
        ),
        (
            (HOSTNAME, "a"),
            |facts| server(facts).spec.as_mut().unwrap().node_name = Some("b".to_owned()),
            "has not started",
        ),
        (
            (HOSTNAME, "a"),
            |facts| {
                server(facts).metadata = typed::<Pod>(pod(ETCD)).metadata;
                facts.workloads.as_mut().unwrap()[0].spec.template = typed(pod(ETCD));
            },
            "backup-restore.md#an-etcd-member",
        ),
    ];
    for (label, change, words) in rows {
        let mut facts = stranded(&[("data", label)]);
        change(&mut facts);
        let text = says(&facts, &[words]);
        assert!(!text.contains("delete pvc"), "{text}");
    }
}
