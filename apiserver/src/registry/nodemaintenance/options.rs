//! Validates the options in a NodeMaintenance's spec, such as which pods to drain, timeouts, escalation and load balancers.

use drydock_client::nodemaintenance::{
    DaemonSetPods, LoadBalancers, NodeMaintenanceSpec, NodeSelector, PodPolicy, Stage,
};
use drydock_machinery::disposable_volumes;
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath};
use drydock_machinery::selector::label::validate_label_selector;

use crate::registry::numbers::negative_error;

/// Validates the values of the options.
pub(super) fn validate(spec: &NodeMaintenanceSpec) -> ErrorList {
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    if let Some(selector) = &spec.pod_selector {
        errors.extend(validate_label_selector(selector, &path.child("podSelector")));
    }
    if let Some(DaemonSetPods::Other(other)) = &spec.daemon_set_pods {
        errors.push(FieldError::not_supported(
            &path.child("daemonSetPods"),
            other.as_str(),
            DaemonSetPods::KNOWN,
        ));
    }
    for (name, policy, supported) in [
        (
            "unmanagedPods",
            &spec.unmanaged_pods,
            PodPolicy::FOR_UNMANAGED_PODS,
        ),
        ("emptyDirPods", &spec.empty_dir_pods, PodPolicy::KNOWN),
    ] {
        if let Some(policy) = policy
            .as_ref()
            .filter(|policy| !supported.contains(&policy.as_str()))
        {
            errors.push(FieldError::not_supported(
                &path.child(name),
                policy.as_str(),
                supported,
            ));
        }
    }
    if let Some(entries) = &spec.disposable_volumes {
        errors.extend(disposable_volumes::validate(
            entries,
            &path.child("disposableVolumes"),
        ));
    }
    if spec.complete_on_uncordon == Some(true) && !spec.node_selector.as_ref().is_some_and(names_one_node) {
        let detail = "requires a spec.nodeSelector that names one node: one term with matchFields of metadata.name with In";
        errors.push(FieldError::forbidden(&path.child("completeOnUncordon"), detail));
    }
    errors.extend(negative_error(
        &path.child("gracePeriodSeconds"),
        spec.grace_period_seconds.unwrap_or_default(),
    ));
    let (steps, below) = (
        spec.escalation.clone().unwrap_or_default(),
        path.child("escalation"),
    );
    for (parent, name, seconds) in [
        (&path, "entryTimeoutSeconds", spec.entry_timeout_seconds),
        (
            &path,
            "volumeDetachTimeoutSeconds",
            spec.volume_detach_timeout_seconds,
        ),
        (&path, "busyPodTimeoutSeconds", spec.busy_pod_timeout_seconds),
        (&path, "ttlSecondsAfterComplete", spec.ttl_seconds_after_complete),
        (
            &below,
            "skipInterceptorsAfterSeconds",
            steps.skip_interceptors_after_seconds,
        ),
        (
            &below,
            "ignoreBudgetsAfterSeconds",
            steps.ignore_budgets_after_seconds,
        ),
        (
            &below,
            "ignoreTerminatingAfterSeconds",
            steps.ignore_terminating_after_seconds,
        ),
    ] {
        errors.extend(seconds.and_then(|seconds| negative_error(&parent.child(name), seconds)));
    }
    errors.extend(load_balancer_error(spec.load_balancers.as_ref()));
    errors
}

/// Validates `spec.loadBalancers`, of a NodeMaintenance or a NodeRollout.
pub(in crate::registry) fn load_balancer_error(options: Option<&LoadBalancers>) -> Option<FieldError> {
    let path = FieldPath::new("spec")
        .child("loadBalancers")
        .child("delaySeconds");
    negative_error(&path, options?.delay_seconds?)
}

fn names_one_node(selector: &NodeSelector) -> bool {
    let [term] = selector.node_selector_terms.as_slice() else {
        return false;
    };
    term.match_fields
        .iter()
        .any(|field| field.operator == "In" && field.values.len() == 1)
}

/// Validates an update of the options. `podSelector`, `daemonSetPods` and `loadBalancers` may change only while the stored stage
/// is Idle or Cordon.
pub(super) fn validate_change(new: &NodeMaintenanceSpec, old: &NodeMaintenanceSpec) -> ErrorList {
    let mut errors = validate(new);
    let daemon_set_pods = |spec: &NodeMaintenanceSpec| spec.daemon_set_pods.clone().unwrap_or_default();
    for (name, is_changed) in [
        ("podSelector", new.pod_selector != old.pod_selector),
        ("daemonSetPods", daemon_set_pods(new) != daemon_set_pods(old)),
        ("loadBalancers", new.load_balancers != old.load_balancers),
    ] {
        if is_changed && !matches!(old.stage, Stage::Idle | Stage::Cordon) {
            let detail = format!(
                "may change only while the stage is Idle or Cordon, and it is {}",
                old.stage
            );
            errors.push(FieldError::forbidden(
                &FieldPath::new("spec").child(name),
                &detail,
            ));
        }
    }
    errors
}
