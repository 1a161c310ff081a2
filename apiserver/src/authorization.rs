//! Decides whether a user may do something. The authorization filter, the impersonation filter and admission all use this module.
//!
//! There are three checks, in this order. Members of `system:masters` may do everything. Paths in the always-allow list are open
//! to all. Everything else is decided by kube-apiserver, through a `SubjectAccessReview` ("review").
//!
//! If the review call fails, the result is an error, not a decision. `review_failure_response` turns that error into a response.

mod selectors;

use std::{fmt, sync::Arc};

use tokio::time::Instant;

pub(crate) use self::selectors::{field_requirements, label_requirements};
use crate::{
    error::{ApiError, DeniedResource},
    host::{AccessReview, AccessVerdict, Attributes, HostError, ResourceAttributes, reviews::Reviews},
    metrics::{AuthResult, Metrics},
    request::{Query, RequestInfo, Verb, user::MASTERS},
};

/// The paths that need no authorization by default.
pub const DEFAULT_ALWAYS_ALLOW: [&str; 3] = ["/healthz", "/readyz", "/livez"];

/// The requirements of a label or field selector in a request's query are left out of the review if the selector has more bytes
/// than this, or yields more than `MAX_SELECTOR_TERMS` requirements. So they cannot make this server send arbitrarily large
/// reviews to kube-apiserver. The limits do not apply to the review's `name`, which may also come from the field selector.
const MAX_SELECTOR_BYTES: usize = 4096;
const MAX_SELECTOR_TERMS: usize = 100;

/// The outcome of an authorization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Allowed.
    Allow,
    /// Not allowed, with the authorizer's reason, which is often empty.
    Forbid(String),
}

/// Who authorized a request before it reached this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthorizedBy {
    Nobody,
    /// kube-apiserver, before it proxied the request to this server. See [`Reviews::access_of_proxied`].
    FrontProxy,
}

/// The server's authorizer.
pub struct Authorizer {
    reviews: Arc<Reviews>,
    always_allow: Vec<String>,
    metrics: Metrics,
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorizer")
            .field("always_allow", &self.always_allow)
            .finish_non_exhaustive()
    }
}

impl Authorizer {
    /// An authorizer that asks kube-apiserver through `reviews`. A path in `always_allow` that ends in `*` matches every path
    /// with that prefix.
    pub fn new(reviews: Arc<Reviews>, always_allow: Vec<String>, metrics: Metrics) -> Self {
        Self {
            reviews,
            always_allow,
            metrics,
        }
    }

    /// Decides a review, from the review cache where possible.
    ///
    /// # Errors
    /// The call to kube-apiserver failed, or too many reviews are waiting. The action is then neither allowed nor forbidden.
    pub async fn decide(&self, review: &AccessReview) -> Result<Decision, Arc<HostError>> {
        let decided = self.decide_with_reason(review, AuthorizedBy::Nobody).await;
        decided.map(|(decision, _)| decision)
    }

    /// Like [`Self::decide`], for a review whose empty name stands for all objects. That review alone proves too little, because a
    /// role with `resourceNames: [""]` allows it, and no real object.
    pub(crate) async fn decide_for_all_objects(
        &self,
        review: &AccessReview,
    ) -> Result<Decision, Arc<HostError>> {
        match self.decide(review).await? {
            Decision::Allow => self.decide(&self.reviews.of_all_names(review)).await,
            forbidden @ Decision::Forbid(_) => Ok(forbidden),
        }
    }

    /// Like [`Self::decide`], but also returns the authorizer's reason, even if the request is allowed. `earlier` says who has
    /// already authorized the same user, verb and object.
    pub(crate) async fn decide_with_reason(
        &self,
        review: &AccessReview,
        earlier: AuthorizedBy,
    ) -> Result<(Decision, String), Arc<HostError>> {
        let before = Instant::now();
        let forbid = |reason: String| (Decision::Forbid(reason.clone()), reason);
        let (result, outcome) = match self.verdict(review, earlier).await {
            Ok(AccessVerdict::Allowed(reason)) => (Ok((Decision::Allow, reason)), AuthResult::Allowed),
            Ok(AccessVerdict::Denied(reason)) => (Ok(forbid(reason)), AuthResult::Denied),
            Ok(AccessVerdict::NoOpinion(reason)) => (Ok(forbid(reason)), AuthResult::NoOpinion),
            Err(error) => (Err(error), AuthResult::Error),
        };
        self.metrics.authorized(outcome, before.elapsed());
        result
    }

    /// Whether the request is for a path in the always-allow list, which needs no review.
    pub fn is_always_allowed(&self, attributes: &Attributes) -> bool {
        match attributes {
            Attributes::Path { path, .. } => self.always_allow.iter().any(|rule| matches_rule(rule, path)),
            Attributes::Resource(_) => false,
        }
    }

    async fn verdict(
        &self,
        review: &AccessReview,
        earlier: AuthorizedBy,
    ) -> Result<AccessVerdict, Arc<HostError>> {
        if review.user.in_group(MASTERS) {
            return Ok(AccessVerdict::Allowed(String::new()));
        }
        if self.is_always_allowed(&review.attributes) {
            return Ok(AccessVerdict::Allowed(String::new()));
        }
        let (verdict, _) = match earlier {
            AuthorizedBy::Nobody => self.reviews.access(review).await,
            AuthorizedBy::FrontProxy => self.reviews.access_of_proxied(review).await,
        };
        verdict
    }
}

fn matches_rule(rule: &str, path: &str) -> bool {
    match rule.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => path == rule,
    }
}

/// The error to send when an access review has failed. If too many reviews are waiting, it is a 429, so that the client retries.
/// For any other failure it is the argument `otherwise`.
pub(crate) fn review_failure_response(otherwise: ApiError, error: Arc<HostError>) -> ApiError {
    match *error {
        HostError::Overloaded => ApiError::overloaded(),
        _ => otherwise,
    }
    .because(error)
}

/// The 403 for a review that was not allowed.
pub fn denial(review: &AccessReview, reason: &str) -> ApiError {
    match &review.attributes {
        Attributes::Path { verb, path } => ApiError::denied_path(&review.user.name, verb, path, reason),
        Attributes::Resource(r) => ApiError::denied(
            DeniedResource {
                user: &review.user.name,
                verb: &r.verb,
                group: &r.group,
                resource: &r.resource,
                subresource: &r.subresource,
                namespace: &r.namespace,
                name: &r.name,
            },
            reason,
        ),
    }
}

/// The attributes for the `SubjectAccessReview` of a request.
pub fn attributes(info: &RequestInfo, query: &Query) -> Attributes {
    let Some(r) = &info.resource else {
        return Attributes::Path {
            verb: info.review_verb(),
            path: info.path.clone(),
        };
    };
    let selects = matches!(r.verb, Verb::List | Verb::Watch | Verb::DeleteCollection) && !r.watch_prefix;
    let requirements = |parameter: &str, parse: fn(&str) -> Vec<_>| {
        let selector = query
            .first(parameter)
            .filter(|text| selects && text.len() <= MAX_SELECTOR_BYTES);
        let parsed = selector.map_or_default(parse);
        if parsed.len() <= MAX_SELECTOR_TERMS {
            parsed
        } else {
            Vec::new()
        }
    };
    Attributes::Resource(ResourceAttributes {
        verb: r.verb.as_str().to_owned(),
        group: r.group.clone(),
        version: r.version.clone(),
        resource: r.resource.clone(),
        subresource: r.subresource.clone(),
        namespace: r.namespace.clone(),
        name: r.review_name().to_owned(),
        field_selector: requirements("fieldSelector", field_requirements),
        label_selector: requirements("labelSelector", label_requirements),
    })
}
