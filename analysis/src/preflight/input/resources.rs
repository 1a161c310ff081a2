//! Computes the resources that a pod uses on a node or in a quota.

use std::collections::BTreeMap;

use drydock_drain::pods::pod_fields::host_ports;
use drydock_machinery::policy_expression::Quantity as Amount;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Amounts by resource name, in billionths of a unit.
pub(crate) type Amounts = BTreeMap<String, i128>;
type Quantities = BTreeMap<String, Quantity>;

/// One whole unit of a resource in [`Amounts`], such as one CPU.
pub(crate) const ONE: i128 = 1_000_000_000;
/// The name prefix of host ports in [`Amounts`]. Each port is modeled as a resource of which a node has one unit.
pub(crate) const HOST_PORT: &str = "host port ";

pub(crate) fn amounts(quantities: Option<&Quantities>) -> Amounts {
    let all = quantities.into_iter().flatten();
    all.filter_map(|(name, quantity)| Some((name.clone(), Amount::parse(&quantity.0).ok()?.nanos())))
        .collect()
}

pub(crate) fn merge(into: &mut Amounts, other: Amounts, by: fn(i128, i128) -> i128) {
    for (name, amount) in other {
        let known = into.entry(name).or_default();
        *known = by(*known, amount);
    }
}

/// The pod's total requests or limits, whichever `part` selects, according to its spec.
///
/// Sidecars run beside the main containers, so their amounts are added. The other init containers run one at a time, before the
/// main containers. So the total is the larger of what the running pod needs and what it needs during any init container. A
/// pod-level amount replaces that total, and the pod's overhead is added. See `PodRequests` in
/// <https://github.com/kubernetes/component-helpers/blob/v0.37.2/resource/helpers.go>.
pub(crate) fn total(pod: &Pod, part: fn(&ResourceRequirements) -> Option<&Quantities>) -> Amounts {
    let (mut running, mut peak) = (Amounts::new(), Amounts::new());
    let Some(spec) = &pod.spec else { return running };
    for container in spec.init_containers.iter().flatten() {
        let mut starting = amounts(container.resources.as_ref().and_then(part));
        merge(&mut starting, running.clone(), i128::saturating_add);
        if container.restart_policy.as_deref() == Some("Always") {
            running = starting;
        } else {
            merge(&mut peak, starting, i128::max);
        }
    }
    for container in &spec.containers {
        merge(
            &mut running,
            amounts(container.resources.as_ref().and_then(part)),
            i128::saturating_add,
        );
    }
    merge(&mut running, peak, i128::max);
    running.extend(amounts(spec.resources.as_ref().and_then(part)));
    merge(
        &mut running,
        amounts(spec.overhead.as_ref()),
        i128::saturating_add,
    );
    running.retain(|_, amount| *amount > 0);
    running
}

pub(crate) fn requests(pod: &Pod) -> Amounts {
    let mut requests = total(pod, |resources| resources.requests.as_ref());
    requests.insert("pods".to_owned(), ONE);
    for (number, protocol) in pod.spec.iter().flat_map(host_ports) {
        requests.insert(format!("{HOST_PORT}{number}/{protocol}"), ONE);
    }
    requests
}

pub(crate) fn limits(pod: &Pod) -> Amounts {
    total(pod, |resources| resources.limits.as_ref())
}

pub(crate) fn priority(pod: &Pod) -> i32 {
    pod.spec
        .as_ref()
        .and_then(|spec| spec.priority)
        .unwrap_or_default()
}
