//! Checks that the scheduling rules give the same answers for a sample as for all nodes and pods, in random clusters that keep
//! changing.

use drydock_drain::leaves_last::{self, NodePin, confining_terms};
use drydock_drain::surge::SchedulingObstacle;
use fastrand::Rng;
use k8s_openapi::api::core::v1::{NodeSelector, PodSpec};
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use super::*;
use crate::cache::stores::Informers;
use crate::fixtures::{empty_stores, merge, pod, typed};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const TEMPLATE_LABEL: &str = "pod-template-hash";

struct Draw {
    random: Rng,
    nodes: usize,
}

impl Draw {
    fn of(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.random.usize(..choices.len())]
    }

    fn once_in(&mut self, times: u8) -> bool {
        self.random.u8(..times) == 0
    }

    fn node_name(&mut self) -> String {
        format!("n{}", self.random.usize(..self.nodes))
    }

    fn node(&mut self) -> Node {
        let name = self.node_name();
        let host = if self.once_in(8) {
            self.node_name()
        } else {
            name.clone()
        };
        let mut labels = json!({"host": host, "number": name[1..]});
        if !self.once_in(10) {
            labels["zone"] = self.of(&["a", "a", "a", "b", "b", "b", "c"]).into();
        }
        let taint = json!({"key": "pool", "value": self.of(&["x", "y"]), "effect": self.of(&["NoSchedule", "PreferNoSchedule"])});
        typed(json!({
            "metadata": {"name": name, "labels": labels},
            "spec": {"unschedulable": self.once_in(6), "taints": self.once_in(4).then_some([taint])},
            "status": self.once_in(10).then(|| json!({})),
        }))
    }

    fn pod(&mut self) -> Pod {
        pod(&json!({
            "metadata": {
                "name": format!("p{}", self.random.u8(..6)), "namespace": self.of(&["shop", "shop", "shop", "blog"]),
                "labels": {"app": self.of(&["web", "web", "web", "db"]), TEMPLATE_LABEL: self.of(&["old", "new"])},
                "deletionTimestamp": self.once_in(8).then_some("2026-01-01T00:00:00Z"),
            },
            "spec": {"nodeName": self.node_name()},
        }))
    }

    fn node_selector(&mut self) -> Value {
        let (operator, node) = (self.of(&["In", "NotIn"]), self.node_name());
        let (list, key, operator, values) = match self.random.u8(..4) {
            0 => ("matchFields", "metadata.name", operator, json!([node])),
            1 => (
                "matchExpressions",
                "host",
                operator,
                json!([node, self.node_name()]),
            ),
            2 => (
                "matchExpressions",
                "number",
                self.of(&["Gt", "Lt"]),
                json!([node[1..]]),
            ),
            _ => (
                "matchExpressions",
                "zone",
                operator,
                json!([self.of(&["a", "c"])]),
            ),
        };
        json!({"nodeSelectorTerms": [{list: [{"key": key, "operator": operator, "values": values}]}]})
    }

    /// A random value that can be read both as a topology spread constraint and as a pod affinity term.
    fn rule(&mut self) -> Value {
        let selector = match self.random.u8(..8) {
            0 => json!({}),
            1 => {
                json!({"matchExpressions": [{"key": "app", "operator": self.of(&["In", "NotIn"]), "values": [self.of(&["db", "?"])]}]})
            }
            _ => json!({"matchLabels": {"app": "web"}}),
        };
        json!({
            "topologyKey": self.of(&["zone", "zone", "host"]), "labelSelector": selector,
            "matchLabelKeys": self.once_in(5).then_some([TEMPLATE_LABEL]),
            "namespaces": self.once_in(5).then_some(["blog"]), "namespaceSelector": self.once_in(5).then(|| json!({})),
            "maxSkew": 1 + u8::from(self.once_in(4)), "minDomains": self.once_in(4).then(|| self.random.u8(1..8)),
            "whenUnsatisfiable": self.of(&["DoNotSchedule", "ScheduleAnyway"]),
            "nodeAffinityPolicy": self.of(&["Honor", "Ignore"]), "nodeTaintsPolicy": self.of(&["Honor", "Ignore"]),
        })
    }

    fn template(&mut self) -> PodSpec {
        let mut template = json!({});
        for _ in 0..self.random.u8(1..4) {
            let part = match self.random.u8(..10) {
                0 => json!({"nodeSelector": {"host": self.node_name()}}),
                1 => json!({"tolerations": [{"key": "pool", "value": "x"}]}),
                2 => json!({"containers": [{"ports": [{"hostPort": 80}]}]}),
                3 => json!({"affinity": {"nodeAffinity": {REQUIRED: self.node_selector()}}}),
                4 => json!({"affinity": {"podAffinity": {REQUIRED: [self.rule()]}}}),
                5 | 6 => json!({"affinity": {"podAntiAffinity": {REQUIRED: [self.rule()]}}}),
                7 => json!({"topologySpreadConstraints": [self.rule(), self.rule()]}),
                _ => json!({"topologySpreadConstraints": [self.rule()]}),
            };
            merge(&mut template, &part);
        }
        typed(template)
    }

    fn change(&mut self, informers: &mut Informers) {
        match self.random.u8(..100) {
            0 => {
                informers.nodes.deliver(Event::Init);
                for _ in 0..self.nodes {
                    informers.nodes.deliver(Event::InitApply(self.node()));
                }
                informers.nodes.deliver(Event::InitDone);
            }
            1..8 => informers.nodes.deliver(Event::Delete(self.node())),
            8..15 => informers.pods.deliver(Event::Delete(self.pod())),
            15..40 => informers.pods.deliver(Event::Apply(self.pod())),
            _ => informers.nodes.deliver(Event::Apply(self.node())),
        }
    }
}

/// The answers of the scheduling rules: first for the sample, then for all nodes and pods.
fn verdicts(
    stores: &Stores,
    pod: &Arc<Pod>,
    host: &Node,
    template: &PodSpec,
    volume: &NodeSelector,
) -> [[String; 5]; 2] {
    let (rules, volumes, all) = (Constraints::of(template), [("data", volume)], stores.nodes.all());
    let sampled = (
        stores.topology(&rules, pod, [pod]),
        stores.has_schedulable_node(&rules, [pod]),
        stores.other_nodes(leaves_last::node_criteria(template, &volumes), name(host)),
    );
    let plain = (
        stores.topology_among(&rules, pod, &all, &stores.pods.all()),
        rules.allow_any(
            all.iter().map(Arc::as_ref).filter(|node| is_schedulable(node)),
            [host],
        ),
        all.iter()
            .filter(|node| name(node) != name(host))
            .cloned()
            .collect(),
    );
    [sampled, plain].map(|(topology, has_node, others)| {
        let others = others.iter().map(Arc::as_ref);
        [
            format!("obstacle: {:?}", topology.obstacle(host)),
            format!("soft spread: {}", topology.has_soft_spread(host)),
            format!("node: {has_node}"),
            format!("pin: {:?}", NodePin::of(template, &volumes, others.clone())),
            format!(
                "confining terms: {}",
                confining_terms(template, host, others).len()
            ),
        ]
    })
}

#[test]
fn a_sample_gives_the_verdicts_of_the_whole_cluster() {
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        let mut random = Rng::with_seed(seed);
        let mut draw = Draw {
            nodes: random.usize(3..20),
            random,
        };
        let (mut informers, stores) = Informers::new();
        for step in 0..200 {
            draw.change(&mut informers);
            let Some(pod) = stores.pods.get("shop", draw.pod().name()) else {
                continue;
            };
            let Some(host) = stores.nodes.get("", pod.spec.node_name.as_ref().unwrap()) else {
                continue;
            };
            let [sampled, plain] = verdicts(
                &stores,
                &pod,
                &host,
                &draw.template(),
                &typed(draw.node_selector()),
            );
            assert_eq!(sampled, plain, "seed {seed}, step {step}");
            seen.extend(plain);
        }
    }
    assert_eq!(seen.len(), 4 + 2 + 2 + 4 + 2, "every verdict occurs: {seen:?}");
}

#[test]
fn the_rules_see_no_more_of_a_larger_cluster() {
    let spread = |key| json!({"topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "n0"}}});
    let rules = Constraints::of(&typed(
        json!({"topologySpreadConstraints": [spread("zone"), spread("host")]}),
    ));
    let (mut informers, stores) = Informers::new();
    for number in 0..100 {
        let name = format!("n{number}");
        let taint = json!({"key": "candidate", "value": name, "effect": "PreferNoSchedule"});
        for host in ["n0", &name] {
            let labels =
                json!({"host": host, "zone": format!("z{}", number % 3), "unread": number.to_string()});
            let node = json!({"metadata": {"name": name, "labels": labels}, "spec": {"taints": [taint]}});
            informers.nodes.deliver(Event::Apply(typed(node)));
        }
        let pod = pod(&json!({"metadata": {"name": name, "labels": {"app": name}}}));
        informers.pods.deliver(Event::Apply(pod.clone()));
        assert!(stores.sample_nodes(&rules.node_criteria()).len() <= 3);
        assert_eq!(stores.counted_pods(&rules, &pod).len(), 1);
    }
}

#[test]
fn an_unready_node_does_not_stand_for_a_cordoned_one() {
    let (mut informers, stores) = Informers::new();
    for (name, is_cordoned) in [("a", true), ("b", false)] {
        let spec = json!({"unschedulable": is_cordoned, "taints": [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]});
        let node = json!({"metadata": {"name": name}, "spec": spec, "status": {}});
        informers.nodes.deliver(Event::Apply(typed(node)));
    }
    assert_eq!(stores.other_nodes(NodeCriteria::default(), "own").len(), 2);
}

/// The obstacle for the replica on the cordoned node `a1`, first of a Deployment and then of an Argo Rollout. The other replica
/// runs on `b1`. A node's zone is the first letter of its name.
fn obstacles(template: &Value, nodes: &[&str], taints: &Value) -> [Option<SchedulingObstacle>; 2] {
    [TEMPLATE_LABEL, "rollouts-pod-template-hash"].map(|hash_label| {
        let stores = empty_stores();
        for name in nodes {
            stores.nodes.put(typed(json!({
                "metadata": {"name": name, "labels": {"zone": name[..1]}},
                "spec": {"unschedulable": *name == "a1", "taints": taints},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            })));
        }
        for node in ["a1", "b1"] {
            let metadata = json!({"name": node, "uid": node, "labels": {"app": "web", hash_label: "h"}});
            stores
                .pods
                .put(pod(&json!({"metadata": metadata, "spec": {"nodeName": node}})));
        }
        let old = stores.pods.get("shop", "a1").unwrap();
        let topology = stores.topology(&Constraints::of(&typed(template.clone())), &old, [&old]);
        topology.obstacle(&stores.node_of(&old).unwrap())
    })
}

#[test]
fn the_spread_of_each_kind_counts_the_taints_of_its_nodes_as_tolerated() {
    let spread = json!({
        "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    });
    let template = json!({"topologySpreadConstraints": [spread]});
    let taints = json!([{"key": "sandbox", "effect": "NoSchedule"}]);
    assert_eq!(
        obstacles(&template, &["a1", "a2", "b1"], &taints),
        [Some(SchedulingObstacle::Spread); 2]
    );
}

#[test]
fn the_host_ports_of_containers_and_sidecars_occupy_the_nodes_of_each_kind() {
    let (ports, plain) = (json!([{"hostPort": 80}]), json!([{"containerPort": 80}]));
    let sidecar = |ports: &Value| json!([{"restartPolicy": "Always", "ports": ports}]);
    for (template, is_occupied) in [
        (json!({"containers": [{"ports": ports}]}), true),
        (json!({"initContainers": sidecar(&ports)}), true),
        (
            json!({"initContainers": sidecar(&plain), "hostNetwork": true}),
            true,
        ),
        (json!({"initContainers": sidecar(&plain)}), false),
        (json!({"initContainers": [{"ports": ports}]}), false),
    ] {
        let expected = is_occupied.then_some(SchedulingObstacle::Occupied);
        assert_eq!(
            obstacles(&template, &["a1", "b1"], &json!([])),
            [expected; 2],
            "{template}"
        );
    }
}
