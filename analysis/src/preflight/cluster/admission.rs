//! Predicts whether Pod Security, a `LimitRange` or a `ResourceQuota` rejects the replacement of an evicted pod.
//!
//! It approximates the rules in <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/quota/v1/evaluator/core/pods.go> and
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/plugin/pkg/admission/limitranger/admission.go>.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use drydock_drain::metadata::annotation;
use drydock_drain::pods::{self, pod_fields};
use k8s_openapi::api::core::v1::{
    Container, LimitRange, LimitRangeItem, Pod, PodAffinityTerm, ResourceQuota,
};

use crate::preflight::input::defaults::{self, DEFAULTED};
use crate::preflight::input::facts::{ClusterFacts, UnreadKind};
use crate::preflight::input::index::{ByNamespace, by_namespace, namespace};
use crate::preflight::input::pod_security::{self, Admission};
use crate::preflight::input::pod_summary::PodSummary;
use crate::preflight::input::resources::{Amounts, ONE, amounts, limits, merge, requests, total};
use crate::preflight::input::scope::SimulatedDrain;

pub(crate) const ADMIT: &str =
    "Before you drain, change the pod template or the namespace so that new pods are admitted.";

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

    fn add(&mut self, pod: &Pod) {
        merge(&mut self.requests, requests(pod), i128::saturating_add);
        merge(&mut self.limits, limits(pod), i128::saturating_add);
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
pub(crate) struct NamespaceLimits<'a> {
    /// By namespace, and by the `PriorityClass` to which the scope is limited, if any.
    quotas: BTreeMap<(&'a str, Option<&'a str>), NumberedQuotas<'a>>,
    ranges: ByNamespace<'a, LimitRange>,
    facts: &'a ClusterFacts,
    /// How many unfinished pods a namespace has that got defaults from a `LimitRange`, and how many that got none.
    pod_counts: HashMap<(&'a str, bool), i128>,
}

impl<'a> NamespaceLimits<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts, all_pods: &[&'a PodSummary]) -> Self {
        let mut pod_counts = HashMap::new();
        for &pod in all_pods.iter().filter(|pod| !pod.is_terminal) {
            let is_defaulted = annotation(&pod.metadata, DEFAULTED).is_some();
            *pod_counts.entry((pod.namespace(), is_defaulted)).or_default() += 1;
        }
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
            facts,
            pod_counts,
        }
    }

    /// The limits and defaults that the namespace's `LimitRanges` have for containers.
    pub(crate) fn for_containers(&self, namespace: &str) -> Vec<&'a LimitRangeItem> {
        let ranges = self.ranges.get(namespace).into_iter().flatten().copied();
        let items = ranges.flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        items.filter(|item| item.type_ == "Container").collect()
    }

    /// The pod with the defaults that a new pod gets. A running pod has those of its own time.
    pub(crate) fn with_defaults<'p>(&self, pod: &'p Pod) -> Cow<'p, Pod> {
        let items = self.for_containers(pod_fields::namespace(pod));
        let record = defaults::record(pod).filter(|_| !self.facts.unread.contains(&UnreadKind::Quotas));
        if items.is_empty() && record.is_none() {
            return Cow::Borrowed(pod);
        }
        let template = self.facts.workloads.of(pod).map(|one| &one.template_size);
        Cow::Owned(defaults::apply(pod, record, template, &items))
    }

    pub(crate) fn has_quota(&self, pod: &Pod) -> bool {
        self.quotas_of(pod).next().is_some()
    }

    /// Whether a `LimitRange` or a quota applies to the pod.
    pub(crate) fn apply_to(&self, pod: &Pod) -> bool {
        self.ranges.contains_key(pod_fields::namespace(pod)) || self.has_quota(pod)
    }

    /// Whether a quota would run out if today's defaults made all pods like this one grow as much as this one.
    pub(crate) fn may_outgrow_quota(&self, pod: &Pod) -> bool {
        let Some(Cow::Owned(replacement)) = self.has_quota(pod).then(|| self.with_defaults(pod)) else {
            return false;
        };
        let alike = (
            pod_fields::namespace(pod),
            pod_fields::annotation(pod, DEFAULTED).is_some(),
        );
        let count = self.pod_counts.get(&alike).copied().unwrap_or(1);
        let (old, new) = (QuotaUsage::of(pod), QuotaUsage::of(&replacement));
        let growth = |name: &str| new.get(name).saturating_sub(old.get(name)).saturating_mul(count);
        self.quotas_of(&replacement)
            .any(|quota| lacks_room(quota, growth, |_| 0))
    }

    /// The quotas whose scopes include the pod.
    fn quotas_of(&self, pod: &Pod) -> impl Iterator<Item = &'a ResourceQuota> + use<'a> {
        let class = pod
            .spec
            .as_ref()
            .and_then(|spec| spec.priority_class_name.as_deref());
        let lists = [None].into_iter().chain(class.map(Some));
        let all: &BTreeMap<(&str, Option<&str>), NumberedQuotas<'a>> = &self.quotas;
        let lists = lists.filter_map(|class| all.get(&(pod_fields::namespace(pod), class)));
        let mut quotas: BTreeMap<_, _> = lists.flatten().copied().collect();
        quotas.retain(|_, quota| is_in_scope(quota, pod));
        quotas.into_values()
    }

    /// Why a pod like this one is rejected however many others run, as a clause.
    pub(crate) fn refusal(&self, pod: &Pod) -> Option<String> {
        let namespace = pod_fields::namespace(pod);
        if let Some(Admission::Rejected(level, what)) = self
            .facts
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

pub(crate) struct QuotaAdmission<'a> {
    limits: &'a NamespaceLimits<'a>,
    drain: &'a SimulatedDrain<'a>,
    /// For each quota, what is freed by evicted pods whose replacements were rejected.
    freed: BTreeMap<*const ResourceQuota, QuotaUsage>,
}

impl<'a> QuotaAdmission<'a> {
    pub(crate) const fn new(limits: &'a NamespaceLimits<'a>, drain: &'a SimulatedDrain<'a>) -> Self {
        Self {
            limits,
            drain,
            freed: BTreeMap::new(),
        }
    }

    /// Why the pod's replacement would be rejected, as a clause. `is_surge` says that the replacement starts before the eviction,
    /// so that the pod itself still uses its quota.
    pub(crate) fn rejection(&self, pod: &Pod, is_surge: bool) -> Option<String> {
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
    pub(crate) fn free(&mut self, pod: &Pod) {
        for quota in self.limits.quotas_of(pod) {
            self.freed.entry(std::ptr::from_ref(quota)).or_default().add(pod);
        }
    }

    /// Whether the replacement would exceed the quota, once the pod `evicted` no longer uses it.
    fn exceeds(&self, quota: &ResourceQuota, replacement: &Pod, evicted: Option<&Pod>) -> bool {
        let usage = evicted
            .filter(|pod| is_in_scope(quota, pod))
            .map_or_default(QuotaUsage::of);
        let (replacement, freed) = (
            QuotaUsage::of(replacement),
            self.freed.get(&std::ptr::from_ref(quota)),
        );
        let freed = |name: &str| {
            freed
                .map_or(0, |freed| freed.get(name))
                .saturating_add(usage.get(name))
        };
        lacks_room(quota, |name| replacement.get(name), freed)
    }

    /// The pods under a quota for which the surges of several workloads compete. `surged` has each pod that gets a surge, and how
    /// many extra pods its workload may have at once.
    pub(crate) fn competing(&self, surged: impl Iterator<Item = (&'a Pod, usize)>) -> HashSet<*const Pod> {
        let mut all = HashMap::<_, (_, QuotaUsage, HashMap<_, Vec<_>>)>::new();
        for (pod, at_once) in surged {
            let replacement = self.limits.with_defaults(self.drain.replacement_size(pod));
            for quota in self.limits.quotas_of(&replacement) {
                let (_, usage, workloads) = all
                    .entry(std::ptr::from_ref(quota))
                    .or_insert_with(|| (quota, QuotaUsage::default(), HashMap::new()));
                let siblings = workloads.entry(pods::workload(&pod.metadata)).or_default();
                if siblings.len() < at_once {
                    usage.add(&replacement);
                }
                siblings.push(std::ptr::from_ref(pod));
            }
        }
        let exceeded = all.into_values().filter(|(quota, usage, workloads)| {
            workloads.len() > 1 && lacks_room(quota, |name| usage.get(name), |_| 0)
        });
        exceeded
            .flat_map(|(.., workloads)| workloads.into_values().flatten())
            .collect()
    }
}

/// The name of a quota that allows no further pod like this one.
pub fn full_quota<'q>(quotas: &'q [ResourceQuota], pod: &Pod) -> Option<&'q str> {
    let needed = QuotaUsage::of(pod);
    let full = quotas.iter().find(|quota| {
        quota.metadata.namespace == pod.metadata.namespace
            && is_in_scope(quota, pod)
            && lacks_room(quota, |name| needed.get(name), |_| 0)
    });
    Some(full?.metadata.name.as_deref().unwrap_or_default())
}

/// Whether the quota lacks the `needed` amount of one of its resources, although the `freed` amount is no longer used.
fn lacks_room(quota: &ResourceQuota, needed: impl Fn(&str) -> i128, freed: impl Fn(&str) -> i128) -> bool {
    let Some(status) = &quota.status else {
        return false;
    };
    let used = amounts(status.used.as_ref());
    amounts(status.hard.as_ref()).iter().any(|(name, hard)| {
        let (needed, used) = (needed(name), used.get(name).copied().unwrap_or_default());
        needed > 0 && used.saturating_sub(freed(name)).saturating_add(needed) > *hard
    })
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
