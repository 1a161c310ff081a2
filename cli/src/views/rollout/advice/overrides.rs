//! Advice on overriding a NodeRollout's safeguards: its time windows, circuit breaker, `maxUnavailable`, gates (checks that must
//! pass) and its protection of pods.
//!
//! The advice names the harmless option first, such as waiting. It then offers the override, and says what that risks.

use drydock_analysis::explain::{Advice, LONG_WAIT, patch, text_only, with_command};
use drydock_client::noderollout::{Gate, Phase};
use drydock_drain::plan::Protection;
use drydock_machinery::rollout::max_unavailable;
use jiff::SignedDuration;
use serde_json::{Value, json};

use super::{RESOURCE, RolloutAdviser};
use crate::terminal::quoted;

/// If the next window opens within this time, the advice is only to wait.
const NEAR_WINDOW: SignedDuration = SignedDuration::from_hours(1);

impl RolloutAdviser<'_> {
    pub(super) fn window(&self) -> Vec<Advice> {
        let mut advice = vec![text_only(
            "Wait: the rollout continues when its next window opens.",
        )];
        if self
            .progress
            .next_window
            .is_none_or(|next| next.duration_since(self.now) > NEAR_WINDOW)
        {
            advice.extend(self.patch(
                "Or remove the windows. Nodes are then drained now, and at any time of day:",
                &json!({"windows": null}),
            ));
        }
        advice
    }

    pub(super) fn breaker(&self) -> Vec<Advice> {
        vec![
            with_command(
                "When this many nodes match the trigger, they often share one cause that a drain does not fix. Check the nodes:",
                "kubectl get nodes",
            ),
            with_command(
                "Reset the breaker only if you want the rollout to drain all those nodes and run its action on them:",
                self.command("resume"),
            ),
            with_command(
                "To stop the rollout from starting more nodes after that:",
                self.command("pause"),
            ),
        ]
    }

    pub(super) fn limit(&self) -> Vec<Advice> {
        let mut advice = vec![with_command(
            "Nodes that are not ready, cordoned or in a maintenance count as unavailable. Wait until the work on those \
             nodes is done, or repair them:",
            "kubectl get nodes",
        )];
        let names: Vec<String> = self
            .skippable
            .unavailable
            .iter()
            .map(|name| quoted(name))
            .collect();
        if !names.is_empty() {
            advice.push(with_command(
                format!(
                    "Or skip those nodes{}. They miss the action and no longer count as unavailable, so more nodes are \
                     out of service at once:",
                    self.undo_skip_hint()
                ),
                format!("{} {}", self.command("skip"), names.join(" ")),
            ));
        } else if self.progress.in_phase(Phase::Failed).next().is_none() {
            // Offer no override, since no node is known to be stuck. For example, a limit other than this rollout's
            // `maxUnavailable` was reached, or the nodes were not read.
            return advice;
        }
        let total = usize::try_from(self.progress.counts.total).unwrap_or_default();
        let limit = self.skippable.limit.unwrap_or_else(|| {
            max_unavailable(self.rollout.spec.max_unavailable.as_ref(), total).unwrap_or(1)
        });
        let raised = limit.saturating_add(1);
        advice.extend(self.patch(
            &format!(
                "Or let {raised} nodes be unavailable at once. Evicted pods may then find no free capacity, and a \
                 workload without a PDB can lose more replicas. Control-plane nodes are still drained one at a time:"
            ),
            &json!({"maxUnavailable": raised}),
        ));
        advice
    }

    /// Offers to remove the closed gate. For a gate on alerts or on objects, the offer comes only after a long wait. Such a gate
    /// often closes for some minutes after each node, for example while a storage cluster recovers.
    pub(super) fn without_gate(&self, closed: &Gate) -> Vec<Advice> {
        let since = self.progress.blocked.as_ref().and_then(|blocked| blocked.since);
        if !closed.is_on_node() && since.is_some_and(|since| self.now.duration_since(since) < LONG_WAIT) {
            return Vec::new();
        }
        let gates = self.rollout.spec.gates.iter();
        let kept: Vec<&Gate> = gates.filter(|gate| gate.name != closed.name).collect();
        let text = format!(
            "Or remove {} from the gates. All remaining nodes are then drained without that check, at the risk of the outage \
             or data loss that it guards against:",
            closed.name
        );
        self.patch(&text, &json!({"gates": kept}))
    }

    /// The advice for a reason that a pod gives, on a node that is being drained or that does not start because of the pod.
    pub(super) fn by_pod(&self, reason: &str) -> Vec<Advice> {
        let mut protections = [Protection::Unmanaged, Protection::EmptyDir].into_iter();
        let Some(protection) = protections.find(|one| one.reason().as_str() == reason) else {
            return self.draining();
        };
        let mut advice = if self.progress.in_phase(Phase::Draining).next().is_some() {
            self.draining()
        } else {
            let wait = text_only(
                "The node stays in service, and starts once the pod is gone or no longer protected. Save the pod's data and \
                 delete it, or ask its owner to. See docs/guides/drain-a-node.md#pods-and-data-that-would-be-lost.",
            );
            [wait].into_iter().chain(self.skip_next()).collect()
        };
        advice.extend(self.patch(
            "Or change the rollout's template to evict all such pods, on every node. Their data is then lost for good:",
            &json!({"template": {protection.field(): "Evict"}}),
        ));
        advice
    }

    fn patch(&self, text: &str, change: &Value) -> Vec<Advice> {
        let object = format!("{RESOURCE} {}", self.progress.name);
        patch(text, &object, &self.rollout.metadata, &self.rollout.spec, change)
    }
}
