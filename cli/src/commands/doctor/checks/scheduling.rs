//! Checks three optional webhooks: one intercepts the scheduler's preemptions, one adds a scheduling gate to new DaemonSet pods,
//! and one gets the evictions of a single drydock-apiserver.
//!
//! All fail open, so a broken one causes no error that a user would notice. Unlike the eviction webhook, they are not tested with
//! a dry run, which would not reach them.

use drydock_analysis::installation::components;
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::webhooks::AdmissionWebhook;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use super::{AnyWebhookConfig, Check, Facts, Finding, Fix, Read, WebhookFeature};

pub(crate) const PREEMPTION: WebhookFeature = WebhookFeature {
    check: Check("Preemption"),
    kind: "validatingwebhookconfiguration",
    name: "drydock-preemption",
    flag: Some("--preemption-bridge"),
    effect: "preemptions bypass interceptors",
};

pub(crate) const GATE: WebhookFeature = WebhookFeature {
    check: Check("DaemonSets"),
    kind: "mutatingwebhookconfiguration",
    name: "drydock-daemonset-gate",
    flag: Some("--daemonset-gate"),
    effect: "new DaemonSet pods get no scheduling gate",
};

pub(crate) const OWN_EVICTIONS: WebhookFeature = WebhookFeature {
    check: Check("Bridge"),
    kind: "validatingwebhookconfiguration",
    name: AdmissionWebhook::OWN_EVICTIONS.configuration,
    flag: None,
    effect: "other programs evict drydock-apiserver before the pods that need it",
};

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let all = facts.scheduling.iter();
    all.filter_map(|(feature, read)| webhook(facts, feature, read))
        .collect()
}

/// Checks a feature's webhook. Returns `None` if the feature seems to be off: no webhook was found, and the controller lacks the
/// feature's flag.
fn webhook(
    facts: &Facts,
    feature: &WebhookFeature,
    read: &Read<Option<AnyWebhookConfig>>,
) -> Option<Finding> {
    let WebhookFeature {
        check,
        kind,
        name,
        flag,
        effect,
    } = *feature;
    let Some(flag) = flag else {
        return missing_secret(feature, read.as_ref().ok()?.as_ref()?);
    };
    let controller = facts.workload(CONTROLLER);
    let is_enabled = controller.is_some_and(|one| components::flag(&one.spec.template, flag) == Some("true"));
    Some(match (read, is_enabled) {
        (Ok(None) | Err(_), false) => return None,
        (Err(error), true) => check.unread(name, error),
        (Ok(None), true) => check.failed(
            format!("The webhook {name} is missing, so {effect}."),
            facts.reapply(None),
        ),
        (Ok(Some(_)), false) => match &facts.workloads {
            Err(error) => check.unread(name, error),
            // Only a warning: the controller may get the setting from a file or the environment instead of an argument.
            Ok(_) => check.warning(
                format!("The webhook {name} exists, but no controller has the argument {flag}."),
                Fix::new(
                    &format!("Give the controller that argument, or delete the webhook. Until you apply the webhook \
                        again, {effect}:"),
                    format!("kubectl delete {kind} {name}"),
                ),
            ),
        },
        (Ok(Some(configuration)), true) => served(facts, feature, configuration),
    })
}

/// The remedy for a webhook whose path has no secret.
pub(super) fn write_secret() -> Fix {
    Fix::new(
        "A running drydock-installer writes the secret within seconds. Without an installer, run this in Drydock's \
         source directory:",
        "deploy/bridge/secret.sh".to_owned(),
    )
}

fn missing_secret(feature: &WebhookFeature, configuration: &AnyWebhookConfig) -> Option<Finding> {
    let WebhookFeature {
        check, name, effect, ..
    } = *feature;
    let known = AdmissionWebhook::ALL
        .into_iter()
        .find(|one| one.configuration == name)?;
    let mut webhooks = configuration.webhooks.iter();
    webhooks
        .any(|one| known.secret_path(&one.client_config).is_none())
        .then(|| {
            check.failed(
                format!("The path of the webhook {name} has no secret, so {effect}."),
                write_secret(),
            )
        })
}

fn served(facts: &Facts, feature: &WebhookFeature, configuration: &AnyWebhookConfig) -> Finding {
    let WebhookFeature {
        check, name, effect, ..
    } = *feature;
    if let Some(failure) = missing_secret(feature, configuration) {
        return failure;
    }
    let slices = match &facts.controller_endpoints {
        Ok(slices) => slices,
        Err(error) => return check.unread(&format!("The endpoints of the webhook {name}"), error),
    };
    if has_ready_endpoint(slices) {
        let scope = schedulers(configuration).map(|users| {
            format!(
                " It applies only to schedulers with these user names: {users} (Helm: preemption.schedulers)."
            )
        });
        return check.ok(format!(
            "The webhook {name} has a ready endpoint.{}",
            scope.unwrap_or_default()
        ));
    }
    // A Service with a selector has an `EndpointSlice` even without pods. So if there is no slice, the Service is missing.
    let fix = if slices.is_empty() {
        facts.reapply(None)
    } else {
        facts.unready_controller()
    };
    check
        .failed(
            format!("The Service {CONTROLLER} has no ready endpoint for the webhook {name}, so {effect}."),
            fix,
        )
        .follows_outage(!slices.is_empty())
}

pub(super) fn has_ready_endpoint(slices: &[EndpointSlice]) -> bool {
    let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    // Count an endpoint without the `ready` condition as ready, as kube-apiserver does:
    // https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/util/proxy/proxy.go
    endpoints.any(|one| one.conditions.as_ref().and_then(|all| all.ready) != Some(false))
}

/// The user names of the schedulers that the webhook is limited to, parsed from the match condition that the chart writes.
fn schedulers(configuration: &AnyWebhookConfig) -> Option<String> {
    let webhooks = configuration.webhooks.iter();
    let mut conditions = webhooks.flat_map(|one| one.match_conditions.iter().flatten());
    let list = conditions.find_map(|one| one.expression.strip_prefix("request.userInfo.username in "))?;
    Some(serde_json::from_str::<Vec<String>>(list).ok()?.join(", "))
}
