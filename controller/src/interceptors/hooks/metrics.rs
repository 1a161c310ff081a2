//! Metrics about EvictionHooks and their attempts.

use drydock_client::evictionhook::ACCEPTED;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::cache::stores::Stores;
use crate::runtime::metrics::{Counts, Label, MetricSet, PlainCounter, registered};

#[derive(Debug)]
pub(super) struct HookMetrics {
    attempts: Family<Label, PlainCounter>,
}

impl MetricSet for HookMetrics {
    fn new(to: &mut Registry) -> Self {
        let (name, help) = (
            "evictionhook_controller_attempts",
            "Finished attempts of hooks by result",
        );
        Self {
            attempts: registered(to, name, help, Family::default()),
        }
    }
}

impl HookMetrics {
    pub(super) fn count_attempt(&self, result: &'static str) {
        self.attempts
            .get_or_create(&[("result", result.to_owned())])
            .0
            .inc();
    }
}

/// Counts the hooks, and the slots (entries for pods) in their status. Called at each scrape.
pub(super) fn counts(stores: &Stores) -> Vec<Counts> {
    let mut hooks = Counts::new(
        "evictionhook_controller_hooks",
        "reason",
        "Hooks by the reason of their condition Accepted",
    );
    let mut slots = Counts::new(
        "evictionhook_controller_slots",
        "phase",
        "Slots of hooks by phase",
    );
    for hook in stores.hooks.all() {
        let Some(status) = &hook.status else { continue };
        for accepted in status.conditions.iter().filter(|one| one.type_ == ACCEPTED) {
            hooks.count(&accepted.reason);
        }
        for slot in &status.slots {
            slots.count(slot.phase.as_str());
        }
    }
    vec![hooks, slots]
}
