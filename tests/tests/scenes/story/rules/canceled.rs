//! [`Rule::CancelIsFinal`].

use super::{Judge, Loss};
use crate::fixture::name;
use crate::scenes::findings::Findings;
use crate::scenes::history::uid;
use crate::scenes::moves::is_marked;
use crate::scenes::plot::Drainer;
use crate::scenes::story::Rule;
use crate::scenes::story::facts::Drained;

impl Judge<'_> {
    /// Judges a ready pod that Drydock has evicted, or has marked unready for that.
    pub(super) fn canceled(&self, findings: &mut Findings, loss: &Loss<'_>) {
        let (pod, at) = (&*loss.change.object, loss.change.seen);
        if loss.hook.is_some() || self.facts.passed.contains(uid(pod)) {
            return;
        }
        let (blind, mut states) = (self.blind_since(at), self.states_of_node(pod, at));
        states.dedup_by_key(|node| is_marked(&node.object));
        let is_back = states
            .last()
            .is_some_and(|node| !is_marked(&node.object) && node.seen < blind);
        let has_given_up = |drain: &Drained| {
            matches!(drain.by, Drainer::Autoscaler { .. })
                && drain.has_node_of(pod)
                && drain.period.since <= at
        };
        let is_wanted = !is_back || self.facts.is_asked(self.trial, pod, at, at - blind);
        findings.expect_unless(
            Rule::CancelIsFinal,
            is_wanted,
            || {
                self.facts
                    .drains
                    .iter()
                    .any(has_given_up)
                    .then_some("Cluster Autoscaler gave up")
            },
            &format!("{} was evicted after its drain was canceled", name(pod)),
        );
    }
}
