//! Checks that kube-apiserver forwards requests to Drydock's server. The evidence is the `APIService` objects and a real call of
//! the API.
//!
//! The installer is the component that registers the `APIService`. The stand-in is an optional endpoint of the installer. While
//! the server is down, the installer points the `APIService` at the stand-in, so that namespaces can still be deleted.

use drydock_analysis::installation::components;
use drydock_drain::pods::pod_fields;
use drydock_drain::stand_in;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceCondition};

use super::{API_SERVICES, Check, Facts, Finding, Fix, INSTALLER, SERVER, Status, aggregation, workloads};
use crate::error::Error;

pub(super) const CHECK: Check = Check("APIService");
const SERVICE_NOT_FOUND: &str = "ServiceNotFound";

/// The final finding of the report on a cluster without Drydock. `fix` has the command that installs Drydock.
pub(super) fn not_installed(fix: Fix) -> Finding {
    CHECK.failed("Drydock is not installed yet.", fix)
}

pub(super) fn api(facts: &Facts) -> Vec<Finding> {
    let register = || {
        match facts.workload(INSTALLER) {
        Some(_) => Fix {
            text: "The installer registers the API once a server is ready. See what the installer is waiting for:".to_owned(),
            ..facts.logs(INSTALLER)
        },
        // Do not suggest registering the API yet: an APIService without a server would block namespace deletion.
        None if ready(facts, SERVER).next().is_none() && facts.api.is_err() => {
            Fix::advice("Get a server ready first. Only then register the API.")
        }
        None => facts.reapply(Some("apiserver/apiservice.yaml")),
    }
    };
    let mut findings = Vec::new();
    for (name, read) in &facts.api_services {
        findings.push(match read {
            Err(error) => CHECK.unread(name, error),
            Ok(None) if facts.is_standalone() => CHECK.skipped(format!("Standalone mode needs no {name}.")),
            Ok(None) => CHECK.failed(format!("{name} is not registered."), register()),
            Ok(Some(service)) => availability(facts, name, service),
        });
    }
    // Also report a real call of the API, because the `Available` condition can be wrong. That condition lags, and older versions
    // of kube-apiserver set it without verifying the server's certificate.
    findings.push(match &facts.api {
        Ok(()) => CHECK.ok("The API responds."),
        // kube-apiserver has already accepted the user's credential, so this 401 comes from Drydock's server.
        Err(Error::Unauthorized(_)) => CHECK.failed(
            "The server rejects kube-apiserver's credential (401).",
            repair(facts),
        ),
        Err(error) if error.is_forbidden() => CHECK.unread("The API", error),
        Err(Error::NotInstalled) => CHECK.failed("The API is not served.", register()),
        Err(Error::NotAvailable(why)) => {
            CHECK.failed(format!("The API is unavailable: {why}"), repair(facts))
        }
        Err(Error::NoResponse(_)) => CHECK.failed("The API does not respond.", repair(facts)),
        Err(error) => CHECK.failed(format!("The API fails: {error}"), repair(facts)),
    });
    // Mark the failures as effects of the server's outage, unless the server's workload was not found, or
    // `fails_even_with_healthy_server` finds a fault that needs its own repair, such as a missing Service.
    let needs_only_server = !fails_even_with_healthy_server(facts) && facts.workload(SERVER).is_some();
    let with_origin = |one: Finding| {
        let has_failed = one.status == Status::Failed;
        one.follows_outage(has_failed && needs_only_server)
    };
    findings.into_iter().map(with_origin).collect()
}

/// Whether Drydock's server rejects kube-apiserver's requests with 401, or is expected to. A 401 is expected if the server takes
/// its settings from kube-apiserver's `--requestheader-username-headers`, and that flag lacks `X-Remote-User`.
fn rejects_front_proxy(facts: &Facts) -> bool {
    let mut registered = facts
        .api_services
        .iter()
        .flat_map(|(_, read)| read.iter().flatten());
    // Look for a 401 in the `Available` condition, which quotes kube-apiserver's own call: `bad status from URL: 401`. See
    // https://github.com/kubernetes/kube-aggregator/blob/v0.37.2/pkg/controllers/status/remote/remote_available_controller.go
    registered.any(|service| {
        available(service)
            .message
            .is_some_and(|why| why.ends_with(": 401"))
    }) || matches!(facts.api, Err(Error::Unauthorized(_)))
        || aggregation::lacks_user_header(facts)
}

/// Looks for three faults that make requests fail even with a healthy server: the server's Service is gone; the server cannot
/// authenticate kube-apiserver; or the `APIService` points at the stand-in, and no installer runs to switch it back.
pub(super) fn fails_even_with_healthy_server(facts: &Facts) -> bool {
    let registered = facts.api_services.iter();
    rejects_front_proxy(facts)
        || registered
            .flat_map(|(_, read)| read.iter().flatten())
            .any(|service| {
                available(service).reason.as_deref() == Some(SERVICE_NOT_FOUND)
                    || (is_stand_in(service) && !workloads::is_running(facts, INSTALLER))
            })
}

pub(super) fn ready<'a>(facts: &'a Facts, component: &'a str) -> impl Iterator<Item = &'a Pod> {
    facts
        .pods
        .iter()
        .flatten()
        .filter(move |pod| components::component(pod) == Some(component) && pod_fields::is_ready(pod))
}

fn repair(facts: &Facts) -> Fix {
    if facts.workloads.as_ref().is_ok_and(Vec::is_empty) {
        let command = format!(
            "kubectl delete apiservice {} --ignore-not-found",
            API_SERVICES.join(" ")
        );
        return Fix::new(
            "Start the server. Only if Drydock was removed for good, unregister its API. Drydock's objects are then \
             unreachable until you install Drydock again:",
            command,
        );
    }
    if rejects_front_proxy(facts) {
        return Fix {
            text: format!(
                "Drydock's server cannot authenticate the requests that kube-apiserver forwards. {} The server's log has the cause:",
                aggregation::REMEDY
            ),
            ..facts.logs(SERVER)
        };
    }
    facts.kubectl(
        "Fix the findings above. If the server and its node are running, let kube-apiserver reach these endpoints \
         (firewall, NetworkPolicy):",
        &format!("get endpointslices -l kubernetes.io/service-name={SERVER}"),
    )
}

fn available(service: &APIService) -> APIServiceCondition {
    let mut conditions = service
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions
        .find(|one| one.type_ == "Available")
        .cloned()
        .unwrap_or_default()
}

fn is_stand_in(service: &APIService) -> bool {
    let target = service
        .spec
        .as_ref()
        .and_then(|spec| spec.service.as_ref()?.name.as_deref());
    target == Some(stand_in::SERVICE)
}

fn availability(facts: &Facts, name: &str, service: &APIService) -> Finding {
    let available = available(service);
    if is_stand_in(service) {
        return stand_in_finding(
            facts,
            name,
            available.status == "True",
            &available.message.unwrap_or_default(),
        );
    }
    if available.status == "True" {
        return CHECK.ok(format!("{name} is available."));
    }
    let fix = if available.reason.as_deref() == Some(SERVICE_NOT_FOUND) && facts.workload(SERVER).is_some() {
        facts.reapply(Some("apiserver/service.yaml"))
    } else {
        repair(facts)
    };
    let why = available.message.unwrap_or_default();
    CHECK.failed(
        format!("{name} is unavailable, so no namespace can be deleted. Kubernetes reports: {why}"),
        fix,
    )
}

fn stand_in_finding(facts: &Facts, name: &str, is_available: bool, why: &str) -> Finding {
    if is_available {
        return CHECK.failed(
            format!("{name} has no server. The installer's stand-in responds in its place, so namespaces can be deleted."),
            repair(facts),
        );
    }
    let is_stuck_on_stand_in =
        ready(facts, SERVER).next().is_some() && !workloads::is_running(facts, INSTALLER);
    let fix = if is_stuck_on_stand_in {
        Fix::new(
            "A server is ready, but the APIService still points at the stand-in, and no installer runs to change \
             that. Point the APIService at the server yourself:",
            format!(r#"kubectl patch apiservice {name} -p '{{"spec":{{"service":{{"name":"{SERVER}"}}}}}}'"#),
        )
    } else {
        facts.kubectl(
            "Fix the findings above. If the installers and their nodes are running, let kube-apiserver reach the \
             stand-in (firewall, NetworkPolicy):",
            &format!("get endpointslices -l kubernetes.io/service-name={}", stand_in::SERVICE),
        )
    };
    CHECK.failed(
        format!("The stand-in for {name} is unavailable, so no namespace can be deleted: {why}"),
        fix,
    )
}
