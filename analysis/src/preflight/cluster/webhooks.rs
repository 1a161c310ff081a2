//! Other programs may have admission webhooks for evictions. This module guesses which pods each such webhook is meant for.
//!
//! Such a webhook can reject an eviction, and move the workload in its own way.

use std::collections::HashSet;

use drydock_drain::pods::{operators, pod_fields};
use drydock_drain::text::names::sanitized;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::core::v1::Pod;

use crate::checks::Check;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::Warns;
use crate::preflight::input::facts::{ClusterFacts, Webhook};
use crate::preflight::input::pod_summary::PodSummary;
use crate::workloads;

const EVICTION: &str = "pods/eviction";
/// The name suffix of Drydock's own webhooks.
const OWN_DOMAIN: &str = ".drydock.local";

impl Webhook {
    fn resources(&self) -> impl Iterator<Item = &str> {
        let rules = self.rules.iter().flatten();
        rules
            .flat_map(|rule| rule.resources.iter().flatten())
            .map(String::as_str)
    }

    /// Whether the webhook matches only evictions and pods. By contrast, a policy engine's webhook matches evictions among many
    /// other resources.
    fn is_dedicated(&self) -> bool {
        self.resources()
            .all(|resource| [EVICTION, "pods"].contains(&resource))
    }

    /// Whether the webhook selects specific namespaces, as opposed to excluding a few.
    fn names_namespaces(&self) -> bool {
        self.namespace_selector.iter().any(|selector| {
            let mut expressions = selector.match_expressions.iter().flatten();
            selector.match_labels.iter().any(|labels| !labels.is_empty())
                || expressions.any(|expression| ["In", "Exists"].contains(&expression.operator.as_str()))
        })
    }
}

/// The last two DNS labels of a webhook's name or an API group, such as `kubevirt.io`. Equal domains suggest the same project.
fn domain(name: &str) -> &str {
    let host = name.split_once('/').map_or(name, |(group, _)| group);
    let start = host.rmatch_indices('.').nth(1).map_or(0, |(dot, _)| dot + 1);
    host.get(start..).unwrap_or(host)
}

/// A guess at which pods a webhook is meant for. The webhook's `objectSelector` cannot show that, since an Eviction does not have
/// its pod's labels.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WebhookAudience {
    /// The pods of the operator whose API group has the webhook's domain.
    Domain,
    /// All pods in the namespaces that the webhook selects.
    Namespaces,
    /// The pods that are directly owned by a custom resource other than an Argo Rollout.
    AnyOperator,
}

pub(crate) struct Webhooks<'a> {
    facts: &'a ClusterFacts,
    all: Vec<(&'a Webhook, Selector, WebhookAudience)>,
}

impl<'a> Webhooks<'a> {
    pub(crate) fn new(facts: &'a ClusterFacts, all_pods: &[&PodSummary]) -> Self {
        let mut webhooks = Vec::from_iter(&facts.webhooks);
        webhooks.retain(|webhook| {
            !webhook.name.ends_with(OWN_DOMAIN) && webhook.resources().any(|resource| resource == EVICTION)
        });
        let owners = all_pods
            .iter()
            .filter_map(|pod| workloads::custom_ancestor(&pod.metadata, &facts.workloads));
        let domains: HashSet<&str> = owners.map(|owner| domain(&owner.api_version)).collect();
        let all = webhooks.into_iter().filter_map(|webhook| {
            let audience = if domains.contains(domain(&webhook.name)) {
                WebhookAudience::Domain
            } else if !webhook.is_dedicated() {
                return None;
            } else if webhook.names_namespaces() {
                WebhookAudience::Namespaces
            } else {
                WebhookAudience::AnyOperator
            };
            let selector =
                Selector::try_from(&webhook.namespace_selector.clone().unwrap_or_default()).ok()?;
            Some((webhook, selector, audience))
        });
        Self {
            facts,
            all: all.collect(),
        }
    }

    /// The names of the webhooks that seem to be meant for evictions, and so may reject them.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.all.iter().map(|(webhook, ..)| sanitized(&webhook.name))
    }

    /// The name of the webhook that seems to decide about the pod's eviction.
    pub(crate) fn deciding(&self, pod: &Pod) -> Option<&'a str> {
        let found = self.all.iter().find(|(webhook, selector, audience)| {
            let is_meant = match audience {
                WebhookAudience::Domain => workloads::custom_ancestor(&pod.metadata, &self.facts.workloads)
                    .is_some_and(|owner| domain(&owner.api_version) == domain(&webhook.name)),
                WebhookAudience::Namespaces => true,
                WebhookAudience::AnyOperator => operators::of_pod(&pod.metadata).is_some(),
            };
            is_meant && selector.matches(|key| self.facts.namespace_label(pod_fields::namespace(pod), key))
        });
        found.map(|(webhook, ..)| webhook.name.as_str())
    }
}

/// The finding that replaces "the workload goes down" if a webhook decides about the workload's evictions.
pub(crate) fn finding(workload: &str, webhook: &str) -> Finding {
    let webhook = sanitized(webhook);
    let message = format!(
        "The webhook {webhook} decides on the evictions of {workload}: it may move the pods, reject their eviction, or let the workload go down."
    );
    Warns.finding(Check::EvictionWebhook, message).because(format!(
        "the webhook {webhook} decides whether the pods are evicted"
    ))
}
