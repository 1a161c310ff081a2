//! Predicts whether a `ResourceQuota` or a `LimitRange` rejects the replacement of an evicted pod.
//!
//! It approximates the rules in <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/quota/v1/evaluator/core/pods.go> and
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/plugin/pkg/admission/limitranger/admission.go>.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{LimitRange, LimitRangeItem, Pod, ResourceQuota};

use super::facts::ClusterFacts;
use super::index::{ByNamespace, by_namespace};
use super::resources::{Amounts, amounts, limits, merge, requests, total};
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

/// The quotas and `LimitRanges` of the cluster.
pub(super) struct NamespaceLimits<'a> {
    quotas: ByNamespace<'a, ResourceQuota>,
    ranges: ByNamespace<'a, LimitRange>,
}

impl<'a> NamespaceLimits<'a> {
    pub(super) fn new(facts: &'a ClusterFacts) -> Self {
        Self {
            quotas: by_namespace(&facts.quotas, |one| &one.metadata),
            ranges: by_namespace(&facts.limit_ranges, |one| &one.metadata),
        }
    }

    /// The limits and defaults that the namespace's `LimitRanges` have for containers.
    pub(super) fn for_containers(&self, namespace: &str) -> Vec<&'a LimitRangeItem> {
        let ranges = self.ranges.get(namespace).into_iter().flatten().copied();
        let items = ranges.flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        items.filter(|item| item.type_ == "Container").collect()
    }
}

pub(super) struct QuotaAdmission<'a> {
    limits: &'a NamespaceLimits<'a>,
    drain: &'a SimulatedDrain<'a>,
    /// By namespace, the quota that is freed by evicted pods whose replacements were rejected.
    freed: BTreeMap<&'a str, QuotaUsage>,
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
        let namespace = pod_fields::namespace(pod);
        let mut ranges = self.limits.ranges.get(namespace).into_iter().flatten();
        if let Some(range) = ranges.find(|one| violates(one, self.drain.replacement_size(pod))) {
            let name = range.metadata.name.as_deref().unwrap_or_default();
            return Some(format!(
                "the LimitRange {name} rejects the pod's requests or limits"
            ));
        }
        let mut quotas = self.limits.quotas.get(namespace).into_iter().flatten();
        let quota = quotas.find(|one| self.exceeds(one, pod, is_surge))?;
        let name = quota.metadata.name.as_deref().unwrap_or_default();
        Some(format!("the ResourceQuota {name} allows no further pod"))
    }

    /// Records that the pod is evicted, and that its replacement is rejected.
    pub(super) fn free(&mut self, pod: &'a Pod) {
        let (freed, usage) = (
            self.freed.entry(pod_fields::namespace(pod)).or_default(),
            QuotaUsage::of(pod),
        );
        for (sum, added) in [
            (&mut freed.requests, usage.requests),
            (&mut freed.limits, usage.limits),
        ] {
            merge(sum, added, i128::saturating_add);
        }
    }

    /// Whether the pod's replacement would exceed the quota. Always false for a quota with scopes, which are not evaluated.
    fn exceeds(&self, quota: &ResourceQuota, pod: &Pod, is_surge: bool) -> bool {
        let mut specs = quota.spec.iter();
        let is_scoped = specs.any(|spec| spec.scopes.is_some() || spec.scope_selector.is_some());
        let Some(status) = quota.status.as_ref().filter(|_| !is_scoped) else {
            return false;
        };
        let (usage, used) = (QuotaUsage::of(pod), amounts(status.used.as_ref()));
        let replacement = QuotaUsage::of(self.drain.replacement_size(pod));
        let freed = self.freed.get(pod_fields::namespace(pod));
        amounts(status.hard.as_ref()).iter().any(|(name, hard)| {
            let (needed, used) = (replacement.get(name), used.get(name).copied().unwrap_or_default());
            let used = used.saturating_sub(freed.map_or(0, |freed| freed.get(name)));
            let used = used.saturating_sub(if is_surge { 0 } else { usage.get(name) });
            needed > 0 && used.saturating_add(needed) > *hard
        })
    }
}

/// Whether the pod violates a minimum or maximum of the `LimitRange`. A running pod can, if the `LimitRange` is newer than the
/// pod.
fn violates(range: &LimitRange, pod: &Pod) -> bool {
    let is_outside = |item: &LimitRangeItem, values: &Amounts| {
        let (min, max) = (amounts(item.min.as_ref()), amounts(item.max.as_ref()));
        values.iter().any(|(name, value)| {
            min.get(name).is_some_and(|min| value < min) || max.get(name).is_some_and(|max| value > max)
        })
    };
    let mut items = range.spec.iter().flat_map(|spec| &spec.limits);
    items.any(|item| match item.type_.as_str() {
        "Pod" => {
            is_outside(item, &total(pod, |resources| resources.requests.as_ref()))
                || is_outside(item, &limits(pod))
        }
        "Container" => {
            let containers = pod.spec.iter().flat_map(|spec| {
                let init = spec.init_containers.iter().flatten();
                spec.containers.iter().chain(init)
            });
            containers
                .filter_map(|container| container.resources.as_ref())
                .flat_map(|resources| [&resources.requests, &resources.limits])
                .any(|values| is_outside(item, &amounts(values.as_ref())))
        }
        _ => false,
    })
}
