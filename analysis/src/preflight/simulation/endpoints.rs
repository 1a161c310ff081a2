//! Predicts which Services lose their last ready endpoint in a drain. That can happen while their workloads keep other replicas,
//! as when a Service selects only a database's primary.

use std::collections::{BTreeMap, HashMap, HashSet};

use drydock_drain::pods::services::{
    CountedService, LabeledPod, counted_for, naming_labels, own_services, served_ports,
};
use drydock_drain::pods::{self, NO_LABELS, pod_fields};
use drydock_drain::surge::ReplicaSetOwner;
use drydock_drain::text::names::truncated;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::availability::SimulatedEviction;
use super::losses::WorkOutcome;
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::disruptions::allowed;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::Warns;
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::pod_summary::PodSummary;
use crate::preflight::input::serving::serving_workload;

/// The labels by which a Service can select one pod of a StatefulSet for good.
const IDENTITY_LABELS: [&str; 2] = [
    "statefulset.kubernetes.io/pod-name",
    "apps.kubernetes.io/pod-index",
];

fn labeled(pod: &PodSummary) -> LabeledPod<'_> {
    LabeledPod {
        namespace: pod.namespace(),
        name: &pod.name,
        labels: pod.labels(),
    }
}

fn labeled_pod(pod: &Pod) -> LabeledPod<'_> {
    LabeledPod {
        namespace: pod_fields::namespace(pod),
        name: pod_fields::name(pod),
        labels: pod.metadata.labels.as_ref().unwrap_or(&NO_LABELS),
    }
}

/// Each Service of which a port has no ready endpoints but these pods, with the values that belong to those endpoints.
fn last_endpoints<'c, 'p, T: Copy>(
    cluster: &'c IndexedCluster<'_>,
    pods: impl Iterator<Item = (&'p Pod, T)>,
) -> Vec<(&'c CountedService, Vec<T>)> {
    let mut all = BTreeMap::new();
    for (pod, value) in pods.filter(|(pod, _)| pod_fields::is_ready(pod)) {
        let ports = served_ports(pod);
        for (service, ready) in cluster.counted_services(labeled_pod(pod)) {
            for (port, ready) in ports.iter().filter_map(|port| ready.get_key_value(port)) {
                let entry = all.entry((&service.namespace, &service.name, port));
                entry.or_insert((service, *ready, Vec::new())).2.push(value);
            }
        }
    }
    let lost = all
        .into_values()
        .filter(|(_, ready, endpoints)| endpoints.len() >= *ready);
    lost.map(|(service, _, endpoints)| (service, endpoints)).collect()
}

/// Warns of the Services whose ready endpoints are all DaemonSet pods or static pods on one node. `pods` are that node's, and
/// `leaving` those that its drain evicts.
pub(crate) fn lost_with_node<'a>(
    cluster: &IndexedCluster<'_>,
    pods: &[&'a ParsedPod],
    leaving: &[&Pod],
) -> Vec<(&'a Pod, Finding)> {
    let leaving: HashSet<_> = leaving.iter().copied().map(std::ptr::from_ref).collect();
    let staying = pods.iter().map(|found| &found.pod).filter(|pod| {
        (pods::is_daemon_set_pod(&pod.metadata) || pods::is_static(&pod.metadata))
            && !leaving.contains(&std::ptr::from_ref(*pod))
    });
    let mut warnings = Vec::new();
    for (service, endpoints) in last_endpoints(cluster, staying.map(|pod| (pod, pod))) {
        let cause = format!(
            "the Service {} has no other ready endpoint, so it is down while the node reboots or is replaced",
            truncated(&service.name)
        );
        let finding = Warns.finding(
            Check::LastEndpoint,
            format!("The pod stays on its node, but {cause}."),
        );
        let finding = finding
            .because(cause)
            .with_remedy("Run such a pod on a second node.");
        for pod in endpoints
            .into_iter()
            .filter(|pod| counts(cluster, service, pod, None))
        {
            warnings.push((pod, finding.clone()));
        }
    }
    warnings
}

/// Adds a finding for each Service that goes down. If the pod's workload goes down anyway, its finding in `workloads` names the
/// Service instead, so that accepting that finding accepts the outage.
pub(crate) fn add_findings<'a>(
    cluster: &IndexedCluster<'_>,
    evictions: &[SimulatedEviction<'a>],
    workloads: &mut Vec<(&'a Pod, Finding)>,
) {
    let servers = evictions.iter().filter(|one| one.work == WorkOutcome::None);
    let mut reported = HashSet::new();
    let is_down = |finding: &Finding| finding.check.is_outage() || finding.check == Check::EvictionWebhook;
    let outages = workloads
        .iter()
        .enumerate()
        .filter(|(_, (_, finding))| is_down(finding));
    let outages: HashMap<_, _> = outages
        .map(|(index, (pod, _))| (std::ptr::from_ref(*pod), index))
        .collect();
    for (service, mut endpoints) in last_endpoints(cluster, servers.map(|one| (one.pod, one))) {
        if keeps_an_endpoint(cluster, service, &endpoints) {
            continue;
        }
        let name = truncated(&service.name);
        endpoints.retain(|one| {
            counts(cluster, service, one.pod, one.budget)
                && reported.insert((&service.name, std::ptr::from_ref(one.pod)))
        });
        for one in endpoints {
            match outages
                .get(&std::ptr::from_ref(one.pod))
                .and_then(|index| workloads.get_mut(*index))
            {
                Some((_, outage)) => {
                    outage.message = format!(
                        "{} The Service {name} then has no ready endpoint.",
                        outage.message
                    );
                }
                None => workloads.extend(finding(cluster, &name, one).map(|finding| (one.pod, finding))),
            }
        }
    }
}

/// Whether the Service has a ready endpoint throughout, although the drain wants to evict all of them.
fn keeps_an_endpoint(
    cluster: &IndexedCluster<'_>,
    service: &CountedService,
    endpoints: &[&SimulatedEviction<'_>],
) -> bool {
    let count = endpoints.len();
    let waits_for_others = |one: &&SimulatedEviction<'_>| {
        one.budget.is_some_and(|budget| allowed(budget) < count)
            || one.group_limit().is_some_and(|(limit, _)| limit < count)
            || one
                .surge_outcome
                .awaits_replacement(cluster.facts.workloads.of(one.pod))
    };
    let stays = |one: &&SimulatedEviction<'_>| {
        let is_alone = serving_workload(one.pod).is_none_or(|key| cluster.ready.get(&key) == Some(&1));
        let names_pod = service.selector.iter().any(|(key, value)| {
            IDENTITY_LABELS.contains(&key.as_str()) || value == pod_fields::name(one.pod)
        });
        // A hook's call or Job is taken to hand a role over, as it is taken to save a task's work. So is an operator that
        // keeps the pod until then.
        let hands_over = (one.is_prepared && !is_alone && !names_pod) || one.is_up_to_operator;
        hands_over || (one.surge_outcome.is_surged() && selects_replacement(cluster, service, one.pod, count))
    };
    endpoints.iter().any(stays) || (count > 1 && endpoints.iter().all(waits_for_others))
}

/// False if the Service selects a label that the pod got after its creation, such as that of a leader. Also false if some ready
/// replicas are not among the `endpoints` of the port, so that the pod's template may lack that port too.
fn selects_replacement(
    cluster: &IndexedCluster<'_>,
    service: &CountedService,
    pod: &Pod,
    endpoints: usize,
) -> bool {
    let replicas = serving_workload(pod).and_then(|key| cluster.ready.get(&key));
    let template = cluster
        .facts
        .workloads
        .of(pod)
        .and_then(|one| one.template_labels.as_ref());
    template.is_none_or(|labels| {
        replicas.is_none_or(|replicas| *replicas <= endpoints)
            && service.selector.iter().all(|(key, value)| {
                labels.get(key) == Some(value) || ReplicaSetOwner::hash_labels().any(|hash| hash == key)
            })
    })
}

/// Whether the pod shares its PDB with other members of an operator's application.
fn is_member(cluster: &IndexedCluster<'_>, pod: &Pod, budget: Option<&PodDisruptionBudget>) -> bool {
    budget.is_some_and(|budget| cluster.applications.ready(pod, budget) > 1)
}

fn selecting<'c>(cluster: &'c IndexedCluster<'_>, pod: LabeledPod<'_>) -> Vec<&'c CountedService> {
    let services = cluster.counted_services(pod).into_iter();
    services.map(|(service, _)| service).collect()
}

/// A few of the pod's replicas, for which [`counted_for`] gives the same result as for all. For each label that names the pod, that
/// depends only on whether a sibling has the same value, and on the sibling with the fewest Services of its own. One of each pair
/// may be the pod itself.
fn deciding_replicas<'c>(cluster: &'c IndexedCluster<'_>, pod: &'c Pod) -> Vec<&'c PodSummary> {
    let (running, namespace) = (&cluster.capacity.pods.index, pod_fields::namespace(pod));
    let (replicas, mut known) = (running.replicas(pod), cluster.deciding_siblings.borrow_mut());
    let mut positions = Vec::new();
    for (key, value) in naming_labels(labeled_pod(pod)) {
        let workload = pod_fields::workload(pod).unwrap_or_default();
        let fewest = known
            .entry([namespace.to_owned(), workload, key.clone()])
            .or_insert_with(|| {
                let mut all = replicas.to_vec();
                all.sort_by_cached_key(|one| {
                    Some(own_services(labeled(running.at(*one)?), key, |pod| {
                        selecting(cluster, pod)
                    }))
                });
                all.into_iter().take(2).collect()
            });
        positions.extend(fewest.iter().copied());
        let alike = running.with_label((key, value), namespace);
        let (shorter, longer) = if alike.len() < replicas.len() {
            (alike, replicas)
        } else {
            (replicas, alike)
        };
        positions.extend(
            shorter
                .iter()
                .filter(|one| longer.binary_search(one).is_ok())
                .take(2),
        );
    }
    positions.into_iter().filter_map(|one| running.at(one)).collect()
}

/// Applies [`counted_for`]. If an operator gives each member a workload of its own, the other members are the siblings.
fn counts(
    cluster: &IndexedCluster<'_>,
    service: &CountedService,
    whole: &Pod,
    budget: Option<&PodDisruptionBudget>,
) -> bool {
    let (pod, running) = (labeled_pod(whole), &cluster.capacity.pods.index);
    let mut siblings = deciding_replicas(cluster, whole);
    if let Some(budget) =
        budget.filter(|_| running.replicas(whole).len() < 2 && is_member(cluster, whole, budget))
        && let Some(selector) = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref())
    {
        siblings = running.selected_by(selector, Some(pod.namespace)).collect();
        siblings.retain(|other| {
            cluster
                .budgets
                .of_metadata(&other.metadata)
                .iter()
                .any(|its| std::ptr::eq(*its, budget))
        });
    }
    let siblings = siblings
        .iter()
        .map(|other| labeled(other))
        .filter(|other| other.name != pod.name);
    counted_for(pod, siblings, |pod| selecting(cluster, pod)).contains(&service)
}

/// Whether nothing that the simulation cannot follow may save the Service of an evicted pod.
pub(crate) fn is_certain(cluster: &IndexedCluster<'_>, one: &SimulatedEviction<'_>) -> bool {
    !(one.surge_outcome.is_surged() || one.is_prepared || one.is_assumed)
        && cluster.webhooks.deciding(one.pod).is_none()
}

/// `None` if a PDB keeps the pod, or if the pod has no controller and is reported as lost for that.
fn finding(cluster: &IndexedCluster<'_>, service: &str, one: &SimulatedEviction<'_>) -> Option<Finding> {
    if one.is_blocked_by_budget
        || (pods::workload(&one.pod.metadata).is_none() && !is_member(cluster, one.pod, one.budget))
    {
        return None;
    }
    let remedy = if pods::is_daemon_set_pod(&one.pod.metadata) {
        "Run the DaemonSet on a second node, or pass --daemonset-pods=ignore."
    } else {
        "Let the Service select a second pod, or hand the pod's role over first, with an EvictionHook."
    };
    let will = if is_certain(cluster, one) { "will" } else { "may" };
    let message = format!("The Service {service} {will} be down: the drain evicts its last ready endpoint.");
    let finding = Warns.finding(Check::LastEndpoint, message).with_remedy(remedy);
    Some(finding.because(format!("the Service {service} loses its last ready endpoint")))
}
