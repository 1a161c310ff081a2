//! The flags of `rollout start` for a trigger and its circuit breaker.
//!
//! The *trigger* (`--when`) is an expression that says when a node needs the rollout's action. The *breaker* stops the rollout if
//! the trigger is true for too many nodes, or if too many drains would start within a period.

use clap::Args;
use drydock_client::noderollout::{Breaker, Trigger};
use drydock_machinery::rollout::{CompiledTrigger, max_unavailable};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::args::bool_flag::BoolFlag as _;
use crate::args::duration::seconds;
use crate::args::short_triggers::{REBOOT_REQUIRED, expression, short_form};

const MAX_TRIGGERED: &str = "20%";
const MAX_STARTS: i32 = 3;

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Trigger")]
pub(super) struct TriggerFlags {
    /// Drain a node and run its action each time this trigger becomes true for the node: reboot-required,
    /// condition=TYPE[=STATUS], taint=KEY, or a CEL expression over the variable node. Unavailable nodes of the pool
    /// count against --max-unavailable even if they are not triggered. Implies --continuous.
    #[arg(long, value_name = "TRIGGER", value_parser = trigger)]
    when: Option<Trigger>,
    /// How long the trigger must stay true before the node's drain starts [default: 0].
    #[arg(long, value_name = "DURATION", value_parser = seconds, requires = "when")]
    when_for: Option<i32>,
    /// Trip the circuit breaker when more nodes than this are triggered at once, such as 5 or 10%. The rollout then
    /// starts no further node until you run rollout resume [default: 20% if --when is a condition or a taint].
    #[arg(long, value_name = "COUNT", value_parser = limit, requires = "when")]
    max_triggered: Option<IntOrString>,
    /// Trip the circuit breaker when more nodes than this would start within --max-starts-per. The rollout then starts no
    /// further node until you run rollout resume [default: 3 if --when is a condition or a taint].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..), requires = "when")]
    max_starts: Option<i32>,
    /// The period in which --max-starts counts nodes [default: 1h].
    #[arg(long, value_name = "DURATION", value_parser = seconds, requires = "max_starts")]
    max_starts_per: Option<i32>,
    /// Turn the circuit breaker off: the rollout continues however many nodes are triggered.
    #[arg(long, optional_switch(), requires = "when", conflicts_with_all = ["max_triggered", "max_starts"])]
    no_breaker: Option<bool>,
}

impl TriggerFlags {
    pub(super) fn trigger(&self) -> Option<Trigger> {
        let mut trigger = self.when.clone()?;
        trigger.for_seconds = self.when_for;
        Some(trigger)
    }

    /// The breaker with only the limits that the flags set; `None` if they set none.
    pub(super) fn breaker(&self) -> Option<Breaker> {
        let mut breaker = Breaker::default();
        breaker.max_triggered.clone_from(&self.max_triggered);
        breaker.max_starts = self.max_starts;
        breaker.per_seconds = self.max_starts_per;
        (breaker != Breaker::default()).then_some(breaker)
    }

    /// The breaker that the flags set, with default limits added for a `condition=` or `taint=` trigger. `--no-breaker` turns the
    /// defaults off.
    ///
    /// Such a trigger reports a fault that a whole fleet can have at once. `reboot-required` gets no defaults, since an update is
    /// expected to trigger every node.
    pub(super) fn breaker_with_defaults(&self) -> Option<Breaker> {
        let short = short_form(&self.when.as_ref()?.expression);
        if self.removes_breaker() || short.is_none_or(|short| short == REBOOT_REQUIRED) {
            return self.breaker();
        }
        let mut breaker = self.breaker().unwrap_or_default();
        breaker
            .max_triggered
            .get_or_insert_with(|| IntOrString::String(MAX_TRIGGERED.to_owned()));
        breaker.max_starts.get_or_insert(MAX_STARTS);
        Some(breaker)
    }

    pub(super) fn removes_breaker(&self) -> bool {
        self.no_breaker == Some(true)
    }
}

fn trigger(text: &str) -> Result<Trigger, String> {
    let mut trigger = Trigger::default();
    trigger.expression = expression(text)?;
    CompiledTrigger::compile(&trigger).map_err(|errors| {
        format!("expected reboot-required, condition=TYPE, taint=KEY or a CEL expression over node: {errors}")
    })?;
    Ok(trigger)
}

/// Parses a number of nodes, or a percentage of the rollout's nodes.
pub(super) fn limit(text: &str) -> Result<IntOrString, String> {
    let limit = text
        .parse()
        .map_or_else(|_| IntOrString::String(text.to_owned()), IntOrString::Int);
    max_unavailable(Some(&limit), 1).map_err(|error| error.to_string())?;
    Ok(limit)
}
