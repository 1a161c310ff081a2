//! The gates that keep release 0.1 from starting a rollout whose fields it does not know.
//!
//! That release ignores a trigger, and its server drops it, so it would take the whole pool. It keeps gates, and starts no node
//! while a `Before` gate is false or does not compile. A `Before` gate on objects or Prometheus does not compile there, so it
//! needs no guard.

use drydock_client::noderollout::{GATES_GUARD, Gate, GateTime, NodeRolloutSpec, TRIGGER_GUARD};

/// Adds the guards that the spec needs, and corrects those that it has. None is removed: a guard may be all that is left of a
/// field that an older server dropped.
pub fn set_guards(spec: &mut NodeRolloutSpec) {
    let is_late = |gate: &Gate| gate.when == GateTime::After && !gate.is_on_node();
    for (name, is_needed) in [
        (TRIGGER_GUARD, spec.trigger.is_some()),
        (GATES_GUARD, spec.gates.iter().any(is_late)),
    ] {
        let guard = guard(name);
        match spec.gates.iter_mut().find(|gate| gate.name == name) {
            Some(listed) => *listed = guard,
            None if is_needed => spec.gates.push(guard),
            None => {}
        }
    }
}

/// Whether the gate is a guard that this release passes.
pub(super) fn is_open_guard(spec: &NodeRolloutSpec, gate: &Gate) -> bool {
    gate.name == GATES_GUARD || (gate.name == TRIGGER_GUARD && spec.trigger.is_some())
}

fn guard(name: &str) -> Gate {
    Gate {
        name: name.to_owned(),
        when: GateTime::Before,
        expression: "false".to_owned(),
        ..Gate::default()
    }
}
