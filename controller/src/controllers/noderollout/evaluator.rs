//! Evaluates the rollouts' triggers on a full Node object, not the trimmed one in the cache. A *trigger* (`spec.trigger`) says
//! whether a node needs the rollout's action. The caller keeps the result until the Node changes.

use drydock_client::noderollout::{NodeRollout, Trigger};
use drydock_drain::rollout::TriggerRecord;
use drydock_machinery::rollout::CompiledTrigger;
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use super::children::uid_of;

/// The result of one rollout's trigger on one version of a node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TriggerEvaluation {
    /// The UID of the rollout.
    pub rollout: String,
    /// Whether the trigger is true, or why that is unknown.
    pub result: Result<bool, String>,
    /// The trigger's state from the node's annotation: since when it has been true, and the backoff between repeated actions.
    pub record: TriggerRecord,
}

/// The triggers of rollouts, each with the UID of its rollout.
pub(super) type TriggerSources = Vec<(String, Trigger)>;

/// The compiled triggers of all rollouts.
#[derive(Debug, Default)]
pub(super) struct TriggerEvaluator {
    pub(super) sources: TriggerSources,
    compiled: Vec<Result<CompiledTrigger, String>>,
}

/// The triggers that these rollouts have.
pub(super) fn sources<'a>(rollouts: impl IntoIterator<Item = &'a NodeRollout>) -> TriggerSources {
    let source = |one: &NodeRollout| Some((uid_of(one).to_owned(), one.spec.trigger.clone()?));
    rollouts.into_iter().filter_map(source).collect()
}

impl TriggerEvaluator {
    /// Compiles the triggers. CPU-bound, so call it on a blocking thread.
    pub(super) fn compile(sources: TriggerSources) -> Self {
        let compile = |trigger| CompiledTrigger::compile(trigger).map_err(|errors| errors.to_string());
        let compiled = sources.iter().map(|(_, trigger)| compile(trigger)).collect();
        Self { sources, compiled }
    }

    /// Evaluates every trigger on the node. `value` returns the node as JSON. CPU-bound, so call it on a blocking thread.
    pub(super) fn evaluate<'a>(&self, node: &Node, value: impl Fn() -> &'a Value) -> Vec<TriggerEvaluation> {
        let all = self.sources.iter().zip(&self.compiled);
        all.map(|((uid, _), compiled)| TriggerEvaluation {
            rollout: uid.clone(),
            result: match compiled {
                Ok(trigger) => trigger.evaluate(value()).map_err(|error| error.to_string()),
                Err(error) => Err(error.clone()),
            },
            record: TriggerRecord::of(node, uid),
        })
        .collect()
    }
}
