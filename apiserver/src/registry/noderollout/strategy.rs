//! The strategy of NodeRollout: which rules run for which write.

use drydock_client::nodemaintenance::DaemonSetPods;
use drydock_client::noderollout::NodeRolloutSpec;
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath};
use drydock_machinery::rollout::expression_warnings;
use drydock_proto::kinds::noderollout::KIND;
use drydock_proto::kinds::noderollout::v1alpha3::default_action;
use serde_json::{Map, Value};

use super::{status, validation};
use crate::registry::nodemaintenance::NodeMaintenanceStrategy;
use crate::registry::strategy::{Strategy, WriteContext};
use crate::registry::view::{part, text};
use crate::registry::{nulls, restored};

const ACTION: &str = "/spec/action";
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

    /// Updates are not checked, so that a rollout that was stored with a null action can still be paused and deleted.
    fn validate_sent_for_create(&self, sent: &Value) -> ErrorList {
        null_action_error(sent).map_or_default(ErrorList::from)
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

/// Rejects a null in the place of the action. The rollout would get the default action instead, and drain a node on which nobody
/// then works.
///
/// A null beside an action that is set does no harm. Neither does one in the annotation of a rollout from a backup, whose action
/// has got its default.
fn null_action_error(sent: &Value) -> Option<FieldError> {
    let choices = sent.pointer(ACTION).and_then(Value::as_object);
    if choices.is_some_and(|all| all.values().any(|choice| !choice.is_null())) {
        return None;
    }
    let null_in = |object: &Value| {
        let (action, path) = (object.pointer(ACTION)?, FieldPath::new("spec").child("action"));
        let mut choices = ["reboot", "job", "external"].into_iter();
        match choices.find(|name| action.get(name).is_some_and(Value::is_null)) {
            Some(name) => Some(path.child(name)),
            None => action.is_null().then_some(path),
        }
    };
    let path = null_in(sent).or_else(|| null_in(&nulls::last_applied(sent)?))?;
    Some(FieldError::required(
        &path,
        "is null, so the rollout would drain nodes without running an action; write the action as an object, such as reboot: {}",
    ))
}

/// Gives an empty action the same default as an absent one: the Rust client sends `{}` for an action that is not set.
fn default_empty_action(object: &mut Value) {
    if let Some(action) = object.pointer_mut(ACTION)
        && action.as_object().is_some_and(Map::is_empty)
    {
        *action = default_action();
    }
}
