//! Authorization checks and their answers.

use std::collections::BTreeMap;

/// The answers to checks.
pub type Decisions = BTreeMap<AccessCheck, Decision>;

/// A question whether a user may do something.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessCheck {
    /// The namespace and name of a service account; the user of the request if absent.
    pub service_account: Option<(String, String)>,
    pub verb: String,
    /// What the verb is done to.
    pub subject: Subject,
}

/// What a check is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A path that is not one of a resource.
    Path(String),
    Resource(ResourceSubject),
}

impl Default for Subject {
    fn default() -> Self {
        Self::Resource(ResourceSubject::default())
    }
}

/// A resource, or some of its objects. Empty texts stand for all.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceSubject {
    /// The API group.
    pub group: String,
    /// The plural name.
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// A field selector, as written.
    pub field_selector: String,
    /// A label selector, as written.
    pub label_selector: String,
}

/// The answer to a check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the user may do it.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// Why there is no answer.
    pub error: Option<String>,
}

/// A check under construction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Check {
    pub(in crate::policy_expression) stage: Stage,
    pub(in crate::policy_expression) service_account: Option<(String, String)>,
    pub(in crate::policy_expression) path: String,
    pub(in crate::policy_expression) resource: ResourceSubject,
}

/// How far the construction is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::policy_expression) enum Stage {
    #[default]
    Start,
    Path,
    Group,
    Resource,
}

impl Check {
    /// The check of the request's own resource: the variable `authorizer.requestResource`.
    pub fn of_resource(resource: ResourceSubject) -> Self {
        Self {
            stage: Stage::Resource,
            resource,
            ..Self::default()
        }
    }

    /// The name of the type in expressions.
    pub const fn type_name(&self) -> &'static str {
        match self.stage {
            Stage::Start => "kubernetes.authorization.Authorizer",
            Stage::Path => "kubernetes.authorization.PathCheck",
            Stage::Group => "kubernetes.authorization.GroupCheck",
            Stage::Resource => "kubernetes.authorization.ResourceCheck",
        }
    }
}
