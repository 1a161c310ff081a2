//! Decides whether a webhook or a policy applies to a write, from its rules, selectors and `matchPolicy`.
//!
//! For `matchPolicy: Equivalent`, all served versions of a resource are equivalent. So are two resources that serve the same
//! stored objects. For example, a rule about `evictionrequests` also matches a write to `evacuations`, their older name.
//!
//! The matching is modeled on kube-apiserver's:
//! <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/policy/matching/matching.go>.

use drydock_machinery::field_error::ErrorList;
use drydock_machinery::selector::label::Selector;
use k8s_openapi::api::admissionregistration::v1::{
    MatchResources, NamedRuleWithOperations, RuleWithOperations,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::attributes::AdmissionAttributes;
use crate::error::ApiError;
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::endpoint::Endpoint;
use crate::registry::part::ObjectPart;

/// Selects the writes that a webhook, policy or binding applies to. Without rules, a policy or binding matches every resource,
/// and a webhook matches none.
#[derive(Debug)]
pub struct Matcher {
    namespace_selector: Result<Selector, String>,
    object_selector: Result<Selector, String>,
    excluded: Vec<MatchRule>,
    rules: Vec<MatchRule>,
    /// Whether every resource matches: true for a policy or binding without `resourceRules`.
    any_resource: bool,
    /// Whether `matchPolicy` is `Equivalent`, which is the default.
    equivalent: bool,
}

/// One rule of a webhook or policy. An empty `names` matches every name.
#[derive(Debug)]
struct MatchRule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<(String, String)>,
    scope: RuleScope,
    names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RuleScope {
    All,
    Namespaced,
    Cluster,
}

impl RuleScope {
    fn parse(text: Option<&str>) -> Self {
        match text {
            Some("Namespaced") => Self::Namespaced,
            Some("Cluster") => Self::Cluster,
            _ => Self::All,
        }
    }
}

/// Splits each `resource/subresource` into a pair. The subresource is empty if the entry has no slash.
fn resources(listed: Option<&[String]>) -> Vec<(String, String)> {
    let split = |resource: &String| {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        (resource.to_owned(), subresource.to_owned())
    };
    listed.unwrap_or_default().iter().map(split).collect()
}

/// The attributes of a write that rules are matched against.
#[derive(Debug, Clone, Copy)]
struct MatchAttributes<'a> {
    operation: &'static str,
    group: &'a str,
    version: &'a str,
    resource: &'a str,
    subresource: &'a str,
    is_namespaced: bool,
}

impl<'a> MatchAttributes<'a> {
    fn of(write: &WriteAttributes<'a>, endpoint: &Endpoint) -> Self {
        Self {
            operation: operation(write.operation),
            group: endpoint.resource().group,
            version: endpoint.served_version().version,
            resource: endpoint.served_version().names.plural,
            subresource: match write.part {
                ObjectPart::Main => "",
                ObjectPart::Status => "status",
            },
            is_namespaced: !write.namespace.is_empty(),
        }
    }
}

/// The operation as it is spelled in webhook rules and in an `AdmissionReview`.
pub const fn operation(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "CREATE",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
    }
}

fn has(list: &[String], value: &str) -> bool {
    list.iter().any(|own| own == "*" || own == value)
}

impl MatchRule {
    fn of_webhook(rule: &RuleWithOperations) -> Self {
        Self {
            operations: rule.operations.clone().unwrap_or_default(),
            groups: rule.api_groups.clone().unwrap_or_default(),
            versions: rule.api_versions.clone().unwrap_or_default(),
            resources: resources(rule.resources.as_deref()),
            scope: RuleScope::parse(rule.scope.as_deref()),
            names: Vec::new(),
        }
    }

    fn of_policy(rule: &NamedRuleWithOperations) -> Self {
        Self {
            operations: rule.operations.clone().unwrap_or_default(),
            groups: rule.api_groups.clone().unwrap_or_default(),
            versions: rule.api_versions.clone().unwrap_or_default(),
            resources: resources(rule.resources.as_deref()),
            scope: RuleScope::parse(rule.scope.as_deref()),
            names: rule.resource_names.clone().unwrap_or_default(),
        }
    }

    /// Whether the rule matches `target`, ignoring `resourceNames`.
    fn matches(&self, target: MatchAttributes<'_>) -> bool {
        let is_in_scope = match self.scope {
            RuleScope::All => true,
            RuleScope::Namespaced => target.is_namespaced,
            RuleScope::Cluster => !target.is_namespaced,
        };
        is_in_scope
            && has(&self.operations, target.operation)
            && has(&self.groups, target.group)
            && has(&self.versions, target.version)
            && self.resources.iter().any(|(resource, subresource)| {
                (resource == "*" || resource == target.resource)
                    && (subresource == "*" || subresource == target.subresource)
            })
    }

    fn names(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|own| own == name)
    }
}

fn selector(selector: Option<&LabelSelector>) -> Result<Selector, String> {
    let Some(selector) = selector else {
        return Ok(Selector::everything());
    };
    Selector::try_from(selector).map_err(|errors: ErrorList| {
        let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
        texts.join(", ")
    })
}

impl Matcher {
    /// The matcher for a webhook.
    pub fn of_webhook(
        rules: Option<&Vec<RuleWithOperations>>,
        namespace_selector: Option<&LabelSelector>,
        object_selector: Option<&LabelSelector>,
        match_policy: Option<&str>,
    ) -> Self {
        Self {
            namespace_selector: selector(namespace_selector),
            object_selector: selector(object_selector),
            excluded: Vec::new(),
            rules: rules.into_iter().flatten().map(MatchRule::of_webhook).collect(),
            any_resource: false,
            equivalent: match_policy != Some("Exact"),
        }
    }

    /// The matcher for a policy or a binding. A binding without `matchResources` matches whatever its policy does.
    pub fn of_policy(resources: Option<&MatchResources>) -> Self {
        let rules = |rules: Option<&Vec<NamedRuleWithOperations>>| -> Vec<MatchRule> {
            rules.into_iter().flatten().map(MatchRule::of_policy).collect()
        };
        let own = rules(resources.and_then(|resources| resources.resource_rules.as_ref()));
        Self {
            namespace_selector: selector(
                resources.and_then(|resources| resources.namespace_selector.as_ref()),
            ),
            object_selector: selector(resources.and_then(|resources| resources.object_selector.as_ref())),
            excluded: rules(resources.and_then(|resources| resources.exclude_resource_rules.as_ref())),
            any_resource: own.is_empty(),
            rules: own,
            equivalent: resources.and_then(|resources| resources.match_policy.as_deref()) != Some("Exact"),
        }
    }

    /// A cheap pre-check: false if the write's operation and resource cannot match. Ignores selectors, `resourceNames` and
    /// `excludeResourceRules`, and copies no object.
    pub fn may_match(&self, write: &WriteAttributes<'_>) -> bool {
        if self.any_resource {
            return true;
        }
        let matches = |endpoint: &Endpoint| {
            let target = MatchAttributes::of(write, endpoint);
            self.rules.iter().any(|rule| rule.matches(target))
        };
        matches(write.endpoint)
            || self.equivalent && Endpoint::all(write.endpoint.resource()).any(|endpoint| matches(&endpoint))
    }

    /// The served version in which the write matches, and in which the webhook or policy must see the object. `None` if the write
    /// does not match.
    ///
    /// # Errors
    /// 404 for a missing namespace, 500 or 503 if the namespace cannot be looked up, 500 if a selector is invalid.
    pub async fn find(&self, attributes: &AdmissionAttributes<'_>) -> Result<Option<Endpoint>, ApiError> {
        // Check the operation and the resource first, because that needs no lookup. A write that `may_match` rules out therefore
        // cannot fail on the lookup of its namespace, or on an invalid selector.
        if !self.may_match(attributes.write())
            || !self.matches_namespace(attributes).await?
            || !self.matches_object(attributes)?
        {
            return Ok(None);
        }
        if self.first_match(&self.excluded, attributes).is_some() {
            return Ok(None);
        }
        if self.any_resource {
            return Ok(Some(attributes.write().endpoint.clone()));
        }
        Ok(self.first_match(&self.rules, attributes).cloned())
    }

    /// The served version that `rules` match. The request's own version is preferred. Otherwise, with `matchPolicy: Equivalent`,
    /// the first rule that matches another version decides. `resourceNames` are compared with the name that the object has
    /// in each version, which differs for an Evacuation.
    fn first_match<'a>(
        &self,
        rules: &[MatchRule],
        attributes: &'a AdmissionAttributes<'_>,
    ) -> Option<&'a Endpoint> {
        let write = attributes.write();
        let matches = |rule: &MatchRule, endpoint: &Endpoint| {
            rule.matches(MatchAttributes::of(write, endpoint)) && rule.names(&attributes.name(endpoint))
        };
        let mut versions = attributes.versions();
        let requested = versions.next()?;
        if rules.iter().any(|rule| matches(rule, requested)) {
            return Some(requested);
        }
        if !self.equivalent {
            return None;
        }
        let others: Vec<&Endpoint> = versions.collect();
        rules
            .iter()
            .find_map(|rule| others.iter().find(|endpoint| matches(rule, endpoint)).copied())
    }

    async fn matches_namespace(&self, attributes: &AdmissionAttributes<'_>) -> Result<bool, ApiError> {
        let selector = self.namespace_selector.as_ref().map_err(ApiError::internal)?;
        if selector.is_everything() {
            return Ok(true);
        }
        let Some(labels) = attributes.namespace_labels().await? else {
            return Ok(true);
        };
        Ok(selector.matches(|key| labels.get(key).map(String::as_str)))
    }

    fn matches_object(&self, attributes: &AdmissionAttributes<'_>) -> Result<bool, ApiError> {
        let selector = self.object_selector.as_ref().map_err(ApiError::internal)?;
        if selector.is_everything() {
            return Ok(true);
        }
        let selects = |object: &Value| {
            selector.matches(|key| {
                object
                    .pointer("/metadata/labels")?
                    .get(key)
                    .and_then(Value::as_str)
            })
        };
        Ok(attributes.hub().is_some_and(selects) || attributes.old_hub().is_some_and(selects))
    }
}
