//! The strategy of NodeMaintenance: which rules run for which write.

use drydock_client::nodemaintenance::Stage;
use drydock_machinery::field_error::ErrorList;
use drydock_proto::kinds::nodemaintenance::KIND;
use serde_json::{Value, json};

use super::transitions::{validate_spec_change, validate_status_change};
use super::{drain_plan, validation, warnings};
use crate::registry::restored;
use crate::registry::strategy::{Strategy, VersionOrigin, WriteContext};
use crate::registry::view::{part, text};

const STAGE: &str = "/spec/stage";
/// The fields that an update may add or lengthen even when the embedded store is full, so that nodes can return to service.
///
/// A change of the stage qualifies only if the new stage is Complete. The annotations record the start or failure of a
/// NodeRollout's action (such as a reboot) on a drained node. The node normally returns to service only after that action.
const STOP_FIELDS: [&str; 4] = [
    STAGE,
    "/metadata/annotations/noderollout.coordination.k8s.io~1exec",
    "/metadata/annotations/noderollout.coordination.k8s.io~1failed",
    "/metadata/annotations/noderollout.coordination.k8s.io~1reboot",
];

/// The rules of NodeMaintenance.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeMaintenanceStrategy;

impl Strategy for NodeMaintenanceStrategy {
    fn prepare_for_create(&self, object: &mut Value, context: &WriteContext) {
        complete_plan(object);
        restored::annotate_if_from_velero(KIND.kind, object, context.now);
    }

    fn validate(&self, object: &Value, _: &WriteContext) -> ErrorList {
        part(object, "spec").map_or_else(
            |errors| errors,
            |spec| validation::validate_spec(&spec, plan_of(object)),
        )
    }

    fn warnings_on_create(&self, object: &Value) -> Vec<String> {
        part(object, "spec").map_or_else(|_| Vec::new(), |spec| warnings::empty_term_warnings(&spec))
    }

    fn warning_on_create_through(&self, origin: VersionOrigin) -> Option<&'static str> {
        (origin == VersionOrigin::OtherVersion).then_some(warnings::PODS_ARE_PROTECTED)
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value, context: &WriteContext) {
        // Add the default steps to the drain plan, as on create. A client may resend its manifest's plan without them, which
        // would otherwise count as a change of the immutable plan.
        complete_plan(new);
        restored::annotate_if_updated_by_velero(KIND.kind, new, old, context.now);
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &WriteContext) -> ErrorList {
        let errors = || -> Result<ErrorList, ErrorList> {
            let (spec, before) = (part(new, "spec")?, part(old, "spec")?);
            Ok(validate_spec_change(&spec, &before, plan_of(new), plan_of(old)))
        };
        errors().unwrap_or_else(|errors| errors)
    }

    fn warnings_on_update(&self, new: &Value, _: &Value) -> Vec<String> {
        self.warnings_on_create(new)
    }

    fn stops_work(&self, new: &Value, old: &Value) -> bool {
        let mut changed = STOP_FIELDS
            .into_iter()
            .filter(|field| new.pointer(field) != old.pointer(field));
        changed.any(|field| field != STAGE || text(new, STAGE) == Stage::Complete.as_str())
    }

    fn stop_fields(&self) -> &'static [&'static str] {
        &STOP_FIELDS
    }

    fn validate_status_update(&self, new: &Value, old: &Value, _: &WriteContext) -> ErrorList {
        let errors = || {
            Ok(validate_status_change(
                &part(new, "status")?,
                &part(old, "status")?,
            ))
        };
        errors().unwrap_or_else(|errors: ErrorList| errors)
    }
}

fn plan_of(object: &Value) -> &[Value] {
    object
        .pointer("/spec/drainPlan")
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

fn complete_plan(object: &mut Value) {
    let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else {
        return;
    };
    let plan = spec.entry("drainPlan").or_insert_with(|| json!([]));
    if plan.is_null() {
        *plan = json!([]);
    }
    if let Some(plan) = plan.as_array_mut() {
        drain_plan::add_default_steps(plan);
    }
}
