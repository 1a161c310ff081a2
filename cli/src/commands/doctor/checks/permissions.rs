//! Checks that the user and Drydock's components have the RBAC permissions that they need.

use drydock_analysis::installation::components;
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::names::API_SERVICE;
use serde_json::{Value, json};

use super::{Check, Facts, Finding, Fix, INSTALLER, SERVER};
use crate::terminal::quoted;

const CHECK: Check = Check("Permissions");
/// A placeholder for Drydock's namespace in a [`Rule`].
const OWN_NAMESPACE: &str = "-";

/// Some permissions: space-separated verbs, `RESOURCE[.GROUP][/SUBRESOURCE]`, a namespace and an object's name. An empty
/// namespace or name means all.
type Rule = (&'static str, &'static str, &'static str, &'static str);

/// The permissions that a user needs to drain nodes. The role `drydock-node-operator` grants them.
pub(crate) const OF_USER: &[Rule] = &[
    (
        "get list create patch delete",
        "nodemaintenances.coordination.k8s.io",
        "",
        "",
    ),
    ("list", "evictionrequests.coordination.k8s.io", "", ""),
    ("get list maintain", "nodes", "", ""),
    ("list", "pods", "", ""),
    ("list", "poddisruptionbudgets.policy", "", ""),
];

/// A sample of each component's essential permissions. Drydock's manifests must grant them, which a cluster test checks by
/// running `doctor`.
pub(crate) const OF_COMPONENTS: [(&str, &[Rule]); 3] = [
    (
        SERVER,
        &[
            ("create", "tokenreviews.authentication.k8s.io", "", ""),
            ("create", "subjectaccessreviews.authorization.k8s.io", "", ""),
            (
                "get",
                "configmaps",
                "kube-system",
                "extension-apiserver-authentication",
            ),
            ("list watch", "namespaces", "", ""),
            ("list watch", "nodes", "", ""),
            ("get", "pods", "", ""),
            (
                "watch",
                "validatingwebhookconfigurations.admissionregistration.k8s.io",
                "",
                "",
            ),
        ],
    ),
    (
        CONTROLLER,
        &[
            ("list watch delete", "pods", "", ""),
            ("create", "pods/eviction", "", ""),
            ("list watch patch", "nodes", "", ""),
            ("list watch", "namespaces", "", ""),
            ("list watch", "poddisruptionbudgets.policy", "", ""),
            ("patch", "poddisruptionbudgets.policy/status", "", ""),
            (
                "list watch create patch delete coordinate",
                "evictionrequests.coordination.k8s.io",
                "",
                "",
            ),
            ("list watch patch", "nodemaintenances.coordination.k8s.io", "", ""),
            ("list watch", "evictioninterceptors.coordination.k8s.io", "", ""),
            ("patch", "evictionrequests.coordination.k8s.io/status", "", ""),
            ("patch", "nodemaintenances.coordination.k8s.io/status", "", ""),
            (
                "get update",
                "leases.coordination.k8s.io",
                OWN_NAMESPACE,
                CONTROLLER,
            ),
            (
                "list watch patch coordinate",
                "noderollouts.coordination.k8s.io",
                "",
                "",
            ),
            ("patch", "noderollouts.coordination.k8s.io/status", "", ""),
            ("create", "nodemaintenances.coordination.k8s.io", "", ""),
            ("list watch", "services", "", ""),
            // To protect Drydock's own pods in a drain.
            ("get", "apiservices.apiregistration.k8s.io", "", API_SERVICE),
            ("get", "persistentvolumes", "", ""),
            ("get", "persistentvolumeclaims", OWN_NAMESPACE, ""),
            ("get", "services", OWN_NAMESPACE, SERVER),
            ("patch", "pods", OWN_NAMESPACE, ""),
        ],
    ),
    (
        INSTALLER,
        &[
            (
                "get create patch",
                "apiservices.apiregistration.k8s.io",
                "",
                API_SERVICE,
            ),
            ("get", "secrets", OWN_NAMESPACE, "drydock-apiserver-serving"),
            ("list", "endpointslices.discovery.k8s.io", OWN_NAMESPACE, ""),
        ],
    ),
];

/// The further permissions that the controller needs if it runs with `--surge-argo-rollouts`.
pub(crate) const FOR_ARGO: &[Rule] = &[("list watch", "rollouts.argoproj.io", "", "")];

/// Some of the permissions that the controller needs to surge pods (to start a replacement before an eviction). `doctor` does not
/// check them if `--surge` is off.
pub(crate) const FOR_SURGE: &[Rule] = &[
    ("list watch", "deployments.apps", "", ""),
    ("list watch", "replicasets.apps", "", ""),
];

/// The controller's flags that make it serve a webhook.
const WEBHOOK_FLAGS: [(&str, AdmissionWebhook); 4] = [
    ("--eviction-bridge", AdmissionWebhook::EVICTIONS),
    ("--eviction-bridge", AdmissionWebhook::OWN_EVICTIONS),
    ("--preemption-bridge", AdmissionWebhook::PREEMPTIONS),
    ("--daemonset-gate", AdmissionWebhook::DAEMON_SET_PODS),
];

/// As [`reviews`], for the permissions with which the controller reads the secret paths of the webhooks that it serves.
pub(crate) fn for_webhooks(facts: &Facts) -> Vec<(String, Value)> {
    let controller = facts.workload(CONTROLLER);
    let is_set =
        |flag| controller.is_some_and(|one| components::flag(&one.spec.template, flag) == Some("true"));
    let served = WEBHOOK_FLAGS.into_iter().filter(|(flag, _)| is_set(flag));
    served.flat_map(|(_, webhook)| for_webhook(webhook)).collect()
}

fn for_webhook(webhook: AdmissionWebhook) -> impl Iterator<Item = (String, Value)> {
    let resource = if webhook.is_mutating {
        "mutatingwebhookconfigurations.admissionregistration.k8s.io"
    } else {
        "validatingwebhookconfigurations.admissionregistration.k8s.io"
    };
    let all = reviews(&[("list watch", resource, "", webhook.configuration)], "").into_iter();
    all.map(move |(words, attributes)| (format!("{words} {}", webhook.configuration), attributes))
}

/// Whether the controller is known to lack a permission to read this webhook's configuration.
pub(super) fn cannot_read(facts: &Facts, webhook: AdmissionWebhook) -> bool {
    let of_controller = facts
        .denied
        .iter()
        .filter(|(component, _)| *component == CONTROLLER);
    let mut denied = of_controller.flat_map(|(_, read)| read.iter().flatten());
    denied.any(|one| for_webhook(webhook).any(|(words, _)| words == *one))
}

/// Expands the rules into single permissions, each as text for the user and as the `resourceAttributes` of an access review.
pub(crate) fn reviews(rules: &[Rule], own_namespace: &str) -> Vec<(String, Value)> {
    let mut reviews = Vec::new();
    for &(verbs, path, namespace, name) in rules {
        let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        let namespace = if namespace == OWN_NAMESPACE {
            own_namespace
        } else {
            namespace
        };
        for verb in verbs.split(' ') {
            let attributes = json!({
                "verb": verb, "group": group, "resource": resource, "subresource": subresource,
                "namespace": namespace, "name": name,
            });
            reviews.push((format!("{verb} {path}"), attributes));
        }
    }
    reviews
}

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    if facts.is_standalone() {
        return vec![CHECK.skipped("Standalone mode has no RBAC.")];
    }
    let mut findings = vec![match &facts.denied_to_user {
        Err(error) => CHECK.unread("Your own permissions", error),
        Ok(denied) if denied.is_empty() => CHECK.ok("You may drain nodes."),
        Ok(denied) => CHECK.warning(format!("You may not {}.", denied.join(", ")), bind(facts)),
    }];
    for (component, read) in &facts.denied {
        let fix = facts.reapply(match *component {
            SERVER => Some("rbac/apiserver.yaml"),
            // The roles for the webhooks are in other files.
            CONTROLLER if AdmissionWebhook::ALL.iter().any(|one| cannot_read(facts, *one)) => None,
            CONTROLLER => Some("rbac/controller.yaml"),
            _ => None,
        });
        let is_optional = |one: &String| *component == CONTROLLER && purpose(one).is_some();
        findings.push(match read {
            Err(error) => CHECK.unread(component, error),
            Ok(denied) if denied.is_empty() => {
                CHECK.ok(format!("{component} has its essential permissions."))
            }
            Ok(denied) if denied.iter().all(is_optional) => {
                let mut purposes: Vec<_> = denied.iter().filter_map(|one| purpose(one)).collect();
                purposes.dedup();
                let (purposes, denied) = (purposes.join(" and "), denied.join(", "));
                CHECK
                    .warning(
                        format!("{component} lacks these permissions, which it needs {purposes}: {denied}."),
                        fix,
                    )
                    .leaves_unprotected(true)
            }
            Ok(denied) => CHECK.failed(format!("{component} may not {}.", denied.join(", ")), fix),
        });
    }
    findings
}

/// What the controller needs this permission for. `None` unless the permission is in `FOR_SURGE` or `FOR_ARGO`.
fn purpose(permission: &str) -> Option<&'static str> {
    let has_it = |rules| reviews(rules, "").iter().any(|(words, _)| words == permission);
    [("to surge pods", FOR_SURGE), ("to surge Argo Rollouts", FOR_ARGO)]
        .into_iter()
        .find_map(|(purpose, rules)| has_it(rules).then_some(purpose))
}

fn bind(facts: &Facts) -> Fix {
    const ROLE: &str = "drydock-node-operator";
    Fix {
        text: format!("To drain nodes, have an administrator bind the role {ROLE} of this release."),
        command: facts.user.as_ref().map(|user| {
            let name = quoted(&format!("{ROLE}-{}", user.replace(['/', '%'], "-")));
            format!(
                "kubectl create clusterrolebinding {name} --clusterrole={ROLE} --user={}",
                quoted(user)
            )
        }),
    }
}
