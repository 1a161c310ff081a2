//! Checks that a dump (saved kubectl output) has the pods and nodes that its other objects refer to.
//!
//! kubectl lists the kinds one after another while the cluster changes, so even a full dump may lack a few objects. If most are
//! missing, the dump was probably made with a filter, or without `-A`.

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::{PackedPod, SelectorIndex};
use drydock_drain::budgets;
use drydock_drain::text::names::truncated;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::Deserialize;

use super::api::Objects;
use super::duplicates::is_manifest;
use crate::views::unread::UnreadResource;

const OWNERS: [&str; 3] = ["deployments", "statefulsets", "rollouts"];
/// If the dump has no pod of a namespace, that namespace's workloads or PDBs may still report up to this many ready pods. Those
/// pods may have started after kubectl listed the pods.
const MAX_NEWLY_READY_PODS: u64 = 2;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Counting {
    status: Counts,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Counts {
    replicas: u32,
    ready_replicas: u32,
    current_healthy: u32,
}

/// How many pods one namespace should have according to its workloads and PDBs, and how many the dump has.
#[derive(Default)]
struct NamespacePodCounts {
    of_owners: u64,
    ready: u64,
    /// The sum of the PDBs' `currentHealthy`. `expectedPods` is not used, since it can include pods that could not be created.
    of_budgets: u64,
    present: u64,
}

/// The resources that the dump lacks for a check of `namespace` (or of all namespaces), each with the evidence.
pub(super) fn missing_subjects(
    objects: &Objects,
    pods: &[PackedPod],
    namespace: Option<&str>,
) -> Vec<(UnreadResource, String)> {
    // Accept a dump without nodes if it has PDBs and one namespace is checked, because an application's owner may not read nodes.
    // The check then gives the findings that need no nodes, as it would on a live cluster.
    let may_lack_nodes = namespace.is_some() && objects.contains_key("poddisruptionbudgets");
    let nodes = missing_nodes(objects, pods).filter(|_| !may_lack_nodes || objects.contains_key("nodes"));
    let pods = missing_pods(objects, pods, namespace)
        .or_else(|| missing_blockers(objects, pods, namespace))
        .or_else(|| missing_namespaces(objects, namespace));
    [
        (UnreadResource::Nodes, nodes),
        (UnreadResource::Pods, pods),
        (UnreadResource::Budgets, missing_statuses(objects)),
    ]
    .into_iter()
    .filter_map(|(subject, why)| Some((subject, why?)))
    .collect()
}

/// Detects a dump that was made without `-A`, and so has the objects of at most one namespace.
///
/// Pod counts cannot show that, since the other namespaces' workloads are missing along with their pods. The evidence is instead
/// that, in a real cluster, `kube-system` is not empty and `default` has a Service.
fn missing_namespaces(objects: &Objects, namespace: Option<&str>) -> Option<String> {
    const SYSTEM: &str = "kube-system";
    let keys = objects.values().flat_map(BTreeMap::keys);
    let mut seen: BTreeSet<&str> = keys.map(|(namespace, _)| namespace.as_str()).collect();
    seen.remove("");
    let has_system = match objects.get("namespaces") {
        Some(all) => all.keys().any(|(_, name)| name == SYSTEM),
        // The dump has no Namespace objects. Assume that `kube-system` exists if a node has a kubelet version, which shows that
        // the cluster is real.
        None => objects
            .get("nodes")?
            .values()
            .any(|json| json.text().contains("kubeletVersion")),
    };
    let needs_others = namespace.is_none_or(|own| !seen.contains(own));
    let absent = if seen.contains(SYSTEM) {
        objects.contains_key("services").then_some("default")?
    } else {
        SYSTEM
    };
    (has_system && needs_others && seen.len() <= 1)
        .then(|| format!("the dump has at most one namespace's objects, and none of {absent}"))
}

/// The nodes that pods run on but the dump lacks, and the number of all nodes that pods run on. `None` if the dump has no nodes.
fn unknown_nodes<'a>(objects: &Objects, pods: &'a [PackedPod]) -> Option<(BTreeSet<&'a str>, usize)> {
    let nodes = objects.get("nodes")?;
    let mut named: BTreeSet<_> = pods.iter().map(|pod| &*pod.summary.node).collect();
    named.remove("");
    let all = named.len();
    for (_, name) in nodes.keys() {
        named.remove(name.as_str());
    }
    Some((named, all))
}

fn missing_nodes(objects: &Objects, pods: &[PackedPod]) -> Option<String> {
    let Some((unknown, all)) = unknown_nodes(objects, pods) else {
        return Some("not in the dump".to_owned());
    };
    let missing = unknown.len();
    (missing * 2 > all).then(|| format!("the dump lacks {missing} of the {all} nodes on which its pods run"))
}

/// A warning if the dump lacks some, but at most half, of its pods' nodes. This is no error, since a node may have been deleted
/// while the dump was made. But a missing node can change the result of `check`.
pub(super) fn few_missing_nodes(objects: &Objects, pods: &[PackedPod]) -> Option<String> {
    let (unknown, all) = unknown_nodes(objects, pods)?;
    let (first, missing) = (truncated(unknown.first()?), unknown.len());
    (missing * 2 <= all).then(|| {
        format!("the dump lacks {missing} of the {all} nodes on which its pods run, such as {first}. check does not count the free resources of the missing nodes.")
    })
}

fn missing_pods(objects: &Objects, pods: &[PackedPod], namespace: Option<&str>) -> Option<String> {
    let counts = |resource: &str| {
        let all = objects.get(resource).into_iter().flatten();
        all.filter_map(|((namespace, _), json)| {
            Some((
                namespace.as_str(),
                serde_json::from_str::<Counting>(&json.text()).ok()?.status,
            ))
        })
    };
    let mut namespaces: BTreeMap<&str, NamespacePodCounts> = BTreeMap::new();
    for (name, status) in OWNERS.into_iter().flat_map(counts) {
        let own = namespaces.entry(name).or_default();
        own.of_owners += u64::from(status.replicas);
        own.ready += u64::from(status.ready_replicas);
    }
    for (name, status) in counts("poddisruptionbudgets") {
        namespaces.entry(name).or_default().of_budgets += u64::from(status.current_healthy);
    }
    for pod in pods.iter().filter(|pod| !pod.summary.is_terminal) {
        namespaces.entry(pod.summary.namespace()).or_default().present += 1;
    }
    namespaces.retain(|name, _| namespace.is_none_or(|own| own == *name));
    let (mut all, mut missing) = (0, 0);
    for own in namespaces.values() {
        let counted = own.of_owners.max(own.of_budgets);
        all += counted;
        missing += counted.saturating_sub(own.present);
    }
    if missing * 2 > all {
        return Some(format!(
            "the dump lacks {missing} of the {all} pods that its workloads and PDBs count"
        ));
    }
    let (name, _) = namespaces
        .iter()
        .find(|(_, own)| own.present == 0 && own.ready.max(own.of_budgets) > MAX_NEWLY_READY_PODS)?;
    Some(format!(
        "the dump lacks all pods of the namespace {}",
        truncated(name)
    ))
}

/// Detects a PDB whose status counts pods and allows no disruption, while the dump has none of its pods. Even one such pod can
/// block a drain, so `check` could give a wrong result without them.
fn missing_blockers(objects: &Objects, pods: &[PackedPod], namespace: Option<&str>) -> Option<String> {
    let all = objects.get("poddisruptionbudgets")?.iter();
    let closed = all.filter_map(|((within, name), json)| {
        let budget: PodDisruptionBudget = serde_json::from_str(&json.text()).ok()?;
        let (status, selector) = (budget.status.as_ref()?, budgets::selector_of(&budget)?);
        let allows_no_disruption = status.expected_pods.max(status.current_healthy) > Some(0)
            && status.disruptions_allowed <= Some(0);
        let written = budget.spec?.selector;
        (allows_no_disruption && namespace.is_none_or(|own| own == within))
            .then_some((within, name, selector, written))
    });
    let closed: Vec<_> = closed.collect();
    let required = closed
        .iter()
        .map(|(within, .., written)| (within.as_str(), written.as_ref()));
    let index = SelectorIndex::of_selectors(required);
    let mut missed: BTreeMap<_, _> = closed.iter().enumerate().collect();
    for pod in pods.iter().map(|pod| &pod.summary) {
        for position in index.candidates(&pod.metadata) {
            if let Some((_, _, selector, _)) = missed.get(&position)
                && selector.matches(|key| pod.labels().get(key).map(String::as_str))
            {
                missed.remove(&position);
            }
        }
    }
    let (within, name, ..) = missed.into_values().next()?;
    Some(format!(
        "the dump lacks the pods of the PDB {}/{}",
        truncated(within),
        truncated(name)
    ))
}

/// Detects a dump whose PDBs are all manifests without a status. Only the status says whether a PDB blocks a drain.
fn missing_statuses(objects: &Objects) -> Option<String> {
    let mut found = objects.get("poddisruptionbudgets")?.values();
    found
        .all(|json| is_manifest(&json.text()))
        .then(|| "the dump has only their manifests, without a status".to_owned())
}
