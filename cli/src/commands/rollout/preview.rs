//! Predicts what a NodeRollout would do: the order of its nodes, when it starts, and what would go wrong.
//!
//! A rollout drains nodes a few at a time, and runs an action on each. Its trigger is a condition that a node must match to be
//! drained. Its gates are checks that must pass before or after each node.

use std::collections::BTreeMap;

use drydock_client::nodeagent::{DUTIES_ANNOTATION, Duty, REBOOT_REQUIRED_LABEL};
use drydock_client::noderollout::{GateTime, NodeRollout, Phase};
use drydock_drain::nodes::reboots;
use drydock_drain::rollout::{
    NodeActivity, OwnNodes, PostponedNodes, RolloutPool, is_control_plane, proving_gates,
};
use drydock_machinery::expression::EvaluateError;
use drydock_machinery::rollout::{CompiledTrigger, Gates, Windows, max_unavailable};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::json;

use crate::args::short_triggers::short_form;
use crate::output::abridged;
use crate::terminal::printable;
use crate::views::rollout::progress::describe;
use crate::views::rollout::settings::settings;
use crate::views::rollout::text::opening;
use crate::views::table::table;

/// The rollout that `rollout start` has created or found, and its nodes.
pub(crate) struct Preview<'a> {
    rollout: &'a NodeRollout,
    /// A copy of the rollout without its trigger, so that every selected node counts. With the trigger, only the nodes that the
    /// controller has recorded as matching would count.
    untriggered: NodeRollout,
    nodes: Vec<&'a Node>,
    /// The result of evaluating the trigger on each node; empty if there is no trigger.
    triggers: BTreeMap<String, Result<bool, EvaluateError>>,
}

impl<'a> Preview<'a> {
    pub(crate) fn new(rollout: &'a NodeRollout, nodes: &'a [Node]) -> Self {
        let mut untriggered = rollout.clone();
        let trigger = untriggered.spec.trigger.take();
        let compiled = trigger.and_then(|trigger| CompiledTrigger::compile(&trigger).ok());
        let triggers = nodes
            .iter()
            .filter_map(|node| Some((node.name_any(), compiled.as_ref()?.evaluate(&json!(node)))))
            .collect();
        Self {
            rollout,
            untriggered,
            nodes: nodes.iter().collect(),
            triggers,
        }
    }

    fn pool(&self) -> RolloutPool<'_> {
        RolloutPool::of(&self.untriggered, &self.nodes)
    }

    /// The text that `rollout start --dry-run` prints.
    pub(crate) fn render(&self, own: &OwnNodes, postponed: &PostponedNodes, now: Timestamp) -> String {
        let (spec, pool) = (&self.rollout.spec, self.pool());
        let gates = Gates::of(spec).unwrap_or_default();
        let unavailable = pool.unavailable(&NodeActivity::default());
        let has_zones = !spec.topology_key.is_empty();
        let mut order = pool.order(own, postponed);
        order.retain(|member| {
            self.triggers
                .get(member.name)
                .is_none_or(|value| *value == Ok(true))
        });
        let mut rows = Vec::new();
        for (index, member) in order.into_iter().enumerate() {
            let node = member.node.filter(|_| gates.has(&GateTime::Before));
            let closed = node.and_then(|node| gates.check(&GateTime::Before, &json!(node)).err());
            let inhibitor = member
                .node
                .filter(|_| spec.action.reboot.is_some())
                .and_then(reboots::blocker);
            let notes = [
                member
                    .node
                    .is_some_and(is_control_plane)
                    .then(|| "control plane".to_owned()),
                own.servers
                    .contains(member.name)
                    .then(|| "runs Drydock's server".to_owned()),
                postponement(postponed, member.name),
                unavailable.get(member.name).map(ToString::to_string),
                closed.map(|gate| format!("waits while {gate}")),
                inhibitor.map(|cause| format!("its reboot is blocked: {cause}")),
            ];
            let mut row = vec![(index + 1).to_string(), member.name.to_owned()];
            row.extend(has_zones.then(|| pool.zone(member).to_owned()));
            row.push(printable(
                &notes.into_iter().flatten().collect::<Vec<_>>().join("; "),
            ));
            rows.push(row);
        }
        let order = match (rows.is_empty() && spec.trigger.is_some(), has_zones) {
            (true, _) => "No node matches the trigger now.\n".to_owned(),
            (_, true) => table(&["ORDER", "NODE", "TOPOLOGY", "NOTE"], &rows),
            (_, false) => table(&["ORDER", "NODE", "NOTE"], &rows),
        };
        let window = match Windows::parse(&spec.windows)
            .unwrap_or_default()
            .next_opening(now)
        {
            Some(at) => opening(at, now),
            None if spec.windows.is_empty() => "none is set, so nodes start at any time".to_owned(),
            None => "one is open now".to_owned(),
        };
        let mut lines = vec![format!("Action: {}", describe(&spec.action))];
        lines.extend(
            settings(spec)
                .iter()
                .map(|one| format!("{}: {}", one.name, one.text)),
        );
        lines.push(format!(
            "Unavailable nodes: at most {} of {} allowed, {} now",
            pool.limit(),
            pool.selected.len(),
            unavailable.len()
        ));
        lines.push(format!("Next window: {window}"));
        let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
        format!("{order}{}\n", lines.join("\n"))
    }

    /// The warnings of `rollout start`. They can contain control characters from users, so the caller must sanitize them.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let all = [
            self.counts_only_labeled_nodes(),
            self.without_agent(),
            self.reboots_without_gate(),
            self.faulty_trigger(),
            self.unknown_condition(),
            self.trips_at_once(),
            self.causes_its_alerts(),
        ];
        let all = all.into_iter().flatten().chain(self.faulty_gates());
        all.map(|text| format!("Warning: {text}")).collect()
    }

    fn counts_only_labeled_nodes(&self) -> Option<String> {
        let spec = &self.rollout.spec;
        let terms = spec.node_selector.iter().flat_map(|one| &one.node_selector_terms);
        let mut requirements = terms.flat_map(|term| &term.match_expressions);
        let is_by_label = requirements
            .any(|one| one.key == REBOOT_REQUIRED_LABEL && ["In", "Exists"].contains(&one.operator.as_str()));
        (is_by_label && spec.continuous == Some(true)).then(|| {
            "only the nodes that need a reboot count against --max-unavailable, so the rollout can drain one while \
             another node of the pool is down. Instead, select the whole pool with -l, and add --when reboot-required."
                .to_owned()
        })
    }

    fn reboots_without_gate(&self) -> Option<String> {
        let expects_reboot = self.rollout.spec.action.job.as_ref()?.expect_reboot == Some(true);
        (expects_reboot && proving_gates(self.rollout).next().is_none()).then(|| {
            "a node fails if the reboot kills the Job's script. Delay the reboot, as with shutdown -r +1, so that the script \
             can exit with 0. Or add an --after-gate that only a patched node passes."
                .to_owned()
        })
    }

    /// Warns of pending nodes that the rollout cannot reboot, because they run no node agent with reboots enabled.
    fn without_agent(&self) -> Option<String> {
        self.rollout.spec.action.reboot.as_ref()?;
        let reboots = |node: &Node| {
            node.annotations()
                .get(DUTIES_ANNOTATION)
                .is_some_and(|all| Duty::Reboot.is_in(all))
        };
        let members = self.pool().members.into_iter();
        let names: Vec<String> = members
            .filter(|member| member.phase == Phase::Pending)
            .filter_map(|member| member.node)
            .filter(|node| !reboots(node))
            .map(Node::name_any)
            .collect();
        (!names.is_empty()).then(|| {
            format!(
                "these nodes wait until they run a node agent with reboots enabled (docs/guides/node-agent.md): {}",
                abridged(&names)
            )
        })
    }

    fn faulty_trigger(&self) -> Option<String> {
        self.triggers.iter().find_map(|(name, value)| {
            let error = value.as_ref().err()?;
            Some(format!(
                "the trigger cannot be evaluated on node {name}, so the rollout does not start that node: {error}. Test \
                 optional fields with has()."
            ))
        })
    }

    /// Warns if the trigger tests a condition type that no selected node has, which may be a typo. A real condition is usually
    /// present on healthy nodes too, with the status False.
    fn unknown_condition(&self) -> Option<String> {
        let form = short_form(&self.rollout.spec.trigger.as_ref()?.expression)?;
        let type_ = form.strip_prefix("condition=")?.split('=').next()?;
        let statuses = self.nodes.iter().filter_map(|node| node.status.as_ref());
        let mut conditions = statuses.flat_map(|status| status.conditions.iter().flatten());
        (!self.nodes.is_empty() && conditions.all(|one| one.type_ != type_)).then(|| {
            format!("no selected node has a condition of the type {type_}. Check its spelling, and that the program that sets it runs.")
        })
    }

    fn trips_at_once(&self) -> Option<String> {
        let breaker = self
            .rollout
            .spec
            .breaker
            .as_ref()
            .filter(|one| one.reset_time.is_none())?;
        let limit = max_unavailable(Some(breaker.max_triggered.as_ref()?), self.nodes.len()).ok()?;
        let triggered = self.triggers.values().filter(|value| **value == Ok(true)).count();
        (triggered > limit).then(|| {
            format!("{triggered} nodes match the trigger, but the breaker allows only {limit}. The rollout starts no node until \
                you run rollout resume.")
        })
    }

    fn causes_its_alerts(&self) -> Option<String> {
        self.rollout.spec.gates.iter().any(|gate| gate.prometheus.is_some()).then(|| {
            "a drain or a reboot can itself cause an alert, which then blocks the next node until it resolves. Exclude \
             such alerts from the gate's query, and also alerts that always fire, as in \
             alertname!~\"Watchdog|KubeNodeNotReady\"."
                .to_owned()
        })
    }

    /// Warns of each `After` gate whose expression on the node gives an error for one sample node. A typo would otherwise show
    /// only after the first action.
    fn faulty_gates(&self) -> Vec<String> {
        let Some(node) = self.pool().members.iter().find_map(|member| member.node) else {
            return Vec::new();
        };
        // Check each gate separately, because a combined check stops at the first gate that is false. An `After` gate is often
        // false before the action, and would hide errors in later gates.
        let checked = self.rollout.spec.gates.iter().filter_map(|gate| {
            let gates = Gates::compile(std::slice::from_ref(gate)).ok()?;
            gates.check(&GateTime::After, &json!(node)).err()
        });
        checked
            .filter(|gate| gate.error.is_some())
            .map(|gate| {
                format!(
                    "on node {}, {gate}. Unless the action fixes that, the node fails this gate after the action.",
                    node.name_any()
                )
            })
            .collect()
    }
}

/// Why the node comes later than it otherwise would.
fn postponement(postponed: &PostponedNodes, node: &str) -> Option<String> {
    let causes = [
        (&postponed.blocked, "has a pod whose PDB allows no disruption"),
        (
            &postponed.protected,
            "does not start while it has a protected pod",
        ),
        (&postponed.finishing, "has a protected pod that has to finish"),
        (&postponed.busy, "has a busy pod"),
        (
            &postponed.last,
            "has a pod that is evicted last in its hook's group",
        ),
    ];
    let causes = causes.into_iter().filter(|(nodes, _)| nodes.contains(node));
    let causes: Vec<&str> = causes.map(|(_, cause)| cause).collect();
    (!causes.is_empty()).then(|| causes.join("; "))
}
