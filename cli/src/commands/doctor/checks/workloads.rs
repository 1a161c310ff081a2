//! Checks that the pods of each of Drydock's components run, and finds the cause if they do not.

use drydock_analysis::installation::components;
use drydock_analysis::installation::liveness::{CONTROLLER, ControllerLiveness, WAITS_FOR_LEADER};
use drydock_drain::maintenance::node_release;
use drydock_drain::placement;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;

use super::pods::{is_on_unready_node, runs};
use super::volume::out_of_reach;
use super::{
    Check, ETCD, FIX_API_FIRST, Facts, Finding, FindingOrigin, Fix, INSTALLER, SERVER, Workload, network,
};

pub(super) const ETCD_CHECK: Check = Check("Etcd");
pub(super) const SERVER_CHECK: Check = Check("Server");

/// Checks the pods of one component.
///
/// `is_outage` says to treat Drydock's API as down. The check of the server then fails even if its pods are ready. For another
/// component, a running but unready pod is reported as waiting for the API, unless a more specific cause is found.
pub(super) fn check(facts: &Facts, check: Check, component: &str, is_outage: bool) -> Vec<Finding> {
    let all = match facts.workloads.as_ref().and(facts.pods.as_ref()) {
        Ok(all) => all,
        Err(error) => return vec![check.unread(component, error)],
    };
    let Some(workload) = facts.workload(component) else {
        let message = format!("There is no workload {component}.");
        return vec![if should_have_workload(facts, component) {
            check.failed(message, facts.reapply(None))
        } else {
            check.skipped(message)
        }];
    };
    let (name, wanted) = (workload.reference(), workload.spec.replicas);
    if wanted == 0 {
        let fix = scale_up(facts, workload, component);
        return vec![check.failed(format!("{name} is scaled to 0."), fix)];
    }
    // If a Deployment and a StatefulSet both run the component, the StatefulSet's pods must not count for the Deployment.
    let is_own = |pod: &&Pod| {
        let mut owners = pod.metadata.owner_references.iter().flatten();
        workload.kind == "statefulset" || owners.all(|owner| owner.kind != "StatefulSet")
    };
    let (ready, unready): (Vec<&Pod>, Vec<&Pod>) = all
        .iter()
        .filter(|pod| components::component(pod) == Some(component) && !pod_fields::is_terminal(pod))
        .filter(is_own)
        .partition(|pod| {
            pod_fields::is_ready(pod) && !is_on_unready_node(facts, pod) && out_of_reach(facts, pod).is_none()
        });
    let count = format!("{name}: {} of {wanted} ready.", ready.len());
    let needed = if component == ETCD { wanted / 2 + 1 } else { 1 };
    let is_suspect = is_outage && component == SERVER;
    let problem = |(why, fix): (String, Fix)| {
        let message = format!("{count} {why}");
        if ready.len() < needed || is_suspect {
            check.failed(message, fix)
        } else {
            check.warning(message, fix)
        }
    };
    if !unready.is_empty() {
        let mut before = None;
        let each = unready.iter().map(|pod| {
            let waits = runs(pod) && !is_on_unready_node(facts, pod) && !is_outdated(workload, pod);
            let mut finding =
                problem(cause(facts, workload, pod, is_outage && !is_suspect)).follows_outage(waits);
            let words = finding.message.replace(pod_fields::name(pod), "");
            if before.as_ref() == Some(&words) {
                finding.origin = FindingOrigin::Repeat;
            }
            before = Some(words);
            finding
        });
        return each.collect();
    }
    if is_suspect && !ready.is_empty() {
        return ready
            .iter()
            .map(|pod| problem(ready_but_unreachable(facts, pod)).follows_outage(true))
            .collect();
    }
    if ready.len() < wanted {
        let fix = facts.kubectl(
            "See which quota or admission policy rejects the missing pods:",
            "get events --field-selector reason=FailedCreate",
        );
        return vec![problem(("Pods are missing.".to_owned(), fix))];
    }
    vec![check.ok(count)]
}

/// The fix for a workload that is scaled to 0. It restores the chart's default number of replicas.
fn scale_up(facts: &Facts, workload: &Workload, component: &str) -> Fix {
    const START: &str = "Unless it was stopped for a repair or a restore, start it:";
    let (text, replicas) = match (component, workload.kind.as_str()) {
        // Suggest reapplying instead of scaling up: only etcd's manifest says how many members it needs.
        (ETCD, _) => return facts.reapply(None),
        (CONTROLLER, _) => (
            "Start the controller, unless it was stopped on purpose. Drains and rollouts then resume at once:",
            2,
        ),
        // Only one server can open the embedded store.
        (SERVER, "statefulset") => (START, 1),
        (SERVER, _) => (START, 3),
        _ => (START, 2),
    };
    facts.kubectl(
        text,
        &format!("scale {} --replicas={replicas}", workload.reference()),
    )
}

/// Whether the component should have a workload, so that a missing one is a failure. Not every installation has all workloads:
/// the server and the controller can run outside the cluster, and the installer and etcd are optional.
fn should_have_workload(facts: &Facts, component: &str) -> bool {
    match component {
        SERVER => facts.api.is_err(),
        CONTROLLER => match facts.controller {
            ControllerLiveness::Down(_) => true,
            ControllerLiveness::NoLease => facts.workload(SERVER).is_some(),
            _ => false,
        },
        INSTALLER => {
            let registered = facts
                .api_services
                .iter()
                .flat_map(|(_, read)| read.iter().flatten());
            registered
                .flat_map(|one| one.metadata.owner_references.iter().flatten())
                .any(|owner| owner.name == INSTALLER)
        }
        _ => facts
            .workload(SERVER)
            .and_then(|server| components::flag(&server.spec.template, "--etcd-servers"))
            .is_some_and(|servers| servers.contains(&format!(".{ETCD}.{}.", facts.namespace))),
    }
}

/// Whether a container of the component runs, ready or not.
pub(super) fn is_running(facts: &Facts, component: &str) -> bool {
    let pods = facts.pods.iter().flatten();
    pods.filter(|pod| components::component(pod) == Some(component))
        .any(runs)
}

/// Whether the pod was created from another revision than its `StatefulSet`'s `updateRevision`, as after a rollback. False for a
/// terminating pod, which is already being replaced.
fn is_outdated(workload: &Workload, pod: &Pod) -> bool {
    let revisions =
        pod_fields::label(pod, "controller-revision-hash").zip(workload.status.update_revision.as_deref());
    pod.metadata.deletion_timestamp.is_none() && revisions.is_some_and(|(own, current)| own != current)
}

/// The likely cause and the fix when a server pod is ready, but the API is unavailable.
fn ready_but_unreachable(facts: &Facts, pod: &Pod) -> (String, Fix) {
    let (name, node) = (pod_fields::name(pod), pod_fields::node(pod));
    if network::reaches(facts, name) {
        let fix = Fix {
            text: "If you have just repaired the network, wait: the installer switches the API from its stand-in back \
                to the server within 4 minutes. Otherwise read the server's log:".to_owned(),
            ..facts.logs(SERVER)
        };
        return (
            format!("kube-apiserver can connect to {name}, but the API is unavailable."),
            fix,
        );
    }
    let fix = Fix::new(
        "Start the node if it is off. To find out, look at RenewTime in the node's Lease, which a running kubelet \
         updates every 10 seconds:",
        format!("kubectl describe node {node}"),
    );
    let why = format!(
        "But the API is unavailable, so {name} or its node {node} may be down: Kubernetes takes about a minute to notice."
    );
    (why, fix)
}

/// Why a pod is not ready, and the fix.
fn cause(facts: &Facts, workload: &Workload, pod: &Pod, waits_for_api: bool) -> (String, Fix) {
    let (name, node) = (pod_fields::name(pod), pod_fields::node(pod));
    if let Some(found) = out_of_reach(facts, pod) {
        return found;
    }
    if is_on_unready_node(facts, pod) {
        let text = if components::component(pod) == Some(ETCD) {
            "If the machine is gone for good, see docs/operations/backup-restore.md#an-etcd-member. Otherwise start the node, or repair \
             its kubelet:"
        } else {
            "Start the node, or repair its kubelet:"
        };
        let fix = Fix::new(text, format!("kubectl describe node {node}"));
        return (format!("The node {node} of {name} is not ready."), fix);
    }
    if is_outdated(workload, pod) {
        let fix = facts.kubectl(
            "A StatefulSet does not replace a pod that is not ready. Delete the pod. Its volumes are kept:",
            &format!("delete pod {name}"),
        );
        return (
            format!("{name} is not ready, and still has an earlier revision of its template."),
            fix,
        );
    }
    if node.is_empty() {
        return unscheduled(facts, pod);
    }
    let events = |text| facts.kubectl(text, &format!("describe pod {name}"));
    if pod.metadata.deletion_timestamp.is_some() {
        return (
            format!("{name} is terminating."),
            events("If the pod stays in that state, see its events:"),
        );
    }
    let status = pod.status.clone().unwrap_or_default();
    let mut containers = status
        .init_container_statuses
        .into_iter()
        .chain(status.container_statuses)
        .flatten();
    let container = containers.find(|container| !container.ready).unwrap_or_default();
    let state = container.state.unwrap_or_default();
    let reason = state
        .waiting
        .and_then(|waiting| waiting.reason)
        .unwrap_or_default();
    let logs = facts.kubectl(
        "Its log has the cause:",
        &format!("logs {name} -c {} --tail=20", container.name),
    );
    if reason.contains("Image") {
        // Each fix includes deleting the pod, because a StatefulSet with the policy `OrderedReady` does not replace an unready
        // pod: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/statefulset/stateful_set_control.go
        let text = if components::image(pod) != components::image(&workload.spec.template) {
            "The pod's workload already specifies another image. Replace the pod:"
        } else if components::component(pod) == Some(ETCD) {
            "Name an image of etcd that the nodes can pull (Helm: etcd.image), or correct the pull secret. Then replace the pod:"
        } else {
            "Push the image (docs/install/helm.md#build-the-images), or correct its name (Helm: image.registry, image.tag) or the \
             pull secret. Then replace the pod:"
        };
        let fix = facts.kubectl(text, &format!("delete pod {name}"));
        (
            format!("{name} cannot pull the image {} ({reason}).", container.image),
            fix,
        )
    } else if reason == "CrashLoopBackOff" || state.terminated.is_some() {
        (format!("{name} crashes."), logs)
    } else if state.running.is_some() && waits_for_api {
        (format!("{name} waits for the API."), Fix::advice(FIX_API_FIRST))
    } else if state.running.is_some() {
        (format!("{name} runs and is not ready."), logs)
    } else {
        (
            format!("{name} has not started."),
            events("See which Secret or volume it waits for:"),
        )
    }
}

fn unscheduled(facts: &Facts, pod: &Pod) -> (String, Fix) {
    let name = pod_fields::name(pod);
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled");
    let why = scheduled
        .and_then(|condition| condition.message.as_deref())
        .unwrap_or_default();
    let pending = facts.claims.iter().flatten().find_map(|claim| {
        let (name, spec) = (claim.metadata.name.as_ref()?, claim.spec.as_ref()?);
        let is_pending = spec.volume_name.is_none() && placement::claims(pod).any(|(_, used)| used == *name);
        is_pending.then_some((name, spec.storage_class_name.as_ref()))
    });
    // Blame the PVC only if the scheduler's message is empty or mentions volumes. With `WaitForFirstConsumer`, a PVC also stays
    // Pending when the pod fits no node for another reason.
    if let Some((claim, class)) = pending.filter(|_| why.is_empty() || why.to_lowercase().contains("volume"))
    {
        let text = match class {
            None => "The claim has no storage class. Mark a StorageClass as the default, or create a PersistentVolume \
                for the claim:"
                .to_owned(),
            Some(class) => format!(
                "The storage class {class:?} must exist and provide a volume with the claim's access mode:"
            ),
        };
        let fix = facts.kubectl(&text, &format!("describe pvc {claim}"));
        return (
            format!("{name} waits for its claim {claim}, which is Pending."),
            fix,
        );
    }
    let mut nodes = facts.nodes.iter().flatten();
    let text = if nodes.any(|node| node_release::release(node, node_release::Mark::Keep).is_some()) {
        "Return a drained node to service (see Nodes below), or add a node on which the pod fits:"
    } else {
        "Uncordon or add a node that matches the pod's resource requests, tolerations and volumes:"
    };
    (
        format!("{name} is unschedulable. {why}"),
        facts.kubectl(text, &format!("describe pod {name}")),
    )
}

pub(super) fn leader(facts: &Facts) -> Finding {
    let check = Check("Controller");
    match &facts.controller {
        ControllerLiveness::Running(evidence) => check.ok(evidence),
        ControllerLiveness::Handover => check.ok(WAITS_FOR_LEADER),
        ControllerLiveness::NoLease => check.warning(
            "The controller has no leader election Lease, so it is not known whether a controller is active.",
            Fix::advice("With --leader-elect=false this is expected. Otherwise start the controller, or read its log."),
        ),
        ControllerLiveness::Down(why) => check.failed(why, facts.logs(CONTROLLER)).follows_outage(is_running(facts, CONTROLLER)),
        ControllerLiveness::Unknown(why) => check.unread("The leader", why),
    }
}
