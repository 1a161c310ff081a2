//! Predicts whether Pod Security, a `LimitRange` or a `ResourceQuota` rejects the replacement of an evicted pod.
//!
//! It approximates the rules in <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/quota/v1/evaluator/core/pods.go> and
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/plugin/pkg/admission/limitranger/admission.go>.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Container, LimitRange, LimitRangeItem, Namespace, Pod, PodAffinityTerm, ResourceQuota,
};

use super::facts::ClusterFacts;
use super::index::{ByNamespace, by_namespace, namespace};
use super::pod_security::{self, Admission};
use super::resources::{Amounts, ONE, amounts, limits, merge, requests, total};
use super::scope::SimulatedDrain;
use crate::pod_fields;

/// The summed requests and limits of some pods.
#[derive(Default)]
struct QuotaUsage {
    requests: Amounts,
    limits: Amounts,
}

impl QuotaUsage {
    fn of(pod: &Pod) -> Self {
        Self {
            requests: requests(pod),
            limits: limits(pod),
        }
    }

    /// The amount that counts against this resource of a quota.
    fn get(&self, name: &str) -> i128 {
        let amount = match name.strip_prefix("limits.") {
            Some(name) => self.limits.get(name),
            None => self
                .requests
                .get(name.trim_start_matches("requests.").trim_start_matches("count/")),
        };
        amount.copied().unwrap_or_default()
    }
}

/// Quotas, each with its position among all.
type NumberedQuotas<'a> = Vec<(usize, &'a ResourceQuota)>;

/// What the namespaces demand of new pods.
pub(super) struct NamespaceLimits<'a> {
    /// By namespace, and by the `PriorityClass` to which the scope is limited, if any.
    quotas: BTreeMap<(&'a str, Option<&'a str>), NumberedQuotas<'a>>,
    ranges: ByNamespace<'a, LimitRange>,
    namespaces: &'a BTreeMap<String, Namespace>,
}

impl<'a> NamespaceLimits<'a> {
    pub(super) fn new(facts: &'a ClusterFacts) -> Self {
        let mut quotas = BTreeMap::<_, Vec<_>>::new();
        for (position, quota) in deciding_quotas(&facts.quotas).enumerate() {
            for class in priority_classes(quota) {
                let same = quotas.entry((namespace(&quota.metadata), class)).or_default();
                same.push((position, quota));
            }
        }
        Self {
            quotas,
            ranges: by_namespace(&facts.limit_ranges, |one| &one.metadata),
            namespaces: &facts.namespaces,
        }
    }

    /// The limits and defaults that the namespace's `LimitRanges` have for containers.
    pub(super) fn for_containers(&self, namespace: &str) -> Vec<&'a LimitRangeItem> {
        let ranges = self.ranges.get(namespace).into_iter().flatten().copied();
        let items = ranges.flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        items.filter(|item| item.type_ == "Container").collect()
    }

    /// The pod with the defaults that a new pod gets. A running pod lacks those of a newer `LimitRange`.
    pub(super) fn with_defaults<'p>(&self, pod: &'p Pod) -> Cow<'p, Pod> {
        let mut pod = Cow::Borrowed(pod);
        for item in self.for_containers(pod_fields::namespace(&pod)) {
            if let Some(spec) = &mut pod.to_mut().spec {
                for container in spec
                    .containers
                    .iter_mut()
                    .chain(spec.init_containers.iter_mut().flatten())
                {
                    let resources = container.resources.get_or_insert_default();
                    for (own, defaults) in [
                        (&mut resources.limits, &item.default),
                        (&mut resources.requests, &item.default_request),
                    ] {
                        for (name, amount) in defaults.iter().flatten() {
                            own.get_or_insert_default()
                                .entry(name.clone())
                                .or_insert_with(|| amount.clone());
                        }
                    }
                }
            }
        }
        pod
    }

    /// The quotas whose scopes include the pod.
    fn quotas_of<'s>(&'s self, pod: &'s Pod) -> impl Iterator<Item = &'s ResourceQuota> {
        let class = pod
            .spec
            .as_ref()
            .and_then(|spec| spec.priority_class_name.as_deref());
        let lists = [None].into_iter().chain(class.map(Some));
        let lists = lists.filter_map(|class| self.quotas.get(&(pod_fields::namespace(pod), class)));
        let quotas: BTreeMap<_, _> = lists.flatten().copied().collect();
        quotas.into_values().filter(|quota| is_in_scope(quota, pod))
    }

    /// Why a pod like this one is rejected however many others run, as a clause.
    pub(super) fn refusal(&self, pod: &Pod) -> Option<String> {
        let namespace = pod_fields::namespace(pod);
        if let Some(Admission::Rejected(level, what)) = self
            .namespaces
            .get(namespace)
            .map(|one| pod_security::admission(pod, one))
        {
            return Some(format!("the Pod Security level {level} forbids {what}"));
        }
        let pod = self.with_defaults(pod);
        let mut ranges = self.ranges.get(namespace).into_iter().flatten();
        if let Some(range) = ranges.find(|one| violates(one, &pod)) {
            let name = range.metadata.name.as_deref().unwrap_or_default();
            return Some(format!(
                "the LimitRange {name} rejects the pod's requests or limits"
            ));
        }
        self.quotas_of(&pod).find_map(|quota| {
            let (name, missing) = (
                quota.metadata.name.as_deref().unwrap_or_default(),
                unspecified(quota, &pod)?,
            );
            Some(format!(
                "the ResourceQuota {name} requires {missing} in every container"
            ))
        })
    }
}

pub(super) struct QuotaAdmission<'a> {
    limits: &'a NamespaceLimits<'a>,
    drain: &'a SimulatedDrain<'a>,
    /// For each quota, what is freed by evicted pods whose replacements were rejected.
    freed: BTreeMap<*const ResourceQuota, QuotaUsage>,
}

impl<'a> QuotaAdmission<'a> {
    pub(super) const fn new(limits: &'a NamespaceLimits<'a>, drain: &'a SimulatedDrain<'a>) -> Self {
        Self {
            limits,
            drain,
            freed: BTreeMap::new(),
        }
    }

    /// Why the pod's replacement would be rejected, as a clause. `is_surge` says that the replacement starts before the eviction,
    /// so that the pod itself still uses its quota.
    pub(super) fn rejection(&self, pod: &Pod, is_surge: bool) -> Option<String> {
        let size = self.drain.replacement_size(pod);
        if let Some(refusal) = self.limits.refusal(size) {
            return Some(refusal);
        }
        let replacement = self.limits.with_defaults(size);
        let mut quotas = self.limits.quotas_of(&replacement);
        let quota = quotas.find(|one| self.exceeds(one, &replacement, (!is_surge).then_some(pod)))?;
        let name = quota.metadata.name.as_deref().unwrap_or_default();
        Some(format!("the ResourceQuota {name} allows no further pod"))
    }

    /// Records that the pod is evicted, and that its replacement is rejected.
    pub(super) fn free(&mut self, pod: &Pod) {
        for quota in self.limits.quotas_of(pod) {
            let (freed, usage) = (
                self.freed.entry(std::ptr::from_ref(quota)).or_default(),
                QuotaUsage::of(pod),
            );
            merge(&mut freed.requests, usage.requests, i128::saturating_add);
            merge(&mut freed.limits, usage.limits, i128::saturating_add);
        }
    }

    /// Whether the replacement would exceed the quota, once the pod `evicted` no longer uses it.
    fn exceeds(&self, quota: &ResourceQuota, replacement: &Pod, evicted: Option<&Pod>) -> bool {
        let Some(status) = &quota.status else {
            return false;
        };
        let usage = evicted
            .filter(|pod| is_in_scope(quota, pod))
            .map_or_default(QuotaUsage::of);
        let (replacement, used) = (QuotaUsage::of(replacement), amounts(status.used.as_ref()));
        let freed = self.freed.get(&std::ptr::from_ref(quota));
        amounts(status.hard.as_ref()).iter().any(|(name, hard)| {
            let (needed, used) = (replacement.get(name), used.get(name).copied().unwrap_or_default());
            let used = used.saturating_sub(freed.map_or(0, |freed| freed.get(name)));
            let used = used.saturating_sub(usage.get(name));
            needed > 0 && used.saturating_add(needed) > *hard
        })
    }
}

/// The quotas that can be the first to reject a pod. One cannot if, for each of its resources, an earlier quota with the same
/// namespace and scopes has at most as much left.
fn deciding_quotas(quotas: &[ResourceQuota]) -> impl Iterator<Item = &ResourceQuota> {
    let mut least = BTreeMap::<_, Amounts>::new();
    quotas.iter().filter(move |quota| {
        let Some(status) = &quota.status else {
            return false;
        };
        // Scopes are neither ordered nor hashable, but their text is.
        let scopes = format!(
            "{:?}",
            quota
                .spec
                .as_ref()
                .map(|spec| (&spec.scopes, &spec.scope_selector))
        );
        let least = least
            .entry((quota.metadata.namespace.clone(), scopes))
            .or_default();
        let (hard, used, mut decides) = (
            amounts(status.hard.as_ref()),
            amounts(status.used.as_ref()),
            false,
        );
        for name in status.hard.iter().flat_map(BTreeMap::keys) {
            let used = used.get(name).copied().unwrap_or_default();
            let left = hard.get(name).map_or(i128::MAX, |hard| hard.saturating_sub(used));
            if least.get(name).is_none_or(|least| left < *least) {
                least.insert(name.clone(), left);
                decides = true;
            }
        }
        decides
    })
}

/// The classes of which a pod needs one to be in the quota's scope, or only `None` if it needs none.
fn priority_classes(quota: &ResourceQuota) -> BTreeSet<Option<&str>> {
    let selectors = quota.spec.iter().flat_map(|spec| &spec.scope_selector);
    let mut expressions = selectors.flat_map(|all| all.match_expressions.iter().flatten());
    match expressions.find(|one| one.scope_name == "PriorityClass" && one.operator == "In") {
        Some(one) => one
            .values
            .iter()
            .flatten()
            .map(|name| Some(name.as_str()))
            .collect(),
        None => [None].into(),
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| {
        spec.containers
            .iter()
            .chain(spec.init_containers.iter().flatten())
    })
}

/// A container's requests and limits.
fn size(container: &Container) -> [Amounts; 2] {
    let resources = container.resources.as_ref();
    [
        resources.and_then(|all| all.requests.as_ref()),
        resources.and_then(|all| all.limits.as_ref()),
    ]
    .map(amounts)
}

/// A request or limit for CPU or memory that the quota counts, and that one of the pod's containers lacks.
fn unspecified<'q>(quota: &'q ResourceQuota, pod: &Pod) -> Option<&'q str> {
    if pod.spec.as_ref()?.resources.is_some() {
        return None;
    }
    let mut counted = quota.status.as_ref()?.hard.as_ref()?.keys().map(String::as_str);
    counted.find(|name| {
        let (part, resource) = name.split_once('.').unwrap_or(("requests", *name));
        ["cpu", "memory"].contains(&resource)
            && containers(pod).map(size).any(|[requests, limits]| {
                // A request defaults to the limit.
                !limits.contains_key(resource) && (part == "limits" || !requests.contains_key(resource))
            })
    })
}

fn is_in_scope(quota: &ResourceQuota, pod: &Pod) -> bool {
    let Some((scopes, spec)) = quota.spec.as_ref().zip(pod.spec.as_ref()) else {
        return true;
    };
    let is_best_effort = || {
        let sizes = [requests(pod), limits(pod)];
        !sizes
            .iter()
            .any(|all| all.contains_key("cpu") || all.contains_key("memory"))
    };
    let class = spec.priority_class_name.as_ref().filter(|name| !name.is_empty());
    let matches = |scope: &str, operator: &str, values: &[String]| match (scope, operator) {
        ("Terminating", _) => spec.active_deadline_seconds.is_some(),
        ("NotTerminating", _) => spec.active_deadline_seconds.is_none(),
        ("BestEffort", _) => is_best_effort(),
        ("NotBestEffort", _) => !is_best_effort(),
        ("PriorityClass", "In") => class.is_some_and(|name| values.contains(name)),
        ("PriorityClass", "NotIn") => class.is_none_or(|name| !values.contains(name)),
        ("PriorityClass", _) => class.is_some() == (operator == "Exists"),
        ("CrossNamespacePodAffinity", _) => looks_at_other_namespaces(pod),
        _ => false,
    };
    let mut selected = scopes
        .scope_selector
        .iter()
        .flat_map(|all| all.match_expressions.iter().flatten());
    scopes
        .scopes
        .iter()
        .flatten()
        .all(|scope| matches(scope, "Exists", &[]))
        && selected.all(|one| {
            matches(
                &one.scope_name,
                &one.operator,
                one.values.as_deref().unwrap_or_default(),
            )
        })
}

fn looks_at_other_namespaces(pod: &Pod) -> bool {
    let Some(affinity) = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()) else {
        return false;
    };
    let attracting = affinity.pod_affinity.iter().map(|all| {
        (
            &all.required_during_scheduling_ignored_during_execution,
            &all.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let repelling = affinity.pod_anti_affinity.iter().map(|all| {
        (
            &all.required_during_scheduling_ignored_during_execution,
            &all.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let crosses = |term: &PodAffinityTerm| {
        term.namespace_selector.is_some() || term.namespaces.iter().any(|all| !all.is_empty())
    };
    attracting.chain(repelling).any(|(required, preferred)| {
        required.iter().flatten().any(crosses)
            || preferred
                .iter()
                .flatten()
                .any(|one| crosses(&one.pod_affinity_term))
    })
}

/// Whether the pod, with its defaults, violates the `LimitRange`. A running pod can, if the `LimitRange` is newer than the pod.
fn violates(range: &LimitRange, pod: &Pod) -> bool {
    let is_outside = |item: &LimitRangeItem, [requests, limits]: &[Amounts; 2]| {
        let (min, max) = (amounts(item.min.as_ref()), amounts(item.max.as_ref()));
        let exceeds_ratio = |(name, ratio): (&String, &i128)| match (requests.get(name), limits.get(name)) {
            (Some(request), Some(limit)) => {
                *limit == 0 || limit.saturating_mul(ONE) > request.saturating_mul(*ratio)
            }
            _ => true,
        };
        // Only for containers does a bound imply a default.
        let lacks_value = item.type_ == "Pod"
            && (min.keys().any(|name| !requests.contains_key(name))
                || max.keys().any(|name| !limits.contains_key(name)));
        let exceeds_default = |name: &String| {
            requests
                .get(name)
                .zip(limits.get(name))
                .is_some_and(|(request, limit)| request > limit)
        };
        lacks_value
            || item.default.iter().flat_map(BTreeMap::keys).any(exceeds_default)
            || amounts(item.max_limit_request_ratio.as_ref())
                .iter()
                .any(exceeds_ratio)
            || requests.iter().chain(limits).any(|(name, value)| {
                min.get(name).is_some_and(|min| value < min) || max.get(name).is_some_and(|max| value > max)
            })
    };
    let mut items = range.spec.iter().flat_map(|spec| &spec.limits);
    items.any(|item| match item.type_.as_str() {
        "Pod" => is_outside(
            item,
            &[total(pod, |resources| resources.requests.as_ref()), limits(pod)],
        ),
        "Container" => containers(pod).any(|container| is_outside(item, &size(container))),
        _ => false,
    })
}
