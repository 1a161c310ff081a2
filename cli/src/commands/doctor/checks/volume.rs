//! Finds a pod that cannot start because no node can reach its volume, as after the loss of a machine with a local
//! volume. A claim is a `PersistentVolumeClaim`.

use drydock_analysis::installation::components;
use drydock_client::nodemaintenance::NodeSelector;
use drydock_drain::placement::is_node_ready;
use drydock_drain::pods::pod_fields;
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;

use super::{ETCD, Facts, Fix};
use crate::connection::api::typed;
use crate::output::abridged;
use crate::terminal::quoted;

const STEPS: &str = "docs/operations/backup-restore.md#if-no-node-fits-the-volume";
/// The names of the server's volumes in its pod.
const DATA: &str = "data";
const BACKUPS: &str = "backups";

/// Why no node can reach a volume.
#[derive(PartialEq, Eq)]
enum Obstacle {
    /// The nodes that fit the volume are not ready. Holds the first of them.
    UnreadyNode(String),
    /// No Node is in the zone, region or other place of a network volume. Holds the volume's node affinity, in words.
    EmptyZone(String),
    /// No Node fits a local volume. Holds the volume's node affinity, in words.
    MissingNode(String),
    /// The `PersistentVolume` is gone.
    Deleted,
}

struct Unreachable<'a> {
    /// The volume's name in the pod.
    role: &'a str,
    claim: &'a str,
    obstacle: Obstacle,
}

/// The cause and the fix, if the pod has a volume that no node can reach. `None` in case of doubt, since the fix may discard data.
pub(super) fn out_of_reach(facts: &Facts, pod: &Pod) -> Option<(String, Fix)> {
    let nodes = facts.nodes.as_ref().ok()?;
    // A pod on an existing node has its volume, even if that node's labels have changed since.
    if nodes.iter().any(|node| node.name_any() == pod_fields::node(pod)) {
        return None;
    }
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let all: Vec<_> = volumes
        .filter_map(|volume| {
            let claim = &volume.persistent_volume_claim.as_ref()?.claim_name;
            let obstacle = obstacle(facts, nodes, claim)?;
            Some(Unreachable {
                role: &volume.name,
                claim,
                obstacle,
            })
        })
        .collect();
    let causes: Vec<_> = all.iter().map(Unreachable::describe).collect();
    let message = format!("{} cannot start. {}", pod_fields::name(pod), causes.join(" "));
    (!all.is_empty()).then(|| (message, fix(facts, pod, &all)))
}

fn obstacle(facts: &Facts, nodes: &[Node], claim: &str) -> Option<Obstacle> {
    let claim = facts
        .claims
        .iter()
        .flatten()
        .find(|one| one.name_any() == claim)?;
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost") {
        return Some(Obstacle::Deleted);
    }
    let name = claim.spec.as_ref()?.volume_name.as_deref()?;
    let volume = facts
        .volumes
        .iter()
        .flatten()
        .find(|one| one.name_any() == name)?;
    let required = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    let matcher = NodeMatcher::try_from(&typed::<NodeSelector>(required).ok()?).ok()?;
    let fits =
        |node: &&Node| matcher.matches(&node.name_any(), |key| node.labels().get(key).map(String::as_str));
    if let Some(node) = nodes.iter().find(fits) {
        let is_reachable = nodes.iter().filter(fits).any(is_node_ready);
        return (!is_reachable).then(|| Obstacle::UnreadyNode(node.name_any()));
    }
    let terms = required.node_selector_terms.iter();
    let mut rules = terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields).flatten());
    let words = rules.clone().map(|rule| {
        let values = rule.values.as_deref().unwrap_or_default();
        format!("{} {} [{}]", rule.key, rule.operator, values.join(", "))
    });
    let words = abridged(&words.collect::<Vec<_>>());
    Some(if rules.any(|rule| names_machine(&rule.key)) {
        Obstacle::MissingNode(words)
    } else {
        Obstacle::EmptyZone(words)
    })
}

/// Whether a key of a volume's node affinity stands for one machine. Storage drivers choose their own keys, so any other key may
/// stand for a place in which a new node would reach the data.
fn names_machine(key: &str) -> bool {
    let key = key.to_lowercase().replace(['-', '_'], "");
    let ends = ["hostname", "host", "node", "nodename", "nodeid", "metadata.name"];
    ends.iter().any(|end| key.ends_with(end))
}

impl Unreachable<'_> {
    fn describe(&self) -> String {
        let volume = format!("the volume of its claim {}", self.claim);
        match &self.obstacle {
            Obstacle::UnreadyNode(node) => {
                format!("No ready node fits {volume}: the node {node} is not ready.")
            }
            Obstacle::EmptyZone(affinity) | Obstacle::MissingNode(affinity) => {
                format!("No Node fits {volume}, which requires {affinity}.")
            }
            Obstacle::Deleted => {
                format!("Kubernetes has lost {volume}: the PersistentVolume no longer exists.")
            }
        }
    }
}

/// Offers the deletion of claims only if nothing else can be done for any of the volumes.
fn fix(facts: &Facts, pod: &Pod, all: &[Unreachable<'_>]) -> Fix {
    let mut first = "First create the PersistentVolume again, if its disk still exists.";
    for one in all {
        match &one.obstacle {
            Obstacle::UnreadyNode(node) => {
                return Fix::new(
                    &format!(
                        "If the machine is gone for good, see {STEPS}. Otherwise start the node, or repair its kubelet:"
                    ),
                    format!("kubectl describe node {}", quoted(node)),
                );
            }
            Obstacle::EmptyZone(affinity) => {
                return Fix::advice(&format!(
                    "Add a node with {affinity}, which loses nothing. If you cannot, see {STEPS}."
                ));
            }
            Obstacle::MissingNode(_) => {
                first = "First bring that machine back, under its old node name, which loses nothing. Another \
                    machine does not have the data.";
            }
            Obstacle::Deleted => {}
        }
    }
    // Print no command for etcd: members with empty volumes could form a new, empty cluster.
    if components::component(pod) == Some(ETCD) {
        return Fix::advice(&format!(
            "{first} If the data is gone for good, see docs/operations/backup-restore.md#an-etcd-member."
        ));
    }
    let claims: Vec<_> = all
        .iter()
        .map(|one| format!("pvc/{}", quoted(one.claim)))
        .collect();
    facts.kubectl(
        &format!(
            "{first} Only if the data is gone for good, delete the claim and the pod. {} See {STEPS}:",
            consequences(pod, all)
        ),
        &format!(
            "delete {} pod/{}",
            claims.join(" "),
            quoted(pod_fields::name(pod))
        ),
    )
}

/// What the deletion of these claims discards, and what to do afterwards.
fn consequences(pod: &Pod, all: &[Unreachable<'_>]) -> String {
    let is_lost = |role| all.iter().any(|one| one.role == role);
    let mut sentences = Vec::new();
    for Unreachable { role, claim, .. } in all {
        sentences.push(match *role {
            DATA => "That discards all of Drydock's objects: hooks, interceptors, maintenances, rollouts and \
                eviction requests."
                .to_owned(),
            BACKUPS => format!(
                "That discards the scheduled backups. Then create the claim {claim} again (Helm: upgrade with the same values)."
            ),
            _ => format!("That discards the files in {claim}. Then create that claim again."),
        });
    }
    if is_lost(DATA) {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let next = if volumes.any(|volume| volume.name == BACKUPS) && !is_lost(BACKUPS) {
            "Then restore a backup (Helm: restore.id)."
        } else {
            "There is no scheduled backup to restore, so apply your hooks and interceptors again afterwards."
        };
        sentences.push(next.to_owned());
    }
    sentences.join(" ")
}
