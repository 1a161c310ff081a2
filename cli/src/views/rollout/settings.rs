//! Describes a NodeRollout's settings in words, for `explain`, `--dry-run` and the web page.
//!
//! The trigger is a condition that a node must match to be drained. A gate is a check that must pass before or after each node.

use drydock_client::nodemaintenance::LoadBalancers;
use drydock_client::noderollout::{Breaker, Gate, GateObjects, NodeRolloutSpec, Trigger};
use drydock_drain::text::times;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Serialize;

use crate::args::short_triggers::short_form;
use crate::terminal::quoted;

/// The `name` of the [`Setting`] that describes the trigger.
pub(crate) const TRIGGER: &str = "Trigger";

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) text: String,
}

/// Describes the spec's trigger, circuit breaker, gates and load balancer exclusion.
///
/// Omits the guard gates. Drydock 0.11 and earlier added those, not the user.
pub(crate) fn settings(spec: &NodeRolloutSpec) -> Vec<Setting> {
    let excluded = spec.load_balancers.iter().filter(|one| one.exclude);
    let gates = spec.gates.iter().filter(|one| !one.is_guard());
    let limits = spec
        .breaker
        .iter()
        .filter(|one| one.max_triggered.is_some() || one.max_starts.is_some());
    spec.trigger
        .iter()
        .map(|one| (TRIGGER, trigger(one)))
        .chain(limits.map(|one| ("Breaker", breaker(one))))
        .chain(gates.map(|one| ("Gate", gate(one))))
        .chain(excluded.map(|one| ("Traffic", load_balancers(one))))
        .map(|(name, text)| Setting { name, text })
        .collect()
}

fn duration(seconds: i32) -> String {
    times::seconds(seconds.try_into().unwrap_or_default())
}

fn trigger(trigger: &Trigger) -> String {
    let text = short_form(&trigger.expression).unwrap_or_else(|| trigger.expression.clone());
    match trigger.for_seconds {
        Some(seconds @ 1..) => format!("{text}, for {}", duration(seconds)),
        _ => text,
    }
}

fn breaker(breaker: &Breaker) -> String {
    let triggered = breaker.max_triggered.as_ref().map(|limit| match limit {
        IntOrString::Int(count) => format!("{count} triggered nodes"),
        IntOrString::String(percent) => format!("{percent} triggered nodes"),
    });
    let period = duration(breaker.per_seconds.unwrap_or(Breaker::PER_SECONDS));
    let starts = breaker
        .max_starts
        .map(|count| format!("{count} starts in {period}"));
    let limits: Vec<String> = triggered.into_iter().chain(starts).collect();
    format!("stops starting nodes above {}", limits.join(" or "))
}

fn gate(gate: &Gate) -> String {
    let condition = match (&gate.prometheus, &gate.objects) {
        (Some(prometheus), _) => format!(
            "Prometheus {} returns nothing for {}",
            prometheus.source, prometheus.query
        ),
        (_, Some(objects)) => format!("{} for {}", gate.expression, kubectl_arguments(objects)),
        _ => gate.expression.clone(),
    };
    format!("{} ({}): {condition}", gate.name, gate.when)
}

fn load_balancers(options: &LoadBalancers) -> String {
    format!(
        "a drained node leaves load balancers {} before its action",
        duration(options.delay())
    )
}

/// The arguments of `kubectl get` for a gate's objects, without its label selector.
pub(crate) fn kubectl_arguments(objects: &GateObjects) -> String {
    let resource = match objects.group_version() {
        ("", _) => objects.resource.clone(),
        (group, _) => format!("{}.{group}", objects.resource),
    };
    let scope = match (objects.namespace.as_str(), objects.name.as_str()) {
        ("", "") => " -A".to_owned(),
        ("", name) => format!(
            " -A --field-selector {}",
            quoted(&format!("metadata.name={name}"))
        ),
        (namespace, "") => format!(" -n {}", quoted(namespace)),
        (namespace, name) => format!("/{} -n {}", quoted(name), quoted(namespace)),
    };
    format!("{}{scope}", quoted(&resource))
}
