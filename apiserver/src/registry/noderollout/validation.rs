//! Validates the spec of a NodeRollout, field by field. A NodeRollout takes a pool of nodes through maintenance, and creates a
//! NodeMaintenance from `spec.template` for each node.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::NodeMaintenanceSpec;
use drydock_client::noderollout::{
    Action, MAX_LISTED_NODES, MAX_NAME_LENGTH, NodeRolloutSpec, Retry, Timeouts, Until,
};
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath};
use drydock_machinery::names::{dns_label_errors, dns_subdomain_errors, label_key_errors};
use drydock_machinery::rollout::{Gates, Windows, child_spec, immutable_options, max_unavailable};
use serde_json::json;

use super::trigger;
use crate::registry::nodemaintenance::{NodeMaintenanceStrategy, load_balancer_error};
use crate::registry::numbers::{negative_error, range_error};
use crate::registry::strategy::{Strategy as _, WriteContext};

/// Validates the name and the spec of a new NodeRollout.
pub(super) fn validate(name: &str, spec: &NodeRolloutSpec, context: &WriteContext) -> ErrorList {
    let mut errors = ErrorList::new();
    if name.len() > MAX_NAME_LENGTH {
        let path = FieldPath::new("metadata").child("name");
        errors.push(FieldError::too_long(&path, MAX_NAME_LENGTH));
    }
    errors.extend(maintenance_errors(spec, context));
    errors.extend(action_errors(&spec.action, &field("action")));
    let until = spec.action.external.as_ref().map(|external| &external.until);
    if until == Some(&Until::Recovered) && spec.trigger.is_none() {
        let detail = "spec.action.external.until is Recovered";
        errors.push(FieldError::required(&field("trigger"), detail));
    }
    errors.extend(mutable_errors(spec, &NodeRolloutSpec::default()));
    errors
}

/// Validates an update of the spec.
pub(super) fn validate_change(
    new: &NodeRolloutSpec,
    old: &NodeRolloutSpec,
    context: &WriteContext,
) -> ErrorList {
    let immutable = |spec: &NodeRolloutSpec| {
        [
            ("nodeSelector", json!(spec.node_selector)),
            ("template", json!(immutable_options(&spec.template))),
            ("action", json!(spec.action)),
            ("continuous", json!(spec.continuous.unwrap_or_default())),
        ]
    };
    let fields = immutable(new).into_iter().zip(immutable(old));
    let mut errors: ErrorList = fields
        .filter(|(new, old)| new != old)
        .map(|((name, value), _)| FieldError::invalid(&field(name), value, "field is immutable"))
        .collect();
    if errors.is_empty() && new.template != old.template {
        errors.extend(maintenance_errors(new, context));
    }
    errors.extend(mutable_errors(new, old));
    errors
}

fn field(name: &str) -> FieldPath {
    FieldPath::new("spec").child(name)
}

/// Validates `spec.nodeSelector` and `spec.template` by building a NodeMaintenance from them and validating that.
fn maintenance_errors(spec: &NodeRolloutSpec, context: &WriteContext) -> ErrorList {
    let mut maintenance = json!({ "spec": NodeMaintenanceSpec {
        node_selector: spec.node_selector.clone(),
        // Leave this option out, because it requires a selector of one node. The rollout's selector may match many nodes, but
        // each NodeMaintenance that the rollout creates selects one.
        complete_on_uncordon: None,
        ..child_spec(&spec.template, "")
    }});
    NodeMaintenanceStrategy.prepare_for_create(&mut maintenance, context);
    let in_rollout = |error: FieldError| match error.field().strip_prefix("spec.") {
        Some(rest) if !rest.starts_with("nodeSelector") => {
            let path = format!("spec.template.{rest}");
            error.at(path)
        }
        _ => error,
    };
    let errors = NodeMaintenanceStrategy.validate(&maintenance, context);
    let mut errors: ErrorList = errors.into_iter().map(in_rollout).collect();
    let until = spec.action.external.as_ref().map(|external| &external.until);
    if spec.template.complete_on_uncordon == Some(true) && until != Some(&Until::Completed) {
        errors.push(FieldError::forbidden(
            &field("template").child("completeOnUncordon"),
            "requires spec.action.external.until to be Completed",
        ));
    }
    errors
}

fn action_errors(action: &Action, path: &FieldPath) -> ErrorList {
    let members = [
        action.external.is_some(),
        action.job.is_some(),
        action.reboot.is_some(),
    ];
    if members.into_iter().filter(|is_set| *is_set).count() != 1 {
        return FieldError::invalid(
            path,
            json!(action),
            "must have exactly one of external, job and reboot",
        )
        .into();
    }
    let mut errors = ErrorList::new();
    if let Some(Until::Other(other)) = action.external.as_ref().map(|external| &external.until) {
        let path = path.child("external").child("until");
        errors.push(FieldError::not_supported(&path, other.as_str(), Until::KNOWN));
    }
    if let Some(job) = &action.job {
        let path = path.child("job");
        errors.extend(name_errors(
            &job.namespace,
            dns_label_errors,
            &path.child("namespace"),
        ));
        errors.extend(name_errors(
            &job.from_cron_job,
            dns_subdomain_errors,
            &path.child("fromCronJob"),
        ));
    }
    errors
}

/// Validates the mutable fields. `spec.windows` and `spec.gates` are checked only if they differ from `old`, because another
/// release may have accepted values that this release rejects.
fn mutable_errors(spec: &NodeRolloutSpec, old: &NodeRolloutSpec) -> ErrorList {
    let mut errors = ErrorList::new();
    if let Err(error) = max_unavailable(spec.max_unavailable.as_ref(), 0) {
        let value = json!(spec.max_unavailable);
        errors.push(FieldError::invalid(
            &field("maxUnavailable"),
            value,
            &error.to_string(),
        ));
    }
    if !spec.topology_key.is_empty() {
        errors.extend(name_errors(
            &spec.topology_key,
            label_key_errors,
            &field("topologyKey"),
        ));
    }
    if spec.windows != old.windows {
        errors.extend(Windows::parse(&spec.windows).err().unwrap_or_default());
    }
    if spec.gates != old.gates {
        errors.extend(Gates::of(spec).err().unwrap_or_default());
    }
    errors.extend(trigger::validate(spec, old));
    errors.extend(load_balancer_error(spec.load_balancers.as_ref()));
    errors.extend(duration_errors(spec));
    errors.extend(negative_error(
        &field("maxFailed"),
        spec.max_failed.unwrap_or_default(),
    ));
    let skipped = spec.skipped_nodes.iter().map(String::as_str);
    errors.extend(node_list_errors(skipped, &field("skippedNodes"), |item| item));
    errors.extend(retry_errors(&spec.retries, &field("retries")));
    errors
}

fn duration_errors(spec: &NodeRolloutSpec) -> ErrorList {
    let mut errors = ErrorList::new();
    for (name, seconds) in [
        ("drainSeconds", spec.timeouts.drain_seconds),
        ("actionSeconds", spec.timeouts.action_seconds),
        ("returnSeconds", spec.timeouts.return_seconds),
    ] {
        let path = field("timeouts").child(name);
        errors.extend(seconds.and_then(|seconds| range_error(&path, seconds, &(1..=i32::MAX))));
    }
    let (path, seconds) = (
        field("minReadySeconds"),
        spec.min_ready_seconds.unwrap_or_default(),
    );
    errors.extend(negative_error(&path, seconds));
    if seconds > 0 && seconds >= spec.timeouts.return_seconds.unwrap_or(Timeouts::RETURN_SECONDS) {
        errors.push(FieldError::invalid(
            &path,
            seconds,
            "must be less than spec.timeouts.returnSeconds",
        ));
    }
    errors
}

fn retry_errors(retries: &[Retry], path: &FieldPath) -> ErrorList {
    let names = retries.iter().map(|retry| retry.name.as_str());
    let mut errors = node_list_errors(names, path, |item| item.child("name"));
    let undated = retries
        .iter()
        .enumerate()
        .filter(|(_, retry)| retry.start_time.is_none());
    errors.extend(undated.map(|(index, _)| FieldError::required(&path.index(index).child("startTime"), "")));
    errors
}

/// Validates a list of node names, which must be distinct. `name_in` maps the path of a list item to the path of its name.
fn node_list_errors<'a>(
    names: impl ExactSizeIterator<Item = &'a str>,
    path: &FieldPath,
    name_in: fn(FieldPath) -> FieldPath,
) -> ErrorList {
    if names.len() > MAX_LISTED_NODES {
        return FieldError::too_many(path, names.len(), MAX_LISTED_NODES).into();
    }
    let (mut errors, mut seen) = (ErrorList::new(), BTreeSet::new());
    for (index, name) in names.enumerate() {
        let path = name_in(path.index(index));
        errors.extend(name_errors(name, dns_subdomain_errors, &path));
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(&path, name));
        }
    }
    errors
}

/// The errors of a name that must be set and must pass the check `syntax`.
pub(super) fn name_errors(name: &str, syntax: fn(&str) -> Vec<String>, path: &FieldPath) -> ErrorList {
    if name.is_empty() {
        return FieldError::required(path, "").into();
    }
    let details = syntax(name).into_iter();
    details
        .map(|detail| FieldError::invalid(path, name, &detail))
        .collect()
}
