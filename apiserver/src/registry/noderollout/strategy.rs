//! The strategy of NodeRollout: which rules run for which write.

use drydock_client::nodemaintenance::DaemonSetPods;
use drydock_client::noderollout::NodeRolloutSpec;
use drydock_machinery::field_error::ErrorList;
use drydock_machinery::rollout::expression_warnings;
use drydock_proto::kinds::noderollout::KIND;
use drydock_proto::kinds::noderollout::v1alpha3::default_action;
use serde_json::{Map, Value};

use super::{status, validation};
use crate::registry::nodemaintenance::NodeMaintenanceStrategy;
use crate::registry::strategy::{Strategy, WriteContext};
use crate::registry::view::{part, text};
use crate::registry::{nulls, restored};

const PAUSED: &str = "/spec/paused";
const SKIPPED_NODES: &str = "/spec/skippedNodes";

/// The rules of NodeRollout.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeRolloutStrategy;

impl Strategy for NodeRolloutStrategy {
    /// Validation compiles the CEL expressions in `spec.gates` and `spec.trigger`, which can be slow.
    fn is_heavy(&self) -> bool {
        true
    }

    fn check_sent(&self, sent: &Value) -> Result<Vec<String>, ErrorList> {
        Ok(nulls::warnings(sent))
    }

    fn prepare_for_create(&self, object: &mut Value, context: &WriteContext) {
        default_empty_action(object);
        restored::annotate_if_from_velero(KIND.kind, object, context.now);
    }

    fn validate(&self, object: &Value, context: &WriteContext) -> ErrorList {
        part(object, "spec").map_or_else(
            |errors| errors,
            |spec| validation::validate(text(object, "/metadata/name"), &spec, context),
        )
    }

    fn warnings_on_create(&self, object: &Value) -> Vec<String> {
        // Reuse the NodeMaintenance's warnings about the node selector, which is at `spec.nodeSelector` in both kinds.
        let mut warnings = NodeMaintenanceStrategy.warnings_on_create(object);
        let spec: NodeRolloutSpec = part(object, "spec").unwrap_or_default();
        if spec.template.daemon_set_pods == Some(DaemonSetPods::Drain) && spec.action.external.is_none() {
            warnings.push(
                "spec.template.daemonSetPods: Drain evicts DaemonSet pods that the rollout's Job, or the \
                 node after a reboot, may need"
                    .to_owned(),
            );
        }
        warnings.extend(expression_warnings(&spec));
        warnings
    }

    fn warnings_on_update(&self, new: &Value, old: &Value) -> Vec<String> {
        let is_changed = |pointer: &&str| new.pointer(pointer) != old.pointer(pointer);
        if !["/spec/gates", "/spec/trigger"].iter().any(is_changed) {
            return Vec::new();
        }
        expression_warnings(&part(new, "spec").unwrap_or_default())
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value, context: &WriteContext) {
        default_empty_action(new);
        restored::annotate_if_updated_by_velero(KIND.kind, new, old, context.now);
    }

    fn validate_update(&self, new: &Value, old: &Value, context: &WriteContext) -> ErrorList {
        let errors = || {
            Ok(validation::validate_change(
                &part(new, "spec")?,
                &part(old, "spec")?,
                context,
            ))
        };
        errors().unwrap_or_else(|errors: ErrorList| errors)
    }

    fn stops_work(&self, new: &Value, old: &Value) -> bool {
        let is_paused = |object: &Value| object.pointer(PAUSED) == Some(&Value::Bool(true));
        let skipped = |object: &Value| {
            object
                .pointer(SKIPPED_NODES)
                .and_then(Value::as_array)
                .map_or(0, Vec::len)
        };
        (is_paused(new) && !is_paused(old)) || skipped(new) > skipped(old)
    }

    fn stop_fields(&self) -> &'static [&'static str] {
        &[PAUSED, SKIPPED_NODES]
    }

    fn validate_status_update(&self, new: &Value, _: &Value, _: &WriteContext) -> ErrorList {
        part(new, "status").map_or_else(|errors| errors, |new| status::validate(&new))
    }
}

/// Gives an empty action the same default as an absent one: the Rust client sends `{}` for an action that is not set.
fn default_empty_action(object: &mut Value) {
    if let Some(action) = object.pointer_mut("/spec/action")
        && action.as_object().is_some_and(Map::is_empty)
    {
        *action = default_action();
    }
}
