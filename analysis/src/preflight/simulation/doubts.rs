//! What can keep a replacement from starting, and is not evaluated. Such a thing is a *doubt*.
//!
//! A drain with doubts is simulated twice: once as if the doubtful replacements start, and once as if they do not. Harm that only
//! the second simulation finds is possible. So a doubt changes no verdict that holds without the replacement.

use std::collections::BTreeMap;

use drydock_drain::placement::claims;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodSpec};

use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::doubt::Doubt;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::Warns;
use crate::preflight::input::facts::UnreadKind;
use crate::preflight::input::pod_security::{self, Admission};
use crate::preflight::input::serving::key;
use crate::trim::ZONE_LABELS;

impl Doubt {
    /// Turns a finding into one that holds only if the replacement does not start.
    pub(crate) fn weaken(self, finding: &Finding) -> Finding {
        let check = match self {
            Self::SchedulingGate => Check::SchedulingGate,
            _ => Check::ReplacementUnknown,
        };
        let message = format!(
            "A replacement may be unable to start, since {self}. Then this happens: {}",
            finding.message
        );
        let remedy = match self {
            Self::Room | Self::Quotas | Self::Namespace | Self::Volume => {
                "Repeat the command with access to what was not checked."
            }
            Self::NodePool | Self::Device => {
                "Add a node first. If your upgrade adds one, run check with --spare-nodes 1."
            }
            Self::LargerDefaults | Self::SurgesTogether => "Raise the namespace's quota for the drain.",
            Self::StuckMember => "Repair the StatefulSet's pods, or roll back its update, before you drain.",
            _ => "Make sure that a new pod of the workload can start on another node.",
        };
        let weakened = Warns.finding(check, message).with_remedy(remedy);
        Finding {
            doubt: Some(self),
            ..weakened.because(format!("a replacement may be unable to start, since {self}"))
        }
    }
}

/// The doubts of one simulated drain, by the namespace and name of the workload.
#[derive(Debug, Default)]
pub(crate) struct Doubts(BTreeMap<(String, String), Doubt>);

impl Doubts {
    pub(crate) fn add(&mut self, pod: &Pod, doubt: Doubt) {
        self.0.entry(key(pod)).or_insert(doubt);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The doubt that harms this pod: that of its workload, or else one of a workload with which it may share a PDB or a hook.
    pub(crate) fn behind(&self, pod: &Pod) -> Option<Doubt> {
        let own = key(pod);
        let of_namespace = || {
            self.0
                .range((own.0.clone(), String::new())..)
                .next()
                .map(|(_, doubt)| doubt)
        };
        self.0
            .get(&own)
            .or_else(of_namespace)
            .or_else(|| self.0.values().next())
            .copied()
    }
}

fn first<const N: usize>(doubts: [(bool, Doubt); N]) -> Option<Doubt> {
    doubts
        .into_iter()
        .find_map(|(applies, doubt)| applies.then_some(doubt))
}

/// A doubt that no node resolves. If it comes true, the pod is not replaced even once its node is back.
pub(crate) fn on_any_node(cluster: &IndexedCluster<'_>, pod: &Pod) -> Option<Doubt> {
    let (facts, spec) = (cluster.facts, pod.spec.as_ref()?);
    let (namespace, workload) = (facts.namespace(pod), facts.workloads.of(pod));
    let hides_level = namespace.is_none() && facts.unread.contains(&UnreadKind::Namespaces);
    let security = namespace.map(|namespace| pod_security::admission(pod, namespace));
    let is_deleted = |(namespace, name): (String, String)| {
        cluster
            .deleted_claims
            .contains(&(namespace.as_str(), name.as_str()))
    };
    let has_own_size = spec
        .resources
        .iter()
        .any(|all| all.requests.is_some() || all.limits.is_some());
    first([
        (facts.unread.contains(&UnreadKind::Quotas), Doubt::Quotas),
        (
            hides_level && !pod_security::passes_every_level(pod),
            Doubt::Namespace,
        ),
        (
            security == Some(Admission::DependsOnVersion),
            Doubt::PodSecurityVersion,
        ),
        (claims(pod).any(is_deleted), Doubt::DeletedClaim),
        (
            workload.is_some_and(|one| one.has_newer_template(pod)),
            Doubt::NewerTemplate,
        ),
        (
            cluster.stateful_sets.may_not_return(pod, workload),
            Doubt::StuckMember,
        ),
        (
            has_own_size && cluster.limits.apply_to(pod),
            Doubt::PodLevelResources,
        ),
        (cluster.limits.may_outgrow_quota(pod), Doubt::LargerDefaults),
        (
            workload.is_some_and(|one| one.has_scheduling_gates),
            Doubt::SchedulingGate,
        ),
    ])
}

/// A doubt about running the pod on `node`, which passes the filters that are evaluated. `None` stands for a new copy of the
/// pod's own node, which has room for whatever that node runs.
pub(crate) fn on_node(cluster: &IndexedCluster<'_>, pod: &Pod, node: Option<&Node>) -> Option<Doubt> {
    let (facts, spec) = (cluster.facts, pod.spec.as_ref()?);
    let bound: Vec<_> = claims(pod)
        .map(|claim| cluster.capacity.volumes.get(&claim))
        .collect();
    let volumes = || spec.volumes.iter().flatten();
    let mut devices = spec.resource_claims.iter().flatten();
    let anywhere = first([
        (
            facts.unread.contains(&UnreadKind::Volumes) && bound.contains(&None),
            Doubt::Volume,
        ),
        // A claim that pods share stays allocated where it is.
        (
            devices.any(|claim| node.is_some() || claim.resource_claim_name.is_some()),
            Doubt::Device,
        ),
        (spec.scheduling_group.is_some(), Doubt::Gang),
        (
            volumes().any(|one| one.ephemeral.is_some()),
            Doubt::EphemeralVolume,
        ),
    ]);
    let Some(node) = node else { return anywhere };
    let has_unknown_pods = facts.unread.contains(&UnreadKind::OtherPods)
        || node
            .metadata
            .name
            .iter()
            .any(|name| cluster.nodes_with_unknown_pods.contains(name.as_str()));
    let has_inline_disk = volumes().any(|one| {
        one.aws_elastic_block_store.is_some()
            || one.azure_disk.is_some()
            || one.cinder.is_some()
            || one.gce_persistent_disk.is_some()
            || one.iscsi.is_some()
            || one.portworx_volume.is_some()
            || one.rbd.is_some()
            || one.vsphere_volume.is_some()
    });
    anywhere.or(first([
        (has_unknown_pods, Doubt::Room),
        (needs_declared_feature(spec), Doubt::NodeFeature),
        (
            bound
                .iter()
                .flatten()
                .any(|volume| is_in_other_zone(volume, node)),
            Doubt::VolumeZone,
        ),
        (
            has_inline_disk || bound.iter().flatten().any(|volume| counts_toward_limit(volume)),
            Doubt::Attachment,
        ),
    ]))
}

/// Whether a spare node that fits resolves a doubt about the existing nodes, as about a free device.
pub(crate) fn prefers_spare(cluster: &IndexedCluster<'_>, pod: &Pod) -> bool {
    on_node(cluster, pod, cluster.capacity.node_of(pod)).is_some() && on_node(cluster, pod, None).is_none()
}

/// See `InferForScheduling` in <https://github.com/kubernetes/component-helpers/tree/v0.37.2/nodedeclaredfeatures/features>.
fn needs_declared_feature(spec: &PodSpec) -> bool {
    let mut containers = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    (spec.host_network == Some(true) && spec.host_users == Some(false))
        || containers.any(|container| {
            let mut rules = container.restart_policy_rules.iter().flatten();
            let mut mounts = container.volume_mounts.iter().flatten();
            rules.any(|rule| rule.action == "RestartAllContainers")
                || mounts.any(|mount| mount.bind_mount_options.iter().any(|all| !all.is_empty()))
        })
}

/// Whether a CSI driver serves the volume. Its `CSINode` may limit how many volumes a node has.
fn counts_toward_limit(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| {
        spec.csi.is_some()
            || spec.aws_elastic_block_store.is_some()
            || spec.azure_disk.is_some()
            || spec.cinder.is_some()
            || spec.gce_persistent_disk.is_some()
            || spec.portworx_volume.is_some()
            || spec.vsphere_volume.is_some()
    })
}

/// See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/plugins/volumezone/volume_zone.go>.
fn is_in_other_zone(volume: &PersistentVolume, node: &Node) -> bool {
    let of_node = |key: &str| node.metadata.labels.as_ref()?.get(key);
    let differs = |key: &str, newer: &str| {
        let wanted = volume.metadata.labels.as_ref().and_then(|all| all.get(key));
        let found = of_node(key).or_else(|| of_node(newer));
        wanted.is_some_and(|zones| found.is_none_or(|found| zones.split("__").all(|zone| zone != found)))
    };
    ZONE_LABELS
        .as_flattened()
        .iter()
        .any(|key| of_node(key).is_some())
        && ZONE_LABELS
            .iter()
            .any(|[older, newer]| differs(older, newer) || differs(newer, newer))
}
