//! Checks that evictions by other programs, such as `kubectl drain`, reach the bridge: Drydock's admission webhook on evictions.
//!
//! The webhook fails open, so a broken one causes no errors. `doctor` therefore sends a probe: the dry run of an eviction, which
//! the controller recognizes and replies to.

use std::collections::BTreeMap;

use drydock_analysis::installation::components;
use drydock_analysis::installation::components::is_by_name;
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::placement::{Pinned, Placement, Volumes};
use drydock_drain::self_test::NAMESPACE_FLAG;
use drydock_drain::text::hints::BRIDGE_PROBE_POD;
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::admissionregistration::v1::{RuleWithOperations, ValidatingWebhook};
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;

use super::broken_webhooks::{REPAIR_WEBHOOK, is_unreachable};
use super::permissions::cannot_read;
use super::{Check, Facts, Finding, Fix, SERVER, Status, WEBHOOK, certificates, chart, scheduling};
use crate::error::Error;
use crate::output::abridged;

pub(super) const CHECK: Check = Check("Bridge");
/// The preferred namespaces for the probe: every cluster has them, and tenants usually do not control their admission policies.
const BUILT_IN_NAMESPACES: [&str; 3] = ["default", "kube-public", "kube-node-lease"];
/// In how many namespaces the probe is sent at most, if admission denies it in the first.
const MAX_PROBE_NAMESPACES: usize = 10;
const UNPROTECTED: &str =
    "Other programs, such as kubectl drain, therefore evict pods without surges and hooks.";

fn webhook(facts: &Facts) -> Option<&ValidatingWebhook> {
    facts.webhook.as_ref().ok()?.as_ref()?.webhooks.as_ref()?.first()
}

fn selector(facts: &Facts) -> Selector {
    let selector =
        webhook(facts).and_then(|webhook| Selector::try_from(webhook.namespace_selector.as_ref()?).ok());
    selector.unwrap_or(Selector::everything())
}

fn selects(selector: &Selector, labels: &BTreeMap<String, String>) -> bool {
    selector.matches(|key| labels.get(key).map(String::as_str))
}

/// Whether the webhook's selector is known to leave this namespace out.
pub(crate) fn excludes(facts: &Facts, name: &str) -> bool {
    let mut namespaces = facts.namespaces.iter().flatten();
    let found = namespaces.find(|one| one.metadata.name.as_deref() == Some(name));
    found.is_some_and(|namespace| !selects(&selector(facts), namespace.labels()))
}

/// Whether one of the bridge's webhooks has this name.
pub(crate) fn is_named(facts: &Facts, name: &str) -> bool {
    webhook(facts).is_some_and(|webhook| webhook.name == name)
}

/// The namespaces in which to probe the bridge, best first. The webhook's selector matches each of them.
pub(crate) fn probe_namespaces(facts: &Facts) -> Vec<&str> {
    let selector = selector(facts);
    let Ok(namespaces) = &facts.namespaces else {
        let is_selected = |name: &&str| is_by_name(&selector) && selector.matches(|_| Some(*name));
        return BUILT_IN_NAMESPACES.into_iter().filter(is_selected).collect();
    };
    let is_usable =
        |one: &&Namespace| one.metadata.deletion_timestamp.is_none() && selects(&selector, one.labels());
    let mut names: Vec<_> = namespaces
        .iter()
        .filter(is_usable)
        .filter_map(|one| one.metadata.name.as_deref())
        .collect();
    names.sort_by_key(|name| !BUILT_IN_NAMESPACES.contains(name));
    names.truncate(MAX_PROBE_NAMESPACES);
    names
}

/// Whether the response to a probe in this namespace is sure to have the bridge's warning, if the bridge has received the probe.
/// kube-apiserver limits the total size of warnings, so a tenant's policies could crowd that warning out.
pub(crate) fn expects_warning(facts: &Facts, namespace: &str) -> bool {
    BUILT_IN_NAMESPACES.contains(&namespace) && facts.has_ready_controller()
}

/// Whether the bridge should be at work, but no probe has shown whether kube-apiserver reaches it.
pub(super) fn is_untested(facts: &Facts) -> bool {
    why_idle(facts).is_none() && !matches!(facts.is_bridge_reached, Ok(Some(_)))
}

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let mut findings = vec![reachability(facts)];
    if findings.iter().all(|one| one.status != Status::Failed) {
        findings.extend(self_test(facts));
    }
    findings.extend(untested(facts));
    findings.extend(single_controller(facts));
    findings.extend(exclusions(facts));
    findings.extend(pinned_server(facts));
    findings
}

fn is_enabled(facts: &Facts) -> bool {
    let controller = facts.workload(CONTROLLER);
    controller.is_some_and(|one| components::flag(&one.spec.template, "--eviction-bridge") == Some("true"))
}

/// If the bridge is off or selects no namespace, a clause that says so.
pub(super) fn why_idle(facts: &Facts) -> Option<&'static str> {
    match (&facts.webhook, &facts.is_bridge_reached, &facts.namespaces) {
        (Ok(None), ..) if !is_enabled(facts) => Some("The bridge is off"),
        (Ok(Some(_)), Ok(None), Ok(_)) => Some("The bridge's namespaceSelector matches no namespace"),
        _ => None,
    }
}

fn reachability(facts: &Facts) -> Finding {
    let is_registered = match facts
        .workloads
        .as_ref()
        .and(facts.pods.as_ref())
        .and(facts.webhook.as_ref())
    {
        Ok(webhook) => webhook.is_some(),
        Err(error) => return CHECK.unread(WEBHOOK, error),
    };
    match (is_registered, is_enabled(facts)) {
        (false, false) => {
            let fix = facts.release().map(|release| chart::turn_bridge_on(facts, release));
            let message = "The bridge is off: drains by other programs get no surge or hooks.";
            CHECK.finding(Status::Skipped, message.to_owned(), fix)
        }
        (false, true) => CHECK.failed(format!("The webhook {WEBHOOK} is missing. {UNPROTECTED}"), reapply(facts)),
        // The webhook answered the probe, so the bridge is on although the argument is missing: the flag can also come from a
        // file or the environment.
        (true, false) if is_reached(facts) => probed(facts),
        (true, false) => CHECK.warning(
            format!("The webhook {WEBHOOK} exists, but no controller has the argument --eviction-bridge."),
            Fix::new(
                "Enable the bridge, or delete the webhook. Until you apply the webhook again, other programs then \
                 evict pods without surges and hooks:",
                format!("kubectl delete validatingwebhookconfiguration {WEBHOOK}"),
            ),
        ).leaves_unprotected(true),
        (true, true) if cannot_read(facts, AdmissionWebhook::EVICTIONS) && !is_reached(facts) => CHECK.failed(
            format!("The controller may not list and watch the webhook {WEBHOOK}, and so lacks its secret path. {UNPROTECTED}"),
            facts.reapply(Some("bridge/rbac.yaml")),
        ),
        (true, true) if !facts.has_ready_controller() => CHECK.failed(
            format!("No controller is ready to serve the webhook {WEBHOOK}."),
            facts.unready_controller(),
        ).follows_outage(true),
        (true, true) if lacks_secret(facts) => CHECK.failed(
            format!("The path of the webhook {WEBHOOK} has no secret, so the controller rejects its calls. {UNPROTECTED}"),
            scheduling::write_secret(),
        ),
        (true, true) => probed(facts),
    }
}

const fn is_reached(facts: &Facts) -> bool {
    matches!(facts.is_bridge_reached, Ok(Some(true)))
}

fn lacks_secret(facts: &Facts) -> bool {
    webhook(facts).is_some_and(|one| {
        AdmissionWebhook::EVICTIONS
            .secret_path(&one.client_config)
            .is_none()
    })
}

fn reapply(facts: &Facts) -> Fix {
    facts.reapply(Some("bridge/webhook.yaml"))
}

fn probed(facts: &Facts) -> Finding {
    match (&facts.is_bridge_reached, &facts.namespaces) {
        (Ok(Some(true)), _) => CHECK.ok(format!("kube-apiserver reaches the webhook {WEBHOOK}.")),
        (Ok(Some(false)), _) => unreached(facts),
        (Ok(None), Ok(_)) => CHECK.skipped(format!(
            "The webhook {WEBHOOK} was not tested, because its namespaceSelector matches no namespace."
        )),
        (Ok(None), Err(error)) => CHECK.skipped(format!(
            "The webhook {WEBHOOK} was not tested, because it is unknown which namespaces it selects: {error}"
        )),
        (Err(Error::Refused(cause)), _) => CHECK.warning(
            format!("The bridge could not be tested, because admission denied the dry run of an eviction. Cause: {cause}"),
            if is_unreachable(cause) {
                Fix::advice(REPAIR_WEBHOOK)
            } else {
                Fix::advice(&format!(
                    "Exempt dry runs of an eviction of the pod {BRIDGE_PROBE_POD}, which does not exist, from the policy or \
                     webhook that the cause names."
                ))
            },
        ),
        (Err(error), _) => CHECK.unread(&format!("Whether kube-apiserver reaches {WEBHOOK}"), error),
    }
}

fn unreached(facts: &Facts) -> Finding {
    let (cause, fix) = explanation(facts).unwrap_or_else(|| {
        let fix = Fix::advice(
            "Let the control plane reach the controller's port on every node (firewall, NetworkPolicy), or change that \
             port (Helm: controller.port): see docs/install/helm.md#managed-clusters.",
        );
        ("The webhook's configuration shows no fault.".to_owned(), fix)
    });
    let message =
        format!("Three dry runs of an eviction did not reach the webhook {WEBHOOK}. {cause} {UNPROTECTED}");
    CHECK.failed(message, fix)
}

/// Looks in the webhook's configuration and its Service for the reason why evictions do not reach the controller. Returns the
/// cause and its fix.
fn explanation(facts: &Facts) -> Option<(String, Fix)> {
    let Some(webhook) = webhook(facts) else {
        return Some((
            "The ValidatingWebhookConfiguration lists no webhook.".to_owned(),
            reapply(facts),
        ));
    };
    let remove = |field: &str| {
        Fix::new(
            "Remove that setting from the webhook, and from any tool that would add it again:",
            format!(
                "kubectl patch validatingwebhookconfiguration {WEBHOOK} --type=json -p '[{{op: remove, path: /webhooks/0/{field}}}]'"
            ),
        )
    };
    let service = webhook.client_config.service.as_ref().filter(|service| {
        (service.namespace.as_str(), service.name.as_str()) == (facts.namespace.as_str(), CONTROLLER)
            && service.port.is_none_or(|port| port == 443)
    });
    let objects = webhook
        .object_selector
        .as_ref()
        .and_then(|selector| Selector::try_from(selector).ok());
    let mut conditions = webhook.match_conditions.iter().flatten().enumerate();
    let endpoints = facts.controller_endpoints.as_deref().ok();
    Some(if !webhook.rules.iter().flatten().any(covers_evictions) {
        (
            "The webhook's rules do not match the creation of pods/eviction.".to_owned(),
            reapply(facts),
        )
    } else if objects.is_some_and(|selector| !selector.matches(|_| None)) {
        let cause = "The webhook's objectSelector is matched against the Eviction, which has no labels, and not against the pod.";
        (cause.to_owned(), remove("objectSelector"))
    } else if service.is_none() {
        let cause = format!(
            "The webhook does not call port 443 of the Service {}/{CONTROLLER}.",
            facts.namespace
        );
        (cause, reapply(facts))
    } else if certificates::of_bridge(facts)
        .iter()
        .any(|finding| finding.status == Status::Failed)
    {
        let fix = Fix::advice("Follow the fix for the webhook's caBundle under Certificates, above.");
        (
            "The webhook's caBundle does not verify the controller's certificate.".to_owned(),
            fix,
        )
    } else if endpoints.is_some_and(|slices| !scheduling::has_ready_endpoint(slices)) {
        (
            format!("The Service {CONTROLLER} is missing, or has no ready endpoint."),
            facts.reapply(None),
        )
    } else {
        let (index, condition) = conditions
            .find(|(_, one)| one.name != "by-others" || !one.expression.contains(":drydock-controller'"))?;
        let cause = format!(
            "The webhook's match condition {} is not Drydock's, and may exclude the eviction.",
            condition.name
        );
        (cause, remove(&format!("matchConditions/{index}")))
    })
}

fn covers_evictions(rule: &RuleWithOperations) -> bool {
    let has = |list: Option<&Vec<String>>, wanted: &[&str]| {
        list.into_iter()
            .flatten()
            .any(|one| wanted.contains(&one.as_str()))
    };
    has(rule.api_groups.as_ref(), &["", "*"])
        && has(rule.api_versions.as_ref(), &["v1", "*"])
        && has(rule.operations.as_ref(), &["CREATE", "*"])
        && has(
            rule.resources.as_ref(),
            &["pods/eviction", "pods/*", "*/eviction", "*/*"],
        )
        && rule.scope.as_deref() != Some("Cluster")
}

/// Warns if the leading controller's own test of the bridge fails. That test can fail although `doctor`'s probe succeeds: the
/// leader may call another kube-apiserver, and may probe a namespace that this user may not.
fn self_test(facts: &Facts) -> Option<Finding> {
    let failure = facts.self_test.as_ref()?;
    if excludes(facts, &failure.namespace) {
        let message = format!(
            "The controller's self-test fails, but proves nothing: the webhook does not select the namespace {}, in which \
             the self-test sends its dry runs.",
            failure.namespace
        );
        return Some(CHECK.warning(message, move_self_test()));
    }
    let fix = Fix::advice(
        "If you have just repaired the bridge, wait 30 s for the next self-test. Otherwise let every kube-apiserver reach the \
         controller's port, and check that the webhook selects that namespace: see docs/operations/alerts.md#drydockbridgeunreachable.",
    );
    Some(CHECK.warning(failure.to_string(), fix).leaves_unprotected(true))
}

/// Warns if the leader's own test of the bridge has long had no result. A fault of the bridge would then raise no alert.
fn untested(facts: &Facts) -> Option<Finding> {
    let note = facts.untested.as_ref()?;
    let message = format!(
        "The controller's self-test has had no result since {:.0} in the namespace {}, so no alert fires if \
         kube-apiserver cannot reach the bridge. Cause: {}",
        note.since, note.namespace, note.cause
    );
    Some(CHECK.warning(message, move_self_test()))
}

fn move_self_test() -> Fix {
    Fix::advice(&format!(
        "Set the controller's {NAMESPACE_FLAG} (Helm: controller.extraArgs) to a namespace that the webhook selects, and \
         in which admission allows evictions: see docs/reference/eviction-bridge.md#the-self-test."
    ))
}

/// Warns if a single controller serves the webhook. The webhook fails open from that controller's eviction until its successor is
/// ready, which is when the other pods of the drained node are evicted.
fn single_controller(facts: &Facts) -> Option<Finding> {
    let controller = facts.workload(CONTROLLER).filter(|one| one.spec.replicas == 1)?;
    webhook(facts)?;
    let fix = facts.kubectl(
        "Run two controllers. With Helm, also set controller.replicas=2, or the next upgrade undoes this command:",
        &format!("scale {} --replicas=2", controller.reference()),
    );
    let message = "Only one controller serves the bridge. When its node is drained, other programs evict pods without \
                   surges and hooks until its successor is ready.";
    Some(CHECK.warning(message, fix).leaves_unprotected(true))
}

/// Lists the namespaces that the webhook excludes. This is not a warning: an exclusion is the administrator's choice, and the
/// manifests themselves exclude Drydock's own namespace.
fn exclusions(facts: &Facts) -> Option<Finding> {
    let selector = selector(facts);
    let excluded = facts
        .namespaces
        .iter()
        .flatten()
        .filter(|one| !selects(&selector, one.labels()));
    let names: Vec<_> = excluded.map(kube::ResourceExt::name_any).collect();
    (!names.is_empty()).then(|| {
        CHECK.ok(format!(
            "The bridge excludes these namespaces, so other programs evict their pods without surges and hooks: {}.",
            abridged(&names)
        ))
    })
}

/// Warns if the bridge is on, and Drydock's only server has a volume that cannot move to another node. Other programs' drains
/// evict that server anyway, and its replacement cannot reach the data from another node.
fn pinned_server(facts: &Facts) -> Option<Finding> {
    let is_single = facts.workload(SERVER)?.spec.replicas == 1;
    if !is_single || !matches!(facts.webhook, Ok(Some(_))) {
        return None;
    }
    let mut pods = facts.pods.iter().flatten();
    let server = pods.find(|pod| components::component(pod) == Some(SERVER))?;
    let mut volumes = Volumes::new();
    for volume in facts.volumes.as_ref().ok()? {
        // A volume that has outlived its claim still names it, and a new claim of the server has the same name.
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        if matches!(phase, Some("Released" | "Failed")) {
            continue;
        }
        let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        let key = claim.and_then(|claim| claim.namespace.clone().zip(claim.name.clone()));
        volumes.extend(key.map(|key| (key, volume.clone())));
    }
    let nodes: Vec<_> = facts.nodes.iter().flatten().collect();
    let placement = Placement::new(&nodes, &[], &[], &volumes);
    let cause = placement.elsewhere(server).err();
    let cause = cause.filter(|cause| matches!(cause, Pinned::Volume(_) | Pinned::HostPath))?;
    Some(CHECK.warning(
        format!(
            "Drydock's only server cannot move to another node: {cause}. After another program has drained the \
             server's node, further drains get no surges or hooks until that node returns."
        ),
        Fix::advice("Use a volume that can move between nodes: see docs/operations/backup-restore.md#change-the-storageclass. \
            Or run several servers: see docs/install/high-availability.md."),
    ).leaves_unprotected(true))
}
