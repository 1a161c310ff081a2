//! Gives a pod the defaults that its replacement gets from the namespace's `LimitRanges`.
//!
//! See <https://github.com/kubernetes/kubernetes/blob/v1.34.3/plugin/pkg/admission/limitranger/admission.go>.

use std::collections::HashMap;

use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::{LimitRangeItem, Pod};

use crate::resize::TemplateSize;

/// The annotation that says which defaults a pod got, such as `LimitRanger plugin set: cpu, memory request for container a; cpu
/// limit for init container b`. Of several `LimitRanges`, only the last that set any is recorded.
pub(crate) const DEFAULTED: &str = "kubernetes.io/limit-ranger";

/// What [`DEFAULTED`] says, unless the Vertical Pod Autoscaler has replaced the defaults. It would do so again.
pub(crate) fn record(pod: &Pod) -> Option<&str> {
    pod_fields::annotation(pod, DEFAULTED).filter(|_| pod_fields::annotation(pod, "vpaUpdates").is_none())
}

/// The resources in a [`record`], by the container's name and by `request` or `limit`.
fn parse(record: &str) -> HashMap<(&str, &str), &str> {
    let clauses = record.trim_start_matches("LimitRanger plugin set: ").split("; ");
    let parsed = clauses.filter_map(|clause| {
        let (what, container) = clause.split_once(" for ")?;
        let (resources, part) = what.rsplit_once(' ')?;
        Some(((container.rsplit(' ').next()?, part), resources))
    });
    parsed.collect()
}

/// Replaces the defaults in `record` by those in `items`, and adds those that the pod lacks.
pub(crate) fn apply(
    pod: &Pod,
    record: Option<&str>,
    template: Option<&TemplateSize>,
    items: &[&LimitRangeItem],
) -> Pod {
    let (mut pod, old) = (pod.clone(), record.map_or_default(parse));
    let specs = pod.spec.iter_mut();
    for container in specs.flat_map(|spec| {
        spec.containers
            .iter_mut()
            .chain(spec.init_containers.iter_mut().flatten())
    }) {
        let (name, resources) = (
            container.name.as_str(),
            container.resources.get_or_insert_default(),
        );
        for (part, own) in [
            ("limit", &mut resources.limits),
            ("request", &mut resources.requests),
        ] {
            let (own, is_limit) = (own.get_or_insert_default(), part == "limit");
            for resource in old.get(&(name, part)).into_iter().flat_map(|all| all.split(", ")) {
                own.remove(resource);
            }
            let defaults = items.iter().flat_map(|item| {
                if is_limit {
                    &item.default
                } else {
                    &item.default_request
                }
            });
            // In reverse, so that the first default for a resource is inserted last.
            let mut defaults: Vec<_> = defaults.flatten().rev().collect();
            defaults.retain(|(resource, _)| {
                !own.contains_key(*resource)
                    || (record.is_some() && template.is_some_and(|size| size.lacks(name, resource, is_limit)))
            });
            own.extend(
                defaults
                    .into_iter()
                    .map(|(resource, amount)| (resource.clone(), amount.clone())),
            );
        }
    }
    pod
}
