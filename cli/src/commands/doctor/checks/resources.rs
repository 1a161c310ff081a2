//! Checks that the limit ranges and quotas of the install namespace admit Drydock's pods and PVC, with the chart's default
//! resources.

use std::collections::BTreeMap;

use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_machinery::policy_expression::Quantity;
use k8s_openapi::api::core::v1::{LimitRangeItem, ResourceQuota};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use kube::ResourceExt as _;

use super::{Check, Facts, Finding, Fix, INSTALLER, Prerequisites, SERVER};

pub(super) const CHECK: Check = Check("Resources");

/// The Helm chart's default resources for a component's only container, which has no CPU limit. A test compares these values with
/// the chart.
pub(super) struct Defaults {
    pub(super) name: &'static str,
    /// How many pods the component needs room for: its replicas and, for a Deployment, the extra pod of a rolling update.
    pub(super) pods: i128,
    pub(super) cpu_request: &'static str,
    pub(super) memory_request: &'static str,
    pub(super) memory_limit: &'static str,
}

pub(super) const DEFAULTS: [Defaults; 3] = [
    Defaults {
        name: SERVER,
        pods: 1,
        cpu_request: "200m",
        memory_request: "512Mi",
        memory_limit: "6Gi",
    },
    Defaults {
        name: CONTROLLER,
        pods: 3,
        cpu_request: "100m",
        memory_request: "128Mi",
        memory_limit: "6Gi",
    },
    Defaults {
        name: INSTALLER,
        pods: 3,
        cpu_request: "10m",
        memory_request: "32Mi",
        memory_limit: "512Mi",
    },
];
pub(super) const CLAIM_SIZE: &str = "10Gi";

/// Parses a quantity into billionths of its unit. An invalid quantity is 0.
fn amount(text: &str) -> i128 {
    Quantity::parse(text).map_or(0, Quantity::nanos)
}

fn entry<'a>(list: Option<&'a BTreeMap<String, Text>>, resource: &str) -> Option<&'a str> {
    Some(&list?.get(resource)?.0)
}

pub(super) fn check(facts: &Facts, found: &Prerequisites) -> Option<Finding> {
    let (mut violations, mut default_cpu_limit) = (Vec::new(), None);
    for range in found.limit_ranges.iter().flatten() {
        for item in range.spec.iter().flat_map(|spec| &spec.limits) {
            default_cpu_limit = default_cpu_limit.or(entry(item.default.as_ref(), "cpu"));
        }
    }
    for range in found.limit_ranges.iter().flatten() {
        let items = range.spec.iter().flat_map(|spec| &spec.limits);
        let broken = items.flat_map(|item| outside_range(item, default_cpu_limit));
        violations.extend(broken.map(|text| format!("The LimitRange {} {text}.", range.name_any())));
    }
    for quota in found.quotas.iter().flatten() {
        let broken = over_quota(quota, default_cpu_limit).into_iter();
        violations.extend(broken.map(|text| format!("The ResourceQuota {} {text}.", quota.name_any())));
    }
    (!violations.is_empty()).then(|| {
        CHECK.warning(
            format!(
                "With the chart's default resources, the namespace {} would reject some of Drydock's objects. {}",
                facts.namespace,
                violations.join(" ")
            ),
            Fix::advice(
                "Relax those limits, choose another namespace with -n, or set the chart's resources: see docs/install/helm.md#resources.",
            ),
        )
    })
}

/// Describes how the chart's defaults violate this entry of a `LimitRange`. Follows the rules of
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/plugin/pkg/admission/limitranger/admission.go>.
fn outside_range(item: &LimitRangeItem, cpu_limit: Option<&str>) -> Vec<String> {
    let mut uses = Vec::new();
    match item.type_.as_str() {
        "PersistentVolumeClaim" => uses.push((SERVER, "storage", CLAIM_SIZE, Some(CLAIM_SIZE))),
        "Container" | "Pod" => {
            for one in &DEFAULTS {
                uses.push((one.name, "memory", one.memory_request, Some(one.memory_limit)));
                uses.push((one.name, "cpu", one.cpu_request, cpu_limit));
            }
        }
        _ => {}
    }
    let violation = |(name, resource, request, limit): (&str, &str, &str, Option<&str>)| {
        let bound = |list: &Option<_>| entry(list.as_ref(), resource).map(str::to_owned);
        let (max, ratio) = (bound(&item.max), bound(&item.max_limit_request_ratio));
        if let Some(min) = bound(&item.min).filter(|min| amount(request) < amount(min)) {
            return Some(format!(
                "requires a {resource} request of at least {min}, and {name} requests {request}"
            ));
        }
        let Some(limit) = limit else {
            return max
                .or(ratio)
                .map(|_| format!("requires a {resource} limit, and {name} has none"));
        };
        if let Some(max) = max.filter(|max| amount(limit) > amount(max)) {
            return Some(format!(
                "allows at most {max} of {resource}, and {name} asks for {limit}"
            ));
        }
        if bound(&item.default).is_some() && amount(limit) < amount(request) {
            return Some(format!(
                "sets a {resource} limit of {limit}, and {name} requests {request}"
            ));
        }
        let ratio = ratio.filter(|ratio| {
            amount(limit).saturating_mul(amount("1")) > amount(ratio).saturating_mul(amount(request))
        })?;
        Some(format!(
            "allows a {resource} limit of {ratio} times the request, and {name} has {limit} and {request}"
        ))
    };
    uses.into_iter().filter_map(violation).collect()
}

/// How the chart's defaults exceed this quota. A quota with scopes is not checked, since it may not count Drydock's pods.
fn over_quota(quota: &ResourceQuota, cpu_limit: Option<&str>) -> Vec<String> {
    let spec = quota
        .spec
        .as_ref()
        .filter(|spec| spec.scope_selector.is_none() && spec.scopes.iter().all(Vec::is_empty));
    let total = |each: &dyn Fn(&Defaults) -> i128| -> i128 {
        DEFAULTS
            .iter()
            .map(|one| each(one).saturating_mul(one.pods))
            .fold(0, i128::saturating_add)
    };
    let violation = |(resource, hard): (&String, &Text)| {
        let needed = match resource.as_str() {
            "cpu" | "requests.cpu" => total(&|one| amount(one.cpu_request)),
            "memory" | "requests.memory" => total(&|one| amount(one.memory_request)),
            "limits.memory" => total(&|one| amount(one.memory_limit)),
            "limits.cpu" => match cpu_limit {
                Some(limit) => total(&|_| amount(limit)),
                None => return Some("requires a CPU limit, and Drydock's pods have none".to_owned()),
            },
            "pods" | "count/pods" => total(&|_| amount("1")),
            "requests.storage" => amount(CLAIM_SIZE),
            "persistentvolumeclaims" | "count/persistentvolumeclaims" => amount("1"),
            _ => return None,
        };
        let used = quota
            .status
            .as_ref()
            .and_then(|status| entry(status.used.as_ref(), resource))
            .unwrap_or("0");
        (needed.saturating_add(amount(used)) > amount(&hard.0))
            .then(|| format!("allows {} of {resource}, of which {used} is used, and the rest is too little for Drydock and its rolling updates", hard.0))
    };
    spec.iter()
        .flat_map(|spec| spec.hard.iter().flatten())
        .filter_map(violation)
        .collect()
}
