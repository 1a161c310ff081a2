//! [`Rule::NothingIsDestroyed`]. The maintenances of stories leave `unmanagedPods` and `emptyDirPods` unset.

use super::Judge;
use crate::scenes::findings::{Findings, first_of};
use crate::scenes::fragile::{is_fragile, judge};
use crate::scenes::history::{Change, uid};
use crate::scenes::story::Rule;
use crate::scenes::story::facts::Drained;

impl Judge<'_> {
    pub(super) fn fragile(&self, findings: &mut Findings) {
        let (history, facts) = (&self.trial.history, self.facts);
        let ever = history.ever();
        let hooks = ever.all("EvictionHook");
        for pod in ever.all("Pod").into_iter().filter(|pod| is_fragile(history, pod)) {
            let [arrival, deletion] = [
                history.first(pod, |_| true),
                history.first(pod, Change::is_deletion),
            ]
            .map(|change| change.map(|change| change.seen));
            let has_met = |drain: &&Drained| {
                drain.has_node_of(pod)
                    && deletion.is_none_or(|at| drain.period.since <= at)
                    && drain.period.until.is_none_or(|until| arrival <= Some(until))
            };
            let (ours, theirs): (Vec<_>, Vec<_>) = facts
                .drains
                .iter()
                .filter(has_met)
                .partition(|drain| drain.by.is_drydock());
            // The bridge protects no such pod, and Drydock carries out an eviction that it has delayed for a hook.
            let exemption = |eviction: &Change| {
                let was_delayed = !theirs.is_empty() && !hooks.is_empty();
                first_of([
                    (facts.passed.contains(uid(pod)) || was_delayed, "another drainer"),
                    (facts.is_doomed(pod, eviction.seen), "spot notice"),
                ])
            };
            if !ours.is_empty() {
                judge(
                    findings,
                    Rule::NothingIsDestroyed,
                    (history, &hooks),
                    pod,
                    exemption,
                );
            }
        }
    }
}
