//! What is lost with a pod.

use drydock_client::reason::Reason;
use drydock_machinery::placement::{Volumes, claims};

use super::facts::FoundPod;
use super::report::Finding;
use super::report::Severity::{Notes, Warns};
use crate::pod_fields;
use crate::pods::{self, Profile};

pub(super) fn check(found: &FoundPod, volumes: &Volumes) -> Vec<Finding> {
    let pod = &found.pod;
    let mut findings = Vec::new();
    match pods::workload(&pod.metadata) {
        None => findings.push(Warns.finding(
            "Unmanaged",
            "Nothing creates these pods again: they have no controller.",
        )),
        Some(("Job", name)) => findings.push(Warns.finding(
            "Job",
            format!("job/{name} loses the unsaved work of these pods, and may count them as failed."),
        )),
        Some(_) => {}
    }
    if Profile::of(pod).has_empty_dir {
        findings.push(Notes.finding("EmptyDir", "What these pods have in emptyDir volumes is lost."));
    }
    for claim in claims(pod) {
        let spec = volumes.get(&claim).and_then(|volume| volume.spec.as_ref());
        // With an affinity, the scheduler knows, and the replacement finds no room.
        if spec.is_some_and(|spec| {
            spec.node_affinity.is_none() && (spec.host_path.is_some() || spec.local.is_some())
        }) {
            findings.push(Warns.finding(
                "PinnedVolume",
                format!(
                    "The data of claim {} stays on this node: a replacement starts without it.",
                    claim.1
                ),
            ));
        }
    }
    if ["/spec/workloadRef", "/spec/schedulingGroup"]
        .iter()
        .any(|field| found.object.pointer(field).is_some_and(|value| !value.is_null()))
    {
        let message = "If the pod's group can only be disrupted together, its pods on other nodes are evicted too. They are not checked.";
        findings.push(Warns.finding(Reason::PodGroup.as_str(), message));
    }
    for habit in pod_fields::habits(pod) {
        findings.push(Notes.finding(
            "Annotated",
            format!("The pods have the annotation {habit}, which node autoscalers respect. Drydock evicts them anyway."),
        ));
    }
    findings
}
