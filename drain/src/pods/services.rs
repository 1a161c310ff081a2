//! Which Services are down once they lose their last ready endpoint, and which pods they select. The prediction and the history
//! share this rule, so that they agree.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::pods::own_pods::PART_OF;
use crate::pods::pod_fields;

type Labels = BTreeMap<String, String>;

/// What the rule reads of a pod.
#[derive(Debug, Clone, Copy)]
pub struct LabeledPod<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    pub labels: &'a Labels,
}

/// A Service whose clients notice when it has no ready endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountedService {
    pub namespace: String,
    pub name: String,
    /// Its selector, which is not empty.
    pub selector: Labels,
}

impl CountedService {
    /// `None` for a Service that is headless, that selects no pods, or that is Drydock's own.
    pub fn of(service: &Service) -> Option<Self> {
        let (spec, name) = (service.spec.as_ref()?, service.metadata.name.as_ref()?);
        let selector = spec.selector.as_ref().filter(|all| !all.is_empty())?;
        let part_of = service
            .metadata
            .labels
            .as_ref()
            .and_then(|all| all.get(PART_OF.0));
        let is_ours = part_of.is_some_and(|value| value == PART_OF.1) && name.starts_with("drydock-");
        // Kubernetes ignores the selector of an `ExternalName` Service.
        let has_address =
            spec.cluster_ip.as_deref() != Some("None") && spec.type_.as_deref() != Some("ExternalName");
        (has_address && !is_ours).then(|| Self {
            namespace: service.metadata.namespace.clone().unwrap_or_default(),
            name: name.clone(),
            selector: selector.clone(),
        })
    }

    /// Whether a pod with this namespace and these labels is an endpoint, ready or not.
    pub fn selects(&self, namespace: &str, labels: &Labels) -> bool {
        self.namespace == namespace
            && self
                .selector
                .iter()
                .all(|(key, value)| labels.get(key) == Some(value))
    }
}

/// Stands for all target ports that are numbers. A pod need not declare those.
const ANY_NUMBER: &str = "";

fn port_key(name: &str, protocol: Option<&str>) -> String {
    format!("{name}/{}", protocol.unwrap_or("TCP"))
}

/// The Service's target ports. Each has its own endpoints: the selected pods that have it among their [`served_ports`].
pub fn target_ports(service: &Service) -> BTreeSet<String> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let mut keys: BTreeSet<_> = ports
        .map(|port| match &port.target_port {
            Some(IntOrString::String(name)) if !name.is_empty() => port_key(name, port.protocol.as_deref()),
            _ => ANY_NUMBER.to_owned(),
        })
        .collect();
    keys.extend(keys.is_empty().then(|| ANY_NUMBER.to_owned()));
    keys
}

/// The [`target_ports`] for which the pod can be an endpoint.
pub fn served_ports(pod: &Pod) -> BTreeSet<String> {
    let ports = pod.spec.iter().flat_map(pod_fields::ports);
    let named = ports.filter_map(|port| Some(port_key(port.name.as_deref()?, port.protocol.as_deref())));
    named.chain([ANY_NUMBER.to_owned()]).collect()
}

/// Those of the pod's Services that count for it. `selecting` returns the Services that select a pod, and `siblings` are the other
/// pods of its workload.
///
/// If every sibling has a Service of its own, as the brokers of Kafka do, clients expect one to be away at a time. So the pod's own
/// Service is left out. One that its siblings have no counterpart of still counts, such as that of a database's primary.
#[expect(clippy::needless_pass_by_value, reason = "iterators are passed by value")]
pub fn counted_for<'s, 'p>(
    pod: LabeledPod<'p>,
    siblings: impl Iterator<Item = LabeledPod<'p>> + Clone,
    selecting: impl Fn(LabeledPod<'p>) -> Vec<&'s CountedService>,
) -> Vec<&'s CountedService> {
    let mut services = selecting(pod);
    for (key, value) in naming_labels(pod) {
        let uses_label = |service: &CountedService| service.selector.contains_key(key);
        if !services.iter().any(|service| uses_label(service)) {
            continue;
        }
        let mut counterparts = None;
        for sibling in siblings.clone() {
            let has_other_value = sibling.labels.get(key) != Some(value);
            let count = if has_other_value {
                own_services(sibling, key, &selecting)
            } else {
                0
            };
            counterparts = Some(count.min(counterparts.unwrap_or(usize::MAX)));
            if count == 0 {
                break;
            }
        }
        // Of `db-0` and `db-primary`, which select the same pod, the first is the pod's own.
        let ordinal = value.rsplit('-').next().unwrap_or_default();
        let mut own: Vec<&CountedService> = services.iter().copied().filter(|one| uses_label(one)).collect();
        own.sort_by_key(|service| !has_words(&service.name, ordinal));
        own.truncate(counterparts.unwrap_or(0));
        services.retain(|service| !own.contains(service));
    }
    services
}

/// The labels that say which pod this is. Only for those does [`counted_for`] look at the siblings.
pub fn naming_labels(pod: LabeledPod<'_>) -> impl Iterator<Item = (&String, &String)> {
    pod.labels
        .iter()
        .filter(move |(_, value)| has_words(pod.name, value))
}

/// How many Services select the pod by this label; 0 unless the label says which pod this is.
pub fn own_services<'s, 'p>(
    pod: LabeledPod<'p>,
    key: &str,
    selecting: impl Fn(LabeledPod<'p>) -> Vec<&'s CountedService>,
) -> usize {
    if !pod.labels.get(key).is_some_and(|own| has_words(pod.name, own)) {
        return 0;
    }
    selecting(pod)
        .iter()
        .filter(|one| one.selector.contains_key(key))
        .count()
}

/// Whether `words` is the name, or a part of it between hyphens. A label with such a value, like `db-0` or `0` for the pod `db-0`,
/// says which pod this is. One like `role: primary` says what it does.
fn has_words(name: &str, words: &str) -> bool {
    format!("-{name}-").contains(&format!("-{words}-"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(metadata: &Value, spec: &Value) -> Option<CountedService> {
        CountedService::of(&serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
    }

    /// The Services that count for the first of these pods, of which only that one is the primary.
    fn counted(pods: &[&str], services: &[(&str, &str, &str)]) -> Vec<String> {
        let labels = pods.iter().enumerate().map(|(index, name)| {
            let role = if index == 0 { "primary" } else { "replica" };
            let all = json!({"app": "db", "pod": name, "index": index.to_string(), "role": role});
            serde_json::from_value(all).unwrap()
        });
        let labels: Vec<Labels> = labels.collect();
        let services = services.iter().map(|&(name, key, value)| {
            service(
                &json!({"namespace": "shop", "name": name}),
                &json!({"selector": {key: value}}),
            )
            .unwrap()
        });
        let services: Vec<CountedService> = services.collect();
        let mut pods = pods.iter().zip(&labels).map(|(name, labels)| LabeledPod {
            namespace: "shop",
            name,
            labels,
        });
        let first = pods.next().unwrap();
        let found = counted_for(first, pods, |pod| {
            services
                .iter()
                .filter(|one| one.selects(pod.namespace, pod.labels))
                .collect()
        });
        found.into_iter().map(|one| one.name.clone()).collect()
    }

    #[test]
    fn only_services_with_an_address_and_a_selector_count_and_not_ours() {
        let (web, selector) = (json!({"namespace": "shop", "name": "web"}), json!({"app": "web"}));
        let counted = service(&web, &json!({"selector": selector})).unwrap();
        let labels = counted.selector.clone();
        assert!(counted.selects("shop", &labels));
        assert!(!counted.selects("other", &labels) && !counted.selects("shop", &Labels::new()));
        for spec in [
            json!({}),
            json!({"selector": {}}),
            json!({"selector": selector, "clusterIP": "None"}),
            json!({"selector": selector, "type": "ExternalName"}),
        ] {
            assert_eq!(service(&web, &spec), None, "{spec}");
        }
        let ours = json!({"name": "drydock-controller", "labels": {"app.kubernetes.io/part-of": "drydock"}});
        assert_eq!(service(&ours, &json!({"selector": selector})), None);
    }

    #[test]
    fn a_pods_own_service_counts_unless_each_sibling_has_one() {
        let pods = ["db-0", "db-1"];
        let (all, primary) = (("db", "app", "db"), ("primary", "pod", "db-0"));
        let (first, second) = (("db-0", "pod", "db-0"), ("db-1", "pod", "db-1"));
        assert_eq!(counted(&pods, &[all, primary]), ["db", "primary"]);
        assert_eq!(counted(&pods, &[all, first, second]), ["db"]);
        assert!(counted(&pods, &[("a", "index", "0"), ("b", "index", "1")]).is_empty());
        assert_eq!(counted(&pods, &[primary, first, second]), ["primary"]);
        assert_eq!(counted(&["db-0", "db-1", "db-2"], &[first, second]), ["db-0"]);
        assert_eq!(counted(&["db-0"], &[first]), ["db-0"]);
        let roles = [("rw", "role", "primary"), ("ro", "role", "replica")];
        assert_eq!(counted(&pods, &roles), ["rw"]);
    }
}
