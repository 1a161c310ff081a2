//! Predicts where the scheduler can place a pod's replacement, given the running pods.
//!
//! In a *surge*, the replacement starts before the eviction, so the scheduler still counts the old pod. The replacement may
//! therefore land in a different domain than after a plain eviction, or fit nowhere. See `countPodsMatchSelector` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/scheduler/framework/plugins/podtopologyspread/common.go>.

use std::collections::{BTreeMap, BTreeSet};

use drydock_machinery::selector::Selector;
use k8s_openapi::api::core::v1::{Namespace, Node, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::constraints::Constraints;
use crate::pods::owner::ReplicaSetOwner;

/// Why a pod is better evicted before its replacement is created. Displays as a clause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SchedulingObstacle {
    /// The replacement could land in another topology domain. After the eviction, the skew would then exceed the `maxSkew` of a
    /// `DoNotSchedule` constraint.
    #[error("a replacement that starts first could violate the topology spread constraint")]
    Spread,
    /// Like `Spread`, for a `ScheduleAnyway` constraint. The pod is [surged anyway](super::ReplicaCounts::resolve) if its
    /// workload cannot spare it.
    #[error("a replacement that starts first could skew the preferred topology spread")]
    SoftSpread,
    /// The replacement would stay Pending: on every node that it could otherwise use, anti-affinity or a host port rules it out.
    #[error("pod anti-affinity or a host port rules out every node for an extra pod")]
    Occupied,
}

/// The part of the cluster that the scheduler's rules read.
#[derive(Debug, Default)]
pub struct ClusterLayout<'a> {
    /// All nodes, or a [representative sample](crate::placement::node_criteria). The `bool` says whether the node is ready and not cordoned.
    pub nodes: Vec<(&'a Node, bool)>,
    /// The pods that are neither terminating nor finished, each with its node. Only the workload's replicas and the pods that a
    /// scheduling rule selects have to be included.
    pub pods: Vec<(&'a ObjectMeta, &'a Node)>,
    /// The namespaces of `pods`, by name.
    pub namespaces: BTreeMap<&'a str, &'a Namespace>,
    /// The nodes that were left out of `nodes` because they and their pods are equivalent to a listed node. The key is the listed
    /// node's name. Each value is one of a set of omitted nodes, as an example, and their number.
    pub omitted: BTreeMap<&'a str, Vec<(&'a Node, usize)>>,
}

impl<'a> ClusterLayout<'a> {
    fn pods_in_namespace_of(&self, pod: &ObjectMeta) -> impl Iterator<Item = &(&'a ObjectMeta, &'a Node)> {
        self.pods
            .iter()
            .filter(|(other, _)| other.namespace == pod.namespace)
    }
}

/// The scheduling rules of one pod template, evaluated against a [`ClusterLayout`].
#[derive(Debug, Default)]
pub struct Topology {
    spreads: Vec<Spread>,
    soft_spreads: Vec<SoftSpread>,
    is_occupied: bool,
}

/// A `ScheduleAnyway` constraint, which the scheduler uses only to score nodes.
#[derive(Debug)]
struct SoftSpread {
    spread: Spread,
    /// For each topology domain, the names of the usable nodes on which the pod's `Constraints` allow the replacement.
    fitting: BTreeMap<String, Vec<String>>,
}

/// A topology spread constraint, with the scheduler's counts.
#[derive(Debug)]
struct Spread {
    key: String,
    max_skew: usize,
    /// Whether the constraint selects the pod itself.
    is_selected: bool,
    /// For each eligible domain, how many of its pods the constraint selects.
    counts: BTreeMap<String, usize>,
    /// The lowest count of any eligible domain, or 0 if there are fewer domains than `minDomains`.
    minimum: usize,
    /// The names of the nodes whose pods are counted.
    eligible: BTreeSet<String>,
    /// The domains that have a usable node for the replacement, and in which one more pod brings the skew to `max_skew`.
    at_limit: BTreeSet<String>,
}

/// A node, and which of the scheduler's filters it passes.
struct CandidateNode<'a> {
    node: &'a Node,
    passes_labels: bool,
    /// Whether the replacement is expected to tolerate the node's taints. A node that is cordoned or not ready never passes,
    /// since Kubernetes taints such a node.
    passes_taints: bool,
}

impl Topology {
    /// Evaluates the rules for a replacement of `pod`.
    pub fn new(constraints: &Constraints, pod: &ObjectMeta, layout: &ClusterLayout<'_>) -> Self {
        let template = ReplicaSetOwner::template_label(pod);
        let replicas = layout
            .pods_in_namespace_of(pod)
            .filter(|(other, _)| template.is_some_and(|(key, hash)| label(other, key) == Some(hash)));
        let hosts: BTreeMap<_, _> = replicas.map(|(_, node)| (name(node), *node)).collect();
        let by_labels = constraints.label_filter();
        let by_taints = constraints.taint_filter(hosts.values().copied());
        let has_keys = |node: &Node| {
            let mut keys = constraints.spreads.iter().map(|spread| &spread.topology_key);
            keys.all(|key| label(&node.metadata, key).is_some())
        };
        let nodes = layout.nodes.iter().filter(|(node, _)| has_keys(node));
        let candidates: Vec<_> = nodes
            .map(|&(node, is_schedulable)| CandidateNode {
                node,
                passes_labels: by_labels(node),
                passes_taints: is_schedulable && by_taints(node),
            })
            .collect();
        let taken = constraints
            .anti_affinity(pod)
            .taken_domains(layout.pods.iter().copied(), |name| {
                layout.namespaces.get(name).copied()
            });
        let is_taken = |node: &Node| {
            (constraints.has_host_port && hosts.contains_key(name(node))) || taken.contains(node)
        };
        let usable = || candidates.iter().filter(|one| one.is_usable());
        let mut topology = Self {
            soft_spreads: Vec::new(),
            is_occupied: usable().next().is_some() && usable().all(|one| is_taken(one.node)),
            spreads: constraints
                .spreads
                .iter()
                .map(|spread| Spread::new(spread, pod, &candidates, layout))
                .collect(),
        };
        for rule in &constraints.soft_spreads {
            let mut fitting: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for node in usable().map(|one| one.node) {
                if let Some(domain) = label(&node.metadata, &rule.topology_key)
                    && !is_taken(node)
                    && topology.spread_allows(node)
                {
                    fitting
                        .entry(domain.to_owned())
                        .or_default()
                        .push(name(node).to_owned());
                }
            }
            let spread = Spread::new(rule, pod, &candidates, layout);
            topology.soft_spreads.push(SoftSpread { spread, fitting });
        }
        topology
    }

    /// Why the pod that runs on `host` should be evicted before its replacement is created, if there is a reason.
    pub fn obstacle(&self, host: &Node) -> Option<SchedulingObstacle> {
        if self.spreads.iter().any(|spread| spread.can_break(host)) {
            return Some(SchedulingObstacle::Spread);
        }
        if self.soft_spreads.iter().any(|soft| soft.can_skew(host)) {
            return Some(SchedulingObstacle::SoftSpread);
        }
        self.is_occupied.then_some(SchedulingObstacle::Occupied)
    }

    /// Whether a `ScheduleAnyway` constraint affects where the replacement lands: in the domain of `host`, which is the old pod's
    /// node, or in another domain.
    pub fn has_soft_spread(&self, host: &Node) -> bool {
        self.soft_spreads.iter().any(|soft| soft.has_choice(host))
    }

    /// Whether the `DoNotSchedule` topology spread constraints allow one more pod on the node.
    pub fn spread_allows(&self, node: &Node) -> bool {
        self.spreads.iter().all(|spread| {
            label(&node.metadata, &spread.key).is_some_and(|domain| spread.skew(domain) <= spread.max_skew)
        })
    }
}

impl CandidateNode<'_> {
    const fn is_usable(&self) -> bool {
        self.passes_labels && self.passes_taints
    }
}

impl SoftSpread {
    /// Whether the constraint counts the pod on `host`, and the scheduler has a choice: the pod's replacement fits on another
    /// node of the same domain, and also in another domain.
    fn has_choice(&self, host: &Node) -> bool {
        let own = label(&host.metadata, &self.spread.key).and_then(|own| self.fitting.get(own));
        self.spread.is_selected
            && self.spread.eligible.contains(name(host))
            && self.fitting.len() > 1
            && own.is_some_and(|nodes| nodes.iter().any(|node| node != name(host)))
    }

    /// Whether a surge can leave the skew above `max_skew`. While the old pod still counts, its domain and another domain may tie
    /// for the fewest pods, and the scheduler may put the replacement in the other domain. See
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/plugins/podtopologyspread/scoring.go>.
    fn can_skew(&self, host: &Node) -> bool {
        let Spread {
            key,
            counts,
            max_skew,
            ..
        } = &self.spread;
        let count = |domain: &str| counts.get(domain).copied().unwrap_or_default();
        let own = label(&host.metadata, key).unwrap_or_default();
        let others = self
            .fitting
            .keys()
            .filter(|domain| *domain != own)
            .map(|domain| count(domain));
        let fullest = others.clone().fold(count(own) + 1, usize::max);
        self.has_choice(host) && others.min() == Some(count(own)) && fullest + 1 - count(own) > *max_skew
    }
}

impl Spread {
    fn new(
        rule: &TopologySpreadConstraint,
        pod: &ObjectMeta,
        candidates: &[CandidateNode<'_>],
        layout: &ClusterLayout<'_>,
    ) -> Self {
        let selects = selector(
            rule.label_selector.as_ref(),
            rule.match_label_keys.as_deref(),
            pod,
        );
        let domain = |node: &Node| {
            label(&node.metadata, &rule.topology_key)
                .unwrap_or_default()
                .to_owned()
        };
        let eligible = candidates.iter().filter(|one| {
            (one.passes_labels || rule.node_affinity_policy.as_deref() == Some("Ignore"))
                && (one.passes_taints || rule.node_taints_policy.as_deref() != Some("Honor"))
        });
        let (eligible, mut counts): (BTreeSet<_>, BTreeMap<_, usize>) = eligible
            .map(|one| (name(one.node).to_owned(), (domain(one.node), 0)))
            .unzip();
        for (other, node) in layout.pods_in_namespace_of(pod) {
            if eligible.contains(name(node)) && selects(other) {
                // Count the pod once more for each omitted equivalent node in the same domain. The nodes of a set are either all
                // in this domain, or all in others. Such domains can be left out, since they would only repeat this domain's count.
                let omitted = layout.omitted.get(name(node)).into_iter().flatten();
                let here = omitted.filter(|(like, _)| domain(like) == domain(node));
                *counts.entry(domain(node)).or_default() += 1 + here.map(|(_, count)| count).sum::<usize>();
            }
        }
        let has_enough_domains = counts.len() >= usize::try_from(rule.min_domains.unwrap_or(1)).unwrap_or(1);
        let minimum = counts.values().copied().min().filter(|_| has_enough_domains);
        let mut spread = Self {
            key: rule.topology_key.clone(),
            max_skew: usize::try_from(rule.max_skew).unwrap_or(1),
            is_selected: selects(pod),
            minimum: minimum.unwrap_or_default(),
            counts,
            eligible,
            at_limit: BTreeSet::new(),
        };
        let usable = candidates.iter().filter(|one| one.is_usable());
        spread.at_limit = usable
            .map(|one| domain(one.node))
            .filter(|domain| spread.skew(domain) == spread.max_skew)
            .collect();
        spread
    }

    /// The skew of a domain after it has taken the replacement.
    fn skew(&self, domain: &str) -> usize {
        let count = self.counts.get(domain).copied().unwrap_or_default();
        (count + usize::from(self.is_selected)).saturating_sub(self.minimum)
    }

    /// Whether a surge can violate the constraint: the replacement brings another domain to `max_skew`, and evicting the old pod
    /// then lowers the global minimum.
    fn can_break(&self, host: &Node) -> bool {
        let own = label(&host.metadata, &self.key).unwrap_or_default();
        self.is_selected
            && self.eligible.contains(name(host))
            && self.counts.get(own) == Some(&self.minimum)
            && self.at_limit.iter().any(|domain| domain != own)
    }
}

/// Returns a test for whether another pod matches the label selector, and has the same values as `pod` for the `matchLabelKeys`.
fn selector(
    labels: Option<&LabelSelector>,
    keys: Option<&[String]>,
    pod: &ObjectMeta,
) -> impl Fn(&ObjectMeta) -> bool {
    let selector = labels.and_then(|labels| Selector::try_from(labels).ok());
    move |other| {
        let is_shared = |key: &String| label(pod, key).is_none_or(|value| label(other, key) == Some(value));
        selector
            .as_ref()
            .is_some_and(|selector| selector.matches(|key| label(other, key)))
            && keys.unwrap_or_default().iter().all(is_shared)
    }
}

fn label<'a>(object: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    object.labels.as_ref()?.get(key).map(String::as_str)
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const TEMPLATE_LABEL: &str = ReplicaSetOwner::Deployment.hash_label();

    /// The obstacle for the pod on the first node, which is cordoned. Each word of `nodes` describes a node: a letter for its
    /// zone, then a `*` for each replica on it.
    fn obstacle(spec: &Value, nodes: &str) -> Option<SchedulingObstacle> {
        let pod = json!({"namespace": "shop", "labels": {"app": "web", TEMPLATE_LABEL: "h"}});
        let pod: ObjectMeta = serde_json::from_value(pod).unwrap();
        let node = |(index, word): (usize, &str)| {
            let labels = json!({"zone": &word[..1], "host": index.to_string()});
            let node = json!({"metadata": {"name": index.to_string(), "labels": labels}});
            (serde_json::from_value::<Node>(node).unwrap(), word.len() - 1)
        };
        let nodes: Vec<_> = nodes.split(' ').enumerate().map(node).collect();
        let mut layout = ClusterLayout::default();
        for (index, (node, replicas)) in nodes.iter().enumerate() {
            layout.nodes.push((node, index > 0));
            layout.pods.extend(std::iter::repeat_n((&pod, node), *replicas));
        }
        let constraints = Constraints::of(&serde_json::from_value(spec.clone()).unwrap());
        Topology::new(&constraints, &pod, &layout).obstacle(&nodes[0].0)
    }

    #[test]
    fn a_surge_is_avoided_only_where_it_can_break_a_hard_spread() {
        for (changes, nodes, can_break) in [
            (json!({}), "c* c a* b*", true),
            (json!({"matchLabelKeys": [TEMPLATE_LABEL]}), "c* c a* b*", true),
            (json!({}), "c* a* b*", true),
            (json!({}), "c** c a* b*", false),
            (json!({}), "c* c a** b**", false),
            (json!({}), "c* c a* b", false),
            (json!({}), "c* c a b", false),
            (json!({"maxSkew": 2}), "c* c a* b*", false),
            (json!({"maxSkew": 2}), "c* c a** b*", true),
            (json!({"minDomains": 4}), "c* c a* b*", false),
            (json!({"whenUnsatisfiable": "ScheduleAnyway"}), "c* a* b*", false),
            (json!({"nodeTaintsPolicy": "Honor"}), "c* c a* b*", false),
            (
                json!({"labelSelector": {"matchLabels": {"app": "db"}}}),
                "c* c a* b*",
                false,
            ),
            (json!({"topologyKey": "host"}), "c* c a* b*", false),
            (json!({"topologyKey": "host"}), "c* a* b*", true),
        ] {
            let mut spread = json!({
                "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"app": "web"}},
            });
            for (key, value) in changes.as_object().unwrap() {
                spread[key] = value.clone();
            }
            let found = obstacle(&json!({"topologySpreadConstraints": [spread]}), nodes);
            assert_eq!(
                found,
                can_break.then_some(SchedulingObstacle::Spread),
                "{changes} {nodes}"
            );
        }
    }

    #[test]
    fn a_soft_spread_is_an_obstacle_only_where_an_eviction_keeps_it_and_a_surge_may_not() {
        let term = |key: &str, app: &str| json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}});
        let soft = |key, app, max_skew: u8| {
            let mut spread = term(key, app);
            (spread["maxSkew"], spread["whenUnsatisfiable"]) = (json!(max_skew), json!("ScheduleAnyway"));
            json!({"topologySpreadConstraints": [spread]})
        };
        let preferred = json!([{"weight": 1, "podAffinityTerm": term("zone", "web")}]);
        let apart = json!({"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}});
        let zonal = soft("zone", "web", 1);
        let mut with_port = zonal.clone();
        with_port["containers"] = json!([{"ports": [{"hostPort": 80}]}]);
        for (spec, nodes, can_skew) in [
            (&zonal, "a* a b*", true),
            (&zonal, "a* a* b** b", true),
            (&zonal, "a* b* b", false),
            (&zonal, "a* a*", false),
            (&zonal, "a* a b* c", false),
            (&zonal, "a** a b*", false),
            (&zonal, "a* a b**", false),
            (&apart, "a* a b*", false),
            (&with_port, "a* a* b** b", false),
            (&soft("zone", "web", 2), "a* a b*", false),
            (&soft("zone", "web", 2), "a* a b* c***", true),
            (&soft("zone", "db", 1), "a* a b*", false),
            (&soft("host", "web", 1), "a* a* b*", false),
            (&soft("rack", "web", 1), "a* a b*", false),
        ] {
            assert_eq!(
                obstacle(spec, nodes),
                can_skew.then_some(SchedulingObstacle::SoftSpread),
                "{spec} {nodes}"
            );
        }
    }

    #[test]
    fn replicas_occupy_nodes_by_anti_affinity_and_host_ports() {
        let apart = |key: &str| {
            let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": "web"}}});
            json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
        };
        let apart_in = |namespace: &str| {
            let mut spec = apart("host");
            let terms =
                &mut spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
            terms[0]["namespaces"] = json!([namespace]);
            spec
        };
        let port =
            |port: Value, is_host: bool| json!({"hostNetwork": is_host, "containers": [{"ports": [port]}]});
        for (spec, nodes, is_occupied) in [
            (apart("host"), "a* b* c*", true),
            (apart("host"), "a* a b*", false),
            (apart("zone"), "a* a b*", true),
            (apart("host"), "a*", false),
            (apart_in("shop"), "a* b* c*", true),
            (apart_in("blog"), "a* b* c*", false),
            (port(json!({"hostPort": 80}), false), "a* b*", true),
            (port(json!({"hostPort": 80}), false), "a* b* c", false),
            (port(json!({"containerPort": 80}), true), "a* b*", true),
            (port(json!({"containerPort": 80}), false), "a* b*", false),
        ] {
            let expected = is_occupied.then_some(SchedulingObstacle::Occupied);
            assert_eq!(obstacle(&spec, nodes), expected, "{spec} {nodes}");
        }
    }
}
