//! The scheduling constraints of a pod template. `topology.rs` evaluates them against the pods that are running.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Affinity, Node, NodeAffinity, Pod, PodAffinityTerm, PodSpec, Toleration, TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::placement::anti_affinity::AntiAffinity;
use crate::placement::node_criteria::NodeCriteria;
use crate::placement::{Placement, Volumes, is_node_ready};
use crate::pods::pod_fields::host_ports;
use crate::text::names::truncated;

pub(super) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// The advice for a replacement that fits only with [`Constraints::honoring_taints`].
pub const HONOR_TAINTS: &str = "Set nodeTaintsPolicy: Honor in the topology spread constraints of the pod template. That restarts the pods.";

/// The scheduling rules of a pod template that Drydock evaluates: the node selector, node affinity, tolerations, topology
/// spreads, required pod anti-affinity, and host ports.
///
/// A `ScheduleAnyway` topology spread by hostname is left out, because it does not affect whether a pod is better evicted before
/// its replacement starts.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Constraints {
    selector: Option<BTreeMap<String, String>>,
    affinity: Option<NodeAffinity>,
    tolerations: Vec<Toleration>,
    pub(super) spreads: Vec<TopologySpreadConstraint>,
    pub(super) soft_spreads: Vec<TopologySpreadConstraint>,
    anti_affinity: Vec<PodAffinityTerm>,
    pub(super) has_host_port: bool,
}

impl Constraints {
    /// The rules of a template, or of a pod that was created from it.
    pub fn of(template: &PodSpec) -> Self {
        let affinity = template.affinity.clone().unwrap_or_default();
        let spreads = template.topology_spread_constraints.iter().flatten();
        Self {
            selector: template.node_selector.clone(),
            affinity: affinity.node_affinity,
            tolerations: template.tolerations.clone().unwrap_or_default(),
            spreads: spreads
                .filter(|spread| spread.when_unsatisfiable == "DoNotSchedule")
                .cloned()
                .collect(),
            soft_spreads: soft_spreads(template),
            anti_affinity: affinity
                .pod_anti_affinity
                .and_then(|rules| rules.required_during_scheduling_ignored_during_execution)
                .unwrap_or_default(),
            has_host_port: host_ports(template).next().is_some(),
        }
    }

    /// Whether there is a topology spread constraint with `DoNotSchedule`.
    pub const fn has_spread(&self) -> bool {
        !self.spreads.is_empty()
    }

    /// The same rules, if every `DoNotSchedule` spread left out the nodes whose taints the pod does not tolerate, such as a
    /// cordoned one. Also returns a clause about the spreads that count those nodes now. `None` if there are none.
    pub fn honoring_taints(&self) -> Option<(Self, String)> {
        let (mut honoring, mut keys) = (self.has_spread().then(|| self.clone())?, Vec::new());
        for spread in &mut honoring.spreads {
            if spread.node_taints_policy.replace("Honor".to_owned()).as_deref() != Some("Honor") {
                keys.push(truncated(&spread.topology_key).into_owned());
            }
        }
        let clause = format!(
            "the topology spread constraint on {} counts cordoned and tainted nodes, since it lacks nodeTaintsPolicy: Honor",
            keys.join(" and ")
        );
        (!keys.is_empty()).then_some((honoring, clause))
    }

    /// The label selectors of the topology spread constraints and of the required anti-affinity.
    pub fn selectors(&self) -> impl Iterator<Item = &LabelSelector> {
        let of_terms = self
            .anti_affinity
            .iter()
            .filter_map(|term| term.label_selector.as_ref());
        of_terms.chain(self.spread_selectors())
    }

    /// The topology spread constraints whose selectors [`Self::spread_selectors`] returns.
    pub fn all_spreads(&self) -> impl Iterator<Item = &TopologySpreadConstraint> {
        self.spreads.iter().chain(&self.soft_spreads)
    }

    /// The label selectors of the topology spread constraints: those with `DoNotSchedule`, and those with `ScheduleAnyway` that
    /// do not spread by hostname.
    pub fn spread_selectors(&self) -> impl Iterator<Item = &LabelSelector> {
        self.all_spreads().filter_map(|one| one.label_selector.as_ref())
    }

    /// The terms of the required pod anti-affinity.
    pub fn anti_affinity_terms(&self) -> &[PodAffinityTerm] {
        &self.anti_affinity
    }

    /// The node labels and node names that the rules depend on.
    pub fn node_criteria(&self) -> NodeCriteria<'_> {
        let mut criteria = NodeCriteria::new(self.selector.as_ref(), self.affinity.as_ref());
        for spread in self.spreads.iter().chain(&self.soft_spreads) {
            criteria.add_topology_key(&spread.topology_key);
            let domains = usize::try_from(spread.min_domains.unwrap_or(1)).unwrap_or(1);
            criteria.min_domains = criteria.min_domains.max(domains);
        }
        for term in &self.anti_affinity {
            criteria.add_topology_key(&term.topology_key);
        }
        criteria
    }

    /// Whether these rules include a topology spread, a required anti-affinity or a host port, so that the placement depends on
    /// other pods.
    pub const fn depend_on_pods(&self) -> bool {
        self.has_spread()
            || !self.soft_spreads.is_empty()
            || !self.anti_affinity.is_empty()
            || self.has_host_port
    }

    /// The required anti-affinity of a replacement of `pod`.
    pub fn anti_affinity<'a>(&'a self, pod: &'a ObjectMeta) -> AntiAffinity<'a> {
        AntiAffinity::new(&self.anti_affinity, pod)
    }

    /// Whether one of the `schedulable` nodes suits the node selector, the node affinity and the tolerations. `hosts` are the
    /// nodes where the replicas run now, and their taints count as tolerated.
    pub fn allow_any<'a>(
        &self,
        schedulable: impl IntoIterator<Item = &'a Node>,
        hosts: impl IntoIterator<Item = &'a Node>,
    ) -> bool {
        let (by_labels, by_taints) = (self.label_filter(), self.taint_filter(hosts));
        schedulable
            .into_iter()
            .any(|node| by_taints(node) && by_labels(node))
    }

    /// Tests a node against the node selector and the node affinity.
    pub(super) fn label_filter(&self) -> impl Fn(&Node) -> bool + use<> {
        filter(PodSpec {
            node_selector: self.selector.clone(),
            affinity: Some(Affinity {
                node_affinity: self.affinity.clone(),
                ..Affinity::default()
            }),
            tolerations: Some(vec![Toleration {
                operator: Some("Exists".to_owned()),
                ..Toleration::default()
            }]),
            ..PodSpec::default()
        })
    }

    /// Tests whether the pod tolerates a node's taints. The taints of `hosts`, where its replicas run now, count as tolerated:
    /// admission adds tolerations that the template lacks, such as those for GPUs or a `RuntimeClass`.
    pub(super) fn taint_filter<'a>(
        &self,
        hosts: impl IntoIterator<Item = &'a Node>,
    ) -> impl Fn(&Node) -> bool {
        let taints = hosts
            .into_iter()
            .filter_map(|node| node.spec.as_ref()?.taints.as_ref());
        let taints: BTreeSet<_> = taints.flatten().map(|taint| (&taint.key, &taint.value)).collect();
        let added = taints.into_iter().map(|(key, value)| Toleration {
            key: Some(key.clone()),
            value: value.clone(),
            ..Toleration::default()
        });
        filter(PodSpec {
            tolerations: Some(self.tolerations.iter().cloned().chain(added).collect()),
            ..PodSpec::default()
        })
    }
}

/// The `ScheduleAnyway` constraints, except those by hostname. A replacement cannot use the drained node, so evicting the pod
/// first would not improve a spread by hostname.
///
/// A preferred anti-affinity is not included. The scheduler counts terminating pods for it, so evicting the pod before creating
/// its replacement would not improve the placement. See
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/scheduler/framework/plugins/interpodaffinity/scoring.go>.
fn soft_spreads(template: &PodSpec) -> Vec<TopologySpreadConstraint> {
    let spreads = template.topology_spread_constraints.iter().flatten();
    spreads
        .filter(|spread| {
            spread.when_unsatisfiable == "ScheduleAnyway" && spread.topology_key != HOSTNAME_LABEL
        })
        .cloned()
        .collect()
}

/// Tests whether a node would accept a pod with this spec, ignoring a cordon, Drydock's drain taint and the node's `Ready`
/// condition.
fn filter(spec: PodSpec) -> impl Fn(&Node) -> bool {
    let pod = Pod {
        spec: Some(spec),
        ..Pod::default()
    };
    move |node| {
        let volumes = Volumes::new();
        let fits = |node: &Node| Placement::new(&[], &[], &[], &volumes).fits(&pod, node).is_ok();
        if is_node_ready(node) {
            return fits(node);
        }
        fits(&Node {
            status: None,
            ..node.clone()
        })
    }
}
